//! A small file of a volume whose content a job replaces.

use super::Volume;
use super::jobs::{JobKind, JobQueue, Task};
use crate::fs::{Disk, DiskError};
use crate::slots::SlotFile;

/// Tells the part of a volume that has the file. It must call [`MetadataFile::written`].
pub(crate) type Owner = fn(&mut Volume, Written);

#[derive(Debug)]
pub(crate) struct MetadataFile {
    owner: Owner,
    /// `None` while a job has the file.
    slots: Option<SlotFile>,
    /// Content for the next job.
    next: Option<Vec<u8>>,
}

/// The end of a write.
pub(crate) struct Written {
    slots: SlotFile,
    /// The content that is durable now. `None` after an error.
    pub(crate) durable: Option<Vec<u8>>,
}

impl MetadataFile {
    pub(crate) fn new(slots: SlotFile, owner: Owner) -> Self {
        Self { owner, slots: Some(slots), next: None }
    }

    /// True while a job still has to write the last content.
    pub(crate) fn is_busy(&self) -> bool {
        self.slots.is_none()
    }

    pub(crate) fn write(&mut self, payload: Vec<u8>, jobs: &mut JobQueue) {
        match self.slots.take() {
            Some(slots) => jobs.push(Write { owner: self.owner, slots, payload }),
            None => self.next = Some(payload),
        }
    }

    pub(crate) fn written(&mut self, written: Written, jobs: &mut JobQueue) {
        self.slots = Some(written.slots);
        if let Some(payload) = self.next.take() {
            self.write(payload, jobs);
        }
    }
}

struct Write {
    owner: Owner,
    slots: SlotFile,
    payload: Vec<u8>,
}

impl Task for Write {
    fn kind(&self) -> JobKind {
        JobKind::Create
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.slots.write(disk, &self.payload)?;
        // The first write creates the file. A power loss must not take its name away.
        disk.sync_dir("")
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let Self { owner, slots, payload } = *self;
        owner(volume, Written { slots, durable: result.is_ok().then_some(payload) });
        result
    }
}

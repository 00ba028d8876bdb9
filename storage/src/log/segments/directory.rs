//! The directory of a log, and which of its names are durable.

use plimsoll_proto::ids::Offset;

use crate::fs::{Disk, DiskError};

#[derive(Clone, Debug)]
pub(in crate::log) struct Directory {
    path: String,
    /// Files were created or removed since the last sync on the volume's own thread.
    is_dirty: bool,
    /// Jobs need not sync the directory again for segments that begin at or before this offset.
    named_to: Offset,
}

impl Directory {
    pub(super) fn new(path: String) -> Self {
        Self { path, is_dirty: true, named_to: Offset::ZERO }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    pub(in crate::log) fn is_dirty(&self) -> bool {
        self.is_dirty
    }

    /// Must be called after a roll or a trim.
    pub(super) fn ends_changed(&mut self) {
        self.is_dirty = true;
    }

    /// Must be called when files are created or removed in another way.
    pub(super) fn names_changed(&mut self) {
        (self.is_dirty, self.named_to) = (true, Offset::ZERO);
    }

    pub(in crate::log) fn sync(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if self.is_dirty {
            disk.sync_dir(&self.path)?;
            self.is_dirty = false;
        }
        Ok(())
    }

    /// Returns true if the job that syncs the sealed segments up to `to` must sync the directory, too. A roll may have to wait
    /// meanwhile, so that one sync serves all segments up to the one at `last_base`.
    pub(in crate::log) fn begin_sync(&mut self, to: Offset, last_base: Offset) -> bool {
        let is_needed = to > self.named_to;
        if is_needed {
            self.named_to = last_base;
        }
        is_needed
    }

    /// Must be called when a job has failed.
    pub(in crate::log) fn sync_failed(&mut self) {
        self.named_to = Offset::ZERO;
    }
}

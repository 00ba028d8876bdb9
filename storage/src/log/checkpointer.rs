//! Keeps the checkpoint of a log up to date.
//!
//! A new log start goes into the checkpoint before any file is removed. On some filesystems even overwriting needs free space.
//! If the checkpoint can't be written, each removed segment leaves a [`trace`] instead. The next checkpoint removes the traces.

use plimsoll_proto::ids::Offset;

use super::{Checkpoint, CheckpointFile, LogJob};
use crate::fs::{Disk, DiskError, unless_full};
use crate::segment::{IndexUpdate, trace};
use crate::slots::SlotFile;

#[derive(Clone)]
pub(super) struct Checkpointer {
    file: CheckpointFile,
    /// Something that belongs into a checkpoint has changed since the last one.
    is_outdated: bool,
    /// The log start has moved, but no checkpoint could record it.
    lacks_start: bool,
}

impl Checkpointer {
    pub(super) fn new(slots: SlotFile, start: Offset, has_traces: bool) -> Self {
        Self { file: CheckpointFile::starting_at(slots, start), is_outdated: true, lacks_start: has_traces }
    }

    pub(super) fn file(&self) -> &CheckpointFile {
        &self.file
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(super) fn outdate(&mut self) {
        self.is_outdated = true;
    }

    pub(super) fn outdate_if(&mut self, is_changed: bool) {
        self.is_outdated |= is_changed;
    }

    pub(super) fn lacks_start(&self) -> bool {
        self.lacks_start
    }

    /// Writes and syncs a checkpoint of the log in `dir`.
    pub(super) fn write(
        &mut self,
        disk: &dyn Disk,
        dir: &str,
        checkpoint: &Checkpoint,
    ) -> Result<(), DiskError> {
        self.file.write(disk, checkpoint)?;
        self.is_outdated = false;
        if std::mem::take(&mut self.lacks_start) {
            trace::remove(disk, dir, checkpoint.log_start)?;
        }
        Ok(())
    }

    /// Takes the result of writing a checkpoint with a new log start. A lack of space is no error.
    pub(super) fn start_written(&mut self, result: Result<(), DiskError>) -> Result<(), DiskError> {
        // After any error the next trim may remove files, and they must not count as missing after a crash.
        self.lacks_start |= result.is_err();
        unless_full(result)
    }

    /// Returns the job that writes the new index entries and a checkpoint.
    pub(super) fn begin(&mut self, checkpoint: &Checkpoint, index: IndexUpdate) -> LogJob {
        self.is_outdated = false;
        self.file.begin(checkpoint.encode(), checkpoint.encode_short(), Some(index))
    }
}

//! Syncs and checkpoints of a store that run on another thread, as those of other logs do.

use plimsoll_proto::ids::Offset;

use super::open::AREA_NAME;
use super::sizing::Snapshot;
use super::store::OffsetStore;
use crate::fs::{Disk, DiskError, OpenMode};
use crate::log::{CheckpointFile, LogJob, Removal};
use crate::recovery::dir_of;

impl OffsetStore {
    /// Begins a sync of all that is written. `None` if there is nothing to sync, or if only the owner can do it.
    pub(crate) fn begin_flush(&self, disk: &dyn Disk) -> Option<LogJob> {
        if self.sync_failed.is_some() || self.rewrite || self.durable_end == self.log_end() {
            return None;
        }
        // A handle of its own, because the kernel reports an error only once to each.
        let file = disk.open(&format!("{}/{AREA_NAME}", dir_of(self.id)), OpenMode::Write).ok()?;
        Some(LogJob::sync_of(file, self.log_end(), &self.cuts))
    }

    /// Begins a checkpoint. `None` if only the owner may write it, because room in the ring depends on it.
    pub(crate) fn begin_checkpoint(&mut self) -> Option<LogJob> {
        if self.sync_failed.is_some() || self.kept_head.is_some() {
            return None;
        }
        Some(self.checkpoint_job())
    }

    fn checkpoint_job(&mut self) -> LogJob {
        self.changed = false;
        let payload = self.to_checkpoint(false).encode();
        self.checkpoint.begin(payload.clone(), payload, None)
    }

    /// True if a job can finish a trim: a durable snapshot begins at `to`. A follower also needs room in the ring
    /// meanwhile; a replica that `leads` refuses commits instead.
    pub(crate) fn may_trim_in_job(&self, to: Offset, leads: bool) -> bool {
        let begins = |snapshot: &Snapshot| snapshot.base == to && snapshot.end <= self.durable_end;
        let has_room = self.used_bytes <= self.size / 4 * 3;
        let is_plain = self.sync_failed.is_none() && self.kept_head.is_none();
        to > self.log_start && is_plain && (leads || has_room) && self.snapshots.iter().any(begins)
    }

    /// Moves the log start, and begins the checkpoint that frees the space in front of it. No other job may write a
    /// checkpoint.
    pub(crate) fn begin_trim(&mut self, to: Offset) -> LogJob {
        self.drop_head(to);
        self.is_head_in_job = true;
        self.checkpoint_job()
    }

    /// Records that the store is being deleted. Needs no space. The removal makes the record durable.
    pub(crate) fn begin_removal(&self, disk: &dyn Disk) -> Result<Removal, DiskError> {
        self.checkpoint.put_bytes(disk, &self.to_checkpoint(true).encode())?;
        Ok(Removal::of_log(self.id, self.checkpoint.clone(), self.disk_bytes()))
    }

    /// Another thread may be using this file.
    pub(crate) fn checkpoint_file(&self) -> &CheckpointFile {
        &self.checkpoint
    }

    pub(crate) fn end_job(&mut self, job: &LogJob, result: &Result<(), DiskError>) {
        self.note_sync(result);
        self.changed |= result.is_err();
        let is_checkpoint = matches!(job, LogJob::Checkpoint { .. });
        if is_checkpoint && std::mem::take(&mut self.is_head_in_job) && result.is_ok() {
            self.kept_head = None;
        }
        if let Some(to) = job.covers(&self.cuts).filter(|_| result.is_ok() && self.sync_failed.is_none()) {
            self.durable_end = self.durable_end.max(to);
            self.changed = true;
        }
    }
}

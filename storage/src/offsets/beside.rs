//! Syncs and checkpoints of an area that run on another thread, as those of other logs do.

use super::area::AreaLog;
use super::open::AREA_NAME;
use crate::fs::{Disk, DiskError, OpenMode};
use crate::log::LogErrand;
use crate::recovery::dir_of;

impl AreaLog {
    /// Begins a sync of all that is written. `None` if there is nothing to sync, or if only the owner can do it.
    pub(crate) fn begin_flush(&self, disk: &dyn Disk) -> Option<LogErrand> {
        if self.sync_failed.is_some() || self.rewrite || self.durable_end == self.log_end() {
            return None;
        }
        // A handle of its own, because the kernel reports an error only once to each.
        let file = disk.open(&format!("{}/{AREA_NAME}", dir_of(self.id)), OpenMode::Write).ok()?;
        Some(LogErrand::sync_of(file, self.log_end(), &self.cuts))
    }

    /// Begins a checkpoint. `None` if only the owner may write it, because room in the ring depends on it.
    pub(crate) fn begin_checkpoint(&mut self) -> Option<LogErrand> {
        if self.sync_failed.is_some() || self.kept_head.is_some() {
            return None;
        }
        self.changed = false;
        let payload = self.to_checkpoint(false).encode();
        Some(self.checkpoint.begin(payload.clone(), payload))
    }

    pub(crate) fn end_errand(&mut self, errand: &LogErrand, result: &Result<(), DiskError>) {
        self.note_sync(result);
        self.changed |= result.is_err();
        if let Some(to) = errand.covers(&self.cuts).filter(|_| result.is_ok() && self.sync_failed.is_none()) {
            self.durable_end = self.durable_end.max(to);
            self.changed = true;
        }
    }
}

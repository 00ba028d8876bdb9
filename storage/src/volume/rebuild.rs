//! Brings a failed volume back within the running process, just as a restart would.
//!
//! A failed sync is final for the data that was written, but the device may still work. Data that no sync
//! covers no longer counts. The volume first notes this on the device itself, then syncs a trial write and
//! reads it back. If both succeed, it opens the directory again as after a power loss.
//!
//! The rest is as after a restart: these replicas are not trusted until they have caught up, and uncertain
//! data is rewritten before a sync covers it.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;

use super::{OpenError, OpenReport, Volume};
use crate::fs::DiskError;
use crate::space::{Canary, Repeat, canary};

/// The trial write.
const TRIAL: Repeat = Repeat::Allocate { bytes: 64 * 1024 };

/// Reason why a failed volume stays failed. The volume is unchanged, and the caller may try again later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// The directory no longer exists, or its disk does not report its space.
    #[error("the data directory is missing: {0}")]
    Gone(DiskError),
    /// The device refuses the note that it failed. Without the note, a later crash would look as if nothing
    /// had been lost.
    #[error("the disk can't store the information that it failed")]
    NotNoted,
    /// The trial write failed.
    #[error("a test write failed: {0}")]
    Trial(DiskError),
    /// The directory can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl Volume {
    /// Opens the directory of a failed volume again. Blocks like [`Volume::open`].
    ///
    /// The volume is then in the same state as after a restart of the process. Its logs have default
    /// settings, and retention ignores them until [`Volume::configure`]. `loss_untold` in the report means
    /// that no replica of this volume may be trusted to hold the records that it acknowledged. Call this only
    /// after the cluster has committed that the volume failed, so that nobody relies on its replicas. No errand
    /// may be in flight.
    ///
    /// # Errors
    /// [`RebuildError`]: the volume stays failed. Even after `Ok` the volume may be failed again, if a log
    /// can't be read.
    ///
    /// # Panics
    /// If the volume has not failed.
    pub fn rebuild(
        &mut self,
        now: Duration,
        wall_ms: impl Into<Option<u64>>,
    ) -> Result<OpenReport, RebuildError> {
        assert_eq!(self.sensor.view().level, DiskLevel::Failed, "only a failed volume is rebuilt");
        self.time.now = now;
        self.disk.space().map_err(RebuildError::Gone)?;
        self.failure_note_at = now;
        self.note_device_failed();
        if !(self.run.failed && self.run_noted) {
            return Err(RebuildError::NotNoted);
        }
        canary::run(self.disk.as_ref(), Canary { attempt: 0, repeat: TRIAL }).map_err(RebuildError::Trial)?;
        // The totals that samplers compare with go on.
        let counted = (self.ledger.committed_total(), self.accounts.written_total);
        let (disk, lock) = (Arc::clone(&self.disk), Arc::clone(&self.lock));
        let (mut fresh, report) =
            Self::open_locked(disk, lock, self.settings.clone(), counted, now, wall_ms.into())?;
        fresh.meter = Arc::clone(&self.meter);
        fresh.meter.set(counted.0, fresh.accounts.preallocated_bytes);
        fresh.meter.outdate_samples();
        let mut events = std::mem::take(&mut self.events);
        events.append(&mut fresh.events);
        fresh.events = events;
        if self.errands.wanted {
            fresh.want_errands();
        }
        *self = fresh;
        Ok(report)
    }
}

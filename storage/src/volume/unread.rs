//! Logs that could not be opened together with their volume, for example because the process had too many open
//! files, or no permission to read one.
//!
//! Their files may hold acknowledged records. So the volume never creates a new log in their place, but tries
//! to open them again.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::open::open_one;
use super::{OpenReport, Volume};
use crate::fs::DiskError;
use crate::log::{AppendError, Env};

/// See the module.
#[derive(Debug)]
pub(super) struct Unread {
    partitions: BTreeSet<PartitionId>,
    /// Findings about the whole volume, which these logs share.
    page_cache_lost: bool,
    device_failed: bool,
}

impl Unread {
    /// The logs that `report` names as failed.
    pub(super) fn of(report: &OpenReport) -> Self {
        Self {
            partitions: report.failed.iter().map(|(partition, _)| *partition).collect(),
            page_cache_lost: report.page_cache_lost,
            device_failed: report.device_failed,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// True if the page cache was lost and not all logs were checked for it. If the process ends now, the
    /// next one must still do that.
    pub(super) fn lost_page_cache(&self) -> bool {
        self.page_cache_lost && !self.is_empty()
    }

    /// True if the device failed and some logs may still hold data that no sync covers.
    pub(super) fn is_distrusted(&self) -> bool {
        self.device_failed && !self.is_empty()
    }
}

impl Volume {
    /// True if the volume has files of this partition that it could not open.
    pub fn is_unread(&self, partition: &PartitionId) -> bool {
        self.unread.partitions.contains(partition)
    }

    /// The partitions with files that the volume could not open.
    pub fn unread_partitions(&self) -> Vec<PartitionId> {
        self.unread.partitions.iter().copied().collect()
    }

    /// Tries again to open a log that could not be opened before. The report has the findings about this log,
    /// as that of [`Volume::open`] would have had. `None` if there was nothing to open. Retention ignores the
    /// log until [`Volume::configure`].
    ///
    /// # Errors
    /// The files are unchanged. As [`Volume::create_partition`].
    pub fn open_unread(
        &mut self,
        partition: &PartitionId,
        now: Duration,
    ) -> Result<Option<OpenReport>, AppendError> {
        if !self.is_unread(partition) {
            return Ok(None);
        }
        self.time.now = now;
        self.check_open(0)?;
        let mut report = OpenReport {
            page_cache_lost: self.unread.page_cache_lost,
            loss_untold: self.run.loss_untold,
            device_failed: self.unread.device_failed,
            ..OpenReport::default()
        };
        let mut env = Env {
            disk: self.disk.as_ref(),
            handles: &mut self.handles,
            buffers: &mut self.buffers,
            spares: None,
            now,
            wall_ms: self.time.ms(),
            capacity_bytes: self.sensor.marks().shape().capacity_bytes,
            extra_max: 0,
            ahead: None,
            removals: None,
        };
        let producers_max = self.settings.producers_max;
        let mut log = open_one(&mut env, *partition, producers_max, &mut self.areas, &mut report);
        let mut failed = report.failed.pop().map(|(_, error)| error);
        if let Some(log) = log.as_mut().filter(|_| report.page_cache_lost) {
            // As in `Volume::open`: the next start must not trust the checkpoint from before the loss.
            failed = log.checkpoint(&mut env).err();
        }
        if let Some(error) = failed {
            if matches!(error, DiskError::VolumeFailed { .. }) {
                self.note_failure(&error, 0);
            }
            return Err(AppendError::Temporary(error));
        }
        let lost_page_cache = self.unread.lost_page_cache();
        self.unread.partitions.remove(partition);
        if lost_page_cache && self.unread.is_empty() {
            // All logs are checked now, so the next start can rely on the page cache of this boot.
            self.run.mount = self.disk.mount_identity();
            self.run_noted = false;
        }
        if let Some(mut log) = log {
            if report.device_failed {
                log.distrust();
            }
            self.accounts.used_bytes += log.disk_bytes();
            self.accounts.preallocated_bytes += log.preallocated();
            self.insert(*partition, log, false);
        } else {
            let Some(entry) = self.areas.get(partition) else { return Ok(None) };
            self.accounts.used_bytes += entry.area.disk_bytes();
        }
        self.restore_high_watermark(partition);
        Ok(Some(report))
    }
}

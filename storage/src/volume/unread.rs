//! Logs that could not be opened together with their volume, for example because the process had too many open
//! files, or no permission to read one.
//!
//! Their files may hold acknowledged records. So the volume never creates a new log in their place, but tries
//! to open them again.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::OpenReport;
use super::accounts::Usage;
use super::context::Context;
use super::logs::{Detached, usage_of};
use super::partitions::Partitions;
use super::recover::{Recovered, recover_one};
use crate::fs::DiskError;
use crate::log::AppendError;

#[derive(Debug)]
pub(crate) struct Unread {
    partitions: BTreeSet<PartitionId>,
    /// Findings about the whole volume, which these logs share.
    page_cache_lost: bool,
    device_failed: bool,
}

impl Unread {
    /// The logs that `report` names as failed.
    pub(crate) fn of(report: &OpenReport) -> Self {
        Self {
            partitions: report.failed.iter().map(|(partition, _)| *partition).collect(),
            page_cache_lost: report.page_cache_lost,
            device_failed: report.device_failed,
        }
    }

    pub(crate) fn contains(&self, partition: &PartitionId) -> bool {
        self.partitions.contains(partition)
    }

    pub(crate) fn ids(&self) -> Vec<PartitionId> {
        self.partitions.iter().copied().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// True if the page cache was lost and not all logs were checked for it. If the process ends now, the
    /// next one must still do that.
    pub(crate) fn lost_page_cache(&self) -> bool {
        self.page_cache_lost && !self.is_empty()
    }

    /// True if the device failed and some logs may still hold data that no sync covers.
    pub(crate) fn is_distrusted(&self) -> bool {
        self.device_failed && !self.is_empty()
    }
}

/// Tries again to open a partition. Returns the findings about it, or `None` if there was nothing to open.
pub(crate) fn open_again(
    partitions: &mut Partitions,
    partition: &PartitionId,
    cx: &mut Context,
) -> Result<Option<OpenReport>, AppendError> {
    cx.check_open(0)?;
    let unread = &mut partitions.unread;
    let mut report = OpenReport {
        page_cache_lost: unread.page_cache_lost,
        loss_untold: cx.run.state().loss_untold,
        device_failed: unread.device_failed,
        ..OpenReport::default()
    };
    let recovered = Detached::of(cx).without_removals(cx.disk.as_ref(), |env| {
        let mut recovered = recover_one(env, *partition, cx.settings.producers_max, &mut report)?;
        if let Some(Recovered::Log(log)) = recovered.as_mut().filter(|_| report.page_cache_lost) {
            // As in `Volume::open`: the next start must not trust the checkpoint from before the loss.
            log.checkpoint(env)?;
        }
        Ok(recovered)
    });
    let recovered = recovered.map_err(|error| {
        if matches!(error, DiskError::VolumeFailed { .. }) {
            cx.failed(&error);
        }
        AppendError::Temporary(error)
    })?;
    let lost_page_cache = unread.lost_page_cache();
    unread.partitions.remove(partition);
    if lost_page_cache && unread.is_empty() {
        cx.run.trust_page_cache(cx.disk.mount_identity());
    }
    match recovered {
        None => return Ok(None),
        Some(Recovered::Log(mut log)) => {
            if report.device_failed {
                log.distrust();
            }
            cx.space.account(Usage::NONE, usage_of(&log));
            partitions.logs.insert(*partition, *log, cx);
        }
        Some(Recovered::Store(store)) => {
            cx.space.account(Usage::NONE, Usage::written(store.disk_bytes()));
            partitions.stores.insert(*partition, *store, Duration::ZERO);
        }
    }
    Ok(Some(report))
}

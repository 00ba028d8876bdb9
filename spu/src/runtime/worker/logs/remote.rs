//! The replicas of topics with remote storage, and the place of their local logs within their partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{ClusterId, LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::remote::{NOTHING, log_of, own_folder};
use plimsoll_proto::v1::{self, ErrorDetail, Reason, RemoteLog};
use plimsoll_storage::log::{LogSettings, LogView, Tiering};
use plimsoll_storage::volume::LogChange;
use plimsoll_tier::Violation;

use super::LocalLogs;
use super::replica::Role;
use crate::runtime::convert::offset;

/// The active segments of all tiered logs together take at most this part of a volume.
const ACTIVE_SHARE: u64 = 16;
/// A log has at least this many segments within its local size limit.
const SEGMENTS_MIN: u64 = 4;
/// Neither producers nor trims wait for an upload that takes longer.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(15);

/// The tiered logs of one volume.
#[derive(Debug, Default)]
pub(crate) struct TieredLogs {
    logs: BTreeMap<PartitionId, Progress>,
    /// The logs that evict nothing, because their metadata violates a rule.
    violations: BTreeMap<PartitionId, Violation>,
}

/// The uploaded part of one log at the last look.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) end: u64,
    /// The log has had sealed segments to upload since this time, and `end` has not moved.
    pub(crate) waits_since: Option<Duration>,
}

impl TieredLogs {
    /// Takes the replicas of the volume from new metadata.
    pub(crate) fn assign<'a>(&mut self, replicas: impl Iterator<Item = (PartitionId, &'a v1::TopicConfig)>) {
        let tiered = replicas.filter(|(_, config)| config.remote_storage);
        self.logs = tiered.map(|(id, _)| (id, self.logs.get(&id).copied().unwrap_or_default())).collect();
        self.violations.retain(|partition, _| self.logs.contains_key(partition));
    }

    pub(crate) fn has(&self, partition: &PartitionId) -> bool {
        self.logs.contains_key(partition)
    }

    pub(crate) fn partitions(&self) -> impl ExactSizeIterator<Item = &PartitionId> {
        self.logs.keys()
    }

    /// `None` unless the log is tiered.
    pub(crate) fn progress(&self, partition: &PartitionId) -> Option<Progress> {
        self.logs.get(partition).copied()
    }

    pub(crate) fn note_progress(&mut self, partition: PartitionId, progress: Progress) {
        self.logs.entry(partition).and_modify(|known| *known = progress);
    }

    /// The rule that the metadata of a log violates.
    pub(crate) fn violation(&self, partition: &PartitionId) -> Option<&Violation> {
        self.violations.get(partition)
    }

    fn evictable_to(&mut self, cluster: ClusterId, partition: &PartitionId, remote: &RemoteLog) -> Offset {
        self.violations.remove(partition);
        plimsoll_tier::evictable_to(cluster, partition, remote).unwrap_or_else(|violation| {
            self.violations.insert(*partition, violation);
            Offset::ZERO
        })
    }

    /// Adds the local limits and the uploaded end to the settings of a tiered log.
    pub(crate) fn with_tiering(
        &mut self,
        image: &MetadataImage,
        partition: &PartitionId,
        config: &v1::TopicConfig,
        capacity_bytes: u64,
        fault: v1::StoreFaultKind,
        settings: LogSettings,
    ) -> LogSettings {
        let Some(remote) = log_of(image, partition) else { return settings };
        let uploaded_to = match fault {
            // If the store is lost, the disks have the only copies.
            v1::StoreFaultKind::NoMarker => remote.start_offset(),
            v1::StoreFaultKind::Unspecified | v1::StoreFaultKind::Full => {
                self.evictable_to(own_folder(image), partition, remote)
            }
        };
        let tiering = Tiering {
            uploaded_to,
            age_max: Some(config.local_retention_ms).filter(|ms| *ms > 0).map(Duration::from_millis),
            bytes_max: Some(config.local_retention_bytes).filter(|bytes| *bytes > 0),
        };
        let count = saturate::<u64>(self.logs.len()).max(1);
        let by_volume = capacity_bytes / ACTIVE_SHARE / count;
        let most = tiering.bytes_max.map_or(by_volume, |bytes| by_volume.min(bytes / SEGMENTS_MIN));
        // With a power of two, a further log rarely changes the settings of all others.
        let segment_bytes_max = settings.segment_bytes_max.min(1 << most.max(1).ilog2());
        LogSettings { tiering: Some(tiering), segment_bytes_max, ..settings }
    }
}

/// Adds the error of the object store to a refusal that a full disk may have caused. The uploads of any node can fill this
/// disk, or those of the followers.
pub(crate) fn name_failure(logs: &LocalLogs, mut refusal: ErrorDetail) -> ErrorDetail {
    let own = logs.context.shared.remote.failure.borrow().clone();
    let failure =
        own.or_else(|| Some(logs.context.image().object_store.as_ref()?.fault.as_ref()?.reason.clone()));
    if let Some(failure) =
        failure.filter(|_| matches!(refusal.reason(), Reason::DiskFull | Reason::NotEnoughInSync))
    {
        refusal.message += &format!("; the object store takes no records: {failure}");
    }
    refusal
}

/// The uploaded part of a partition. `None` if the local log is all that there is.
pub(crate) fn uploaded<'a>(
    logs: &LocalLogs,
    image: &'a MetadataImage,
    partition: &PartitionId,
) -> Option<&'a RemoteLog> {
    // Metadata from before the registration may not know that the last run has evicted records.
    let is_unsure = || {
        logs.context.shared.remote.tier().is_some()
            && logs.context.incarnation().is_none_or(|run| image.version.0 < run.0)
            && !logs.volume.is_offset_store(partition)
    };
    log_of(image, partition).or_else(|| is_unsure().then_some(&NOTHING))
}

/// First offset of a partition, in either tier. Only a leader knows that no later upload has the records that it lacks.
pub(crate) fn first_offset(remote: Option<&RemoteLog>, log: &LogView, leads: bool) -> Offset {
    match remote {
        None => log.log_start,
        Some(remote) if leads && remote.is_empty() => remote.start_offset().max(log.log_start),
        Some(remote) => remote.start_offset(),
    }
}

/// As [`first_offset`], for a local log.
pub(crate) fn start_of(logs: &LocalLogs, partition: &PartitionId, log: &LogView) -> Offset {
    if !logs.tiered.has(partition) {
        return log.log_start;
    }
    let leads = logs.replicas.get(partition).is_some_and(|replica| matches!(replica.role, Role::Leads(_)));
    first_offset(log_of(&logs.context.image(), partition), log, leads)
}

/// `None` unless the topic has remote storage.
pub(crate) fn size_of(logs: &LocalLogs, partition: &PartitionId) -> Option<v1::RemoteSize> {
    logs.tiered.progress(partition)?;
    let (image, log) = (logs.context.image(), logs.volume.log(partition)?);
    let remote = log_of(&image, partition)?;
    let uploads = logs.volume.uploads(partition, remote.covered_to())?;
    let (behind_bytes, behind) = uploads.behind();
    let local_bytes = log.bytes.saturating_sub(uploads.waiting_bytes());
    Some(v1::RemoteSize {
        local_start: log.log_start.get(),
        end: remote.end,
        bytes: remote.bytes,
        evicted_bytes: remote.bytes.saturating_sub(local_bytes),
        behind_bytes,
        behind_ms: millis(behind),
    })
}

/// The change that a replica must make before it leads, so that its log continues the uploaded records. These were
/// committed, so they stay whatever an election has given up.
pub(crate) fn change_before_leading(
    logs: &LocalLogs,
    partition: &PartitionId,
    info: &v1::PartitionInfo,
) -> Option<LogChange> {
    logs.tiered.progress(partition)?;
    let (remote, log) = (info.remote.as_deref()?, logs.volume.log(partition)?);
    if log.log_end < remote.covered_to() {
        return Some(LogChange::Trim(remote.covered_to()));
    }
    let end = offset(remote.end);
    may_differ(logs, partition, info, &log).then_some(if log.log_end > end {
        LogChange::Truncate(end)
    } else {
        LogChange::Trim(end)
    })
}

/// True if an election has given up records, and the log may have others in the place of the uploaded ones.
pub(crate) fn may_differ(
    logs: &LocalLogs,
    partition: &PartitionId,
    info: &v1::PartitionInfo,
    log: &LogView,
) -> bool {
    let remote = info.remote.as_deref().unwrap_or(&NOTHING);
    let (end, last) = (offset(remote.end).min(log.log_end), LeaderEpoch(remote.last_epoch));
    log.log_start < end
        && info.lossy_epoch > remote.last_epoch
        && match logs.volume.epoch_end(partition, last) {
            Some((epoch, until)) => epoch != last || until < end,
            // The log has only older epochs, or it has forgotten this one.
            None => log.last_epoch < Some(last),
        }
}

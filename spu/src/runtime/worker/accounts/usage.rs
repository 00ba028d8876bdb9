//! Follows the sizes of the logs of a volume, and gives them to the [rules for its room](crate::room).

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::Arrival;
use plimsoll_storage::space::marks::Band;
use plimsoll_storage::volume::Volume;

use crate::room::{GrowthAccount, LogSize, Uncommitted, UncommittedLog, VolumeSpace};
use crate::runtime::worker::logs::LocalLogs;

/// The logs of one volume, without the offset stores.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    account: GrowthAccount,
    /// Only logs that have some.
    uncommitted_bytes: BTreeMap<PartitionId, u64>,
    uncommitted: Uncommitted,
    limits: ReachedLimits,
}

/// Tells which logs have reached a size limit.
#[derive(Debug, Default)]
pub(super) struct ReachedLimits {
    /// The topics that have reached a limit for all their partitions together.
    topics: BTreeSet<TopicId>,
}

impl ReachedLimits {
    /// True if retention will delete as much as a batch of this size adds.
    pub(super) fn is_reached(&self, logs: &LocalLogs, partition: &PartitionId, batch_bytes: u64) -> bool {
        let by_partition = || {
            let settings = &logs.replicas().get(partition)?.settings;
            let limit = settings.retention_bytes_max?;
            // A volume that is short of room deletes the whole batch that lies partly beyond the limit.
            let deleted = u64::try_from(settings.batch_bytes_max).ok()?.min(limit / 2);
            Some(logs.volume().log(partition)?.bytes + batch_bytes.max(deleted) >= limit)
        };
        self.topics.contains(&partition.topic_id) || by_partition().unwrap_or(false)
    }
}

impl Usage {
    pub(crate) fn account(&self) -> &GrowthAccount {
        &self.account
    }

    pub(crate) fn account_mut(&mut self) -> &mut GrowthAccount {
        &mut self.account
    }

    pub(super) fn limits(&self) -> &ReachedLimits {
        &self.limits
    }

    pub(super) fn account_and_limits(&mut self) -> (&mut GrowthAccount, &ReachedLimits) {
        (&mut self.account, &self.limits)
    }

    pub(crate) fn set_at_topic_limit(&mut self, topics: BTreeSet<TopicId>) {
        self.limits.topics = topics;
    }

    pub(crate) fn uncommitted_bytes(&self, partition: &PartitionId) -> u64 {
        self.uncommitted_bytes.get(partition).copied().unwrap_or(0)
    }

    fn set_uncommitted(&mut self, partition: PartitionId, bytes: u64) {
        let before = match bytes {
            0 => self.uncommitted_bytes.remove(&partition),
            _ => self.uncommitted_bytes.insert(partition, bytes),
        };
        self.uncommitted.change(before.unwrap_or(0), bytes);
    }

    /// Measures a log.
    pub(super) fn note(&mut self, logs: &LocalLogs, partition: PartitionId) {
        let Some(size) = self.size_of_log(logs, &partition) else {
            self.set_uncommitted(partition, 0);
            return self.account.remove_log(partition);
        };
        self.set_uncommitted(partition, logs.volume().uncommitted_bytes(&partition));
        self.account.set_log(partition, size);
    }

    fn size_of_log(&self, logs: &LocalLogs, partition: &PartitionId) -> Option<LogSize> {
        let replica = logs.replicas().get(partition).filter(|_| !logs.volume().is_offset_store(partition))?;
        let mut bytes = logs.volume().log(partition)?.bytes;
        if self.limits.is_reached(logs, partition, 0) {
            // A log at its limit gains and loses a batch all the time. That is no growth.
            bytes = bytes.max(self.account.bytes_of_log(partition));
        }
        Some(LogSize {
            bytes: bytes.min(replica.settings.retention_bytes_max.unwrap_or(u64::MAX)),
            is_arriving: replica.arrival != Arrival::None,
        })
    }

    /// True if the leader of this log may add to its uncommitted records.
    pub(crate) fn admits_uncommitted(
        &self,
        logs: &LocalLogs,
        partition: &PartitionId,
        can_commit: bool,
    ) -> bool {
        let log = UncommittedLog {
            uncommitted_bytes: self.uncommitted_bytes(partition),
            size_limit: logs
                .replicas()
                .get(partition)
                .and_then(|replica| replica.settings.retention_bytes_max),
            can_commit,
        };
        self.uncommitted.admits(log, capacity_bytes(logs.volume()))
    }

    /// True if the log has uncommitted records, and the volume takes no more of those.
    pub(super) fn is_ahead(&self, volume: &Volume, partition: &PartitionId) -> bool {
        self.uncommitted.is_at_bound(capacity_bytes(volume)) && self.uncommitted_bytes(partition) > 0
    }
}

/// During a drill, the volume has no marks of throttle here: it only pretends that room is short.
pub(crate) fn space(volume: &Volume) -> VolumeSpace {
    let marks = volume.space().marks();
    let free_bytes = volume.space().free_bytes();
    let read_only = marks.bytes(DiskLevel::ReadOnly);
    VolumeSpace {
        free_bytes,
        throttle: if volume.space().is_drilled() {
            Band::default()
        } else {
            marks.bytes(DiskLevel::Throttle)
        },
        read_only,
        is_read_only: free_bytes < read_only.enter || volume.level().level >= DiskLevel::ReadOnly,
    }
}

fn capacity_bytes(volume: &Volume) -> u64 {
    volume.space().marks().shape().capacity_bytes
}

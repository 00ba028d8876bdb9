//! Follows the sizes of the logs of a volume, and gives them to the [rules for its room](crate::room).

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{Arrival, ReplicaRoom};

use super::{State, floods};
use crate::room::{GrowthAccount, LogSize, Uncommitted, UncommittedLog, VolumeSpace};

/// The logs of one volume, without the offset stores.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    account: GrowthAccount,
    /// Only logs that have some.
    uncommitted_bytes: BTreeMap<PartitionId, u64>,
    uncommitted: Uncommitted,
    /// The topics that have reached a limit for all their partitions together.
    at_topic_limit: BTreeSet<TopicId>,
}

impl Usage {
    pub(crate) fn account(&self) -> &GrowthAccount {
        &self.account
    }

    pub(crate) fn account_mut(&mut self) -> &mut GrowthAccount {
        &mut self.account
    }

    pub(crate) fn set_at_topic_limit(&mut self, topics: BTreeSet<TopicId>) {
        self.at_topic_limit = topics;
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
}

/// Must be called when a log may have changed, and after each append.
pub(crate) fn note(state: &mut State, partition: PartitionId) {
    let Some(size) = size_of_log(state, &partition) else {
        state.usage.set_uncommitted(partition, 0);
        return state.usage.account.remove_log(partition);
    };
    state.usage.set_uncommitted(partition, state.volume.uncommitted_bytes(&partition));
    let grown_bytes = state.usage.account.set_log(partition, size);
    if grown_bytes > 0 || size.is_arriving {
        floods::on_growth(state, partition.topic_id, grown_bytes);
    }
}

fn size_of_log(state: &State, partition: &PartitionId) -> Option<LogSize> {
    let replica = state.replicas.get(partition).filter(|_| !state.volume.is_offset_store(partition))?;
    let mut bytes = state.volume.log(partition)?.bytes;
    if is_at_limit(state, partition, 0) {
        // A log at its limit gains and loses a batch all the time. That is no growth.
        bytes = bytes.max(state.usage.account.bytes_of_log(partition));
    }
    Some(LogSize {
        bytes: bytes.min(replica.settings.retention_bytes_max.unwrap_or(u64::MAX)),
        is_arriving: replica.arrival != Arrival::None,
    })
}

pub(crate) fn space(state: &State) -> VolumeSpace {
    let marks = state.volume.marks();
    VolumeSpace {
        free_bytes: state.volume.free_bytes(),
        slow_below: marks.bytes(DiskLevel::Throttle).exit,
        stop_below: marks.bytes(DiskLevel::Throttle).enter,
        read_only_below: marks.bytes(DiskLevel::ReadOnly).enter,
    }
}

/// True if retention will delete as much as a batch of this size adds.
pub(super) fn is_at_limit(state: &State, partition: &PartitionId, batch_bytes: u64) -> bool {
    let by_partition = || {
        let settings = &state.replicas.get(partition)?.settings;
        let (limit, bytes) = (settings.retention_bytes_max?, state.volume.log(partition)?.bytes);
        // A volume that is short of room deletes the whole batch that lies partly beyond the limit.
        let deleted = u64::try_from(settings.batch_bytes_max).ok()?.min(limit / 2);
        Some(bytes + batch_bytes.max(deleted) >= limit)
    };
    state.usage.at_topic_limit.contains(&partition.topic_id) || by_partition().unwrap_or(false)
}

/// True if the volume refuses the next batch of a log, because its topic fills the volume.
pub(crate) fn is_stopped(state: &State, partition: &PartitionId, batch_bytes: u64) -> bool {
    state.floods.stops(partition.topic_id) && !is_at_limit(state, partition, batch_bytes)
}

/// True if the leader of this log may add to its uncommitted records.
pub(crate) fn admits_uncommitted(state: &State, partition: &PartitionId, can_commit: bool) -> bool {
    let log = UncommittedLog {
        uncommitted_bytes: state.usage.uncommitted_bytes(partition),
        size_limit: state.replicas.get(partition).and_then(|replica| replica.settings.retention_bytes_max),
        can_commit,
    };
    state.usage.uncommitted.admits(log, capacity_bytes(state))
}

/// The room that a follower reports to its leader.
pub(crate) fn room_of_follower(state: &State, partition: &PartitionId) -> ReplicaRoom {
    let is_ahead = || {
        state.usage.uncommitted.is_at_bound(capacity_bytes(state))
            && state.usage.uncommitted_bytes(partition) > 0
    };
    if is_stopped(state, partition, 0) {
        ReplicaRoom::Stopped
    } else if state.floods.slows(partition.topic_id) || is_ahead() {
        ReplicaRoom::Short
    } else {
        ReplicaRoom::Enough
    }
}

fn capacity_bytes(state: &State) -> u64 {
    state.volume.marks().shape().capacity_bytes
}

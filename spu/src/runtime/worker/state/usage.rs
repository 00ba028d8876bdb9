//! Follows the sizes of the logs of a volume, and gives them to the [rules for its room](crate::room).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{self, ReplicaRoom};

use super::{State, holds};
use crate::room::{Restraint, Runaways, Uncommitted, UncommittedLog, VolumeSpace};

#[derive(Clone, Copy, Debug, Default)]
struct LogUsage {
    /// Bytes of its batches, at most its size limit.
    bytes: u64,
    uncommitted_bytes: u64,
}

/// The logs of one volume, without the offset stores.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    logs: BTreeMap<PartitionId, LogUsage>,
    uncommitted: Uncommitted,
    runaways: Runaways,
    /// The topics that have reached a limit for all their partitions together.
    at_topic_limit: BTreeSet<TopicId>,
}

impl Usage {
    pub(crate) fn set_at_topic_limit(&mut self, topics: BTreeSet<TopicId>) {
        self.at_topic_limit = topics;
    }

    /// True if a topic is to blame for the shortage. The level Throttle then delays no others.
    pub(crate) fn has_culprit(&self) -> bool {
        !self.runaways.restrained().is_empty()
    }

    pub(crate) fn uncommitted_bytes(&self, partition: &PartitionId) -> u64 {
        self.logs.get(partition).map_or(0, |log| log.uncommitted_bytes)
    }

    /// The stopped topics, the largest first.
    pub(crate) fn stopped(&self) -> Vec<v1::RunawayTopic> {
        let stopped = self.runaways.restrained().iter().filter(|(_, it)| **it == Restraint::Stopped);
        let mut stopped: Vec<_> = stopped
            .map(|(id, _)| v1::RunawayTopic {
                topic_id: id.to_bytes(),
                bytes: self.runaways.bytes_of(*id),
                is_new: false,
            })
            .collect();
        stopped.sort_by_key(|topic| Reverse(topic.bytes));
        stopped.truncate(v1::VolumeFacts::RUNAWAYS_MAX);
        stopped
    }

    fn set(&mut self, partition: PartitionId, after: Option<LogUsage>) {
        let before = match after {
            Some(after) => self.logs.insert(partition, after),
            None => self.logs.remove(&partition),
        };
        let [uncommitted_before, uncommitted] =
            [before, after].map(|it| it.unwrap_or_default().uncommitted_bytes);
        self.uncommitted.change(uncommitted_before, uncommitted);
        match (before, after) {
            (Some(before), Some(after)) => {
                self.runaways.resize_log(partition.topic_id, before.bytes, after.bytes)
            }
            (None, Some(added)) => self.runaways.add_log(partition.topic_id, added.bytes),
            (Some(removed), None) => self.runaways.remove_log(partition.topic_id, removed.bytes),
            (None, None) => {}
        }
    }

    fn logs_of(&self, topic_id: TopicId) -> impl Iterator<Item = PartitionId> {
        let all: RangeInclusive<_> =
            PartitionId { topic_id, index: 0 }..=PartitionId { topic_id, index: u32::MAX };
        self.logs.range(all).map(|(partition, _)| *partition)
    }
}

/// Must be called when a log may have changed, and after each append.
pub(crate) fn note(state: &mut State, partition: PartitionId) {
    let replica = state.replicas.get(&partition).filter(|_| !state.volume.is_offset_store(&partition));
    let usage = replica.zip(state.volume.log(&partition)).map(|(replica, log)| {
        let before = state.usage.logs.get(&partition).map_or(0, |before| before.bytes);
        // A log at its limit gains and loses a batch all the time. That is no growth.
        let bytes = if is_at_limit(state, &partition, 0) { log.bytes.max(before) } else { log.bytes };
        LogUsage {
            bytes: bytes.min(replica.settings.retention_bytes_max.unwrap_or(u64::MAX)),
            uncommitted_bytes: state.volume.uncommitted_bytes(&partition),
        }
    });
    state.usage.set(partition, usage);
    if state.usage.runaways.is_urgent(space(state)) {
        review(state);
    }
}

/// Ends the blame of topics that have reached their limits, and looks for new culprits.
pub(crate) fn tick(state: &mut State) {
    let needs_no_room = |id: &TopicId| state.usage.logs_of(*id).all(|log| is_at_limit(state, &log, 0));
    let released: Vec<TopicId> =
        state.usage.runaways.restrained().keys().copied().filter(needs_no_room).collect();
    released.into_iter().for_each(|topic| state.usage.runaways.release(topic));
    review(state);
}

fn review(state: &mut State) {
    let (facts, space, now) = (state.volume.facts(), space(state), state.now());
    let others_bytes =
        facts.capacity_bytes.saturating_sub(space.free_bytes + facts.used_bytes + facts.pending_bytes);
    // A drill only pretends that room is short. Below the feature level, no controller would raise the alert.
    let is_off = facts.drill.is_some() || !state.context.image().feature_level.has(Feature::RunawayTopics);
    let judged = if is_off { VolumeSpace { slow_below: 0, ..space } } else { space };
    let mut runaways = std::mem::take(&mut state.usage.runaways);
    let before = runaways.restrained().clone();
    runaways.review(judged, others_bytes, now, || {
        facts.pending_bytes + holds::freeable_bytes(state) >= space.lacking_bytes()
    });
    state.usage.runaways = runaways;
    if *state.usage.runaways.restrained() != before {
        announce(state, &before);
    }
}

/// Logs new stops, and lets the followers of all changed topics tell their leaders.
fn announce(state: &mut State, before: &BTreeMap<TopicId, Restraint>) {
    let (after, image) = (state.usage.runaways.restrained(), state.context.image());
    let changed = before.keys().chain(after.keys()).filter(|id| before.get(id) != after.get(id));
    for id in changed.collect::<BTreeSet<_>>() {
        if let Some(topic) = image.topics.get(id).filter(|_| after.get(id) == Some(&Restraint::Stopped)) {
            let what = "a topic fills the volume, and is refused so that the others keep the last room";
            state.context.report(topic.name.clone(), what, "limit the topic, or make room");
        }
        state.usage.logs_of(*id).for_each(|partition| state.volume.watchlist().note_change(partition));
    }
    state.context.shared.wake_fetchers();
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
fn is_at_limit(state: &State, partition: &PartitionId, batch_bytes: u64) -> bool {
    let by_partition = || {
        let settings = &state.replicas.get(partition)?.settings;
        let (limit, bytes) = (settings.retention_bytes_max?, state.volume.log(partition)?.bytes);
        // A volume that is short of room deletes the whole batch that lies partly beyond the limit.
        let deleted = u64::try_from(settings.batch_bytes_max).ok()?.min(limit / 2);
        Some(bytes + batch_bytes.max(deleted) >= limit)
    };
    state.usage.at_topic_limit.contains(&partition.topic_id) || by_partition().unwrap_or(false)
}

/// The restraint on the next batch of a log.
pub(crate) fn restraint(state: &State, partition: &PartitionId, batch_bytes: u64) -> Option<Restraint> {
    let restraint = state.usage.runaways.restrained().get(&partition.topic_id).copied();
    restraint.filter(|_| !is_at_limit(state, partition, batch_bytes))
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
    match restraint(state, partition, 0) {
        Some(Restraint::Stopped) => ReplicaRoom::Stopped,
        Some(Restraint::Slowed) => ReplicaRoom::Short,
        None if is_ahead() => ReplicaRoom::Short,
        None => ReplicaRoom::Enough,
    }
}

fn capacity_bytes(state: &State) -> u64 {
    state.volume.marks().shape().capacity_bytes
}

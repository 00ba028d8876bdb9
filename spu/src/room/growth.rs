//! The one account of how the topics of a volume grow.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::TopicWriter;

use super::clients::{ClientName, TopicClients};

/// One log at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogSize {
    /// Bytes of its batches, at most its size limit.
    pub bytes: u64,
    /// True while a move fills it. Its records are old then, and no growth of their topic.
    pub is_arriving: bool,
}

#[derive(Debug, Default)]
struct TopicAccount {
    bytes: u64,
    /// The bytes above its smallest size.
    grown_bytes: u64,
    /// Change of its size since the forecast last asked.
    change_bytes: i64,
    clients: TopicClients,
}

/// The sizes of the logs of one volume. The growth of a topic counts from its smallest size since the volume reached the level
/// throttle.
#[derive(Debug, Default)]
pub struct GrowthAccount {
    logs: BTreeMap<PartitionId, LogSize>,
    topics: BTreeMap<TopicId, TopicAccount>,
    /// All bytes that the logs have gained so far.
    gained_bytes: u64,
}

/// Events.
impl GrowthAccount {
    /// Notes the size of a log. The records of a log that is new to the account are no growth.
    pub fn set_log(&mut self, partition: PartitionId, size: LogSize) {
        let topic = self.topics.entry(partition.topic_id).or_default();
        let Some(before) = self.logs.insert(partition, size) else {
            topic.bytes += size.bytes;
            return;
        };
        topic.bytes = topic.bytes + size.bytes - before.bytes;
        self.gained_bytes += size.bytes.saturating_sub(before.bytes);
        if !before.is_arriving && !size.is_arriving {
            topic.grown_bytes = (topic.grown_bytes + size.bytes).saturating_sub(before.bytes);
            topic.change_bytes =
                topic.change_bytes.saturating_add_unsigned(size.bytes).saturating_sub_unsigned(before.bytes);
        }
    }

    /// Notes that a log has left the volume.
    pub fn remove_log(&mut self, partition: PartitionId) {
        let Some(log) = self.logs.remove(&partition) else { return };
        let id = partition.topic_id;
        if self.logs_of(id).next().is_none() {
            self.topics.remove(&id);
        } else if let Some(topic) = self.topics.get_mut(&id) {
            topic.bytes -= log.bytes;
            if !log.is_arriving {
                topic.grown_bytes = topic.grown_bytes.saturating_sub(log.bytes);
            }
        }
    }

    /// Lets the growth of each topic count from its entry in `smallest_sizes`, or else from its present size.
    pub(super) fn count_from(&mut self, smallest_sizes: &BTreeMap<TopicId, u64>) {
        for (id, topic) in &mut self.topics {
            let smallest = smallest_sizes.get(id).copied().unwrap_or(topic.bytes);
            topic.grown_bytes = topic.bytes.saturating_sub(smallest);
        }
    }

    /// Notes a batch that a client offers to a log which is led here.
    pub(crate) fn note_client(
        &mut self,
        partition: PartitionId,
        client: &ClientName,
        bytes: u64,
        now: Duration,
    ) {
        if let Some(topic) = self.topics.get_mut(&partition.topic_id) {
            topic.clients.count(client, bytes, now);
        }
    }

    /// Returns the change of a topic's size since the last call, without that by moves.
    pub fn take_change(&mut self, topic: TopicId) -> i64 {
        self.topics.get_mut(&topic).map_or(0, |topic| std::mem::take(&mut topic.change_bytes))
    }
}

/// Questions.
impl GrowthAccount {
    /// Size of a topic on this volume.
    pub fn bytes_of(&self, topic: TopicId) -> u64 {
        self.topics.get(&topic).map_or(0, |topic| topic.bytes)
    }

    /// Size of a log as it was noted last.
    pub fn bytes_of_log(&self, partition: &PartitionId) -> u64 {
        self.logs.get(partition).map_or(0, |log| log.bytes)
    }

    /// The logs of a topic on this volume.
    pub fn logs_of(&self, topic_id: TopicId) -> impl Iterator<Item = PartitionId> {
        let first = PartitionId { topic_id, index: 0 };
        let last = PartitionId { topic_id, index: u32::MAX };
        self.logs.range(first..=last).map(|(partition, _)| *partition)
    }

    /// The names of the clients that have offered most to the logs of a topic which are led here.
    pub(crate) fn clients_of(&self, topic: TopicId) -> Vec<String> {
        self.topics.get(&topic).map(|topic| topic.clients.names()).unwrap_or_default()
    }

    /// As [`Self::clients_of`], with the time since the last batch of each.
    pub(crate) fn writers_of(&self, topic: TopicId, now: Duration) -> Vec<TopicWriter> {
        self.topics.get(&topic).map(|topic| topic.clients.writers(now)).unwrap_or_default()
    }

    pub(super) fn growth_of(&self, topic: TopicId) -> u64 {
        self.topics.get(&topic).map_or(0, |topic| topic.grown_bytes)
    }

    /// Each topic with its growth.
    pub(super) fn growths(&self) -> impl Iterator<Item = (TopicId, u64)> {
        self.topics.iter().map(|(id, topic)| (*id, topic.grown_bytes))
    }

    /// The smallest sizes of this many topics: those that have grown most.
    pub(super) fn smallest_sizes(&self, most: usize) -> BTreeMap<TopicId, u64> {
        let mut growths: Vec<_> = self.growths().collect();
        growths.sort_by_key(|(_, grown_bytes)| Reverse(*grown_bytes));
        growths.truncate(most);
        let smallest = |(id, grown_bytes)| (id, self.bytes_of(id).saturating_sub(grown_bytes));
        growths.into_iter().map(smallest).collect()
    }

    pub(super) fn gained_bytes(&self) -> u64 {
        self.gained_bytes
    }
}

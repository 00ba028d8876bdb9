//! The one account of how the topics of a volume grow.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::TopicWriter;

use super::clients::{ClientName, TopicClients};
use super::space::VolumeSpace;

/// Retention by age frees up to a tenth of a topic at once. A topic that takes back one part in this many has not grown.
const TURNOVER_PARTS: u64 = 8;
/// A writer that has none of this many batches of a log no longer counts for it.
const WRITER_BATCHES: u32 = 64;

/// One log at one moment.
#[derive(Clone, Copy, Debug)]
pub struct LogSize {
    /// Bytes of its batches, at most its size limit.
    pub bytes: u64,
    /// True while a move fills it. Its records are old then, and no growth of their topic.
    pub is_arriving: bool,
}

/// Stands for the set of clients that write a log: the least of their hashes. So logs with the same writers have the same
/// mark, however many these are.
#[derive(Clone, Copy, Debug)]
struct WriterMark {
    hash: u64,
    batches_of_others: u32,
}

#[derive(Debug)]
struct LogAccount {
    size: LogSize,
    writer: Option<WriterMark>,
}

#[derive(Debug, Default)]
struct TopicAccount {
    bytes: u64,
    /// The most that it had lately.
    peak_bytes: u64,
    /// Change of its size since the forecast last asked.
    change_bytes: i64,
    clients: TopicClients,
}

impl TopicAccount {
    /// Returns the growth.
    fn resize(&mut self, before: u64, after: u64) -> u64 {
        self.bytes = self.bytes + after - before;
        self.change_bytes = self.change_bytes.saturating_add_unsigned(after).saturating_sub_unsigned(before);
        let grown = self.bytes.saturating_sub(self.peak_bytes);
        self.peak_bytes = self.peak_bytes.clamp(self.bytes, self.bytes + self.bytes / TURNOVER_PARTS);
        grown
    }

    /// Notes a change that no producer and no retention has caused.
    fn shift(&mut self, before: u64, after: u64) {
        self.bytes = self.bytes + after - before;
        self.peak_bytes = self.peak_bytes + after - before;
    }
}

/// The growth of a volume between two reviews, in bytes.
#[derive(Debug, Default)]
pub struct Growth {
    pub(super) topics: BTreeMap<TopicId, u64>,
    /// Also counts the bytes for which no topic is to blame.
    pub(super) total: u64,
}

/// The sizes of the logs of one volume. A topic *grows* only above the size that it had lately, so one whose retention keeps
/// up does not grow.
#[derive(Debug, Default)]
pub struct GrowthAccount {
    logs: BTreeMap<PartitionId, LogAccount>,
    topics: BTreeMap<TopicId, TopicAccount>,
    /// The least that other programs have left of the volume lately.
    usable_bytes: Option<u64>,
    unreviewed: Growth,
}

/// Events.
impl GrowthAccount {
    /// Notes the size of a log, and returns the bytes by which its topic has grown. The records of a log that is new to the
    /// account are no growth.
    pub fn set_log(&mut self, partition: PartitionId, size: LogSize) -> u64 {
        let topic = self.topics.entry(partition.topic_id).or_default();
        let Some(log) = self.logs.get_mut(&partition) else {
            topic.shift(0, size.bytes);
            self.logs.insert(partition, LogAccount { size, writer: None });
            return 0;
        };
        let before = std::mem::replace(&mut log.size, size);
        if before.is_arriving || size.is_arriving {
            topic.shift(before.bytes, size.bytes);
            self.unreviewed.total += size.bytes.saturating_sub(before.bytes);
            return 0;
        }
        let grown = topic.resize(before.bytes, size.bytes);
        if grown > 0 {
            *self.unreviewed.topics.entry(partition.topic_id).or_default() += grown;
            self.unreviewed.total += grown;
        }
        grown
    }

    /// Notes that a log has left the volume.
    pub fn remove_log(&mut self, partition: PartitionId) {
        let Some(log) = self.logs.remove(&partition) else { return };
        let id = partition.topic_id;
        if self.logs_of(id).next().is_none() {
            self.topics.remove(&id);
        } else if let Some(topic) = self.topics.get_mut(&id) {
            topic.shift(log.size.bytes, 0);
        }
    }

    /// Notes the free bytes and those of this node's files together. They fall when other programs write, or when the disk
    /// shrinks. Small files that come and go count once.
    pub fn set_usable(&mut self, usable_bytes: u64, space: VolumeSpace) {
        let least = self.usable_bytes.unwrap_or(usable_bytes);
        self.unreviewed.total += least.saturating_sub(usable_bytes);
        self.usable_bytes = Some(least.clamp(usable_bytes.saturating_sub(space.window_min()), usable_bytes));
    }

    /// Notes a batch that a client offers to a log which is led here.
    pub(crate) fn note_client(
        &mut self,
        partition: PartitionId,
        client: &ClientName,
        bytes: u64,
        now: Duration,
    ) {
        self.note_writer(partition, client.hash());
        if let Some(topic) = self.topics.get_mut(&partition.topic_id) {
            topic.clients.count(client, bytes, now);
        }
    }

    /// Notes a batch from the client with this hash. A follower passes the [mark](Self::writer_of) that its leader has.
    pub fn note_writer(&mut self, partition: PartitionId, hash: u64) {
        let Some(log) = self.logs.get_mut(&partition) else { return };
        match &mut log.writer {
            Some(mark) if mark.hash < hash && mark.batches_of_others < WRITER_BATCHES => {
                mark.batches_of_others += 1;
            }
            other => *other = Some(WriterMark { hash, batches_of_others: 0 }),
        }
    }

    /// Returns the change of a topic's size since the last call, without that by moves.
    pub fn take_change(&mut self, topic: TopicId) -> i64 {
        self.topics.get_mut(&topic).map_or(0, |topic| std::mem::take(&mut topic.change_bytes))
    }

    /// Returns the growth since the last call, for the rule for floods.
    pub fn take_growth(&mut self) -> Growth {
        std::mem::take(&mut self.unreviewed)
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
        self.logs.get(partition).map_or(0, |log| log.size.bytes)
    }

    /// The logs of a topic on this volume.
    pub fn logs_of(&self, topic_id: TopicId) -> impl Iterator<Item = PartitionId> {
        let first = PartitionId { topic_id, index: 0 };
        let last = PartitionId { topic_id, index: u32::MAX };
        self.logs.range(first..=last).map(|(partition, _)| *partition)
    }

    /// A number that is equal for logs which the same clients write. `None` until a client has written.
    pub fn writer_of(&self, partition: &PartitionId) -> Option<u64> {
        Some(self.logs.get(partition)?.writer?.hash)
    }

    /// The names of the clients that have offered most to the logs of a topic which are led here.
    pub(crate) fn clients_of(&self, topic: TopicId) -> Vec<String> {
        self.topics.get(&topic).map(|topic| topic.clients.names()).unwrap_or_default()
    }

    /// As [`Self::clients_of`], with the time since the last batch of each.
    pub(crate) fn writers_of(&self, topic: TopicId, now: Duration) -> Vec<TopicWriter> {
        self.topics.get(&topic).map(|topic| topic.clients.writers(now)).unwrap_or_default()
    }

    pub(super) fn writer_of_topic(&self, topic: TopicId) -> Option<u64> {
        self.logs_of(topic).filter_map(|partition| self.writer_of(&partition)).min()
    }

    pub(super) fn has(&self, topic: TopicId) -> bool {
        self.topics.contains_key(&topic)
    }

    pub(super) fn topic_count(&self) -> usize {
        self.topics.len()
    }

    pub(super) fn unreviewed_bytes(&self) -> u64 {
        self.unreviewed.total
    }
}

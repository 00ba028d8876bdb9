//! The partitions of a fetch session: where the client reads, what it was told, and which ones may have news.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use plimsoll_host::memory::Share;
use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_spu::runtime::Subscription;
use uuid::Uuid;

use crate::broker::Broker;
use crate::records::find_readable;
use crate::topic_ids;
use crate::wire::TopicRef;
use crate::wire::text::{self, signed_long};

/// Memory that a partition is counted with, beside the name of its topic.
const PARTITION_BYTES: usize = 400;

/// Partitions that a read asks for beyond those that have fitted into the last answer.
const SPARE: usize = 16;

/// A topic and an index. The name is a copy, so that the buffer of its request can go.
type Key = (Arc<TopicRef>, i32);

fn topic_key(name: &str, id: Uuid) -> Arc<TopicRef> {
    Arc::new(TopicRef { name: text::topic(name), id })
}

fn look_up(image: &MetadataImage, (topic, index): &Key) -> Option<PartitionId> {
    topic_ids::check(image, &topic.name, topic.id).ok()?;
    find_readable(image, &topic.name, *index).ok().map(|(id, ..)| id)
}

struct Entry {
    offset: i64,
    leader_epoch: i32,
    bytes_max: i32,
    /// `None` if the partition does not exist.
    id: Option<PartitionId>,
    /// The high watermark and the log start in the last answer.
    told: Option<(i64, i64)>,
    /// Partitions are read in this order. One that has given records goes to the end, so that all get their turn.
    turn: u64,
    _memory: Share,
}

/// The records that a read has found, compared with those that the client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Supply {
    Nothing,
    /// There are records, but a read must wait for them, for example for a download from the object store.
    OnItsWay,
    TooLittle,
    /// Also after an error, or if there are more records than the limits of the client allow.
    Enough,
}

#[derive(Default)]
pub(super) struct Partitions {
    entries: BTreeMap<Key, Entry>,
    keys: BTreeMap<PartitionId, Key>,
    /// The partitions that the next read asks for.
    due: BTreeSet<Key>,
    /// Set after an answer that had no room for all. The next read then asks for only this many partitions.
    fitting: Option<usize>,
    subscription: Subscription,
    turns: u64,
    reads_committed: bool,
}

impl Partitions {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds, changes and forgets partitions as the request says. Returns false if the node has no room; the session must end then.
    pub(super) fn change(&mut self, broker: &Broker, image: &MetadataImage, request: &FetchRequest) -> bool {
        self.reads_committed = request.isolation_level == crate::records::READ_COMMITTED;
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        for topic in &request.topics {
            let name = topic_key(&topic.topic, topic.topic_id);
            for asked in &topic.partitions {
                let key = (name.clone(), asked.partition);
                if !self.entries.contains_key(&key) {
                    let Some(memory) =
                        broker.node.memory().connections.try_take(PARTITION_BYTES + topic.topic.len())
                    else {
                        return false;
                    };
                    added.extend(self.add(image, &key, memory));
                }
                let entry = self.entries.get_mut(&key).expect("it was there, or was just added");
                // The client has all that it was told of, and the subscription reports each later change.
                let is_at_end = entry.told.is_some_and(|(end, _)| end == asked.fetch_offset)
                    && entry.leader_epoch == asked.current_leader_epoch;
                (entry.offset, entry.leader_epoch) = (asked.fetch_offset, asked.current_leader_epoch);
                entry.bytes_max = asked.partition_max_bytes;
                if is_at_end {
                    self.due.remove(&key)
                } else {
                    self.due.insert(key)
                };
            }
        }
        // A full request has nothing to forget.
        for topic in request.forgotten_topics_data.iter().filter(|_| request.session_epoch > 0) {
            let name = topic_key(&topic.topic, topic.topic_id);
            removed.extend(topic.partitions.iter().filter_map(|index| self.forget(&(name.clone(), *index))));
        }
        self.subscription.change(&broker.node, &added, &removed)
    }

    fn add(&mut self, image: &MetadataImage, key: &Key, _memory: Share) -> Option<PartitionId> {
        let id = look_up(image, key);
        self.turns += 1;
        let entry =
            Entry { offset: 0, leader_epoch: -1, bytes_max: 0, id, told: None, turn: self.turns, _memory };
        self.entries.insert(key.clone(), entry);
        self.keys.insert(id?, key.clone());
        id
    }

    fn forget(&mut self, key: &Key) -> Option<PartitionId> {
        let entry = self.entries.remove(key)?;
        self.due.remove(key);
        entry.id.inspect(|id| drop(self.keys.remove(id)))
    }

    /// Makes all partitions due, and finds them in new metadata. Returns false if they can't be watched.
    pub(super) fn look_up_all(&mut self, broker: &Broker, image: &MetadataImage) -> bool {
        self.keys.clear();
        self.fitting = None;
        for (key, entry) in &mut self.entries {
            entry.id = look_up(image, key);
            self.keys.extend(entry.id.map(|id| (id, key.clone())));
        }
        self.due = self.entries.keys().cloned().collect();
        self.subscription.change(&broker.node, &self.keys.keys().copied().collect::<Vec<_>>(), &[])
    }

    /// Waits until a partition may have changed. Cancel safe.
    pub(super) async fn changed(&self) {
        self.subscription.changed().await;
    }

    /// The partitions that may have news, as a request names them.
    pub(super) fn due(&mut self) -> Vec<FetchTopic> {
        let changed = self.subscription.take_changed();
        self.due.extend(changed.iter().filter_map(|id| self.keys.get(id)).cloned());
        let mut due: Vec<_> = self.due.iter().filter_map(|key| self.entries.get_key_value(key)).collect();
        due.sort_unstable_by_key(|(_, entry)| entry.turn);
        due.truncate(self.fitting.map_or(usize::MAX, |count| count + SPARE));
        let asked = |((_, index), entry): &(&Key, &Entry)| {
            FetchPartition::default()
                .with_partition(*index)
                .with_fetch_offset(entry.offset)
                .with_current_leader_epoch(entry.leader_epoch)
                .with_partition_max_bytes(entry.bytes_max)
        };
        let topic = |same: &[(&Key, &Entry)]| {
            let TopicRef { name, id } = &*same[0].0.0;
            let topic = FetchTopic::default().with_topic(name.clone()).with_topic_id(*id);
            topic.with_partitions(same.iter().map(asked).collect())
        };
        due.chunk_by(|(one, _), (next, _)| one.0 == next.0).map(topic).collect()
    }

    /// Lets the next read ask for all due partitions. Returns false if the last one did.
    pub(super) fn widen(&mut self) -> bool {
        self.fitting.take().is_some()
    }

    /// Judges the answer to [`Self::due`].
    pub(super) fn supply(&self, response: &FetchResponse, bytes_min: usize) -> Supply {
        let all =
            || response.responses.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
        let bytes: usize = all().map(|(_, data)| size(data)).sum();
        let has_more = |topic: &FetchableTopicResponse, data: &PartitionData| {
            let batches = data.records.iter().flat_map(iter_batches).filter_map(Result::ok);
            let read_to = batches.last().map(|(header, _)| signed_long(header.end_offset().get()));
            let asked = || {
                self.entries
                    .get(&(topic_key(&topic.topic, topic.topic_id), data.partition_index))
                    .map(|entry| entry.offset)
            };
            read_to.or_else(asked).is_some_and(|at| at < end(data, self.reads_committed))
        };
        if bytes >= bytes_min || all().any(|(_, data)| is_refused(data)) {
            return Supply::Enough;
        }
        match (bytes, all().any(|(topic, data)| has_more(topic, data))) {
            (0, false) => Supply::Nothing,
            (0, true) => Supply::OnItsWay,
            (_, false) => Supply::TooLittle,
            (_, true) => Supply::Enough,
        }
    }

    /// Takes the answer to [`Self::due`] that the client will get, and removes the partitions without news from it.
    pub(super) fn keep_news(&mut self, response: &mut FetchResponse) {
        let (mut seen, mut served, mut is_last_left_out) = (0, 0, false);
        for topic in &mut response.responses {
            let name = topic_key(&topic.topic, topic.topic_id);
            topic.partitions.retain(|data| {
                let key = (name.clone(), data.partition_index);
                let Some(entry) = self.entries.get_mut(&key) else { return true };
                seen += 1;
                is_last_left_out = size(data) == 0 && entry.offset < end(data, self.reads_committed);
                if size(data) > 0 {
                    served = seen;
                    self.turns += 1;
                    entry.turn = self.turns;
                }
                if !is_refused(data) && entry.offset >= end(data, self.reads_committed) {
                    self.due.remove(&key);
                }
                let ends = Some((data.high_watermark, data.log_start_offset)).filter(|_| !is_refused(data));
                std::mem::replace(&mut entry.told, ends) != ends || size(data) > 0 || is_refused(data)
            });
        }
        self.fitting = is_last_left_out.then_some(served);
        response.responses.retain(|topic| !topic.partitions.is_empty());
    }
}

fn size(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, bytes::Bytes::len)
}

/// True for an error, and if the client should read from another node.
fn is_refused(data: &PartitionData) -> bool {
    data.error_code != 0 || data.preferred_read_replica.0 >= 0
}

/// End of the records that the client may read.
fn end(data: &PartitionData, reads_committed: bool) -> i64 {
    if reads_committed { data.last_stable_offset } else { data.high_watermark }
}

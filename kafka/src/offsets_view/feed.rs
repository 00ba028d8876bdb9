//! One partition of the view: a log that is compacted at once. Each key that changes moves to its end. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{self, BatchBuilder, BatchError, Compression, NewRecord};
use plimsoll_proto::ids::{LeaderEpoch, Offset, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{ErrorDetail, Reason};
use plimsoll_spu::group::GroupOffsets;
use plimsoll_spu::runtime::{FetchFrom, Fetched};

use super::format;
use crate::visible;
use crate::wire::text::signed_long;

/// Each leader epoch has this many offsets. So a new leader needs to know nothing of the old one's.
const OFFSETS_OF_AN_EPOCH: u64 = 1 << 36;
/// Memory for deletions. The oldest give way.
const DELETIONS_BYTES_MAX: usize = 16 << 20;
/// Memory that a deletion is counted with, beside the name of its group.
const DELETION_BYTES: usize = 256;

/// The stored groups of a partition. One that has not changed is the same allocation as before.
pub(super) type Groups = BTreeMap<String, Arc<GroupOffsets>>;

/// A group, and the topic and partition of an offset. Without them it stands for the members.
type Key = (Arc<str>, Option<(Arc<str>, u32)>);

struct Record {
    key: Key,
    /// `None` for a deletion.
    value: Option<Bytes>,
    time_ms: i64,
}

/// See the module.
pub(crate) struct Feed {
    epoch: LeaderEpoch,
    next: u64,
    records: BTreeMap<u64, Record>,
    places: BTreeMap<Key, u64>,
    deletions: BTreeSet<u64>,
    deletions_bytes: usize,
    groups: Groups,
    /// The number of topics, and the last deleted one. The offsets of a deleted topic leave the view.
    topics: (usize, Option<TopicId>),
}

fn start_of(epoch: LeaderEpoch) -> u64 {
    u64::from(epoch.0).saturating_mul(OFFSETS_OF_AN_EPOCH)
}

impl Feed {
    pub(super) fn new(epoch: LeaderEpoch) -> Self {
        Self {
            epoch,
            next: start_of(epoch),
            records: BTreeMap::new(),
            places: BTreeMap::new(),
            deletions: BTreeSet::new(),
            deletions_bytes: 0,
            groups: Groups::new(),
            topics: (0, None),
        }
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Start and end. An empty partition ends at 0, because monitors wait for the record before the end.
    pub(crate) fn offsets(&self) -> Range<u64> {
        if self.records.is_empty() { 0..0 } else { start_of(self.epoch)..self.next }
    }

    /// The end of an epoch's offsets. `None` for a later epoch.
    pub(crate) fn end_of(&self, epoch: LeaderEpoch) -> Option<u64> {
        (epoch <= self.epoch).then(|| if epoch == self.epoch { self.next } else { start_of(self.epoch) })
    }

    /// The offset and the time of each record.
    pub(crate) fn times(&self) -> impl Iterator<Item = (u64, i64)> {
        self.records.iter().map(|(offset, record)| (*offset, record.time_ms))
    }

    /// The groups for which the next update needs a description of the members.
    pub(super) fn with_other_members(&self, groups: &Groups) -> Vec<String> {
        let has_changed = |(name, now): &(&String, &Arc<GroupOffsets>)| {
            let known = self.groups.get(*name).map_or((None, &None), |known| (known.group, &known.members));
            known != (now.group, &now.members)
        };
        groups.iter().filter(has_changed).map(|(name, _)| name.clone()).collect()
    }

    /// Appends what has changed since the last update.
    pub(super) fn update(
        &mut self,
        groups: Groups,
        mut members: BTreeMap<String, Bytes>,
        image: &MetadataImage,
        now_ms: u64,
    ) {
        let topics = (image.topics.len(), image.deleted.back().copied());
        let are_topics_same = std::mem::replace(&mut self.topics, topics) == topics;
        let before = std::mem::take(&mut self.groups);
        for name in before.keys().filter(|name| !groups.contains_key(*name)) {
            let name = Arc::from(name.as_str());
            self.set_offsets(&name, &GroupOffsets::default(), image, now_ms);
            self.set((name, None), None, now_ms);
        }
        for (name, group) in &groups {
            if !are_topics_same || !before.get(name).is_some_and(|known| Arc::ptr_eq(known, group)) {
                let shared = self.shared_name(name);
                self.set_offsets(&shared, group, image, now_ms);
                if let Some(value) = members.remove(name) {
                    self.set((shared, None), Some(value), now_ms);
                }
            }
        }
        self.groups = groups;
    }

    /// A name may have 32 KiB, so all keys of a group share it.
    fn shared_name(&self, name: &str) -> Arc<str> {
        let new: Arc<str> = name.into();
        self.keys_of(&new).next().map_or_else(|| new.clone(), |(known, _)| known.clone())
    }

    fn keys_of<'a>(&'a self, name: &'a Arc<str>) -> impl Iterator<Item = &'a Key> {
        self.places
            .range((name.clone(), None)..)
            .map(|(key, _)| key)
            .take_while(move |(group, _)| group == name)
    }

    fn set_offsets(&mut self, name: &Arc<str>, group: &GroupOffsets, image: &MetadataImage, now_ms: u64) {
        let mut gone: BTreeSet<Key> =
            self.keys_of(name).filter(|(_, partition)| partition.is_some()).cloned().collect();
        for (partition, value) in &group.offsets {
            let Some(topic) = image.topics.get(&partition.topic_id).and_then(visible::name_of) else {
                continue;
            };
            let key = (name.clone(), Some((topic.into(), partition.index)));
            gone.remove(&key);
            self.set(key, Some(format::offset(value)), value.committed_ms);
        }
        gone.into_iter().for_each(|key| self.set(key, None, now_ms));
    }

    fn set(&mut self, key: Key, value: Option<Bytes>, time_ms: u64) {
        match self.places.get(&key).copied() {
            Some(place) if self.records.get(&place).is_some_and(|known| known.value == value) => return,
            Some(place) => self.remove(place),
            None => {}
        }
        if value.is_none() {
            self.deletions.insert(self.next);
            self.deletions_bytes += DELETION_BYTES + key.0.len();
        }
        self.places.insert(key.clone(), self.next);
        self.records.insert(self.next, Record { key, value, time_ms: signed_long(time_ms) });
        self.next += 1;
        while let Some(oldest) = self.deletions.first().filter(|_| self.deletions_bytes > DELETIONS_BYTES_MAX)
        {
            self.remove(*oldest);
        }
    }

    fn remove(&mut self, place: u64) {
        let Some(record) = self.records.remove(&place) else { return };
        self.places.remove(&record.key);
        if self.deletions.remove(&place) {
            self.deletions_bytes -= DELETION_BYTES + record.key.0.len();
        }
    }

    /// Reads at least one record, if there is one. A reader from an earlier epoch gets all records.
    pub(super) fn read(&self, from: FetchFrom, bytes_max: usize) -> Result<Fetched, ErrorDetail> {
        let Range { start, end } = self.offsets();
        let from = match from {
            FetchFrom::Offset(offset) => offset.get(),
            FetchFrom::Earliest => start,
            FetchFrom::Latest => end,
        };
        if from > self.next {
            let detail = ErrorDetail::not_written(Reason::OffsetNotAvailable, "the view has no such offset");
            return Err(ErrorDetail { requested_offset: from, log_end: self.next, ..detail });
        }
        let (mut batches, mut next) = (BytesMut::new(), from);
        for (place, record) in self.records.range(from..) {
            let batch = self
                .batch(*place, record)
                .map_err(|error| ErrorDetail::not_written(Reason::CorruptBatch, error.to_string()))?;
            if !batches.is_empty() && batches.len() + batch.len() > bytes_max {
                break;
            }
            batches.extend_from_slice(&batch);
            next = place + 1;
        }
        let end = offset(end.max(from));
        Ok(Fetched {
            lacking_bytes: 0,
            batches: batches.freeze(),
            high_watermark: end,
            last_stable_offset: end,
            aborted: Vec::new(),
            log_start: offset(start),
            next_offset: offset(next),
            leader_epoch: self.epoch,
        })
    }

    fn batch(&self, place: u64, record: &Record) -> Result<BytesMut, BatchError> {
        let (group, partition) = &record.key;
        let key = format::key(group, partition.as_ref().map(|(topic, index)| (&**topic, *index)));
        let (value, mut builder) = (record.value.as_deref(), BatchBuilder::new(Compression::None));
        builder.push(&NewRecord {
            key: Some(&key),
            value,
            timestamp_ms: record.time_ms,
            ..NewRecord::default()
        })?;
        let mut batch = builder.build()?;
        batch::stamp(&mut batch, offset(place), self.epoch)?;
        Ok(batch)
    }
}

fn offset(number: u64) -> Offset {
    Offset::new(number).unwrap_or(Offset::ZERO)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(feed: &Feed, from: u64) -> usize {
        batch::iter_batches(&feed.read(FetchFrom::Offset(offset(from)), usize::MAX).unwrap().batches).count()
    }

    #[test]
    fn a_reader_gets_each_key_once_and_all_of_them_from_a_new_leader() {
        let [mut old, mut new] = [1, 2].map(|epoch| Feed::new(LeaderEpoch(epoch)));
        for (group, value) in [("a", "1"), ("b", "1"), ("a", "2"), ("b", "1")] {
            old.set((group.into(), None), Some(value.into()), 0);
        }
        let Range { start, end } = old.offsets();
        assert_eq!([0, start + 2, end].map(|from| count(&old, from)), [2, 1, 0]);
        assert!(old.read(FetchFrom::Offset(offset(end + 1)), 1).is_err());
        assert_eq!((new.offsets(), count(&new, end)), (0..0, 0));
        new.set(("a".into(), None), Some("2".into()), 0);
        assert_eq!(count(&new, end), 1);
        assert!(new.end_of(LeaderEpoch(1)) >= Some(end), "the reader finds no truncation");
    }

    #[test]
    fn only_deletions_give_way() {
        let mut feed = Feed::new(LeaderEpoch(1));
        feed.set(("kept".into(), None), Some("1".into()), 0);
        for number in 1000..2000 {
            feed.set((number.to_string().repeat(8000).into(), None), None, 0);
        }
        assert_eq!(feed.places.len(), 1 + DELETIONS_BYTES_MAX / (32_000 + DELETION_BYTES));
        assert!(feed.places.contains_key(&("kept".into(), None)));
    }
}

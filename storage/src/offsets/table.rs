//! The newest value of every key. A snapshot holds exactly this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use plimsoll_proto::batch::NewRecord;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::queue::OffsetMetadata;

use super::packed;
use super::pending::{PendingOffsets, TransactionSerial};
use super::record::{Change, Entry, GroupValue, OffsetValue};
use super::store::wide;

/// See [`metadata_bytes`].
const METADATA_STEP: usize = 64;

impl OffsetMetadata for OffsetValue {
    fn metadata(&self) -> &str {
        &self.metadata
    }
}

/// The stored state of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOffsets {
    /// State of its members, if it was ever noted.
    pub group: Option<GroupValue>,
    /// Its members, if they were stored after the last change of `group`.
    pub members: Option<Bytes>,
    /// Its committed offsets.
    pub offsets: BTreeMap<PartitionId, OffsetValue>,
    /// Its offsets in transactions that have not ended.
    pub pending: PendingOffsets,
}

impl GroupOffsets {
    /// True if the group has a committed or a pending offset.
    pub fn has_offsets(&self) -> bool {
        !self.offsets.is_empty() || !self.pending.writes().is_empty()
    }

    /// True for a share group.
    pub fn is_queue(&self) -> bool {
        self.offsets.values().next().is_some_and(OffsetValue::is_queue)
    }

    fn has_topic(&self, topic_id: TopicId) -> bool {
        let [first, last] = [0, u32::MAX].map(|index| PartitionId { topic_id, index });
        self.offsets.range(first..=last).next().is_some()
    }
}

/// The states of transactional ids, as their coordinator encodes them.
pub type StoredTransactions = Arc<BTreeMap<String, Bytes>>;

/// Groups by name. A copy shares the groups that neither of the two has changed since.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetsTable {
    groups: BTreeMap<String, Arc<GroupOffsets>>,
    transactions: StoredTransactions,
    /// The part of the size that the transactional ids take.
    transaction_bytes: u64,
    keys: usize,
    /// Most bytes that a snapshot of this table can take.
    packed_bytes: u64,
}

impl OffsetsTable {
    /// All groups, by name.
    pub fn groups(&self) -> &BTreeMap<String, Arc<GroupOffsets>> {
        &self.groups
    }

    /// All transactional ids.
    pub fn transactions(&self) -> &StoredTransactions {
        &self.transactions
    }

    /// Bytes that the transactional ids take in a snapshot.
    pub(super) fn transaction_bytes(&self) -> u64 {
        self.transaction_bytes
    }

    /// One group.
    pub fn group(&self, name: &str) -> Option<&GroupOffsets> {
        self.groups.get(name).map(Arc::as_ref)
    }

    /// One committed offset.
    pub fn offset(&self, group: &str, partition: &PartitionId) -> Option<&OffsetValue> {
        self.groups.get(group)?.offsets.get(partition)
    }

    /// Number of keys with a value.
    pub fn keys(&self) -> usize {
        self.keys
    }

    /// Bytes that a change adds, for the changes that are not packed.
    fn growth(&self, change: &Change) -> u64 {
        let kept = self.group(change.group());
        let (before, after) = match change {
            Change::Members { group, value } => {
                let kept = kept.and_then(|kept| kept.members.as_ref());
                (kept.map_or(0, |kept| members_bytes(group, kept)), members_bytes(group, value))
            }
            Change::Transaction { id, value } => {
                (transaction_bytes(id, self.transactions.get(id)), transaction_bytes(id, value.as_ref()))
            }
            Change::Pending { group, transaction, offsets } => {
                let mut pending = kept.map(|kept| kept.pending.clone()).unwrap_or_default();
                let before = pending.bytes(group);
                pending.add(*transaction, offsets.clone());
                (before, pending.bytes(group))
            }
            Change::Offset { .. } | Change::Group { .. } | Change::End { .. } => (0, 0),
        };
        after.saturating_sub(before)
    }

    /// Most bytes that a snapshot of this table can take.
    pub(super) fn packed_bytes(&self) -> u64 {
        self.packed_bytes
    }

    /// Most bytes that a snapshot can take after these changes. Changing an existing key adds nothing, unless its
    /// metadata becomes much longer.
    pub(super) fn packed_bytes_after(&self, changes: &[Change]) -> u64 {
        let (mut groups, mut topics) = (BTreeSet::new(), BTreeSet::new());
        let mut bytes = self.packed_bytes;
        for change in lasting(changes) {
            let kept = self.group(change.group());
            match change {
                Change::Offset { group, partition, value: Some(value) } => {
                    bytes += match self.offset(group, partition) {
                        Some(kept) => metadata_bytes(value).saturating_sub(metadata_bytes(kept)),
                        None => packed::OFFSET_BYTES + metadata_bytes(value),
                    };
                    if kept.is_none_or(|kept| kept.offsets.is_empty()) && groups.insert(group) {
                        bytes += packed::group_bytes(group);
                    }
                    let topic = partition.topic_id;
                    if kept.is_none_or(|kept| !kept.has_topic(topic)) && topics.insert((group, topic)) {
                        bytes += packed::TOPIC_BYTES;
                    }
                }
                Change::Group { group, value: Some(_) } if kept.is_none_or(|kept| kept.group.is_none()) => {
                    bytes += group_bytes(group);
                }
                Change::Members { .. }
                | Change::Transaction { .. }
                | Change::Pending { .. }
                | Change::End { .. } => {
                    bytes += self.growth(change);
                }
                Change::Offset { .. } | Change::Group { .. } => {}
            }
        }
        bytes
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::SnapshotBegins { .. } => self.clear(),
            Entry::Change(Change::Offset { group, partition, value }) => {
                self.supersede(&group, value.iter().map(|value| (&partition, value)));
                self.change_offsets(group, [(partition, value)]);
            }
            Entry::Change(Change::Group { group, value }) => {
                self.change_members(group.clone(), None);
                self.change_group(group, value);
            }
            Entry::Change(Change::Members { group, value }) => self.change_members(group, Some(value)),
            Entry::Packed { group, offsets } => {
                self.supersede(&group, offsets.iter().map(|(partition, value)| (partition, value)));
                self.change_offsets(group, offsets.into_iter().map(|(key, value)| (key, Some(value))));
            }
            Entry::Change(Change::Transaction { id, value }) => self.change_transaction(id, value),
            Entry::Change(Change::Pending { group, transaction, offsets }) => {
                self.change_pending(&group, |pending| pending.add(transaction, offsets));
            }
            Entry::Change(Change::End { group, transaction, commit }) => self.end(group, transaction, commit),
        }
    }

    fn supersede<'a>(&mut self, group: &str, by: impl Iterator<Item = (&'a PartitionId, &'a OffsetValue)>) {
        if self.group(group).is_some_and(|kept| !kept.pending.writes().is_empty()) {
            self.change_pending(group, |pending| {
                by.for_each(|(partition, by)| pending.supersede(partition, by))
            });
        }
    }

    fn end(&mut self, group: String, transaction: TransactionSerial, commit: bool) {
        let mut committed = self.change_pending(&group, |pending| pending.end(transaction, commit));
        for (partition, value) in &mut committed {
            // Former owners stay fenced.
            let kept = self.offset(&group, partition).map_or(0, |kept| kept.owner_epoch);
            value.owner_epoch = value.owner_epoch.max(kept);
        }
        self.change_offsets(group, committed.into_iter().map(|(key, value)| (key, Some(value))));
    }

    fn change_pending<T>(&mut self, group: &str, change: impl FnOnce(&mut PendingOffsets) -> T) -> T {
        let mut shared = self.groups.remove(group).unwrap_or_default();
        let pending = &mut Arc::make_mut(&mut shared).pending;
        let removed = pending.bytes(group);
        let result = change(pending);
        self.count(pending.bytes(group), removed);
        self.keep(group.to_owned(), shared);
        result
    }

    fn change_transaction(&mut self, id: String, value: Option<Bytes>) {
        let before = Arc::make_mut(&mut self.transactions).remove(&id);
        self.keys = self.keys + usize::from(value.is_some()) - usize::from(before.is_some());
        let [added, removed] = [&value, &before].map(|value| transaction_bytes(&id, value.as_ref()));
        self.count(added, removed);
        self.transaction_bytes = self.transaction_bytes + added - removed;
        Arc::make_mut(&mut self.transactions).extend(value.map(|value| (id, value)));
    }

    fn count(&mut self, added: u64, removed: u64) {
        self.packed_bytes = self.packed_bytes + added - removed;
    }

    fn change_offsets(
        &mut self,
        group: String,
        changes: impl IntoIterator<Item = (PartitionId, Option<OffsetValue>)>,
    ) {
        let record_bytes = packed::group_bytes(&group);
        let mut shared = self.groups.remove(&group).unwrap_or_default();
        let kept = Arc::make_mut(&mut shared);
        let record = |kept: &GroupOffsets| u64::from(!kept.offsets.is_empty()) * record_bytes;
        self.packed_bytes -= record(kept);
        for (partition, value) in changes {
            let topic =
                |kept: &GroupOffsets| u64::from(kept.has_topic(partition.topic_id)) * packed::TOPIC_BYTES;
            self.packed_bytes -= topic(kept);
            let before = match value {
                Some(value) => {
                    self.keys += 1;
                    self.packed_bytes += packed::OFFSET_BYTES + metadata_bytes(&value);
                    kept.offsets.insert(partition, value)
                }
                None => kept.offsets.remove(&partition),
            };
            if let Some(before) = before {
                self.keys -= 1;
                self.packed_bytes -= packed::OFFSET_BYTES + metadata_bytes(&before);
            }
            self.packed_bytes += topic(kept);
        }
        self.packed_bytes += record(kept);
        self.keep(group, shared);
    }

    fn change_group(&mut self, group: String, value: Option<GroupValue>) {
        let mut shared = self.groups.remove(&group).unwrap_or_default();
        let before = std::mem::replace(&mut Arc::make_mut(&mut shared).group, value);
        let [added, removed] = [value, before].map(|value| value.map_or(0, |_| group_bytes(&group)));
        self.keys = self.keys + usize::from(value.is_some()) - usize::from(before.is_some());
        self.count(added, removed);
        self.keep(group, shared);
    }

    fn change_members(&mut self, group: String, value: Option<Bytes>) {
        let mut shared = self.groups.remove(&group).unwrap_or_default();
        let members = &mut Arc::make_mut(&mut shared).members;
        let before = std::mem::replace(members, value);
        let [added, removed] =
            [&*members, &before].map(|value| value.as_ref().map_or(0, |value| members_bytes(&group, value)));
        self.keys = self.keys + usize::from(members.is_some()) - usize::from(before.is_some());
        self.count(added, removed);
        self.keep(group, shared);
    }

    fn keep(&mut self, group: String, kept: Arc<GroupOffsets>) {
        if *kept != GroupOffsets::default() {
            self.groups.insert(group, kept);
        }
    }

    /// All keys with their values, in order.
    #[cfg(test)]
    pub(crate) fn changes(&self) -> Vec<Change> {
        let mut all = Vec::with_capacity(self.keys);
        for (group, kept) in &self.groups {
            if let Some(value) = kept.group {
                all.push(Change::Group { group: group.clone(), value: Some(value) });
            }
            if let Some(value) = &kept.members {
                all.push(Change::Members { group: group.clone(), value: value.clone() });
            }
            for (partition, value) in &kept.offsets {
                let value = Some(value.clone());
                all.push(Change::Offset { group: group.clone(), partition: *partition, value });
            }
        }
        all.extend(self.changes_of_transactions());
        all
    }

    /// The transactional ids and the pending offsets. In a snapshot, they must follow the committed offsets.
    pub(super) fn changes_of_transactions(&self) -> impl Iterator<Item = Change> {
        let pending = self.groups.iter().flat_map(|(group, kept)| {
            kept.pending.writes().iter().map(|(transaction, offsets)| Change::Pending {
                group: group.clone(),
                transaction: *transaction,
                offsets: offsets.clone(),
            })
        });
        let ids = self.transactions.iter();
        pending
            .chain(ids.map(|(id, value)| Change::Transaction { id: id.clone(), value: Some(value.clone()) }))
    }
}

/// Leaves out the offsets that a later one of the changes deletes.
fn lasting(changes: &[Change]) -> impl Iterator<Item = &Change> {
    let mut deleted_at = BTreeMap::new();
    for (at, change) in changes.iter().enumerate() {
        if let Change::Offset { group, partition, value: None } = change {
            deleted_at.insert((group, partition), at);
        }
    }
    changes.iter().enumerate().filter_map(move |(at, change)| {
        let Change::Offset { group, partition, .. } = change else { return Some(change) };
        deleted_at.get(&(group, partition)).is_none_or(|deleted| *deleted <= at).then_some(change)
    })
}

/// Bytes that count for the metadata of an offset. They change in steps, so that a consumer whose texts have
/// similar lengths can commit in a full store.
pub(super) fn metadata_bytes(value: &OffsetValue) -> u64 {
    let bytes = value.metadata.len().max(value.reserved_bytes());
    saturate::<u64>(bytes.next_multiple_of(METADATA_STEP))
}

fn group_bytes(group: &str) -> u64 {
    let value = GroupValue { has_members: false, changed_ms: 0, session_ms: 0 };
    Change::Group { group: group.to_owned(), value: Some(value) }.bytes_max()
}

fn transaction_bytes(id: &str, value: Option<&Bytes>) -> u64 {
    // Kind and version.
    value.map_or(0, |value| wide(NewRecord::default().bytes_max() + 2 + id.len() + value.len()))
}

/// As with metadata, the count changes in steps.
fn members_bytes(group: &str, members: &Bytes) -> u64 {
    let record = Change::Members { group: group.to_owned(), value: Bytes::new() }.bytes_max();
    record.saturating_add(saturate::<u64>(members.len().next_multiple_of(METADATA_STEP)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_proto::ids::{LeaderEpoch, Offset};

    fn set(group: &str, index: u32, offset: u64) -> Change {
        let value = OffsetValue {
            offset: Offset::new(offset).unwrap(),
            leader_epoch: LeaderEpoch(1),
            owner_epoch: 1,
            committed_ms: offset,
            metadata: String::new(),
        };
        let partition = PartitionId { topic_id: TopicId([1; 16]), index };
        Change::Offset { group: group.to_owned(), partition, value: Some(value) }
    }

    #[test]
    fn metadata_counts_as_long_as_it_is_kept() {
        let with = |metadata: &str| match set("g", 0, 1) {
            Change::Offset { group, partition, value: Some(value) } => {
                let value = Some(OffsetValue { metadata: metadata.to_owned(), ..value });
                Change::Offset { group, partition, value }
            }
            other => panic!("{other:?}"),
        };
        let mut table = OffsetsTable::default();
        table.apply(Entry::Change(with("")));
        let empty = table.packed_bytes();
        for (length, counted) in [(4, 64), (64, 64), (65, 128), (0, 0), (4096, 4096)] {
            let change = [with(&"m".repeat(length))];
            assert_eq!(
                table.packed_bytes_after(&change),
                table.packed_bytes().max(empty + counted),
                "{length}"
            );
            change.into_iter().for_each(|change| table.apply(Entry::Change(change)));
            assert_eq!(table.packed_bytes(), empty + counted, "{length}");
        }
    }

    #[test]
    fn it_grows_with_keys_and_not_with_changes() {
        let mut table = OffsetsTable::default();
        for offset in 0..1000 {
            for index in 0..3 {
                table.apply(Entry::Change(set("g", index, offset)));
            }
        }
        assert_eq!(table.keys(), 3);
        let bytes = table.packed_bytes();
        assert_eq!(table.packed_bytes_after(&[set("g", 0, 7), set("g", 1, 7)]), bytes);
        let added = [set("g", 9, 7), set("g", 9, 8)];
        assert_eq!(table.packed_bytes_after(&added), bytes + 2 * packed::OFFSET_BYTES);
        let copy = table.changes().into_iter().fold(OffsetsTable::default(), |mut copy, change| {
            copy.apply(Entry::Change(change));
            copy
        });
        assert_eq!(copy, table);
        for index in 0..3 {
            let partition = PartitionId { topic_id: TopicId([1; 16]), index };
            let gone = Change::Offset { group: "g".to_owned(), partition, value: None };
            table.apply(Entry::Change(gone.clone()));
            table.apply(Entry::Change(gone));
        }
        assert_eq!(table, OffsetsTable::default());
    }
}

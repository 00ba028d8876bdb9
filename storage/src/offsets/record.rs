//! The stored state of a group, and its format in records.
//!
//! ```text
//!   key:    kind u8 = 0                                                        a snapshot begins: forget all before
//!           kind u8 = 1 | topic id 16 | partition u32 | group name, UTF-8      an offset
//!           kind u8 = 2 | group name, UTF-8                                    a group
//!           kind u8 = 3 | group name, UTF-8                                    offsets of a group, see `packed`
//!           kind u8 = 4 | group name, UTF-8                                    the members of a group
//!           kind u8 = 5 | transactional id, UTF-8                              a transactional id
//!           kind u8 = 6 | producer id i64 | serial u64 | group name, UTF-8     pending offsets, as in `packed`
//!           kind u8 = 7 | producer id i64 | serial u64 | group name, UTF-8     their transaction ends
//!   value:  absent                                                             the key is deleted
//!           version u8 = 1 | agreed size of the store u64                       of a snapshot, if it is packed
//!           version u8 = 1 | offset u64 | leader epoch u32 | owner epoch u64 | committed at u64
//!                          | metadata, UTF-8; earlier builds neither write nor read it             of an offset
//!           version u8 = 1 | has members u8 | changed at u64 | session timeout u32                 of a group
//!           version u8 = 1 | bytes that only the coordinator reads                                 of members or of an id
//!           version u8 = 1 | commit u8                                                             of an end
//! ```
//!
//! All integers are big-endian. Times are in milliseconds since 1970.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use plimsoll_proto::batch::{self, BatchBuilder, BatchError, Compression, Limits, NewRecord};
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicId};
use plimsoll_proto::numbers::saturate;

use super::packed;
use super::pending::TransactionSerial;
use super::table::OffsetsTable;

/// A snapshot may take at most one part in this many of a store. So there is room for the old snapshot, the
/// new one and commits.
pub const SNAPSHOT_SHARE: u64 = 4;

const VERSION: u8 = 1;
const KIND_SNAPSHOT: u8 = 0;
const KIND_OFFSET: u8 = 1;
const KIND_GROUP: u8 = 2;
const KIND_PACKED: u8 = 3;
const KIND_MEMBERS: u8 = 4;
const KIND_TRANSACTION: u8 = 5;
const KIND_PENDING: u8 = 6;
const KIND_END: u8 = 7;

/// The newest committed offset of a group in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetValue {
    /// Offset of the next record to read.
    pub offset: Offset,
    /// Leader epoch of the record before it, as the consumer saw it; 0 when not known.
    pub leader_epoch: LeaderEpoch,
    /// Epoch of the group since which the committing member has owned the partition. An owner with an older
    /// epoch is fenced.
    pub owner_epoch: u64,
    /// Time of the commit, in milliseconds since 1970.
    pub committed_ms: u64,
    /// Text that the consumer keeps with the offset.
    pub metadata: String,
}

/// State of a group that a new coordinator needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupValue {
    /// True if the group had members. A new coordinator waits for them before it gives their partitions away.
    pub has_members: bool,
    /// Time at which `has_members` changed, in milliseconds since 1970.
    pub changed_ms: u64,
    /// The longest session timeout of its members, milliseconds.
    pub session_ms: u32,
}

/// One change of the stored state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Changes an offset. `None` deletes it.
    Offset {
        /// The group.
        group: String,
        /// The partition.
        partition: PartitionId,
        /// The new value.
        value: Option<OffsetValue>,
    },
    /// Changes a group, and deletes its stored members. `None` deletes the group, but not its offsets.
    Group {
        /// The group.
        group: String,
        /// The new value.
        value: Option<GroupValue>,
    },
    /// Stores the members of a group, until the next [`Change::Group`].
    Members {
        /// The group.
        group: String,
        /// The members, as the coordinator encodes them.
        value: Bytes,
    },
    /// Changes a transactional id. `None` deletes it.  A value that is no
    /// longer than the stored one always has room.
    Transaction {
        /// The id.
        id: String,
        /// Its state, as the coordinator encodes it.
        value: Option<Bytes>,
    },
    /// Stores offsets that count only if their transaction commits.
    Pending {
        /// The group.
        group: String,
        /// The transaction.
        transaction: TransactionSerial,
        /// The offsets.
        offsets: BTreeMap<PartitionId, OffsetValue>,
    },
    /// Commits or drops the pending offsets of a transaction. It always has room.
    End {
        /// The group.
        group: String,
        /// The transaction.
        transaction: TransactionSerial,
        /// True if the offsets count.
        commit: bool,
    },
}

/// Content of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// A snapshot begins. Everything before it is superseded.
    SnapshotBegins {
        /// Size that every copy of the log needs from here on. `None` in the plain format.
        agreed_bytes: Option<u64>,
    },
    Change(Change),
    /// New values for several offsets of a group.
    Packed {
        group: String,
        offsets: Vec<(PartitionId, OffsetValue)>,
    },
}

impl Change {
    /// The group that this change belongs to, or its transactional id.
    pub fn group(&self) -> &str {
        match self {
            Self::Offset { group, .. }
            | Self::Group { group, .. }
            | Self::Members { group, .. }
            | Self::Pending { group, .. }
            | Self::End { group, .. }
            | Self::Transaction { id: group, .. } => group,
        }
    }

    fn key(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(32 + self.group().len());
        match self {
            Self::Offset { group, partition, .. } => {
                key.put_u8(KIND_OFFSET);
                key.put_slice(&partition.topic_id.0);
                key.put_u32(partition.index);
                key.put_slice(group.as_bytes());
            }
            Self::Group { group, .. } => {
                key.put_u8(KIND_GROUP);
                key.put_slice(group.as_bytes());
            }
            Self::Members { group, .. } => {
                key.put_u8(KIND_MEMBERS);
                key.put_slice(group.as_bytes());
            }
            Self::Transaction { id, .. } => {
                key.put_u8(KIND_TRANSACTION);
                key.put_slice(id.as_bytes());
            }
            Self::Pending { group, transaction, .. } | Self::End { group, transaction, .. } => {
                key.put_u8(if matches!(self, Self::End { .. }) { KIND_END } else { KIND_PENDING });
                key.put_i64(transaction.producer.0);
                key.put_u64(transaction.serial);
                key.put_slice(group.as_bytes());
            }
        }
        key
    }

    fn value(&self) -> Option<Vec<u8>> {
        let mut out = vec![VERSION];
        match self {
            Self::Offset { value, .. } => {
                let value = value.as_ref()?;
                out.put_u64(value.offset.get());
                out.put_u32(value.leader_epoch.0);
                out.put_u64(value.owner_epoch);
                out.put_u64(value.committed_ms);
                out.put_slice(value.metadata.as_bytes());
            }
            Self::Group { value, .. } => {
                let value = value.as_ref()?;
                out.put_u8(u8::from(value.has_members));
                out.put_u64(value.changed_ms);
                out.put_u32(value.session_ms);
            }
            Self::Members { value, .. } => out.put_slice(value),
            Self::Transaction { value, .. } => out.put_slice(value.as_ref()?),
            Self::Pending { offsets, .. } => return Some(packed::encode(offsets.iter())),
            Self::End { commit, .. } => out.put_u8(u8::from(*commit)),
        }
        Some(out)
    }

    /// Greatest number of bytes that it takes in a batch.
    pub(crate) fn bytes_max(&self) -> u64 {
        let (key, value) = (self.key(), self.value());
        let record = NewRecord { key: Some(&key), value: value.as_deref(), ..NewRecord::default() };
        saturate::<u64>(record.bytes_max())
    }
}

/// Encodes changes in the plain format of version 0.1, which is still read.
#[cfg(test)]
pub(crate) fn encode(changes: &[Change], snapshot: bool, now_ms: u64) -> Result<BytesMut, BatchError> {
    let timestamp_ms = saturate::<i64>(now_ms);
    let mut builder = BatchBuilder::new(Compression::None);
    if snapshot {
        builder.push(&NewRecord { key: Some(&[KIND_SNAPSHOT]), timestamp_ms, ..NewRecord::default() })?;
    }
    for change in changes {
        let (key, value) = (change.key(), change.value());
        let record =
            NewRecord { key: Some(&key), value: value.as_deref(), timestamp_ms, ..NewRecord::default() };
        builder.push(&record)?;
    }
    builder.build()
}

/// Encodes changes as a batch, which the leader stamps later.
pub(super) fn encode_packed(changes: &[Change], now_ms: u64) -> Result<BytesMut, BatchError> {
    let mut batch = PackedBatch::new(now_ms);
    let packs = |a: &Change, b: &Change| a.group() == b.group() && set_by(a).is_some() && set_by(b).is_some();
    for run in changes.chunk_by(packs) {
        match run {
            [other] if set_by(other).is_none() => batch.push(&other.key(), other.value().as_deref())?,
            [first, ..] => batch.push_offsets(first.group(), run.iter().filter_map(set_by))?,
            [] => {}
        }
    }
    batch.builder.build()
}

/// Encodes a snapshot in the packed format.
pub(super) fn encode_packed_snapshot(
    table: &OffsetsTable,
    agreed_bytes: u64,
    now_ms: u64,
) -> Result<BytesMut, BatchError> {
    let mut batch = PackedBatch::new(now_ms);
    batch.push(&[KIND_SNAPSHOT], Some(&[&[VERSION][..], &agreed_bytes.to_be_bytes()].concat()))?;
    for (group, kept) in table.groups() {
        if kept.group.is_some() {
            let note = Change::Group { group: group.clone(), value: kept.group };
            batch.push(&note.key(), note.value().as_deref())?;
        }
        if let Some(value) = &kept.members {
            let members = Change::Members { group: group.clone(), value: value.clone() };
            batch.push(&members.key(), members.value().as_deref())?;
        }
        if !kept.offsets.is_empty() {
            batch.push_offsets(group, kept.offsets.iter())?;
        }
    }
    for change in table.changes_of_transactions() {
        batch.push(&change.key(), change.value().as_deref())?;
    }
    batch.builder.build()
}

/// The offset that a change sets.
fn set_by(change: &Change) -> Option<(&PartitionId, &OffsetValue)> {
    match change {
        Change::Offset { partition, value, .. } => Some((partition, value.as_ref()?)),
        Change::Group { .. }
        | Change::Members { .. }
        | Change::Transaction { .. }
        | Change::Pending { .. }
        | Change::End { .. } => None,
    }
}

struct PackedBatch {
    builder: BatchBuilder,
    timestamp_ms: i64,
}

impl PackedBatch {
    fn new(now_ms: u64) -> Self {
        let timestamp_ms = saturate::<i64>(now_ms);
        Self { builder: BatchBuilder::new(Compression::None), timestamp_ms }
    }

    fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), BatchError> {
        let timestamp_ms = self.timestamp_ms;
        self.builder.push(&NewRecord { key: Some(key), value, timestamp_ms, ..NewRecord::default() })?;
        Ok(())
    }

    fn push_offsets<'a>(
        &mut self,
        group: &str,
        offsets: impl Iterator<Item = (&'a PartitionId, &'a OffsetValue)>,
    ) -> Result<(), BatchError> {
        self.push(&[&[KIND_PACKED], group.as_bytes()].concat(), Some(&packed::encode(offsets)))
    }
}

/// Decodes the records of a batch, in order. Records of an unknown kind are ignored.
pub(crate) fn decode(batch: &Bytes) -> Result<Vec<Entry>, BatchError> {
    let mut entries = Vec::new();
    for record in batch::records(batch, &Limits::REPLICA)? {
        let record = record?;
        let key = record.key.unwrap_or_default();
        entries.extend(entry(&key, record.value.as_deref()));
    }
    Ok(entries)
}

/// The first record of a packed snapshot. `None` for any other batch.
pub(super) fn packed_snapshot_begins(batch: &Bytes) -> Option<Entry> {
    let first = batch::records(batch, &Limits::REPLICA).ok()?.next()?.ok()?;
    let value = first.value.filter(|_| first.key.as_deref() == Some(&[KIND_SNAPSHOT][..]))?;
    Some(Entry::SnapshotBegins { agreed_bytes: Some(agreed_bytes(&value)?) })
}

fn entry(mut key: &[u8], value: Option<&[u8]>) -> Option<Entry> {
    let key = &mut key;
    let kind = key.try_get_u8().ok()?;
    match kind {
        KIND_SNAPSHOT => Some(Entry::SnapshotBegins { agreed_bytes: value.and_then(agreed_bytes) }),
        KIND_PACKED => {
            let group = std::str::from_utf8(key).ok()?.to_owned();
            Some(Entry::Packed { group, offsets: packed::decode(value?)? })
        }
        KIND_OFFSET => {
            let mut topic_id = [0; 16];
            key.try_copy_to_slice(&mut topic_id).ok()?;
            let partition = PartitionId { topic_id: TopicId(topic_id), index: key.try_get_u32().ok()? };
            let group = std::str::from_utf8(key).ok()?.to_owned();
            let value = match value {
                None => None,
                Some(bytes) => Some(offset_value(bytes)?),
            };
            Some(Entry::Change(Change::Offset { group, partition, value }))
        }
        KIND_GROUP => {
            let group = std::str::from_utf8(key).ok()?.to_owned();
            let value = match value {
                None => None,
                Some(bytes) => Some(group_value(bytes)?),
            };
            Some(Entry::Change(Change::Group { group, value }))
        }
        KIND_MEMBERS => {
            let group = std::str::from_utf8(key).ok()?.to_owned();
            let value = Bytes::copy_from_slice(value?.strip_prefix(&[VERSION])?);
            Some(Entry::Change(Change::Members { group, value }))
        }
        KIND_TRANSACTION => {
            let id = std::str::from_utf8(key).ok()?.to_owned();
            let value = match value {
                None => None,
                Some(bytes) => Some(Bytes::copy_from_slice(bytes.strip_prefix(&[VERSION])?)),
            };
            Some(Entry::Change(Change::Transaction { id, value }))
        }
        KIND_PENDING | KIND_END => {
            let producer = ProducerId(key.try_get_i64().ok()?);
            let transaction = TransactionSerial { producer, serial: key.try_get_u64().ok()? };
            let group = std::str::from_utf8(key).ok()?.to_owned();
            Some(Entry::Change(if kind == KIND_END {
                Change::End { group, transaction, commit: *value?.strip_prefix(&[VERSION])?.first()? != 0 }
            } else {
                Change::Pending { group, transaction, offsets: packed::decode(value?)?.into_iter().collect() }
            }))
        }
        _ => None,
    }
}

fn agreed_bytes(mut bytes: &[u8]) -> Option<u64> {
    (bytes.try_get_u8().ok()? == VERSION).then_some(())?;
    bytes.try_get_u64().ok()
}

fn offset_value(mut bytes: &[u8]) -> Option<OffsetValue> {
    let from = &mut bytes;
    (from.try_get_u8().ok()? == VERSION).then_some(())?;
    Some(OffsetValue {
        offset: Offset::new(from.try_get_u64().ok()?).ok()?,
        leader_epoch: LeaderEpoch(from.try_get_u32().ok()?),
        owner_epoch: from.try_get_u64().ok()?,
        committed_ms: from.try_get_u64().ok()?,
        // The offset counts even if the text is damaged.
        metadata: std::str::from_utf8(from).unwrap_or_default().to_owned(),
    })
}

fn group_value(mut bytes: &[u8]) -> Option<GroupValue> {
    let from = &mut bytes;
    (from.try_get_u8().ok()? == VERSION).then_some(())?;
    Some(GroupValue {
        has_members: from.try_get_u8().ok()? != 0,
        changed_ms: from.try_get_u64().ok()?,
        session_ms: from.try_get_u32().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_survive_the_way_there_and_back_and_strangers_are_left_out() {
        let partition = PartitionId { topic_id: TopicId([3; 16]), index: 9 };
        let value = OffsetValue {
            offset: Offset::MAX,
            leader_epoch: LeaderEpoch(4),
            owner_epoch: u64::MAX,
            committed_ms: 17,
            metadata: "m-\u{fc}".to_owned(),
        };
        let group = GroupValue { has_members: true, changed_ms: 5, session_ms: 10_000 };
        let changes = [
            Change::Offset { group: "g-\u{fc}".to_owned(), partition, value: Some(value) },
            Change::Offset { group: String::new(), partition, value: None },
            Change::Group { group: "g".to_owned(), value: Some(group) },
            Change::Members { group: "g".to_owned(), value: Bytes::from_static(b"members") },
            Change::Group { group: "g".to_owned(), value: None },
        ];
        let batch = encode(&changes, true, 99).unwrap().freeze();
        let found = decode(&batch).unwrap();
        let expected: Vec<Entry> = std::iter::once(Entry::SnapshotBegins { agreed_bytes: None })
            .chain(changes.iter().cloned().map(Entry::Change))
            .collect();
        assert_eq!(found, expected);
        let bytes: u64 = changes.iter().map(Change::bytes_max).sum();
        assert!(u64::try_from(batch.len()).unwrap() <= bytes + 61 + 32);
        for (key, value) in [(&[9][..], None), (&[][..], None), (&[1, 2][..], None), (&[2, 0xff][..], None)] {
            assert_eq!(entry(key, value), None, "{key:?}");
        }
        let mut key = changes[0].key();
        for value in [&[][..], &[2, 0][..], &[1][..]] {
            assert_eq!(entry(&key, Some(value)), None, "{value:?}");
        }
        key.truncate(20);
        assert_eq!(entry(&key, None), None);
    }

    #[test]
    fn a_value_of_an_earlier_build_has_no_metadata() {
        let bytes = [&[VERSION][..], &5u64.to_be_bytes(), &[0, 0, 0, 3], &[0; 8], &[0; 8]].concat();
        let value = offset_value(&bytes).unwrap();
        assert_eq!((value.offset.get(), value.metadata.as_str()), (5, ""));
        let partition = PartitionId { topic_id: TopicId([3; 16]), index: 9 };
        let change = Change::Offset { group: "g".to_owned(), partition, value: Some(value) };
        assert_eq!(change.value().unwrap(), bytes, "without metadata, the bytes are the same");
    }
}

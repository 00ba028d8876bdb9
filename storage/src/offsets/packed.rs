//! The offsets of a group in one record, which names the group and each topic only once.
//!
//! ```text
//!   version u8 = 1 | { topic id 16 | count u32 | { partition u32 | offset u64 | leader epoch u32 | owner epoch u64
//!                                                  | committed at u64 | length u32 | metadata, UTF-8 }* }*
//! ```

use bytes::{Buf, BufMut};
use plimsoll_proto::batch::NewRecord;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, TopicId};

use super::record::OffsetValue;
use super::store::wide;

const VERSION: u8 = 1;
/// Bytes for each topic of a group.
pub(super) const TOPIC_BYTES: u64 = 20;
/// Bytes for each offset, without its metadata.
pub(super) const OFFSET_BYTES: u64 = 36;

/// Most bytes that the record of a group takes beyond its topics and offsets.
pub(super) fn group_bytes(group: &str) -> u64 {
    // Kind and version.
    wide(NewRecord::default().bytes_max() + 2 + group.len())
}

pub(super) fn encode<'a>(offsets: impl Iterator<Item = (&'a PartitionId, &'a OffsetValue)>) -> Vec<u8> {
    let narrow = |count: usize| u32::try_from(count).expect("requests are far smaller than 4 GiB");
    let offsets: Vec<_> = offsets.collect();
    let mut out = vec![VERSION];
    for topic in offsets.chunk_by(|(a, _), (b, _)| a.topic_id == b.topic_id) {
        out.put_slice(&topic[0].0.topic_id.0);
        out.put_u32(narrow(topic.len()));
        for (partition, value) in topic {
            out.put_u32(partition.index);
            out.put_u64(value.offset.get());
            out.put_u32(value.leader_epoch.0);
            out.put_u64(value.owner_epoch);
            out.put_u64(value.committed_ms);
            out.put_u32(narrow(value.metadata.len()));
            out.put_slice(value.metadata.as_bytes());
        }
    }
    out
}

pub(super) fn decode(mut bytes: &[u8]) -> Option<Vec<(PartitionId, OffsetValue)>> {
    let from = &mut bytes;
    (from.try_get_u8().ok()? == VERSION).then_some(())?;
    let mut offsets = Vec::new();
    while !from.is_empty() {
        let mut topic_id = TopicId([0; 16]);
        from.try_copy_to_slice(&mut topic_id.0).ok()?;
        for _ in 0..from.try_get_u32().ok()? {
            let partition = PartitionId { topic_id, index: from.try_get_u32().ok()? };
            offsets.push((partition, value(from)?));
        }
    }
    Some(offsets)
}

fn value(from: &mut &[u8]) -> Option<OffsetValue> {
    let offset = Offset::new(from.try_get_u64().ok()?).ok()?;
    let leader_epoch = LeaderEpoch(from.try_get_u32().ok()?);
    let (owner_epoch, committed_ms) = (from.try_get_u64().ok()?, from.try_get_u64().ok()?);
    let length = usize::try_from(from.try_get_u32().ok()?).ok()?;
    let (text, rest) = from.split_at_checked(length)?;
    *from = rest;
    // The offset counts even if the text is damaged.
    let metadata = std::str::from_utf8(text).unwrap_or_default().to_owned();
    Some(OffsetValue { offset, leader_epoch, owner_epoch, committed_ms, metadata })
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::ProducerId;
    use proptest::prelude::*;

    use super::super::pending::TransactionSerial;
    use super::super::record::{self, Change, Entry, GroupValue};
    use super::super::table::OffsetsTable;
    use super::*;

    fn change() -> impl Strategy<Value = Change> {
        let offset = (any::<u32>(), "m{0,70}").prop_map(|(n, metadata)| OffsetValue {
            offset: Offset::new(n.into()).unwrap(),
            leader_epoch: LeaderEpoch(n / 2),
            owner_epoch: u64::from(n) << 20,
            committed_ms: u64::from(n) << 10,
            metadata,
        });
        let note = Just(GroupValue { has_members: true, changed_ms: 5, session_ms: 6 });
        let key = (0..3u8, 0..3u32)
            .prop_map(|(topic, index)| PartitionId { topic_id: TopicId([topic; 16]), index });
        let pending = proptest::collection::btree_map(key, offset.clone(), 1..4);
        let transaction = (0..2i64, 1..3u64)
            .prop_map(|(id, serial)| TransactionSerial { producer: ProducerId(id), serial });
        prop_oneof![
            2 => ("a{1,2}", transaction.clone(), pending).prop_map(
                |(group, transaction, offsets)| Change::Pending { group, transaction, offsets }
            ),
            2 => ("a{1,2}", transaction, any::<bool>()).prop_map(
                |(group, transaction, commit)| Change::End { group, transaction, commit }
            ),
            1 => ("a{1,2}", proptest::option::of("m{0,70}")).prop_map(
                |(id, text)| Change::Transaction { id, value: text.map(Into::into) }
            ),
            8 => ("a{1,2}", 0..3u8, 0..3u32, proptest::option::weighted(0.7, offset)).prop_map(
                |(group, topic, index, value)| {
                    Change::Offset { group, partition: PartitionId { topic_id: TopicId([topic; 16]), index }, value }
                }
            ),
            1 => ("a{1,2}", proptest::option::of(note)).prop_map(|(group, value)| Change::Group { group, value }),
            1 => ("a{1,2}", "m{0,70}").prop_map(|(group, text)| Change::Members { group, value: text.into() }),
        ]
    }

    fn apply(table: &mut OffsetsTable, batch: bytes::BytesMut) {
        record::decode(&batch.freeze()).unwrap().into_iter().for_each(|entry| table.apply(entry));
    }

    proptest! {
        #[test]
        fn both_formats_give_the_same_table_and_a_snapshot_is_no_larger_than_counted(
            commits in proptest::collection::vec(proptest::collection::vec(change(), 1..8), 1..12),
        ) {
            let (mut plain, mut packed) = (OffsetsTable::default(), OffsetsTable::default());
            // The coordinator gives each change of a transaction a batch of its own.
            let is_plain = |change: &Change| matches!(change, Change::Offset { .. } | Change::Group { .. } | Change::Members { .. });
            let batches = commits.iter().flat_map(|all| all.chunk_by(|a, b| is_plain(a) && is_plain(b)));
            for changes in batches.map(<[Change]>::to_vec) {
                let foreseen = packed.packed_bytes_after(&changes);
                apply(&mut packed, record::encode_packed(&changes, 1).unwrap());
                changes.into_iter().for_each(|change| plain.apply(Entry::Change(change)));
                prop_assert_eq!(&packed, &plain);
                prop_assert!(packed.packed_bytes() <= foreseen);
                prop_assert_eq!(packed.packed_bytes_after(&packed.changes()), packed.packed_bytes());
                prop_assert_eq!(OffsetsTable::default().packed_bytes_after(&packed.changes()), packed.packed_bytes());
                let snapshot = record::encode_packed_snapshot(&packed, 1 << 20, 1).unwrap();
                prop_assert!(wide(snapshot.len()) <= packed.packed_bytes() + 80);
                apply(&mut packed, snapshot);
                prop_assert_eq!(&packed, &plain);
            }
        }

        #[test]
        fn a_value_that_ends_early_or_has_another_version_is_left_out(change in change()) {
            if let Change::Offset { partition, value: Some(value), .. } = change {
                let mut bytes = encode([(&partition, &value)].into_iter());
                prop_assert!((2..bytes.len()).all(|end| decode(&bytes[..end]).is_none()));
                bytes[0] += 1;
                prop_assert_eq!(decode(&bytes), None);
            }
        }
    }
}

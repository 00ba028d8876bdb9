//! Offsets of transactions that have not ended yet (`docs/design/transactions.md#the-coordinator`).

use std::collections::BTreeMap;

use plimsoll_proto::ids::{PartitionId, ProducerId};

use super::packed;
use super::record::{Change, OffsetValue};
use super::table::metadata_bytes;

/// Bytes that name a transaction in a key.
const TRANSACTION_BYTES: u64 = 16;

/// One transaction of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionSerial {
    /// The producer.
    pub producer: ProducerId,
    /// Counts the transactions of the producer.
    pub serial: u64,
}

/// The pending offsets of a group, in the order of their writes. If two writes of an offset both count, the later
/// write wins, in whichever order their transactions end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingOffsets {
    writes: Vec<(TransactionSerial, BTreeMap<PartitionId, OffsetValue>)>,
}

impl PendingOffsets {
    /// The partitions whose offsets a transaction may still change. Some may come twice.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.writes.iter().flat_map(|(_, offsets)| offsets.keys().copied())
    }

    /// The last pending value of each partition.
    pub fn latest(&self) -> BTreeMap<PartitionId, &OffsetValue> {
        let all = self.writes.iter().flat_map(|(_, offsets)| offsets);
        all.map(|(partition, value)| (*partition, value)).collect()
    }

    /// The changes that delete the committed and the pending offsets of these partitions. They must be stored together, and
    /// need no room. The transactions go on, with their other offsets.
    ///
    /// In the log, a deletion leaves pending offsets alone, but a commit replaces them. So a commit comes first, which no reader
    /// ever sees. Servers of every feature level with transactions read that alike.
    pub fn deletion(&self, group: &str, partitions: &[PartitionId]) -> Vec<Change> {
        let change = |partition: &PartitionId, value| Change::Offset {
            group: group.to_owned(),
            partition: *partition,
            value,
        };
        let replacement = |partition: &PartitionId| {
            let pending = self.writes.iter().find_map(|(_, offsets)| offsets.get(partition))?;
            let value = OffsetValue { owner_epoch: u64::MAX, metadata: String::new(), ..*pending };
            Some(change(partition, Some(value)))
        };
        let deletions = partitions.iter().map(|partition| change(partition, None));
        partitions.iter().filter_map(replacement).chain(deletions).collect()
    }

    pub(super) fn writes(&self) -> &[(TransactionSerial, BTreeMap<PartitionId, OffsetValue>)] {
        &self.writes
    }

    /// Most bytes that they take in a snapshot.
    pub(super) fn bytes(&self, group: &str) -> u64 {
        self.writes.iter().map(|(_, offsets)| write_bytes(group, offsets)).sum()
    }

    pub(super) fn add(
        &mut self,
        transaction: TransactionSerial,
        offsets: BTreeMap<PartitionId, OffsetValue>,
    ) {
        for (_, earlier) in self.writes.iter_mut().filter(|(of, _)| *of == transaction) {
            earlier.retain(|partition, _| !offsets.contains_key(partition));
        }
        self.writes.push((transaction, offsets));
        self.writes.retain(|(_, offsets)| !offsets.is_empty());
    }

    /// Takes a commit outside of a transaction. It replaces pending offsets, except those of a later owner.
    pub(super) fn supersede(&mut self, partition: &PartitionId, by: &OffsetValue) {
        self.writes.retain_mut(|(_, offsets)| {
            if offsets.get(partition).is_some_and(|pending| pending.owner_epoch <= by.owner_epoch) {
                offsets.remove(partition);
            }
            !offsets.is_empty()
        });
    }

    /// Removes the offsets of a transaction, and returns those that count now. Later transactions of the producer
    /// stay: the end may be a late duplicate.
    pub(super) fn end(
        &mut self,
        ended: TransactionSerial,
        commit: bool,
    ) -> BTreeMap<PartitionId, OffsetValue> {
        let mut committed = BTreeMap::new();
        for (transaction, offsets) in self.writes.iter_mut().rev() {
            offsets.retain(|partition, _| !committed.contains_key(partition));
            if commit && *transaction == ended {
                committed.append(offsets);
            } else if transaction.producer == ended.producer && transaction.serial <= ended.serial {
                offsets.clear();
            }
        }
        self.writes.retain(|(_, offsets)| !offsets.is_empty());
        committed
    }
}

/// Bytes of one write. The same offsets never take more once they are committed, so a commit needs no room.
fn write_bytes(group: &str, offsets: &BTreeMap<PartitionId, OffsetValue>) -> u64 {
    let mut bytes = packed::group_bytes(group) + TRANSACTION_BYTES;
    let mut topic = None;
    for (partition, value) in offsets {
        if topic.replace(partition.topic_id) != Some(partition.topic_id) {
            bytes += packed::TOPIC_BYTES;
        }
        bytes += packed::OFFSET_BYTES + metadata_bytes(value);
    }
    bytes
}

//! The records that a member has returned and not committed. A transaction commits all of them, or reads them again. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use plimsoll_proto::ids::PartitionId;

#[derive(Debug, Default)]
pub(super) struct Uncommitted {
    offsets: BTreeMap<PartitionId, Range<u64>>,
    /// True if a partition with such records has gone to another member, which reads them again.
    has_lost_some: bool,
}

impl Uncommitted {
    pub(super) fn returned(&mut self, partition: PartitionId, offset: u64) {
        self.offsets.entry(partition).or_insert(offset..offset).end = offset.saturating_add(1);
    }

    pub(super) fn committed(&mut self, partition: PartitionId, below: u64) {
        if let Some(offsets) = self.offsets.remove(&partition).filter(|offsets| below < offsets.end) {
            self.offsets.insert(partition, below..offsets.end);
        }
    }

    pub(super) fn gave_up(&mut self, partition: PartitionId) {
        self.has_lost_some |= self.offsets.remove(&partition).is_some();
    }

    pub(super) fn has_lost_some(&self) -> bool {
        self.has_lost_some
    }

    /// Forgets all records, and returns the first offset of each partition.
    pub(super) fn take(&mut self) -> impl Iterator<Item = (PartitionId, u64)> + use<> {
        std::mem::take(self).offsets.into_iter().map(|(partition, offsets)| (partition, offsets.start))
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

    use super::*;

    #[test]
    fn only_a_partition_with_uncommitted_records_spoils_a_transaction() {
        let partition = |index| PartitionId { topic_id: TopicId([1; 16]), index };
        let mut uncommitted = Uncommitted::default();
        for (index, offset) in [(0, 5), (1, 3), (1, 8), (2, 0)] {
            uncommitted.returned(partition(index), offset);
        }
        uncommitted.committed(partition(0), 6);
        uncommitted.committed(partition(1), 4);
        uncommitted.gave_up(partition(0));
        assert!(!uncommitted.has_lost_some());
        uncommitted.gave_up(partition(2));
        assert!(uncommitted.has_lost_some());
        assert_eq!(uncommitted.take().collect::<Vec<_>>(), [(partition(1), 4)]);
        assert!(!uncommitted.has_lost_some());
    }
}

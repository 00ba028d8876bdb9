//! Committed offsets of the groups that this node coordinates, for their lag.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_storage::offsets::OffsetsTable;

/// Largest number of offsets that are looked at, for each partition of the offsets topic.
const OFFSETS_MAX: usize = 20_000;
/// Largest number of groups with a count of unread records.
const GROUPS_MAX: usize = 100;

/// An offset of a group: its next record to read in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Commit {
    pub(super) group: Arc<str>,
    pub(super) partition: PartitionId,
    pub(super) offset: Offset,
}

type Kept = Arc<Vec<Commit>>;

/// Shared by the volumes of a node. Locked a few times in 5 s, never by a request.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Commits {
    /// By partition of the offsets topic.
    kept: Mutex<BTreeMap<PartitionId, Kept>>,
    unread: Mutex<BTreeMap<Arc<str>, u64>>,
}

impl Commits {
    /// Takes the offsets in a partition that this node leads; `None` if it does not lead any more.
    pub(super) fn learn(&self, of: PartitionId, table: Option<&OffsetsTable>) {
        let found = table.map(|table| Arc::new(listed(table)));
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        match found {
            Some(found) => drop(kept.insert(of, found)),
            None => drop(kept.remove(&of)),
        }
    }

    pub(super) fn all(&self) -> Vec<Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// The records from `from` to `to` were deleted. Counts those that groups had not read.
    pub(in crate::runtime) fn deleted(&self, partition: &PartitionId, from: Offset, to: Offset) {
        for commit in self.all().iter().flat_map(|kept| kept.iter()) {
            let unread = to.get().saturating_sub(commit.offset.get().max(from.get()));
            if commit.partition != *partition || unread == 0 {
                continue;
            }
            let mut counts = self.unread.lock().unwrap_or_else(PoisonError::into_inner);
            if counts.len() < GROUPS_MAX || counts.contains_key(&commit.group) {
                *counts.entry(commit.group.clone()).or_default() += unread;
            }
        }
    }

    /// Unread records that were deleted, by group.
    pub(super) fn unread(&self) -> BTreeMap<Arc<str>, u64> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn listed(table: &OffsetsTable) -> Vec<Commit> {
    let of_group =
        |(name, group): (&String, &Arc<plimsoll_storage::offsets::GroupOffsets>)| {
            let name: Arc<str> = name.as_str().into();
            let commit = |(partition, value): (&PartitionId, &plimsoll_storage::offsets::OffsetValue)| {
                Commit { group: name.clone(), partition: *partition, offset: value.offset }
            };
            group.offsets.iter().map(commit).collect::<Vec<_>>()
        };
    table.groups().iter().flat_map(of_group).take(OFFSETS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

    use super::*;

    #[test]
    fn only_unread_records_are_counted_and_for_each_group() {
        let partition = PartitionId { topic_id: TopicId([1; 16]), index: 0 };
        let at = |offset| Offset::new(offset).expect("small");
        let commit = |group: &str, offset| Commit { group: group.into(), partition, offset: at(offset) };
        let commits = Commits::default();
        let kept = Arc::new(vec![commit("slow", 10), commit("fast", 90)]);
        commits.kept.lock().expect("no panic").insert(partition, kept);
        commits.deleted(&partition, at(0), at(50));
        commits.deleted(&partition, at(50), at(95));
        commits.deleted(&PartitionId { index: 1, ..partition }, at(0), at(50));
        assert_eq!(commits.unread(), BTreeMap::from([("fast".into(), 5), ("slow".into(), 85)]));
    }
}

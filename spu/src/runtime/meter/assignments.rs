//! Remembers since when groups have had partitions in which they have not committed. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll_proto::group::EMPTY_SHOWN_MS;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_storage::offsets::GroupOffsets;

/// Largest number of remembered partitions, of all groups together.
const PARTITIONS_MAX: usize = 20_000;

#[derive(Clone, Copy, Debug)]
enum Assignment {
    /// The cluster time at which a member first had the partition.
    Since(u64),
    /// The group has committed there. If that offset is deleted, the group must not count from its assignment again.
    Committed,
}

/// The groups of one partition of the offsets topic. Only in memory: a new coordinator counts from its takeover.
#[derive(Debug, Default)]
pub(super) struct Assignments {
    groups: BTreeMap<Arc<str>, BTreeMap<PartitionId, Assignment>>,
    count: usize,
}

impl Assignments {
    /// Takes the partitions that the members of a group have now. The others stay for as long as the group `reads` their
    /// topic, because a rebalance takes partitions away for a moment.
    pub(super) fn note(
        &mut self,
        group: &str,
        assigned: &BTreeSet<PartitionId>,
        reads: impl Fn(TopicId) -> bool,
        now_ms: u64,
    ) {
        if !self.groups.contains_key(group) && !assigned.is_empty() && self.count < PARTITIONS_MAX {
            self.groups.insert(group.into(), BTreeMap::new());
        }
        let Some(known) = self.groups.get_mut(group) else { return };
        let others = self.count - known.len();
        known.retain(|partition, _| assigned.contains(partition) || reads(partition.topic_id));
        for partition in assigned {
            if others + known.len() < PARTITIONS_MAX {
                known.entry(*partition).or_insert(Assignment::Since(now_ms));
            }
        }
        self.count = others + known.len();
    }

    /// Takes the stored groups. Forgets those that are deleted, or have been empty for so long that no tool lists them.
    pub(super) fn follow<'a>(&mut self, stored: impl Fn(&str) -> Option<&'a GroupOffsets>, now_ms: u64) {
        self.groups.retain(|group, known| {
            let Some(stored) = stored(group) else { return false };
            for (partition, assignment) in known {
                if stored.offsets.contains_key(partition) {
                    *assignment = Assignment::Committed;
                }
            }
            stored.group.is_some_and(|note| {
                note.has_members || now_ms.saturating_sub(note.changed_ms) < EMPTY_SHOWN_MS
            })
        });
        self.count = self.groups.values().map(BTreeMap::len).sum();
    }

    /// Each partition without a commit, with its group and the time of its assignment.
    pub(super) fn uncommitted(&self) -> impl Iterator<Item = (&Arc<str>, PartitionId, u64)> {
        self.groups.iter().flat_map(|(group, known)| {
            known.iter().filter_map(move |(partition, assignment)| match assignment {
                Assignment::Since(ms) => Some((group, *partition, *ms)),
                Assignment::Committed => None,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::{LeaderEpoch, Offset};
    use plimsoll_storage::offsets::{GroupValue, OffsetValue};

    use super::*;

    fn partition(index: u32) -> PartitionId {
        PartitionId { topic_id: TopicId([1; 16]), index }
    }

    fn stored(has_members: bool, committed: &[u32]) -> GroupOffsets {
        let value = OffsetValue {
            offset: Offset::ZERO,
            leader_epoch: LeaderEpoch(0),
            owner_epoch: 0,
            committed_ms: 0,
            metadata: String::new(),
        };
        GroupOffsets {
            group: Some(GroupValue { has_members, changed_ms: 0, session_ms: 0 }),
            offsets: committed.iter().map(|index| (partition(*index), value.clone())).collect(),
            ..GroupOffsets::default()
        }
    }

    fn two_partitions() -> Assignments {
        let mut assignments = Assignments::default();
        assignments.note("g", &[partition(0)].into(), |_| true, 10);
        assignments.note("g", &BTreeSet::new(), |_| true, 20);
        assignments.note("g", &[partition(0), partition(1)].into(), |_| true, 30);
        assignments
    }

    fn times(assignments: &Assignments) -> Vec<u64> {
        assignments.uncommitted().map(|(.., ms)| ms).collect()
    }

    #[test]
    fn a_partition_counts_from_its_first_assignment_until_a_commit_or_the_end_of_the_group() {
        for (name, group, now_ms, expected) in [
            ("has members", Some(stored(true, &[])), EMPTY_SHOWN_MS, vec![10, 30]),
            ("has committed", Some(stored(true, &[0])), 40, vec![30]),
            ("its member died", Some(stored(false, &[])), 40, vec![10, 30]),
            ("is not listed any more", Some(stored(false, &[])), EMPTY_SHOWN_MS, vec![]),
            ("is deleted", None, 40, vec![]),
        ] {
            let mut assignments = two_partitions();
            assignments.follow(|_| group.as_ref(), now_ms);
            assert_eq!(times(&assignments), expected, "{name}");
        }
    }

    #[test]
    fn a_deleted_offset_or_a_topic_that_the_group_has_left_does_not_count() {
        let mut assignments = two_partitions();
        for group in [stored(true, &[0]), stored(true, &[])] {
            assignments.follow(|_| Some(&group), 40);
        }
        assert_eq!(times(&assignments), [30]);
        assignments.note("g", &BTreeSet::new(), |_| false, 50);
        assert_eq!(assignments.count, 0);
    }

    #[test]
    fn the_number_of_partitions_is_limited() {
        let mut assignments = Assignments::default();
        for group in ["a", "b", "c"] {
            assignments.note(group, &(0..15_000).map(partition).collect(), |_| true, 0);
        }
        assert_eq!(assignments.uncommitted().count(), PARTITIONS_MAX);
    }
}

//! Committed offsets of groups, for their lag.
//!
//! One node counts each partition of a group. That is the coordinator of the group if it has an in-sync replica.
//! Otherwise it is the leader of the partition, which fetches the offset from the coordinator.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::offsets::OffsetsTable;
use prost::Message as _;

/// Largest number of offsets that are looked at, for each partition of the offsets topic.
const OFFSETS_MAX: usize = 20_000;
/// Largest number of groups with a count of unread records.
const GROUPS_MAX: usize = 100;
/// Most bytes of the offsets in one answer to another node.
const ANSWER_BYTES_MAX: usize = 3 << 20;

/// An offset of a group: its next record to read in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    pub(crate) group: Arc<str>,
    pub(crate) partition: PartitionId,
    pub(crate) offset: Offset,
}

impl Commit {
    fn to_wire(&self) -> v1::GroupCommit {
        v1::GroupCommit {
            group: self.group.to_string(),
            topic_id: self.partition.topic_id.to_bytes(),
            partition: self.partition.index,
            offset: self.offset.get(),
        }
    }

    fn from_wire(wire: v1::GroupCommit) -> Option<Self> {
        let partition =
            PartitionId { topic_id: TopicId::from_slice(&wire.topic_id).ok()?, index: wire.partition };
        Some(Self { group: wire.group.into(), partition, offset: Offset::new(wire.offset).ok()? })
    }
}

/// The node that counts the lag in a partition for the groups of a coordinator.
pub fn lag_counter(partition: &v1::PartitionInfo, coordinator: SpuId) -> SpuId {
    let is_here = partition.leader == 0 || partition.in_sync.contains(&coordinator.0);
    if is_here { coordinator } else { SpuId(partition.leader) }
}

fn counter_of(image: &MetadataImage, commit: &Commit, coordinator: SpuId) -> SpuId {
    image.partition(&commit.partition).map_or(coordinator, |partition| lag_counter(partition, coordinator))
}

type Kept = Arc<Vec<Commit>>;

/// Shared by the volumes of a node. Locked a few times in 5 s, never by a request.
#[derive(Debug, Default)]
pub struct Commits {
    /// Groups that this node coordinates, by partition of the offsets topic.
    kept: Mutex<BTreeMap<PartitionId, Kept>>,
    /// Groups of other coordinators.
    fetched: Mutex<BTreeMap<SpuId, Kept>>,
    unread: Mutex<BTreeMap<Arc<str>, u64>>,
}

impl Commits {
    /// Takes the offsets in a partition that this node leads; `None` if it does not lead any more.
    pub(crate) fn learn(&self, of: PartitionId, table: Option<&OffsetsTable>) {
        let found = table.map(|table| Arc::new(listed(table)));
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        match found {
            Some(found) => drop(kept.insert(of, found)),
            None => drop(kept.remove(&of)),
        }
    }

    fn own(&self) -> Vec<Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// Visits the offsets whose lag the node `me` counts.
    pub(crate) fn each(&self, image: &MetadataImage, me: SpuId, mut visit: impl FnMut(&Commit)) {
        let own = self.own().into_iter().map(|kept| (me, kept));
        let fetched = self.fetched.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for (coordinator, kept) in own.chain(fetched) {
            let is_counted = |commit: &&Commit| counter_of(image, commit, coordinator) == me;
            kept.iter().filter(is_counted).for_each(&mut visit);
        }
    }

    /// The offsets of this coordinator whose lag the node `asker` counts.
    pub fn for_node(&self, image: &MetadataImage, me: SpuId, asker: SpuId) -> Vec<v1::GroupCommit> {
        let (own, mut bytes) = (self.own(), 0);
        let commits = own.iter().flat_map(|kept| kept.iter());
        let wanted = commits.filter(|commit| counter_of(image, commit, me) == asker).map(Commit::to_wire);
        let fits = |commit: &v1::GroupCommit| {
            bytes += commit.encoded_len();
            bytes <= ANSWER_BYTES_MAX
        };
        wanted.take_while(fits).collect()
    }

    /// Takes the answer of another coordinator.
    pub fn fetched(&self, coordinator: SpuId, commits: Vec<v1::GroupCommit>) {
        let commits = Arc::new(commits.into_iter().filter_map(Commit::from_wire).collect());
        self.fetched.lock().unwrap_or_else(PoisonError::into_inner).insert(coordinator, commits);
    }

    /// Forgets the answers of the coordinators that are not `wanted` any more.
    pub fn retain_fetched(&self, wanted: impl Fn(&SpuId) -> bool) {
        self.fetched.lock().unwrap_or_else(PoisonError::into_inner).retain(|spu, _| wanted(spu));
    }

    /// The node `me` deleted the records from `from` to `to`. Counts those that groups had not read.
    pub(crate) fn deleted(
        &self,
        image: &MetadataImage,
        me: SpuId,
        partition: &PartitionId,
        (from, to): (Offset, Offset),
    ) {
        self.each(image, me, |commit| {
            let unread = to.get().saturating_sub(commit.offset.get().max(from.get()));
            if commit.partition != *partition || unread == 0 {
                return;
            }
            let mut counts = self.unread.lock().unwrap_or_else(PoisonError::into_inner);
            if counts.len() < GROUPS_MAX || counts.contains_key(&commit.group) {
                *counts.entry(commit.group.clone()).or_default() += unread;
            }
        });
    }

    /// Unread records that were deleted, by group.
    pub(crate) fn unread(&self) -> BTreeMap<Arc<str>, u64> {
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
    use super::*;

    #[test]
    fn exactly_one_node_counts_each_partition() {
        let topic_id = TopicId([1; 16]);
        // Node 1 coordinates. It is in sync in partition 0 only.
        let partitions = [(0, 2, vec![1, 2]), (1, 2, vec![2, 3]), (2, 3, vec![2, 3])];
        let info =
            |(index, leader, in_sync)| v1::PartitionInfo { index, leader, in_sync, ..Default::default() };
        let mut image = MetadataImage::empty();
        image.topics.insert(
            topic_id,
            v1::TopicInfo { partitions: partitions.map(info).to_vec(), ..Default::default() },
        );
        let offset = Offset::new(7).expect("small");
        let commit = |index| Commit { group: "g".into(), partition: PartitionId { topic_id, index }, offset };
        let counted = |commits: &Commits, me| {
            let mut found = Vec::new();
            commits.each(&image, SpuId(me), |commit| found.push(commit.clone()));
            found
        };
        let coordinator = Commits::default();
        let kept = Arc::new((0..3).map(commit).collect());
        coordinator.kept.lock().expect("no panic").insert(commit(0).partition, kept);
        assert_eq!(counted(&coordinator, 1), [commit(0)]);
        for (leader, index) in [(2, 1), (3, 2)] {
            let commits = Commits::default();
            commits.fetched(SpuId(1), coordinator.for_node(&image, SpuId(1), SpuId(leader)));
            assert_eq!(counted(&commits, leader), [commit(index)]);
            commits.retain_fetched(|_| false);
            assert_eq!(counted(&commits, leader), []);
        }
    }

    #[test]
    fn only_unread_records_are_counted_and_for_each_group() {
        let partition = PartitionId { topic_id: TopicId([1; 16]), index: 0 };
        let at = |offset| Offset::new(offset).expect("small");
        let commit = |group: &str, offset| Commit { group: group.into(), partition, offset: at(offset) };
        let commits = Commits::default();
        let kept = Arc::new(vec![commit("slow", 10), commit("fast", 90)]);
        commits.kept.lock().expect("no panic").insert(partition, kept);
        let (image, other) = (MetadataImage::empty(), PartitionId { index: 1, ..partition });
        for (partition, from, to) in [(partition, 0, 50), (partition, 50, 95), (other, 0, 50)] {
            commits.deleted(&image, SpuId(1), &partition, (at(from), at(to)));
        }
        assert_eq!(commits.unread(), BTreeMap::from([("fast".into(), 5), ("slow".into(), 85)]));
    }
}

//! Committed offsets of groups, for their lag.
//!
//! One node counts each partition of a group. That is the coordinator of the group if it has an in-sync replica.
//! Otherwise it is the leader of the partition, which fetches the offset from the coordinator.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use plimsoll_proto::group::GROUP_BYTES_MAX;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1;
use plimsoll_storage::offsets::{GroupOffsets, OffsetValue, OffsetsTable};
use prost::Message as _;

use crate::runtime::convert::partition_of;

/// Largest number of offsets that are looked at, for each partition of the offsets topic.
const OFFSETS_MAX: usize = 20_000;
/// Largest number of groups with a count of unread records.
const GROUPS_MAX: usize = 100;
/// Most bytes of the offsets in one answer to another node.
const ANSWER_BYTES_MAX: usize = 3 << 20;
/// Most bytes of one entry in that answer: the name of a group, and a few numbers.
const ENTRY_BYTES_MAX: usize = GROUP_BYTES_MAX + 64;

/// A group in a partition, as its coordinator knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    pub(crate) group: Arc<str>,
    pub(crate) partition: PartitionId,
    /// Its next record to read.
    pub(crate) offset: Offset,
    /// True if the group had members, and has none now.
    pub(crate) is_abandoned: bool,
}

impl Commit {
    /// Adds this to an answer. Returns the bytes that it takes there.
    fn add_to(&self, answer: &mut v1::GroupCommitsResponse) -> usize {
        let wire = v1::GroupCommit {
            group: self.group.to_string(),
            topic_id: self.partition.topic_id.to_bytes(),
            partition: self.partition.index,
            offset: self.offset.get(),
            is_abandoned: self.is_abandoned,
        };
        let bytes = wire.encoded_len();
        answer.commits.push(wire);
        bytes
    }

    fn from_wire(wire: v1::GroupCommit) -> Option<Self> {
        Some(Self {
            partition: partition_of(&wire.topic_id, wire.partition)?,
            group: wire.group.into(),
            offset: Offset::new(wire.offset).ok()?,
            is_abandoned: wire.is_abandoned,
        })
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

/// The offsets of one store that are past their time. They stay until the store needs their room, but have no lag and hold no
/// records. A commit wakes such an offset.
#[derive(Debug, Default)]
struct Dormant {
    groups: BTreeMap<String, Arc<GroupOffsets>>,
    is_store_crowded: bool,
}

impl Dormant {
    fn has(&self, group: &str, partition: &PartitionId, value: &OffsetValue) -> bool {
        self.groups.get(group).is_some_and(|old| old.offsets.get(partition) == Some(value))
    }
}

/// Shared by the volumes of a node. Locked by surveys and by the thread of the groups, never by a request of a client.
#[derive(Debug, Default)]
pub struct Commits {
    /// Groups that this node coordinates, by partition of the offsets topic.
    kept: Mutex<BTreeMap<PartitionId, Kept>>,
    /// Their dormant offsets, with the same keys.
    dormant: Mutex<BTreeMap<PartitionId, Dormant>>,
    /// Groups of other coordinators.
    fetched: Mutex<BTreeMap<SpuId, Kept>>,
    unread: Mutex<BTreeMap<Arc<str>, u64>>,
}

impl Commits {
    /// Takes the offsets in a partition that this node leads; `None` if it does not lead any more.
    pub(crate) fn learn(&self, of: PartitionId, table: Option<&OffsetsTable>, is_crowded: bool) {
        let found = table.map(|table| {
            self.with_dormant(of, |dormant| {
                dormant.is_store_crowded = is_crowded;
                Arc::new(committed(table, dormant))
            })
        });
        if found.is_none() {
            self.dormant.lock().ignore_poison().remove(&of);
        }
        let mut kept = self.kept.lock().ignore_poison();
        match found {
            Some(found) => drop(kept.insert(of, found)),
            None => drop(kept.remove(&of)),
        }
    }

    fn with_dormant<T>(&self, of: PartitionId, work: impl FnOnce(&mut Dormant) -> T) -> T {
        work(self.dormant.lock().ignore_poison().entry(of).or_default())
    }

    /// Takes the dormant offsets of the coordinator in the partition `of`.
    pub(crate) fn set_dormant(&self, of: PartitionId, groups: BTreeMap<String, Arc<GroupOffsets>>) {
        self.with_dormant(of, |dormant| dormant.groups = groups);
    }

    /// True if this offset in the store `of` is dormant.
    pub(crate) fn is_dormant(
        &self,
        of: PartitionId,
        group: &str,
        partition: &PartitionId,
        value: &OffsetValue,
    ) -> bool {
        self.with_dormant(of, |dormant| dormant.has(group, partition, value))
    }

    /// True if the store `of` has dormant offsets, and needs their room.
    pub(crate) fn needs_room(&self, of: PartitionId) -> bool {
        self.with_dormant(of, |dormant| dormant.is_store_crowded && !dormant.groups.is_empty())
    }

    /// Removes the dormant offsets from a copy of the groups in the store `of`.
    pub(crate) fn leave_out_dormant(&self, of: PartitionId, groups: &mut BTreeMap<String, GroupOffsets>) {
        for (name, group) in groups {
            self.with_dormant(of, |dormant| group.offsets.retain(|id, value| !dormant.has(name, id, value)));
        }
    }

    fn own(&self) -> Vec<Kept> {
        self.kept.lock().ignore_poison().values().cloned().collect()
    }

    /// Visits the offsets whose lag the node `me` counts.
    pub(crate) fn each(&self, image: &MetadataImage, me: SpuId, mut visit: impl FnMut(&Commit)) {
        let own = self.own().into_iter().map(|kept| (me, kept));
        let fetched = self.fetched.lock().ignore_poison().clone();
        for (coordinator, kept) in own.chain(fetched) {
            let is_counted = |commit: &&Commit| counter_of(image, commit, coordinator) == me;
            kept.iter().filter(is_counted).for_each(&mut visit);
        }
    }

    /// The offsets of this coordinator whose lag the node `asker` counts.
    pub fn for_node(&self, image: &MetadataImage, me: SpuId, asker: SpuId) -> v1::GroupCommitsResponse {
        let own = self.own();
        let commits = own.iter().flat_map(|kept| kept.iter());
        let mut answer = v1::GroupCommitsResponse::default();
        let mut bytes = 0;
        for commit in commits.filter(|commit| counter_of(image, commit, me) == asker) {
            if bytes + ENTRY_BYTES_MAX > ANSWER_BYTES_MAX {
                break;
            }
            bytes += commit.add_to(&mut answer);
        }
        answer
    }

    /// Takes the answer of another coordinator.
    pub fn fetched(&self, coordinator: SpuId, answer: v1::GroupCommitsResponse) {
        let commits = Arc::new(answer.commits.into_iter().filter_map(Commit::from_wire).collect());
        self.fetched.lock().ignore_poison().insert(coordinator, commits);
    }

    /// Forgets the answers of the coordinators that are not `wanted` any more.
    pub fn retain_fetched(&self, wanted: impl Fn(&SpuId) -> bool) {
        self.fetched.lock().ignore_poison().retain(|spu, _| wanted(spu));
    }

    /// Counts records that were deleted before a group read them.
    pub(crate) fn count_lost(&self, group: &Arc<str>, records: u64) {
        if records == 0 {
            return;
        }
        let mut counts = self.unread.lock().ignore_poison();
        if counts.len() < GROUPS_MAX || counts.contains_key(group) {
            *counts.entry(group.clone()).or_default() += records;
        }
    }

    /// Unread records that were deleted, by group.
    pub(crate) fn unread(&self) -> BTreeMap<Arc<str>, u64> {
        self.unread.lock().ignore_poison().clone()
    }
}

fn is_abandoned(group: &GroupOffsets) -> bool {
    group.group.is_some_and(|note| !note.has_members)
}

fn committed(table: &OffsetsTable, dormant: &Dormant) -> Vec<Commit> {
    // Most dormant groups are so as a whole, which a comparison of the pointers shows.
    let groups = table.groups().iter().filter(|(name, group)| dormant.groups.get(*name) != Some(*group));
    let commits = groups.flat_map(|(name, group)| {
        let awake =
            group.offsets.iter().filter(move |(partition, value)| !dormant.has(name, partition, value));
        let name: Arc<str> = name.as_str().into();
        awake.map(move |(partition, value)| Commit {
            group: name.clone(),
            partition: *partition,
            offset: value.offset,
            is_abandoned: is_abandoned(group),
        })
    });
    commits.take(OFFSETS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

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
        let commit = |index| Commit {
            group: "g".into(),
            partition: PartitionId { topic_id, index },
            offset,
            is_abandoned: true,
        };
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
    fn lost_records_are_counted_for_each_group() {
        let commits = Commits::default();
        for (group, records) in [("slow", 40), ("fast", 0), ("slow", 45)] {
            commits.count_lost(&group.into(), records);
        }
        assert_eq!(commits.unread(), BTreeMap::from([("slow".into(), 85)]));
    }
}

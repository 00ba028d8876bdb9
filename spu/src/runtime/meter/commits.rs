//! Committed offsets of groups, for their lag.
//!
//! The leader of a partition counts the lag of all groups there, and fetches their offsets from the coordinators. A group counts
//! in each partition of a topic in which it has a commit, to which a member subscribes, or that names it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use plimsoll_proto::group::{GROUP_BYTES_MAX, OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::settings::kafka::items;
use plimsoll_proto::v1::{self, GroupObstacle};
use plimsoll_storage::offsets::{GroupOffsets, OffsetValue, OffsetsTable};
use prost::Message as _;

use super::members::Members;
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
    /// Cluster time of the commit; 0 if it is not known.
    pub(crate) committed_ms: u64,
    /// The obstacle that the coordinator knows: no members, or rebalances.
    pub(crate) obstacle: GroupObstacle,
    /// False without a commit, and in a topic that the members have dropped. Then the lag raises no finding.
    pub(crate) is_watched: bool,
}

impl Commit {
    /// Adds this to an answer. Returns the bytes that it takes there.
    fn add_to(&self, answer: &mut v1::GroupCommitsResponse) -> usize {
        let wire = v1::GroupCommit {
            group: self.group.to_string(),
            topic_id: self.partition.topic_id.to_bytes(),
            partition: self.partition.index,
            offset: self.offset.get(),
            is_abandoned: self.obstacle == GroupObstacle::NoMembers,
            committed_ms: self.committed_ms,
            is_rebalancing: self.obstacle == GroupObstacle::Rebalances,
        };
        let bytes = wire.encoded_len();
        let list = if self.is_watched { &mut answer.commits } else { &mut answer.unwatched };
        list.push(wire);
        bytes
    }

    fn from_wire(wire: v1::GroupCommit, is_watched: bool) -> Option<Self> {
        Some(Self {
            partition: partition_of(&wire.topic_id, wire.partition)?,
            group: wire.group.into(),
            offset: Offset::new(wire.offset).ok()?,
            committed_ms: wire.committed_ms,
            obstacle: obstacle(wire.is_abandoned, wire.is_rebalancing),
            is_watched,
        })
    }
}

fn obstacle(is_abandoned: bool, is_rebalancing: bool) -> GroupObstacle {
    match (is_abandoned, is_rebalancing) {
        (true, _) => GroupObstacle::NoMembers,
        (false, true) => GroupObstacle::Rebalances,
        (false, false) => GroupObstacle::Unspecified,
    }
}

fn has_consumers(group: &GroupOffsets) -> bool {
    group.group.is_some_and(|note| note.has_members) && !group.is_queue()
}

/// The partition of the offsets topic that a group belongs to.
fn store_of<'a>(image: &'a MetadataImage, group: &str) -> Option<&'a v1::PartitionInfo> {
    let stores = &image.topic_by_name(OFFSETS_TOPIC)?.partitions;
    stores.get(saturate::<usize>(coordinator_partition(group, saturate::<u32>(stores.len()))))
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
    /// Their members, with the same keys. Lock `dormant` first.
    members: Mutex<BTreeMap<PartitionId, BTreeMap<String, Members>>>,
    /// Groups of other coordinators.
    fetched: Mutex<BTreeMap<SpuId, Kept>>,
    unread: Mutex<BTreeMap<Arc<str>, u64>>,
}

impl Commits {
    /// Takes the offsets in a partition that this node leads.
    pub(crate) fn learn(
        &self,
        of: PartitionId,
        table: &OffsetsTable,
        is_crowded: bool,
        image: &MetadataImage,
        now_ms: u64,
    ) {
        let is_new = !self.kept.lock().ignore_poison().contains_key(&of);
        let found = self.with_dormant(of, |dormant| {
            dormant.is_store_crowded = is_crowded;
            let mut members = self.members.lock().ignore_poison();
            let members = members.entry(of).or_default();
            members.retain(|group, _| table.groups().contains_key(group));
            for (name, _) in table.groups().iter().filter(|(_, group)| is_new && has_consumers(group)) {
                members.entry(name.clone()).or_default().taken_over_ms = Some(now_ms);
            }
            let mut found = committed(table, dormant, members, image, now_ms);
            let topics = topics_of_groups(&found, of.index, table, members, image);
            let room = OFFSETS_MAX - found.len();
            found.extend(uncommitted(&topics, table, image).take(room));
            found
        });
        self.kept.lock().ignore_poison().insert(of, Arc::new(found));
    }

    /// Forgets a partition of the offsets topic that this node does not lead any more.
    pub(crate) fn forget(&self, of: PartitionId) {
        self.dormant.lock().ignore_poison().remove(&of);
        self.members.lock().ignore_poison().remove(&of);
        self.kept.lock().ignore_poison().remove(&of);
    }

    /// Takes the topics and the epoch of a group with members in the store `of`.
    pub(crate) fn see_members(
        &self,
        of: PartitionId,
        group: &str,
        topics: Option<BTreeSet<String>>,
        epoch: u64,
        now_ms: u64,
    ) {
        let mut members = self.members.lock().ignore_poison();
        members.entry(of).or_default().entry(group.to_owned()).or_default().see(topics, epoch, now_ms);
    }

    /// True if a group in the store `of` rebalances again and again.
    pub(crate) fn keeps_rebalancing(&self, of: PartitionId, group: &str, now_ms: u64) -> bool {
        let members = self.members.lock().ignore_poison();
        members.get(&of).and_then(|groups| groups.get(group)).is_some_and(|it| it.keep_rebalancing(now_ms))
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

    /// Visits the offsets that the node `me` knows. Only the present coordinator of a group counts, so none comes twice.
    pub(crate) fn each(&self, image: &MetadataImage, me: SpuId, mut visit: impl FnMut(&Commit)) {
        let own = self.own().into_iter().map(|kept| (me, kept));
        let fetched = self.fetched.lock().ignore_poison().clone();
        for (coordinator, kept) in own.chain(fetched) {
            let is_present = |commit: &&Commit| {
                store_of(image, &commit.group).is_some_and(|store| store.leader == coordinator.0)
            };
            kept.iter().filter(is_present).for_each(&mut visit);
        }
    }

    /// The offsets of this coordinator in the partitions that the node `asker` leads.
    pub fn for_node(&self, image: &MetadataImage, asker: SpuId) -> v1::GroupCommitsResponse {
        let own = self.own();
        let commits = own.iter().flat_map(|kept| kept.iter());
        let mut answer = v1::GroupCommitsResponse::default();
        let mut bytes = 0;
        let is_led = |partition| image.partition(partition).is_some_and(|info| info.leader == asker.0);
        for commit in commits.filter(|commit| is_led(&commit.partition)) {
            if bytes + ENTRY_BYTES_MAX > ANSWER_BYTES_MAX {
                break;
            }
            bytes += commit.add_to(&mut answer);
        }
        answer
    }

    /// Takes the answer of another coordinator.
    pub fn fetched(&self, coordinator: SpuId, answer: v1::GroupCommitsResponse) {
        let watched = answer.commits.into_iter().filter_map(|wire| Commit::from_wire(wire, true));
        let others = answer.unwatched.into_iter().filter_map(|wire| Commit::from_wire(wire, false));
        self.fetched.lock().ignore_poison().insert(coordinator, Arc::new(watched.chain(others).collect()));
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

fn committed(
    table: &OffsetsTable,
    dormant: &Dormant,
    members: &BTreeMap<String, Members>,
    image: &MetadataImage,
    now_ms: u64,
) -> Vec<Commit> {
    // Most dormant groups are so as a whole, which a comparison of the pointers shows.
    let groups = table.groups().iter().filter(|(name, group)| dormant.groups.get(*name) != Some(*group));
    let commits = groups.flat_map(|(name, group)| {
        let awake =
            group.offsets.iter().filter(move |(partition, value)| !dormant.has(name, partition, value));
        let members = members.get(name);
        let is_abandoned = group.group.is_some_and(|note| !note.has_members);
        let obstacle = obstacle(is_abandoned, members.is_some_and(|it| it.keep_rebalancing(now_ms)));
        let name: Arc<str> = name.as_str().into();
        awake.map(move |(partition, value)| {
            let is_dropped =
                members.zip(image.topics.get(&partition.topic_id)).is_some_and(|(members, topic)| {
                    members.have_dropped(&topic.name, value.committed_ms, now_ms) && !topic.waits_for(&name)
                });
            Commit {
                group: name.clone(),
                partition: *partition,
                offset: value.offset,
                committed_ms: value.committed_ms,
                obstacle,
                is_watched: !is_dropped,
            }
        })
    });
    commits.take(OFFSETS_MAX).collect()
}

/// Each group of one store with each topic that it reads.
fn topics_of_groups(
    committed: &[Commit],
    store: u32,
    table: &OffsetsTable,
    members: &BTreeMap<String, Members>,
    image: &MetadataImage,
) -> BTreeSet<(Arc<str>, TopicId)> {
    let mut found: BTreeSet<_> =
        committed.iter().map(|it| (it.group.clone(), it.partition.topic_id)).collect();
    for (group, members) in members {
        if table.groups().get(group).is_some_and(|stored| has_consumers(stored)) {
            let topics = members.topics.iter().filter_map(|name| image.topic_by_name(name));
            let ids = topics.filter_map(|topic| TopicId::from_slice(&topic.topic_id).ok());
            found.extend(ids.map(|id| (group.as_str().into(), id)));
        }
    }
    for (id, topic) in &image.topics {
        let named = items(topic.named_groups());
        let here = named.filter(|group| store_of(image, group).is_some_and(|own| own.index == store));
        found.extend(here.map(|group| (group.into(), *id)));
    }
    found
}

/// The partitions of these topics without a commit. A share group has its own rule for where it begins.
fn uncommitted<'a>(
    topics: &'a BTreeSet<(Arc<str>, TopicId)>,
    table: &'a OffsetsTable,
    image: &'a MetadataImage,
) -> impl Iterator<Item = Commit> + 'a {
    topics.iter().flat_map(move |(group, topic_id)| {
        let stored = table.groups().get(&**group);
        let all = image.topics.get(topic_id).into_iter().flat_map(|topic| &topic.partitions);
        all.map(move |info| PartitionId { topic_id: *topic_id, index: info.index })
            .filter(move |id| {
                stored.is_none_or(|stored| !stored.is_queue() && !stored.offsets.contains_key(id))
            })
            .map(move |partition| Commit {
                group: group.clone(),
                partition,
                offset: Offset::ZERO,
                committed_ms: 0,
                obstacle: GroupObstacle::Unspecified,
                is_watched: false,
            })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_of_a_partition_gets_its_commits_from_the_present_coordinator() {
        let topic = |name: &str, leaders: &[u32]| {
            let info = |(index, leader): (u32, &u32)| v1::PartitionInfo {
                index,
                leader: *leader,
                ..Default::default()
            };
            let partitions = (0..).zip(leaders).map(info).collect();
            v1::TopicInfo { name: name.to_owned(), partitions, ..Default::default() }
        };
        let topic_id = TopicId([1; 16]);
        let mut image = MetadataImage::empty();
        image.topics.insert(topic_id, topic("t", &[2, 3]));
        image.topics.insert(TopicId([2; 16]), topic(OFFSETS_TOPIC, &[1]));
        let commit = |index| Commit {
            group: "g".into(),
            partition: PartitionId { topic_id, index },
            offset: Offset::new(7).expect("small"),
            committed_ms: 9,
            obstacle: GroupObstacle::Rebalances,
            is_watched: index == 0,
        };
        let coordinator = Commits::default();
        let kept = Arc::new((0..2).map(commit).collect());
        coordinator.kept.lock().expect("no panic").insert(commit(0).partition, kept);
        for (leader, index) in [(2, 0), (3, 1)] {
            let commits = Commits::default();
            // Node 4 was the coordinator before.
            for source in [1, 4] {
                commits.fetched(SpuId(source), coordinator.for_node(&image, SpuId(leader)));
            }
            let mut found = Vec::new();
            commits.each(&image, SpuId(leader), |commit| found.push(commit.clone()));
            assert_eq!(found, [commit(index)]);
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

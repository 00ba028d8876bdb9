//! All volumes and partitions with their bytes, as they will be when the running moves have ended.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::v1;

use super::sizes::Sizes;
use super::targets::{Excluded, excluded};
use super::volume::{BYTES_MAX, Condition, Volume};
use super::{Facts, Place};
use crate::cluster::{ClusterState, Partition, Topic};

/// One replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Copy {
    /// Index in [`Layout::volumes`].
    pub(super) volume: usize,
    /// Bytes that it frees when it leaves.
    pub(super) bytes: u64,
}

/// One partition.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) id: PartitionId,
    /// In order of preference.
    pub(super) copies: Vec<Copy>,
    /// Size of a new replica.
    pub(super) bytes: u64,
    /// Its size limit, or else its size in an hour.
    pub(super) expected: u64,
    pub(super) min_in_sync: usize,
    pub(super) leader: Option<SpuId>,
    /// True if its size is known, its leader can be read, and no replica may have records that the leader lacks.
    pub(super) can_be_copied: bool,
    /// True if all its replicas are in sync.
    pub(super) is_whole: bool,
    pub(super) is_moving: bool,
    pub(super) is_placed_by_hand: bool,
    /// True for an offset store, which works on full volumes, too.
    pub(super) in_reserve: bool,
}

/// The input of every decision about places.
#[derive(Clone, Debug)]
pub struct Layout {
    /// In order of their places.
    pub(super) volumes: Vec<Volume>,
    /// In order of their ids.
    pub(super) parts: Vec<Part>,
    pub(super) excluded: Vec<Excluded>,
    /// See [`Volume::load_with`].
    pub(super) nominal: u64,
}

impl Layout {
    /// Counts the bytes of a cluster.
    pub fn of(state: &ClusterState, facts: &Facts, sizes: &Sizes) -> Self {
        let mut racks = BTreeMap::new();
        let mut volumes = Vec::new();
        for (spu, node) in state.spus() {
            let next = racks.len();
            let rack =
                *racks.entry((node.rack.as_str(), node.rack.is_empty().then_some(*spu))).or_insert(next);
            volumes.extend(node.volumes.keys().map(|id| Volume::of(state, facts, (*spu, *id), rack)));
        }
        let mut layout = Self { volumes, parts: Vec::new(), excluded: excluded(state, facts), nominal: 1 };
        let reported = Reported::of(facts, sizes);
        let mut stored = vec![0_u64; layout.volumes.len()];
        for (id, _, partition) in state.partitions() {
            for place in partition.logs() {
                if let Some(volume) = layout.index(place) {
                    stored[volume] = stored[volume].saturating_add(reported.bytes(id, place).unwrap_or(0));
                }
            }
        }
        layout.volumes.iter_mut().zip(stored).for_each(|(volume, stored)| volume.holds(stored));
        let largest = layout.largest_usable();
        for (id, topic, partition) in state.partitions() {
            layout.add(&reported, id, topic, partition, largest);
        }
        let sum = |of: fn(&Volume) -> u64| layout.volumes.iter().map(of).fold(0, u64::saturating_add);
        let average = sum(|it| it.expected) / sum(|it| it.replicas).max(1);
        layout.nominal = average.max(sum(|it| it.usable) / sum(|_| 1000).max(1)).max(1);
        layout
    }

    /// Adds a partition, and counts it on its volumes.
    fn add(
        &mut self,
        reported: &Reported<'_>,
        id: PartitionId,
        topic: &Topic,
        partition: &Partition,
        largest: u64,
    ) {
        let complete = || {
            partition
                .replicas
                .iter()
                .filter(|it| partition.in_sync.contains(&it.spu))
                .map(|it| (it.spu, it.volume))
        };
        let size = complete().filter_map(|place| reported.bytes(id, place)).max();
        let growth = complete().filter_map(|place| reported.sizes.of(id, place)).map(|it| it.growth()).min();
        let bytes = size.unwrap_or(0).max(topic.config.offsets_area_bytes);
        let grown = bytes.saturating_add(growth.unwrap_or(0)).min(BYTES_MAX);
        let expected = size_limit(&topic.config, largest).map_or(grown, |limit| limit.max(bytes));
        let places =
            partition.reassignment.as_ref().map_or_else(|| partition.places(), |moving| moving.to.clone());
        let mut copies = Vec::with_capacity(places.len());
        for place in &places {
            let Some(at) = self.index(*place) else { continue };
            let (volume, has) = (&mut self.volumes[at], reported.bytes(id, *place));
            volume.replicas += 1;
            volume.leaders += u64::from(partition.leader_spu() == Some(place.0));
            volume.expected = volume.expected.saturating_add(expected);
            if partition.is_arriving(*place) {
                volume.room = volume.room.saturating_sub(bytes.saturating_sub(has.unwrap_or(0)));
            }
            copies.push(Copy { volume: at, bytes: has.unwrap_or(bytes) });
        }
        // A move whose target is in trouble may never free anything.
        let is_ready = |place: Place| self.index(place).is_some_and(|at| self.volumes[at].is_ready());
        if partition.reassignment.is_some() && partition.arriving().all(is_ready) {
            for place in partition.logs().filter(|place| !places.contains(place)) {
                if let Some(at) = self.index(place) {
                    let leaving = &mut self.volumes[at].leaving;
                    *leaving = leaving.saturating_add(reported.bytes(id, place).unwrap_or(bytes));
                }
            }
        }
        let leader = partition.leader_spu().and_then(|spu| partition.replica(spu));
        let source = leader.and_then(|leader| self.index((leader.spu, leader.volume)));
        let is_readable = source.is_some_and(|at| self.volumes[at].condition != Condition::Away);
        self.parts.push(Part {
            id,
            can_be_copied: is_readable
                && size.is_some()
                && copies.len() == places.len()
                && !reported.disputed.contains(&id),
            copies,
            bytes,
            expected,
            min_in_sync: usize::try_from(topic.config.min_in_sync).unwrap_or(usize::MAX).max(1),
            leader: partition.leader_spu(),
            is_whole: partition.in_sync.len() == partition.replicas.len(),
            is_moving: partition.reassignment.is_some(),
            is_placed_by_hand: partition.is_placed_by_hand,
            in_reserve: topic.config.offsets_area_bytes > 0,
        });
    }

    /// Lets the volumes of a node count as drained.
    pub fn drain(&mut self, spu: SpuId) {
        for volume in self.volumes.iter_mut().filter(|volume| volume.place.0 == spu) {
            (volume.is_drained, volume.readiness) = (true, None);
        }
    }

    pub(super) fn index(&self, place: Place) -> Option<usize> {
        self.volumes.binary_search_by_key(&place, |volume| volume.place).ok()
    }

    pub(super) fn volume(&self, place: Place) -> Option<&Volume> {
        self.volumes.get(self.index(place)?)
    }

    pub(super) fn part(&self, id: PartitionId) -> Option<&Part> {
        self.parts.get(self.parts.binary_search_by_key(&id, |part| part.id).ok()?)
    }

    /// Bytes that a new partition of this topic is expected to take.
    pub(super) fn expected_of_new(&self, config: &v1::TopicConfig) -> u64 {
        size_limit(config, self.largest_usable()).unwrap_or(0)
    }

    fn largest_usable(&self) -> u64 {
        self.volumes.iter().map(|volume| volume.usable).max().unwrap_or(0)
    }
}

/// The most that one partition keeps on a disk. A limit beyond the `largest` volume tells nothing about its size.
fn size_limit(config: &v1::TopicConfig, largest: u64) -> Option<u64> {
    let of_topic = config.retention_topic_bytes.div_ceil(config.partitions.max(1).into());
    let local = if config.remote_storage { config.local_retention_bytes } else { 0 };
    [config.retention_bytes, of_topic, local].into_iter().filter(|limit| (1..=largest).contains(limit)).min()
}

/// The reports of the nodes about their logs.
struct Reported<'a> {
    facts: &'a Facts,
    sizes: &'a Sizes,
    /// Partitions with a replica that refuses to follow its leader.
    disputed: BTreeSet<PartitionId>,
}

impl<'a> Reported<'a> {
    fn of(facts: &'a Facts, sizes: &'a Sizes) -> Self {
        let stopped = facts.values().flat_map(|facts| &facts.stopped_replicas);
        let disputed = stopped.filter_map(|it| {
            Some(PartitionId { topic_id: TopicId::from_slice(&it.topic_id).ok()?, index: it.partition })
        });
        Self { facts, sizes, disputed: disputed.collect() }
    }

    /// For a node that reports no sizes, each log counts with the average of its volume.
    fn bytes(&self, id: PartitionId, place: Place) -> Option<u64> {
        let average = || {
            let facts = self.facts.get(&place).filter(|_| !self.sizes.knows(place.0))?;
            Some(facts.used_bytes / u64::from(facts.replicas.max(1)))
        };
        self.sizes.of(id, place).map(|it| it.bytes).or_else(average).map(|bytes| bytes.min(BYTES_MAX))
    }
}

/// Committed numbers of replicas and leaderships of each volume that has any.
pub fn load(state: &ClusterState) -> BTreeMap<Place, (u32, u32)> {
    let mut load = BTreeMap::<_, (u32, u32)>::new();
    for (_, _, partition) in state.partitions() {
        for replica in &partition.replicas {
            let entry = load.entry((replica.spu, replica.volume)).or_default();
            entry.0 += 1;
            entry.1 += u32::from(partition.leader_spu() == Some(replica.spu));
        }
    }
    load
}

//! All volumes and partitions with their bytes, as they will be when the running moves have ended.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::sizes::{Reports, Sizes};
use super::targets::{Excluded, excluded};
use super::volume::{BYTES_MAX, Condition, ReplicaSize, Stored, Volume};
use super::{Facts, NodeVolume};
use crate::cluster::{ClusterState, Partition, Topic};

/// In an empty cluster, this many replicas count as a full volume. So their numbers decide until there are bytes.
const EMPTY_REPLICAS_PER_VOLUME: u64 = 1000;

/// The position of a volume in a [`Layout`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct VolumeIndex(usize);

/// The position of a partition in a [`Layout`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct PartitionIndex(usize);

/// One value for each volume of a [`Layout`].
#[derive(Clone, Debug)]
pub(super) struct PerVolume<T>(Vec<T>);

impl<T> Index<VolumeIndex> for PerVolume<T> {
    type Output = T;

    fn index(&self, volume: VolumeIndex) -> &T {
        &self.0[volume.0]
    }
}

impl<T> IndexMut<VolumeIndex> for PerVolume<T> {
    fn index_mut(&mut self, volume: VolumeIndex) -> &mut T {
        &mut self.0[volume.0]
    }
}

/// One replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlacedReplica {
    pub(super) volume: VolumeIndex,
    /// Bytes that it frees when it leaves.
    pub(super) bytes: u64,
}

/// One partition.
#[derive(Clone, Debug)]
pub(super) struct PlacedPartition {
    pub(super) id: PartitionId,
    /// In order of preference.
    pub(super) replicas: Vec<PlacedReplica>,
    /// Size of a new replica.
    pub(super) size: ReplicaSize,
    pub(super) min_in_sync: usize,
    pub(super) leader: Option<SpuId>,
    /// True if its size is known, its leader can be read, and no replica may have records that the leader lacks.
    pub(super) can_be_copied: bool,
    /// True if all its replicas are in sync.
    pub(super) is_whole: bool,
    /// True if fewer than `min_in_sync` of its replicas take writes now. The replicas that a move adds do not count.
    pub(super) is_stopped: bool,
    pub(super) is_moving: bool,
    pub(super) is_placed_by_hand: bool,
    /// An offset store works on full volumes, too, and frees no room when it leaves.
    pub(super) is_offset_store: bool,
}

impl PlacedPartition {
    pub(super) fn volumes(&self) -> impl Iterator<Item = VolumeIndex> {
        self.replicas.iter().map(|replica| replica.volume)
    }

    /// Bytes that its replica on this volume frees when it leaves.
    pub(super) fn bytes_on(&self, volume: VolumeIndex) -> u64 {
        self.replicas.iter().find(|replica| replica.volume == volume).map_or(0, |replica| replica.bytes)
    }
}

/// The input of every decision about places.
#[derive(Clone, Debug)]
pub struct Layout {
    /// In order of their places.
    volumes: Vec<Volume>,
    /// In order of their ids.
    partitions: Vec<PlacedPartition>,
    pub(super) excluded: Vec<Excluded>,
    /// See [`Volume::load_with`].
    pub(super) nominal: u64,
}

impl Index<VolumeIndex> for Layout {
    type Output = Volume;

    fn index(&self, volume: VolumeIndex) -> &Volume {
        &self.volumes[volume.0]
    }
}

impl IndexMut<VolumeIndex> for Layout {
    fn index_mut(&mut self, volume: VolumeIndex) -> &mut Volume {
        &mut self.volumes[volume.0]
    }
}

impl Index<PartitionIndex> for Layout {
    type Output = PlacedPartition;

    fn index(&self, partition: PartitionIndex) -> &PlacedPartition {
        &self.partitions[partition.0]
    }
}

impl IndexMut<PartitionIndex> for Layout {
    fn index_mut(&mut self, partition: PartitionIndex) -> &mut PlacedPartition {
        &mut self.partitions[partition.0]
    }
}

impl Layout {
    /// Counts the bytes of a cluster.
    pub fn of(state: &ClusterState, facts: &Facts, sizes: &Sizes) -> Self {
        let reports = Reports::of(state, facts, sizes);
        let mut layout = Self {
            volumes: volumes(state, facts, &reports),
            partitions: Vec::new(),
            excluded: excluded(state, facts),
            nominal: 1,
        };
        let largest = layout.largest_usable();
        for (id, topic, partition) in state.partitions() {
            let size = size_of(&reports, id, topic, partition, largest);
            let placed = layout.place(state, &reports, id, topic, partition, size);
            layout.partitions.push(placed);
        }
        let sum = |of: fn(&Volume) -> u64| layout.volumes.iter().map(of).fold(0, u64::saturating_add);
        let average = sum(|volume| volume.bytes) / sum(|volume| volume.replicas).max(1);
        let least = sum(|volume| volume.usable) / sum(|_| EMPTY_REPLICAS_PER_VOLUME).max(1);
        layout.nominal = average.max(least).max(1);
        layout
    }

    /// Takes the room that the replicas will need for the records of the back-up which they lack.
    pub fn with_downloads(mut self, state: &ClusterState) -> Self {
        for (id, _, partition) in state.partitions().filter(|(_, topic, _)| !topic.config.remote_storage) {
            let bytes = partition.remote.as_ref().map_or(0, |copy| copy.bytes);
            for replica in self.partition(id).map(|placed| placed.replicas.clone()).unwrap_or_default() {
                let room = &mut self[replica.volume].room;
                *room = room.saturating_sub(bytes.saturating_sub(replica.bytes));
            }
        }
        self
    }

    /// The bytes that new replicas may take on all volumes together.
    pub fn room_bytes(&self) -> u64 {
        self.volumes
            .iter()
            .filter(|volume| volume.has_room(0))
            .map(|volume| volume.room)
            .fold(0, u64::saturating_add)
    }

    /// Counts a partition on its volumes.
    fn place(
        &mut self,
        state: &ClusterState,
        reports: &Reports<'_>,
        id: PartitionId,
        topic: &Topic,
        partition: &Partition,
        size: ReplicaSize,
    ) -> PlacedPartition {
        let moving = partition.reassignment.as_ref();
        let places = moving.map_or_else(|| partition.places(), |moving| moving.to.clone());
        let mut replicas = Vec::with_capacity(places.len());
        for place in &places {
            let Some(volume) = self.index_of(*place) else { continue };
            let reported = reports.bytes(id, *place);
            let bytes = reported.unwrap_or(size.bytes);
            if partition.is_arriving(*place) {
                self[volume].receive(size, reported.unwrap_or(0));
            } else {
                self[volume].receive(ReplicaSize { bytes, ..size }, bytes);
            }
            self[volume].leaders += u64::from(partition.leader_spu() == Some(place.0));
            replicas.push(PlacedReplica { volume, bytes });
        }
        // A move whose target is in trouble may never free anything.
        let is_open = |place: NodeVolume| {
            self.volume_at(place).is_some_and(|volume| volume.is_ready() || volume.has_room_under_pressure(0))
        };
        if moving.is_some() && partition.arriving().all(is_open) {
            for place in partition.logs().filter(|place| !places.contains(place)) {
                if let Some(volume) = self.index_of(place) {
                    let bytes = reports.bytes(id, place).unwrap_or(size.bytes);
                    self[volume].leaving = self[volume].leaving.saturating_add(bytes);
                }
            }
        }
        let min_in_sync = saturate::<usize>(topic.config.min_in_sync).max(1);
        let before = moving.map_or(&places, |moving| &moving.from);
        PlacedPartition {
            id,
            can_be_copied: self.has_readable_leader(partition)
                && in_sync_places(partition).any(|place| reports.bytes(id, place).is_some())
                && replicas.len() == places.len()
                && !reports.is_disputed(id),
            replicas,
            size,
            min_in_sync,
            leader: partition.leader_spu(),
            is_whole: partition.in_sync.len() == partition.replicas.len(),
            is_stopped: before.iter().filter(|(spu, volume)| state.takes_part(*spu, *volume)).count()
                < min_in_sync,
            is_moving: moving.is_some(),
            is_placed_by_hand: partition.is_placed_by_hand,
            is_offset_store: topic.config.offsets_area_bytes > 0,
        }
    }

    /// Lets the volumes at these places count as drained.
    pub(super) fn drain_where(&mut self, is_meant: impl Fn(NodeVolume) -> bool) {
        for volume in self.volumes.iter_mut().filter(|volume| is_meant(volume.place)) {
            volume.is_drained = true;
            volume.readiness = None;
        }
    }

    pub(super) fn has_readable_leader(&self, partition: &Partition) -> bool {
        let leader = partition.leader_spu().and_then(|spu| partition.replica(spu));
        let volume = leader.and_then(|leader| self.volume_at((leader.spu, leader.volume)));
        volume.is_some_and(|volume| volume.condition != Condition::Away)
    }

    pub(super) fn volumes(&self) -> &[Volume] {
        &self.volumes
    }

    pub(super) fn partitions(&self) -> &[PlacedPartition] {
        &self.partitions
    }

    pub(super) fn volume_indexes(&self) -> impl Iterator<Item = VolumeIndex> + use<> {
        (0..self.volumes.len()).map(VolumeIndex)
    }

    pub(super) fn partition_indexes(&self) -> impl Iterator<Item = PartitionIndex> + use<> {
        (0..self.partitions.len()).map(PartitionIndex)
    }

    pub(super) fn volumes_where(&self, is_meant: impl Fn(&Volume) -> bool) -> Vec<VolumeIndex> {
        self.volume_indexes().filter(|volume| is_meant(&self[*volume])).collect()
    }

    pub(super) fn per_volume<T: Clone>(&self, value: T) -> PerVolume<T> {
        PerVolume(vec![value; self.volumes.len()])
    }

    pub(super) fn index_of(&self, place: NodeVolume) -> Option<VolumeIndex> {
        self.volumes.binary_search_by_key(&place, |volume| volume.place).ok().map(VolumeIndex)
    }

    pub(super) fn volume_at(&self, place: NodeVolume) -> Option<&Volume> {
        Some(&self[self.index_of(place)?])
    }

    pub(super) fn partition(&self, id: PartitionId) -> Option<&PlacedPartition> {
        self.partitions.get(self.partitions.binary_search_by_key(&id, |partition| partition.id).ok()?)
    }

    /// The size of a new replica of this partition.
    pub(super) fn size_of(&self, id: PartitionId) -> ReplicaSize {
        self.partition(id).map(|partition| partition.size).unwrap_or_default()
    }

    /// The size of a new partition of this topic.
    pub(super) fn size_of_new(&self, config: &v1::TopicConfig) -> ReplicaSize {
        ReplicaSize {
            expected: size_limit(config, self.largest_usable()).unwrap_or(0),
            ..ReplicaSize::default()
        }
    }

    fn largest_usable(&self) -> u64 {
        self.volumes.iter().map(|volume| volume.usable).max().unwrap_or(0)
    }
}

fn volumes(state: &ClusterState, facts: &Facts, reports: &Reports<'_>) -> Vec<Volume> {
    let mut stored = BTreeMap::<NodeVolume, Stored>::new();
    for (id, topic, partition) in state.partitions() {
        for place in partition.logs() {
            let sum = stored.entry(place).or_default();
            sum.bytes = sum.bytes.saturating_add(reports.bytes(id, place).unwrap_or(0));
            if is_trimmed(&topic.acting_config()) {
                sum.trimmable = sum.trimmable.saturating_add(reports.freeable(id, place));
            } else if topic.config.remote_storage {
                sum.evictable = sum.evictable.saturating_add(reports.freeable(id, place));
            }
        }
    }
    let mut racks = BTreeMap::new();
    let mut volumes = Vec::new();
    for (spu, node) in state.spus() {
        let next = racks.len();
        let rack = *racks.entry((node.rack.as_str(), node.rack.is_empty().then_some(*spu))).or_insert(next);
        for place in node.volumes.keys().map(|id| (*spu, *id)) {
            volumes.push(Volume::of(state, facts, place, rack, stored.remove(&place).unwrap_or_default()));
        }
    }
    volumes
}

fn is_trimmed(config: &v1::TopicConfig) -> bool {
    matches!(config.on_pressure(), v1::OnPressure::Trim | v1::OnPressure::TrimPastGroups)
}

fn in_sync_places(partition: &Partition) -> impl Iterator<Item = NodeVolume> {
    let in_sync = partition.replicas.iter().filter(|replica| partition.in_sync.contains(&replica.spu));
    in_sync.map(|replica| (replica.spu, replica.volume))
}

/// The size of a new replica, from the reports about those that are in sync.
fn size_of(
    reports: &Reports<'_>,
    id: PartitionId,
    topic: &Topic,
    partition: &Partition,
    largest: u64,
) -> ReplicaSize {
    let sized = in_sync_places(partition)
        .filter_map(|place| Some((reports.bytes(id, place)?, reports.freeable(id, place))));
    let (bytes, freeable) = sized.max().unwrap_or_default();
    let bytes = bytes.max(topic.config.offsets_area_bytes);
    // After a move, the source still reports the growth of the replica that has left. The lowest figure is the truest.
    let growth = in_sync_places(partition).filter_map(|place| reports.growth(id, place)).min();
    let grown = bytes.saturating_add(growth.unwrap_or(0)).min(BYTES_MAX);
    let config = topic.acting_config();
    let expected = size_limit(&config, largest).map_or(grown, |limit| limit.max(bytes));
    let evictable = if config.remote_storage && !is_trimmed(&config) { freeable } else { 0 };
    ReplicaSize { bytes, freeable, expected: expected.saturating_sub(evictable) }
}

/// The most that one partition keeps on a disk. A limit beyond the `largest` volume tells nothing about its size.
fn size_limit(config: &v1::TopicConfig, largest: u64) -> Option<u64> {
    let of_topic = config.retention_topic_bytes.div_ceil(config.partitions.max(1).into());
    let local = if config.remote_storage { config.local_retention_bytes } else { 0 };
    [config.retention_bytes, of_topic, local].into_iter().filter(|limit| (1..=largest).contains(limit)).min()
}

/// Committed numbers of replicas and leaderships of each volume that has any.
pub fn load(state: &ClusterState) -> BTreeMap<NodeVolume, (u32, u32)> {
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

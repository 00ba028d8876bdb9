//! A cluster that counts bytes and stores none, in which the decisions of a planner are carried out.
//!
//! Tests of other crates use it, too. The caller plays the producers and the nodes: it changes the sizes of
//! partitions and the facts of disks, and then calls [`World::review_after`], [`World::catch_up`] and [`World::trim`].
//!
//! Volumes have numbers. Volume 1 is the first one of node 1, and volume 101 its second one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::v1::{self, DiskLevel, VolumeState, entry::Change};
use plimsoll_storage::space::marks::{Mark, MarkSettings};

use super::{
    Decisions, Facts, Layout, Move, NoPlacement, NodeVolume, Planner, PlannerSettings, Sight, Sizes,
};
use crate::cluster::{ClusterState, Outcome, Partition, RULES_VERSION, Topic, assignments, with_defaults};
use crate::session::SessionSettings;

/// The checkpoint of an offset store is about this much smaller than its first area.
const AREAS_PER_CHECKPOINT: u64 = 128;

/// The layout of a cluster whose nodes report no sizes.
#[cfg(test)]
pub(crate) fn layout(cluster: &crate::cluster::testing::Cluster, facts: &Facts) -> Layout {
    Layout::of(&cluster.state, facts, &Sizes::default())
}

/// The place of the volume with this number.
pub fn place(volume: u32) -> NodeVolume {
    (SpuId(volume % 100), VolumeId([u8::try_from(volume).expect("volumes have numbers up to 255"); 16]))
}

/// The number of the volume at this place.
pub fn number((_, VolumeId(id)): NodeVolume) -> u32 {
    id[0].into()
}

/// One volume, with the facts that its node would find out.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// Its size in bytes.
    pub capacity: u64,
    /// Bytes of other programs.
    pub foreign: u64,
    /// Disks with the same name share their free space. Empty for a filesystem of its own.
    pub filesystem: String,
    /// The topics that it refuses because of their growth.
    pub runaways: BTreeSet<TopicId>,
    /// For each topic, the bytes that its replicas here gain in the next hour.
    pub growth: BTreeMap<TopicId, u64>,
    /// Replaces the level that follows from the free space.
    pub level: Option<DiskLevel>,
    /// Replaces the reported free space.
    pub free_bytes: Option<u64>,
}

impl Disk {
    /// The free bytes below which the level reclaim begins.
    pub fn reclaim_mark(&self) -> u64 {
        self.bytes_of(MarkSettings::default().reclaim)
    }

    /// The free bytes below which the level throttle begins.
    pub fn throttle_mark(&self) -> u64 {
        self.bytes_of(MarkSettings::default().throttle)
    }

    /// The free bytes below which the level read-only begins.
    pub fn read_only_mark(&self) -> u64 {
        self.bytes_of(MarkSettings::default().read_only)
    }

    /// The free bytes at which the level reclaim ends.
    pub fn floor(&self) -> u64 {
        self.reclaim_mark() + self.bytes_of(MarkSettings::default().exit)
    }

    fn bytes_of(&self, mark: Mark) -> u64 {
        (self.capacity * mark.percent / 100).min(mark.bytes_max)
    }
}

/// The cluster state, and the entries that tests apply to it.
#[derive(Debug)]
pub struct Metadata {
    /// The applied state.
    pub state: ClusterState,
    index: u64,
    now: Duration,
}

impl Metadata {
    fn new() -> Self {
        let mut metadata = Self { state: ClusterState::empty(), index: 0, now: Duration::ZERO };
        let bootstrap = v1::BootstrapCluster { cluster_id: vec![7; 16].into(), ..Default::default() };
        metadata.done(Change::Bootstrap(bootstrap));
        metadata
    }

    /// Applies an entry.
    ///
    /// # Panics
    /// If it has no effect.
    pub fn done(&mut self, change: Change) {
        if let Outcome::NoOp(mismatch) = self.apply(change.clone()) {
            panic!("{mismatch}: {change:?}");
        }
    }

    /// Declares an online node dead. [`World::start`] brings it back.
    pub fn offline(&mut self, spu: u32) {
        self.done(self.spu_state(spu, v1::SpuState::Online, v1::SpuState::Offline));
    }

    /// The entry that changes the state of a node.
    pub fn spu_state(&self, spu_id: u32, expected: v1::SpuState, wanted: v1::SpuState) -> Change {
        Change::SetSpuState(v1::SetSpuState {
            spu_id,
            incarnation: self.incarnation(SpuId(spu_id)),
            expected: expected.into(),
            wanted: wanted.into(),
            reason: "test".to_owned(),
        })
    }

    /// The entry that changes the duty of a node.
    pub fn duty(&self, spu_id: u32, expected: v1::SpuDuty, wanted: v1::SpuDuty) -> Change {
        Change::SetSpuDuty(v1::SetSpuDuty {
            spu_id,
            incarnation: self.incarnation(SpuId(spu_id)),
            expected: expected.into(),
            wanted: wanted.into(),
            ..Default::default()
        })
    }

    /// The entry that changes the state of a volume.
    pub fn volume_state(&self, volume: u32, expected: VolumeState, wanted: VolumeState) -> Change {
        let (spu, id) = place(volume);
        Change::SetVolumeState(v1::SetVolumeState {
            spu_id: spu.0,
            volume_id: id.to_bytes(),
            incarnation: self.incarnation(spu),
            expected: expected.into(),
            wanted: wanted.into(),
            reason: "bytes".to_owned(),
        })
    }

    fn apply(&mut self, change: Change) -> Outcome {
        self.index += 1;
        let time_ms = self.date_ms();
        let entry = v1::Entry { rules: RULES_VERSION, time_ms, change: Some(change), ..Default::default() };
        self.state.apply(self.index, &entry).outcome
    }

    fn date_ms(&self) -> u64 {
        self.now.as_secs() * 1000
    }

    fn incarnation(&self, spu: SpuId) -> u64 {
        self.state.spus().incarnation(spu).unwrap_or_default().0
    }

    fn partition(&self, id: PartitionId) -> &Partition {
        self.state.partition(id).expect("the partition exists")
    }
}

/// Nodes, their disks, the sizes of partitions, and one planner.
#[derive(Debug)]
pub struct World {
    /// The cluster state.
    pub cluster: Metadata,
    /// By the numbers of their volumes.
    pub disks: BTreeMap<u32, Disk>,
    /// The size of each replica of a partition. A replica that still arrives has none.
    pub bytes: BTreeMap<PartitionId, u64>,
    /// The part of that size that pressure may trim or evict.
    pub freeable: BTreeMap<PartitionId, u64>,
    /// Moves to these volumes copy nothing.
    pub slow: BTreeSet<u32>,
    /// See [`Sight::is_held`].
    pub is_held: bool,
    /// All moves that have begun.
    pub started: Vec<Move>,
    /// The reasons of all cancellations.
    pub cancelled: Vec<String>,
    planner: Planner,
    sizes: Sizes,
}

/// Building a cluster.
impl World {
    /// Nodes without racks, with one volume each.
    pub fn of(capacities: &[u64]) -> Self {
        let mut world = Self {
            cluster: Metadata::new(),
            disks: BTreeMap::new(),
            bytes: BTreeMap::new(),
            freeable: BTreeMap::new(),
            slow: BTreeSet::new(),
            is_held: false,
            started: Vec::new(),
            cancelled: Vec::new(),
            planner: Planner::new(SessionSettings::default().moves),
            sizes: Sizes::default(),
        };
        (1..).zip(capacities).for_each(|(volume, capacity)| world.add(volume, *capacity, ""));
        world
    }

    /// Nodes of 1,000 bytes. Each letter is the rack of one.
    pub fn in_racks(racks: &str) -> Self {
        let mut world = Self::of(&[]);
        (1..).zip(racks.chars()).for_each(|(volume, rack)| world.add(volume, 1000, &rack.to_string()));
        world
    }

    /// Replaces the planner, as the election of another controller does. `change` gets the default settings.
    pub fn set(&mut self, change: impl FnOnce(&mut PlannerSettings)) {
        let mut settings = SessionSettings::default().moves;
        change(&mut settings);
        self.planner = Planner::new(settings);
    }

    /// Starts a node, or restarts it with another volume.
    pub fn add(&mut self, volume: u32, capacity: u64, rack: &str) {
        self.disks.insert(volume, Disk { capacity, ..Disk::default() });
        self.start(volume % 100, rack);
    }

    /// Starts or restarts a node with the volumes that it has.
    pub fn start(&mut self, spu_id: u32, rack: &str) {
        let declared = |volume: &u32| v1::VolumeDeclared {
            volume_id: place(*volume).1.to_bytes(),
            path: format!("/d{volume}"),
        };
        self.cluster.done(Change::RegisterSpu(v1::RegisterSpu {
            spu_id,
            address: format!("node{spu_id}:9000"),
            rack: rack.to_owned(),
            volumes: self.disks.keys().filter(|volume| *volume % 100 == spu_id).map(declared).collect(),
            start_nonce: self.cluster.index.to_be_bytes().to_vec().into(),
            feature_level_max: FeatureLevel::NEWEST.to_wire(),
            ..Default::default()
        }));
        self.cluster.done(self.cluster.spu_state(spu_id, v1::SpuState::Joining, v1::SpuState::Online));
    }

    /// Creates a topic whose partitions are on these volumes. Each has `bytes`.
    pub fn topic(&mut self, partitions: &[&[u32]], bytes: u64) -> TopicId {
        self.topic_with(partitions, bytes, |_| {})
    }

    /// Like [`Self::topic`]. `change` may edit the entry first.
    pub fn topic_with(
        &mut self,
        partitions: &[&[u32]],
        bytes: u64,
        change: impl FnOnce(&mut v1::CreateTopicEntry),
    ) -> TopicId {
        let replicas = count(partitions[0].len());
        let min_in_sync = if replicas > 2 { 2 } else { 1 };
        let config = v1::TopicConfig {
            partitions: count(partitions.len()),
            replicas,
            min_in_sync,
            ..Default::default()
        };
        let placement = |volumes: &&[u32]| v1::PartitionPlacement {
            replicas: assignments(&volumes.iter().copied().map(place).collect::<Vec<_>>()),
            is_by_hand: false,
        };
        let mut entry = v1::CreateTopicEntry {
            config: Some(with_defaults(config, 3).expect("the settings are valid")),
            partitions: partitions.iter().map(placement).collect(),
            ..Default::default()
        };
        change(&mut entry);
        self.create(entry, bytes)
    }

    /// Creates an empty topic where the planner places it.
    ///
    /// # Errors
    /// [`NoPlacement`] if there are too few nodes.
    pub fn placed_topic(&mut self, config: v1::TopicConfig) -> Result<TopicId, NoPlacement> {
        let nodes = count(self.cluster.state.spus().len());
        let config = with_defaults(config, nodes).expect("the settings are valid");
        let partitions = super::assign(self.layout(), &config, config.partitions)?;
        Ok(self.create(v1::CreateTopicEntry { config: Some(config), partitions, ..Default::default() }, 0))
    }

    fn create(&mut self, entry: v1::CreateTopicEntry, bytes: u64) -> TopicId {
        let topic_id = TopicId(u128::from(self.cluster.index).to_be_bytes());
        let ids = (0..count(entry.partitions.len())).map(|index| PartitionId { topic_id, index });
        self.bytes.extend(ids.map(|id| (id, bytes)));
        let name = format!("t{}", self.cluster.index);
        self.cluster.done(Change::CreateTopic(v1::CreateTopicEntry {
            topic_id: topic_id.to_bytes(),
            name,
            ..entry
        }));
        topic_id
    }

    /// The disk of a volume.
    pub fn disk(&mut self, volume: u32) -> &mut Disk {
        self.disks.get_mut(&volume).expect("the volume exists")
    }

    /// Another program takes all free space of a volume.
    pub fn fill(&mut self, volume: u32) {
        self.disk(volume).foreign += self.free(volume);
    }
}

/// Looking at it.
impl World {
    /// The time since its start.
    pub fn now(&self) -> Duration {
        self.cluster.now
    }

    /// The logs on a volume, with their sizes.
    pub fn logs(&self, volume: u32) -> impl Iterator<Item = (PartitionId, u64)> {
        let here = place(volume);
        let partitions = self.cluster.state.partitions();
        partitions.filter(move |(.., partition)| partition.is_on(here.0) && partition.has_log_at(here)).map(
            move |(id, _, partition)| {
                let is_arriving = partition.arriving().any(|target| target == here);
                (id, if is_arriving { 0 } else { self.bytes[&id] })
            },
        )
    }

    /// Bytes of all logs and other files on the filesystem of a volume. They may exceed its capacity.
    pub fn used(&self, volume: u32) -> u64 {
        let filesystem = &self.disks[&volume].filesystem;
        let sharing = self.disks.iter().filter(|(other, disk)| {
            **other == volume || (!filesystem.is_empty() && disk.filesystem == *filesystem)
        });
        let of_logs =
            |volume: u32| self.logs(volume).map(|(id, bytes)| bytes + self.unreported(id)).sum::<u64>();
        sharing.map(|(other, disk)| disk.foreign + of_logs(*other)).sum()
    }

    /// An offset store takes its whole area and a checkpoint, whatever size it reports.
    fn unreported(&self, id: PartitionId) -> u64 {
        let area = self.cluster.state.topic(id.topic_id).map_or(0, |topic| topic.config.offsets_area_bytes);
        area + area.div_ceil(AREAS_PER_CHECKPOINT)
    }

    /// Free bytes of a volume.
    pub fn free(&self, volume: u32) -> u64 {
        self.disks[&volume].capacity.saturating_sub(self.used(volume))
    }

    /// Bytes that pressure may free on a volume.
    pub fn freeable_on(&self, volume: u32) -> u64 {
        self.logs(volume).map(|(id, bytes)| self.freeable_of(id).min(bytes)).sum()
    }

    fn freeable_of(&self, id: PartitionId) -> u64 {
        self.freeable.get(&id).copied().unwrap_or(0)
    }

    /// The volumes of each partition.
    pub fn places(&self) -> Vec<Vec<u32>> {
        let partitions = self.cluster.state.partitions();
        partitions.map(|(.., partition)| partition.places().into_iter().map(number).collect()).collect()
    }

    /// Number of replicas on a volume.
    pub fn replicas_on(&self, volume: u32) -> usize {
        self.places().iter().filter(|volumes| volumes.contains(&volume)).count()
    }

    /// Number of partitions with too few replicas that can be written.
    pub fn stopped(&self) -> usize {
        let state = &self.cluster.state;
        let is_stopped = |(_, topic, partition): &(_, &Topic, &Partition)| {
            let writable =
                partition.places().into_iter().filter(|(spu, volume)| state.takes_part(*spu, *volume));
            count(writable.count()) < topic.config.min_in_sync
        };
        state.partitions().filter(is_stopped).count()
    }

    /// The present sizes of the partitions of all moves that have begun.
    pub fn moved_bytes(&self) -> u64 {
        self.started.iter().map(|moved| self.bytes[&moved.partition]).sum()
    }

    /// The reports of the live nodes. Their volumes have the default marks.
    pub fn facts(&self) -> Facts {
        self.live_volumes().into_iter().map(|volume| (place(volume), self.facts_of(volume))).collect()
    }

    fn live_volumes(&self) -> Vec<u32> {
        let is_live = |volume: &u32| self.cluster.state.spus().state(place(*volume).0).is_live();
        self.disks.keys().copied().filter(is_live).collect()
    }

    fn facts_of(&self, volume: u32) -> v1::VolumeFacts {
        let disk = &self.disks[&volume];
        let free_bytes = disk.free_bytes.unwrap_or_else(|| self.free(volume));
        let read_only_exit_bytes =
            disk.read_only_mark() + (disk.throttle_mark() - disk.read_only_mark()) / 16;
        let was_full = self.state_of(volume) == VolumeState::WriteOffline;
        let level = match free_bytes {
            free if free < disk.read_only_mark() || (was_full && free < read_only_exit_bytes) => {
                DiskLevel::ReadOnly
            }
            free if free < disk.throttle_mark() => DiskLevel::Throttle,
            free if free < disk.floor() => DiskLevel::Reclaim,
            _ => DiskLevel::Normal,
        };
        let runaway = |topic: &TopicId| v1::RunawayTopic { topic_id: topic.to_bytes(), ..Default::default() };
        let growth = |(topic, bytes): (&TopicId, &u64)| v1::TopicGrowth {
            topic_id: topic.to_bytes(),
            bytes_in_hour: *bytes,
        };
        v1::VolumeFacts {
            level: disk.level.unwrap_or(level).into(),
            capacity_bytes: disk.capacity,
            free_bytes,
            reclaim_enter_bytes: disk.reclaim_mark(),
            reclaim_exit_bytes: disk.floor(),
            throttle_enter_bytes: disk.throttle_mark(),
            read_only_enter_bytes: disk.read_only_mark(),
            read_only_exit_bytes,
            filesystem: disk.filesystem.clone(),
            freeable_bytes: self.freeable_on(volume),
            runaways: disk.runaways.iter().map(runaway).collect(),
            growth: disk.growth.iter().map(growth).collect(),
            ..Default::default()
        }
    }

    fn state_of(&self, volume: u32) -> VolumeState {
        let (spu, id) = place(volume);
        self.cluster.state.spus().volume(spu, id).expect("the volume is registered").state.to_wire()
    }
}

/// Letting it work.
impl World {
    /// The nodes report, and the states of their volumes follow.
    pub fn layout(&mut self) -> Layout {
        let facts = self.report();
        Layout::of(&self.cluster.state, &facts, &self.sizes)
    }

    fn report(&mut self) -> Facts {
        let facts = self.facts();
        for volume in self.live_volumes() {
            let expected = self.state_of(volume);
            let is_full = facts[&place(volume)].level() == DiskLevel::ReadOnly;
            let wanted = if is_full { VolumeState::WriteOffline } else { VolumeState::Writable };
            if expected != wanted && expected != VolumeState::Failed {
                self.cluster.done(self.cluster.volume_state(volume, expected, wanted));
            }
            let (spu, volume_id) = place(volume);
            let reports = self.logs(volume).map(|(id, bytes)| v1::ReplicaReport {
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                volume_id: volume_id.to_bytes(),
                bytes,
                freeable_bytes: self.freeable_of(id).min(bytes),
                ..Default::default()
            });
            let reports: Vec<_> = reports.collect();
            self.sizes.hear(&self.cluster.state, spu, &reports, self.cluster.now);
        }
        facts
    }

    /// Lets time pass, then carries out the decisions of one review. The moves stay running.
    pub fn review_after(&mut self, seconds: u64) -> Decisions {
        self.cluster.now += Duration::from_secs(seconds);
        let facts = self.report();
        let decisions = self.planner.review(&Sight {
            state: &self.cluster.state,
            facts: &facts,
            sizes: &self.sizes,
            now: self.cluster.now,
            date_ms: self.cluster.date_ms(),
            is_held: self.is_held,
        });
        for (id, reason) in &decisions.cancel {
            self.cluster.done(Change::CancelReassignment(v1::CancelReassignment {
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                partition_epoch: self.cluster.partition(*id).partition_epoch.0,
                reason: reason.clone(),
            }));
            self.cancelled.push(reason.clone());
        }
        decisions.start.iter().for_each(|planned| self.begin(planned));
        decisions
    }

    /// Begins a move.
    pub fn begin(&mut self, planned: &Move) {
        self.cluster.done(Change::StartReassignment(v1::StartReassignment {
            topic_id: planned.partition.topic_id.to_bytes(),
            partition: planned.partition.index,
            partition_epoch: self.cluster.partition(planned.partition).partition_epoch.0,
            to: assignments(&planned.to),
            cause: planned.cause.to_wire().into(),
        }));
        self.started.push(planned.clone());
    }

    /// All replicas that can be written get in sync, and the moves finish.
    ///
    /// # Panics
    /// If that lowers the size of an in-sync set.
    pub fn catch_up(&mut self) {
        let lags = |partition: &Partition| {
            partition.reassignment.is_some() || partition.in_sync.len() < partition.replicas.len()
        };
        let partitions = self.cluster.state.partitions();
        let lagging: Vec<_> =
            partitions.filter(|(.., partition)| lags(partition)).map(|(id, ..)| id).collect();
        for id in lagging {
            let before = self.cluster.partition(id);
            let had = before.in_sync.len().min(before.replicas.len());
            let Some(in_sync) = self.widest_in_sync_set(id) else { continue };
            self.cluster.apply(Change::SetInSync(in_sync));
            self.cluster.apply(Change::FinishReassignment(v1::FinishReassignment {
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                partition_epoch: self.cluster.partition(id).partition_epoch.0,
            }));
            let after = self.cluster.partition(id);
            assert!(after.in_sync.len() >= had.min(after.replicas.len()), "{after:?} had {had} in sync");
        }
    }

    /// `None` if the partition has no leader.
    fn widest_in_sync_set(&self, id: PartitionId) -> Option<v1::SetInSync> {
        let partition = self.cluster.partition(id);
        let (leader, run) = partition.leader?;
        let joins = |log: &NodeVolume| {
            self.cluster.state.takes_part(log.0, log.1) && !self.slow.contains(&number(*log))
        };
        let joining = partition.logs().filter(joins).map(|(spu, volume)| {
            (if partition.future_volume(spu) == Some(volume) { spu.twin() } else { spu }, spu)
        });
        let members: BTreeMap<_, _> =
            partition.in_sync.iter().map(|spu| (*spu, *spu)).chain(joining).collect();
        let member = |(member, spu): (SpuId, SpuId)| v1::InSyncMember {
            spu_id: member.0,
            incarnation: self.cluster.incarnation(spu),
        };
        Some(v1::SetInSync {
            topic_id: id.topic_id.to_bytes(),
            partition: id.index,
            partition_epoch: partition.partition_epoch.0,
            leader: leader.0,
            leader_incarnation: run.0,
            leader_epoch: partition.leader_epoch.0,
            in_sync: members.into_iter().map(member).collect(),
            ..Default::default()
        })
    }

    /// Each live volume below its reclaim mark frees room up to its floor, evenly from its partitions. They shrink on all
    /// their replicas. Returns the bytes that one copy has lost.
    pub fn trim(&mut self) -> u64 {
        let mut trimmed = 0;
        for volume in self.live_volumes() {
            let disk = &self.disks[&volume];
            if self.free(volume) >= disk.reclaim_mark() {
                continue;
            }
            let mut wanted = self.used(volume) + disk.floor() - disk.capacity;
            let mut logs: Vec<_> =
                self.logs(volume).map(|(id, bytes)| (self.freeable_of(id).min(bytes), id)).collect();
            logs.sort_unstable();
            // The small logs keep all that they have. The others share the rest in equal parts.
            let mut kept = logs.iter().map(|(freeable, _)| freeable).sum::<u64>().saturating_sub(wanted);
            for (left, (freeable, id)) in (1..=count(logs.len())).rev().zip(logs) {
                let share = freeable.min(kept / u64::from(left));
                let lost = (freeable - share).min(wanted);
                kept -= share;
                wanted -= lost;
                trimmed += lost;
                self.bytes.entry(id).and_modify(|bytes| *bytes -= lost);
                self.freeable.entry(id).and_modify(|bytes| *bytes -= lost);
            }
        }
        trimmed
    }

    /// Reviews, catches up and trims until nothing has moved for two hours. Returns the trimmed bytes.
    ///
    /// # Panics
    /// If the moves do not end, or if one takes its target below the floor for good.
    pub fn settle(&mut self) -> u64 {
        let started_max = self.started.len() + 300;
        let mut trimmed = 0;
        let mut idle = 0;
        while idle < 8 {
            let started = self.review_after(if idle < 3 { 61 } else { 1500 }).start;
            self.catch_up();
            for moved in &started {
                for target in moved.to.iter().filter(|to| !moved.from.contains(to)).map(|to| number(*to)) {
                    let disk = &self.disks[&target];
                    let held = self.used(target) - self.freeable_on(target);
                    assert!(held + disk.floor() <= disk.capacity + 1, "{started:?} leave {held} on {disk:?}");
                }
            }
            trimmed += self.trim();
            idle = if started.is_empty() { idle + 1 } else { 0 };
            assert!(self.started.len() < started_max, "the moves do not end: {:?}", self.started.last());
        }
        trimmed
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).expect("a test has few of them")
}

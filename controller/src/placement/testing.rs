//! A cluster with bytes on its volumes, in which the decisions of a planner are carried out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::v1::{self, DiskLevel, VolumeState, entry::Change};

use super::{Decisions, Facts, Layout, Move, Place, Planner, PlannerSettings, Sight, Sizes};
use crate::cluster::testing::{Cluster, registration, topic};
use crate::cluster::{Partition, assignments};
use crate::session::SessionSettings;

/// The layout of a cluster whose nodes report no sizes.
pub(crate) fn layout(cluster: &Cluster, facts: &Facts) -> Layout {
    Layout::of(&cluster.state, facts, &Sizes::default())
}

/// Volume 1 is the first one of node 1, and volume 101 its second one.
pub(crate) fn place(volume: u32) -> Place {
    (SpuId(volume % 100), crate::cluster::testing::volume(volume))
}

pub(crate) fn number((_, VolumeId(id)): Place) -> u32 {
    id[0].into()
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Disk {
    pub(crate) capacity: u64,
    /// Bytes of other programs.
    pub(crate) foreign: u64,
}

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) disks: BTreeMap<u32, Disk>,
    pub(crate) bytes: BTreeMap<PartitionId, u64>,
    /// Moves to these volumes copy nothing.
    pub(crate) slow: BTreeSet<u32>,
    pub(crate) is_held: bool,
    /// All moves that have begun, and the reasons of all cancellations.
    pub(crate) started: Vec<Move>,
    pub(crate) cancelled: Vec<String>,
    planner: Planner,
    sizes: Sizes,
    now: Duration,
}

impl World {
    /// Nodes without racks, with one volume each.
    pub(crate) fn of(capacities: &[u64]) -> Self {
        let mut world = Self {
            cluster: Cluster::of(0),
            disks: BTreeMap::new(),
            bytes: BTreeMap::new(),
            slow: BTreeSet::new(),
            is_held: false,
            started: Vec::new(),
            cancelled: Vec::new(),
            planner: Planner::new(SessionSettings::default().moves),
            sizes: Sizes::default(),
            now: Duration::ZERO,
        };
        (1..).zip(capacities).for_each(|(volume, capacity)| world.add(volume, *capacity, ""));
        world
    }

    /// Nodes of 1,000 bytes. Each letter is the rack of one.
    pub(crate) fn in_racks(racks: &str) -> Self {
        let mut world = Self::of(&[]);
        (1..).zip(racks.chars()).for_each(|(volume, rack)| world.add(volume, 1000, &rack.to_string()));
        world
    }

    pub(crate) fn set(&mut self, change: impl FnOnce(&mut PlannerSettings)) {
        let mut settings = SessionSettings::default().moves;
        change(&mut settings);
        self.planner = Planner::new(settings);
    }

    /// Starts a node, or restarts it with another volume.
    pub(crate) fn add(&mut self, volume: u32, capacity: u64, rack: &str) {
        self.disks.insert(volume, Disk { capacity, foreign: 0 });
        self.start(volume % 100, rack);
    }

    pub(crate) fn start(&mut self, spu: u32, rack: &str) {
        let own = self.disks.keys().filter(|volume| *volume % 100 == spu);
        let volumes = own
            .map(|it| v1::VolumeDeclared { volume_id: place(*it).1.to_bytes(), path: format!("/d{it}") })
            .collect();
        let start_nonce = self.cluster.index.to_be_bytes().to_vec().into();
        self.cluster.done(Change::RegisterSpu(v1::RegisterSpu {
            rack: rack.to_owned(),
            volumes,
            start_nonce,
            ..registration(spu, 0)
        }));
        self.cluster.done(self.cluster.spu_state(spu, v1::SpuState::Joining, v1::SpuState::Online));
    }

    /// Creates a topic whose partitions are on these first volumes. Each has `bytes`.
    pub(crate) fn topic(&mut self, partitions: &[&[u32]], bytes: u64) -> TopicId {
        self.topic_with(partitions, bytes, |_| {})
    }

    pub(crate) fn topic_with(
        &mut self,
        partitions: &[&[u32]],
        bytes: u64,
        change: impl FnOnce(&mut v1::CreateTopicEntry),
    ) -> TopicId {
        let topic_id = TopicId(u128::from(self.cluster.index).to_be_bytes());
        let min_in_sync = if partitions[0].len() > 2 { 2 } else { 1 };
        let Change::CreateTopic(mut entry) =
            topic(&format!("t{}", self.cluster.index), topic_id, partitions, min_in_sync)
        else {
            panic!("a topic")
        };
        change(&mut entry);
        self.bytes
            .extend((0..).zip(&entry.partitions).map(|(index, _)| (PartitionId { topic_id, index }, bytes)));
        self.cluster.done(Change::CreateTopic(entry));
        topic_id
    }

    pub(crate) fn fill(&mut self, volume: u32) {
        let free = self.free(volume);
        self.disks.entry(volume).and_modify(|disk| disk.foreign += free);
    }

    pub(crate) fn free(&self, volume: u32) -> u64 {
        let logs = self
            .cluster
            .state
            .partitions()
            .map(|(id, _, partition)| self.stored(id, partition, place(volume)));
        self.disks[&volume].capacity.saturating_sub(self.disks[&volume].foreign + logs.sum::<u64>())
    }

    fn stored(&self, id: PartitionId, partition: &Partition, place: Place) -> u64 {
        let is_there = partition.has_log_at(place) && partition.arriving().all(|target| target != place);
        if is_there { self.bytes[&id] } else { 0 }
    }

    /// The volumes of each partition.
    pub(crate) fn places(&self) -> Vec<Vec<u32>> {
        self.cluster
            .state
            .partitions()
            .map(|(_, _, partition)| partition.places().into_iter().map(number).collect())
            .collect()
    }

    pub(crate) fn replicas_on(&self, volume: u32) -> usize {
        self.places().iter().filter(|volumes| volumes.contains(&volume)).count()
    }

    /// Number of partitions with too few replicas that can be written.
    pub(crate) fn stopped(&self) -> usize {
        let state = &self.cluster.state;
        let is_stopped = |(_, topic, partition): &(_, &crate::cluster::Topic, &Partition)| {
            let writable =
                partition.places().into_iter().filter(|(spu, volume)| state.takes_part(*spu, *volume));
            u32::try_from(writable.count()).unwrap() < topic.config.min_in_sync
        };
        state.partitions().filter(is_stopped).count()
    }

    pub(crate) fn moved_bytes(&self) -> u64 {
        self.started.iter().map(|moved| self.bytes[&moved.partition]).sum()
    }

    /// Reports with the default marks, of the live nodes.
    pub(crate) fn facts(&self) -> Facts {
        let live =
            self.disks.iter().filter(|(volume, _)| self.cluster.state.spu_state(place(**volume).0).is_live());
        let facts = live.map(|(volume, disk)| {
            let (free_bytes, percent, (spu, id)) =
                (self.free(*volume), |percent: u64| disk.capacity * percent / 100, place(*volume));
            let was_full = self
                .cluster
                .state
                .volume(spu, id)
                .is_some_and(|it| it.state.to_wire() == VolumeState::WriteOffline);
            let level = match free_bytes {
                free if free < percent(5) || (was_full && free < percent(10)) => DiskLevel::ReadOnly,
                free if free < percent(10) => DiskLevel::Throttle,
                free if free < percent(20) => DiskLevel::Reclaim,
                _ => DiskLevel::Normal,
            };
            let facts = v1::VolumeFacts {
                level: level.into(),
                free_bytes,
                reclaim_enter_bytes: percent(15),
                read_only_enter_bytes: percent(5),
                read_only_exit_bytes: percent(10),
                ..Default::default()
            };
            ((spu, id), facts)
        });
        facts.collect()
    }

    /// The nodes report, and the states of their volumes follow.
    pub(crate) fn layout(&mut self) -> Layout {
        for ((spu, volume), facts) in self.facts() {
            let expected = self.cluster.state.volume(spu, volume).unwrap().state.to_wire();
            let wanted = if facts.level() == DiskLevel::ReadOnly {
                VolumeState::WriteOffline
            } else {
                VolumeState::Writable
            };
            if expected != wanted && expected != VolumeState::Failed {
                let Change::SetVolumeState(change) = self.cluster.volume_state(spu.0, expected, wanted)
                else {
                    panic!("a state")
                };
                self.cluster.done(Change::SetVolumeState(v1::SetVolumeState {
                    volume_id: volume.to_bytes(),
                    ..change
                }));
            }
            let held = self
                .cluster
                .state
                .partitions()
                .filter(|(_, _, partition)| partition.has_log_at((spu, volume)));
            let reports = held.map(|(id, _, partition)| v1::ReplicaReport {
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                volume_id: volume.to_bytes(),
                bytes: self.stored(id, partition, (spu, volume)),
                ..Default::default()
            });
            let reports: Vec<_> = reports.collect();
            self.sizes.hear(&self.cluster.state, spu, &reports, self.now);
        }
        Layout::of(&self.cluster.state, &self.facts(), &self.sizes)
    }

    /// Lets time pass, then carries out the decisions of one review. The moves stay running.
    pub(crate) fn review_after(&mut self, seconds: u64) -> Decisions {
        self.now += Duration::from_secs(seconds);
        self.layout();
        let (state, facts, date_ms) = (&self.cluster.state, self.facts(), self.now.as_secs() * 1000);
        let decisions = self.planner.review(&Sight {
            state,
            facts: &facts,
            sizes: &self.sizes,
            now: self.now,
            date_ms,
            is_held: self.is_held,
        });
        for (id, reason) in &decisions.cancel {
            let (topic_id, partition, partition_epoch) = self.at_epoch(*id);
            self.cluster.done(Change::CancelReassignment(v1::CancelReassignment {
                topic_id,
                partition,
                partition_epoch,
                reason: reason.clone(),
            }));
            self.cancelled.push(reason.clone());
        }
        decisions.start.iter().for_each(|planned| self.begin(planned));
        decisions
    }

    pub(crate) fn begin(&mut self, planned: &Move) {
        let (topic_id, partition, partition_epoch) = self.at_epoch(planned.partition);
        let (to, cause) = (assignments(&planned.to), planned.cause.to_wire().into());
        self.cluster.done(Change::StartReassignment(v1::StartReassignment {
            topic_id,
            partition,
            partition_epoch,
            to,
            cause,
        }));
        self.started.push(planned.clone());
    }

    /// All replicas that can be written get in sync, and the moves finish. None may lower the size of an in-sync set.
    pub(crate) fn catch_up(&mut self) {
        for id in self.bytes.keys().copied().collect::<Vec<_>>() {
            let (state, partition) = (&self.cluster.state, self.cluster.state.partition(id).unwrap());
            let (had, (leader, run)) =
                (partition.in_sync.len().min(partition.replicas.len()), partition.leader.unwrap());
            let joining = partition
                .logs()
                .filter(|log| state.takes_part(log.0, log.1) && !self.slow.contains(&number(*log)));
            let joining = joining.map(|(spu, volume)| {
                (if partition.future_volume(spu) == Some(volume) { spu.twin() } else { spu }, spu)
            });
            let members: BTreeMap<_, _> =
                partition.in_sync.iter().map(|spu| (*spu, *spu)).chain(joining).collect();
            let member = |(id, spu): (SpuId, SpuId)| v1::InSyncMember {
                spu_id: id.0,
                incarnation: self.cluster.incarnation(spu.0),
            };
            let (topic_id, index, partition_epoch) = self.at_epoch(id);
            self.cluster.apply(Change::SetInSync(v1::SetInSync {
                topic_id,
                partition: index,
                partition_epoch,
                leader: leader.0,
                leader_incarnation: run.0,
                leader_epoch: partition.leader_epoch.0,
                in_sync: members.into_iter().map(member).collect(),
                ..Default::default()
            }));
            let (topic_id, partition, partition_epoch) = self.at_epoch(id);
            self.cluster.apply(Change::FinishReassignment(v1::FinishReassignment {
                topic_id,
                partition,
                partition_epoch,
            }));
            let after = self.cluster.state.partition(id).unwrap();
            assert!(after.in_sync.len() >= had.min(after.replicas.len()), "{after:?} had {had} in sync");
        }
    }

    /// Reviews and catches up until nothing has moved for two hours. No move may take its target below the floor.
    pub(crate) fn settle(&mut self) {
        let mut idle = 0;
        while idle < 8 {
            let started = self.review_after(if idle < 3 { 61 } else { 1500 }).start;
            self.catch_up();
            for target in started.iter().flat_map(|it| it.to.iter().filter(|place| !it.from.contains(place)))
            {
                let (free, disk) = (self.free(number(*target)), self.disks[&number(*target)]);
                assert!(free + 1 >= disk.capacity / 5, "{started:?} leave {free} bytes on {disk:?}");
            }
            idle = if started.is_empty() { idle + 1 } else { 0 };
            assert!(self.started.len() < 300, "the moves do not end: {:?}", self.started.last());
        }
    }

    fn at_epoch(&self, id: PartitionId) -> (bytes::Bytes, u32, u32) {
        (id.topic_id.to_bytes(), id.index, self.cluster.state.partition(id).unwrap().partition_epoch.0)
    }
}

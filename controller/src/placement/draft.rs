//! A layout that a decision changes step by step, and the one rule that chooses a volume for a replica.

use std::collections::BTreeMap;

use plimsoll_proto::ids::{PartitionId, SpuId};

use super::NodeVolume;
use super::layout::{Layout, PartitionIndex, PerVolume, PlacedReplica, VolumeIndex};
use super::rules::Hindrance;
use super::volume::ReplicaSize;
use crate::cluster::MoveCause;

/// A plan ends after this many steps. The next plans have the others.
const STEPS_MAX: usize = 10_000;

/// The reason for a step, the most important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum StepAim {
    /// The replica has been away for a long time.
    Rebuild,
    /// Too few replicas of the partition can be written.
    Outage,
    /// The step makes room for one that ends an outage.
    MakeRoom,
    /// The replica's node or volume is drained.
    Drain,
    /// The replica shares its rack with another one.
    Racks,
    /// The replica's volume is below its floor, and will trim records unless replicas leave.
    SpareRecords,
    /// The replica's volume is below its floor.
    Relief,
    /// The replica's volume will fall below its floor.
    Forecast,
    /// The volumes are used unevenly.
    Balance,
}

impl StepAim {
    /// The cause that the cluster state gets.
    pub fn cause(self) -> MoveCause {
        match self {
            Self::Rebuild => MoveCause::Rebuild,
            Self::Outage | Self::SpareRecords | Self::Relief => MoveCause::Relief,
            Self::Drain => MoveCause::Drain,
            Self::Racks => MoveCause::Racks,
            Self::MakeRoom | Self::Forecast | Self::Balance => MoveCause::Balance,
        }
    }

    /// The reason, for people.
    pub fn in_words(self) -> &'static str {
        match self {
            Self::Outage => "the partition takes no records",
            Self::MakeRoom => "it makes room for a partition that takes no records",
            Self::SpareRecords => "its volume would trim records",
            Self::Forecast => "its volume will be short of room",
            other => other.cause().name(),
        }
    }
}

/// The move of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// The partition.
    pub partition: PartitionId,
    /// The present place of the replica.
    pub from: NodeVolume,
    /// Its new place.
    pub to: NodeVolume,
    /// Bytes to copy.
    pub bytes: u64,
    /// The reason.
    pub aim: StepAim,
    /// False if another move of the partition must end first.
    pub is_next: bool,
}

/// Replicas that should leave a node, and that no volume can take.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Shortfall {
    /// Their number.
    pub replicas: u32,
    /// The bytes that other volumes lack to take them.
    pub missing: BTreeMap<NodeVolume, u64>,
    /// The number of those that lack a node.
    pub replicas_without_node: u32,
}

/// A replica that has a reason to move, and gets no step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Withheld {
    pub(super) partition: PartitionId,
    pub(super) from: NodeVolume,
    pub(super) bytes: u64,
    pub(super) aim: StepAim,
    pub(super) hindrance: Hindrance,
}

/// Steps in the order of their importance. They all fit together, so they may run in any order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    /// The steps.
    pub steps: Vec<Step>,
    /// By the node that the replicas should leave, and the reason.
    pub shortfalls: BTreeMap<(SpuId, StepAim), Shortfall>,
    /// The first of the withheld moves.
    pub(super) withheld: Vec<Withheld>,
    /// Number of all withheld moves.
    pub(super) withheld_total: usize,
}

/// A replica of a [`Draft`] that may move.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Departure {
    pub(super) partition: PartitionIndex,
    pub(super) from: VolumeIndex,
}

/// A layout with the steps that are planned so far.
pub(super) struct Draft {
    pub(super) layout: Layout,
    /// The partitions of each volume.
    held: PerVolume<Vec<PartitionIndex>>,
    /// For each pair of volumes, the number of partitions that both have.
    shared: PerVolume<PerVolume<u32>>,
    pub(super) plan: Plan,
}

impl Draft {
    pub(super) fn of(layout: Layout) -> Self {
        let mut held = layout.per_volume(Vec::new());
        let mut shared = layout.per_volume(layout.per_volume(0));
        for partition in layout.partition_indexes() {
            for volume in layout[partition].volumes() {
                held[volume].push(partition);
                layout[partition].volumes().for_each(|other| shared[volume][other] += 1);
            }
        }
        Self { layout, held, shared, plan: Plan::default() }
    }

    /// The replicas on a volume.
    pub(super) fn replicas_on(&self, from: VolumeIndex) -> impl Iterator<Item = Departure> {
        self.held[from].iter().map(move |partition| Departure { partition: *partition, from })
    }

    /// The volumes of the replicas that stay.
    pub(super) fn others(&self, departure: Departure) -> Vec<VolumeIndex> {
        self.layout[departure.partition].volumes().filter(|volume| *volume != departure.from).collect()
    }

    /// Bytes that a replica frees when it leaves.
    pub(super) fn freed_by(&self, departure: Departure) -> u64 {
        self.layout[departure.partition].bytes_on(departure.from)
    }

    /// True if one of the `others` is in the rack of this volume.
    pub(super) fn shares_rack(&self, volume: VolumeIndex, others: &[VolumeIndex]) -> bool {
        others.iter().any(|other| self.layout[*other].rack == self.layout[volume].rack)
    }

    /// True if one of the `others` is on the node of this volume.
    pub(super) fn shares_node(&self, volume: VolumeIndex, others: &[VolumeIndex]) -> bool {
        others.iter().any(|other| self.layout[*other].place.0 == self.layout[volume].place.0)
    }

    /// Chooses among the `candidates` for a replica beside the `others`: the readiest, then one in another rack, then one
    /// with lasting room, then the least loaded. Among equally loaded ones it takes the one that has least in common with the
    /// others, so that few partitions depend on the same volumes.
    pub(super) fn choose(
        &self,
        others: &[VolumeIndex],
        size: ReplicaSize,
        candidates: impl Iterator<Item = VolumeIndex>,
    ) -> Option<VolumeIndex> {
        let nominal = self.layout.nominal;
        let rank = |index: VolumeIndex| {
            let volume = &self.layout[index];
            let class =
                (volume.readiness?, self.shares_rack(index, others), !volume.has_lasting_room(size.expected));
            Some((class, volume.load_with(size, nominal), index))
        };
        let ranked: Vec<_> =
            candidates.filter(|volume| !self.shares_node(*volume, others)).filter_map(rank).collect();
        let (best_class, least_load, best) = *ranked.iter().min()?;
        // Loads count as equal if they differ by less than half a replica.
        let equal_load = least_load + self.layout[best].share(nominal) / 2;
        let in_common =
            |volume: VolumeIndex| others.iter().map(|other| self.shared[volume][*other]).sum::<u32>();
        let equals =
            ranked.into_iter().filter(|(class, load, _)| *class == best_class && *load <= equal_load);
        equals.min_by_key(|(_, load, volume)| (in_common(*volume), *load)).map(|(.., volume)| volume)
    }

    /// Counts a new replica beside the `others`.
    pub(super) fn add(&mut self, volume: VolumeIndex, others: &[VolumeIndex], size: ReplicaSize) {
        self.layout[volume].receive(size, 0);
        for other in others {
            self.shared[volume][*other] += 1;
            self.shared[*other][volume] += 1;
        }
    }

    /// True if the plan may get another step.
    pub(super) fn has_space(&self) -> bool {
        self.plan.steps.len() < STEPS_MAX
    }

    /// Plans the move of a replica.
    pub(super) fn step(&mut self, departure: Departure, to: VolumeIndex, aim: StepAim) {
        let Departure { partition, from } = departure;
        let others = self.others(departure);
        let freed = self.freed_by(departure);
        let size = self.layout[partition].size;
        self.plan.steps.push(Step {
            partition: self.layout[partition].id,
            from: self.layout[from].place,
            to: self.layout[to].place,
            bytes: size.bytes,
            aim,
            is_next: !self.layout[partition].is_moving,
        });
        self.layout[partition].is_moving = true;
        for replica in self.layout[partition].replicas.iter_mut().filter(|replica| replica.volume == from) {
            *replica = PlacedReplica { volume: to, bytes: size.bytes };
        }
        self.add(to, &others, size);
        let source = &mut self.layout[from];
        source.replicas -= 1;
        source.leaving = source.leaving.saturating_add(freed);
        source.bytes = source.bytes.saturating_sub(freed);
        source.expected = source.expected.saturating_sub(size.expected);
        for other in others {
            self.shared[from][other] -= 1;
            self.shared[other][from] -= 1;
        }
        self.held[from].retain(|held| *held != partition);
        self.held[to].push(partition);
    }
}

//! A layout that a decision changes step by step, and the one rule that chooses a volume for a replica.

use std::collections::BTreeMap;

use plimsoll_proto::ids::{PartitionId, SpuId};

use super::Place;
use super::layout::{Copy, Layout, Part};
use super::volume::Volume;
use crate::cluster::MoveCause;

/// A plan ends after this many steps. The next plans have the others.
const STEPS_MAX: usize = 10_000;

/// The reason for a step, the most important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Aim {
    /// The replica has been away for a long time.
    Rebuild,
    /// Too few replicas of the partition can be written.
    Outage,
    /// The step makes room for one that ends an outage.
    MakeRoom,
    /// The replica's node is drained.
    Drain,
    /// The replica shares its rack with another one.
    Racks,
    /// The replica's volume is below its floor.
    Relief,
    /// The replica's volume will fall below its floor.
    Forecast,
    /// The volumes are used unevenly.
    Balance,
}

impl Aim {
    /// The cause that the cluster state gets.
    pub fn cause(self) -> MoveCause {
        match self {
            Self::Rebuild => MoveCause::Rebuild,
            Self::Outage | Self::Relief => MoveCause::Relief,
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
    pub from: Place,
    /// Its new place.
    pub to: Place,
    /// Bytes to copy.
    pub bytes: u64,
    /// The reason.
    pub aim: Aim,
    /// False if another move of the partition must end first.
    pub is_next: bool,
}

/// Replicas that should leave a node, and that no volume can take.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Shortfall {
    /// Their number.
    pub replicas: u32,
    /// Their size.
    pub bytes: u64,
}

/// Steps in the order of their importance. They all fit together, so they may run in any order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    /// The steps.
    pub steps: Vec<Step>,
    /// By the node that the replicas should leave, and the reason.
    pub shortfalls: BTreeMap<(SpuId, Aim), Shortfall>,
}

/// A layout with the steps that are planned so far.
pub(super) struct Draft {
    pub(super) layout: Layout,
    /// For each volume, the indexes of its partitions.
    pub(super) held: Vec<Vec<usize>>,
    /// For each pair of volumes, the number of partitions that both have.
    shared: Vec<Vec<u32>>,
    pub(super) plan: Plan,
}

impl Draft {
    pub(super) fn of(layout: Layout) -> Self {
        let count = layout.volumes.len();
        let (mut held, mut shared) = (vec![Vec::new(); count], vec![vec![0; count]; count]);
        for (at, part) in layout.parts.iter().enumerate() {
            for copy in &part.copies {
                held[copy.volume].push(at);
                part.copies.iter().for_each(|other| shared[copy.volume][other.volume] += 1);
            }
        }
        Self { layout, held, shared, plan: Plan::default() }
    }

    pub(super) fn volume(&self, at: usize) -> &Volume {
        &self.layout.volumes[at]
    }

    pub(super) fn part(&self, at: usize) -> &Part {
        &self.layout.parts[at]
    }

    /// The volumes of a partition, without `leaving`.
    pub(super) fn others(&self, part: usize, leaving: usize) -> Vec<usize> {
        self.part(part).copies.iter().map(|copy| copy.volume).filter(|volume| *volume != leaving).collect()
    }

    /// True if one of the `others` is in the rack of this volume.
    pub(super) fn shares_rack(&self, volume: usize, others: &[usize]) -> bool {
        others.iter().any(|other| self.volume(*other).rack == self.volume(volume).rack)
    }

    /// True if one of the `others` is on the node of this volume.
    pub(super) fn shares_node(&self, volume: usize, others: &[usize]) -> bool {
        others.iter().any(|other| self.volume(*other).place.0 == self.volume(volume).place.0)
    }

    /// Chooses among the `allowed` volumes for a replica beside the `others`: the readiest, then one in another rack, then one
    /// with lasting room, then the least loaded. Among equally loaded ones it takes the one that has least in common with the
    /// others, so that few partitions depend on the same volumes.
    pub(super) fn choose(
        &self,
        others: &[usize],
        expected: u64,
        allowed: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let nominal = self.layout.nominal;
        let rank = |at: usize| {
            let volume = self.volume(at);
            let class = (volume.readiness?, self.shares_rack(at, others), !volume.has_lasting_room(expected));
            Some((class, volume.load_with(expected, nominal), at))
        };
        let candidates = (0..self.held.len()).filter(|at| allowed(*at) && !self.shares_node(*at, others));
        let ranked: Vec<_> = candidates.filter_map(rank).collect();
        let (best_class, least, best) = *ranked.iter().min()?;
        let equal = least + self.volume(best).share(nominal) / 2;
        let in_common = |at: usize| others.iter().map(|other| self.shared[at][*other]).sum::<u32>();
        let equals = ranked.into_iter().filter(|(class, load, _)| *class == best_class && *load <= equal);
        equals.min_by_key(|(_, load, at)| (in_common(*at), *load)).map(|(.., at)| at)
    }

    /// Counts a new replica beside the `others`.
    pub(super) fn add(&mut self, at: usize, others: &[usize], bytes: u64, expected: u64) {
        let volume = &mut self.layout.volumes[at];
        volume.replicas += 1;
        volume.room = volume.room.saturating_sub(bytes);
        volume.expected = volume.expected.saturating_add(expected);
        for other in others {
            self.shared[at][*other] += 1;
            self.shared[*other][at] += 1;
        }
    }

    /// True if the plan may get another step.
    pub(super) fn has_space(&self) -> bool {
        self.plan.steps.len() < STEPS_MAX
    }

    /// Plans the move of a replica.
    pub(super) fn step(&mut self, part: usize, from: usize, to: usize, aim: Aim) {
        let others = self.others(part, from);
        let moved = &mut self.layout.parts[part];
        let (bytes, expected, is_next) =
            (moved.bytes, moved.expected, !std::mem::replace(&mut moved.is_moving, true));
        let Some(copy) = moved.copies.iter_mut().find(|copy| copy.volume == from) else { return };
        let freed = std::mem::replace(copy, Copy { volume: to, bytes }).bytes;
        let (partition, places) = (moved.id, [from, to].map(|at| self.layout.volumes[at].place));
        self.plan.steps.push(Step { partition, from: places[0], to: places[1], bytes, aim, is_next });
        self.add(to, &others, bytes, expected);
        let source = &mut self.layout.volumes[from];
        source.replicas -= 1;
        source.leaving = source.leaving.saturating_add(freed);
        source.expected = source.expected.saturating_sub(expected);
        for other in others {
            self.shared[from][other] -= 1;
            self.shared[other][from] -= 1;
        }
        self.held[from].retain(|held| *held != part);
        self.held[to].push(part);
    }
}

//! Plans moves, one aim after the other. Each step moves one replica, and fits above the floor of its target.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::PartitionId;

use super::NodeVolume;
use super::balance::balance;
use super::draft::{Departure, Draft, Plan, StepAim, Withheld};
use super::layout::{Layout, PartitionIndex, VolumeIndex};
use super::outages::end_outages;
use super::outlook::LISTED_MAX;
use super::relief::{foresee, relieve};
use super::rules::Hindrance;
use super::volume::{Condition, Volume};
use super::waits::Absence;

/// The aims that a plan may follow, and the moves that it must avoid.
#[derive(Clone, Debug, Default)]
pub struct Aims {
    /// True if the volumes should be used evenly.
    pub(super) balances: bool,
    /// True if an operator asks for relief. It also moves replicas that were placed by hand, but leaves a volume at level
    /// reclaim alone.
    pub(super) is_asked: bool,
    /// The volumes that are away.
    pub(super) absences: BTreeMap<NodeVolume, Absence>,
    /// The volumes that an operator has emptied.
    pub(super) vacated: BTreeSet<NodeVolume>,
    /// The sources and the targets of recent moves.
    pub(super) resting: BTreeSet<(PartitionId, NodeVolume)>,
    /// The targets of moves that have made no progress lately.
    pub(super) failed: BTreeSet<(PartitionId, NodeVolume)>,
}

/// Plans all moves that the aims ask for and that fit.
pub fn plan(layout: Layout, aims: &Aims) -> Plan {
    let mut planning = Planning::of(layout, aims);
    planning.rebuild();
    let has_outage = !end_outages(&mut planning);
    planning.empty(StepAim::Drain, |volume| volume.is_drained);
    planning.separate_racks(has_outage);
    relieve(&mut planning);
    // These moves could undo those that make room.
    if !has_outage {
        planning.prepare_for_growth_and_even_out();
        planning.find_held_back_steps();
    }
    planning.finish()
}

/// Plans only the drain of the volumes at these places. The drains that are under way get their room first.
pub(super) fn plan_drain(mut layout: Layout, is_meant: impl Fn(NodeVolume) -> bool) -> Plan {
    layout.drain_where(&is_meant);
    let aims = Aims::default();
    let mut planning = Planning::of(layout, &aims);
    planning.empty(StepAim::Drain, |volume| volume.is_drained && !is_meant(volume.place));
    planning.draft.plan = Plan::default();
    planning.empty(StepAim::Drain, |volume| is_meant(volume.place));
    planning.finish()
}

/// A plan in the making.
pub(super) struct Planning<'a> {
    pub(super) draft: Draft,
    pub(super) aims: &'a Aims,
    /// True while the planner looks for the steps that it would take without rests and without an operator's placements.
    pub(super) ignores_holds: bool,
    /// The replicas that count as withheld. Only the first reason for each is listed.
    withheld: BTreeSet<(PartitionId, NodeVolume)>,
}

impl<'a> Planning<'a> {
    fn of(layout: Layout, aims: &'a Aims) -> Self {
        Self { draft: Draft::of(layout), aims, ignores_holds: false, withheld: BTreeSet::new() }
    }

    /// Plans the step if the replica may leave and has a target.
    pub(super) fn try_step(&mut self, departure: Departure, aim: StepAim) -> bool {
        if !self.draft.has_space() || self.may_leave(departure, aim).is_err() {
            return false;
        }
        let Some(to) = self.target(departure, aim) else { return false };
        self.draft.step(departure, to, aim);
        true
    }

    /// No volume can take a larger replica without a trim. `None` if no volume is ready.
    pub(super) fn most_room(&self) -> Option<u64> {
        self.draft.layout.volumes().iter().filter(|volume| volume.is_ready()).map(|volume| volume.room).max()
    }

    /// Notes that a replica gets no step, with the reason that the rules give.
    pub(super) fn withhold(&mut self, departure: Departure, aim: StepAim) {
        // The reason costs a look at every volume, and nobody would see it.
        let is_listed = self.draft.plan.withheld.len() < LISTED_MAX;
        let hindrance = if is_listed { self.hindrance(departure, aim) } else { Some(Hindrance::NoRoom) };
        if let Some(hindrance) = hindrance {
            self.withhold_for(departure, aim, hindrance);
        }
    }

    fn withhold_for(&mut self, departure: Departure, aim: StepAim, hindrance: Hindrance) {
        let partition = &self.draft.layout[departure.partition];
        let from = self.draft.layout[departure.from].place;
        self.list(Withheld { partition: partition.id, from, bytes: partition.size.bytes, aim, hindrance });
    }

    fn list(&mut self, withheld: Withheld) {
        let is_new = self.withheld.insert((withheld.partition, withheld.from));
        if is_new && self.draft.plan.withheld.len() < LISTED_MAX {
            self.draft.plan.withheld.push(withheld);
        }
    }

    fn finish(mut self) -> Plan {
        let mut plan = self.draft.plan;
        // A later aim may have found a step for the replica.
        for step in &plan.steps {
            self.withheld.remove(&(step.partition, step.from));
        }
        plan.withheld.retain(|listed| self.withheld.contains(&(listed.partition, listed.from)));
        Plan { withheld_total: self.withheld.len(), ..plan }
    }
}

/// Enough copies.
impl Planning<'_> {
    fn rebuild(&mut self) {
        let absences = &self.aims.absences;
        self.empty(StepAim::Rebuild, |volume| absences.get(&volume.place) == Some(&Absence::Lost));
        for (place, absence) in absences {
            let hindrance = match absence {
                Absence::Lost => continue,
                Absence::Recent(left) => Hindrance::RebuildsIn(*left),
                Absence::Announced => Hindrance::AbsenceAnnounced,
                Absence::NetworkSuspected => Hindrance::NetworkSuspected,
            };
            let Some(volume) = self.draft.layout.index_of(*place) else { continue };
            for departure in self.draft.replicas_on(volume).collect::<Vec<_>>() {
                let others = self.draft.others(departure);
                let has_place =
                    self.draft.layout.volume_indexes().any(|to| self.is_other_place(departure, &others, to));
                let hindrance = if has_place { hindrance } else { Hindrance::AwaitsReturn };
                let hindrance = self.may_leave(departure, StepAim::Rebuild).err().unwrap_or(hindrance);
                self.withhold_for(departure, StepAim::Rebuild, hindrance);
            }
        }
    }

    /// Moves all replicas off these volumes. Partitions with the fewest live replicas go first, and then large ones, because
    /// small ones still fit later.
    fn empty(&mut self, aim: StepAim, is_left: impl Fn(&Volume) -> bool) {
        let layout = &self.draft.layout;
        let volumes = layout.volumes_where(is_left).into_iter();
        let mut departures: Vec<_> = volumes.flat_map(|volume| self.draft.replicas_on(volume)).collect();
        departures.sort_by_cached_key(|departure| {
            let partition = &layout[departure.partition];
            let live = partition.volumes().filter(|volume| layout[*volume].condition != Condition::Away);
            (live.count(), Reverse(partition.size.bytes))
        });
        // The first steps may rebuild enough copies of a partition that was placed by hand. Its other copies come back, too.
        let (movable, held): (Vec<_>, Vec<_>) =
            departures.into_iter().partition(|departure| self.may_leave(*departure, aim).is_ok());
        let mut unplaced = Vec::new();
        for departure in movable {
            if !self.draft.has_space() {
                break;
            }
            match self.target(departure, aim) {
                Some(to) => self.draft.step(departure, to, aim),
                None => unplaced.push(departure),
            }
        }
        // Only now is it known how much room the smaller replicas leave.
        unplaced.into_iter().for_each(|departure| self.note_shortfall(departure, aim));
        held.into_iter().for_each(|departure| self.withhold(departure, aim));
    }

    fn note_shortfall(&mut self, departure: Departure, aim: StepAim) {
        self.withhold(departure, aim);
        let others = self.draft.others(departure);
        let layout = &self.draft.layout;
        // More bytes do not help a volume that is short of something else.
        let targets = layout.volume_indexes().filter(|to| self.is_other_place(departure, &others, *to));
        let targets: Vec<_> = targets.map(|to| &layout[to]).filter(|target| target.lack < u64::MAX).collect();
        let shortfall = self.draft.plan.shortfalls.entry((layout[departure.from].place.0, aim)).or_default();
        shortfall.replicas += 1;
        let missing_on = |target: &Volume| {
            let is_first = !shortfall.missing.contains_key(&target.place);
            (target.missing_for(layout[departure.partition].size, is_first), target.place)
        };
        match targets.into_iter().map(missing_on).min() {
            None => shortfall.replicas_without_node += 1,
            // Something else than room hinders the replica.
            Some((0, _)) => {}
            Some((bytes, place)) => {
                let missing = shortfall.missing.entry(place).or_default();
                *missing = missing.saturating_add(bytes);
            }
        }
    }
}

/// The aims that can wait.
impl Planning<'_> {
    fn separate_racks(&mut self, has_outage: bool) {
        let in_service = self.draft.layout.volumes().iter().filter(|volume| volume.is_in_service());
        let racks: BTreeSet<usize> = in_service.map(|volume| volume.rack).collect();
        for partition in self.draft.layout.partition_indexes() {
            let Some(from) = self.second_in_its_rack(partition) else { continue };
            let layout = &self.draft.layout;
            let is_unused =
                |rack: &usize| layout[partition].volumes().all(|volume| layout[volume].rack != *rack);
            if !racks.iter().any(is_unused) || layout[partition].is_moving {
                continue;
            }
            let departure = Departure { partition, from };
            if has_outage {
                self.withhold_for(departure, StepAim::Racks, Hindrance::OutageFirst);
            } else if !self.try_step(departure, StepAim::Racks) {
                self.withhold(departure, StepAim::Racks);
            }
        }
    }

    fn second_in_its_rack(&self, partition: PartitionIndex) -> Option<VolumeIndex> {
        let layout = &self.draft.layout;
        let volumes = || layout[partition].volumes();
        let is_second = |(position, volume): &(usize, VolumeIndex)| {
            volumes().take(*position).any(|earlier| layout[earlier].rack == layout[*volume].rack)
        };
        volumes().enumerate().find(is_second).map(|(_, volume)| volume)
    }

    fn prepare_for_growth_and_even_out(&mut self) {
        foresee(self);
        if self.aims.balances && self.draft.plan.steps.is_empty() {
            balance(self);
        }
    }

    /// Plans the last two aims again without rests and without an operator's placements, and lists these steps as withheld.
    /// The layout is of no use afterwards.
    fn find_held_back_steps(&mut self) {
        let has_holds = !self.aims.resting.is_empty()
            || !self.aims.vacated.is_empty()
            || self.draft.layout.partitions().iter().any(|partition| partition.is_placed_by_hand);
        if !has_holds || !self.draft.plan.steps.is_empty() {
            return;
        }
        self.ignores_holds = true;
        self.prepare_for_growth_and_even_out();
        for step in std::mem::take(&mut self.draft.plan.steps) {
            let is_resting = |place| self.aims.resting.contains(&(step.partition, place));
            let hindrance =
                if self.draft.layout.partition(step.partition).is_some_and(|placed| placed.is_placed_by_hand)
                {
                    Hindrance::PlacedByHand
                } else if self.aims.vacated.contains(&step.to) {
                    Hindrance::Vacated
                } else if is_resting(step.from) || is_resting(step.to) {
                    Hindrance::Resting
                } else {
                    continue;
                };
            self.list(Withheld {
                partition: step.partition,
                from: step.from,
                bytes: step.bytes,
                aim: step.aim,
                hindrance,
            });
        }
    }
}

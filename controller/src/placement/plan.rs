//! Plans moves, one aim after the other. Each step moves one replica, and fits above the floor of its target.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use plimsoll_proto::ids::PartitionId;

use super::Place;
use super::balance::balance;
use super::draft::{Aim, Draft, Plan};
use super::layout::{Layout, Part};
use super::volume::{Condition, Volume};

/// Number of stopped partitions for which one plan tries to make room.
const MAKE_ROOM_MAX: usize = 8;

/// The aims that a plan may follow, and the moves that it must avoid.
#[derive(Clone, Debug, Default)]
pub struct Aims {
    /// False below feature level 9. Replicas then leave only drained nodes, and volumes at level throttle or worse.
    pub heals: bool,
    /// True if the volumes should be used evenly.
    pub balances: bool,
    /// True if an operator asks for relief. It also moves replicas that were placed by hand, but leaves a volume at level
    /// reclaim alone.
    pub is_asked: bool,
    /// Volumes that have been away for so long that their replicas are rebuilt.
    pub lost: BTreeSet<Place>,
    /// Partitions that have moved lately. They move again only if they must.
    pub resting: BTreeSet<PartitionId>,
    /// Moves that have made no progress lately.
    pub failed: BTreeSet<(PartitionId, Place)>,
}

/// Plans all moves that the aims ask for and that fit.
pub fn plan(layout: Layout, aims: &Aims) -> Plan {
    let mut planning = Planning { draft: Draft::of(layout), aims };
    let mut has_outage = false;
    if aims.heals {
        planning.empty(Aim::Rebuild, |volume| aims.lost.contains(&volume.place) && !volume.is_drained);
        has_outage = !planning.end_outages();
    }
    planning.empty(Aim::Drain, |volume| volume.is_drained);
    // The moves that can wait could undo those that make room.
    if aims.heals && !has_outage {
        planning.separate_racks();
    }
    planning.relieve();
    if aims.heals && !has_outage {
        planning.foresee();
    }
    if aims.balances && !has_outage && planning.draft.plan.steps.is_empty() {
        balance(&mut planning);
    }
    planning.draft.plan
}

pub(super) struct Planning<'a> {
    pub(super) draft: Draft,
    aims: &'a Aims,
}

/// The rules that all aims share.
impl Planning<'_> {
    /// True if a replica may go from one volume to the other, apart from its size and the other replicas.
    fn may_go(&self, part: &Part, from: usize, to: usize) -> bool {
        let (source, target) = (self.draft.volume(from), self.draft.volume(to));
        target.is_ready()
            && from != to
            && (self.aims.heals || source.place.0 != target.place.0)
            && !self.aims.failed.contains(&(part.id, target.place))
    }

    /// True if the step breaks no rule of its aim.
    pub(super) fn allows(&self, at: usize, others: &[usize], from: usize, to: usize, aim: Aim) -> bool {
        let (draft, part) = (&self.draft, self.draft.part(at));
        let fits = || match aim {
            Aim::Rebuild | Aim::Outage | Aim::MakeRoom | Aim::Drain => true,
            Aim::Racks => !draft.shares_rack(to, others),
            Aim::Relief => self.keeps_racks(others, from, to),
            Aim::Forecast => {
                self.keeps_racks(others, from, to) && draft.volume(to).has_lasting_room(part.expected)
            }
            Aim::Balance => self.keeps_racks(others, from, to),
        };
        draft.volume(to).room >= part.bytes
            && self.may_go(part, from, to)
            && !draft.shares_node(to, others)
            && fits()
    }

    fn keeps_racks(&self, others: &[usize], from: usize, to: usize) -> bool {
        !self.draft.shares_rack(to, others) || self.draft.shares_rack(from, others)
    }

    /// True if nothing speaks against a move that could also wait.
    pub(super) fn is_at_rest(&self, part: &Part) -> bool {
        part.can_be_copied
            && part.is_whole
            && !part.is_moving
            && !part.is_placed_by_hand
            && !self.aims.resting.contains(&part.id)
    }

    fn target(&self, at: usize, from: usize, aim: Aim) -> Option<usize> {
        let others = self.draft.others(at, from);
        self.draft.choose(&others, self.draft.part(at).expected, |to| self.allows(at, &others, from, to, aim))
    }

    /// Plans the step if it has a target.
    fn try_step(&mut self, at: usize, from: usize, aim: Aim) -> bool {
        if !self.draft.has_space() {
            return false;
        }
        let to = self.target(at, from, aim);
        to.map(|to| self.draft.step(at, from, to, aim)).is_some()
    }

    fn most_room(&self) -> Option<u64> {
        self.draft.layout.volumes.iter().filter(|volume| volume.is_ready()).map(|volume| volume.room).max()
    }
}

/// Enough copies, and partitions that can be written.
impl Planning<'_> {
    /// Moves all replicas off these volumes. Partitions with the fewest live replicas go first, and then large ones, because
    /// small ones still fit later.
    fn empty(&mut self, aim: Aim, is_left: impl Fn(&Volume) -> bool) {
        let draft = &self.draft;
        let volumes = (0..draft.held.len()).filter(|at| is_left(draft.volume(*at)));
        let mut replicas: Vec<_> =
            volumes.flat_map(|from| draft.held[from].iter().map(move |at| (*at, from))).collect();
        replicas.retain(|(at, _)| {
            let part = draft.part(*at);
            part.can_be_copied
                && (aim == Aim::Drain || !part.is_placed_by_hand || self.lacking_copies(part) > 0)
        });
        replicas.sort_by_cached_key(|(at, _)| {
            let live = draft
                .part(*at)
                .copies
                .iter()
                .filter(|copy| draft.volume(copy.volume).condition != Condition::Away);
            (live.count(), Reverse(draft.part(*at).bytes))
        });
        for (at, from) in replicas {
            if !self.try_step(at, from, aim) && self.draft.has_space() {
                let (spu, bytes) = (self.draft.volume(from).place.0, self.draft.part(at).bytes);
                let shortfall = self.draft.plan.shortfalls.entry((spu, aim)).or_default();
                shortfall.replicas += 1;
                shortfall.bytes = shortfall.bytes.saturating_add(bytes);
            }
        }
    }

    /// Number of replicas that the partition lacks to take records.
    fn lacking_copies(&self, part: &Part) -> usize {
        let takes = |volume: &Volume| match part.in_reserve {
            true => volume.condition != Condition::Away,
            false => volume.will_take(part.id.topic_id) || volume.is_drilled,
        };
        part.min_in_sync
            .saturating_sub(part.copies.iter().filter(|copy| takes(self.draft.volume(copy.volume))).count())
    }

    /// Brings stopped partitions back, the cheapest first. Their steps also free the full volumes, so later ones may need none.
    /// Returns false if a partition still lacks room after them.
    fn end_outages(&mut self) -> bool {
        let cost = |(at, part): (usize, &Part)| {
            let lacking = self.lacking_copies(part);
            (lacking > 0 && part.can_be_copied).then(|| (part.bytes.saturating_mul(lacking as u64), at))
        };
        let mut stopped: Vec<_> = self.draft.layout.parts.iter().enumerate().filter_map(cost).collect();
        stopped.sort_unstable();
        let most_room = self.most_room();
        for (_, at) in &stopped {
            if Some(self.draft.part(*at).bytes) <= most_room {
                self.bring_back(*at);
            }
        }
        // A partition that fits nowhere also comes back if others leave its volumes.
        stopped.retain(|(_, at)| self.lacking_copies(self.draft.part(*at)) > 0);
        let mut tried = BTreeSet::new();
        for (_, at) in &stopped {
            for from in self.blocking(*at).into_iter().take(self.lacking_copies(self.draft.part(*at))) {
                if tried.insert(from) {
                    let topic = self.draft.part(*at).id.topic_id;
                    let lack =
                        |it: &Volume| if it.stopped.contains(&topic) { it.lack } else { it.lack_to_write };
                    self.free(from, Aim::Outage, |volume| lack(volume).saturating_sub(volume.leaving));
                }
            }
        }
        stopped.retain(|(_, at)| {
            self.lacking_copies(self.draft.part(*at)) > 0 && !self.blocking(*at).is_empty()
        });
        if self.draft.plan.steps.is_empty() && self.draft.layout.parts.iter().all(|part| !part.is_moving) {
            let _has_step = stopped.iter().take(MAKE_ROOM_MAX).any(|(_, at)| self.make_room(*at));
        }
        stopped.is_empty()
    }

    /// The volumes with too little room for this partition, those that are nearest to having enough first, and
    /// then followers.
    fn blocking(&self, at: usize) -> Vec<usize> {
        let part = self.draft.part(at);
        let is_blocking = |at: &usize| {
            let volume = self.draft.volume(*at);
            !volume.will_take(part.id.topic_id)
                && volume.condition != Condition::Away
                && !volume.is_drilled
                && !part.in_reserve
        };
        let mut volumes: Vec<usize> =
            part.copies.iter().map(|copy| copy.volume).filter(is_blocking).collect();
        volumes.sort_by_key(|at| {
            let volume = self.draft.volume(*at);
            (volume.lack_to_write.saturating_sub(volume.leaving), part.leader == Some(volume.place.0))
        });
        volumes
    }

    /// Moves replicas of a stopped partition off full volumes until enough can be written.
    fn bring_back(&mut self, at: usize) {
        for from in self.blocking(at) {
            let topic = self.draft.part(at).id.topic_id;
            if self.lacking_copies(self.draft.part(at)) > 0 && !self.draft.volume(from).will_take(topic) {
                self.try_step(at, from, Aim::Outage);
            }
        }
    }

    /// Plans one step off a volume that could take a replica from a blocking volume if it had more room. The step leaves its
    /// target with more room than its source had. So the room becomes more even, and such steps come to an end.
    fn make_room(&mut self, stopped: usize) -> bool {
        let draft = &self.draft;
        let blocked = self
            .blocking(stopped)
            .into_iter()
            .flat_map(|from| draft.held[from].iter().map(move |at| (*at, from)));
        let mut wanted = BTreeSet::new();
        for (at, from) in blocked.filter(|(at, _)| draft.part(*at).can_be_copied) {
            let others = draft.others(at, from);
            let is_open = |to: &usize| {
                let volume = draft.volume(*to);
                volume.readiness.is_some()
                    && volume.condition <= Condition::Tight
                    && !draft.shares_node(*to, &others)
            };
            wanted.extend((0..draft.held.len()).filter(is_open));
        }
        let step = wanted.into_iter().find_map(|from| {
            let mut movable = draft.held[from]
                .iter()
                .filter(|at| draft.part(**at).can_be_copied && draft.part(**at).bytes > 0);
            movable.find_map(|at| {
                let (others, part) = (draft.others(*at, from), draft.part(*at));
                let evens = |to: usize| draft.volume(to).room > draft.volume(from).room + part.bytes;
                let to = draft.choose(&others, part.expected, |to| {
                    evens(to) && self.allows(*at, &others, from, to, Aim::MakeRoom)
                });
                Some((*at, from, to?))
            })
        });
        step.map(|(at, from, to)| self.draft.step(at, from, to, Aim::MakeRoom)).is_some()
    }
}

/// Racks, and volumes near their marks.
impl Planning<'_> {
    fn separate_racks(&mut self) {
        for at in 0..self.draft.layout.parts.len() {
            let (draft, part) = (&self.draft, self.draft.part(at));
            let rack_of = |index: usize| draft.volume(part.copies[index].volume).rack;
            let is_second = |index: &usize| (0..*index).any(|before| rack_of(before) == rack_of(*index));
            if let Some(index) = (1..part.copies.len()).find(is_second).filter(|_| self.is_at_rest(part)) {
                self.try_step(at, part.copies[index].volume, Aim::Racks);
            }
        }
    }

    fn relieve(&mut self) {
        let from_level =
            if self.aims.heals && !self.aims.is_asked { Condition::Near } else { Condition::Tight };
        let mut short = self.volumes(|volume| (from_level..=Condition::Full).contains(&volume.condition));
        short.sort_by_key(|at| Reverse(self.draft.volume(*at).condition));
        for from in short {
            self.free(from, Aim::Relief, |volume| volume.lack.saturating_sub(volume.leaving));
        }
    }

    fn foresee(&mut self) {
        for from in self.volumes(|volume| {
            volume.condition == Condition::Sound && volume.readiness.is_some() && volume.usable > 1
        }) {
            self.free(from, Aim::Forecast, |volume| volume.expected.saturating_sub(volume.usable));
        }
    }

    fn volumes(&self, is_meant: impl Fn(&Volume) -> bool) -> Vec<usize> {
        (0..self.draft.held.len()).filter(|at| is_meant(self.draft.volume(*at))).collect()
    }

    /// Moves replicas off a volume until its `lack` is 0, with few bytes more than that.
    fn free(&mut self, from: usize, aim: Aim, lack: impl Fn(&Volume) -> u64) {
        if lack(self.draft.volume(from)) == 0 {
            return;
        }
        let (volume, most_room) = (self.draft.volume(from), self.most_room());
        let gain = |at: &usize| {
            let part = self.draft.part(*at);
            let (may_move, gain) = match aim {
                Aim::Forecast => (self.is_at_rest(part), part.expected),
                _ => {
                    let is_free = aim == Aim::Outage || self.aims.is_asked || !part.is_placed_by_hand;
                    let own =
                        part.copies.iter().find(|copy| copy.volume == from).map_or(0, |copy| copy.bytes);
                    (part.can_be_copied && !part.is_moving && is_free, own)
                }
            };
            // A replica without bytes frees nothing, but on another volume it takes records again.
            let helps = gain > 0 || (aim == Aim::Relief && volume.condition >= Condition::Tight);
            let follows = part.leader != Some(volume.place.0);
            (may_move && helps && !part.in_reserve && Some(part.bytes) <= most_room)
                .then_some((gain, follows, *at))
        };
        let mut movable: Vec<(u64, bool, usize)> = self.draft.held[from].iter().filter_map(gain).collect();
        movable.sort_unstable();
        while let lack @ 1.. = lack(self.draft.volume(from))
            && !movable.is_empty()
        {
            let smaller = movable.partition_point(|(gain, ..)| *gain < lack);
            let mut sums = movable[..smaller].iter().rev().scan(0_u64, |sum, (gain, ..)| {
                *sum = sum.saturating_add(*gain);
                Some(*sum)
            });
            let covers_closely = movable.get(smaller).is_some_and(|(gain, ..)| *gain - lack <= lack / 4);
            let takes_larger = smaller < movable.len() && (covers_closely || !sums.any(|sum| sum >= lack));
            // Among replicas of one size the last one is a follower.
            let size = movable[if takes_larger { smaller } else { smaller - 1 }].0;
            let (.., at) = movable.remove(movable.partition_point(|(gain, ..)| *gain <= size) - 1);
            // An operator gets one move for each volume, so the other partitions stay free for the next volume.
            if self.try_step(at, from, aim) && self.aims.is_asked {
                return;
            }
        }
    }
}

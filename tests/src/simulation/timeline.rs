//! The course of a run as seen from outside: its faults, the leaders and in-sync sets, and some events of disks and
//! clients. [Situations](super::situations) ask it what happened.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use plimsoll_controller::cluster::Partition;
use plimsoll_proto::group::{OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::ids::{Offset, PartitionId, SpuId};
use plimsoll_proto::v1::FlushPolicy;

use super::faults::{Damage, Fault, LAST, Node, Plan};
use super::groups::GROUP;
use super::injector::Effect;
use super::observer::TOPIC;
use super::truth::{Segments, Truth};

/// Time that a replica usually needs to be in sync again after a fault.
const CATCHING_UP: Duration = Duration::from_millis(500);

/// A fault that had its effect.
#[derive(Clone, Debug)]
pub(super) struct Episode {
    pub(super) fault: Fault,
    pub(super) from: Duration,
    /// Time at which the plan ends the fault. After damage, that is the next start of the server.
    pub(super) until: Duration,
    /// Description of the damage, with the path of the file. Empty for other faults.
    pub(super) damage: String,
    /// Partition of the main topic that has the damaged file.
    pub(super) partition: Option<usize>,
}

impl Episode {
    pub(super) fn lasts(&self) -> RangeInclusive<Duration> {
        self.from..=self.until
    }

    pub(super) fn overlaps(&self, time: &RangeInclusive<Duration>) -> bool {
        self.from <= *time.end() && *time.start() <= self.until
    }
}

/// An event that neither the plan nor the metadata shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    /// A power loss took the newest segment of a log, or all its bytes.
    NewSegmentLost(Node),
    /// A power loss left the first segment of a log without bytes, but not the second one.
    FirstSegmentEmptied(Node),
    /// A node lost its power after it had deleted the first segment of a log.
    LostPowerAfterTrim(Node),
    /// A producer gave up a record of this partition, with an unknown outcome.
    GaveUp(u32),
    /// A member begins to join the group.
    Joining,
    /// A member begins to read partitions. It began to join at this time.
    Assigned { joined: Duration },
    /// A member got a partition back that it had lost.
    Regained,
    /// After the faults, a partition with two replicas waits for a volume that is held back.
    PairHeldBack,
    /// A replica has moved off a volume that was short of space.
    Relieved,
    /// An operator has cancelled such a move.
    CalledOff,
}

/// A partition as the controllers have applied it.
#[derive(Clone, Debug, Default)]
pub(super) struct Replicas {
    pub(super) leader: Option<Node>,
    pub(super) in_sync: Vec<Node>,
    /// Log ends on the disks. Empty for the offsets of the group.
    pub(super) ends: BTreeMap<Node, Offset>,
}

impl Replicas {
    fn of(partition: &Partition) -> Self {
        let leader = partition.leader.map(|(spu, _)| node(spu));
        Self { leader, in_sync: partition.in_sync.iter().copied().map(node).collect(), ends: BTreeMap::new() }
    }

    pub(super) fn end(&self, node: Node) -> Offset {
        self.ends.get(&node).copied().unwrap_or_default()
    }
}

fn node(spu: SpuId) -> Node {
    Node::Spu(u8::try_from(spu.0).unwrap_or(0))
}

/// The cluster after a Raft entry, or just before a fault.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) at: Duration,
    /// Partitions of the main topic.
    pub(super) partitions: Vec<Replicas>,
    /// The partition with the offsets of the group. Its leader is the coordinator.
    pub(super) offsets: Replicas,
}

/// The part of a timeline that only a run can give. Recording it only reads, so it does not change the run.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// One for each fault of the plan that was injected.
    effects: Vec<Effect>,
    states: Vec<State>,
    signs: Vec<(Duration, Sign)>,
    applied_index: u64,
    /// Folder of each partition of the main topic.
    folders: Vec<String>,
}

impl Seen {
    pub(super) fn sign(&mut self, at: Duration, sign: Sign) {
        self.signs.push((at, sign));
    }

    /// Records the state if a controller has applied a new entry.
    pub(super) fn follow(&mut self, at: Duration, truth: &mut Truth) {
        if truth.newest().is_some_and(|view| view.applied_index != self.applied_index) {
            self.record_state(at, truth);
        }
    }

    pub(super) fn record_state(&mut self, at: Duration, truth: &mut Truth) {
        let Some(view) = truth.newest() else { return };
        self.applied_index = view.applied_index;
        let mut state = State { at, ..State::default() };
        if let Some((topic_id, topic)) = view.state.topic_by_name(TOPIC) {
            self.folders = (0..topic.partitions.len()).map(|index| format!("/{topic_id}-{index}/")).collect();
            for (index, partition) in (0..).zip(&topic.partitions) {
                let end = |spu| (node(spu), truth.log_end(spu, PartitionId { topic_id, index }));
                let ends = [1, 2, 3].map(SpuId).map(end).into();
                state.partitions.push(Replicas { ends, ..Replicas::of(partition) });
            }
        }
        if let Some((topic_id, topic)) = view.state.topic_by_name(OFFSETS_TOPIC) {
            let index = coordinator_partition(GROUP, u32::try_from(topic.partitions.len()).unwrap_or(1));
            let partition = view.state.partition(PartitionId { topic_id, index });
            state.offsets = partition.map(Replicas::of).unwrap_or_default();
        }
        self.states.push(state);
    }

    /// Records the effect of the next fault of the plan.
    pub(super) fn injected(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Records what a power loss did to the logs of a node.
    pub(super) fn lost_power(&mut self, at: Duration, node: Node, before: &Segments, after: &Segments) {
        for (log, before) in before {
            let Some(after) = after.get(log) else { continue };
            let mut bytes = after.values();
            if bytes.next() == Some(&0) && bytes.next().is_some_and(|second| *second > 0) {
                self.sign(at, Sign::FirstSegmentEmptied(node));
            }
            let newest = before.last_key_value().filter(|(_, bytes)| before.len() > 1 && **bytes > 0);
            if newest.is_some_and(|(base, _)| after.get(base).is_none_or(|bytes| *bytes == 0)) {
                self.sign(at, Sign::NewSegmentLost(node));
            }
            if before.keys().next().is_some_and(|base| *base > 0) {
                self.sign(at, Sign::LostPowerAfterTrim(node));
            }
        }
    }

    pub(super) fn signs(&self) -> impl Iterator<Item = (Duration, Sign)> {
        self.signs.iter().copied()
    }

    pub(super) fn has(&self, wanted: Sign) -> bool {
        self.signs().any(|(_, sign)| sign == wanted)
    }

    /// Returns the latest state at this time.
    pub(super) fn at(&self, time: Duration) -> Option<&State> {
        self.states.iter().rfind(|state| state.at <= time)
    }

    /// Returns the partitions of the main topic at this time, with their indexes.
    pub(super) fn partitions(&self, time: Duration) -> impl Iterator<Item = (usize, &Replicas)> {
        self.at(time).into_iter().flat_map(|state| state.partitions.iter().enumerate())
    }

    /// Returns those of [`Self::partitions`] that the node leads.
    pub(super) fn led(&self, node: Node, time: Duration) -> impl Iterator<Item = (usize, &Replicas)> {
        self.partitions(time).filter(move |(_, replicas)| replicas.leader == Some(node))
    }

    pub(super) fn leads(&self, node: Node, time: Duration) -> bool {
        self.led(node, time).next().is_some()
    }

    /// True if the node is an in-sync follower of some partition.
    pub(super) fn follows(&self, node: Node, time: Duration) -> bool {
        self.partitions(time).any(|(_, now)| now.leader != Some(node) && now.in_sync.contains(&node))
    }

    /// Returns each state in which a partition has another leader than the last one that it had.
    pub(super) fn elections(&self, of: impl Fn(&State) -> Option<&Replicas>) -> Vec<Election<'_>> {
        let mut found: Vec<Election<'_>> = Vec::new();
        let mut last = None;
        for state in &self.states {
            let Some((replicas, to)) = of(state).and_then(|now| Some((now, now.leader?))) else { continue };
            if let Some(from) = last.replace(to).filter(|from| *from != to) {
                found.push(Election { at: state.at, from, to, replicas });
            }
        }
        found
    }

    /// As [`Self::elections`], for a partition of the main topic.
    pub(super) fn elections_of(&self, index: usize) -> Vec<Election<'_>> {
        self.elections(|state| state.partitions.get(index))
    }
}

/// A change of the leader.
pub(super) struct Election<'a> {
    pub(super) at: Duration,
    pub(super) from: Node,
    pub(super) to: Node,
    pub(super) replicas: &'a Replicas,
}

/// The course of a run, or the best case for a plan that has not run.
pub(super) struct Timeline<'a> {
    pub(super) plan: &'a Plan,
    pub(super) episodes: Vec<Episode>,
    seen: Option<&'a Seen>,
}

impl<'a> Timeline<'a> {
    /// Without `seen`, every fault has its effect, and [`Self::saw`] is always true. So a search can leave out most
    /// seeds without running them.
    pub(super) fn new(plan: &'a Plan, seen: Option<&'a Seen>) -> Self {
        let episode = |(index, &(from, fault)): (usize, &(Duration, Fault))| {
            let effect = seen.map_or(Some(&Effect::Done), |seen| seen.effects.get(index))?;
            let (fault, damage) = match (effect, fault) {
                (Effect::Done, _) => (fault, String::new()),
                (Effect::Damaged(damage), _) => (fault, damage.clone()),
                (Effect::Skipped, Fault::PowerLoss(node, _)) => (Fault::Kill(node), String::new()),
                (Effect::Skipped, _) => return None,
            };
            let end = plan.faults.iter().skip(index + 1).find(|(_, later)| ends(*later, fault));
            let partition =
                seen.and_then(|seen| seen.folders.iter().position(|folder| damage.contains(folder)));
            Some(Episode { fault, from, until: end.map_or(LAST, |(at, _)| *at), damage, partition })
        };
        Self { plan, episodes: plan.faults.iter().enumerate().filter_map(episode).collect(), seen }
    }

    /// Leaves out the damages that a run would probably skip. A disk is damaged only while all copies are in sync, and
    /// without `flush = ack` only if no other copy may have lost records.
    pub(super) fn without_unlikely_damages(mut self) -> Self {
        let all = self.episodes.clone();
        let prevents = |earlier: &Episode, at: Duration| match earlier.fault {
            Fault::Damage(Node::Spu(_), _) if self.plan.flush != FlushPolicy::Ack => true,
            Fault::Damage(Node::Spu(_), Damage::Rot(_) | Damage::Misdirected(_) | Damage::Unreadable(_)) => {
                false
            }
            Fault::Fill { node, .. }
            | Fault::NoInodes(node)
            | Fault::SpaceLies(node, _)
            | Fault::SyncFails(node)
            | Fault::Kill(node)
            | Fault::PowerLoss(node, _)
            | Fault::Isolate(node)
            | Fault::Hold(node)
            | Fault::Damage(node, _) => Node::SPUS.contains(&node) && at < earlier.until + CATCHING_UP,
            Fault::Reassign { .. } => true,
            _ => false,
        };
        self.episodes.retain(|episode| {
            !matches!(episode.fault, Fault::Damage(Node::Spu(_), _))
                || !all.iter().any(|earlier| earlier.from < episode.from && prevents(earlier, episode.from))
        });
        self
    }

    /// Asks a question that only a run can answer. Never negate the result.
    pub(super) fn saw(&self, question: impl FnOnce(&Seen) -> bool) -> bool {
        self.seen.is_none_or(question)
    }
}

/// True if `later` ends `fault`.
fn ends(later: Fault, fault: Fault) -> bool {
    match fault {
        Fault::Fill { node, .. } | Fault::NoInodes(node) => later == Fault::Free(node),
        _ => fault.disturbs().is_some_and(|(what, begins)| begins && later.disturbs() == Some((what, false))),
    }
}

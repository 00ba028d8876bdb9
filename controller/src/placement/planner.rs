//! Decides from plan to plan which moves begin and which are cancelled. The time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1;

use super::draft::{Plan, Step, StepAim};
use super::layout::Layout;
use super::outlook::{self, Delay};
use super::plan::{Aims, plan};
use super::progress::{Obstacle, Progress, Running};
use super::requested::{Move, other_end};
use super::sizes::Sizes;
use super::vacated::Vacated;
use super::waits::Waits;
use super::{Facts, NodeVolume};
use crate::cluster::{ClusterState, MoveCause, moves_are_paused};

/// Time for which a volume must be full before the partitions that it stops leave it. It may get room by itself.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);
/// For this time, no move that can wait undoes another move. Sizes change, and could otherwise send a replica back and forth.
pub(super) const REST: Duration = Duration::from_secs(3600);
/// Time for which a partition avoids a target at which it has made no progress.
const AVOID_FAILED: Duration = Duration::from_secs(600);

/// Settings of the moves that begin by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannerSettings {
    /// Most moves at the same time. As many again may end outages. With 0, none begins.
    pub moves_max: u32,
    /// Time for which a reason must last before replicas move, unless a partition is stopped or a node is drained.
    pub relief_after: Duration,
    /// Time for which a volume must be away before its replicas are rebuilt.
    pub rebuild_after: Duration,
    /// True if the volumes should be used evenly.
    pub balances: bool,
    /// Rate at which one node copies replicas; 0 for no limit.
    pub bytes_per_second: u64,
}

/// Everything that the leading controller knows at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Sight<'a> {
    /// The applied state.
    pub state: &'a ClusterState,
    /// Recent reports of volumes.
    pub facts: &'a Facts,
    /// The sizes of logs.
    pub sizes: &'a Sizes,
    /// The time on this controller's steady clock.
    pub now: Duration,
    /// The time of day, in milliseconds since 1970.
    pub date_ms: u64,
    /// True if an operator has cancelled a move lately. Only drains and rebuilds go on then.
    pub is_held: bool,
}

/// The result of one review.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decisions {
    /// Moves to cancel, each with the reason.
    pub cancel: Vec<(PartitionId, String)>,
    /// Moves to begin, and running ones that get another end.
    pub start: Vec<Move>,
    /// The running and the planned moves, for operators.
    pub outlook: v1::ListMovesResponse,
}

/// The memory of one leading controller.
#[derive(Debug)]
pub struct Planner {
    settings: PlannerSettings,
    waits: Waits,
    vacated: Vacated,
    running: BTreeMap<PartitionId, Progress>,
    /// Time since which the plans have had steps that can wait.
    wishes_since: Option<Duration>,
    /// The sources and the targets of recent moves.
    resting_until: BTreeMap<(PartitionId, NodeVolume), Duration>,
    failed_until: BTreeMap<(PartitionId, NodeVolume), Duration>,
}

impl Planner {
    /// A planner that has seen nothing yet.
    pub fn new(settings: PlannerSettings) -> Self {
        Self {
            settings,
            waits: Waits::default(),
            vacated: Vacated::default(),
            running: BTreeMap::new(),
            wishes_since: None,
            resting_until: BTreeMap::new(),
            failed_until: BTreeMap::new(),
        }
    }

    /// Looks at the running moves, and plans again.
    pub fn review(&mut self, sight: &Sight<'_>) -> Decisions {
        let layout = Layout::of(sight.state, sight.facts, sight.sizes);
        self.waits.look(sight, &layout, self.settings.rebuild_after);
        self.vacated.look(sight, &layout);
        let cancel = self.follow(sight, &layout);
        let aims = Aims {
            balances: self.settings.balances,
            is_asked: false,
            absences: self.waits.absences().clone(),
            vacated: self.vacated.places(),
            resting: self.resting_until.keys().copied().collect(),
            failed: self.failed_until.keys().copied().collect(),
        };
        let plan = plan(layout, &aims);
        let has_wishes = plan
            .steps
            .iter()
            .any(|step| matches!(step.aim, StepAim::Racks | StepAim::Forecast | StepAim::Balance));
        self.wishes_since = has_wishes.then(|| self.wishes_since.unwrap_or(sight.now));
        let delays = self.delays(sight, &plan);
        let mut start = Vec::new();
        for (step, _) in plan.steps.iter().zip(&delays).filter(|(_, delay)| delay.is_none()) {
            let Some(planned) = Move::of(sight.state, step) else { continue };
            // A short move may end before the next review.
            self.rest(step.partition, planned.cause, [step.from, step.to], sight.now);
            self.vacated.note_own_move(step.from);
            start.push(planned);
        }
        let other_ends = running(sight.state).filter_map(|(id, ..)| other_end(sight.state, id));
        start.extend(other_ends.filter(|changed| cancel.iter().all(|(id, _)| *id != changed.partition)));
        let outlook = outlook::of_review(sight, &self.settings, &self.running, &plan, &delays);
        Decisions { cancel, start, outlook }
    }

    /// Notes the progress of the running moves. Returns those to cancel.
    fn follow(&mut self, sight: &Sight<'_>, layout: &Layout) -> Vec<(PartitionId, String)> {
        let now = sight.now;
        let before = std::mem::take(&mut self.running);
        let mut cancel = Vec::new();
        self.resting_until.retain(|_, until| now < *until);
        self.failed_until.retain(|_, until| now < *until);
        for running @ (id, partition, moving) in running(sight.state) {
            let before = before.get(&id).filter(|before| before.since_index == moving.since_index);
            let progress = Progress::of(sight, layout, running, before);
            if let Some(reason) = progress.verdict(sight, layout, &self.settings, running) {
                if matches!(progress.obstacle(), Some(Obstacle::NoProgress)) {
                    self.failed_until
                        .extend(partition.arriving().map(|place| ((id, place), now + AVOID_FAILED)));
                }
                cancel.push((id, reason));
            }
            let changing = [only_in(&moving.from, &moving.to), only_in(&moving.to, &moving.from)].concat();
            self.rest(id, moving.cause, changing, now);
            self.running.insert(id, progress);
        }
        cancel
    }

    /// Begins the rest after a move between these places.
    fn rest(
        &mut self,
        id: PartitionId,
        cause: MoveCause,
        places: impl IntoIterator<Item = NodeVolume>,
        now: Duration,
    ) {
        // These moves should be undone as soon as their node is back.
        if !matches!(cause, MoveCause::Rebuild | MoveCause::Drain) {
            self.resting_until.extend(places.into_iter().map(|place| ((id, place), now + REST)));
        }
    }

    /// For each step, the reason why it does not begin now.
    fn delays(&self, sight: &Sight<'_>, plan: &Plan) -> Vec<Option<Delay>> {
        let works = |(id, ..): &Running<'_>| {
            self.running.get(id).is_some_and(|progress| progress.obstacle().is_none())
        };
        let mut slots = Slots { most: self.settings.moves_max, moves: 0, reliefs: 0 };
        running(sight.state).filter(works).for_each(|(.., moving)| slots.take(moving.cause));
        let mut delay_of = |step: &Step| {
            let delay =
                self.wait_of(sight, step).or_else(|| (!slots.has_one_for(step.aim)).then_some(Delay::Turn));
            if delay.is_none() {
                slots.take(step.aim.cause());
            }
            delay
        };
        plan.steps.iter().map(&mut delay_of).collect()
    }

    /// The reason why a step would not begin, even if nothing else were moving.
    fn wait_of(&self, sight: &Sight<'_>, step: &Step) -> Option<Delay> {
        let relief_after = self.settings.relief_after;
        let short_since = self.waits.short_since(step.from);
        let after = |wait: Duration, since: Option<Duration>| {
            let left = since.map_or(wait, |since| since.saturating_add(wait).saturating_sub(sight.now));
            (since.is_none() || !left.is_zero()).then_some(Delay::Wait(left))
        };
        match step.aim {
            _ if moves_are_paused(sight.state) => Some(Delay::Paused),
            _ if self.settings.moves_max == 0 => Some(Delay::SwitchedOff),
            _ if !step.is_next => Some(Delay::Turn),
            StepAim::Rebuild | StepAim::Drain => None,
            _ if sight.is_held => Some(Delay::Held),
            // The volume delays its trims only for a few seconds, unless it sees a move.
            StepAim::MakeRoom | StepAim::SpareRecords => None,
            StepAim::Outage => after(relief_after.min(OUTAGE_AFTER), short_since),
            StepAim::Relief => after(relief_after, short_since),
            StepAim::Racks | StepAim::Forecast | StepAim::Balance => after(relief_after, self.wishes_since),
        }
    }
}

/// Counts the moves that may run at the same time.
struct Slots {
    most: u32,
    moves: u32,
    reliefs: u32,
}

impl Slots {
    fn has_one_for(&self, aim: StepAim) -> bool {
        match aim {
            // Long moves of other kinds must not keep a partition stopped.
            StepAim::Outage => self.reliefs < self.most,
            StepAim::Balance => self.moves == 0,
            _ => self.moves < self.most,
        }
    }

    fn take(&mut self, cause: MoveCause) {
        self.moves += 1;
        self.reliefs += u32::from(cause == MoveCause::Relief);
    }
}

/// The moves that run.
pub(super) fn running(state: &ClusterState) -> impl Iterator<Item = Running<'_>> {
    state
        .partitions()
        .filter_map(|(id, _, partition)| Some((id, partition, partition.reassignment.as_ref()?)))
}

/// The `places` that are not among the `others`.
pub(super) fn only_in(places: &[NodeVolume], others: &[NodeVolume]) -> Vec<NodeVolume> {
    places.iter().filter(|place| !others.contains(place)).copied().collect()
}

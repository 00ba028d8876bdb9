//! Decides from plan to plan which moves begin and which are cancelled. The time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1;

use super::draft::{Aim, Plan, Step};
use super::layout::Layout;
use super::plan::{Aims, plan};
use super::progress::{Obstacle, Progress, Running, STALLED_AFTER};
use super::requested::{Move, other_end};
use super::sizes::Sizes;
use super::waits::Waits;
use super::{Facts, Place};
use crate::cluster::{ClusterState, MoveCause, assignments, moves_are_paused};

/// Time for which a volume must be full before the partitions that it stops leave it. It may get room by itself.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);
/// After a move, a partition stays where it is for this time, unless it must move.
const REST: Duration = Duration::from_secs(3600);
/// Time for which a partition avoids a target at which it has made no progress.
const AVOID_FAILED: Duration = Duration::from_secs(600);
const LISTED_MAX: usize = 1000;
const STALLED_MAX: usize = 16;

/// Settings of the moves that begin by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannerSettings {
    /// Most moves at the same time. As many again may end outages. With 0, none begins.
    pub moves_max: u32,
    /// Time for which a reason must last before replicas move, unless a partition is stopped or a node is drained.
    pub relief_after: Duration,
    /// Time for which a volume must be away before its replicas are rebuilt.
    pub rebuild_after: Duration,
    /// True if the volumes should be used evenly. `None` stands for true from feature level 9 on.
    pub balances: Option<bool>,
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
    running: BTreeMap<PartitionId, Progress>,
    /// Time since which the plans have had steps that can wait.
    wishes_since: Option<Duration>,
    resting_until: BTreeMap<PartitionId, Duration>,
    failed_until: BTreeMap<(PartitionId, Place), Duration>,
}

impl Planner {
    /// A planner that has seen nothing yet.
    pub fn new(settings: PlannerSettings) -> Self {
        let (running, resting_until, failed_until) = Default::default();
        Self { settings, waits: Waits::default(), running, wishes_since: None, resting_until, failed_until }
    }

    /// Looks at the running moves, and plans again.
    pub fn review(&mut self, sight: &Sight<'_>) -> Decisions {
        let (state, now) = (sight.state, sight.now);
        let layout = Layout::of(state, sight.facts, sight.sizes);
        self.waits.look(state, &layout, now, sight.date_ms);
        let cancel = self.follow(sight, &layout);
        let heals = state.feature_level().has(Feature::SelfHealing);
        let aims = Aims {
            heals,
            balances: self.settings.balances.unwrap_or(heals),
            is_asked: false,
            lost: self.waits.away_for(self.settings.rebuild_after, now),
            resting: self.resting_until.keys().copied().collect(),
            failed: self.failed_until.keys().copied().collect(),
        };
        let plan = plan(layout, &aims);
        let has_wishes = plan.steps.iter().any(|step| can_wait(step.aim));
        self.wishes_since = has_wishes.then(|| self.wishes_since.unwrap_or(now));
        let start = self.due(sight, &plan).into_iter().filter_map(|step| {
            let planned = Move::of(state, step)?;
            // Controllers of earlier versions know no such cause.
            Some(if !heals && step.aim == Aim::Balance {
                Move { cause: MoveCause::Asked, ..planned }
            } else {
                planned
            })
        });
        let changed = running(state).filter(|_| heals).filter_map(|(id, ..)| other_end(state, id));
        let changed = changed.filter(|it| cancel.iter().all(|(id, _)| *id != it.partition));
        let start: Vec<Move> = start.chain(changed).collect();
        // A short move may end before the next review.
        self.resting_until.extend(start.iter().map(|planned| (planned.partition, now + REST)));
        Decisions { cancel, start, outlook: self.outlook(sight, &plan) }
    }

    /// Notes the progress of the running moves. Returns those to cancel.
    fn follow(&mut self, sight: &Sight<'_>, layout: &Layout) -> Vec<(PartitionId, String)> {
        let (before, mut cancel, now) = (std::mem::take(&mut self.running), Vec::new(), sight.now);
        self.resting_until.retain(|_, until| now < *until);
        self.failed_until.retain(|_, until| now < *until);
        for running @ (id, partition, moving) in running(sight.state) {
            let before = before.get(&id).filter(|before| before.since_index == moving.since_index);
            let progress = Progress::of(sight, layout, running, before);
            if let Some(reason) = progress.verdict(sight, &self.settings, running) {
                if matches!(progress.obstacle(), Some(Obstacle::NoProgress)) {
                    self.failed_until
                        .extend(partition.arriving().map(|place| ((id, place), now + AVOID_FAILED)));
                }
                cancel.push((id, reason));
            }
            self.resting_until.insert(id, now + REST);
            self.running.insert(id, progress);
        }
        cancel
    }

    /// The steps that may begin now.
    fn due<'a>(&self, sight: &Sight<'_>, plan: &'a Plan) -> Vec<&'a Step> {
        let (now, wait) = (sight.now, self.settings.relief_after);
        let is_due = |step: &&Step| {
            let short_for = self.waits.short_for(step.from, now);
            match step.aim {
                _ if !step.is_next || moves_are_paused(sight.state) => false,
                Aim::Rebuild | Aim::Drain => true,
                _ if sight.is_held => false,
                Aim::MakeRoom => true,
                Aim::Outage => short_for >= Some(wait.min(OUTAGE_AFTER)),
                Aim::Relief => short_for >= Some(wait),
                Aim::Racks | Aim::Forecast | Aim::Balance => {
                    self.wishes_since.is_some_and(|since| now.saturating_sub(since) >= wait)
                }
            }
        };
        let works = |(id, ..): &Running<'_>| self.running.get(id).is_some_and(|it| it.obstacle().is_none());
        let (mut all, mut reliefs) = (0, 0);
        for (.., moving) in running(sight.state).filter(works) {
            (all, reliefs) = (all + 1, reliefs + u32::from(moving.cause == MoveCause::Relief));
        }
        let most = self.settings.moves_max;
        let has_place = |step: &&Step| {
            let has_place = match step.aim {
                // Long moves of other kinds must not keep a partition stopped.
                Aim::Outage => reliefs < most,
                Aim::Balance => all == 0 && most > 0,
                _ => all < most,
            };
            all += u32::from(has_place);
            reliefs += u32::from(has_place && step.aim.cause() == MoveCause::Relief);
            has_place
        };
        plan.steps.iter().filter(is_due).filter(has_place).collect()
    }

    fn outlook(&self, sight: &Sight<'_>, plan: &Plan) -> v1::ListMovesResponse {
        let mut outlook = outlook_of(sight.state, plan);
        let (mut summary, mut listed, mut rates) =
            (outlook.summary.take().unwrap_or_default(), Vec::new(), Vec::new());
        for (id, _, moving) in running(sight.state) {
            let Some(progress) = self.running.get(&id) else { continue };
            let (obstacle, stalled) =
                (progress.obstacle().map(Obstacle::in_words), progress.stalled_for(sight.now));
            if let Some(obstacle) =
                obstacle.clone().filter(|_| stalled >= STALLED_AFTER && summary.stalled.len() < STALLED_MAX)
            {
                let stalled_ms = u64::try_from(stalled.as_millis()).unwrap_or(u64::MAX);
                summary.stalled.push(v1::StalledMove {
                    topic_id: id.topic_id.to_bytes(),
                    partition: id.index,
                    stalled_ms,
                    obstacle,
                });
            }
            summary.running += 1;
            summary.left_bytes = summary.left_bytes.saturating_add(progress.bytes - progress.copied);
            rates.extend(progress.rate(sight.now));
            let only_in = |one: &[Place], other: &[Place]| {
                one.iter().filter(|it| !other.contains(it)).copied().collect::<Vec<_>>()
            };
            listed.push(v1::MoveStatus {
                is_running: true,
                reason: moving.cause.name().to_owned(),
                bytes: progress.bytes,
                copied_bytes: progress.copied,
                obstacle: obstacle.unwrap_or_default(),
                ..status(
                    sight.state,
                    id,
                    moving.cause,
                    &only_in(&moving.from, &moving.to),
                    &only_in(&moving.to, &moving.from),
                )
            });
        }
        let rate = if rates.is_empty() {
            self.settings.bytes_per_second
        } else {
            rates.into_iter().fold(0, u64::saturating_add)
        };
        summary.left_ms = summary.left_bytes.saturating_mul(1000).checked_div(rate).unwrap_or(0);
        listed.append(&mut outlook.moves);
        listed.truncate(LISTED_MAX);
        v1::ListMovesResponse { moves: listed, summary: Some(summary) }
    }
}

/// The steps of a plan and its shortfalls, for operators.
pub fn outlook_of(state: &ClusterState, plan: &Plan) -> v1::ListMovesResponse {
    let listed = plan.steps.iter().take(LISTED_MAX).map(|step| v1::MoveStatus {
        reason: step.aim.in_words().to_owned(),
        bytes: step.bytes,
        ..status(state, step.partition, step.aim.cause(), &[step.from], &[step.to])
    });
    let shortfalls = plan.shortfalls.iter().map(|((spu, aim), it)| v1::Shortfall {
        spu_id: spu.0,
        cause: aim.cause().to_wire().into(),
        replicas: it.replicas,
        missing_bytes: it.bytes,
    });
    let summary = v1::MoveSummary {
        planned: u32::try_from(plan.steps.len()).unwrap_or(u32::MAX),
        left_bytes: plan.steps.iter().map(|step| step.bytes).fold(0, u64::saturating_add),
        is_paused: moves_are_paused(state),
        shortfalls: shortfalls.collect(),
        ..Default::default()
    };
    v1::ListMovesResponse { moves: listed.collect(), summary: Some(summary) }
}

fn status(
    state: &ClusterState,
    id: PartitionId,
    cause: MoveCause,
    leaving: &[Place],
    arriving: &[Place],
) -> v1::MoveStatus {
    v1::MoveStatus {
        topic_id: id.topic_id.to_bytes(),
        topic: state.topic(id.topic_id).map(|topic| topic.name.clone()).unwrap_or_default(),
        partition: id.index,
        leaving: assignments(leaving),
        arriving: assignments(arriving),
        cause: cause.to_wire().into(),
        ..Default::default()
    }
}

fn running(state: &ClusterState) -> impl Iterator<Item = Running<'_>> {
    state
        .partitions()
        .filter_map(|(id, _, partition)| Some((id, partition, partition.reassignment.as_ref()?)))
}

fn can_wait(aim: Aim) -> bool {
    matches!(aim, Aim::Racks | Aim::Forecast | Aim::Balance)
}

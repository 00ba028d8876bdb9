//! Shows operators the moves that run, are planned, or are withheld.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::v1;

use super::NodeVolume;
use super::draft::{Plan, StepAim};
use super::layout::Layout;
use super::plan::plan_drain;
use super::planner::{PlannerSettings, Sight, only_in, running};
use super::progress::{Obstacle, Progress, STALLED_AFTER};
use super::targets::NAMED_MAX;
use crate::cluster::{ClusterState, MoveCause, assignments, moves_are_paused};

/// The limit of each list in the answer. It keeps the answer far below the size limit of a message.
pub(super) const LISTED_MAX: usize = 1000;
/// The summary is part of each status of the cluster, so it names only a few stalled moves.
const STALLED_MAX: usize = 16;

/// The reason why a planned step does not begin yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delay {
    Paused,
    SwitchedOff,
    Held,
    /// Its reason must last for this much longer.
    Wait(Duration),
    Turn,
}

impl Delay {
    fn in_words(self) -> String {
        match self {
            Self::Paused => "automatic moves are paused".to_owned(),
            Self::SwitchedOff => "the controllers' setting replica_moves_max is 0".to_owned(),
            Self::Held => "an operator has cancelled a move lately".to_owned(),
            Self::Wait(left) => format!("it begins in {} if its reason lasts", time_in_words(left)),
            Self::Turn => "other moves come first".to_owned(),
        }
    }
}

/// Rounds up to seconds or minutes.
pub(super) fn time_in_words(time: Duration) -> String {
    match time.as_millis().div_ceil(1000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

fn missing_in_words(state: &ClusterState, missing: &BTreeMap<NodeVolume, u64>) -> String {
    let part = |(&(spu, id), bytes): (&NodeVolume, &u64)| {
        let path = state.spus().volume(spu, id).map_or("", |volume| volume.path.as_str());
        format!("{}MiB on spu {spu} {path}", bytes.div_ceil(1 << 20))
    };
    let parts: Vec<_> = missing.iter().take(NAMED_MAX).map(part).collect();
    parts.join(", ") + if missing.len() > NAMED_MAX { ", and the rest on further volumes" } else { "" }
}

/// The steps of a plan, its withheld moves and its shortfalls.
pub fn outlook_of(state: &ClusterState, plan: &Plan) -> v1::ListMovesResponse {
    let planned = plan.steps.iter().take(LISTED_MAX).map(|step| v1::MoveStatus {
        reason: step.aim.in_words().to_owned(),
        bytes: step.bytes,
        ..status(state, step.partition, step.aim.cause(), &[step.from], &[step.to])
    });
    let withheld = plan.withheld.iter().map(|withheld| v1::MoveStatus {
        reason: withheld.aim.in_words().to_owned(),
        bytes: withheld.bytes,
        obstacle: withheld.hindrance.in_words(),
        ..status(state, withheld.partition, withheld.aim.cause(), &[withheld.from], &[])
    });
    let shortfalls = plan.shortfalls.iter().map(|((spu, aim), shortfall)| v1::Shortfall {
        spu_id: spu.0,
        cause: aim.cause().to_wire().into(),
        replicas: shortfall.replicas,
        missing_bytes: shortfall.missing.values().copied().fold(0, u64::saturating_add),
        missing_where: missing_in_words(state, &shortfall.missing),
        replicas_without_node: shortfall.replicas_without_node,
    });
    let summary = v1::MoveSummary {
        planned: saturate::<u32>(plan.steps.len()),
        withheld: saturate::<u32>(plan.withheld_total),
        left_bytes: plan.steps.iter().map(|step| step.bytes).fold(0, u64::saturating_add),
        is_paused: moves_are_paused(state),
        shortfalls: shortfalls.collect(),
        ..Default::default()
    };
    v1::ListMovesResponse { moves: planned.collect(), summary: Some(summary), withheld: withheld.collect() }
}

/// The moves that would empty the volumes at these places, and the least time that they take at the configured rate.
pub fn preview_drain(
    state: &ClusterState,
    layout: Layout,
    settings: &PlannerSettings,
    is_drained: impl Fn(NodeVolume) -> bool,
) -> v1::ListMovesResponse {
    let plan = plan_drain(layout, is_drained);
    let mut received = BTreeMap::<SpuId, u64>::new();
    for step in plan.steps.iter().filter(|step| step.aim == StepAim::Drain) {
        let bytes = received.entry(step.to.0).or_default();
        *bytes = bytes.saturating_add(step.bytes);
    }
    let mut outlook = outlook_of(state, &plan);
    let summary = outlook.summary.get_or_insert_default();
    // Each node copies at the full rate, and at most `moves_max` nodes copy at the same time.
    let of_busiest_node = received.into_values().max().unwrap_or(0);
    let of_each_slot = summary.left_bytes / u64::from(settings.moves_max.max(1));
    summary.left_ms = copy_ms(of_busiest_node.max(of_each_slot), settings.bytes_per_second);
    outlook
}

/// The running moves, and then the plan. `delays` has an entry for each step.
pub(super) fn of_review(
    sight: &Sight<'_>,
    settings: &PlannerSettings,
    progresses: &BTreeMap<PartitionId, Progress>,
    plan: &Plan,
    delays: &[Option<Delay>],
) -> v1::ListMovesResponse {
    let mut outlook = outlook_of(sight.state, plan);
    for (status, delay) in outlook.moves.iter_mut().zip(delays) {
        status.obstacle = delay.map(Delay::in_words).unwrap_or_default();
    }
    let summary = outlook.summary.get_or_insert_default();
    let mut listed = Vec::new();
    for (id, _, moving) in running(sight.state) {
        let Some(progress) = progresses.get(&id) else { continue };
        if summary.stalled.len() < STALLED_MAX {
            summary.stalled.extend(stalled(id, progress, sight.now));
        }
        summary.running += 1;
        summary.left_bytes = summary.left_bytes.saturating_add(progress.bytes - progress.copied);
        let leaving = only_in(&moving.from, &moving.to);
        let arriving = only_in(&moving.to, &moving.from);
        listed.push(v1::MoveStatus {
            is_running: true,
            reason: moving.cause.name().to_owned(),
            bytes: progress.bytes,
            copied_bytes: progress.copied,
            obstacle: progress.obstacle().map(Obstacle::in_words).unwrap_or_default(),
            ..status(sight.state, id, moving.cause, &leaving, &arriving)
        });
    }
    let measured =
        progresses.values().filter_map(|progress| progress.rate(sight.now)).reduce(u64::saturating_add);
    summary.left_ms = copy_ms(summary.left_bytes, measured.unwrap_or(settings.bytes_per_second));
    listed.append(&mut outlook.moves);
    listed.truncate(LISTED_MAX);
    v1::ListMovesResponse { moves: listed, ..outlook }
}

fn stalled(id: PartitionId, progress: &Progress, now: Duration) -> Option<v1::StalledMove> {
    let stalled_for = progress.stalled_for(now);
    let obstacle = progress.obstacle().filter(|_| stalled_for >= STALLED_AFTER)?;
    Some(v1::StalledMove {
        topic_id: id.topic_id.to_bytes(),
        partition: id.index,
        stalled_ms: millis(stalled_for),
        obstacle: obstacle.in_words(),
    })
}

/// 0 without a rate.
fn copy_ms(bytes: u64, bytes_per_second: u64) -> u64 {
    if bytes_per_second == 0 { 0 } else { bytes.saturating_mul(1000).div_ceil(bytes_per_second) }
}

fn status(
    state: &ClusterState,
    id: PartitionId,
    cause: MoveCause,
    leaving: &[NodeVolume],
    arriving: &[NodeVolume],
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

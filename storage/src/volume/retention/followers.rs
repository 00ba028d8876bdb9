//! Trims for followers. A follower plans its share of a reclaim, and its leader deletes the records.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId};

use crate::log::{OnPressure, TrimmedBy};
use crate::space::ReclaimPlan;
use crate::space::reclaim::{Deletion, ReclaimReason, Step};
use crate::volume::context::Context;
use crate::volume::logs::Logs;
use crate::volume::logs::trim::delete_segments;
use crate::volume::{ReplicaGuard, ReplicaGuards, VolumeEvent};

/// Deletes the records before `to` as the leader, as far as the topic and `guard` allow it.
pub(crate) fn trim_for(
    logs: &mut Logs,
    partition: &PartitionId,
    (to, age): (Offset, Duration),
    guard: ReplicaGuard,
    cx: &mut Context,
) {
    let Some(log) = logs.get(partition).filter(|entry| entry.may_trim()).map(|entry| entry.log()) else {
        return;
    };
    let group_floor = match log.settings().on_pressure {
        OnPressure::Refuse => return,
        OnPressure::Trim => guard.group_floor,
        OnPressure::TrimPastActiveGroups => None,
    };
    let (start, committed) = (log.offsets().log_start(), log.offsets().high_watermark());
    let to = [guard.replicated_to, group_floor, log.settings().unread_from]
        .into_iter()
        .flatten()
        .fold(to.min(committed), Offset::min);
    if !guard.leads || age < log.settings().min_retention || to <= start {
        return;
    }
    let whole = log.segments().facts(cx.time.ms()).take_while(|segment| segment.end_offset <= to);
    let deletion = Deletion {
        partition: *partition,
        base_offset: start,
        end_offset: to,
        bytes: whole.map(|segment| segment.bytes).sum(),
        reason: ReclaimReason::Pressure,
    };
    if delete_segments(logs, &[deletion], None, cx) > 0 && cx.space.pending_bytes() == 0 {
        cx.has_freed();
    }
}

/// Returns the plan without the deletions that only a leader may decide, and reports these as events.
pub(super) fn leave_to_leaders(
    mut plan: ReclaimPlan,
    (logs, guards): (&Logs, &ReplicaGuards),
    pressed_by: Option<TrimmedBy>,
    cx: &mut Context,
) -> ReclaimPlan {
    let is_of_leader = |deletion: &Deletion| {
        deletion.reason == ReclaimReason::Pressure
            && guards.get(&deletion.partition).is_some_and(|guard| guard.asks_leader)
    };
    let asks =
        pressed_by.is_some_and(|by| by == TrimmedBy::Operator || is_worth_asking(plan.bytes, logs, cx));
    let mut ends = BTreeMap::new();
    let mut bytes = 0;
    for deletion in plan.deletions().filter(|deletion| is_of_leader(deletion)) {
        ends.insert(deletion.partition, deletion.end_offset);
        bytes += deletion.bytes;
    }
    plan.bytes = plan.bytes.saturating_sub(bytes);
    plan.steps.retain(|step| !matches!(step, Step::Delete(deletion) if is_of_leader(deletion)));
    if asks {
        cx.events.extend(ends.into_iter().map(|(partition, to)| VolumeEvent::TrimWanted { partition, to }));
    }
    plan
}

/// A trim deletes records on all replicas. So a follower asks for none that would leave its volume read-only. It also
/// waits for a job that empties a log, because no plan counts these bytes.
pub(super) fn is_worth_asking(planned_bytes: u64, logs: &Logs, cx: &Context) -> bool {
    let view = cx.space.view();
    let free = view.facts.free_bytes.saturating_add(cx.space.pending_bytes()).saturating_add(planned_bytes);
    let stays_full = view.level == DiskLevel::ReadOnly && free < view.recovery_bytes;
    !stays_full && !logs.entries().any(|entry| entry.is_lent() && entry.is_being_trimmed())
}

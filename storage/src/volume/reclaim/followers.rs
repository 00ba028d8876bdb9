//! Trims for followers. A follower plans its share of a reclaim, and its leader deletes the records.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::Wanted;
use crate::log::{OnPressure, TrimmedBy};
use crate::space::reclaim::{Deletion, ReclaimReason, Step};
use crate::space::{ReclaimPlan, Want};
use crate::volume::{Entry, ReplicaGuard, ReplicaGuards, Volume, VolumeEvent};

impl Volume {
    /// Deletes the records before `to` because a follower needs the room, as far as the topic and `guard` allow it. The
    /// follower knows that these records are at least `age` old. If a rework empties the log, its start moves afterwards.
    ///
    /// The follower judges the age because its segments end elsewhere. A segment here may also hold younger records.
    pub fn trim_for_follower(
        &mut self,
        partition: &PartitionId,
        (to, age): (Offset, Duration),
        guard: ReplicaGuard,
    ) {
        let is_free = |entry: &&Entry| entry.configured && !entry.is_being_trimmed() && !entry.is_locked();
        let Some(Entry { log, .. }) = self.logs.get(partition).filter(is_free) else { return };
        let group_floor = match log.settings().on_pressure {
            OnPressure::Refuse => return,
            OnPressure::Trim => guard.group_floor,
            OnPressure::TrimPastActiveGroups => None,
        };
        let (start, committed) = (log.offsets().log_start(), log.offsets().high_watermark());
        let to =
            [guard.replicated_to, group_floor].into_iter().flatten().fold(to.min(committed), Offset::min);
        if !guard.leads || age < log.settings().min_retention || to <= start {
            return;
        }
        let whole = log.sealed().iter().take_while(|segment| segment.end_offset <= to);
        let active = if to == log.active().end_offset { log.active().disk_bytes() } else { 0 };
        let deletion = Deletion {
            partition: *partition,
            base_offset: start,
            end_offset: to,
            bytes: whole.map(|segment| segment.disk_bytes()).sum::<u64>() + active,
            reason: ReclaimReason::Pressure,
        };
        if self.carry_out(*partition, &[deletion], None) > 0 && self.pending_bytes() == 0 {
            self.look_again();
        }
    }

    /// Lowers a demand by the room that came since it was made. Leaders trim at any moment.
    pub(super) fn still_wanted(&self, wanted: Wanted) -> Wanted {
        if wanted.by != TrimmedBy::Pressure {
            return wanted;
        }
        let goal = self.marks().bytes(DiskLevel::Reclaim).exit;
        let bytes = wanted.want.bytes.min(goal.saturating_sub(self.level().facts.free_bytes));
        Wanted { want: Want { bytes, ..wanted.want }, ..wanted }
    }

    /// Returns the plan without the deletions that only a leader may decide, and reports these as events.
    pub(super) fn leave_to_leaders(
        &mut self,
        mut plan: ReclaimPlan,
        guards: &ReplicaGuards,
        pressed: Option<Wanted>,
    ) -> ReclaimPlan {
        let is_of_leader = |deletion: &Deletion| {
            deletion.reason == ReclaimReason::Pressure
                && guards.get(&deletion.partition).is_some_and(|guard| guard.asks_leader)
        };
        let is_ordered = pressed.is_some_and(|wanted| wanted.by == TrimmedBy::Operator);
        let asks = is_ordered || self.is_worth_asking(plan.bytes);
        let mut ends = BTreeMap::new();
        let mut bytes = 0;
        for deletion in plan.deletions().filter(|deletion| is_of_leader(deletion)) {
            ends.insert(deletion.partition, deletion.end_offset);
            bytes += deletion.bytes;
        }
        plan.bytes = plan.bytes.saturating_sub(bytes);
        plan.steps.retain(|step| !matches!(step, Step::Delete(deletion) if is_of_leader(deletion)));
        if asks {
            self.events
                .extend(ends.into_iter().map(|(partition, to)| VolumeEvent::TrimWanted { partition, to }));
        }
        plan
    }

    /// A trim deletes records on all replicas. So a follower asks for none that would leave its volume read-only. It also
    /// waits for an errand that empties a log, because no plan counts these bytes.
    fn is_worth_asking(&self, planned_bytes: u64) -> bool {
        let view = self.level();
        let free = view.facts.free_bytes.saturating_add(self.pending_bytes()).saturating_add(planned_bytes);
        let stays_full =
            view.level == DiskLevel::ReadOnly && free < self.marks().bytes(DiskLevel::ReadOnly).exit;
        !stays_full && !self.logs.values().any(|entry| entry.away.is_some() && entry.is_being_trimmed())
    }
}

//! Retention and reclaim: makes a plan from the state of the logs, and deletes according to the plan.

use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::steady::Steady;

use super::rework::Step;
use super::{Entry, ReplicaGuards, Volume, VolumeEvent};
use crate::log::{OnPressure, TrimmedBy};
use crate::space::reclaim::{Deletion, Pressure, ReclaimReason};
use crate::space::{ReclaimPlan, ReplicaFacts, RunningReclaim, SegmentFacts, Want, reclaim};

/// Number of logs trimmed in one turn. The others wait for the next tick, so that the owner can do other
/// work.
const TRIMS_A_TURN: usize = 32;

/// Space to be freed beyond the space that retention frees.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    pub(super) want: Want,
    /// The decision behind it.
    pub(super) by: TrimmedBy,
}

impl Volume {
    /// Returns the plan of a reclaim for `want` without carrying it out.
    pub fn reclaim_plan(&self, want: Want, guards: &ReplicaGuards) -> ReclaimPlan {
        reclaim::plan(&self.replica_facts(guards), want)
    }

    /// Reclaims space for `want` with the next tick, by order of an operator.
    pub fn reclaim_now(&mut self, want: Want) {
        self.reclaim_wanted = Some(Wanted { want, by: TrimmedBy::Operator });
    }

    /// Sets the cluster time: it is `wall_ms` at `now`. From now on ages count by this time, even if it is
    /// far from the time known before. Some records were appended while the time was unknown, or have a time
    /// in the future from a wrong clock. These records count as appended now.
    pub fn synchronise(&mut self, now: Duration, wall_ms: u64) {
        self.time.now = now;
        self.time.steady = Some(Steady::new(now, wall_ms));
        self.logs.values_mut().for_each(|entry| entry.bound_times(wall_ms));
    }

    /// Estimates the space that retention alone will free. Producers then wait for it instead of being
    /// refused.
    pub(super) fn expect_reclaim(&mut self) {
        let want = Want::default();
        let plan = reclaim::plan(&self.replica_facts(&ReplicaGuards::new()), want);
        self.running_reclaim = RunningReclaim { bytes_to_come: plan.bytes + self.pending_bytes() };
    }

    /// Frees the space that is wanted under pressure. Without pressure, deletes only what retention allows.
    pub(super) fn run_reclaim(&mut self, guards: &ReplicaGuards) {
        let pressed = self.reclaim_wanted.take();
        // Files that were removed before will free a part of the wanted space.
        let want = pressed.map_or_else(Want::default, |wanted| wanted.want.less(self.pending_bytes(), 0));
        let plan = reclaim::plan(&self.replica_facts(guards), want);
        // A log that is being trimmed may have more to free, so the missing amount is not known yet.
        if pressed.is_some() && !self.logs.values().any(Entry::is_being_trimmed) {
            self.reclaim_missing_bytes = plan.missing_bytes;
        }
        let trims = trims(&plan);
        let (mut freed, mut segments, mut more) = (0u64, 0usize, trims.len() > TRIMS_A_TURN);
        for (partition, deletions) in trims.iter().take(TRIMS_A_TURN) {
            if self.is_locked(partition) && (pressed.is_none() || self.hands_out_reworks()) {
                more = true;
                continue;
            }
            freed += self.carry_out(*partition, deletions, pressed);
            segments += deletions.len();
        }
        let left = plan.bytes.saturating_sub(freed);
        if more {
            // The next tick continues. Retention then goes on even if the pressure ends, and the rest of the
            // wanted space is freed.
            self.time.retention_at = self.time.now;
            self.reclaim_wanted =
                pressed.map(|wanted| Wanted { want: wanted.want.less(freed, segments), ..wanted });
        }
        let pending = self.pending_bytes();
        self.running_reclaim = RunningReclaim { bytes_to_come: if more { left } else { 0 } + pending };
        if freed > 0 && pending == 0 {
            self.look_again();
        }
    }

    fn carry_out(&mut self, partition: PartitionId, deletions: &[Deletion], pressed: Option<Wanted>) -> u64 {
        let Some(last) = deletions.last() else { return 0 };
        let to = last.end_offset;
        let by = match last.reason {
            ReclaimReason::Age => TrimmedBy::Age,
            ReclaimReason::Size => TrimmedBy::Size,
            ReclaimReason::Pressure => pressed.map_or(TrimmedBy::Pressure, |wanted| wanted.by),
            ReclaimReason::LeaderLogStart => TrimmedBy::OtherCopy,
        };
        if self.empties(&partition, to) && self.reworks_elsewhere(&partition) {
            let events = deletions.iter().map(reclaimed).collect();
            self.begin_rework(&partition, Step::Trim { to, by, events });
            return deletions.iter().map(|deletion| deletion.bytes).sum();
        }
        match self.with_log(&partition, |log, env| log.trim_head(env, to, by)) {
            Some(Ok(freed)) => {
                self.events.extend(deletions.iter().map(reclaimed));
                freed
            }
            Some(Err(error)) => {
                self.note_failure(&error, 0);
                0
            }
            None => 0,
        }
    }

    fn replica_facts(&self, guards: &ReplicaGuards) -> Vec<ReplicaFacts> {
        let configured = self.logs.iter().filter(|(_, entry)| entry.configured && !entry.is_being_trimmed());
        configured.map(|(partition, entry)| self.facts_of(*partition, entry, guards)).collect()
    }

    fn facts_of(&self, partition: PartitionId, entry: &Entry, guards: &ReplicaGuards) -> ReplicaFacts {
        let guard = guards.get(&partition).copied().unwrap_or_default();
        let offsets = entry.log.offsets();
        let settings = entry.log.settings();
        let now_ms = self.time.ms();
        let age = |at_ms: u64| Duration::from_millis(now_ms.saturating_sub(at_ms));
        let mut segments: Vec<SegmentFacts> = entry
            .log
            .sealed()
            .iter()
            .map(|s| SegmentFacts {
                base_offset: s.base_offset,
                end_offset: s.end_offset,
                bytes: s.disk_bytes(),
                last_append_age: age(s.last_append_ms),
                sealed: true,
            })
            .collect();
        let active = entry.log.active();
        segments.push(SegmentFacts {
            base_offset: active.base_offset,
            end_offset: if active.size == 0 { active.base_offset } else { active.end_offset },
            bytes: active.disk_bytes(),
            last_append_age: age(active.last_append_ms),
            sealed: false,
        });
        let trim =
            |past_active_groups| Pressure::Trim { min_retention: settings.min_retention, past_active_groups };
        ReplicaFacts {
            partition,
            leads: guard.leads,
            log_start: offsets.log_start(),
            high_watermark: offsets.high_watermark(),
            replicated_to: guard.replicated_to,
            group_floor: guard.group_floor,
            ages_trusted: self.time.steady.is_some(),
            retention_age_max: settings.retention_age_max,
            retention_bytes_max: settings.retention_bytes_max,
            pressure: match settings.on_pressure {
                OnPressure::Refuse => Pressure::Refuse,
                OnPressure::Trim => trim(false),
                OnPressure::TrimPastActiveGroups => trim(true),
            },
            segments,
        }
    }
}

fn reclaimed(deletion: &Deletion) -> VolumeEvent {
    let Deletion { partition, base_offset, end_offset, bytes, reason } = *deletion;
    VolumeEvent::Reclaimed { partition, from: base_offset, to: end_offset, bytes, reason }
}

/// Groups the deletions of a plan by log: one trim per log does all of them.
fn trims(plan: &ReclaimPlan) -> Vec<(PartitionId, Vec<Deletion>)> {
    let mut trims: Vec<(PartitionId, Vec<Deletion>)> = Vec::new();
    for deletion in plan.deletions() {
        match trims.iter_mut().find(|(partition, _)| *partition == deletion.partition) {
            Some((_, deletions)) => deletions.push(*deletion),
            None => trims.push((deletion.partition, vec![*deletion])),
        }
    }
    trims
}

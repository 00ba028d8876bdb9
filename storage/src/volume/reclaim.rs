//! Retention and reclaim: makes a plan from the state of the logs, and deletes according to the plan.

mod followers;

use std::cmp::Reverse;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::steady::Steady;

use super::rework::Step;
use super::{Entry, ReplicaGuards, Volume, VolumeEvent};
use crate::log::{OnPressure, TrimmedBy};
use crate::space::reclaim::{Deletion, Pressure, ReclaimReason};
use crate::space::{ReclaimPlan, ReplicaFacts, RunningReclaim, Want, reclaim};

/// Number of logs trimmed in one turn. The others wait for the next tick, so that the owner can do other
/// work.
const TRIMS_A_TURN: usize = 32;
/// The same if errands sync the checkpoints and remove the files.
const HELPED_TRIMS_A_TURN: usize = 128;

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
        reclaim::plan(&self.replica_facts(guards, |_| true), want.less(self.bytes_to_cut(), 0))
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
        let plan = reclaim::plan(&self.replica_facts(&ReplicaGuards::new(), |_| true), want);
        self.running_reclaim =
            RunningReclaim { bytes_to_come: plan.bytes + self.bytes_to_cut() + self.pending_bytes() };
    }

    /// Frees the space that is wanted under pressure. Without pressure, deletes only what retention allows.
    pub(super) fn run_reclaim(&mut self, guards: &ReplicaGuards) {
        let pressed = self.reclaim_wanted.take().map(|wanted| self.still_wanted(wanted));
        // Files that were removed before will free a part of the wanted space, and so will cuts.
        let coming = || self.pending_bytes() + self.bytes_to_cut();
        let want = pressed.map_or_else(Want::default, |wanted| wanted.want.less(coming(), 0));
        let of_all = self.begin_interval() || pressed.is_some();
        let now_ms = self.time.ms();
        let facts = self.replica_facts(guards, |entry| of_all || entry.log.has_segment_to_delete(now_ms));
        let plan = reclaim::plan(&facts, want);
        let plan = self.leave_to_leaders(plan, guards, pressed);
        // A log that is being trimmed may have more to free, so the missing amount is not known yet.
        if pressed.is_some() && !self.logs.values().any(Entry::is_being_trimmed) {
            self.reclaim_missing_bytes = plan.missing_bytes;
        }
        let mut trims = trims(&plan);
        let most = if self.errands.wanted { HELPED_TRIMS_A_TURN } else { TRIMS_A_TURN };
        if trims.len() > most {
            // Otherwise busy logs with low numbers could take every turn.
            trims.sort_by_key(|(_, deletions)| Reverse(deletions.iter().map(|d| d.bytes).sum::<u64>()));
        }
        let (mut freed, mut segments, mut more) = (0u64, 0usize, trims.len() > most);
        for (partition, deletions) in trims.iter().take(most) {
            if self.is_locked(partition) && (pressed.is_none() || self.hands_out_reworks()) {
                self.trim_when_back(partition, deletions);
                more = true;
                continue;
            }
            freed += self.carry_out(*partition, deletions, pressed);
            segments += deletions.len();
        }
        self.cut_heads(guards, most);
        let left = plan.bytes.saturating_sub(freed);
        if more && of_all {
            // The next tick continues. Retention then goes on even if the pressure ends, and the rest of the
            // wanted space is freed.
            self.time.retention_at = self.time.now;
            self.reclaim_wanted =
                pressed.map(|wanted| Wanted { want: wanted.want.less(freed, segments), ..wanted });
        }
        let pending = self.pending_bytes();
        let to_come = if more { left } else { 0 } + self.bytes_to_cut();
        self.running_reclaim = RunningReclaim { bytes_to_come: to_come + pending };
        if freed > 0 && pending == 0 {
            self.retention.has_shrunk();
            self.look_again();
        }
    }

    /// Returns true if the regular run over all logs is due, and begins the next interval then.
    fn begin_interval(&mut self) -> bool {
        let is_due = self.time.now >= self.time.retention_at;
        if is_due {
            self.time.retention_at = self.time.now + self.settings.retention_interval;
            self.logs
                .values_mut()
                .filter(|entry| entry.away.is_none())
                .for_each(|entry| entry.log.allow_search());
        }
        is_due
    }

    /// Leaves the deletions of retention to the end of the log's rework. A busy log with small segments is with an errand
    /// at nearly every tick.
    fn trim_when_back(&mut self, partition: &PartitionId, deletions: &[Deletion]) {
        if let Some(away) = self.logs.get_mut(partition).and_then(|entry| entry.away.as_mut()) {
            away.deletions =
                deletions.iter().copied().take_while(|d| d.reason != ReclaimReason::Pressure).collect();
        }
    }

    pub(super) fn carry_out(
        &mut self,
        partition: PartitionId,
        deletions: &[Deletion],
        pressed: Option<Wanted>,
    ) -> u64 {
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

    fn replica_facts(&self, guards: &ReplicaGuards, counts: impl Fn(&Entry) -> bool) -> Vec<ReplicaFacts> {
        let logs = self.logs.iter().filter(|(_, entry)| counts(entry));
        let configured = logs.filter(|(_, entry)| entry.configured && !entry.is_being_trimmed());
        configured.map(|(partition, entry)| self.facts_of(*partition, entry, guards)).collect()
    }

    fn facts_of(&self, partition: PartitionId, entry: &Entry, guards: &ReplicaGuards) -> ReplicaFacts {
        let guard = guards.get(&partition).copied().unwrap_or_default();
        let offsets = entry.log.offsets();
        let settings = entry.log.settings();
        let segments = entry.log.segment_facts(self.time.ms()).collect();
        let trim =
            |past_active_groups| Pressure::Trim { min_retention: settings.min_retention, past_active_groups };
        ReplicaFacts {
            partition,
            leads: guard.leads || guard.asks_leader,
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

pub(super) fn reclaimed(deletion: &Deletion) -> VolumeEvent {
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

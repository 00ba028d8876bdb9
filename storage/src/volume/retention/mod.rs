//! Retention and reclaim: makes a plan from the state of the logs, and deletes according to the plan.
//!
//! A log that passes a limit makes retention due at the next tick. If appends outrun the deletions on a volume that is
//! short of room, they wait.

mod account;
mod cuts;
pub(crate) mod evictions;
pub(crate) mod followers;
mod limits;
pub(crate) mod preview;
pub(crate) mod view;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::PartitionId;

use super::cleaner::schedule;
use super::context::Context;
use super::logs::exclusive::has_room_to_lend;
use super::logs::trim::delete_segments;
use super::logs::{Entry, Logs};
use super::{ReplicaGuard, ReplicaGuards};
use crate::log::{AppendError, LogSettings, OnPressure, TrimmedBy};
use crate::space::admission::RECLAIM_WAIT_MAX;
use crate::space::holds::Shrinking;
use crate::space::reclaim::{Deletion, Pressure, ReclaimReason};
use crate::space::{ReclaimPlan, ReplicaFacts, Want, reclaim};
use cuts::Cuts;
use evictions::{Evictions, evictable_bytes};
use limits::Limits;

/// Number of logs trimmed in one tick. The others wait for the next one, so that the owner can do other work.
const TRIMS_A_TICK: usize = 128;
/// Pause of an append that waits for retention.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// Space to be freed beyond the space that retention frees.
#[derive(Clone, Copy, Debug)]
struct Wanted {
    want: Want,
    /// The decision behind it.
    by: TrimmedBy,
}

#[derive(Debug)]
pub(crate) struct Retention {
    wanted: Option<Wanted>,
    /// True while pressure deletes no unexpired records.
    delays_trims: bool,
    /// The last demand of the disk level during that delay.
    delayed: Option<Wanted>,
    /// Bytes that the last reclaim under pressure was not allowed to free.
    missing_bytes: u64,
    /// Time of the next run over all logs.
    next_run_at: Duration,
    /// The logs that have passed a limit. Between the runs over all logs, retention looks at no others.
    passed: BTreeSet<PartitionId>,
    /// Appends have waited since this time, and the volume's count of deletions has not changed.
    stuck_since: Option<(Duration, u64)>,
    evictions: Evictions,
    cuts: Cuts,
}

impl Retention {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            wanted: None,
            delays_trims: false,
            delayed: None,
            missing_bytes: 0,
            next_run_at: now,
            passed: BTreeSet::new(),
            stuck_since: None,
            evictions: Evictions::default(),
            cuts: Cuts::default(),
        }
    }

    pub(crate) fn missing_bytes(&self) -> u64 {
        self.missing_bytes
    }

    pub(crate) fn is_due(&self, now: Duration) -> bool {
        self.scope(now).is_none_or(|logs| !logs.is_empty())
    }

    /// The logs of a run at `now`. `None` stands for all.
    pub(crate) fn scope(&self, now: Duration) -> Option<&BTreeSet<PartitionId>> {
        (self.wanted.is_none() && now < self.next_run_at).then_some(&self.passed)
    }

    #[cfg(test)]
    pub(crate) fn is_pressed(&self) -> bool {
        self.wanted.is_some()
    }

    /// Takes the order of an operator.
    pub(crate) fn order(&mut self, want: Want) {
        self.wanted = Some(Wanted { want, by: TrimmedBy::Operator });
    }

    /// Takes the demand of the disk level. Producers then wait for the space that retention alone will free.
    pub(crate) fn press(&mut self, want: Want, logs: &Logs, cx: &mut Context) {
        self.wanted = Some(Wanted { want, by: TrimmedBy::Pressure });
        let plan = reclaim::plan(&replica_facts(logs.iter(), &ReplicaGuards::new(), cx), Want::default());
        cx.space.expect_reclaim(plan.bytes + coming_bytes(logs, cx) + evictable_bytes(logs, cx));
    }

    pub(crate) fn end_pressure(&mut self, cx: &mut Context) {
        self.wanted = None;
        self.delayed = None;
        self.missing_bytes = 0;
        cx.space.expect_reclaim(0);
    }

    /// Begins or ends the delay of trims. After its end, the next tick trims.
    pub(crate) fn delay_trims(&mut self, delays: bool) {
        self.delays_trims = delays;
        if !delays {
            self.wanted = self.wanted.or(self.delayed.take());
            self.delayed = None;
        }
    }

    /// Notes that a log with tiering has new settings.
    pub(crate) fn check_uploads_of(&mut self, partition: PartitionId) {
        self.evictions.add(partition);
    }

    /// The rule that has stopped the eviction of a log.
    pub(crate) fn eviction_violation(&self, partition: &PartitionId) -> Option<&'static str> {
        self.evictions.violation(partition)
    }

    /// Evicts uploaded records. Call it before [`Self::run`], which then trims only for the room that is still wanted.
    pub(crate) fn evict(&mut self, logs: &mut Logs, cx: &mut Context) {
        let want = self.wanted.map_or_else(Want::default, |wanted| still_wanted(wanted, cx).want);
        let segments = self.evictions.run(logs, want, cx);
        self.wanted = self.wanted.map(|wanted| Wanted { want: wanted.want.less(0, segments), ..wanted });
    }

    /// Makes retention due if this log has passed a limit.
    pub(crate) fn check_limits_of(&mut self, partition: &PartitionId, logs: &Logs, cx: &Context) {
        let entry = logs.get(partition).filter(|entry| entry.log().overrun().surplus_bytes() > 0);
        self.passed.extend(entry.filter(|entry| Limits::of(cx).are_passed_by(entry)).map(|_| partition));
    }

    /// Finds out if the next tick has records to delete.
    pub(crate) fn check_limits(&mut self, logs: &mut Logs, cx: &Context) {
        let limits = Limits::of(cx);
        self.passed = logs.keep_watching(|entry| limits.are_passed_by(entry)).into_iter().collect();
    }

    /// Delays an append of `bytes` that would take the volume below the mark of Throttle, while logs hold much more than their
    /// size limits allow. Otherwise a fast producer could fill the volume between two ticks. A retention that frees nothing
    /// delays appends only once.
    pub(crate) fn hold_append(&mut self, bytes: u64, logs: &Logs, cx: &Context) -> Result<(), AppendError> {
        let (space, now) = (&cx.space, cx.time.now());
        let is_behind = space.free_bytes().saturating_sub(bytes)
            < space.marks().bytes(DiskLevel::Throttle).enter
            && space.level() < DiskLevel::ReadOnly
            && space.sensor().running().is_none()
            && Limits::of(cx).bytes_beyond(logs, space.pending_bytes()) >= space.marks().base_bytes() / 100;
        let stuck = self.stuck_since.filter(|(_, deletions)| *deletions == space.deletions());
        self.stuck_since = is_behind.then(|| stuck.unwrap_or((now, space.deletions())));
        if self.stuck_since.is_some_and(|(since, _)| now.saturating_sub(since) < RECLAIM_WAIT_MAX) {
            logs.watched().for_each(|(partition, _)| self.check_limits_of(&partition, logs, cx));
            return Err(AppendError::Later { retry_after: LOOK_AGAIN });
        }
        Ok(())
    }

    /// Frees the space that is wanted under pressure. Without pressure, deletes only what the limits allow.
    pub(crate) fn run(&mut self, logs: &mut Logs, guards: &ReplicaGuards, cx: &mut Context) {
        let pressed = self.wanted.take().map(|wanted| still_wanted(wanted, cx));
        let pressed_by = pressed.map(|wanted| wanted.by);
        self.delayed =
            pressed.filter(|wanted| self.delays_trims && wanted.by == TrimmedBy::Pressure).or(self.delayed);
        let trimming = pressed.filter(|wanted| !self.delays_trims || wanted.by != TrimmedBy::Pressure);
        let want = trimming.map_or_else(Want::default, |wanted| {
            wanted.want.less(coming_bytes(logs, cx) + evictable_bytes(logs, cx), 0)
        });
        let of_all = self.begin_interval(logs, cx) || pressed.is_some();
        let scope: Vec<_> = if of_all {
            logs.iter().map(|(id, _)| *id).collect()
        } else {
            self.passed.iter().copied().collect()
        };
        let entries = scope.iter().filter_map(|id| Some((id, logs.get(id)?)));
        let entries =
            entries.filter(|(_, entry)| of_all || entry.log().overrun().has_segment_to_delete(cx.time.ms()));
        let mut facts = replica_facts(entries, guards, cx);
        if pressed_by == Some(TrimmedBy::Operator) {
            spare_protected(&mut facts, logs);
        }
        let plan = followers::leave_to_leaders(reclaim::plan(&facts, want), (logs, guards), pressed_by, cx);
        // A log that is being trimmed may have more to free, so the missing amount is not known yet.
        if trimming.is_some() && !logs.entries().any(Entry::is_being_trimmed) {
            self.missing_bytes = plan.missing_bytes;
        }
        let Progress { freed, segments, has_more } = carry_out(&plan, logs, pressed_by, cx);
        self.cuts.run(logs, &scope, guards, cx);
        if has_more && of_all {
            // The next tick continues. Retention then goes on even if the pressure ends, and the rest of the
            // wanted space is freed.
            self.next_run_at = cx.time.now();
            self.wanted = pressed.map(|wanted| Wanted { want: wanted.want.less(freed, segments), ..wanted });
        }
        let left = if has_more { plan.bytes.saturating_sub(freed) } else { 0 };
        // The estimate looks at all logs, and no append waits for it while there is much room.
        let has_room = !of_all
            && cx.space.level() == DiskLevel::Normal
            && cx.space.free_bytes() >= cx.space.marks().close_fit_bytes();
        cx.space
            .expect_reclaim(left + if has_room { cx.space.pending_bytes() } else { coming_bytes(logs, cx) });
        if freed > 0 && cx.space.pending_bytes() == 0 {
            cx.has_freed();
        }
    }

    /// Returns true if the regular run over all logs is due, and begins the next interval then.
    fn begin_interval(&mut self, logs: &mut Logs, cx: &Context) -> bool {
        let is_due = cx.time.now() >= self.next_run_at;
        if is_due {
            self.next_run_at = cx.time.now() + cx.settings.retention_interval;
            logs.entries_mut().filter_map(Entry::log_mut).for_each(|log| log.allow_search());
        }
        is_due
    }
}

/// Returns the plan of an operator's reclaim for `want` without carrying it out.
pub(crate) fn plan(want: Want, logs: &Logs, guards: &ReplicaGuards, cx: &Context) -> ReclaimPlan {
    let want = want.less(Limits::of(cx).bytes_to_cut(logs) + schedule::freeable_bytes(logs, cx), 0);
    let want = want.less(evictable_bytes(logs, cx), 0);
    let mut facts = replica_facts(logs.iter(), guards, cx);
    spare_protected(&mut facts, logs);
    reclaim::plan(&facts, want)
}

/// The order of an operator trims no protected log.
fn spare_protected(facts: &mut [ReplicaFacts], logs: &Logs) {
    for replica in facts {
        if logs.get(&replica.partition).is_some_and(|entry| entry.log().settings().is_protected) {
            replica.pressure = Pressure::Refuse;
        }
    }
}

/// Bytes that will become free without a further deletion: by files that were removed before, by cuts, and by cleaning.
fn coming_bytes(logs: &Logs, cx: &Context) -> u64 {
    cx.space.pending_bytes() + Limits::of(cx).bytes_to_cut(logs) + schedule::coming_bytes(logs, cx)
}

/// Lowers a demand by the room that came since it was made. Leaders trim at any moment.
fn still_wanted(wanted: Wanted, cx: &Context) -> Wanted {
    if wanted.by != TrimmedBy::Pressure {
        return wanted;
    }
    let goal = cx.space.marks().bytes(DiskLevel::Reclaim).exit;
    let bytes = wanted.want.bytes.min(goal.saturating_sub(cx.space.view().facts.free_bytes));
    Wanted { want: Want { bytes, ..wanted.want }, ..wanted }
}

/// The part of a plan that one tick has done.
struct Progress {
    freed: u64,
    segments: usize,
    has_more: bool,
}

fn carry_out(
    plan: &ReclaimPlan,
    logs: &mut Logs,
    pressed_by: Option<TrimmedBy>,
    cx: &mut Context,
) -> Progress {
    let mut trims = trims(plan);
    let mut progress = Progress { freed: 0, segments: 0, has_more: trims.len() > TRIMS_A_TICK };
    if progress.has_more {
        // Otherwise busy logs with low numbers could take every turn.
        trims.sort_by_key(|(_, deletions)| Reverse(deletions.iter().map(|d| d.bytes).sum::<u64>()));
    }
    for (partition, deletions) in trims.iter().take(TRIMS_A_TICK) {
        if logs.is_locked(partition) && (pressed_by.is_none() || has_room_to_lend(cx)) {
            // A busy log with small segments is lent at nearly every tick.
            if let Some(loan) = logs.get_mut(partition).and_then(Entry::loan) {
                let of_limits = deletions.iter().copied().take_while(|d| d.reason != ReclaimReason::Pressure);
                loan.delete_afterwards(of_limits.collect());
            }
            progress.has_more = true;
        } else {
            progress.freed += delete_segments(logs, deletions, pressed_by, cx);
            progress.segments += deletions.len();
        }
    }
    progress
}

/// Groups the deletions of a plan by log: one trim per log does all of them.
fn trims(plan: &ReclaimPlan) -> Vec<(PartitionId, Vec<Deletion>)> {
    let mut trims: Vec<(PartitionId, Vec<Deletion>)> = Vec::new();
    let mut places = BTreeMap::new();
    for deletion in plan.deletions() {
        let at = *places.entry(deletion.partition).or_insert_with(|| {
            trims.push((deletion.partition, Vec::new()));
            trims.len() - 1
        });
        trims[at].1.push(*deletion);
    }
    trims
}

fn replica_facts<'a>(
    logs: impl Iterator<Item = (&'a PartitionId, &'a Entry)>,
    guards: &ReplicaGuards,
    cx: &Context,
) -> Vec<ReplicaFacts> {
    let planned = logs.filter(|(_, entry)| entry.is_configured() && !entry.is_being_trimmed());
    planned.map(|(partition, entry)| facts_of(*partition, entry, guards, cx)).collect()
}

fn facts_of(partition: PartitionId, entry: &Entry, guards: &ReplicaGuards, cx: &Context) -> ReplicaFacts {
    facts_under(
        entry.log().settings(),
        partition,
        entry,
        guards.get(&partition).copied().unwrap_or_default(),
        cx,
    )
}

/// The facts of a log if it had these settings.
fn facts_under(
    settings: &LogSettings,
    partition: PartitionId,
    entry: &Entry,
    guard: ReplicaGuard,
    cx: &Context,
) -> ReplicaFacts {
    let offsets = entry.log().offsets();
    let trim =
        |past_active_groups| Pressure::Trim { min_retention: settings.min_retention, past_active_groups };
    ReplicaFacts {
        partition,
        leads: guard.leads || guard.asks_leader,
        log_start: offsets.log_start(),
        high_watermark: offsets.high_watermark(),
        replicated_to: guard.replicated_to,
        group_floor: guard.group_floor,
        ages_trusted: cx.time.knows_cluster_time(),
        retention_age_max: settings.retention_age_max,
        retention_bytes_max: settings.retention_bytes_max,
        unread_from: settings.unread_from,
        pressure: match settings.on_pressure {
            OnPressure::Refuse => Pressure::Refuse,
            OnPressure::Trim => trim(false),
            OnPressure::TrimPastActiveGroups => trim(true),
        },
        shrinking: Shrinking::None,
        segments: entry.log().segments().facts(cx.time.ms()).collect(),
    }
}

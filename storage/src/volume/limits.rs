//! Keeps logs within their limits of size and age, without waiting for the next retention run or for pressure.
//!
//! A log that passes a limit makes retention due at the next tick. If appends outrun the deletions on a volume that is
//! short of room, they wait.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::PartitionId;

use super::errands::Work;
use super::reclaim::reclaimed;
use super::{Entry, ReplicaGuards, Volume};
use crate::fs::DiskError;
use crate::log::{AppendError, Fit, HeadSearch};
use crate::space::admission::RECLAIM_WAIT_MAX;

/// Pause of an append that waits for retention.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The work that retention has before it on one volume.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// A log has passed a limit since the last run.
    is_due: bool,
    /// Appends have waited since then, and nothing was freed.
    stuck_since: Option<Duration>,
}

impl Backlog {
    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Must be called when a deletion has freed space.
    pub(super) fn has_shrunk(&mut self) {
        self.stuck_since = None;
    }

    /// Returns whether an append waits. A retention that frees nothing delays appends only once.
    fn holds(&mut self, is_behind: bool, now: Duration) -> bool {
        self.stuck_since = is_behind.then(|| self.stuck_since.unwrap_or(now));
        self.stuck_since.is_some_and(|since| now.saturating_sub(since) < RECLAIM_WAIT_MAX)
    }
}

impl Entry {
    /// True if retention has work in this log. `fit` is `None` if only whole segments may be deleted.
    pub(super) fn is_past_limit(&self, fit: Option<Fit>, now_ms: u64) -> bool {
        self.configured
            && (self.log.has_segment_to_delete(now_ms)
                || self.log.must_free_cut()
                || fit.is_some_and(|fit| self.log.wants_cut(fit)))
    }
}

impl Volume {
    /// The precision of size limits now. `None` while the feature level allows no cuts.
    pub(super) fn fit(&self) -> Option<Fit> {
        let fit = match self.ledger.free() {
            // A drill only pretends that room is short, and must not delete records.
            _ if self.sensor.running().is_some() => Fit::Loose,
            free if free < self.marks().bytes(DiskLevel::Reclaim).enter => Fit::Within,
            free if free < self.marks().close_fit_bytes() => Fit::Close,
            _ => Fit::Loose,
        };
        self.feature_level().has(Feature::CutSegments).then_some(fit)
    }

    /// Makes retention due if this log has passed a limit.
    pub(super) fn check_limits_of(&mut self, partition: &PartitionId) {
        let entry = self.logs.get(partition).filter(|entry| entry.log.surplus_bytes() > 0);
        self.retention.is_due |= entry.is_some_and(|entry| entry.is_past_limit(self.fit(), self.time.ms()));
    }

    /// Finds out if the next tick has records to delete.
    pub(super) fn check_limits(&mut self) {
        let (fit, now_ms) = (self.fit(), self.time.ms());
        self.retention.is_due = self.logs.values().any(|entry| entry.is_past_limit(fit, now_ms));
    }

    /// Bytes that cuts will free when the whole segments beyond the size limits are gone. An estimate: a cut takes
    /// whole batches.
    pub(super) fn bytes_to_cut(&self) -> u64 {
        let (Some(fit), now_ms) = (self.fit(), self.time.ms()) else { return 0 };
        let due = self.logs.values().filter(|entry| entry.is_past_limit(Some(fit), now_ms));
        due.filter_map(|entry| entry.log.bytes_to_cut(fit)).sum()
    }

    /// Begins the cuts that size limits ask for, in at most `most` logs, the largest first.
    pub(super) fn cut_heads(&mut self, guards: &ReplicaGuards, most: usize) {
        let Some(fit) = self.fit() else { return };
        let is_free = |entry: &Entry| entry.configured && !entry.is_being_trimmed() && !entry.is_locked();
        let mut due: Vec<(u64, PartitionId)> = self
            .logs
            .iter()
            .filter(|(_, entry)| (entry.log.wants_cut(fit) || entry.log.must_free_cut()) && is_free(entry))
            .map(|(partition, entry)| (entry.log.surplus_bytes(), *partition))
            .collect();
        due.sort_unstable();
        for (_, partition) in due.into_iter().rev().take(most) {
            let Some(entry) = self.logs.get_mut(&partition) else { continue };
            let replicated_to = guards.get(&partition).and_then(|guard| guard.replicated_to);
            let Some(mut search) = entry.log.begin_search(fit, replicated_to) else {
                let freed = self.with_log(&partition, |log, env| log.free_cut(env, 0));
                self.end_cut(freed);
                continue;
            };
            entry.removing += 1;
            if self.errands.wanted {
                self.errands.waiting.push(Work::Search(Box::new(search)));
                continue;
            }
            let result = search.run(self.disk.as_ref());
            self.end_search(&search);
            result.err().iter().for_each(|error| self.note_failure(error, 0));
        }
    }

    /// Deletes the batches that a search has found. If the log is busy, the next tick searches again.
    pub(super) fn end_search(&mut self, search: &HeadSearch) {
        let partition = search.partition();
        let Some(entry) = self.logs.get_mut(&partition).filter(|entry| search.is_of(&entry.log)) else {
            return;
        };
        entry.removing = entry.removing.saturating_sub(1);
        if entry.is_locked() || self.sensor.view().level == DiskLevel::Failed {
            return;
        }
        let Some(segment_end) = entry.log.end_search(search) else { return };
        let deletion = search.deletion();
        if deletion.end_offset == segment_end {
            self.carry_out(partition, &[deletion], None);
            self.end_cut(None);
        } else {
            let cut = self.with_log(&partition, |log, env| log.cut_head(env, search));
            self.events.push(reclaimed(&deletion));
            self.end_cut(cut);
        }
    }

    fn end_cut(&mut self, result: Option<Result<(), DiskError>>) {
        if let Some(Err(error)) = result {
            self.note_failure(&error, 0);
        } else if !self.errands.wanted {
            self.retention.has_shrunk();
            self.look_again();
        }
    }

    /// Delays an append of `bytes` that would take the volume below the mark of Throttle, while logs hold much more
    /// than their size limits allow. Otherwise a fast producer could fill the volume between two ticks.
    pub(super) fn wait_for_retention(&mut self, bytes: usize) -> Result<(), AppendError> {
        let left = self.ledger.free().saturating_sub(u64::try_from(bytes).unwrap_or(u64::MAX));
        let is_behind = left < self.marks().bytes(DiskLevel::Throttle).enter
            && self.sensor.view().level < DiskLevel::ReadOnly
            && self.sensor.running().is_none()
            && self.bytes_beyond_limits() >= self.marks().shape().capacity_bytes / 100;
        if self.retention.holds(is_behind, self.time.now) {
            self.retention.is_due = true;
            return Err(AppendError::Later { retry_after: LOOK_AGAIN });
        }
        Ok(())
    }

    /// Bytes that are about to become free because of size limits.
    fn bytes_beyond_limits(&self) -> u64 {
        let (fit, now_ms) = (self.fit(), self.time.ms());
        let limited =
            || self.logs.values().filter(|entry| entry.log.settings().retention_bytes_max.is_some());
        let due = limited().filter(|entry| entry.is_past_limit(fit, now_ms));
        let pending = if limited().any(Entry::is_being_trimmed) { self.pending_bytes() } else { 0 };
        due.map(|entry| entry.log.surplus_bytes()).sum::<u64>() + pending
    }
}

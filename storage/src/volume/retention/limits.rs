//! Compares logs with their limits of size and age, and cuts the segments that lie partly beyond a size limit.

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::PartitionId;

use crate::fs::{Disk, DiskError};
use crate::log::{Fit, HeadSearch};
use crate::volume::context::Context;
use crate::volume::jobs::{JobKind, Task};
use crate::volume::logs::trim::{delete_segments, reclaimed};
use crate::volume::logs::{Entry, Logs};
use crate::volume::{ReplicaGuards, Volume};

/// The meaning of the limits at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The precision of size limits. `None` while the feature level allows no cuts.
    fit: Option<Fit>,
    now_ms: u64,
}

impl Limits {
    pub(super) fn of(cx: &Context) -> Self {
        let fit = match cx.space.free_bytes() {
            // A drill only pretends that room is short, and must not delete records.
            _ if cx.space.sensor().running().is_some() => Fit::Loose,
            free if free < cx.space.marks().bytes(DiskLevel::Reclaim).enter => Fit::Within,
            free if free < cx.space.marks().close_fit_bytes() => Fit::Close,
            _ => Fit::Loose,
        };
        Self { fit: cx.run.feature_level().has(Feature::CutSegments).then_some(fit), now_ms: cx.time.ms() }
    }

    /// True if retention has work in this log.
    pub(super) fn are_passed_by(self, entry: &Entry) -> bool {
        let log = entry.log();
        entry.is_configured()
            && (log.overrun().has_segment_to_delete(self.now_ms)
                || log.must_free_cut()
                || self.fit.is_some_and(|fit| log.wants_cut(fit)))
    }

    /// Bytes that cuts will free when the whole segments beyond the size limits are gone. An estimate: a cut takes
    /// whole batches.
    pub(super) fn bytes_to_cut(self, logs: &Logs) -> u64 {
        let Some(fit) = self.fit else { return 0 };
        logs.entries()
            .filter(|entry| self.are_passed_by(entry))
            .filter_map(|entry| entry.log().overrun().bytes_to_cut(fit))
            .sum()
    }

    /// Bytes that are about to become free because of size limits.
    pub(super) fn bytes_beyond(self, logs: &Logs, pending_bytes: u64) -> u64 {
        let watched = || logs.watched().map(|(_, entry)| entry);
        let limited = || watched().filter(|entry| entry.log().settings().retention_bytes_max.is_some());
        let due = limited().filter(|entry| self.are_passed_by(entry));
        let pending = if limited().any(Entry::is_being_trimmed) { pending_bytes } else { 0 };
        due.map(|entry| entry.log().overrun().surplus_bytes()).sum::<u64>() + pending
    }
}

/// Begins the cuts that size limits ask for, in at most `most` logs, the largest first.
pub(super) fn cut_heads(
    logs: &mut Logs,
    scope: &[PartitionId],
    guards: &ReplicaGuards,
    most: usize,
    cx: &mut Context,
) {
    let Some(fit) = Limits::of(cx).fit else { return };
    let mut due: Vec<(u64, PartitionId)> = scope
        .iter()
        .filter_map(|id| Some((id, logs.get(id)?)))
        .filter(|(_, entry)| (entry.log().wants_cut(fit) || entry.log().must_free_cut()) && entry.may_trim())
        .map(|(partition, entry)| (entry.log().overrun().surplus_bytes(), *partition))
        .collect();
    due.sort_unstable();
    for (_, partition) in due.into_iter().rev().take(most) {
        let Some(entry) = logs.get_mut(&partition) else { continue };
        let replicated_to = guards.get(&partition).and_then(|guard| guard.replicated_to);
        if let Some(search) = entry.log().begin_search(fit, replicated_to) {
            entry.begin_removal();
            cx.jobs.push(FindCut(search));
        } else if let Some(Err(error)) = logs.with(&partition, cx, |log, env| log.free_cut(env, 0)) {
            cx.failed(&error);
        }
    }
}

/// Finds the first batch that a size limit leaves in a segment.
struct FindCut(HeadSearch);

impl Task for FindCut {
    fn kind(&self) -> JobKind {
        JobKind::Remove
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.0.run(disk)
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        cut(&mut volume.partitions.logs, &self.0, &mut volume.cx);
        result
    }
}

/// Deletes the batches that a search has found. If the log is busy, the next tick searches again.
fn cut(logs: &mut Logs, search: &HeadSearch, cx: &mut Context) {
    let partition = search.partition();
    let Some(entry) = logs.get_mut(&partition).filter(|entry| search.is_of(entry.log().checkpoint_file()))
    else {
        return;
    };
    entry.end_removal();
    if entry.is_locked() || cx.space.level() == DiskLevel::Failed {
        return;
    }
    let Some(segment_end) = entry.log_mut().and_then(|log| log.end_search(search)) else { return };
    let deletion = search.deletion();
    if deletion.end_offset == segment_end {
        delete_segments(logs, &[deletion], None, cx);
    } else {
        let cut = logs.with(&partition, cx, |log, env| log.cut_head(env, search));
        cx.events.push(reclaimed(&deletion));
        if let Some(Err(error)) = cut {
            cx.failed(&error);
        }
    }
}

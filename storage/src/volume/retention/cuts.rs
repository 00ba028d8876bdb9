//! Cuts the segments that lie partly beyond a size limit, or partly before the log start.

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::TRIMS_A_TICK;
use super::limits::Limits;
use crate::fs::{Disk, DiskError};
use crate::log::HeadSearch;
use crate::volume::context::Context;
use crate::volume::jobs::{JobKind, Task};
use crate::volume::logs::Logs;
use crate::volume::logs::trim::{delete_segments, reclaimed};
use crate::volume::{ReplicaGuards, Volume};

/// Searches in flight. A search frees nothing itself, and the jobs that do free room wait behind it.
const SEARCHES_MAX: usize = 4;

/// The searches for cuts on one volume. The end of one begins the next.
#[derive(Debug, Default)]
pub(super) struct Cuts {
    /// The log with the largest surplus is the last.
    waiting: Vec<Waiting>,
    in_flight: usize,
}

#[derive(Debug)]
struct Waiting {
    partition: PartitionId,
    replicated_to: Option<Offset>,
}

impl Cuts {
    /// Begins the cuts that are due, the largest first. Frees the blocks of earlier cuts.
    pub(super) fn run(
        &mut self,
        logs: &mut Logs,
        scope: &[PartitionId],
        guards: &ReplicaGuards,
        cx: &mut Context,
    ) {
        self.waiting.clear();
        let fit = Limits::of(cx).fit();
        let mut due: Vec<(u64, PartitionId)> = scope
            .iter()
            .filter_map(|id| Some((id, logs.get(id)?)))
            .filter(|(_, entry)| entry.may_trim())
            .filter(|(_, entry)| entry.log().wants_cut(fit) || entry.log().must_free_cut())
            .map(|(partition, entry)| (entry.log().overrun().surplus_bytes(), *partition))
            .collect();
        due.sort_unstable();
        for (_, partition) in due.split_off(due.len().saturating_sub(TRIMS_A_TICK)) {
            if logs.get(&partition).is_some_and(|entry| entry.log().wants_cut(fit)) {
                let replicated_to = guards.get(&partition).and_then(|guard| guard.replicated_to);
                self.waiting.push(Waiting { partition, replicated_to });
            } else if let Some(Err(error)) = logs.with(&partition, cx, |log, env| log.free_cut(env, 0)) {
                cx.failed(&error);
            }
        }
        self.begin_searches(logs, cx);
    }

    fn begin_searches(&mut self, logs: &mut Logs, cx: &mut Context) {
        let fit = Limits::of(cx).fit();
        while self.in_flight < SEARCHES_MAX
            && let Some(Waiting { partition, replicated_to }) = self.waiting.pop()
        {
            if let Some(entry) = logs.get_mut(&partition).filter(|entry| entry.may_trim())
                && let Some(search) = entry.log().begin_search(fit, replicated_to)
            {
                entry.begin_removal();
                self.in_flight += 1;
                cx.jobs.push(FindCut(search));
            }
        }
    }

    fn end_search(&mut self, search: &HeadSearch, logs: &mut Logs, cx: &mut Context) {
        self.in_flight -= 1;
        cut(logs, search, cx);
        if cx.space.level() != DiskLevel::Failed {
            self.begin_searches(logs, cx);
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
        volume.retention.cuts.end_search(&self.0, &mut volume.partitions.logs, &mut volume.cx);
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
        // The trim has reported the records before the log start.
        if deletion.end_offset > entry.log().offsets().log_start() {
            cx.events.push(reclaimed(&deletion));
        }
        let cut = logs.with(&partition, cx, |log, env| log.cut_head(env, search));
        if let Some(Err(error)) = cut {
            cx.failed(&error);
        }
    }
}

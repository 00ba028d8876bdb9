//! Moves the start of a log. A trim that leaves no record waits for the device, so a job does that one.

use bytes::Bytes;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::Logs;
use super::exclusive::{Effect, LogTask, lend, may_lend};
use crate::fs::DiskError;
use crate::log::{AppendError, Env, PartitionLog, TrimmedBy};
use crate::space::reclaim::{Deletion, ReclaimReason};
use crate::volume::VolumeEvent;
use crate::volume::context::Context;

/// Trims for another copy or for an operator, or evicts. Returns the bytes that it frees. Does nothing while a job is in the way.
pub(crate) fn trim_head(
    logs: &mut Logs,
    partition: &PartitionId,
    (to, by): (Offset, TrimmedBy),
    cx: &mut Context,
) -> Result<u64, DiskError> {
    let waits = logs
        .get(partition)
        .is_some_and(|entry| (entry.is_being_trimmed() || entry.is_locked()) && to <= entry.log().log_end());
    let is_own = matches!(by, TrimmedBy::Operator | TrimmedBy::Evicted);
    if waits || (is_own && begin_to_empty(logs, partition, (to, by), &[], cx)) {
        return Ok(0);
    }
    let result = logs.change(partition, cx, "trim", |log, env| log.trim_head(env, to, by));
    cx.reported(result)
}

/// Carries out the deletions that retention has planned for one log. Returns the bytes that they free. `pressed_by` is the
/// decision behind a deletion under pressure.
pub(crate) fn delete_segments(
    logs: &mut Logs,
    deletions: &[Deletion],
    pressed_by: Option<TrimmedBy>,
    cx: &mut Context,
) -> u64 {
    let Some(Deletion { partition, end_offset: to, reason, .. }) = deletions.last().copied() else {
        return 0;
    };
    let by = match reason {
        ReclaimReason::Age => TrimmedBy::Age,
        ReclaimReason::Size => TrimmedBy::Size,
        ReclaimReason::Pressure => pressed_by.unwrap_or(TrimmedBy::Pressure),
        ReclaimReason::LeaderLogStart => TrimmedBy::OtherCopy,
    };
    if begin_to_empty(logs, &partition, (to, by), deletions, cx) {
        return deletions.iter().map(|deletion| deletion.bytes).sum();
    }
    let Some(trimmed) = logs.with(&partition, cx, |log, env| log.trim_head(env, to, by)) else { return 0 };
    let Ok(freed) = cx.reported(trimmed) else { return 0 };
    cx.events.extend(deletions.iter().map(reclaimed));
    freed
}

/// Starts the job for a trim that leaves no record. Returns false for other trims, and if the log can't be lent.
pub(super) fn begin_to_empty(
    logs: &mut Logs,
    partition: &PartitionId,
    (to, by): (Offset, TrimmedBy),
    deletions: &[Deletion],
    cx: &mut Context,
) -> bool {
    let empties = keeps_no_record(logs, partition, to)
        && logs.get(partition).is_some_and(|entry| to > entry.log().offsets().log_start());
    let begins = empties && may_lend(logs, partition, cx);
    if begins {
        let events = deletions.iter().map(reclaimed).collect();
        lend(logs, partition, Effect::Empties, Empty { to, by, producers: Bytes::new(), events }, cx);
    }
    begins
}

/// Starts the job that restarts a log, after [`may_lend`]. Returns false if records stay.
pub(super) fn begin_restart(
    logs: &mut Logs,
    partition: &PartitionId,
    (at, producers): (Offset, Bytes),
    cx: &mut Context,
) -> bool {
    if !keeps_no_record(logs, partition, at) {
        return false;
    }
    let empty = Empty { to: at, by: TrimmedBy::OtherCopy, producers, events: Vec::new() };
    lend(logs, partition, Effect::Empties, empty, cx);
    true
}

/// True if the partition has a log that ends at or before `at`, and no queued batches.
pub(crate) fn keeps_no_record(logs: &Logs, partition: &PartitionId, at: Offset) -> bool {
    logs.get(partition).is_some_and(|entry| entry.log().log_end() <= at)
        && logs.writes.of(partition).is_empty()
}

pub(crate) fn reclaimed(deletion: &Deletion) -> VolumeEvent {
    let Deletion { partition, base_offset, end_offset, bytes, reason } = *deletion;
    VolumeEvent::Reclaimed { partition, from: base_offset, to: end_offset, bytes, reason }
}

struct Empty {
    to: Offset,
    by: TrimmedBy,
    /// Their state at `to`, if another copy has told it.
    producers: Bytes,
    /// They tell of the trim, if it succeeds.
    events: Vec<VolumeEvent>,
}

impl LogTask for Empty {
    fn run(&mut self, log: &mut PartitionLog, env: &mut Env<'_>) -> Result<(), DiskError> {
        log.restart_at(env, (self.to, self.by), &self.producers).map(drop)
    }

    fn finish(
        self: Box<Self>,
        result: Result<(), DiskError>,
        _: (&PartitionId, &mut Logs),
        cx: &mut Context,
    ) -> Result<(), AppendError> {
        cx.reported(result).map_err(AppendError::Temporary)?;
        cx.events.extend(self.events);
        cx.has_freed();
        Ok(())
    }
}

//! Damaged ranges of a log, and filling them from other copies.

use std::time::Duration;

use plimsoll_proto::batch::{self, BatchHeader};
use plimsoll_proto::disk::WriteClass;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::Logs;
use super::append::{self, fit_gaps, verified_headers};
use super::exclusive::{Effect, LogTask, lend, may_lend};
use crate::fs::DiskError;
use crate::log::{AppendError, AppendFailure, Appended, Copied, DamagedFiles, Env, Hole, PartitionLog};
use crate::volume::DamagedRange;
use crate::volume::context::Context;
use crate::volume::kept::damaged_files_for_repair;

/// Ranges of a log that are damaged or missing here, oldest first.
pub(crate) fn damaged<'a>(
    logs: &'a Logs,
    partition: &PartitionId,
) -> impl Iterator<Item = DamagedRange> + use<'a> {
    let partition = *partition;
    logs.get(&partition).into_iter().flat_map(move |entry| {
        let log_start = entry.log().offsets().log_start();
        entry.log().lacks().map(move |hole: &Hole| DamagedRange {
            partition,
            from: hole.from.max(log_start),
            to: hole.to,
        })
    })
}

/// True if no copy has the record at `offset`.
pub(crate) fn is_lost(logs: &Logs, partition: &PartitionId, offset: Offset) -> bool {
    logs.get(partition)
        .and_then(|entry| entry.log().segments().holes().covering(offset))
        .is_some_and(|hole| hole.lost)
}

/// Starts the job for a repair. Returns false if no job can do it.
pub(crate) fn begin(logs: &mut Logs, partition: &PartitionId, copied: Copied, cx: &mut Context) -> bool {
    let repair = may_lend(logs, partition, cx).then(|| Repair::new(logs, partition, copied, cx));
    let Some(Ok(repair)) = repair else { return false };
    let has_room = cx.check_room(WriteClass::FollowerCatchUp, repair.takes_bytes, Duration::MAX).is_ok();
    if has_room {
        lend(logs, partition, Effect::ChangesRecords, RepairJob { repair, result: None }, cx);
    }
    has_room
}

/// Batches of another copy for a damaged range.
pub(crate) struct Repair {
    copied: Copied,
    headers: Vec<BatchHeader>,
    takes_bytes: u64,
    old_bytes: DamagedFiles,
}

impl Repair {
    pub(crate) fn new(
        logs: &Logs,
        partition: &PartitionId,
        mut copied: Copied,
        cx: &Context,
    ) -> Result<Self, AppendError> {
        if let Ok(first) = batch::first_batch(&copied.batches)
            && let Some(range) = damaged(logs, partition).find(|range| range.to > first.base_offset)
        {
            copied.batches = fit_gaps(copied.batches, range.from..range.to);
        }
        let headers = verified_headers(&copied.batches)?;
        let in_file = logs.get(partition).zip(headers.first()).is_some_and(|(entry, first)| {
            entry.log().segments().is_hole_in_file(first.base_offset.max(entry.log().offsets().log_start()))
        });
        let takes_bytes = if in_file { 0 } else { append::bytes_of(&copied.batches) };
        Ok(Self { copied, headers, takes_bytes, old_bytes: damaged_files_for_repair(cx) })
    }

    /// Bytes of free space that the repair takes.
    pub(crate) fn takes_bytes(&self) -> u64 {
        self.takes_bytes
    }

    pub(crate) fn write(
        &mut self,
        log: &mut PartitionLog,
        env: &mut Env<'_>,
    ) -> Result<Appended, AppendFailure> {
        log.repair(env, &mut self.old_bytes, &self.copied, &self.headers)
    }

    /// Must be called after [`Self::write`].
    pub(crate) fn end(self, cx: &mut Context) {
        cx.kept.add_damaged(self.old_bytes);
    }
}

struct RepairJob {
    repair: Repair,
    result: Option<Result<Appended, AppendFailure>>,
}

impl LogTask for RepairJob {
    fn run(&mut self, log: &mut PartitionLog, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.result = Some(self.repair.write(log, env));
        Ok(())
    }

    fn finish(
        self: Box<Self>,
        _: Result<(), DiskError>,
        (partition, logs): (&PartitionId, &mut Logs),
        cx: &mut Context,
    ) -> Result<(), AppendError> {
        let (bytes, result) = (self.repair.takes_bytes, self.result.expect("the repair has run"));
        self.repair.end(cx);
        append::end(logs, partition, bytes, result, cx).map(drop)
    }
}

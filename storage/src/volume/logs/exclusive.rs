//! Exclusive jobs: truncations, repairs and other changes of a log that wait for the device.
//!
//! The volume lends the log itself to the job. Meanwhile a snapshot answers questions about it. Any call that needs the log
//! takes it back first: it waits for the job, or does the work if the job has not begun.

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::PartitionId;

use super::{Detached, Logs, trim, writes};
use crate::fs::{Disk, DiskError};
use crate::log::{AppendError, Env, PartitionLog, Removal};
use crate::space::reclaim::Deletion;
use crate::volume::Volume;
use crate::volume::context::Context;
use crate::volume::handoff::{Handoff, Work};
use crate::volume::jobs::{Finished, JobKind, Task};

/// The content of an exclusive job.
pub(crate) trait LogTask: Send {
    /// Does the work, on any thread.
    fn run(&mut self, log: &mut PartitionLog, env: &mut Env<'_>) -> Result<(), DiskError>;

    /// Applies the result when the log is back. Returns the result for [`Finished::Changed`].
    fn finish(
        self: Box<Self>,
        result: Result<(), DiskError>,
        _: (&PartitionId, &mut Logs),
        cx: &mut Context,
    ) -> Result<(), AppendError> {
        cx.reported(result).map_err(AppendError::Temporary)
    }
}

impl<F: FnMut(&mut PartitionLog, &mut Env<'_>) -> Result<(), DiskError> + Send> LogTask for F {
    fn run(&mut self, log: &mut PartitionLog, env: &mut Env<'_>) -> Result<(), DiskError> {
        self(log, env)
    }
}

/// The effect of an exclusive job on its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Prepares,
    FreesBlocks,
    ChangesRecords,
    Empties,
}

/// The volume's end of an exclusive job.
pub(crate) struct Loan {
    handoff: Handoff<Borrowed>,
    effect: Effect,
    /// Bytes that the job will free.
    frees: u64,
    /// Deletions that retention has decided meanwhile.
    deletions: Vec<Deletion>,
}

impl Loan {
    pub(super) fn keeps_records(&self) -> bool {
        matches!(self.effect, Effect::Prepares | Effect::FreesBlocks)
    }

    /// Leaves these deletions to the end of the job. They are dropped if the volume takes the log back before.
    pub(crate) fn delete_afterwards(&mut self, deletions: Vec<Deletion>) {
        self.deletions = deletions;
    }
}

/// A log together with all that its job needs.
struct Borrowed {
    log: PartitionLog,
    task: Box<dyn LogTask>,
    env: Detached,
    removals: Vec<Removal>,
}

impl Work for Borrowed {
    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.env.run(disk, &mut self.removals, |env| self.task.run(&mut self.log, env))
    }
}

/// On a full volume its own thread changes the logs, because only it has the spare files. No append waits then.
pub(crate) fn has_room_to_lend(cx: &Context) -> bool {
    cx.space.level() < DiskLevel::ReadOnly
}

pub(crate) fn may_lend(logs: &Logs, partition: &PartitionId, cx: &Context) -> bool {
    has_room_to_lend(cx) && logs.get(partition).is_some_and(|entry| !entry.is_lent())
}

/// Starts an exclusive job, after [`may_lend`].
pub(crate) fn lend(
    logs: &mut Logs,
    partition: &PartitionId,
    effect: Effect,
    task: impl LogTask + 'static,
    cx: &mut Context,
) {
    writes::finish(logs, partition, cx);
    let Some(entry) = logs.entries.get_mut(partition) else { return };
    logs.watchlist.note_change(*partition);
    logs.freeing_blocks += usize::from(effect == Effect::FreesBlocks);
    logs.open_files -= usize::from(entry.log().is_open());
    entry.lend(|log| {
        let frees = if effect == Effect::Empties { log.disk_bytes() } else { 0 };
        cx.space.begin_freeing(frees);
        let borrowed = Borrowed { log, task: Box::new(task), env: Detached::of(cx), removals: Vec::new() };
        let (handoff, of_job) = Handoff::pair(borrowed);
        let loan = Loan { handoff, effect, frees, deletions: Vec::new() };
        let kind = if loan.keeps_records() {
            JobKind::Prepare
        } else {
            // The last handle of a removed file frees its blocks, so the volume keeps none.
            logs.handles.close_partition(*partition);
            JobKind::Create
        };
        cx.jobs.push(Exclusive { partition: *partition, handoff: of_job, kind });
        loan
    });
}

/// Ends the exclusive job of a log, if there is one.
pub(crate) fn take_back(logs: &mut Logs, partition: &PartitionId, cx: &mut Context) {
    if !logs.is_lent(partition) {
        return;
    }
    let returned = logs.update(partition, cx, |entry, env| {
        entry.take_back(|loan| {
            let keeps_records = loan.keeps_records();
            let (Borrowed { log, task, mut removals, .. }, result) = loan.handoff.take_back(env.disk);
            let passed_on: u64 = removals.iter().map(Removal::bytes).sum();
            env.removals.append(&mut removals);
            (log, (task, result, (loan.effect, keeps_records), (loan.frees, passed_on)))
        })
    });
    let Some((task, result, (effect, keeps_records), (frees, passed_on))) = returned.flatten() else {
        return;
    };
    cx.space.end_freeing(frees, passed_on);
    logs.freeing_blocks -= usize::from(effect == Effect::FreesBlocks);
    let result = task.finish(result, (partition, logs), cx);
    cx.jobs.report(if keeps_records {
        Finished::Prepared(*partition)
    } else {
        Finished::Changed(*partition, result)
    });
}

struct Exclusive {
    partition: PartitionId,
    handoff: Handoff<Borrowed>,
    kind: JobKind,
}

impl Task for Exclusive {
    fn kind(&self) -> JobKind {
        self.kind
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.handoff.run(disk);
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let (logs, cx, partition) = (&mut volume.partitions.logs, &mut volume.cx, self.partition);
        let loan = logs.get_mut(&partition).and_then(|entry| entry.loan());
        if let Some(loan) = loan.filter(|loan| loan.handoff.is_paired_with(&self.handoff)) {
            let deletions = std::mem::take(&mut loan.deletions);
            take_back(logs, &partition, cx);
            if !logs.is_locked(&partition) && cx.space.level() < DiskLevel::Failed {
                trim::delete_segments(logs, &deletions, None, cx);
            }
        }
        result
    }
}

//! Operations that change the logs of a volume.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{self, BatchError, BatchHeader, CheckedBatch, Limits};
use plimsoll_proto::disk::{DiskCause, WriteClass};
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

use super::rework::Step;
use super::{Deleting, Entry, Volume};
use crate::fs::{DiskError, FailureCause};
use crate::log::{
    AppendError, AppendFailure, Appended, Copied, Env, PartitionLog, TrimmedBy, remove_partition_files,
};
use crate::recovery;
use crate::space::{LevelCause, Refusal, Repeat, Shortage, Verdict, canary};

impl Volume {
    pub(super) fn insert(&mut self, partition: PartitionId, log: PartitionLog, configured: bool) {
        let now = self.time.now;
        let checkpoint_at = now + self.settings.checkpoint_interval;
        let entry = Entry {
            log,
            configured,
            used: self.uses,
            appended_at: now,
            unsynced_since: None,
            checkpoint_at,
            since_checkpoint_bytes: 0,
            errand: None,
            removing: 0,
            prepared: None,
            away: None,
        };
        self.open_logs += usize::from(entry.log.is_open());
        self.logs.insert(partition, entry);
        self.bound_open_logs(&partition);
    }

    /// Deletes a log and returns the number of bytes that its files occupied, or 0 if there is no such log.
    /// Needs no space.
    ///
    /// First the log is marked as deleted. After an error before that, the log is still there. After the
    /// mark, the deletion is final, with one exception: if other threads carry out errands for the volume, a
    /// power loss can bring the log back until they have removed it.
    ///
    /// # Errors
    /// The error of the disk. The next tick or the next open completes a deletion that has started.
    pub fn delete_partition(&mut self, partition: &PartitionId) -> Result<u64, DiskError> {
        if let Some(bytes) = self.mark_area_deleted(partition)?.filter(|_| self.errands.wanted) {
            return Ok(bytes);
        }
        if self.logs.contains_key(partition) {
            if let Some(Err(error)) = self.with_log(partition, PartitionLog::mark_deleted) {
                self.note_failure(&error, 0);
                return Err(error);
            }
            if let Some(entry) = self.logs.remove(partition) {
                self.accounts.preallocated_bytes =
                    self.accounts.preallocated_bytes.saturating_sub(entry.log.preallocated());
                let removed_by = self.errands.wanted.then(|| entry.log.checkpoint_file().clone());
                let bytes = entry.log.disk_bytes();
                self.deleting.insert(*partition, Deleting { bytes, removed_by });
                if self.errands.wanted {
                    return Ok(bytes);
                }
            }
        }
        self.finish_deletion(partition)
    }

    /// True if [`Volume::delete_partition`] would wait for an errand now.
    pub fn is_locked(&self, partition: &PartitionId) -> bool {
        self.is_reworked(partition)
            || self.logs.get(partition).is_some_and(Entry::is_locked)
            || self.areas.get(partition).is_some_and(|entry| entry.area.checkpoint_file().is_locked())
    }

    /// Removes the files of a log that is being deleted.
    pub(super) fn finish_deletion(&mut self, partition: &PartitionId) -> Result<u64, DiskError> {
        let Some(deleting) = self.deleting.get_mut(partition) else { return Ok(0) };
        let bytes = deleting.bytes;
        if let Some(removed_by) = deleting.removed_by.take() {
            removed_by.set_gone();
        }
        let removed = remove_partition_files(self.disk.as_ref(), &recovery::dir_of(*partition));
        // The deletion is durable only after this sync. After an earlier crash, the deletion is repeated.
        match removed.and_then(|()| self.disk.sync_dir(recovery::PARTITIONS_DIR)) {
            Ok(()) => {
                self.deleting.remove(partition);
                self.accounts.used_bytes = self.accounts.used_bytes.saturating_sub(bytes);
                Ok(bytes)
            }
            Err(error) => {
                self.note_failure(&error, 0);
                Err(error)
            }
        }
    }

    /// Verifies the batch of a producer and appends it like [`Volume::append_checked`].
    ///
    /// # Errors
    /// As [`Volume::append_checked`]; also `Corrupt`.
    pub fn append_as_leader(
        &mut self,
        partition: &PartitionId,
        batch: BytesMut,
        epoch: LeaderEpoch,
        now: Duration,
        wall_ms: u64,
    ) -> Result<Appended, AppendError> {
        let limit = self.logs.get(partition).ok_or(AppendError::NotFound)?.log.settings().batch_bytes_max;
        let length = batch.len();
        let batch = CheckedBatch::new(batch.freeze(), limit).map_err(|error| match error {
            BatchError::TooLarge { .. } if length > limit => AppendError::TooLarge { limit },
            other => AppendError::Corrupt(other),
        })?;
        self.append_checked(partition, &batch, epoch, Duration::MAX, now, wall_ms)
    }

    /// Appends the batch of a producer as the leader of `epoch`: checks the sequence, stamps the offset and
    /// the epoch, allocates blocks and writes. The batch is durable only after [`Volume::sync`].
    ///
    /// For a duplicate, returns the original offset, even if there is no space. `waited` is the time for
    /// which the caller has already held the batch, or `Duration::MAX` if the caller can't hold it.
    ///
    /// # Errors
    /// Nothing was appended, except after `VolumeFailed{written: true}`. A refused batch uses no sequence.
    pub fn append_checked(
        &mut self,
        partition: &PartitionId,
        batch: &CheckedBatch,
        epoch: LeaderEpoch,
        waited: Duration,
        now: Duration,
        wall_ms: u64,
    ) -> Result<Appended, AppendError> {
        self.set_time(now, wall_ms);
        let limit = self.logs.get(partition).ok_or(AppendError::NotFound)?.log.settings().batch_bytes_max;
        let length = batch.bytes().len();
        if length > limit {
            return Err(AppendError::TooLarge { limit });
        }
        let may_append = if waited == Duration::MAX { Ok(()) } else { self.wait_for_retention(length) };
        let appended = may_append.and_then(|()| {
            self.append(partition, WriteClass::Produce, length, waited, |log, env| {
                log.append_as_leader(env, batch, epoch)
            })
        });
        match appended {
            // A duplicate is already in the log and needs no space.
            Err(AppendError::OutOfSpace(_) | AppendError::Later { .. }) => {
                self.appended_before(partition, batch).map_or(appended, Ok)
            }
            _ => appended,
        }
    }

    /// Returns the position of the batch if it is already in the log, and if the log still remembers it. Does
    /// not read the disk.
    pub fn appended_before(&self, partition: &PartitionId, batch: &CheckedBatch) -> Option<Appended> {
        self.logs.get(partition)?.log.appended_before(batch.header())
    }

    /// Appends batches that a leader has stamped. They must continue the log, and their CRCs must be correct.
    /// The batches are durable only after [`Volume::sync`].
    ///
    /// # Errors
    /// Nothing was appended, except after `VolumeFailed{written: true}`. `NotContiguous` tells the end of the
    /// log. `Later` while retention makes room.
    pub fn append_as_follower(
        &mut self,
        partition: &PartitionId,
        copied: impl Into<Copied>,
        now: Duration,
        wall_ms: u64,
    ) -> Result<Appended, AppendError> {
        self.set_time(now, wall_ms);
        let copied = copied.into();
        let (appended_ms, batches) = (copied.time_by(self.time.ms()), copied.batches);
        if self.areas.contains_key(partition) {
            return self.append_to_area(partition, &batches);
        }
        let headers = verified_headers(&batches)?;
        self.wait_for_retention(batches.len())?;
        self.append(partition, WriteClass::FollowerCatchUp, batches.len(), Duration::MAX, |log, env| {
            env.wall_ms = appended_ms;
            log.append_as_follower(env, &batches, &headers)
        })
    }

    pub(super) fn append(
        &mut self,
        partition: &PartitionId,
        class: WriteClass,
        length: usize,
        waited: Duration,
        mut work: impl FnMut(&mut PartitionLog, &mut Env<'_>) -> Result<Appended, AppendFailure>,
    ) -> Result<Appended, AppendError> {
        let bytes = u64::try_from(length).expect("usize is at most 64 bits");
        self.check_room(class, bytes, waited)?;
        let mut result = self.with_log(partition, &mut work).ok_or(AppendError::NotFound)?;
        if result.as_ref().is_err_and(|failure| self.give_back_for(failure)) {
            self.check_room(class, bytes, waited)?;
            result = self.with_log(partition, work).ok_or(AppendError::NotFound)?;
        }
        self.end_append(partition, bytes, result)
    }

    /// Counts the bytes of an append, or turns its failure into an error for the caller.
    pub(super) fn end_append(
        &mut self,
        partition: &PartitionId,
        bytes: u64,
        result: Result<Appended, AppendFailure>,
    ) -> Result<Appended, AppendError> {
        match result {
            Ok(appended) if appended.duplicate => Ok(appended),
            Ok(appended) => {
                self.ledger.commit(bytes);
                self.accounts.written_total += bytes;
                self.meter.set(self.ledger.committed_total(), self.accounts.preallocated_bytes);
                self.note_success();
                let now = self.time.now;
                if let Some(entry) = self.logs.get_mut(partition) {
                    (entry.appended_at, entry.prepared) = (now, None);
                    entry.since_checkpoint_bytes += bytes;
                    entry.unsynced_since.get_or_insert(now);
                }
                Ok(appended)
            }
            Err(AppendFailure::Refused(error)) => Err(error),
            Err(AppendFailure::Disk { error, needed_bytes, file_end, uncut }) => {
                let repeat = match &error {
                    // A limit on the file size stops only writes at this position or later, so the canary
                    // must write there.
                    DiskError::OutOfSpace { cause: DiskCause::Limit, .. } => {
                        Repeat::WriteAt { offset: file_end.saturating_sub(canary::WRITE_BYTES) }
                    }
                    _ => Repeat::Allocate { bytes: needed_bytes },
                };
                Err(self.disk_refused(&error, needed_bytes, repeat, uncut))
            }
        }
    }

    /// Updates the time. Follows the wall clock only slowly, because somebody may just have changed it.
    pub(super) fn set_time(&mut self, now: Duration, wall_ms: u64) {
        self.time.now = now;
        if let Some(steady) = &mut self.time.steady {
            steady.hear(now, wall_ms);
        }
    }

    /// Checks if the volume may do this write now. Every append goes through this check.
    pub(super) fn check_room(
        &mut self,
        class: WriteClass,
        bytes: u64,
        waited: Duration,
    ) -> Result<(), AppendError> {
        self.check_open(bytes)?;
        match self.admit(class, bytes, waited) {
            Verdict::Accept => Ok(()),
            Verdict::Delay { retry_after } => Err(AppendError::Later { retry_after }),
            Verdict::Refuse(Refusal::Full(shortage)) => Err(AppendError::OutOfSpace(shortage)),
            Verdict::Refuse(Refusal::Failed(cause)) => {
                Err(AppendError::VolumeFailed { cause, written: false })
            }
        }
    }

    /// Refuses writes to a failed volume. Also refuses them while the volume can't note in its directory that
    /// this run writes.
    pub(super) fn check_open(&mut self, needed_bytes: u64) -> Result<(), AppendError> {
        let view = self.sensor.view();
        if let Some(LevelCause::Failure(cause)) = view.cause {
            return Err(AppendError::VolumeFailed { cause, written: false });
        }
        if !self.run_noted {
            self.note_run();
        }
        if self.run_noted {
            return Ok(());
        }
        Err(AppendError::OutOfSpace(Shortage {
            cause: view.disk_cause(),
            level: view.level,
            free_bytes: view.facts.free_bytes,
            needed_bytes,
            capacity_bytes: view.capacity_bytes,
        }))
    }

    /// Turns an error of the disk into an error for the caller, and reports it to the level machine.
    pub(super) fn disk_refused(
        &mut self,
        error: &DiskError,
        needed_bytes: u64,
        repeat: Repeat,
        uncut: bool,
    ) -> AppendError {
        let before = self.sensor.view();
        self.note_failure_of(error, repeat);
        let level = self.sensor.view().level;
        match error {
            DiskError::OutOfSpace { cause, .. } => AppendError::OutOfSpace(Shortage {
                cause: *cause,
                level,
                free_bytes: before.facts.free_bytes,
                needed_bytes,
                capacity_bytes: before.capacity_bytes,
            }),
            DiskError::VolumeFailed { cause, .. } => {
                AppendError::VolumeFailed { cause: *cause, written: uncut }
            }
            other if uncut => {
                // The bytes of the batch are still in the file, so a plain refusal would be wrong. The volume
                // accepts no more appends.
                let cause = FailureCause::AppendErrors;
                self.note_failure(&DiskError::VolumeFailed { cause, operation: "cut" }, 0);
                tracing::debug!(error = %other, "the node can't remove the bytes of a failed append");
                AppendError::VolumeFailed { cause, written: true }
            }
            other => AppendError::Temporary(other.clone()),
        }
    }

    /// Truncates a log so that it ends at `to`, or at the start of the batch that contains `to`. The high
    /// watermark and the durable end fall with it. The caller must know that this is allowed. Needs no space.
    ///
    /// # Errors
    /// The error of the disk. The log is never shorter than requested.
    pub fn truncate_tail(&mut self, partition: &PartitionId, to: Offset) -> Result<(), DiskError> {
        if let Some(cut) = self.cut_area(partition, to) {
            return cut;
        }
        let missing = DiskError::NotFound { operation: "truncate" };
        let result = self.with_log(partition, |log, env| log.truncate_tail(env, to)).unwrap_or(Err(missing));
        if let Err(error) = &result {
            self.note_failure(error, 0);
        }
        result
    }

    /// Moves the start of a log to `to`, because another copy starts there. Removes the whole segments below
    /// `to`, and returns the number of freed bytes. The high watermark moves along. If `to` lies beyond the
    /// log end, the log restarts empty at `to`. Needs no space.
    ///
    /// Does nothing while another thread removes the segments of the last trim, or writes the checkpoint. Call
    /// this again later.
    ///
    /// # Errors
    /// The error of the disk. The log start has moved nevertheless.
    pub fn trim_head(&mut self, partition: &PartitionId, to: Offset) -> Result<u64, DiskError> {
        self.trim_because(partition, to, TrimmedBy::OtherCopy)
    }

    /// As [`Volume::trim_head`], because an operator ordered to delete these records. The log must be the
    /// leader's, and `to` at most its high watermark. If a rework empties the log, its start moves afterwards.
    ///
    /// # Errors
    /// As [`Volume::trim_head`].
    pub fn delete_records(&mut self, partition: &PartitionId, to: Offset) -> Result<u64, DiskError> {
        self.trim_because(partition, to, TrimmedBy::Operator)
    }

    fn trim_because(&mut self, partition: &PartitionId, to: Offset, by: TrimmedBy) -> Result<u64, DiskError> {
        if let Some(trimmed) = self.trim_area(partition, to, false) {
            return trimmed;
        }
        let waits =
            |entry: &Entry| (entry.is_being_trimmed() || entry.is_locked()) && to <= entry.log.log_end();
        if self.logs.get(partition).is_some_and(waits) {
            return Ok(0);
        }
        if by == TrimmedBy::Operator && self.empties(partition, to) && self.reworks_elsewhere(partition) {
            self.begin_rework(partition, Step::Trim { to, by, events: Vec::new() });
            return Ok(0);
        }
        let missing = DiskError::NotFound { operation: "trim" };
        let result = self.with_log(partition, |log, env| log.trim_head(env, to, by));
        let result = result.unwrap_or(Err(missing));
        if let Err(error) = &result {
            self.note_failure(error, 0);
        }
        result
    }
}

/// Verifies batches that a leader has stamped, and returns their headers.
pub(super) fn verified_headers(batches: &Bytes) -> Result<Vec<BatchHeader>, AppendError> {
    let mut headers = Vec::new();
    for item in batch::iter_batches(batches) {
        let (_, bytes) = item?;
        let header = batch::verify(&bytes, &Limits::REPLICA)?;
        if header.leader_epoch.is_none() {
            let why = BatchError::Header { field: "leader_epoch", why: "is missing in a replicated batch" };
            return Err(AppendError::Corrupt(why));
        }
        headers.push(header);
    }
    if headers.is_empty() {
        return Err(AppendError::Corrupt(BatchError::Truncated { have: 0, need: batch::HEADER_BYTES }));
    }
    Ok(headers)
}

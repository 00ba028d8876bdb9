//! Calls that create, read, extend, shorten and delete logs.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{BatchError, CheckedBatch};
use plimsoll_proto::disk::WriteClass;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

use crate::fs::DiskError;
use crate::log::cleaning::changes::start_afresh;
use crate::log::{
    AppendError, AppendFailure, Appended, BatchesOrRange, Copied, Env, LogSettings, LogView, PartitionLog,
    ReadError, TrimmedBy,
};
use crate::volume::Progress;
use crate::volume::logs::append::{self, bytes_of, fit_gaps, verified_headers};
use crate::volume::logs::trim::keeps_no_record;
use crate::volume::logs::{give_back, markers, prepare};
use crate::volume::{LogChange, OpenReport, Volume, unread};

/// The state of logs.
impl Volume {
    /// All partitions. Offset stores come last.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.partitions.ids()
    }

    /// State of a log.
    pub fn log(&self, partition: &PartitionId) -> Option<LogView> {
        self.partitions.view(partition)
    }

    /// The start that a log has after a power loss. It follows a trim when a job has synced the checkpoint. `None` for an
    /// offset store.
    pub fn durable_start(&self, partition: &PartitionId) -> Option<Offset> {
        self.partitions.logs.get(partition).map(|entry| entry.log().checkpoint_file().durable_start())
    }

    /// The decision that last moved the start of a log.
    pub fn trimmed_by(&self, partition: &PartitionId) -> Option<TrimmedBy> {
        self.partitions.logs.get(partition)?.log().trimmed_by()
    }

    /// The end of each open partition. Much cheaper than [`Self::log`] for each.
    pub fn log_ends(&self) -> impl Iterator<Item = (&PartitionId, Offset)> {
        let stores = self.partitions.stores.iter().map(|(id, store)| (id, store.view().log_end));
        self.partitions.logs.iter().map(|(id, entry)| (id, entry.log().offsets().log_end())).chain(stores)
    }

    /// Size of the batches from the high watermark on. Within a sealed segment, that is an estimate. 0 for an offset store.
    pub fn uncommitted_bytes(&self, partition: &PartitionId) -> u64 {
        let log = self.partitions.logs.get(partition).map(|entry| entry.log());
        log.map_or(0, |log| log.segments().bytes_from(log.offsets().high_watermark()))
    }

    /// Bytes of memory that the producers of all logs take.
    pub fn producer_bytes(&self) -> usize {
        self.partitions.logs.producer_bytes()
    }

    /// True if a log has lately refused a batch with `TooManyProducers`.
    pub fn refuses_producers(&self) -> bool {
        self.partitions.logs.refuses_producers(self.cx.time.now())
    }

    /// Gives a log its settings. In each run, retention ignores a log until this was called.
    pub fn configure(&mut self, partition: &PartitionId, settings: LogSettings) {
        if settings.tiering.is_some() {
            self.retention.check_uploads_of(*partition);
        }
        self.partitions.configure(partition, settings);
        self.retention.check_limits_of(partition, &self.partitions.logs, &self.cx);
    }

    /// Returns the greatest leader epoch at or below `epoch`, and the offset behind its last record. This
    /// serves to find the offset at which two logs diverge. `None` if `epoch` is newer than all epochs, or
    /// older than all remembered ones.
    pub fn epoch_end(&self, partition: &PartitionId, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.partitions.epoch_end(partition, epoch)
    }

    /// Notes that `epoch` writes from `start` on, which must be the log end. A new leader does this before
    /// its first batch. The note is durable with the next checkpoint, or with that batch.
    ///
    /// # Errors
    /// `StaleEpoch`; `NotContiguous` if `start` is not the log end; `NotFound`.
    pub fn note_epoch(
        &mut self,
        partition: &PartitionId,
        epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<(), AppendError> {
        self.on_partitions(|partitions, cx| partitions.note_epoch(partition, (epoch, start), cx))
    }

    /// Moves the high watermark forward, at most to the log end; never back.
    pub fn set_high_watermark(&mut self, partition: &PartitionId, high_watermark: Offset) {
        self.partitions.set_high_watermark(partition, high_watermark);
        self.retention.check_limits_of(partition, &self.partitions.logs, &self.cx);
    }

    /// Lets the present high watermark of a log survive a kill. Does not wait for the device, and reports no error.
    pub fn keep_high_watermark(&mut self, partition: &PartitionId) {
        self.note_high_watermark(partition);
        self.keep_noted_high_watermarks();
    }

    /// The first half of [`Self::keep_high_watermark`]. It writes nothing.
    pub fn note_high_watermark(&mut self, partition: &PartitionId) {
        self.high_watermarks.note(partition, &self.partitions, &self.cx);
    }

    /// The second half of [`Self::keep_high_watermark`]. One write serves up to 64 logs.
    pub fn keep_noted_high_watermarks(&mut self) {
        self.high_watermarks.save(&self.cx);
    }

    /// True while an exclusive job has the log. [`Volume::log`] then shows its state from before.
    pub fn is_lent(&self, partition: &PartitionId) -> bool {
        self.partitions.is_lent(partition)
    }

    /// Waits for the exclusive job of a log, if there is one. Does its work here if it has not begun.
    pub fn take_back(&mut self, partition: &PartitionId) {
        self.on_partitions(|partitions, cx| partitions.take_back(partition, cx));
    }

    /// True if [`Volume::delete_partition`] would wait for a job now.
    pub fn is_locked(&self, partition: &PartitionId) -> bool {
        self.partitions.is_locked(partition)
    }
}

/// Creating and deleting.
impl Volume {
    /// Creates a log, which is durable when this is done. After `InJob`, call it again when a creation has finished. If the log
    /// exists already, it gets the new settings. If its files could not be opened before, tries again and never replaces them.
    ///
    /// # Errors
    /// `OutOfSpace`: no log was created. `VolumeFailed`, `Temporary`. `Later` while a job creates this log.
    pub fn create(
        &mut self,
        partition: PartitionId,
        settings: LogSettings,
        now: Duration,
    ) -> Result<Progress, AppendError> {
        if self.begin_creation(partition, &settings) {
            return Ok(Progress::InJob);
        }
        self.create_partition(partition, settings, now).map(|()| Progress::Done)
    }

    /// Creates a log on this thread.
    pub(crate) fn create_partition(
        &mut self,
        partition: PartitionId,
        settings: LogSettings,
        now: Duration,
    ) -> Result<(), AppendError> {
        if !self.partitions.contains(&partition) {
            self.cx.time.set_now(now);
            self.call(|Self { creations, partitions, cx, .. }| {
                creations.clear_way(&partition, partitions, cx)
            })?;
            if self.open_unread(&partition, now)?.is_none() {
                let new = (partition, settings);
                return self.call(|Self { creations, partitions, cx, .. }| {
                    creations.create_now(new, partitions, cx)
                });
            }
        }
        self.configure(&partition, settings);
        Ok(())
    }

    /// Lets a job create a log, now or at a later call. Returns false if no job can.
    pub(crate) fn begin_creation(&mut self, partition: PartitionId, settings: &LogSettings) -> bool {
        self.call(|Self { creations, partitions, cx, .. }| {
            creations.begin((partition, settings), partitions, cx)
        })
    }

    /// True while a job creates this log.
    pub fn is_being_created(&self, partition: &PartitionId) -> bool {
        self.creations.is_in_flight(partition)
    }

    /// True if the volume has files of this partition that it could not open.
    pub fn is_unread(&self, partition: &PartitionId) -> bool {
        self.partitions.unread.contains(partition)
    }

    /// The partitions with files that the volume could not open.
    pub fn unread_partitions(&self) -> Vec<PartitionId> {
        self.partitions.unread.ids()
    }

    /// Tries again to open a log that could not be opened before. The report has the findings about this log,
    /// as that of [`Volume::open`] would have had. `None` if there was nothing to open. Retention ignores the
    /// log until [`Volume::configure`].
    ///
    /// # Errors
    /// The files are unchanged. As [`Volume::create`].
    pub fn open_unread(
        &mut self,
        partition: &PartitionId,
        now: Duration,
    ) -> Result<Option<OpenReport>, AppendError> {
        if !self.is_unread(partition) {
            return Ok(None);
        }
        self.cx.time.set_now(now);
        let report = self.on_partitions(|partitions, cx| unread::open_again(partitions, partition, cx))?;
        self.high_watermarks.restore(partition, &mut self.partitions);
        Ok(report)
    }

    /// Deletes a log and returns the number of bytes that its files occupy, or 0 if there is no such log. Needs no space.
    ///
    /// First the log is marked as deleted. After an error before that, the log is still there. A job then removes its files.
    /// Until that job has begun, a power loss can bring the log back.
    ///
    /// # Errors
    /// The error of the disk. The next tick or the next open completes a deletion that has started.
    pub fn delete_partition(&mut self, partition: &PartitionId) -> Result<u64, DiskError> {
        self.on_partitions(|partitions, cx| partitions.delete(partition, cx))
    }
}

/// Reading.
impl Volume {
    /// Reads whole batches, beginning with the batch that contains `from`. So the first batch may begin
    /// before `from`. No batch ends beyond `limit`. Returns at most `max_bytes`, or one batch if that is
    /// larger. Empty if `from` is at the limit.
    ///
    /// # Errors
    /// `OffsetTrimmed` contains the next offset that is in the log.
    pub fn read(
        &mut self,
        partition: &PartitionId,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        self.on_partitions(|partitions, cx| partitions.read(partition, (from, limit, max_bytes), cx))
    }

    /// As [`Volume::read`], but only finds the batches of a large read, so that another thread can copy and check them.
    ///
    /// # Errors
    /// As [`Volume::read`].
    pub fn read_or_range(
        &mut self,
        partition: &PartitionId,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Result<BatchesOrRange, ReadError> {
        self.on_partitions(|partitions, cx| partitions.read_or_range(partition, (from, limit, max_bytes), cx))
    }

    /// Most bytes that [`Volume::read`] would return. Reads only headers. `None` if that is not known.
    pub fn read_size(&mut self, partition: &PartitionId, from: Offset, max_bytes: usize) -> Option<usize> {
        self.on_partitions(|partitions, cx| {
            partitions.logs.reading(partition, cx, |log, env| log.reader().read_size(env, from, max_bytes))?
        })
    }

    /// Returns true if [`Volume::read`] would wait for the device, and a job does that instead.
    /// [`Volume::take_finished`] tells when to ask again.
    pub fn read_soon(&mut self, partition: &PartitionId, from: Offset, bytes: usize) -> bool {
        self.call(|Self { cold_reads, partitions, cx, .. }| {
            cold_reads.before_read((partition, from, bytes), partitions, cx)
        })
    }

    /// Cluster time from which the age counts of the batches that a read at `from` returns. Another copy takes it with
    /// them, as [`crate::log::Copied`]. `None` if it is not known.
    pub fn appended_ms(&self, partition: &PartitionId, from: Offset) -> Option<u64> {
        self.partitions.logs.get(partition)?.log().segments().appended_ms(from)
    }

    /// First offset with a timestamp of at least `timestamp_ms`. `None` if all timestamps are earlier.
    ///
    /// # Errors
    /// As [`Volume::read`].
    pub fn offset_at(
        &mut self,
        partition: &PartitionId,
        timestamp_ms: i64,
    ) -> Result<Option<Offset>, ReadError> {
        self.on_partitions(|partitions, cx| partitions.offset_at(partition, timestamp_ms, cx))
    }

    /// As [`Volume::read_soon`], for [`Volume::offset_at`]. A job prepares every search.
    pub fn search_soon(&mut self, partition: &PartitionId, timestamp_ms: i64) -> bool {
        self.cold_reads.before_search((partition, timestamp_ms), &self.partitions, &mut self.cx)
    }
}

/// Appending.
impl Volume {
    /// Returns true if an append of `bytes` would wait for the device, and a job does that instead.
    /// [`Volume::take_finished`] tells when to append.
    pub fn prepare_soon(&mut self, partition: &PartitionId, bytes: u64, now: Duration, wall_ms: u64) -> bool {
        self.cx.time.set(now, wall_ms);
        self.on_logs(|logs, cx| prepare::begin(logs, partition, bytes, cx.time.ms(), cx))
    }

    /// As [`Volume::prepare_soon`], for [`Volume::append_as_follower`].
    pub fn prepare_copy_soon(
        &mut self,
        partition: &PartitionId,
        copied: &Copied,
        now: Duration,
        wall_ms: u64,
    ) -> bool {
        self.cx.time.set(now, wall_ms);
        let (bytes, appended_ms) = (bytes_of(&copied.batches), copied.time_by(self.cx.time.ms()));
        self.on_logs(|logs, cx| prepare::begin(logs, partition, bytes, appended_ms, cx))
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
        let (limit, length) = (self.batch_bytes_max(partition)?, batch.len());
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
        self.cx.time.set(now, wall_ms);
        let limit = self.batch_bytes_max(partition)?;
        if batch.bytes().len() > limit && batch.mirrored().is_none() {
            return Err(AppendError::TooLarge { limit });
        }
        self.partitions.logs.admit_producer(partition, batch.header(), &self.cx)?;
        self.partitions.logs.note_role(partition, true);
        let bytes = bytes_of(batch.bytes());
        let may_append = match waited {
            Duration::MAX => Ok(()),
            _ => self.retention.hold_append(bytes, &self.partitions.logs, &self.cx),
        };
        let appended = may_append.and_then(|()| {
            self.append(partition, (WriteClass::Produce, bytes, waited), |log, env| {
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
    /// not read the disk. [Queued](Volume::queue_append) batches do not count.
    pub fn appended_before(&self, partition: &PartitionId, batch: &CheckedBatch) -> Option<Appended> {
        self.partitions.logs.get(partition)?.log().appended_before(batch.header())
    }

    /// Appends batches that a leader has stamped. They must continue the log, and their CRCs must be correct.
    /// Only a gap may begin before the log end. The batches are durable only after [`Volume::sync`]. On a full disk, a log with
    /// transactions may take only the first ones.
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
        self.cx.time.set(now, wall_ms);
        let copied = copied.into();
        let (appended_ms, batches) = (copied.time_by(self.cx.time.ms()), copied.batches);
        if self.partitions.stores.contains(partition) {
            return self.on_partitions(|partitions, cx| {
                partitions.stores.append_as_follower(partition, &batches, cx)
            });
        }
        self.partitions.logs.note_role(partition, false);
        let log_end = self.partitions.logs.get(partition).map_or(Offset::ZERO, |entry| entry.log().log_end());
        let batches = fit_gaps(batches, log_end..Offset::MAX);
        let (headers, bytes) = (verified_headers(&batches)?, bytes_of(&batches));
        let appended = self.retention.hold_append(bytes, &self.partitions.logs, &self.cx).and_then(|()| {
            self.append(partition, (WriteClass::FollowerCatchUp, bytes, Duration::MAX), |log, env| {
                env.wall_ms = appended_ms;
                log.append_as_follower(env, &batches, &headers)
            })
        });
        if !matches!(appended, Err(AppendError::OutOfSpace(_) | AppendError::Later { .. })) {
            return appended;
        }
        self.on_logs(|logs, cx| {
            markers::follow_when_full(logs, partition, (&batches, &headers), appended_ms, cx)
        })
        .unwrap_or(appended)
    }

    fn batch_bytes_max(&self, partition: &PartitionId) -> Result<usize, AppendError> {
        Ok(self.partitions.logs.get(partition).ok_or(AppendError::NotFound)?.log().settings().batch_bytes_max)
    }

    /// Admits and does a write that takes `bytes`. Repeats it once if unused blocks of other logs were in its way.
    pub(super) fn append(
        &mut self,
        partition: &PartitionId,
        (class, bytes, waited): (WriteClass, u64, Duration),
        mut write: impl FnMut(&mut PartitionLog, &mut Env<'_>) -> Result<Appended, AppendFailure>,
    ) -> Result<Appended, AppendError> {
        let mut attempt = |volume: &mut Self| {
            volume.on_logs(|logs, cx| {
                cx.check_room(class, bytes, waited)?;
                logs.with(partition, cx, &mut write).ok_or(AppendError::NotFound)
            })
        };
        let mut result = attempt(self)?;
        if let Err(failure) = &result
            && self.on_logs(|logs, cx| give_back::make_room_after(failure, logs, cx))
        {
            result = attempt(self)?;
        }
        self.on_logs(|logs, cx| append::end(logs, partition, bytes, result, cx))
    }

    /// Makes all records of a log durable. For a group commit, append several times, then flush once.
    ///
    /// # Errors
    /// As [`Volume::sync`].
    pub fn flush(&mut self, partition: &PartitionId) -> Result<Progress, DiskError> {
        if self.begin_sync(partition) {
            Ok(Progress::InJob)
        } else {
            self.sync(partition).map(|_| Progress::Done)
        }
    }

    /// Syncs a log on this thread, after a job has ended with [`NotSynced`](crate::volume::Finished::NotSynced). Returns the
    /// durable end.
    ///
    /// # Errors
    /// `VolumeFailed` is final: records at or above `durable_end` no longer count.
    pub fn sync(&mut self, partition: &PartitionId) -> Result<Offset, DiskError> {
        self.on_partitions(|partitions, cx| partitions.sync(partition, cx))
    }

    /// Lets a job make all records of a log durable. Returns false if no job can.
    pub(crate) fn begin_sync(&mut self, partition: &PartitionId) -> bool {
        let is_possible = self.log(partition).is_some_and(|log| !log.sync_failed);
        if is_possible {
            self.flushes.want(*partition);
        }
        is_possible
    }

    /// Beginning of the oldest write or sync in a job for which acknowledgements wait.
    pub fn acks_wait_since(&self) -> Option<Duration> {
        self.flushes.in_flight_since().into_iter().chain(self.partitions.logs.writes.in_flight_since()).min()
    }
}

/// Shortening.
impl Volume {
    /// Changes a log. After `InJob`, [`Volume::take_finished`] tells the result.
    ///
    /// # Errors
    /// The error of the disk. See [`LogChange`] for the state of the log then.
    pub fn change(&mut self, partition: &PartitionId, change: LogChange) -> Result<Progress, DiskError> {
        if self.begin_change(partition, change.clone()) {
            return Ok(Progress::InJob);
        }
        self.change_now(partition, change).map(|()| Progress::Done)
    }

    /// Lets an exclusive job make a change. Returns false if the change needs none, or can't have one.
    pub(crate) fn begin_change(&mut self, partition: &PartitionId, change: LogChange) -> bool {
        self.on_partitions(|partitions, cx| partitions.begin_change(partition, change, cx))
    }

    /// Makes a change on this thread.
    pub(crate) fn change_now(&mut self, partition: &PartitionId, change: LogChange) -> Result<(), DiskError> {
        match change {
            LogChange::Truncate(to) => self.truncate_tail(partition, to),
            LogChange::SetAside(to) => self.set_aside(partition, to),
            LogChange::Skip(to) => self.skip(partition, to),
            LogChange::Sync => self.sync(partition).map(drop),
            LogChange::Restart { at, producers } if keeps_no_record(&self.partitions.logs, partition, at) => {
                let restart = |log: &mut PartitionLog, env: &mut Env<'_>| {
                    log.restart_at(env, (at, TrimmedBy::OtherCopy), &producers).map(drop)
                };
                self.on_logs(|logs, cx| {
                    let result = logs.change(partition, cx, "trim", restart);
                    cx.reported(result)
                })
            }
            LogChange::Trim(to) | LogChange::Restart { at: to, .. } => {
                self.trim_head(partition, to).map(drop)
            }
            LogChange::Afresh { at, dropped_to } => self.on_logs(|logs, cx| {
                let result =
                    logs.change(partition, cx, "empty", |log, env| start_afresh(log, env, at, dropped_to));
                cx.reported(result)
            }),
        }
    }

    pub(crate) fn truncate_tail(&mut self, partition: &PartitionId, to: Offset) -> Result<(), DiskError> {
        self.on_partitions(|partitions, cx| partitions.truncate_tail(partition, to, cx))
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
        self.on_partitions(|partitions, cx| partitions.trim_head(partition, (to, TrimmedBy::OtherCopy), cx))
    }

    /// As [`Volume::trim_head`], because an operator ordered to delete these records. The log must be the
    /// leader's, and `to` at most its high watermark. If an exclusive job empties the log, its start moves afterwards.
    ///
    /// # Errors
    /// As [`Volume::trim_head`].
    pub fn delete_records(&mut self, partition: &PartitionId, to: Offset) -> Result<u64, DiskError> {
        self.on_partitions(|partitions, cx| partitions.trim_head(partition, (to, TrimmedBy::Operator), cx))
    }
}

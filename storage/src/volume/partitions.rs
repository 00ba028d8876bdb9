//! All partitions of a volume. A partition is a log with segments or an offset store; both answer the calls here.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

use super::context::Context;
use super::deletion::Deletions;
use super::logs::{self, Logs};
use super::stores::OffsetStores;
use super::unread::Unread;
use super::{DamagedRange, LogChange, VolumeEvent};
use crate::fs::DiskError;
use crate::log::{AppendError, BatchesOrRange, LogJob, LogSettings, LogView, ReadError, TrimmedBy};

pub(crate) struct Partitions {
    pub(crate) logs: Logs,
    pub(crate) stores: OffsetStores,
    pub(crate) unread: Unread,
    pub(crate) deletions: Deletions,
}

impl Partitions {
    /// The open partitions. Offset stores come last.
    pub(crate) fn ids(&self) -> Vec<PartitionId> {
        self.logs.iter().map(|(id, _)| *id).chain(self.stores.iter().map(|(id, _)| *id)).collect()
    }

    /// Chooses the partitions for a tick. Offset stores are few, and always among them.
    pub(crate) fn renew_watchlist(&mut self, now: Duration) {
        self.logs.renew_watchlist(now);
        self.stores.iter().for_each(|(id, _)| self.logs.watchlist().watch(*id));
    }

    /// True if the partition is open.
    pub(crate) fn contains(&self, partition: &PartitionId) -> bool {
        self.logs.get(partition).is_some() || self.stores.contains(partition)
    }

    pub(crate) fn has_files(&self, partition: &PartitionId) -> bool {
        self.contains(partition) || self.deletions.contains(partition) || self.unread.contains(partition)
    }

    pub(crate) fn view(&self, partition: &PartitionId) -> Option<LogView> {
        let of_store = || self.stores.get(partition).map(|store| store.view());
        self.logs.get(partition).map(|entry| entry.log().view()).or_else(of_store)
    }

    /// The high watermark, and the epoch of the record before it.
    pub(crate) fn committed(&self, partition: &PartitionId) -> Option<(Offset, Option<LeaderEpoch>)> {
        let of_store = || self.stores.get(partition).map(|store| store.committed());
        self.logs.get(partition).map(|entry| entry.log().committed()).or_else(of_store)
    }

    pub(crate) fn epoch_end(
        &self,
        partition: &PartitionId,
        epoch: LeaderEpoch,
    ) -> Option<(LeaderEpoch, Offset)> {
        match self.stores.get(partition) {
            Some(store) => store.epoch_end(epoch),
            None => self.logs.get(partition)?.log().epoch_end(epoch),
        }
    }

    /// True if the device failed, and some partition may still hold data that no sync covers.
    pub(crate) fn is_distrusted(&self) -> bool {
        self.logs.iter().any(|(_, entry)| entry.log().is_distrusted())
            || self.stores.iter().any(|(_, store)| store.is_distrusted())
            || self.unread.is_distrusted()
    }

    /// True while a job has the partition.
    pub(crate) fn is_lent(&self, partition: &PartitionId) -> bool {
        self.logs.is_lent(partition) || self.stores.is_lent(partition)
    }

    /// True while a job has the partition or its checkpoint.
    pub(crate) fn is_locked(&self, partition: &PartitionId) -> bool {
        self.logs.is_locked(partition)
            || self.stores.is_lent(partition)
            || self.stores.get(partition).is_some_and(|store| store.checkpoint_file().is_locked())
    }

    pub(crate) fn take_back(&mut self, partition: &PartitionId, cx: &mut Context) {
        self.stores.take_back(partition, cx);
        logs::writes::finish(&mut self.logs, partition, cx);
        logs::exclusive::take_back(&mut self.logs, partition, cx);
    }

    pub(crate) fn configure(&mut self, partition: &PartitionId, settings: LogSettings) {
        if let Some(bytes) = settings.offsets_area_bytes {
            self.stores.configure(partition, bytes);
        }
        self.logs.configure(partition, settings);
    }

    pub(crate) fn set_high_watermark(&mut self, partition: &PartitionId, to: Offset) {
        match self.logs.get_mut(partition) {
            Some(entry) => entry.set_high_watermark(to),
            None => self.stores.set_high_watermark(partition, to),
        }
    }

    pub(crate) fn note_epoch(
        &mut self,
        partition: &PartitionId,
        (epoch, start): (LeaderEpoch, Offset),
        cx: &mut Context,
    ) -> Result<(), AppendError> {
        self.take_back(partition, cx);
        let log_end = self.view(partition).ok_or(AppendError::NotFound)?.log_end;
        if start != log_end {
            return Err(AppendError::NotContiguous { found: start, log_end });
        }
        match self.stores.for_change(partition, cx) {
            Some(store) => store.note_epoch(epoch),
            None => self.logs.here(partition).ok_or(AppendError::NotFound)?.note_epoch(epoch),
        }
    }

    pub(crate) fn read(
        &mut self,
        partition: &PartitionId,
        (from, limit, max_bytes): (Offset, Offset, usize),
        cx: &mut Context,
    ) -> Result<Bytes, ReadError> {
        let found = match self.stores.for_change(partition, cx) {
            Some(store) => Some(store.read(from, limit, max_bytes)),
            None => {
                self.logs.reading(partition, cx, |log, env| log.reader().read(env, from, limit, max_bytes))
            }
        };
        reported_read(partition, found, cx)
    }

    pub(crate) fn read_or_range(
        &mut self,
        partition: &PartitionId,
        wanted: (Offset, Offset, usize),
        cx: &mut Context,
    ) -> Result<BatchesOrRange, ReadError> {
        if self.stores.contains(partition) {
            return self.read(partition, wanted, cx).map(BatchesOrRange::Batches);
        }
        let bytes_min = 4 * cx.settings.small_batch_bytes;
        let found =
            self.logs.reading(partition, cx, |log, env| log.reader().read_or_range(env, wanted, bytes_min));
        reported_read(partition, found, cx)
    }

    pub(crate) fn offset_at(
        &mut self,
        partition: &PartitionId,
        timestamp_ms: i64,
        cx: &mut Context,
    ) -> Result<Option<Offset>, ReadError> {
        let found = self.logs.reading(partition, cx, |log, env| log.reader().offset_at(env, timestamp_ms));
        reported_read(partition, found, cx)
    }

    pub(crate) fn sync(&mut self, partition: &PartitionId, cx: &mut Context) -> Result<Offset, DiskError> {
        match self.stores.for_change(partition, cx).map(|store| store.sync()) {
            Some(synced) => cx.reported(synced),
            None => logs::syncs::sync(&mut self.logs, partition, cx),
        }
    }

    /// Begins a sync of all records. `None` if there is nothing to sync, or if no job can do it.
    pub(crate) fn begin_flush(&mut self, partition: &PartitionId, cx: &mut Context) -> Option<LogJob> {
        match self.stores.get(partition) {
            Some(store) => store.begin_flush(cx.disk.as_ref()),
            None => self.logs.beside_writes(partition, cx, |log, env| log.begin_flush(env)).flatten(),
        }
    }

    /// Applies the result of a sync or a checkpoint.
    pub(crate) fn end_job(
        &mut self,
        partition: &PartitionId,
        job: LogJob,
        result: Result<(), DiskError>,
        cx: &mut Context,
    ) {
        if self.stores.contains(partition) {
            self.stores.end_job(partition, job, result);
        } else {
            self.logs.update(partition, cx, |entry, _| entry.end_job(job, result));
        }
    }

    pub(crate) fn truncate_tail(
        &mut self,
        partition: &PartitionId,
        to: Offset,
        cx: &mut Context,
    ) -> Result<(), DiskError> {
        let result = match self.stores.for_change(partition, cx) {
            Some(store) => store.truncate_tail(cx.disk.as_ref(), to),
            None => self.logs.change(partition, cx, "truncate", |log, env| log.truncate_tail(env, to)),
        };
        cx.reported(result)
    }

    /// Returns the bytes that the trim frees.
    pub(crate) fn trim_head(
        &mut self,
        partition: &PartitionId,
        (to, by): (Offset, TrimmedBy),
        cx: &mut Context,
    ) -> Result<u64, DiskError> {
        if self.stores.contains(partition) {
            return self.stores.trim(partition, to, false, cx).map(|()| 0);
        }
        logs::trim::trim_head(&mut self.logs, partition, (to, by), cx)
    }

    /// Lets a job make a change. Returns false if no job can do it.
    pub(crate) fn begin_change(
        &mut self,
        partition: &PartitionId,
        change: LogChange,
        cx: &mut Context,
    ) -> bool {
        if !logs::exclusive::has_room_to_lend(cx) || !self.contains(partition) || self.is_lent(partition) {
            false
        } else if self.stores.contains(partition) {
            self.stores.begin_change(partition, change, cx)
        } else {
            logs::changes::begin(&mut self.logs, partition, change, cx)
        }
    }

    /// Returns the bytes that the files of the partition take.
    pub(crate) fn delete(&mut self, partition: &PartitionId, cx: &mut Context) -> Result<u64, DiskError> {
        let deleted = match self.stores.delete(partition, cx)? {
            Some(deleted) => Some(deleted),
            None => self.logs.delete(partition, cx)?,
        };
        match deleted {
            Some(deleted) => Ok(self.deletions.add(*partition, deleted)),
            None => self.deletions.finish(partition, cx),
        }
    }
}

/// Reports the damage or the error of the disk that a read has met.
fn reported_read<T>(
    partition: &PartitionId,
    found: Option<Result<T, ReadError>>,
    cx: &mut Context,
) -> Result<T, ReadError> {
    found.unwrap_or(Err(ReadError::NotFound)).inspect_err(|error| match error {
        ReadError::Damaged { from, to } => {
            cx.report_once(VolumeEvent::Damaged(DamagedRange {
                partition: *partition,
                from: *from,
                to: *to,
            }));
        }
        ReadError::Disk(error) => cx.failed(error),
        ReadError::OffsetTrimmed { .. }
        | ReadError::OffsetNotAvailable { .. }
        | ReadError::Lost { .. }
        | ReadError::NotFound => {}
    })
}

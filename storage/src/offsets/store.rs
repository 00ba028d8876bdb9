//! A replica of an offsets log: the ring, the state from its batches, and its ends.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use plimsoll_proto::batch::{self, BatchHeader, Limits};
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

use super::blocks::LastBlock;
use super::record::{self, Change, Entry, SNAPSHOT_SHARE};
use super::ring::{self, Span};
use super::sizing::{Sizing, Snapshot};
use super::table::OffsetsTable;
use crate::fs::{DiskError, DiskFile, FailureCause};
use crate::log::{AppendError, Appended, CheckpointFile, Cuts, Epochs, LogView, Offsets, ReadError};
use crate::slots::SlotFile;

/// Bytes that a batch and its frame take beyond the records.
const OVERHEAD_BYTES: u64 = 128;

/// Reason why offsets were not committed. None of them was.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OffsetsError {
    /// The store has no room for another key, and can't grow. Existing keys can still be committed. Deleting groups
    /// makes room.
    #[error("the log of offsets is full: {keys} offsets take {live_bytes} of {limit_bytes} bytes")]
    Full {
        /// Keys with a value.
        keys: usize,
        /// Bytes that they take.
        live_bytes: u64,
        /// Bytes that all keys may take.
        limit_bytes: u64,
    },
    /// The request is larger than a batch may be.
    #[error("the request has {bytes} bytes, but the limit is {limit_bytes}")]
    TooLarge {
        /// Size of the request.
        bytes: u64,
        /// Limit for a batch.
        limit_bytes: u64,
    },
    /// The store is about to grow, or a snapshot waits for the in-sync set and there is no room beside it. Retry
    /// later.
    #[error("the log of offsets waits for its followers")]
    Busy,
    /// A later owner of the partition has committed.
    #[error("another member now owns partition {partition}")]
    Fenced {
        /// The partition.
        partition: PartitionId,
    },
    /// The log refused the append.
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// Reason why nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoreFailure {
    /// Refused by a rule. The disk was not touched.
    Refused(OffsetsError),
    /// The disk returned an error.
    Disk {
        error: DiskError,
        needed_bytes: u64,
        /// A partly written batch may reappear when the store is opened again.
        uncut: bool,
    },
}

impl From<OffsetsError> for StoreFailure {
    fn from(error: OffsetsError) -> Self {
        Self::Refused(error)
    }
}

impl From<AppendError> for StoreFailure {
    fn from(error: AppendError) -> Self {
        Self::Refused(error.into())
    }
}

/// One batch in the ring.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    pub(super) base: Offset,
    pub(super) end: Offset,
    pub(super) position: u64,
    pub(super) length: usize,
    pub(super) chain_before: u32,
}

impl Batch {
    pub(super) fn framed(&self) -> u64 {
        ring::framed(wide(self.length))
    }
}

/// See the module.
#[derive(Clone)]
pub(crate) struct OffsetStore {
    pub(super) id: PartitionId,
    pub(super) file: Arc<dyn DiskFile>,
    /// Size of the ring. The leader uses no more of it than [`OffsetStore::agreed_bytes`].
    pub(super) size: u64,
    pub(super) sizing: Sizing,
    pub(super) checkpoint: CheckpointFile,
    pub(super) cuts: Cuts,
    pub(super) log_start: Offset,
    pub(super) high_watermark: Offset,
    pub(super) durable_end: Offset,
    pub(super) batches: VecDeque<Batch>,
    /// The snapshots among the batches, oldest first.
    pub(super) snapshots: Vec<Snapshot>,
    /// Position of the next frame, and the chain before it.
    pub(super) tail: (u64, u32),
    pub(super) last_block: Option<LastBlock>,
    pub(super) used_bytes: u64,
    pub(super) epochs: Epochs,
    pub(super) table: OffsetsTable,
    pub(super) sync_failed: Option<FailureCause>,
    /// Unsynced data may exist only in a page cache that counts it as clean. The ring must be rewritten
    /// before a sync.
    pub(super) rewrite: bool,
    /// Offsets below the durable end were missing when the store was opened.
    pub(super) damaged: bool,
    /// Some batches are bad in the file but good in memory. The next commit begins with a snapshot.
    pub(super) snapshot_due: bool,
    pub(super) changed: bool,
    /// Position of the log start on disk, as long as the log start in memory is further on. Data from there
    /// on must not be overwritten.
    pub(super) kept_head: Option<u64>,
    /// A job writes the checkpoint that ends `kept_head`, and no later checkpoint has replaced it.
    pub(super) is_head_in_job: bool,
}

impl OffsetStore {
    pub(super) fn take(
        &mut self,
        header: &BatchHeader,
        position: u64,
        chain_before: u32,
        entries: Vec<Entry>,
    ) {
        self.add_batch(header, position, chain_before, entries.first());
        entries.into_iter().for_each(|entry| self.table.apply(entry));
    }

    fn add_batch(&mut self, header: &BatchHeader, position: u64, chain_before: u32, first: Option<&Entry>) {
        let batch = Batch {
            base: header.base_offset,
            end: header.end_offset(),
            position,
            length: header.size_bytes,
            chain_before,
        };
        if let Some(&Entry::SnapshotBegins { agreed_bytes }) = first {
            let (base, end, bytes_before) = (batch.base, batch.end, self.used_bytes);
            self.snapshots.push(Snapshot { base, end, agreed_bytes, bytes_before });
        }
        self.used_bytes += batch.framed();
        self.batches.push_back(batch);
    }

    pub(crate) fn log_end(&self) -> Offset {
        self.batches.back().map_or(self.log_start, |batch| batch.end)
    }

    pub(crate) fn view(&self) -> LogView {
        let offsets = Offsets::new(self.log_start, self.high_watermark, self.log_end(), self.durable_end);
        LogView {
            log_start: offsets.log_start(),
            high_watermark: offsets.high_watermark(),
            log_end: offsets.log_end(),
            durable_end: offsets.durable_end(),
            last_epoch: self.epochs.last(),
            bytes: self.used_bytes,
            preallocated_bytes: 0,
            segments: 1,
            sync_failed: self.sync_failed.is_some(),
            damaged: self.damaged,
        }
    }

    /// The offsets, including changes that are not committed yet.
    pub(crate) fn table(&self) -> &OffsetsTable {
        &self.table
    }

    /// The high watermark, and the epoch of the record before it.
    pub(crate) fn committed(&self) -> (Offset, Option<LeaderEpoch>) {
        (self.high_watermark, self.epochs.last_below(self.high_watermark))
    }

    /// Bytes that the store occupies on disk.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.size + SlotFile::DISK_BYTES
    }

    pub(super) fn span(&self) -> Span {
        let head = self.batches.front().map_or(self.tail.0, |batch| batch.position);
        let empty = self.batches.is_empty() && self.kept_head.is_none_or(|kept| kept == self.tail.0);
        Span { head: self.kept_head.unwrap_or(head), tail: self.tail.0, empty }
    }

    /// Reads whole batches, beginning with the batch that contains `from`, like
    /// [`crate::volume::Volume::read`].
    pub(crate) fn read(&self, from: Offset, limit: Offset, max_bytes: usize) -> Result<Bytes, ReadError> {
        if from < self.log_start {
            return Err(ReadError::OffsetTrimmed { requested: from, log_start: self.log_start });
        }
        if from > self.log_end() {
            return Err(ReadError::OffsetNotAvailable { requested: from, log_end: self.log_end() });
        }
        let mut out = BytesMut::new();
        let first = self.batches.partition_point(|batch| batch.end <= from);
        for batch in self.batches.range(first..) {
            if batch.end > limit || (!out.is_empty() && out.len() + batch.length > max_bytes) {
                break;
            }
            let bytes = self.read_batch(batch)?;
            out.extend_from_slice(&bytes);
        }
        Ok(out.freeze())
    }

    pub(super) fn read_batch(&self, batch: &Batch) -> Result<Bytes, DiskError> {
        let mut bytes = vec![0; batch.length];
        let at = batch.position + ring::HEAD_BYTES;
        if self.file.read_at(&mut bytes, at)? < batch.length {
            return Err(DiskError::Unknown { errno: 0, operation: "read" });
        }
        Ok(bytes.into())
    }

    /// Appends changes as the leader of `epoch`. If half of the ring is used, a snapshot is appended first.
    ///
    /// # Errors
    /// None of the changes was appended; see [`OffsetsError`].
    pub(crate) fn commit(
        &mut self,
        changes: &[Change],
        epoch: LeaderEpoch,
        now_ms: u64,
    ) -> Result<Appended, StoreFailure> {
        for change in changes {
            if let Change::Offset { group, partition, value: Some(value) } = change
                && self
                    .table
                    .offset(group, partition)
                    .is_some_and(|kept| kept.owner_epoch > value.owner_epoch)
            {
                return Err(OffsetsError::Fenced { partition: *partition }.into());
            }
        }
        let batch = record::encode_packed(changes, now_ms).map_err(AppendError::Corrupt)?;
        let need = ring::framed(wide(batch.len()));
        self.check_limits(changes, need)?;
        let size = self.agreed_bytes();
        if (self.snapshot_due || self.used_bytes + need > size / 2) && self.pending_snapshot().is_none() {
            self.append_snapshot(size, epoch, now_ms)?;
        }
        // After the trim, the next snapshot must find room.
        let stays = self.pending_snapshot().map_or(0, |pending| self.used_bytes - pending.bytes_before);
        if self.used_bytes + need > size / SNAPSHOT_SHARE * 3 || stays + need > size / 2 {
            return Err(OffsetsError::Busy.into());
        }
        self.append_as_leader(batch, epoch)
    }

    /// Checks that the keys, and a batch of `need` bytes, fit the agreed size. Otherwise asks for growth.
    fn check_limits(&mut self, changes: &[Change], need: u64) -> Result<(), OffsetsError> {
        let (size, live_bytes) = (self.agreed_bytes(), self.live_bytes());
        let after = self.table.packed_bytes_after(changes);
        let for_keys = if after > live_bytes { (after + OVERHEAD_BYTES) * SNAPSHOT_SHARE } else { 0 };
        // Members and transactions leave a fifth of the room to offsets. New transactional ids leave a third, so that
        // the known ids can still begin transactions.
        let left = |change: &Change| match change {
            Change::Transaction { id, .. } if !self.table.transactions().contains_key(id) => for_keys / 2,
            Change::Members { .. } | Change::Transaction { .. } => for_keys / 4,
            Change::Offset { .. } | Change::Group { .. } | Change::Pending { .. } | Change::End { .. } => 0,
        };
        let for_keys = for_keys + changes.iter().map(left).max().unwrap_or(0);
        let required = for_keys.max(need * SNAPSHOT_SHARE * 2);
        if required <= size {
            Ok(())
        } else if self.sizing.ask_for(required) {
            Err(OffsetsError::Busy)
        } else if for_keys > size {
            let limit_bytes = size / SNAPSHOT_SHARE;
            Err(OffsetsError::Full { keys: self.table.keys(), live_bytes, limit_bytes })
        } else {
            Err(OffsetsError::TooLarge { bytes: need, limit_bytes: size / (SNAPSHOT_SHARE * 2) })
        }
    }

    /// A snapshot to which the log is not trimmed yet.
    pub(super) fn pending_snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.last().filter(|snapshot| snapshot.base > self.log_start)
    }

    /// Appends a snapshot. It tells the size that all copies need from then on.
    pub(super) fn append_snapshot(
        &mut self,
        agreed_bytes: u64,
        epoch: LeaderEpoch,
        now_ms: u64,
    ) -> Result<(), StoreFailure> {
        let snapshot = record::encode_packed_snapshot(&self.table, agreed_bytes, now_ms);
        self.append_as_leader(snapshot.map_err(AppendError::Corrupt)?, epoch)?;
        self.snapshot_due = false;
        Ok(())
    }

    fn append_as_leader(
        &mut self,
        mut batch: BytesMut,
        epoch: LeaderEpoch,
    ) -> Result<Appended, StoreFailure> {
        if let Some(current) = self.epochs.last().filter(|last| epoch < *last) {
            return Err(AppendError::StaleEpoch { given: epoch, current }.into());
        }
        let base = self.log_end();
        batch::stamp(&mut batch, base, epoch).map_err(AppendError::Corrupt)?;
        let header = BatchHeader::parse(&batch).map_err(AppendError::Corrupt)?;
        self.append(&[(header, batch.freeze())])
    }

    /// Appends batches that a leader has stamped. They must continue the log.
    pub(crate) fn append_as_follower(&mut self, batches: &Bytes) -> Result<Appended, StoreFailure> {
        let mut checked = Vec::new();
        let mut next = self.log_end();
        let mut last = self.epochs.last_below(next);
        for item in batch::iter_batches(batches) {
            let (_, bytes) = item.map_err(AppendError::Corrupt)?;
            let header = batch::verify(&bytes, &Limits::REPLICA).map_err(AppendError::Corrupt)?;
            if header.base_offset != next {
                return Err(AppendError::NotContiguous { found: header.base_offset, log_end: next }.into());
            }
            if header.leader_epoch.is_none() || header.leader_epoch < last {
                let given = header.leader_epoch.unwrap_or_default();
                return Err(AppendError::StaleEpoch { given, current: last.unwrap_or_default() }.into());
            }
            (next, last) = (header.end_offset(), header.leader_epoch);
            checked.push((header, bytes));
        }
        self.append(&checked)
    }

    fn append(&mut self, batches: &[(BatchHeader, Bytes)]) -> Result<Appended, StoreFailure> {
        if let Some(cause) = self.sync_failed {
            return Err(AppendError::VolumeFailed { cause, written: false }.into());
        }
        let base_offset = self.log_end();
        for (header, bytes) in batches {
            // A snapshot repeats a table that has all keys. To build a large one again would delay all appends.
            let has_all_keys = self.log_start == Offset::ZERO || !self.snapshots.is_empty();
            let repeats = record::packed_snapshot_begins(bytes).filter(|_| has_all_keys);
            let entries = match &repeats {
                Some(begins) => vec![begins.clone()],
                None => record::decode(bytes).map_err(AppendError::Corrupt)?,
            };
            if !self.can_hold(&entries) {
                return Err(OffsetsError::Busy.into());
            }
            let (position, chain_before) = self.write(bytes)?;
            if let Some(epoch) = header.leader_epoch {
                self.epochs.wrote(epoch, header.base_offset);
            }
            match repeats {
                Some(begins) => self.add_batch(header, position, chain_before, Some(&begins)),
                None => self.take(header, position, chain_before, entries),
            }
            self.changed = true;
        }
        let log_end = self.view().log_end;
        Ok(Appended { base_offset, end_offset: log_end, log_end, duplicate: false })
    }

    /// Writes a frame behind the others. Returns its position and the chain before it. After an error the
    /// frame is not in the log and will not be found later, unless the error says so.
    fn write(&mut self, batch: &[u8]) -> Result<(u64, u32), StoreFailure> {
        let need = ring::framed(wide(batch.len()));
        // A frame at the very end would wrap without a mark, and a longer file would lose the frames behind it.
        let slot =
            self.span().place(need, self.size.saturating_sub(ring::HEAD_BYTES)).ok_or(OffsetsError::Busy)?;
        let mut before = self.tail.1;
        let mut written = Ok(());
        if slot.wraps && self.tail.0 > 0 {
            let (bytes, chain) = ring::wrap(before);
            written = self.write_blocks(&bytes, self.tail.0, (0, chain));
            before = chain;
        }
        let (bytes, chain) = ring::frame(before, batch);
        let tail = (ring::behind(slot.position, need, self.size), chain);
        let written = written.and_then(|()| self.write_blocks(&bytes, slot.position, tail));
        if let Err(error) = written {
            let uncut = self.stop_at_tail().is_err();
            return Err(StoreFailure::Disk { error, needed_bytes: need, uncut });
        }
        self.tail = tail;
        Ok((slot.position, before))
    }

    /// Makes sure that no frame is found at the tail.
    pub(super) fn stop_at_tail(&self) -> Result<(), DiskError> {
        self.file.write_at(&[0; 8], self.tail.0)
    }

    /// Moves the high watermark forward, at most to the log end.
    pub(crate) fn set_high_watermark(&mut self, to: Offset) {
        let to = to.min(self.log_end());
        if to > self.high_watermark {
            self.high_watermark = to;
            self.changed = true;
        }
    }

    pub(crate) fn epoch_end(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.end(epoch, self.log_end())
    }

    pub(crate) fn note_epoch(&mut self, epoch: LeaderEpoch) -> Result<(), AppendError> {
        self.changed |= self.epochs.begin(epoch, self.log_end())?;
        Ok(())
    }

    /// True if a sync has to rewrite the ring first.
    pub(crate) fn is_distrusted(&self) -> bool {
        self.rewrite && self.durable_end < self.log_end()
    }

    /// Notes that the store has all committed data again.
    pub(crate) fn repaired(&mut self) {
        self.damaged = false;
    }
}

pub(super) fn wide(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("usize is at most 64 bits")
}

//! Making a store durable and shorter. None of it needs space.

use plimsoll_proto::batch::{self, Limits};
use plimsoll_proto::ids::Offset;

use super::checkpoint::Checkpoint;
use super::open::{AREA_NAME, read_all};
use super::record;
use super::ring;
use super::store::{Batch, OffsetStore};
use super::table::OffsetsTable;
use crate::fs::{Disk, DiskError, FailureCause, OpenMode};
use crate::recovery::dir_of;
use crate::scrub::SmallFiles;

impl OffsetStore {
    /// Syncs all that is written.
    ///
    /// # Errors
    /// A failed sync is final.
    pub(crate) fn sync(&mut self) -> Result<Offset, DiskError> {
        if let Some(cause) = self.sync_failed {
            return Err(DiskError::VolumeFailed { cause, operation: "sync" });
        }
        if self.durable_end == self.log_end() {
            return Ok(self.durable_end);
        }
        if self.rewrite {
            let ring = read_all(self.file.as_ref(), self.size)?;
            self.file.write_at(&ring, 0)?;
            self.rewrite = false;
        }
        let synced = self.file.sync_data();
        self.note_sync(&synced);
        synced?;
        self.durable_end = self.log_end();
        self.changed = true;
        Ok(self.durable_end)
    }

    pub(super) fn note_sync(&mut self, result: &Result<(), DiskError>) {
        if let Err(DiskError::VolumeFailed { cause, .. }) = result {
            self.sync_failed = Some(*cause);
        }
    }

    /// Checks the checkpoint and the ring. A bad checkpoint is written again.
    pub(crate) fn scrub(&mut self, disk: &dyn Disk) -> SmallFiles {
        let checkpoint = !self.checkpoint.is_readable(disk);
        self.changed |= checkpoint;
        // If there is no room, the file stays missing, and the next scrub tries again.
        let offsets_gone = self.renew_file(disk).unwrap_or(false);
        SmallFiles { checkpoint, offsets_gone, offsets_from: self.first_bad() }
    }

    /// Creates the file again if somebody removed it. Returns true if it did. The removed file is still open,
    /// so nothing is lost yet.
    fn renew_file(&mut self, disk: &dyn Disk) -> Result<bool, DiskError> {
        let dir = dir_of(self.id);
        let path = format!("{dir}/{AREA_NAME}");
        match disk.open(&path, OpenMode::Read) {
            Err(DiskError::NotFound { .. }) => {}
            found => return found.map(|_| false),
        }
        let ring = read_all(self.file.as_ref(), self.size)?;
        let file = disk.open(&path, OpenMode::CreateNew)?;
        disk.overwrites(&path);
        let written = file
            .allocate(0, self.size)
            .and_then(|()| file.write_at(&ring, 0))
            .and_then(|()| file.sync_data())
            .and_then(|()| disk.sync_dir(&dir));
        if let Err(error) = written {
            drop(file);
            let _ = disk.remove_file(&path);
            return Err(error);
        }
        self.file = file.into();
        Ok(true)
    }

    /// Returns the first batch that the next start would not find, because the batch, its frame or the way to
    /// it is bad.
    fn first_bad(&self) -> Option<Offset> {
        let mut before: Option<(u64, u32)> = None;
        for batch in &self.batches {
            let Some(chain) = self.chain_behind(batch, before) else { return Some(batch.base) };
            before = Some((ring::behind(batch.position, batch.framed(), self.size), chain));
        }
        None
    }

    /// Returns the chain behind a good batch. `before` is the position and the chain behind the previous
    /// batch.
    fn chain_behind(&self, batch: &Batch, before: Option<(u64, u32)>) -> Option<u32> {
        if let Some((at, chain)) = before.filter(|(at, _)| *at != batch.position)
            && !self.file_holds(&ring::wrap(chain).0, at)
        {
            return None;
        }
        let bytes = self.read_batch(batch).ok()?;
        batch::verify(&bytes, &Limits::REPLICA).ok()?;
        let (frame, chain) = ring::frame(batch.chain_before, &bytes);
        // Length and chain. If they are wrong, the next start takes this place for the end of the log.
        self.file_holds(&frame[..8], batch.position).then_some(chain)
    }

    fn file_holds(&self, expected: &[u8], at: u64) -> bool {
        let mut found = vec![0; expected.len()];
        self.file.read_at(&mut found, at).is_ok_and(|have| found[..have] == *expected)
    }

    /// Makes the next commit begin with a snapshot of the state in memory. So a leader replaces bad parts of
    /// its file without help from another replica.
    pub(crate) fn renew(&mut self) {
        self.snapshot_due = true;
    }

    pub(crate) fn is_changed(&self) -> bool {
        self.changed
    }

    pub(crate) fn write_checkpoint(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        let checkpoint = self.to_checkpoint(false);
        self.put(disk, &checkpoint)
    }

    pub(super) fn to_checkpoint(&self, deleted: bool) -> Checkpoint {
        let (position, chain) =
            self.batches.front().map_or(self.tail, |first| (first.position, first.chain_before));
        Checkpoint {
            partition: self.id,
            deleted,
            log_start: self.log_start,
            position,
            chain,
            high_watermark: self.high_watermark,
            durable_end: self.durable_end,
            epochs: self.epochs.clone(),
        }
    }

    fn put(&mut self, disk: &dyn Disk, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        self.is_head_in_job = false;
        let result = self.checkpoint.write_bytes(disk, &checkpoint.encode());
        if matches!(result, Err(DiskError::VolumeFailed { cause: FailureCause::SyncFailed, .. })) {
            self.note_sync(&result);
        }
        result?;
        self.changed = false;
        self.kept_head = None;
        Ok(())
    }

    /// The start of the newest committed snapshot, which supersedes everything before it.
    pub(crate) fn superseded_to(&self) -> Option<Offset> {
        let committed = self.snapshots.iter().rfind(|snapshot| snapshot.end <= self.high_watermark);
        committed.map(|snapshot| snapshot.base).filter(|base| *base > self.log_start)
    }

    /// Moves the log start. If `to` lies beyond the log end, the log restarts empty there. The new start is
    /// durable before the space in front of it is used again.
    ///
    /// # Errors
    /// The error of the disk. The log start may have moved nevertheless, but nothing was overwritten yet.
    pub(crate) fn trim_head(&mut self, disk: &dyn Disk, to: Offset) -> Result<(), DiskError> {
        if to <= self.log_start {
            return Ok(());
        }
        // The snapshot that supersedes the head may still wait for a job.
        self.sync()?;
        self.drop_head(to);
        self.write_checkpoint(disk)
    }

    /// Moves the log start in memory. The space in front of it stays in use until a checkpoint has the new start.
    pub(super) fn drop_head(&mut self, to: Offset) {
        let restarts = to > self.log_end();
        self.kept_head.get_or_insert(self.batches.front().map_or(self.tail.0, |first| first.position));
        let used_before = self.used_bytes;
        while let Some(first) = self.batches.front().copied().filter(|first| first.end <= to) {
            self.used_bytes -= first.framed();
            self.batches.pop_front();
        }
        self.snapshots.retain(|snapshot| snapshot.end > to);
        for snapshot in &mut self.snapshots {
            snapshot.bytes_before -= used_before - self.used_bytes;
        }
        self.log_start = to;
        self.high_watermark = self.high_watermark.max(to);
        self.epochs.trim_head(to);
        if restarts {
            self.table.clear();
            self.damaged = false;
            self.tail.1 = crc32c::crc32c_append(self.tail.1, &to.get().to_be_bytes());
        }
        self.durable_end = if restarts || self.batches.is_empty() { to } else { self.durable_end };
        self.changed = true;
    }

    /// Cuts the log to end at `to`. If `to` lies within a batch, the whole batch is cut. Durable when this
    /// returns.
    ///
    /// # Errors
    /// The error of the disk. The log is never shorter than requested.
    pub(crate) fn truncate_tail(&mut self, disk: &dyn Disk, to: Offset) -> Result<(), DiskError> {
        let to = to.max(self.log_start);
        if to >= self.log_end() {
            return Ok(());
        }
        self.cuts.note();
        let durable_before = self.durable_end;
        let mut restored = None;
        while let Some(last) = self.batches.back().copied().filter(|last| last.end > to) {
            self.used_bytes -= last.framed();
            self.batches.pop_back();
            restored = Some(last);
        }
        self.snapshots.retain(|snapshot| snapshot.end <= to);
        let Some(first_cut) = restored else { return Ok(()) };
        self.tail = match self.batches.back() {
            // The chain before the cut frame may include a wrap. The wrap is written again when it is needed.
            Some(kept) => {
                let chain = ring::chain_of(kept.chain_before, &self.read_batch(kept)?);
                (ring::behind(kept.position, kept.framed(), self.size), chain)
            }
            None => (first_cut.position, first_cut.chain_before),
        };
        let end = self.log_end();
        self.epochs.truncate_tail(end);
        self.high_watermark = self.high_watermark.min(end);
        self.durable_end = self.durable_end.min(end);
        self.rebuild()?;
        self.changed = true;
        self.write_checkpoint(disk)?;
        self.stop_at_tail()?;
        if self.sync_failed.is_some() {
            // A failed sync must not be repeated. If nothing beyond the old durable end is left, the failure
            // no longer matters.
            if end <= durable_before {
                self.sync_failed = None;
            }
            return Ok(());
        }
        let synced = self.file.sync_data();
        self.note_sync(&synced);
        synced
    }

    /// Rebuilds the table from the batches that a cut has left.
    fn rebuild(&mut self) -> Result<(), DiskError> {
        let mut table = OffsetsTable::default();
        for batch in &self.batches {
            let bytes = self.read_batch(batch)?;
            let entries = record::decode(&bytes)
                .map_err(|_| DiskError::Unknown { errno: 0, operation: "read an offsets area" })?;
            entries.into_iter().for_each(|entry| table.apply(entry));
        }
        self.table = table;
        Ok(())
    }
}

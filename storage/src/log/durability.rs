//! The part of a log that survives a power loss, and the syncs that extend it.
//!
//! A failed sync is final. The kernel drops the dirty pages and reports the error only once, so a second sync would succeed
//! without the data. (Measured: on a thin volume the first fsync returns EIO, the second succeeds.)

use std::sync::{Arc, Weak};

use plimsoll_proto::ids::Offset;

use super::jobs::SegmentFile;
use super::{LogJob, Segments};
use crate::fs::{Disk, DiskError, DiskFile, FailureCause, OpenMode};
use crate::segment::SealedSegment;

const CHUNK_BYTES: usize = 1 << 20;

#[derive(Clone)]
pub(super) struct Durability {
    /// End of the records that a successful sync covers.
    end: Offset,
    /// Set after a failed sync. Records at or above `end` then no longer count.
    failure: Option<FailureCause>,
    /// Unsynced records below this offset are rewritten before a sync. The device failed in an earlier run,
    /// and the kernel treats pages as clean that never reached the device.
    rewrite_to: Offset,
    /// The files that a job is syncing, opened here as well. The kernel reports a device error once to each file handle that
    /// was open before the error. With these handles, a sync on this thread also gets the error. The job closes them if it
    /// succeeds.
    being_synced: Weak<Vec<Box<dyn DiskFile>>>,
}

impl Durability {
    pub(super) fn up_to(end: Offset) -> Self {
        Self { end, failure: None, rewrite_to: Offset::ZERO, being_synced: Weak::new() }
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn failure(&self) -> Option<FailureCause> {
        self.failure
    }

    /// Keeps the first failure of the device.
    pub(super) fn note_failure<T>(&mut self, result: &Result<T, DiskError>) {
        if let Err(DiskError::VolumeFailed { cause, .. }) = result {
            self.failure.get_or_insert(*cause);
        }
    }

    /// Must be called when no record is left that the failed sync should have covered.
    pub(super) fn forget_failure(&mut self) {
        self.failure = None;
    }

    /// Must be called before the records from `to` on are removed.
    pub(super) fn truncate(&mut self, to: Offset) {
        self.end = self.end.min(to);
    }

    /// Must be called when the log is empty and starts at `at`. After a crash, recovery would report a durable end below the
    /// log start as a loss.
    pub(super) fn restart(&mut self, at: Offset) {
        self.end = at;
    }

    pub(super) fn distrust(&mut self, segments: &Segments) {
        self.rewrite_to = segments.end();
    }

    /// True if a sync must rewrite records first.
    pub(super) fn is_distrusted(&self, segments: &Segments) -> bool {
        self.end < self.rewrite_to.min(segments.end())
    }

    /// True if the log has neither a failed sync nor records that must be rewritten.
    pub(super) fn is_sound(&self, segments: &Segments) -> bool {
        self.failure.is_none() && !self.is_distrusted(segments)
    }

    pub(super) fn lacks(&self, segment: &SealedSegment) -> bool {
        segment.end_offset > self.end && !segment.missing
    }

    /// The oldest sealed segment that is not synced yet.
    pub(super) fn first_unsynced<'a>(&self, segments: &'a Segments) -> Option<&'a SealedSegment> {
        // Synced segments come first.
        segments.sealed().back().filter(|last| last.end_offset > self.end)?;
        segments.sealed().iter().find(|segment| self.lacks(segment))
    }

    /// True while a job syncs the log, or has met an error that the log does not know yet. A second job would not get that error.
    pub(super) fn is_being_synced(&self) -> bool {
        self.being_synced.strong_count() > 0
    }

    fn check(&self) -> Result<(), DiskError> {
        self.failure.map_or(Ok(()), |cause| Err(DiskError::VolumeFailed { cause, operation: "sync" }))
    }

    /// Takes the result of a sync up to `to`.
    fn synced(&mut self, to: Offset, result: Result<(), DiskError>) -> Result<(), DiskError> {
        self.note_failure(&result);
        result.map(|()| self.end = to)
    }

    /// Syncs all that is written. Returns false if nothing was to do.
    pub(super) fn sync_all(&mut self, segments: &mut Segments, disk: &dyn Disk) -> Result<bool, DiskError> {
        self.check()?;
        if self.end == segments.end() && !segments.directory().is_dirty() {
            return Ok(false);
        }
        let result = self.sync_files(segments, disk);
        self.synced(segments.end(), result).map(|()| true)
    }

    /// Syncs the first sealed segment that is not synced yet. Returns false if there is none.
    pub(super) fn sync_first(&mut self, segments: &mut Segments, disk: &dyn Disk) -> Result<bool, DiskError> {
        self.check()?;
        let Some(first) = self.first_unsynced(segments).copied() else { return Ok(false) };
        let result = self
            .sync_sealed(segments, disk, first.base_offset)
            .and_then(|()| segments.directory().sync(disk));
        self.synced(first.end_offset, result).map(|()| true)
    }

    /// Makes a truncation durable: the new file length, and the removed files.
    pub(super) fn sync_cut(&mut self, segments: &mut Segments, disk: &dyn Disk) -> Result<(), DiskError> {
        if segments.active().is_absent() {
            return segments.directory().sync(disk);
        }
        let result = segments.active_file(disk)?.sync_data().and_then(|()| segments.directory().sync(disk));
        self.note_failure(&result);
        result
    }

    fn sync_files(&self, segments: &mut Segments, disk: &dyn Disk) -> Result<(), DiskError> {
        self.being_synced.upgrade().unwrap_or_default().iter().try_for_each(|file| file.sync_data())?;
        for segment in segments.sealed().iter().filter(|segment| self.lacks(segment)) {
            self.sync_sealed(segments, disk, segment.base_offset)?;
        }
        if self.end < segments.end() && !segments.active().is_absent() {
            let file = segments.active_file(disk)?;
            self.sync_file(segments, &*file, segments.active().base_offset)?;
        }
        segments.directory().sync(disk)
    }

    fn sync_sealed(&self, segments: &Segments, disk: &dyn Disk, base: Offset) -> Result<(), DiskError> {
        self.sync_file(segments, &*disk.open(&segments.path(base), OpenMode::Write)?, base)
    }

    fn sync_file(&self, segments: &Segments, file: &dyn DiskFile, base: Offset) -> Result<(), DiskError> {
        if self.is_distrusted(segments) {
            write_anew(file, segments.cut_of(base).freed_bytes())?;
        }
        file.sync_data()
    }

    /// Returns the job for a sync: of everything written if `all` is true, else of the first sealed segment that is not
    /// synced. `None` if there is nothing to sync, or if no job may do it.
    pub(super) fn begin_sync(
        &mut self,
        segments: &mut Segments,
        disk: &dyn Disk,
        all: bool,
    ) -> Result<Option<LogJob>, DiskError> {
        if !self.is_sound(segments) || self.is_being_synced() {
            return Ok(None);
        }
        let size = |s: &SealedSegment| (Some(s.base_offset) != segments.growing()).then_some(s.size_bytes);
        // First offset, end offset, and the size if nothing is appended to the file any more.
        let mut unsynced: Vec<(Offset, Offset, Option<u64>)> = segments
            .sealed()
            .iter()
            .filter(|s| self.lacks(s))
            .map(|s| (s.base_offset, s.end_offset, size(s)))
            .collect();
        if !all {
            unsynced.truncate(1);
        } else if self.end < segments.end() && !segments.active().is_absent() {
            unsynced.push((segments.active().base_offset, segments.end(), None));
        }
        let Some((_, to, _)) = unsynced.last().copied() else { return Ok(None) };
        let open = |base: Offset| disk.open(&segments.path(base), OpenMode::Write);
        let file = |(base, _, sealed_size)| Ok(SegmentFile { file: open(base)?, sealed_size });
        let files = unsynced.iter().copied().map(file).collect::<Result<_, _>>()?;
        let witnesses = Arc::new(unsynced.iter().map(|(base, ..)| open(*base)).collect::<Result<_, _>>()?);
        self.being_synced = Arc::downgrade(&witnesses);
        let last_base = segments.sealed().back().map_or(to, |last| last.base_offset);
        let dir = (all || segments.directory().begin_sync(to, last_base)).then(|| segments.dir().to_owned());
        let shortened = unsynced.iter().filter_map(|(base, _, size)| size.map(|_| *base)).collect();
        let (cuts, all_cuts) = (segments.cuts().count(), segments.cuts().clone());
        Ok(Some(LogJob::Sync { files, witnesses, shortened, dir, to, cuts, all_cuts }))
    }

    /// Takes the success of a job. Returns true if more records are durable now.
    pub(super) fn end_sync(&mut self, segments: &mut Segments, job: &LogJob) -> bool {
        let (LogJob::Sync { shortened, .. }, Some(to)) = (job, job.covers(segments.cuts())) else {
            return false;
        };
        segments.gave_back(shortened);
        let is_further = self.failure.is_none() && to > self.end;
        if is_further {
            self.end = to;
        }
        is_further
    }
}

/// Writes every byte from `at` on over itself. After a failed sync, pages in the page cache count as clean
/// although they never reached the device. A sync alone would not write them. The bytes were checked when the
/// log was opened.
fn write_anew(file: &dyn DiskFile, mut at: u64) -> Result<(), DiskError> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let read = file.read_at(&mut chunk, at)?;
        if read == 0 {
            return Ok(());
        }
        file.write_at(&chunk[..read], at)?;
        at += u64::try_from(read).expect("a chunk is small");
    }
}

//! Syncs that run on another thread while the log stays in use.
//!
//! The owner of a log begins a sync, hands it over, and ends it with its result. The log may have changed in
//! the meantime: if it was cut, the result does not raise the durable end. Of two checkpoints, the later one
//! wins.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use plimsoll_proto::ids::Offset;

use super::{Checkpoint, Env, PartitionLog};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::segment::{FileKind, IndexUpdate, SealedSegment, path_of};
use crate::slots::SlotFile;

/// A sync or a checkpoint that another thread carries out.
pub(crate) enum LogErrand {
    /// Makes the log durable up to an offset.
    Sync {
        files: Vec<SegmentFile>,
        /// The same files, for syncs of the owner in the meantime.
        witnesses: Arc<Vec<Box<dyn DiskFile>>>,
        /// Base offsets of the segments whose unused blocks the sync frees.
        shortened: Vec<Offset>,
        /// `None` if the names of the files are durable.
        dir: Option<String>,
        to: Offset,
        cuts: u64,
        all_cuts: Cuts,
    },
    /// Writes new index entries, and then a checkpoint. If there is no room for all of it, writes only its essential part.
    Checkpoint {
        file: CheckpointFile,
        number: u64,
        whole: Vec<u8>,
        short: Vec<u8>,
        index: Option<Box<IndexUpdate>>,
    },
}

/// A segment file to sync. `sealed_size` is set if nothing is appended to the file any more; blocks beyond
/// that size are then freed before the sync.
pub(crate) struct SegmentFile {
    file: Box<dyn DiskFile>,
    sealed_size: Option<u64>,
}

/// Counts how often records were removed or moved to another file. While the lock is held, no record is
/// removed or moved.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cuts(Arc<Mutex<u64>>);

impl Cuts {
    fn lock(&self) -> MutexGuard<'_, u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Number of cuts so far.
    pub(super) fn count(&self) -> u64 {
        *self.lock()
    }

    /// Must be called before records are removed or moved.
    pub(crate) fn note(&self) {
        *self.lock() += 1;
    }
}

impl SegmentFile {
    fn sync(&self, cuts: u64, all_cuts: &Cuts) -> Result<(), DiskError> {
        if let Some(size) = self.sealed_size {
            // After a cut, a sealed segment may take appends again. It may then be longer than `size`.
            let now = all_cuts.lock();
            if *now == cuts {
                self.file.set_len(size)?;
            }
        }
        self.file.sync_data()
    }
}

impl LogErrand {
    /// A sync of one file whose name is durable.
    pub(crate) fn sync_of(file: Box<dyn DiskFile>, to: Offset, cuts: &Cuts) -> Self {
        let files = vec![SegmentFile { file, sealed_size: None }];
        Self::Sync {
            files,
            witnesses: Arc::default(),
            shortened: Vec::new(),
            dir: None,
            to,
            cuts: *cuts.lock(),
            all_cuts: cuts.clone(),
        }
    }

    /// The offset up to which a success makes the log with these cuts durable. `None` if it has other records by now.
    pub(crate) fn covers(&self, now: &Cuts) -> Option<Offset> {
        let Self::Sync { to, cuts, all_cuts, .. } = self else { return None };
        (Arc::ptr_eq(&all_cuts.0, &now.0) && *cuts == *now.lock()).then_some(*to)
    }

    /// Gives the records of a sync to the device, without waiting for it.
    pub(crate) fn start_write(&self) {
        if let Self::Sync { files, .. } = self {
            files.iter().for_each(|SegmentFile { file, .. }| file.start_write(0, file.len().unwrap_or(0)));
        }
    }

    /// Blocks for as long as the disk takes. Also closes the files, because that may wait for the disk, too.
    pub(crate) fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        match self {
            Self::Sync { files, witnesses, dir, cuts, all_cuts, .. } => {
                files.drain(..).try_for_each(|file| file.sync(*cuts, all_cuts))?;
                dir.iter().try_for_each(|dir| disk.sync_dir(dir))?;
                *witnesses = Arc::default();
                Ok(())
            }
            Self::Checkpoint { file, number, whole, short, index } => file.if_latest(*number, |slots| {
                // A cut begins with a checkpoint of its own. So these entries are still right.
                index.iter_mut().try_for_each(|index| index.write(disk))?;
                write_either(whole, || short.clone(), |payload| slots.write(disk, payload))
            }),
        }
    }
}

/// The file of a log's checkpoint. The owner of the log and one errand write to it.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointFile(Arc<Mutex<Numbered>>);

#[derive(Debug)]
struct Numbered {
    slots: SlotFile,
    /// Number of the last checkpoint that was begun.
    latest: u64,
    /// The log's files are removed, and files of a new log may have the same names.
    gone: bool,
}

impl CheckpointFile {
    pub(crate) fn new(slots: SlotFile) -> Self {
        Self(Arc::new(Mutex::new(Numbered { slots, latest: 0, gone: false })))
    }

    fn lock(&self) -> MutexGuard<'_, Numbered> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the content now. A checkpoint that an errand has not written yet is outdated from then on and
    /// is skipped.
    pub(crate) fn write(&self, disk: &dyn Disk, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        numbered.latest += 1;
        write_either(&checkpoint.encode(), || checkpoint.encode_short(), |p| numbered.slots.write(disk, p))
    }

    /// As [`CheckpointFile::write`], for the checkpoint of an offsets area.
    pub(crate) fn write_bytes(&self, disk: &dyn Disk, payload: &[u8]) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        numbered.latest += 1;
        numbered.slots.write(disk, payload)
    }

    /// True while an errand works with the file. Any other call would wait for it.
    pub(crate) fn is_locked(&self) -> bool {
        matches!(self.0.try_lock(), Err(TryLockError::WouldBlock))
    }

    /// Like [`CheckpointFile::write`], but durable only after [`CheckpointFile::unless_gone`].
    pub(super) fn put(&self, disk: &dyn Disk, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        numbered.latest += 1;
        write_either(&checkpoint.encode(), || checkpoint.encode_short(), |p| numbered.slots.put(disk, p))
    }

    /// As [`CheckpointFile::put`], for the checkpoint of an offsets area.
    pub(crate) fn put_bytes(&self, disk: &dyn Disk, payload: &[u8]) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        numbered.latest += 1;
        numbered.slots.put(disk, payload)
    }

    /// Makes the checkpoint durable, then does `work`. Does nothing if the log is gone.
    pub(super) fn unless_gone(
        &self,
        disk: &dyn Disk,
        work: impl FnOnce(&dyn Disk) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        if numbered.gone {
            return Ok(());
        }
        numbered.slots.sync(disk)?;
        work(disk)
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// From now on no errand removes files for this log. Waits for an errand that is doing so.
    pub(crate) fn set_gone(&self) {
        self.lock().gone = true;
    }

    /// Does not wait for an errand. The file counts as readable then, because it gets new content.
    pub(crate) fn is_readable(&self, disk: &dyn Disk) -> bool {
        match self.0.try_lock() {
            Ok(numbered) => numbered.slots.is_readable(disk),
            Err(TryLockError::Poisoned(numbered)) => numbered.into_inner().slots.is_readable(disk),
            Err(TryLockError::WouldBlock) => true,
        }
    }

    /// Returns the errand that writes a new checkpoint.
    pub(crate) fn begin(&self, whole: Vec<u8>, short: Vec<u8>, index: Option<IndexUpdate>) -> LogErrand {
        let mut numbered = self.lock();
        numbered.latest += 1;
        LogErrand::Checkpoint {
            file: self.clone(),
            number: numbered.latest,
            whole,
            short,
            index: index.map(Box::new),
        }
    }

    fn if_latest(
        &self,
        number: u64,
        write: impl FnOnce(&mut SlotFile) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        if numbered.latest != number || numbered.gone {
            return Ok(());
        }
        write(&mut numbered.slots)
    }
}

fn write_either(
    whole: &[u8],
    short: impl FnOnce() -> Vec<u8>,
    mut write: impl FnMut(&[u8]) -> Result<(), DiskError>,
) -> Result<(), DiskError> {
    match write(whole) {
        Err(DiskError::OutOfSpace { .. }) => write(&short()),
        other => other,
    }
}

impl PartitionLog {
    /// True if a sealed segment is not synced yet and got its last append before `before_ms` in cluster time.
    pub(crate) fn has_unsynced_segment(&self, before_ms: u64) -> bool {
        // Synced segments come first.
        self.sealed.back().is_some_and(|last| last.end_offset > self.durable_end)
            && self.sealed.iter().find(|s| self.is_unsynced(s)).is_some_and(|s| s.last_append_ms < before_ms)
    }

    pub(super) fn is_unsynced(&self, segment: &SealedSegment) -> bool {
        segment.end_offset > self.durable_end && !segment.missing
    }

    /// True if only the owner may make the log durable, for example because records that never reached a
    /// failed device must be rewritten first.
    fn needs_its_owner(&self) -> bool {
        self.sync_failed.is_some() || self.is_distrusted() || self.start_unnoted
    }

    /// True while another thread syncs the log, or has met an error that the log does not know yet. A second errand
    /// would not get that error.
    pub(crate) fn is_being_synced(&self) -> bool {
        self.being_synced.strong_count() > 0
    }

    /// Begins a sync of everything written, and leaves out all work that an acknowledgement does not need. `None` if
    /// there is nothing to sync, or if only the owner can do it.
    pub(crate) fn begin_flush(&mut self, env: &Env<'_>) -> Option<LogErrand> {
        let mut errand = self.begin_sync(env, true).ok()??;
        if let LogErrand::Sync { files, dir, shortened, .. } = &mut errand {
            shortened.clear();
            files.iter_mut().for_each(|file| file.sealed_size = None);
            // A file with durable records has a durable name.
            dir.take_if(|_| self.durable_end > self.active.base_offset);
        }
        Some(errand)
    }

    /// Begins a sync: of everything written if `all` is true, else of the first sealed segment that is not
    /// synced. `None` if there is nothing to sync, or if only the owner may do it.
    pub(crate) fn begin_sync(&mut self, env: &Env<'_>, all: bool) -> Result<Option<LogErrand>, DiskError> {
        if self.needs_its_owner() || self.is_being_synced() {
            return Ok(None);
        }
        let unsynced = self.sealed.iter().filter(|segment| self.is_unsynced(segment));
        let growing = self.growing.as_ref().map(|growing| growing.base_offset);
        let size = |s: &SealedSegment| (Some(s.base_offset) != growing).then_some(s.size_bytes);
        // First offset, end offset, and the size if nothing is appended to the file any more.
        let mut segments: Vec<(Offset, Offset, Option<u64>)> =
            unsynced.map(|s| (s.base_offset, s.end_offset, size(s))).collect();
        if !all {
            segments.truncate(1);
        } else if self.durable_end < self.log_end() && !self.active.is_absent() {
            segments.push((self.active.base_offset, self.log_end(), None));
        }
        let Some((_, to, _)) = segments.last().copied() else { return Ok(None) };
        let open = |base: Offset| env.disk.open(&path_of(&self.dir, base, FileKind::Log), OpenMode::Write);
        let file = |(base, _, sealed_size)| Ok(SegmentFile { file: open(base)?, sealed_size });
        let files = segments.iter().copied().map(file).collect::<Result<_, _>>()?;
        let witnesses = Arc::new(segments.iter().map(|(base, ..)| open(*base)).collect::<Result<_, _>>()?);
        self.being_synced = Arc::downgrade(&witnesses);
        let (cuts, all_cuts) = (*self.cuts.lock(), self.cuts.clone());
        // A roll may have to wait while the directory is synced. So one sync of it serves all segments that exist now.
        let dir = (all || to > self.named_to).then(|| self.dir.clone());
        if !all && dir.is_some() {
            self.named_to = self.sealed.back().map_or(to, |last| last.base_offset);
        }
        let shortened = segments.iter().filter_map(|(base, _, size)| size.map(|_| *base)).collect();
        Ok(Some(LogErrand::Sync { files, witnesses, shortened, dir, to, cuts, all_cuts }))
    }

    /// Must be called when files are created or removed other than by a roll or a trim.
    pub(super) fn names_changed(&mut self) {
        (self.dir_dirty, self.named_to) = (true, Offset::ZERO);
    }

    /// Begins a checkpoint. `None` if only the owner may write it.
    pub(crate) fn begin_checkpoint(&mut self) -> Option<LogErrand> {
        if self.needs_its_owner() {
            return None;
        }
        let index = self.active.begin_index_update(&self.dir);
        let checkpoint = self.to_checkpoint(false);
        self.changed = false;
        Some(self.checkpoint.begin(checkpoint.encode(), checkpoint.encode_short(), Some(index)))
    }

    /// Applies the result of an errand to the log.
    pub(crate) fn end_errand(&mut self, errand: &LogErrand, result: &Result<(), DiskError>) {
        match result {
            Ok(()) => {
                if let LogErrand::Sync { shortened, .. } = errand
                    && errand.covers(&self.cuts).is_some()
                {
                    self.gave_back(shortened);
                }
                if matches!(errand, LogErrand::Checkpoint { index: Some(index), .. } if index.is_written) {
                    self.active.end_index_update();
                }
                let to = errand.covers(&self.cuts).filter(|_| self.sync_failed.is_none());
                if let Some(to) = to.filter(|to| *to > self.durable_end) {
                    self.durable_end = to;
                    self.changed = true;
                }
            }
            Err(error) => {
                (self.changed, self.named_to) = (true, Offset::ZERO);
                if let DiskError::VolumeFailed { cause, .. } = error {
                    self.sync_failed.get_or_insert(*cause);
                }
            }
        }
    }
}

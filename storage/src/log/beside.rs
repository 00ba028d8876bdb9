//! Syncs that run on another thread while the log stays in use.
//!
//! The owner of a log begins a sync, hands it over, and ends it with its result. The log may have changed in
//! the meantime: if it was cut, the result does not raise the durable end. Of two checkpoints, the later one
//! wins.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use plimsoll_proto::ids::Offset;

use super::{Checkpoint, Env, PartitionLog};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::segment::{FileKind, SealedSegment, path_of};
use crate::slots::SlotFile;

/// A sync or a checkpoint that another thread carries out.
pub(crate) enum LogErrand {
    /// Makes the log durable up to an offset.
    Sync { files: Vec<SegmentFile>, dir: String, to: Offset, cuts: u64, all_cuts: Cuts },
    /// Writes a checkpoint. If there is no room for all of it, writes only its essential part.
    Checkpoint { file: CheckpointFile, number: u64, whole: Vec<u8>, short: Vec<u8> },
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

    /// Must be called before records are removed or moved.
    pub(super) fn note(&self) {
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
    /// Blocks for as long as the disk takes.
    pub(crate) fn run(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        match self {
            Self::Sync { files, dir, cuts, all_cuts, .. } => {
                files.iter().try_for_each(|file| file.sync(*cuts, all_cuts))?;
                disk.sync_dir(dir)
            }
            Self::Checkpoint { file, number, whole, short } => {
                file.write_if_latest(disk, *number, whole, short)
            }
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

    /// Like [`CheckpointFile::write`], but durable only after [`CheckpointFile::unless_gone`].
    pub(super) fn put(&self, disk: &dyn Disk, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        numbered.latest += 1;
        write_either(&checkpoint.encode(), || checkpoint.encode_short(), |p| numbered.slots.put(disk, p))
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

    pub(crate) fn is_readable(&self, disk: &dyn Disk) -> bool {
        self.lock().slots.is_readable(disk)
    }

    fn begin(&self) -> u64 {
        let mut numbered = self.lock();
        numbered.latest += 1;
        numbered.latest
    }

    fn write_if_latest(
        &self,
        disk: &dyn Disk,
        number: u64,
        whole: &[u8],
        short: &[u8],
    ) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        if numbered.latest != number || numbered.gone {
            return Ok(());
        }
        write_either(whole, || short.to_vec(), |payload| numbered.slots.write(disk, payload))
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

    /// Begins a sync: of everything written if `all` is true, else of the first sealed segment that is not
    /// synced. `None` if there is nothing to sync, or if only the owner may do it.
    pub(crate) fn begin_sync(&mut self, env: &Env<'_>, all: bool) -> Result<Option<LogErrand>, DiskError> {
        if self.needs_its_owner() {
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
        self.being_synced = segments.iter().map(|(base, ..)| open(*base)).collect::<Result<_, _>>()?;
        let (cuts, all_cuts) = (*self.cuts.lock(), self.cuts.clone());
        Ok(Some(LogErrand::Sync { files, dir: self.dir.clone(), to, cuts, all_cuts }))
    }

    /// Begins a checkpoint. `None` if only the owner may write it.
    pub(crate) fn begin_checkpoint(&mut self, env: &Env<'_>) -> Result<Option<LogErrand>, DiskError> {
        if self.needs_its_owner() {
            return Ok(None);
        }
        self.active.persist_index(env.disk, &self.dir)?;
        let checkpoint = self.to_checkpoint(false);
        self.changed = false;
        let (whole, short) = (checkpoint.encode(), checkpoint.encode_short());
        let file = self.checkpoint.clone();
        Ok(Some(LogErrand::Checkpoint { number: file.begin(), file, whole, short }))
    }

    /// Applies the result of an errand to the log.
    pub(crate) fn end_errand(&mut self, errand: &LogErrand, result: &Result<(), DiskError>) {
        match (errand, result) {
            (LogErrand::Sync { to, cuts, .. }, Ok(())) => {
                if *cuts == *self.cuts.lock() && *to > self.durable_end {
                    self.durable_end = *to;
                    self.changed = true;
                }
            }
            (LogErrand::Checkpoint { .. }, Ok(())) => {}
            (_, Err(error)) => {
                self.changed = true;
                if let DiskError::VolumeFailed { cause, .. } = error {
                    self.sync_failed.get_or_insert(*cause);
                }
            }
        }
        if matches!(errand, LogErrand::Sync { .. }) {
            self.being_synced.clear();
        }
    }
}

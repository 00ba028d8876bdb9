//! Syncs and checkpoints that jobs do while the log stays in use.
//!
//! The owner of a log begins a sync, hands it over, and ends it with its result. The log may have changed in
//! the meantime: if it was cut, the result does not raise the durable end. Of two checkpoints, the later one
//! wins.

use std::sync::{Arc, Mutex, MutexGuard, TryLockError};

use plimsoll_proto::ids::Offset;
use plimsoll_proto::locks::IgnorePoison as _;

use super::Checkpoint;
use crate::fs::{Disk, DiskError, DiskFile};
use crate::segment::IndexUpdate;
use crate::slots::SlotFile;

/// A sync or a checkpoint that a job carries out.
pub(crate) enum LogJob {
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
    pub(super) file: Box<dyn DiskFile>,
    pub(super) sealed_size: Option<u64>,
}

/// Counts how often records were removed or moved to another file. While the lock is held, no record is
/// removed or moved.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cuts(Arc<Mutex<u64>>);

impl Cuts {
    fn lock(&self) -> MutexGuard<'_, u64> {
        self.0.lock().ignore_poison()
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

impl LogJob {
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

/// The file of a log's checkpoint. The owner of the log and one job write to it.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointFile {
    numbered: Arc<Mutex<Numbered>>,
    /// The log start that a power loss leaves. Jobs hold the other lock while they wait for the disk, but not this one.
    durable_start: Arc<Mutex<Offset>>,
}

#[derive(Debug)]
struct Numbered {
    slots: SlotFile,
    /// The log start in the slots. It may not be synced yet.
    start: Offset,
    /// Number of the last checkpoint that was begun.
    latest: u64,
    /// The log's files are removed, and files of a new log may have the same names.
    gone: bool,
}

impl CheckpointFile {
    pub(crate) fn new(slots: SlotFile) -> Self {
        Self::starting_at(slots, Offset::ZERO)
    }

    /// For a log that was found with this start.
    pub(super) fn starting_at(slots: SlotFile, start: Offset) -> Self {
        let numbered = Numbered { slots, start, latest: 0, gone: false };
        Self { numbered: Arc::new(Mutex::new(numbered)), durable_start: Arc::new(Mutex::new(start)) }
    }

    fn lock(&self) -> MutexGuard<'_, Numbered> {
        self.numbered.lock().ignore_poison()
    }

    /// The log start in the last checkpoint that is synced. Does not wait for a job.
    pub(crate) fn durable_start(&self) -> Offset {
        *self.durable_start.lock().ignore_poison()
    }

    fn note_synced(&self, numbered: &Numbered) {
        *self.durable_start.lock().ignore_poison() = numbered.start;
    }

    /// Replaces the content now. A checkpoint that a job has not written yet is outdated from then on and
    /// is skipped.
    pub(crate) fn write(&self, disk: &dyn Disk, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        numbered.latest += 1;
        write_either(&checkpoint.encode(), || checkpoint.encode_short(), |p| numbered.slots.write(disk, p))?;
        numbered.start = checkpoint.log_start;
        self.note_synced(&numbered);
        Ok(())
    }

    /// As [`CheckpointFile::write`], for the checkpoint of an offset store.
    pub(crate) fn write_bytes(&self, disk: &dyn Disk, payload: &[u8]) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        numbered.latest += 1;
        numbered.slots.write(disk, payload)
    }

    /// True while a job works with the file. Any other call would wait for it.
    pub(crate) fn is_locked(&self) -> bool {
        matches!(self.numbered.try_lock(), Err(TryLockError::WouldBlock))
    }

    /// Like [`CheckpointFile::write`], but durable only after [`CheckpointFile::unless_gone`].
    pub(super) fn put(&self, disk: &dyn Disk, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let mut numbered = self.lock();
        numbered.latest += 1;
        write_either(&checkpoint.encode(), || checkpoint.encode_short(), |p| numbered.slots.put(disk, p))?;
        numbered.start = checkpoint.log_start;
        Ok(())
    }

    /// As [`CheckpointFile::put`], for the checkpoint of an offset store.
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
        self.note_synced(&numbered);
        work(disk)
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.numbered, &other.numbered)
    }

    /// From now on no job removes files for this log. Waits for a job that is doing so.
    pub(crate) fn set_gone(&self) {
        self.lock().gone = true;
    }

    /// Does not wait for a job. The file counts as readable then, because it gets new content.
    pub(crate) fn is_readable(&self, disk: &dyn Disk) -> bool {
        match self.numbered.try_lock() {
            Ok(numbered) => numbered.slots.is_readable(disk),
            Err(TryLockError::Poisoned(numbered)) => numbered.into_inner().slots.is_readable(disk),
            Err(TryLockError::WouldBlock) => true,
        }
    }

    /// True if the stored checkpoint names records at or above `end`.
    pub(super) fn reaches_beyond(&self, disk: &dyn Disk, end: Offset) -> Result<bool, DiskError> {
        let payload = self.lock().slots.read(disk)?;
        let stored = payload.and_then(|bytes| Checkpoint::decode(&bytes, usize::MAX));
        Ok(stored.is_some_and(|stored| stored.written_end > end))
    }

    /// Returns the job that writes a new checkpoint.
    pub(crate) fn begin(&self, whole: Vec<u8>, short: Vec<u8>, index: Option<IndexUpdate>) -> LogJob {
        let mut numbered = self.lock();
        numbered.latest += 1;
        LogJob::Checkpoint {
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
        write(&mut numbered.slots).inspect(|()| self.note_synced(&numbered))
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

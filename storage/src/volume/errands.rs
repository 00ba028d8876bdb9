//! Slow disk work that another thread can do.
//!
//! Normally a volume does all work itself. If its owner asks for errands, syncs of upkeep, checkpoints and
//! removals wait until the owner takes them. The owner runs them on other threads and returns the results. So
//! no append waits for this work, and nothing counts as durable before the volume has the result.

use std::sync::{Arc, PoisonError, RwLock};

use plimsoll_proto::ids::PartitionId;

use super::area_rework::AreaBench;
use super::cold::Sought;
use super::create::NewLog;
use super::flush::{self, Flush};
use super::note::NoteWrite;
use super::rework::SharedBench;
use super::{Entry, Volume};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode, SharedDisk};
use crate::log::{AppendError, ColdRead, FileRange, HeadSearch, LogErrand, Removal, SetAside};
use crate::offsets::{ColdCommits, Extension};
use crate::segment::AheadSegment;
use crate::space::PhysicalReserve;

/// A piece of work for another thread. If an errand is dropped, the volume regards it as in flight forever
/// and does not start it again.
pub struct Errand {
    disk: SharedDisk,
    open: Open,
    work: Work,
}

/// The result of an errand, for [`Volume::errand_done`].
pub struct ErrandDone {
    work: Work,
    result: Result<(), DiskError>,
}

/// The end of work that the owner of a volume has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finished {
    /// After [`Volume::sync_soon`]: the durable end of this log tells which records count now.
    Synced(PartitionId),
    /// After [`Volume::sync_soon`]: call [`Volume::sync`], which succeeds or tells the error.
    NotSynced(PartitionId),
    /// After [`Volume::read_soon`] or [`Volume::search_soon`].
    Read(PartitionId),
    /// After [`Volume::create_soon`].
    Created,
    /// After [`Volume::rework_soon`] or [`Volume::mend_soon`], or after retention has emptied a log. An error of the disk is `Temporary`, except
    /// for a repair.
    Reworked(PartitionId, Result<(), AppendError>),
    /// After [`Volume::prepare_soon`], or after upkeep has freed the unused blocks of a log. Its records are as before.
    Prepared(PartitionId),
}

pub(super) enum Work {
    Flush(Vec<Flush>),
    Create(Box<NewLog>),
    Rework {
        partition: PartitionId,
        bench: SharedBench,
        kind: ErrandKind,
    },
    AreaRework {
        partition: PartitionId,
        bench: AreaBench,
    },
    Read {
        at: (PartitionId, Sought),
        read: ColdRead,
    },
    ReadCommits {
        at: (PartitionId, Sought),
        read: ColdCommits,
    },
    /// Makes the file of an offsets area longer.
    Extend(Extension),
    /// The checkpoint of an offsets area. After a trim, commits need it to get room.
    Area {
        partition: PartitionId,
        trims: bool,
        errand: LogErrand,
    },
    Log {
        partition: PartitionId,
        number: u64,
        errand: LogErrand,
    },
    Note(NoteWrite),
    /// Creates the spare files that are missing.
    Refill(PhysicalReserve),
    Remove(Removal),
    /// Finds the first batch that a size limit leaves in a segment.
    Search(Box<HeadSearch>),
    /// Removes a file that a repair has set aside.
    Unlink(String),
    /// Creates the files of a segment, or removes them.
    Ahead {
        segment: AheadSegment,
        make: bool,
    },
    /// Renames the files of a segment that a log has taken.
    Name(AheadSegment),
    /// Closes the file of a sealed segment.
    Close(Option<Arc<dyn DiskFile>>),
    /// Keeps only those records of the list that an operator has removed.
    FindRemoved(Vec<SetAside>),
    Advise(Advice),
}

/// Advice to the page cache.
pub(super) enum Advice {
    /// Writes new records to the device, once it has written the range `after`. The later steps of the same round have
    /// `rest` bytes.
    Write { after: Option<FileRange>, ranges: Vec<FileRange>, rest: u64 },
    /// Forgets old records.
    Forget { ranges: Vec<FileRange> },
}

impl Advice {
    fn give(&self, disk: &dyn Disk) {
        let each = |ranges: &[FileRange], call: fn(&dyn DiskFile, u64, u64)| {
            for FileRange { path, from, to } in ranges {
                // The file may be gone by now.
                let Ok(file) = disk.open(path, OpenMode::Read) else { continue };
                call(file.as_ref(), *from, to.saturating_sub(*from));
            }
        };
        match self {
            Self::Write { after, ranges, .. } => {
                each(after.as_slice(), |file, from, len| file.wait_for_write(from, len));
                each(ranges, |file, from, len| file.start_write(from, len));
            }
            Self::Forget { ranges } => each(ranges, |file, from, len| file.forget(from, len)),
        }
    }
}

/// Kinds of errands. An errand should not wait for errands of another kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErrandKind {
    /// It makes records durable whose acknowledgements wait.
    Flush,
    /// It creates, cuts or repairs a log, or writes a note.
    Create,
    /// It makes a log ready for an append that waits, or frees its unused blocks.
    Prepare,
    /// It brings old records into the page cache.
    Read,
    /// It makes records and checkpoints durable.
    Sync,
    /// It closes or removes files.
    Remove,
    /// It creates files that an append will need soon, or gives them their names.
    Make,
    /// It tells the page cache what to write and what to forget.
    Advise,
}

/// True while errands may touch the directory. A thread that runs an errand holds the read lock. The volume
/// can't close in the meantime, so no other process can have opened the directory.
type Open = Arc<RwLock<bool>>;

impl Errand {
    /// Blocks for as long as the disk takes. `None` if the volume was closed; nothing was done then.
    pub fn run(self) -> Option<ErrandDone> {
        let Self { disk, open, mut work } = self;
        let is_open = open.read().unwrap_or_else(PoisonError::into_inner);
        if !*is_open {
            return None;
        }
        let result = match &mut work {
            Work::Flush(flushes) => {
                flush::run(flushes, disk.as_ref());
                Ok(())
            }
            Work::Create(new) => new.make(disk.as_ref()),
            Work::Rework { bench, .. } => {
                bench.run(disk.as_ref());
                Ok(())
            }
            Work::AreaRework { bench, .. } => {
                bench.run(disk.as_ref());
                Ok(())
            }
            Work::Unlink(path) => {
                let _ = disk.remove_file(path);
                Ok(())
            }
            Work::Read { read, .. } => {
                read.run(disk.as_ref());
                Ok(())
            }
            Work::ReadCommits { read, .. } => {
                read.run();
                Ok(())
            }
            Work::Log { errand, .. } | Work::Area { errand, .. } => errand.run(disk.as_ref()),
            Work::Extend(extension) => extension.run(),
            Work::Note(note) => note.run(disk.as_ref()),
            Work::Refill(reserve) => reserve.replenish(disk.as_ref()).map(drop),
            Work::Remove(removal) => removal.run(disk.as_ref()),
            Work::Search(search) => search.run(disk.as_ref()),
            Work::Ahead { segment, make: true } => segment.make(disk.as_ref()),
            Work::Ahead { segment, make: false } => segment.remove(disk.as_ref()),
            Work::Name(segment) => segment.finish(disk.as_ref()),
            Work::Close(file) => {
                *file = None;
                Ok(())
            }
            Work::FindRemoved(kept) => {
                kept.retain(|records| records.is_removed(disk.as_ref()));
                Ok(())
            }
            Work::Advise(advice) => {
                advice.give(disk.as_ref());
                Ok(())
            }
        };
        drop(is_open);
        Some(ErrandDone { work, result })
    }

    /// Kind of the errand. Errands of one kind must run in order. They should not wait for errands of another
    /// kind.
    pub fn kind(&self) -> ErrandKind {
        match self.work {
            Work::Flush(_) | Work::Area { trims: true, .. } | Work::AreaRework { .. } => ErrandKind::Flush,
            // Its sync may be the only one that hears of lost commits, so no flush may overtake its result.
            Work::Extend(_) => ErrandKind::Flush,
            Work::Create(_) | Work::Note(_) => ErrandKind::Create,
            Work::Rework { kind, .. } => kind,
            Work::Read { .. } | Work::ReadCommits { .. } | Work::FindRemoved(_) => ErrandKind::Read,
            Work::Log { .. } | Work::Area { trims: false, .. } => ErrandKind::Sync,
            Work::Remove(_)
            | Work::Search(_)
            | Work::Unlink(_)
            | Work::Close(_)
            | Work::Ahead { make: false, .. } => ErrandKind::Remove,
            Work::Ahead { make: true, .. } | Work::Name(_) | Work::Refill(_) => ErrandKind::Make,
            Work::Advise(_) => ErrandKind::Advise,
        }
    }
}

impl ErrandDone {
    /// True if the errand has synced records whose acknowledgements wait.
    pub fn is_flush(&self) -> bool {
        matches!(self.work, Work::Flush(_))
    }
}

impl std::fmt::Debug for Errand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Errand")
    }
}

impl std::fmt::Debug for ErrandDone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ErrandDone").field("result", &self.result).finish_non_exhaustive()
    }
}

fn set(open: &Open, to: bool) {
    *open.write().unwrap_or_else(PoisonError::into_inner) = to;
}

/// Work that waits for other threads or is in flight.
#[derive(Default)]
pub(super) struct Errands {
    /// True if the owner takes errands.
    pub(super) wanted: bool,
    open: Open,
    pub(super) waiting: Vec<Work>,
    pub(super) finished: Vec<Finished>,
    /// Removals that the owner has not taken yet.
    pub(super) removals: Vec<Removal>,
    /// Bytes that other threads are freeing.
    being_freed: u64,
    /// Bytes of the logs that reworks are emptying.
    pub(super) being_emptied: u64,
    /// Logs whose unused blocks errands are freeing.
    pub(super) resting: usize,
    begun: u64,
}

impl Drop for Errands {
    /// Waits for running errands.
    fn drop(&mut self) {
        set(&self.open, false);
    }
}

impl Volume {
    /// Turns errands on. From now on the caller must take errands after each tick and call, run them on other
    /// threads, and return their results.
    pub fn want_errands(&mut self) {
        self.errands.wanted = true;
        set(&self.errands.open, true);
    }

    /// Returns the waiting errands, in the order in which they should run.
    pub fn take_errands(&mut self) -> Vec<Errand> {
        self.give_back_more();
        self.begin_flushes();
        self.begin_write_back();
        self.errands.being_freed = self.removed_bytes();
        let errands = &mut self.errands;
        errands.waiting.extend(self.ahead.segments.taken.drain(..).map(Work::Name));
        errands.waiting.extend(self.ahead.segments.replaced.drain(..).map(Some).map(Work::Close));
        let removals = errands.removals.drain(..).map(Work::Remove);
        let errand = |work| Errand { disk: Arc::clone(&self.disk), open: Arc::clone(&errands.open), work };
        errands.waiting.drain(..).chain(removals).map(errand).collect()
    }

    /// Returns the work that has ended since the last call. Call it after [`Volume::errand_done`].
    pub fn take_finished(&mut self) -> Vec<Finished> {
        std::mem::take(&mut self.errands.finished)
    }

    /// Applies the result of an errand.
    pub fn errand_done(&mut self, done: ErrandDone) {
        match done.work {
            Work::Flush(flushes) => self.end_flushes(flushes),
            Work::Create(new) => self.end_create(*new),
            Work::Read { at, .. } | Work::ReadCommits { at, .. } => self.end_read(at),
            Work::Rework { partition, bench, .. } => self.end_rework(&partition, &bench),
            Work::AreaRework { partition, bench } => self.end_area_rework(&partition, &bench),
            Work::Extend(extension) => self.end_extension(extension, done.result.clone()),
            Work::Unlink(_) | Work::Close(_) => {}
            Work::Area { partition, errand, .. } => {
                self.end_area_checkpoint(&partition, errand, done.result.clone())
            }
            Work::Log { partition, number, errand } => {
                // If a log was deleted and created again, the result belongs to the old log.
                let entry = self.logs.get_mut(&partition).filter(|entry| entry.errand == Some(number));
                let Some(entry) = entry else { return };
                entry.errand = None;
                let unused = entry.log.preallocated();
                entry.end_errand(errand, done.result.clone());
                let freed = unused - entry.log.preallocated();
                if done.result.is_err() {
                    // No sync covers the records of this log, so the interval until its next sync begins
                    // again.
                    entry.unsynced_since.get_or_insert(self.time.now);
                }
                self.account_ahead(0, freed);
            }
            Work::Note(note) => self.end_note(note, done.result.is_ok()),
            Work::Refill(reserve) => self.reserve = reserve,
            Work::Remove(removal) => self.end_removal(&removal, &done.result),
            Work::Search(search) => self.end_search(&search),
            Work::Ahead { segment, make: true } => self.made_ahead(segment, done.result.is_ok()),
            Work::Ahead { segment, make: false } => self.removed_ahead(segment),
            Work::Name(segment) => self.ahead.unnamed.extend(done.result.is_err().then_some(segment)),
            Work::FindRemoved(removed) => self.kept.forget(&removed, self.time.now),
            Work::Advise(advice) => self.advised(&advice),
        }
        match done.result {
            // Upkeep waits for space. The disk level decides about everything else.
            Ok(()) | Err(DiskError::OutOfSpace { .. }) => {}
            Err(error) => self.note_failure(&error, 0),
        }
    }

    fn end_removal(&mut self, removal: &Removal, result: &Result<(), DiskError>) {
        let bytes = removal.bytes();
        self.errands.being_freed = self.errands.being_freed.saturating_sub(bytes);
        let to_come = &mut self.running_reclaim.bytes_to_come;
        *to_come = to_come.saturating_sub(bytes);
        let partition = removal.partition();
        if let Some(entry) = self.logs.get_mut(&partition)
            && removal.is_of(entry.log.checkpoint_file())
        {
            entry.removing = entry.removing.saturating_sub(1);
        }
        if removal.is_of_all()
            && let Some(deleting) = self.deleting.get_mut(&partition)
            && deleting.removed_by.take_if(|by| removal.is_of(by)).is_some()
            && result.is_ok()
        {
            // After an error the next tick continues the deletion.
            self.deleting.remove(&partition);
            self.accounts.used_bytes = self.accounts.used_bytes.saturating_sub(bytes);
        }
        if removal.is_of_all() {
            self.make_way(&partition);
        }
        self.retention.has_shrunk();
        self.look_again();
    }

    /// Lets another thread sync a log: everything if `all` is true, else the first sealed segment that needs
    /// it. Returns false if the volume must do it itself, or if there is nothing to do.
    pub(super) fn sync_elsewhere(&mut self, partition: &PartitionId, all: bool) -> bool {
        self.errands.wanted
            && match self.with_log(partition, |log, env| log.begin_sync(env, all)) {
                Some(Ok(Some(errand))) => self.begin(partition, errand),
                // The volume then syncs the log itself, gets the error again and reports it.
                Some(Ok(None) | Err(_)) | None => false,
            }
    }

    /// Lets another thread write a log's checkpoint. Returns false if the volume must do it itself.
    pub(super) fn checkpoint_elsewhere(&mut self, partition: &PartitionId) -> bool {
        self.errands.wanted
            && self
                .with_log(partition, |log, _| log.begin_checkpoint())
                .flatten()
                .is_some_and(|errand| self.begin(partition, errand))
    }

    fn begin(&mut self, partition: &PartitionId, errand: LogErrand) -> bool {
        self.errands.begun += 1;
        let number = self.errands.begun;
        if let Some(entry) = self.logs.get_mut(partition) {
            entry.errand = Some(number);
        }
        self.errands.waiting.push(Work::Log { partition: *partition, number, errand });
        true
    }

    pub(super) fn begin_advice(&mut self, advice: Advice) {
        self.errands.waiting.push(Work::Advise(advice));
    }

    pub(super) fn begin_ahead(&mut self, segment: AheadSegment, make: bool) {
        self.errands.waiting.push(Work::Ahead { segment, make });
    }

    /// Bytes of deleted records that are not free yet.
    pub(super) fn pending_bytes(&self) -> u64 {
        self.removed_bytes() + self.errands.being_emptied
    }

    fn removed_bytes(&self) -> u64 {
        self.errands.being_freed + self.errands.removals.iter().map(Removal::bytes).sum::<u64>()
    }
}

impl Entry {
    /// True while an errand has this log or its checkpoint. A trim or another checkpoint would wait for it.
    pub(super) fn is_locked(&self) -> bool {
        self.away.is_some() || self.log.checkpoint_file().is_locked()
    }

    /// True while an errand for this log is in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.errand.is_some()
    }

    /// True while another thread changes the records of the log, or still removes the segments of the last trim. Nobody
    /// knows yet what a new trim would free.
    pub(super) fn is_being_trimmed(&self) -> bool {
        self.away.as_ref().is_some_and(|away| !away.keeps_records) || self.removing > 0
    }
}

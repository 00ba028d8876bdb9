//! The logs with segments of a volume, and their open files.
//!
//! [`Logs`] only keeps them, and counts the space that a change takes or frees. Each module below has one kind of change.

pub(crate) mod append;
pub(crate) mod changes;
mod entry;
pub(crate) mod exclusive;
pub(crate) mod give_back;
pub(crate) mod markers;
pub(crate) mod page_cache;
pub(crate) mod pool;
pub(crate) mod prepare;
pub(crate) mod producers;
pub(crate) mod repair;
pub(crate) mod scrub;
pub(crate) mod set_aside;
pub(crate) mod syncs;
pub(crate) mod trim;
pub(crate) mod writes;

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::buffer_pool::{BufferPool, PoolSizes};
use plimsoll_proto::ids::{Offset, PartitionId};

pub(crate) use entry::Entry;
use pool::SegmentPool;
use producers::ProducerMemory;

use super::accounts::Usage;
use super::context::Context;
use super::deletion::{Deleted, begin_removal};
use super::watchlist::Watchlist;
use crate::fs::{Disk, DiskError};
use crate::log::{Env, LogSettings, PartitionLog, Removal};
use crate::segment::ReadHandles;

/// Reads differ much in size, so their buffers come in few sizes. The pool holds those of the largest answer to a Kafka client.
const READ_BUFFERS: PoolSizes = PoolSizes { step_bytes: 256 << 10, unused_bytes_max: 16 << 20 };

pub(crate) struct Logs {
    entries: BTreeMap<PartitionId, Entry>,
    watchlist: Watchlist,
    handles: ReadHandles,
    buffers: BufferPool,
    pool: SegmentPool,
    producers: ProducerMemory,
    pub(super) writes: writes::Writes,
    /// Logs with an open file for appending.
    open_files: usize,
    /// Rises with each use of a log.
    uses: u64,
    /// Logs whose unused blocks jobs are freeing.
    freeing_blocks: usize,
}

pub(crate) fn usage_of(log: &PartitionLog) -> Usage {
    Usage { disk_bytes: log.disk_bytes(), preallocated: log.preallocated() }
}

impl Logs {
    pub(crate) fn new(read_handles_max: usize, pool: SegmentPool) -> Self {
        Self {
            entries: BTreeMap::new(),
            watchlist: Watchlist::default(),
            handles: ReadHandles::new(read_handles_max),
            buffers: BufferPool::lasting(READ_BUFFERS),
            pool,
            producers: ProducerMemory::default(),
            writes: writes::Writes::default(),
            open_files: 0,
            uses: 0,
            freeing_blocks: 0,
        }
    }

    pub(crate) fn get(&self, partition: &PartitionId) -> Option<&Entry> {
        self.entries.get(partition)
    }

    pub(crate) fn get_mut(&mut self, partition: &PartitionId) -> Option<&mut Entry> {
        self.entries.get_mut(partition).inspect(|_| self.watchlist.note_change(*partition))
    }

    /// Returns a log for a change that needs no disk. `None` while a job has it.
    pub(crate) fn here(&mut self, partition: &PartitionId) -> Option<&mut PartitionLog> {
        self.get_mut(partition)?.log_mut()
    }

    pub(crate) fn count(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PartitionId, &Entry)> {
        self.entries.iter()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// Changes that are made through this do not bring a log into the watchlist.
    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.values_mut()
    }

    pub(crate) fn watchlist(&mut self) -> &mut Watchlist {
        &mut self.watchlist
    }

    /// Chooses the logs for a tick.
    pub(crate) fn renew_watchlist(&mut self, now: Duration) {
        self.keep_watching(|entry| entry.is_active(now));
        self.watchlist.renew(&self.entries);
    }

    /// Lets the next tick look at some logs of the watchlist again, and returns them.
    pub(crate) fn keep_watching(&mut self, stays: impl Fn(&Entry) -> bool) -> Vec<PartitionId> {
        let staying: Vec<_> = self.watched().filter(|(_, entry)| stays(entry)).map(|(id, _)| id).collect();
        staying.iter().for_each(|partition| self.watchlist.watch(*partition));
        staying
    }

    /// The logs of the watchlist. They include all that are written quickly.
    pub(crate) fn watched(&self) -> impl Iterator<Item = (PartitionId, &Entry)> {
        self.watchlist.partitions().filter_map(|partition| Some((partition, self.entries.get(&partition)?)))
    }

    /// Returns at most `most` logs of the watchlist that are `due`, and that no job has.
    pub(crate) fn select(&self, most: usize, due: impl Fn(&Entry) -> bool) -> Vec<PartitionId> {
        let selected = self.watched().filter(|(_, entry)| !entry.is_lent() && due(entry));
        selected.map(|(partition, _)| partition).take(most).collect()
    }

    pub(crate) fn is_lent(&self, partition: &PartitionId) -> bool {
        self.get(partition).is_some_and(Entry::is_lent)
    }

    pub(crate) fn is_locked(&self, partition: &PartitionId) -> bool {
        self.get(partition).is_some_and(Entry::is_locked)
    }

    /// Adds a log whose space is counted already. Retention ignores it until [`Self::configure`].
    pub(crate) fn insert(&mut self, partition: PartitionId, log: PartitionLog, cx: &mut Context) {
        self.open_files += usize::from(log.is_open());
        let producer_bytes = log.producers().memory_bytes();
        let replaced = self.entries.insert(partition, Entry::new(log, self.uses, cx));
        assert!(replaced.is_none(), "a volume opens each log once");
        self.watchlist.note_change(partition);
        self.count_producers(0, producer_bytes, cx);
        cx.space.set_logs(self.entries.len());
        self.bound_open_files(&partition, cx.settings.open_logs_max);
    }

    pub(crate) fn configure(&mut self, partition: &PartitionId, settings: LogSettings) {
        if let Some(entry) = self.get_mut(partition) {
            entry.configure(settings);
        }
    }

    /// Marks a log as deleted, and lets a job remove its files. `None` if there is no such log.
    pub(crate) fn delete(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
    ) -> Result<Option<Deleted>, DiskError> {
        let marked = self.with(partition, cx, PartitionLog::mark_deleted).transpose();
        cx.reported(marked)?;
        let Some(entry) = self.entries.remove(partition) else { return Ok(None) };
        let log = entry.log();
        self.count_producers(log.producers().memory_bytes(), 0, cx);
        cx.space.account(usage_of(log), Usage::written(log.disk_bytes()));
        cx.space.set_logs(self.entries.len());
        Ok(Some(Deleted::new(log.disk_bytes(), log.checkpoint_file())))
    }

    /// Runs `work` on a log. Waits if a job has the log, or writes to it.
    pub(crate) fn with<T>(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
        work: impl FnOnce(&mut PartitionLog, &mut Env<'_>) -> T,
    ) -> Option<T> {
        writes::finish(self, partition, cx);
        self.beside_writes(partition, cx, work)
    }

    /// As [`Self::beside_writes`], for a read.
    pub(crate) fn reading<T>(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
        work: impl FnOnce(&mut PartitionLog, &mut Env<'_>) -> T,
    ) -> Option<T> {
        self.entries.get_mut(partition)?.read_at = Some(cx.time.now());
        self.beside_writes(partition, cx, work)
    }

    /// As [`Self::with`], for work that leaves the end of the log and its active file as they are. It waits for no write.
    pub(crate) fn beside_writes<T>(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
        work: impl FnOnce(&mut PartitionLog, &mut Env<'_>) -> T,
    ) -> Option<T> {
        exclusive::take_back(self, partition, cx);
        self.uses += 1;
        let uses = self.uses;
        self.update(partition, cx, |entry, env| {
            entry.set_last_use(uses);
            work(entry.log_mut().expect("the log was taken back"), env)
        })
    }

    /// As [`Self::with`], but a missing log is an error of `operation`.
    pub(crate) fn change<T>(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
        operation: &'static str,
        work: impl FnOnce(&mut PartitionLog, &mut Env<'_>) -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        self.with(partition, cx, work).unwrap_or(Err(DiskError::NotFound { operation }))
    }

    /// Runs `work` on an entry. Then counts the space and the open files, and starts the jobs that the work has left.
    pub(crate) fn update<T>(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
        work: impl FnOnce(&mut Entry, &mut Env<'_>) -> T,
    ) -> Option<T> {
        let entry = self.entries.get_mut(partition)?;
        self.watchlist.note_change(*partition);
        // A pooled segment belongs to the log as soon as the log uses it.
        let before = usage_of(entry.log()) + self.pool.usage();
        let was_open = entry.log().is_open();
        let producers_before = entry.log().producers().memory_bytes();
        let mut removals = Vec::new();
        let mut env = Env {
            disk: cx.disk.as_ref(),
            handles: &mut self.handles,
            buffers: &self.buffers,
            now: cx.time.now(),
            wall_ms: cx.time.ms(),
            capacity_bytes: cx.space.capacity_bytes(),
            extra_max: cx.space.extra_max(),
            spares: cx.space.reserve().spares(),
            pool: Some(self.pool.segments()),
            removals: &mut removals,
        };
        let result = work(entry, &mut env);
        let after = usage_of(entry.log()) + self.pool.usage();
        cx.space.account(before, after);
        if entry.log().settings().stops_before_reclaim {
            cx.space.note_bounded(before, after);
        }
        self.pool.hand_out_renames(&mut cx.jobs);
        for removal in removals {
            entry.begin_removal();
            begin_removal(removal, cx);
        }
        self.open_files = self.open_files + usize::from(entry.log().is_open()) - usize::from(was_open);
        let producers_after = entry.log().producers().memory_bytes();
        self.count_producers(producers_before, producers_after, cx);
        self.bound_open_files(partition, cx.settings.open_logs_max);
        Some(result)
    }

    /// Limits the number of open files by closing the logs that were used longest ago. It closes several at
    /// once, because it has to look at all logs each time.
    fn bound_open_files(&mut self, keep: &PartitionId, most: usize) {
        let most = most.max(1);
        if self.open_files <= most {
            return;
        }
        let open = self.entries.iter().filter(|(id, entry)| entry.log().is_open() && *id != keep);
        let open = open.filter(|(id, _)| self.writes.of(id).is_empty());
        let mut by_use: Vec<(u64, PartitionId)> = open.map(|(id, entry)| (entry.last_use(), *id)).collect();
        by_use.sort_unstable();
        for (_, partition) in by_use.into_iter().take(self.open_files - most + most / 8) {
            if let Some(log) = self.here(&partition) {
                log.close_file();
                self.open_files -= 1;
            }
        }
    }

    /// Closes the file through which reads go, because the segment has changed.
    fn close_reader(&mut self, partition: PartitionId, base: Offset) {
        self.handles.close(partition, base);
    }

    #[cfg(test)]
    pub(crate) fn open_files(&self) -> usize {
        self.open_files
    }

    #[cfg(test)]
    pub(crate) fn pool(&mut self) -> &mut crate::segment::PooledSegments {
        self.pool.segments()
    }
}

/// The surroundings for work on a log outside [`Logs`], on any thread. Such work takes no spare files and preallocates nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Detached {
    pub(crate) now: Duration,
    pub(crate) wall_ms: u64,
    pub(crate) capacity_bytes: u64,
}

impl Detached {
    pub(crate) fn of(cx: &Context) -> Self {
        Self { now: cx.time.now(), wall_ms: cx.time.ms(), capacity_bytes: cx.space.capacity_bytes() }
    }

    /// `removals` gets the files that the work wants removed.
    pub(crate) fn run<T>(
        self,
        disk: &dyn Disk,
        removals: &mut Vec<Removal>,
        work: impl FnOnce(&mut Env<'_>) -> T,
    ) -> T {
        work(&mut Env {
            disk,
            handles: &mut ReadHandles::new(1),
            buffers: &BufferPool::default(),
            spares: None,
            now: self.now,
            wall_ms: self.wall_ms,
            capacity_bytes: self.capacity_bytes,
            extra_max: 0,
            pool: None,
            removals,
        })
    }

    /// For work that opens or creates logs.
    pub(crate) fn without_removals<T>(self, disk: &dyn Disk, work: impl FnOnce(&mut Env<'_>) -> T) -> T {
        let mut removals = Vec::new();
        let result = self.run(disk, &mut removals, work);
        assert!(removals.is_empty(), "recovery removes its files itself");
        result
    }
}

//! The offset stores of a volume: logs of consumer offsets, each in one preallocated file.
//!
//! Disk levels other than Failed do not restrict commits to them, because an existing store needs no further space.

mod entry;
pub(crate) mod growth;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::context::Context;
use super::deletion::{Deleted, begin_removal};
use super::handoff::Handoff;
use super::jobs::{Finished, JobKind, Task};
use super::{LogChange, Volume};
use crate::fs::{Disk, DiskError, unless_full};
use crate::log::{AppendError, Appended, LogJob};
use crate::offsets::{OffsetStore, OffsetsError, StoreFailure};
use crate::scrub::SmallFiles;
use crate::space::Repeat;
use entry::{Borrowed, LendableStore, StoreChange};
use growth::Growth;

struct Entry {
    store: LendableStore,
    checkpoint_at: Duration,
    /// A job writes the checkpoint.
    has_job: bool,
    growth: Growth,
}

#[derive(Default)]
pub(crate) struct OffsetStores(BTreeMap<PartitionId, Entry>);

impl OffsetStores {
    /// Adds a store whose space is counted already.
    pub(crate) fn insert(&mut self, partition: PartitionId, store: OffsetStore, checkpoint_at: Duration) {
        let entry =
            Entry { store: LendableStore::new(store), checkpoint_at, has_job: false, growth: Growth::Idle };
        assert!(self.0.insert(partition, entry).is_none(), "a volume opens each store once");
    }

    pub(crate) fn contains(&self, partition: &PartitionId) -> bool {
        self.0.contains_key(partition)
    }

    pub(crate) fn get(&self, partition: &PartitionId) -> Option<&OffsetStore> {
        self.0.get(partition).map(|entry| entry.store.get())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PartitionId, &OffsetStore)> {
        self.0.iter().map(|(partition, entry)| (partition, entry.store.get()))
    }

    pub(crate) fn is_lent(&self, partition: &PartitionId) -> bool {
        self.0.get(partition).is_some_and(|entry| entry.store.is_lent())
    }

    /// Returns a store for a change. Waits if a job has it.
    pub(crate) fn for_change(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
    ) -> Option<&mut OffsetStore> {
        self.take_back(partition, cx);
        self.0.get_mut(partition)?.store.get_mut()
    }

    pub(crate) fn take_back(&mut self, partition: &PartitionId, cx: &mut Context) {
        if let Some(result) =
            self.0.get_mut(partition).and_then(|entry| entry.store.take_back(cx.disk.as_ref()))
        {
            let result = cx.reported(result).map_err(AppendError::Temporary);
            cx.jobs.report(Finished::Changed(*partition, result));
        }
    }

    pub(crate) fn configure(&mut self, partition: &PartitionId, first_bytes: u64) {
        if let Some(entry) = self.0.get_mut(partition) {
            entry.store.configure(first_bytes);
        }
    }

    pub(crate) fn set_high_watermark(&mut self, partition: &PartitionId, to: Offset) {
        if let Some(entry) = self.0.get_mut(partition) {
            entry.store.set_high_watermark(to);
        }
    }

    pub(crate) fn end_job(&mut self, partition: &PartitionId, job: LogJob, result: Result<(), DiskError>) {
        if let Some(entry) = self.0.get_mut(partition) {
            entry.store.end_job(job, result);
        }
    }

    /// Runs work that may append to a store.
    pub(crate) fn write<T>(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
        work: impl FnOnce(&mut OffsetStore) -> Result<T, StoreFailure>,
    ) -> Result<T, OffsetsError> {
        cx.check_open(0)?;
        work(self.for_change(partition, cx).ok_or(AppendError::NotFound)?).map_err(|failure| match failure {
            StoreFailure::Refused(error) => error,
            StoreFailure::Disk { error, needed_bytes, uncut } => {
                cx.refusal(&error, needed_bytes, Repeat::Allocate { bytes: needed_bytes }, uncut).into()
            }
        })
    }

    pub(crate) fn append_as_follower(
        &mut self,
        partition: &PartitionId,
        batches: &Bytes,
        cx: &mut Context,
    ) -> Result<Appended, AppendError> {
        let appended = self.write(partition, cx, |store| store.append_as_follower(batches));
        appended.inspect(|_| cx.space.operation_worked()).map_err(|error| match error {
            OffsetsError::Append(error) => error,
            // The leader's log fits as soon as this replica follows the leader's log start, and has grown.
            OffsetsError::Busy
            | OffsetsError::Full { .. }
            | OffsetsError::TooLarge { .. }
            | OffsetsError::Fenced { .. } => AppendError::Temporary(DiskError::Exhausted {
                errno: 0,
                operation: "append to a full offset store",
            }),
        })
    }

    /// Moves the start of a store, in a job if that can. Does nothing while a job is in the way.
    pub(crate) fn trim(
        &mut self,
        partition: &PartitionId,
        to: Offset,
        leads: bool,
        cx: &mut Context,
    ) -> Result<(), DiskError> {
        if self.is_lent(partition) && self.get(partition).is_some_and(|store| to <= store.log_end()) {
            return Ok(());
        }
        self.take_back(partition, cx);
        let Some(Entry { store, has_job, .. }) = self.0.get_mut(partition) else { return Ok(()) };
        let store = store.get_mut().expect("the store was taken back");
        let is_for_job = (leads && *has_job) || store.may_trim_in_job(to, leads);
        if !is_for_job {
            return cx.reported(store.trim_head(cx.disk.as_ref(), to));
        }
        // A later call begins the trim if a job still writes a checkpoint.
        if !std::mem::replace(has_job, true) {
            // Commits need this checkpoint to get room.
            cx.jobs.push(Checkpoint {
                partition: *partition,
                kind: JobKind::Flush,
                job: store.begin_trim(to),
            });
        }
        Ok(())
    }

    /// Starts the exclusive job for a store that is not lent. Returns false if the change needs none.
    pub(crate) fn begin_change(
        &mut self,
        partition: &PartitionId,
        change: LogChange,
        cx: &mut Context,
    ) -> bool {
        let Some(Entry { store, .. }) = self.0.get_mut(partition) else { return false };
        let change = match change {
            // Most trims let the store take records meanwhile.
            LogChange::Trim(to) | LogChange::Restart { at: to, .. }
                if store.get().may_trim_in_job(to, false) =>
            {
                return false;
            }
            LogChange::Skip(_) | LogChange::SetAside(_) | LogChange::Afresh { .. } => return false,
            LogChange::Truncate(to) => StoreChange::Truncate(to),
            LogChange::Trim(to) | LogChange::Restart { at: to, .. } => StoreChange::Trim(to),
            LogChange::Sync => StoreChange::Sync,
        };
        cx.jobs.push(Exclusive { partition: *partition, handoff: store.lend(change) });
        true
    }

    /// Marks a store as deleted, and lets a job remove its files. `None` if there is no such store.
    pub(crate) fn delete(
        &mut self,
        partition: &PartitionId,
        cx: &mut Context,
    ) -> Result<Option<Deleted>, DiskError> {
        let Some(store) = self.for_change(partition, cx) else { return Ok(None) };
        let deleted = Deleted::new(store.disk_bytes(), store.checkpoint_file());
        let removal = cx.reported(store.begin_removal(cx.disk.as_ref()))?;
        begin_removal(removal, cx);
        self.0.remove(partition);
        Ok(Some(deleted))
    }

    /// Writes the checkpoints that are due.
    pub(crate) fn write_checkpoints(&mut self, cx: &mut Context) {
        let now = cx.time.now();
        for (partition, Entry { store, checkpoint_at, has_job, .. }) in &mut self.0 {
            let Some(store) =
                store.get_mut().filter(|store| *checkpoint_at <= now && store.is_changed() && !*has_job)
            else {
                continue;
            };
            *checkpoint_at = now + cx.settings.checkpoint_interval;
            if let Some(job) = store.begin_checkpoint() {
                *has_job = true;
                cx.jobs.push(Checkpoint { partition: *partition, kind: JobKind::Sync, job });
            } else if let Err(error) = unless_full(store.write_checkpoint(cx.disk.as_ref())) {
                cx.failed(&error);
            }
        }
    }

    /// Reads and checks all of a store. Leaves it to the next scrub while a job has it, or extends the file.
    pub(crate) fn scrub(&mut self, partition: &PartitionId, disk: &dyn Disk) -> SmallFiles {
        let entry = self.0.get_mut(partition).filter(|entry| entry.growth.bytes_in_flight() == 0);
        entry.and_then(|entry| entry.store.get_mut()).map(|store| store.scrub(disk)).unwrap_or_default()
    }

    /// Syncs and checkpoints every store, for an orderly close.
    pub(crate) fn close(&mut self, cx: &mut Context) -> Result<(), DiskError> {
        for partition in self.0.keys().copied().collect::<Vec<_>>() {
            let Some(store) = self.for_change(&partition, cx) else { continue };
            store.sync()?;
            if store.is_changed() {
                store.write_checkpoint(cx.disk.as_ref())?;
            }
        }
        Ok(())
    }
}

struct Checkpoint {
    partition: PartitionId,
    kind: JobKind,
    job: LogJob,
}

impl Task for Checkpoint {
    fn kind(&self) -> JobKind {
        self.kind
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.job.run(disk)
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        if let Some(entry) = volume.partitions.stores.0.get_mut(&self.partition) {
            entry.has_job = false;
            entry.store.end_job(self.job, result.clone());
        }
        result
    }
}

struct Exclusive {
    partition: PartitionId,
    handoff: Handoff<Borrowed>,
}

impl Task for Exclusive {
    fn kind(&self) -> JobKind {
        JobKind::Flush
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.handoff.run(disk);
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let stores = &mut volume.partitions.stores;
        if stores.0.get(&self.partition).is_some_and(|entry| entry.store.is_lent_to(&self.handoff)) {
            stores.take_back(&self.partition, &mut volume.cx);
        }
        result
    }
}

//! Removes files: the segments below a log start, and all files of a deleted log.

use std::collections::BTreeMap;

use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::accounts::Usage;
use super::context::Context;
use super::jobs::{JobKind, Task};
use crate::fs::{Disk, DiskError};
use crate::log::{CheckpointFile, Removal, remove_partition_files};
use crate::recovery;

/// A log that is marked as deleted, and still has files.
pub(crate) struct Deleted {
    bytes: u64,
    /// Set while a job removes the files.
    job: Option<CheckpointFile>,
}

impl Deleted {
    /// A job is to remove the log with this checkpoint.
    pub(crate) fn new(bytes: u64, checkpoint: &CheckpointFile) -> Self {
        Self { bytes, job: Some(checkpoint.clone()) }
    }
}

/// The logs whose deletion has begun.
#[derive(Default)]
pub(crate) struct Deletions(BTreeMap<PartitionId, Deleted>);

impl Deletions {
    /// Returns the bytes that the files of the log take.
    pub(crate) fn add(&mut self, partition: PartitionId, deleted: Deleted) -> u64 {
        let bytes = deleted.bytes;
        self.0.insert(partition, deleted);
        bytes
    }

    pub(crate) fn contains(&self, partition: &PartitionId) -> bool {
        self.0.contains_key(partition)
    }

    pub(crate) fn has_job(&self, partition: &PartitionId) -> bool {
        self.0.get(partition).is_some_and(|deleted| deleted.job.is_some())
    }

    /// Removes the files of a deleted log on this thread, if it has any. Returns the bytes that they took.
    pub(crate) fn finish(&mut self, partition: &PartitionId, cx: &mut Context) -> Result<u64, DiskError> {
        let Some(deleted) = self.0.get_mut(partition) else { return Ok(0) };
        if let Some(checkpoint) = deleted.job.take() {
            checkpoint.set_gone();
        }
        let removed = remove_partition_files(cx.disk.as_ref(), &recovery::dir_of(*partition));
        // The deletion is durable only after this sync. After an earlier crash, the deletion is repeated.
        cx.reported(removed.and_then(|()| cx.disk.sync_dir(recovery::PARTITIONS_DIR)))?;
        Ok(self.forget(partition, cx))
    }

    /// Goes on with the deletions whose jobs have failed.
    pub(crate) fn retry(&mut self, cx: &mut Context) {
        let failed =
            self.0.iter().filter(|(_, deleted)| deleted.job.is_none()).map(|(partition, _)| *partition);
        for partition in failed.collect::<Vec<_>>() {
            if self.finish(&partition, cx).is_err() {
                return;
            }
        }
    }

    fn end_job(&mut self, removal: &Removal, has_succeeded: bool, cx: &mut Context) {
        let partition = removal.partition();
        let deleted = self.0.get_mut(&partition);
        if deleted.is_some_and(|deleted| deleted.job.take_if(|job| removal.is_of(job)).is_some())
            && has_succeeded
        {
            self.forget(&partition, cx);
        }
    }

    fn forget(&mut self, partition: &PartitionId, cx: &mut Context) -> u64 {
        let bytes = self.0.remove(partition).map_or(0, |deleted| deleted.bytes);
        cx.space.account(Usage::written(bytes), Usage::NONE);
        bytes
    }
}

/// Hands a removal to a job.
pub(crate) fn begin_removal(removal: Removal, cx: &mut Context) {
    cx.space.begin_freeing(removal.bytes());
    cx.jobs.push(Remove(removal));
}

struct Remove(Removal);

impl Task for Remove {
    fn kind(&self) -> JobKind {
        JobKind::Remove
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.0.run(disk)
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let (Volume { partitions, creations, cx, .. }, removal) = (volume, self.0);
        let partition = removal.partition();
        cx.space.end_freeing(removal.bytes(), 0);
        if let Some(entry) = partitions.logs.get_mut(&partition)
            && removal.is_of(entry.log().checkpoint_file())
        {
            entry.end_removal();
        }
        if removal.is_of_all() {
            partitions.deletions.end_job(&removal, result.is_ok(), cx);
            creations.removal_ended(&partition, &mut cx.jobs);
        }
        cx.has_freed();
        result
    }
}

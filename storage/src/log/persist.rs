//! Syncs and checkpoints of a log, on this thread or by a job.

use plimsoll_proto::ids::Offset;

use super::checkpoint::ActiveTimes;
use super::{Checkpoint, CheckpointFile, Env, LogJob, PartitionLog};
use crate::fs::{Disk, DiskError, FailureCause};

/// Syncs.
impl PartitionLog {
    /// Syncs all that is written and returns the new durable end.
    pub(crate) fn sync(&mut self, env: &mut Env<'_>) -> Result<Offset, DiskError> {
        let has_synced = self.durability.sync_all(&mut self.segments, env.disk)?;
        self.checkpoint.outdate_if(has_synced);
        Ok(self.offsets().durable_end())
    }

    /// Syncs the first sealed segment that is not synced yet, if there is one.
    pub(crate) fn sync_one_sealed(&mut self, env: &Env<'_>) -> Result<(), DiskError> {
        let has_synced = self.durability.sync_first(&mut self.segments, env.disk)?;
        self.checkpoint.outdate_if(has_synced);
        Ok(())
    }

    /// Makes a truncation durable.
    pub(crate) fn sync_cut(&mut self, env: &Env<'_>) -> Result<(), DiskError> {
        self.durability.sync_cut(&mut self.segments, env.disk)
    }

    /// Must be called if the device failed before this log was opened. Unsynced records are then rewritten
    /// before the next sync.
    pub(crate) fn distrust(&mut self) {
        self.durability.distrust(&self.segments);
    }

    /// True if a sync must rewrite records first.
    pub(crate) fn is_distrusted(&self) -> bool {
        self.durability.is_distrusted(&self.segments)
    }

    /// False if only the owner may sync the log or write its checkpoint.
    pub(crate) fn may_sync_in_job(&self) -> bool {
        !self.checkpoint.lacks_start() && self.durability.is_sound(&self.segments)
    }

    /// True if a sealed segment is not synced yet and got its last append before `before_ms` in cluster time.
    pub(crate) fn has_unsynced_segment(&self, before_ms: u64) -> bool {
        self.durability.first_unsynced(&self.segments).is_some_and(|first| first.last_append_ms < before_ms)
    }

    /// True if no later sync will free some of the unused blocks. A sync for an acknowledgement leaves them.
    pub(crate) fn has_blocks_left_over(&self) -> bool {
        self.segments.with_unused_blocks().any(|segment| !self.durability.lacks(segment))
    }

    /// True while no second job may sync the log.
    pub(crate) fn is_being_synced(&self) -> bool {
        self.durability.is_being_synced()
    }

    /// Begins a sync of everything written, and leaves out all work that an acknowledgement does not need. `None` if
    /// there is nothing to sync, or if only the owner can do it.
    pub(crate) fn begin_flush(&mut self, env: &Env<'_>) -> Option<LogJob> {
        let mut job = self.begin_sync(env, true).ok()??;
        if let LogJob::Sync { files, dir, shortened, .. } = &mut job {
            shortened.clear();
            files.iter_mut().for_each(|file| file.sealed_size = None);
            // A file with durable records has a durable name.
            dir.take_if(|_| self.durability.end() > self.segments.active().base_offset);
        }
        Some(job)
    }

    /// Begins a sync: of everything written if `all` is true, else of the first sealed segment that is not
    /// synced. `None` if there is nothing to sync, or if only the owner may do it.
    pub(crate) fn begin_sync(&mut self, env: &Env<'_>, all: bool) -> Result<Option<LogJob>, DiskError> {
        if self.checkpoint.lacks_start() {
            return Ok(None);
        }
        self.durability.begin_sync(&mut self.segments, env.disk, all)
    }

    /// Applies the result of a job to the log.
    pub(crate) fn end_job(&mut self, job: &LogJob, result: &Result<(), DiskError>) {
        if result.is_err() {
            self.checkpoint.outdate();
            self.segments.directory().sync_failed();
            return self.durability.note_failure(result);
        }
        if matches!(job, LogJob::Checkpoint { index: Some(index), .. } if index.is_written) {
            self.segments.end_index_update();
        }
        let is_further = self.durability.end_sync(&mut self.segments, job);
        self.checkpoint.outdate_if(is_further);
    }
}

/// Checkpoints.
impl PartitionLog {
    /// The file of the log's checkpoint. A job may be using it.
    pub(crate) fn checkpoint_file(&self) -> &CheckpointFile {
        self.checkpoint.file()
    }

    /// True if a new checkpoint would differ from the last one.
    pub(crate) fn is_changed(&self) -> bool {
        self.checkpoint.is_outdated()
    }

    /// Writes the checkpoint. If there is no room for all of it, writes only its essential part, which needs
    /// no space.
    pub(crate) fn checkpoint(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.segments.persist_index(env.disk)?;
        self.write_checkpoint(env)
    }

    /// Begins a checkpoint. `None` if only the owner may write it.
    pub(crate) fn begin_checkpoint(&mut self) -> Option<LogJob> {
        if !self.may_sync_in_job() {
            return None;
        }
        let index = self.segments.begin_index_update();
        Some(self.checkpoint.begin(&self.to_checkpoint(false), index))
    }

    pub(super) fn write_checkpoint(&mut self, env: &Env<'_>) -> Result<(), DiskError> {
        let checkpoint = self.to_checkpoint(false);
        self.put_checkpoint(env, &checkpoint)
    }

    /// Writes a checkpoint as if the log already ended at `to`.
    pub(super) fn write_checkpoint_ending(&mut self, env: &Env<'_>, to: Offset) -> Result<(), DiskError> {
        let mut checkpoint = self.to_checkpoint(false);
        checkpoint.written_end = to;
        checkpoint.epochs.truncate_tail(to);
        checkpoint.transactions.truncate_tail(to);
        let lost = checkpoint.producers.truncate_tail(to);
        checkpoint.read_log = !lost.is_empty();
        if self.log_start > Offset::ZERO {
            // Below the log start there may have been records of producers that the log no longer knows.
            // Their state can't be found again.
            checkpoint.producers.miss_unless_found(&lost);
        }
        self.put_checkpoint(env, &checkpoint)
    }

    fn put_checkpoint(&mut self, env: &Env<'_>, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let result = self.checkpoint.write(env.disk, self.segments.dir(), checkpoint);
        if let Err(DiskError::VolumeFailed { cause: FailureCause::SyncFailed, .. }) = result {
            self.durability.note_failure(&result);
        }
        result
    }

    pub(super) fn to_checkpoint(&self, deleted: bool) -> Checkpoint {
        let offsets = self.offsets();
        Checkpoint {
            partition: self.segments.id(),
            deleted,
            log_start: offsets.log_start(),
            trimmed_by: self.trimmed_by,
            high_watermark: offsets.high_watermark(),
            durable_end: offsets.durable_end(),
            written_end: offsets.log_end(),
            active: ActiveTimes {
                base_offset: self.segments.active().base_offset,
                first_append_ms: self.segments.active().first_append_ms.unwrap_or(0),
                last_append_ms: self.segments.active().last_append_ms,
            },
            cut: self.segments.cut(),
            epochs: self.epochs.clone(),
            producers: self.producers.clone(),
            transactions: self.transactions.clone(),
            read_log: false,
            marks_traces: true,
            cleaning: self.cleaning.stored(),
        }
    }

    /// True if the checkpoint can be read. An unreadable checkpoint is written again.
    pub(crate) fn scrub_checkpoint(&mut self, disk: &dyn Disk) -> bool {
        let good = self.checkpoint.file().is_readable(disk);
        self.checkpoint.outdate_if(!good);
        good
    }
}

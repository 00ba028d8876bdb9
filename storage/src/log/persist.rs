//! Making a log durable: syncs and checkpoints.

use plimsoll_proto::ids::Offset;

use super::checkpoint::ActiveTimes;
use super::{Checkpoint, Env, PartitionLog};
use crate::fs::{Disk, DiskError, DiskFile, FailureCause, OpenMode};
use crate::segment::{FileKind, path_of, trace};

const CHUNK_BYTES: usize = 1 << 20;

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

impl PartitionLog {
    /// Syncs all that is written and returns the new durable end.
    ///
    /// A failed sync is final. The kernel drops the dirty pages and reports the error only once, so a second
    /// sync would succeed without the data. (Measured: on a thin volume the first fsync returns EIO, the
    /// second succeeds.)
    pub(crate) fn sync(&mut self, env: &mut Env<'_>) -> Result<Offset, DiskError> {
        if let Some(cause) = self.sync_failed {
            return Err(DiskError::VolumeFailed { cause, operation: "sync" });
        }
        if self.durable_end == self.log_end() && !self.dir_dirty {
            return Ok(self.durable_end);
        }
        let result = self.sync_files(env);
        match result {
            Ok(()) => {
                self.durable_end = self.log_end();
                self.changed = true;
                Ok(self.offsets().durable_end())
            }
            Err(error) => {
                if let DiskError::VolumeFailed { cause, .. } = error {
                    self.sync_failed = Some(cause);
                }
                Err(error)
            }
        }
    }

    /// Syncs the first sealed segment that is not synced yet. Meant for logs that are never synced on append.
    /// Returns true if a segment was synced.
    pub(crate) fn sync_one_sealed(&mut self, env: &mut Env<'_>) -> Result<bool, DiskError> {
        if let Some(cause) = self.sync_failed {
            return Err(DiskError::VolumeFailed { cause, operation: "sync" });
        }
        let Some(at) = self.sealed.iter().position(|s| self.is_unsynced(s)) else { return Ok(false) };
        let (base, end) = (self.sealed[at].base_offset, self.sealed[at].end_offset);
        let result = self.sync_segment(env, base).and_then(|()| self.sync_dir(env));
        match result {
            Ok(()) => {
                self.durable_end = end;
                self.changed = true;
                Ok(true)
            }
            Err(error) => {
                if let DiskError::VolumeFailed { cause, .. } = error {
                    self.sync_failed = Some(cause);
                }
                Err(error)
            }
        }
    }

    fn sync_files(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.being_synced.upgrade().unwrap_or_default().iter().try_for_each(|file| file.sync_data())?;
        let behind: Vec<Offset> =
            self.sealed.iter().filter(|s| self.is_unsynced(s)).map(|s| s.base_offset).collect();
        for base in behind {
            self.sync_segment(env, base)?;
        }
        if self.durable_end < self.log_end() && !self.active.is_absent() {
            let file = self.active.file(env.disk, &self.dir)?;
            if self.is_distrusted() {
                write_anew(&*file, self.cut_of(self.active.base_offset).freed_bytes())?;
            }
            file.sync_data()?;
        }
        self.sync_dir(env)
    }

    /// Makes a cut durable: the new file length, and the removed files.
    pub(crate) fn sync_cut(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        if self.active.is_absent() {
            return self.sync_dir(env);
        }
        let file = self.active.file(env.disk, &self.dir)?;
        let result = file.sync_data().and_then(|()| self.sync_dir(env));
        if let Err(DiskError::VolumeFailed { cause, .. }) = &result {
            self.sync_failed = Some(*cause);
        }
        result
    }

    fn sync_segment(&self, env: &Env<'_>, base: Offset) -> Result<(), DiskError> {
        let file = env.disk.open(&path_of(&self.dir, base, FileKind::Log), OpenMode::Write)?;
        if self.is_distrusted() {
            write_anew(&*file, self.cut_of(base).freed_bytes())?;
        }
        file.sync_data()
    }

    pub(super) fn sync_dir(&mut self, env: &Env<'_>) -> Result<(), DiskError> {
        if self.dir_dirty {
            env.disk.sync_dir(&self.dir)?;
            self.dir_dirty = false;
        }
        Ok(())
    }

    /// True if a new checkpoint would differ from the last one.
    pub(crate) fn is_changed(&self) -> bool {
        self.changed
    }

    /// Writes the checkpoint. If there is no room for all of it, writes only its essential part, which needs
    /// no space.
    pub(crate) fn checkpoint(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.active.persist_index(env.disk, &self.dir)?;
        self.write_checkpoint(env, false)
    }

    pub(super) fn write_checkpoint(&mut self, env: &mut Env<'_>, deleted: bool) -> Result<(), DiskError> {
        let checkpoint = self.to_checkpoint(deleted);
        self.put_checkpoint(env, &checkpoint)
    }

    /// Writes a checkpoint as if the log already ended at `to`.
    pub(super) fn write_checkpoint_ending(&mut self, env: &mut Env<'_>, to: Offset) -> Result<(), DiskError> {
        let mut checkpoint = self.to_checkpoint(false);
        checkpoint.written_end = to;
        checkpoint.epochs.truncate_tail(to);
        let lost = checkpoint.producers.truncate_tail(to);
        checkpoint.read_log = !lost.is_empty();
        if self.log_start > Offset::ZERO {
            // Below the log start there may have been records of producers that the log no longer knows.
            // Their state can't be found again.
            checkpoint.producers.forget(&lost);
        }
        self.put_checkpoint(env, &checkpoint)
    }

    fn put_checkpoint(&mut self, env: &mut Env<'_>, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let result = self.checkpoint.write(env.disk, checkpoint);
        if let Err(DiskError::VolumeFailed { cause: FailureCause::SyncFailed, .. }) = result {
            self.sync_failed.get_or_insert(FailureCause::SyncFailed);
        }
        result?;
        self.changed = false;
        if std::mem::take(&mut self.start_unnoted) {
            trace::remove(env.disk, &self.dir, self.log_start)?;
        }
        Ok(())
    }

    pub(super) fn to_checkpoint(&self, deleted: bool) -> Checkpoint {
        let offsets = self.offsets();
        Checkpoint {
            partition: self.id,
            deleted,
            log_start: offsets.log_start(),
            trimmed_by: self.trimmed_by,
            high_watermark: offsets.high_watermark(),
            durable_end: offsets.durable_end(),
            written_end: offsets.log_end(),
            active: ActiveTimes {
                base_offset: self.active.base_offset,
                first_append_ms: self.active.first_append_ms.unwrap_or(0),
                last_append_ms: self.active.last_append_ms,
            },
            cut: self.cut(),
            epochs: self.epochs.clone(),
            producers: self.producers.clone(),
            read_log: false,
            marks_traces: true,
        }
    }

    /// True if the checkpoint can be read. An unreadable checkpoint is written again.
    pub(crate) fn scrub_checkpoint(&mut self, disk: &dyn Disk) -> bool {
        let good = self.checkpoint.is_readable(disk);
        self.changed |= !good;
        good
    }

    /// Frees what an idle log does not need: unused preallocation, its open file, and the in-memory index if
    /// the index files hold it. Needs no space.
    pub(crate) fn rest(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.give_back(env)?;
        self.active.persist_index(env.disk, &self.dir)?;
        self.active.close();
        Ok(())
    }

    /// Frees unused preallocation. Needs no space.
    pub(crate) fn give_back(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        self.give_back_sealed(env.disk)?;
        if self.active.preallocated() == 0 && !self.active.is_torn() {
            return Ok(());
        }
        let file = self.active.file(env.disk, &self.dir)?;
        self.active.give_back(&*file)
    }
}

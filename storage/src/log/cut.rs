//! Shortening a log: trim its head, truncate its tail, delete it. None of this needs free space.

use std::ops::ControlFlow;

use plimsoll_proto::ids::{Offset, ProducerId};

use super::read::walk_over;
use super::removal::{Removal, What};
use super::{CheckpointFile, Env, Holes, PartitionLog, Producers, TrimmedBy};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::segment::{
    ActiveSegment, Expect, FileKind, IndexKind, SealedSegment, WalkEnd, load_index, open_index, path_of,
    trace,
};

impl PartitionLog {
    /// Moves the log start to `to` because of the decision `by`, and removes the segments below it. Returns
    /// the number of bytes freed.
    ///
    /// The high watermark moves along, because a leader trims only committed records. If `to` lies beyond the
    /// log end, the log restarts empty at `to`. The log start never moves back.
    ///
    /// # Errors
    /// The error of the disk. The log start has moved nevertheless. The next trim removes the files that are
    /// left.
    pub(crate) fn trim_head(
        &mut self,
        env: &mut Env<'_>,
        to: Offset,
        by: TrimmedBy,
    ) -> Result<u64, DiskError> {
        if to > self.log_start {
            self.trimmed_by = Some(by);
        }
        if to > self.log_end() {
            return self.restart_at(env, to, by);
        }
        let moves = to > self.log_start;
        if moves {
            self.log_start = to;
            self.high_watermark = self.high_watermark.max(to);
            self.epochs.trim_head(to);
            self.changed = true;
            self.note_log_start(env)?;
        }
        let (mut freed, mut bases) = (0, Vec::new());
        while let Some(first) = self.sealed.front().copied().filter(|s| s.end_offset <= self.log_start) {
            env.handles.close(self.id, first.base_offset);
            if env.has_help() && !self.start_unnoted {
                bases.push(first.base_offset);
            } else {
                if self.start_unnoted {
                    trace::leave(env.disk, &self.dir, first.base_offset, first.end_offset)?;
                }
                SealedSegment::remove_but(env.disk, &self.dir, first.base_offset, self.start_unnoted)?;
            }
            self.growing = None;
            self.sealed.pop_front();
            self.sum_up();
            self.dir_dirty = true;
            freed += first.disk_bytes().saturating_sub(self.cut_of(first.base_offset).freed_bytes());
        }
        // This is queued even if no file is removed, so that the log start becomes durable soon.
        if let Some(removals) = env.removals.as_deref_mut().filter(|_| moves || !bases.is_empty()) {
            removals.push(self.removal(bases, freed));
        }
        self.holes.trim_files(self.sealed.front().map_or(self.active.base_offset, |first| first.base_offset));
        if self.log_start == self.log_end() && self.active.size > 0 {
            freed += self.empty_active(env)?;
        }
        Ok(freed)
    }

    /// Records the new log start and the decision behind it before any file is removed. If another thread
    /// removes the files, that thread syncs the record first.
    pub(super) fn note_log_start(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        let noted = if env.has_help() && !self.start_unnoted {
            self.checkpoint.put(env.disk, &self.to_checkpoint(false))
        } else {
            self.write_checkpoint(env, false)
        };
        self.or_leave_traces(noted)
    }

    /// On some filesystems even overwriting needs free space. If the checkpoint with a new log start had none, each removed
    /// segment leaves a [`trace`]. The next checkpoint removes the traces.
    fn or_leave_traces(&mut self, noted: Result<(), DiskError>) -> Result<(), DiskError> {
        match noted {
            Err(DiskError::OutOfSpace { .. }) => self.start_unnoted = true,
            other => other?,
        }
        Ok(())
    }

    fn removal(&self, bases: Vec<Offset>, bytes: u64) -> Removal {
        let (partition, checkpoint, dir) = (self.id, self.checkpoint.clone(), self.dir.clone());
        Removal { partition, checkpoint, dir, what: What::Segments(bases), bytes }
    }

    /// Restarts the log, empty, at an offset beyond its end.
    fn restart_at(&mut self, env: &mut Env<'_>, to: Offset, by: TrimmedBy) -> Result<u64, DiskError> {
        let freed = self.trim_head(env, self.log_end(), by)?;
        // Each producer may have written to the offsets that the log skips.
        self.producers.distrust();
        // The checkpoint is written first. After a crash behind it, recovery finds a log that ends before its
        // start and completes the restart.
        self.move_empty_log(env, to)?;
        Ok(freed)
    }

    /// Drops all data of the active segment, which lies below the log start. The file is renamed, because a
    /// new file would need an inode.
    fn empty_active(&mut self, env: &mut Env<'_>) -> Result<u64, DiskError> {
        let (base, to) = (self.active.base_offset, self.log_end());
        let freed = self.active.disk_bytes().saturating_sub(self.cut_of(base).freed_bytes());
        // After a crash, recovery would report a durable end below the log start as a loss.
        self.durable_end = to;
        let noted = self.write_checkpoint(env, false);
        self.or_leave_traces(noted)?;
        self.rebase_active(env, base, to)?;
        Ok(freed)
    }

    pub(crate) fn move_empty_log(&mut self, env: &mut Env<'_>, to: Offset) -> Result<(), DiskError> {
        let base = self.active.base_offset;
        self.active.end_offset = to;
        (self.log_start, self.high_watermark, self.durable_end) = (to, to, to);
        self.epochs.trim_head(to);
        self.changed = true;
        let noted = self.write_checkpoint(env, false);
        let result = self.or_leave_traces(noted).and_then(|()| self.rebase_active(env, base, to));
        if result.is_err() {
            // The file still has its old name. Its name gives the base offset, so it must not take records of
            // another offset.
            self.must_roll = true;
        }
        result
    }

    /// Renames the active segment to a new base offset and empties it. If the rename fails, the segment
    /// keeps its records.
    pub(super) fn rebase_active(
        &mut self,
        env: &mut Env<'_>,
        base: Offset,
        to: Offset,
    ) -> Result<(), DiskError> {
        self.cuts.note();
        let leaves_trace = self.start_unnoted && base < to && to <= self.log_start;
        if leaves_trace {
            trace::leave(env.disk, &self.dir, base, to)?;
        }
        if self.active.is_absent() {
            self.active = ActiveSegment::absent(to, env.wall_ms);
            return Ok(());
        }
        let file = self.active.file(env.disk, &self.dir)?;
        env.handles.close(self.id, base);
        if base != to {
            let path = |offset| path_of(&self.dir, offset, FileKind::Log);
            env.disk.rename(&path(base), &path(to))?;
        }
        self.names_changed();
        // After a crash here, the first batch of the file is not at its base offset. Recovery cuts such a
        // file.
        let wall_ms = env.wall_ms;
        let mut fresh = ActiveSegment::new(to, to, 0, wall_ms);
        fresh.adopt(file);
        self.active = fresh;
        self.must_roll = false;
        self.hints.clear();
        let file = self.active.file(env.disk, &self.dir)?;
        self.active.give_back(&*file)?;
        for (kind, index) in [(FileKind::Index, IndexKind::Offsets), (FileKind::TimeIndex, IndexKind::Times)]
        {
            if base != to {
                // Indexes are only hints: without one, a read walks through the segment. Only a failed device
                // is an error.
                let path = path_of(&self.dir, to, kind);
                let named = if leaves_trace && kind == FileKind::TimeIndex {
                    env.disk.open(&path, OpenMode::CreateNew).map(drop)
                } else {
                    env.disk.rename(&path_of(&self.dir, base, kind), &path)
                };
                if let Err(error @ DiskError::VolumeFailed { .. }) = named {
                    return Err(error);
                }
            }
            if let Some(file) = open_index(env.disk, &self.dir, to, kind, index)? {
                tolerate_full(file.empty())?;
            }
        }
        if leaves_trace {
            // An empty log on a full disk follows each trim of its leader. It must not gain a file each time.
            tolerate_full(trace::keep_last(env.disk, &self.dir, to))?;
        }
        Ok(())
    }

    /// Cuts the log to end at `to`. If `to` lies within a batch, the whole batch is cut. The cut is durable
    /// when this returns: after a power loss the tail does not come back.
    ///
    /// The high watermark and the durable end are lowered as needed. An earlier sync failure is cleared if no
    /// records at or above the durable end are left.
    ///
    /// # Errors
    /// The error of the disk. Only a part may be cut then, but never more than requested.
    pub(crate) fn truncate_tail(&mut self, env: &mut Env<'_>, to: Offset) -> Result<(), DiskError> {
        let to = to.max(self.log_start);
        if to >= self.log_end() {
            return Ok(());
        }
        let to = self.batch_start(env, to)?.max(self.log_start);
        self.cuts.note();
        // Write the checkpoint with the lower ends first. If a crash leaves a part of the tail, that part
        // lies beyond them.
        let before = self.durable_end;
        self.high_watermark = self.high_watermark.min(to);
        self.durable_end = self.durable_end.min(to);
        self.changed = true;
        tolerate_full(self.write_checkpoint_ending(env, to))?;
        self.hints.clear();
        self.growing = None;
        while self.active.base_offset > to && !self.sealed.is_empty() {
            self.drop_active(env)?;
        }
        self.cut_active(env, to)?;
        self.holes.truncate_tail(self.log_end());
        self.changed = true;
        if self.log_end() < self.log_start {
            self.begin_at_log_start(env)?;
        }
        self.epochs.truncate_tail(self.log_end());
        self.high_watermark = self.high_watermark.min(self.log_end());
        self.durable_end = self.durable_end.min(self.log_end());
        let lost = self.producers.truncate_tail(self.log_end());
        if !lost.is_empty() {
            self.rebuild_producers(env, &lost)?;
        }
        if self.sync_failed.is_some() {
            // A failed sync must not be repeated. If nothing beyond the old durable end is left, the failure
            // no longer matters.
            if self.log_end() <= before {
                self.sync_failed = None;
            }
        } else {
            self.sync_cut(env)?;
        }
        let _ = self.offsets();
        Ok(())
    }

    /// The batch that contains the log start was cut as a whole. The log continues, empty, at its start.
    fn begin_at_log_start(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        let base = self.active.base_offset;
        self.active.end_offset = self.log_start;
        let result = self.rebase_active(env, base, self.log_start);
        if result.is_err() {
            // The file keeps its old name. Its name gives the base offset, so it must not take records of
            // another offset.
            self.must_roll = true;
        }
        result
    }

    /// Removes the active segment. The sealed segment before it becomes active. If that one has no file, the
    /// active segment is emptied and continues at its beginning.
    fn drop_active(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        let Some(before) = self.sealed.back().copied() else { return Ok(()) };
        if before.missing {
            let to = before.base_offset.max(self.log_start);
            self.rebase_active(env, self.active.base_offset, to)?;
            self.sealed.pop_back();
            return Ok(());
        }
        // Steps that can fail come before the removal.
        let revived = self.revive(env, &before)?;
        self.active.close();
        SealedSegment::remove(env.disk, &self.dir, self.active.base_offset)?;
        self.names_changed();
        self.sealed.pop_back();
        self.sum_up();
        env.handles.close(self.id, before.base_offset);
        self.active = revived;
        self.must_roll = false;
        Ok(())
    }

    fn revive(&self, env: &mut Env<'_>, sealed: &SealedSegment) -> Result<ActiveSegment, DiskError> {
        let mut active =
            ActiveSegment::new(sealed.base_offset, sealed.end_offset, sealed.size_bytes, env.wall_ms);
        active.max_timestamp_ms = sealed.max_timestamp_ms;
        active.last_append_ms = sealed.last_append_ms;
        load_indexes(env, &self.dir, &mut active)?;
        for (kind, index) in [(FileKind::Index, IndexKind::Offsets), (FileKind::TimeIndex, IndexKind::Times)]
        {
            if let Some(file) = open_index(env.disk, &self.dir, sealed.base_offset, kind, index)? {
                tolerate_full(file.unseal())?;
            }
        }
        Ok(active)
    }

    fn cut_active(&mut self, env: &mut Env<'_>, to: Offset) -> Result<(), DiskError> {
        if self.active.is_absent() {
            return Ok(());
        }
        let file = self.active.file(env.disk, &self.dir)?;
        let begin = self.cut_of(self.active.base_offset).begin();
        // The walk must end at a hole that the cut removes, and not skip it.
        let mut holes = self.holes.clone();
        holes.truncate_tail(to);
        let end = walk_over(&holes, &*file, begin, self.active.size, |found| {
            if found.header.end_offset() > to { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let (WalkEnd::Good(at) | WalkEnd::Bad(at)) = end;
        if at.offset >= self.active.end_offset {
            return Ok(());
        }
        self.active.cut(&*file, at.position, at.offset)
    }

    /// Rebuilds the producers' state from the batch headers of the whole log. Records may be missing, through
    /// damage or between the end of a file and a log start behind it. The state from before such a gap is
    /// dropped, because it may not be the latest.
    pub(crate) fn rebuild_producers(
        &mut self,
        env: &mut Env<'_>,
        lost: &[ProducerId],
    ) -> Result<(), DiskError> {
        let mut producers = Producers::new(self.producers_max);
        producers.set_forgotten_to(self.producers.forgotten_to());
        for segment in &self.sealed {
            if segment.missing {
                producers.distrust();
                continue;
            }
            let reader = env.handles.get(env.disk, self.id, &self.dir, segment.base_offset)?;
            let begin = self.cut_of(segment.base_offset).begin();
            let ends = (segment.size_bytes, segment.end_offset);
            read_producers(&self.holes, &*reader.file, begin, ends, &mut producers)?;
        }
        if !self.active.is_absent() {
            let file = self.active.file(env.disk, &self.dir)?;
            let begin = self.cut_of(self.active.base_offset).begin();
            let ends = (self.active.size, self.active.end_offset);
            read_producers(&self.holes, &*file, begin, ends, &mut producers)?;
        }
        // If all batches of a producer are trimmed, only the checkpoint knows the producer.
        producers.adopt_missing(&self.producers);
        if self.log_start > Offset::ZERO {
            producers.forget(lost);
        }
        self.producers = producers;
        self.changed = true;
        Ok(())
    }

    /// Records that the log is being deleted. If a crash follows, the next open completes the deletion. Needs
    /// no space.
    pub(crate) fn mark_deleted(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        if let Some(removals) = env.removals.as_deref_mut() {
            tolerate_full(self.checkpoint.put(env.disk, &self.to_checkpoint(true)))?;
            removals.push(Removal::of_log(self.id, self.checkpoint.clone(), self.disk_bytes()));
        } else {
            tolerate_full(self.write_checkpoint(env, true))?;
        }
        env.handles.close_partition(self.id);
        self.active.close();
        Ok(())
    }

    /// The file of the log's checkpoint. Another thread may be using it.
    pub(crate) fn checkpoint_file(&self) -> &CheckpointFile {
        &self.checkpoint
    }
}

/// Records the producers of one segment, which should end at the given size and offset.
fn read_producers(
    holes: &Holes,
    file: &dyn DiskFile,
    begin: Expect,
    (size_bytes, end_offset): (u64, Offset),
    producers: &mut Producers,
) -> Result<(), DiskError> {
    let mut next = begin.offset;
    let end = walk_over(holes, file, begin, size_bytes, |found| {
        if found.header.base_offset != next {
            producers.distrust();
        }
        next = found.header.end_offset();
        producers.record(&found.header);
        ControlFlow::Continue(())
    })?;
    let (WalkEnd::Good(at) | WalkEnd::Bad(at)) = end;
    if at.offset < end_offset {
        producers.distrust();
    }
    Ok(())
}

/// Removes the log's files in a partition's directory, and then the directory if it is empty.
pub(crate) fn remove_partition_files(disk: &dyn Disk, dir: &str) -> Result<(), DiskError> {
    remove_but_keep_open(disk, dir, None)
}

/// Like [`remove_partition_files`]. `removed` receives the files, still open: their blocks are freed only
/// when the caller drops them.
pub(super) fn remove_but_keep_open(
    disk: &dyn Disk,
    dir: &str,
    mut removed: Option<&mut Vec<Box<dyn DiskFile>>>,
) -> Result<(), DiskError> {
    let entries = match disk.list(dir) {
        Err(DiskError::NotFound { .. }) => return Ok(()),
        other => other?,
    };
    let gone = |result| match result {
        Err(DiskError::NotFound { .. }) => Ok(()),
        other => other,
    };
    let mut foreign = 0;
    for entry in &entries {
        let is_area = entry.name == crate::offsets::AREA_NAME;
        if is_area || crate::segment::parse_name(&entry.name).is_some() {
            let path = format!("{dir}/{}", entry.name);
            if let Some(removed) = removed.as_deref_mut() {
                removed.extend(disk.open(&path, OpenMode::Write).ok());
            }
            gone(disk.remove_file(&path))?;
        } else if entry.name != crate::recovery::CHECKPOINT_NAME {
            foreign += 1;
        }
    }
    gone(disk.remove_file(&format!("{dir}/{}", crate::recovery::CHECKPOINT_NAME)))?;
    if foreign == 0 {
        gone(disk.remove_dir(dir))?;
    }
    Ok(())
}

/// Removes the files of a segment. `removed` receives them, still open.
pub(super) fn remove_segment_but_keep_open(
    disk: &dyn Disk,
    dir: &str,
    base: Offset,
    removed: &mut Vec<Box<dyn DiskFile>>,
) -> Result<(), DiskError> {
    let kinds = [FileKind::Log, FileKind::Index, FileKind::TimeIndex];
    removed
        .extend(kinds.iter().filter_map(|kind| disk.open(&path_of(dir, base, *kind), OpenMode::Write).ok()));
    SealedSegment::remove(disk, dir, base)
}

/// Fills a segment's in-memory indexes from its index files. Without the files, reads walk through the
/// segment.
pub(crate) fn load_indexes(env: &Env<'_>, dir: &str, active: &mut ActiveSegment) -> Result<(), DiskError> {
    let load = |kind, index| load_index(env.disk, dir, active.base_offset, kind, index);
    let index = load(FileKind::Index, IndexKind::Offsets)?;
    let times = load(FileKind::TimeIndex, IndexKind::Times)?;
    active.set_indexes(index, times);
    Ok(())
}

/// Ignores a lack of space. The older checkpoint then stays, and recovery reads more. This happens only where
/// overwriting needs space.
fn tolerate_full(result: Result<(), DiskError>) -> Result<(), DiskError> {
    match result {
        Err(DiskError::OutOfSpace { .. }) => Ok(()),
        other => other,
    }
}

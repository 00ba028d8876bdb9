//! Removes records from the beginning or the end of the files. None of this needs free space.

use std::ops::ControlFlow;

use plimsoll_proto::ids::Offset;

use super::Segments;
use super::read::walk_over;
use crate::fs::{DiskError, OpenMode, only_failure, unless_full};
use crate::log::Env;
use crate::segment::{
    ActiveSegment, Cut, FileKind, IndexKind, SealedSegment, WalkEnd, load_index, open_index, path_of, trace,
};

/// The start of a log.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Start {
    pub(in crate::log) offset: Offset,
    /// No checkpoint has this start yet, so each removed segment must leave a [`trace`].
    pub(in crate::log) leaves_traces: bool,
}

impl Segments {
    /// Drops the sealed segments below the log start. Returns the bytes that they took, and the base offsets of those whose
    /// files the caller must remove.
    pub(in crate::log) fn drop_below(
        &mut self,
        env: &mut Env<'_>,
        start: Start,
    ) -> Result<(u64, Vec<Offset>), DiskError> {
        let (mut freed, mut bases) = (0, Vec::new());
        while let Some(first) = self.sealed.front().copied().filter(|s| s.end_offset <= start.offset) {
            env.handles.close(self.id, first.base_offset);
            if start.leaves_traces {
                trace::leave(env.disk, self.dir.path(), first.base_offset, first.end_offset)?;
                SealedSegment::remove_but(env.disk, self.dir.path(), first.base_offset, true)?;
            } else {
                bases.push(first.base_offset);
            }
            self.growing = None;
            self.sealed.pop_front();
            self.sum_up();
            self.dir.ends_changed();
            freed += first.disk_bytes().saturating_sub(self.cut_of(first.base_offset).freed_bytes());
        }
        self.holes.trim_files(self.sealed.front().map_or(self.active.base_offset, |first| first.base_offset));
        Ok((freed, bases))
    }

    /// Lets the oldest segment begin at `cut`. The caller frees the blocks before it.
    pub(in crate::log) fn set_cut(&mut self, cut: Cut) {
        self.holes.trim_files(cut.offset);
        self.cut = Some(cut);
        self.sum_up();
    }

    /// Lets a log without records end at `to`. Its file has the name of another offset, so it takes no records until
    /// [`Self::rebase_active`] has succeeded.
    pub(in crate::log) fn move_end(&mut self, to: Offset) {
        (self.active.end_offset, self.must_roll) = (to, true);
    }

    /// Renames the active segment to a new base offset and empties it. The file is renamed, because a new file would need an
    /// inode. If the rename fails, the segment keeps its records.
    pub(in crate::log) fn rebase_active(
        &mut self,
        env: &mut Env<'_>,
        to: Offset,
        start: Start,
    ) -> Result<(), DiskError> {
        self.cuts.note();
        let base = self.active.base_offset;
        let leaves_trace = start.leaves_traces && base < to && to <= start.offset;
        if leaves_trace {
            trace::leave(env.disk, self.dir.path(), base, to)?;
        }
        if self.active.is_absent() {
            self.active = ActiveSegment::absent(to, env.wall_ms);
            return Ok(());
        }
        let file = self.active.file(env.disk, self.dir.path())?;
        env.handles.close(self.id, base);
        if base != to {
            let path = |offset| path_of(self.dir.path(), offset, FileKind::Log);
            env.disk.rename(&path(base), &path(to))?;
        }
        self.dir.names_changed();
        // After a crash here, the first batch of the file is not at its base offset. Recovery cuts such a
        // file.
        let wall_ms = env.wall_ms;
        let mut fresh = ActiveSegment::new(to, to, 0, wall_ms);
        fresh.adopt(file);
        self.active = fresh;
        self.must_roll = false;
        self.hints.clear();
        if leaves_trace {
            // Only the name tells the end of the log now. An emptied file with its old name would give out offsets again.
            self.dir.sync(env.disk)?;
        }
        let file = self.active.file(env.disk, self.dir.path())?;
        self.active.give_back(&*file)?;
        for (kind, index) in [(FileKind::Index, IndexKind::Offsets), (FileKind::TimeIndex, IndexKind::Times)]
        {
            if base != to {
                // Indexes are only hints: without one, a read walks through the segment. Only a failed device
                // is an error.
                let path = path_of(self.dir.path(), to, kind);
                let named = if leaves_trace && kind == FileKind::TimeIndex {
                    env.disk.open(&path, OpenMode::CreateNew).map(drop)
                } else {
                    env.disk.rename(&path_of(self.dir.path(), base, kind), &path)
                };
                if let Err(error @ DiskError::VolumeFailed { .. }) = named {
                    return Err(error);
                }
            }
            if let Some(file) = open_index(env.disk, self.dir.path(), to, kind, index)? {
                unless_full(file.empty())?;
            }
        }
        if leaves_trace {
            // An empty log on a full disk follows each trim of its leader. It must not gain a file each time.
            unless_full(trace::keep_last(env.disk, self.dir.path(), to))?;
        }
        // A transaction whose records are all deleted still gets its marker.
        self.hold_room_again(env.disk)
    }

    /// Removes the records from `to` on, where a batch begins. The caller has noted the cut in [`Self::cuts`].
    pub(in crate::log) fn truncate(
        &mut self,
        env: &mut Env<'_>,
        to: Offset,
        start: Start,
    ) -> Result<(), DiskError> {
        self.hints.clear();
        self.growing = None;
        while self.active.base_offset > to && !self.sealed.is_empty() {
            self.drop_active(env, start)?;
        }
        self.cut_active(env, to)?;
        self.holes.truncate_tail(self.end());
        if self.end() < start.offset {
            // The batch that contains the log start was cut as a whole. The log continues, empty, at its start.
            self.move_end(start.offset);
            self.rebase_active(env, start.offset, start)?;
        }
        Ok(())
    }

    /// Removes the active segment. The sealed segment before it becomes active. If that one has no file, the
    /// active segment is emptied and continues at its beginning.
    fn drop_active(&mut self, env: &mut Env<'_>, start: Start) -> Result<(), DiskError> {
        let Some(before) = self.sealed.back().copied() else { return Ok(()) };
        if before.missing {
            // A file without a good batch may still have this name. A start would end the segment before it there.
            SealedSegment::remove_but(env.disk, self.dir.path(), before.base_offset, true)?;
            self.dir.names_changed();
            let to = before.base_offset.max(start.offset);
            self.rebase_active(env, to, start)?;
            self.sealed.pop_back();
            return Ok(());
        }
        // Steps that can fail come before the removal.
        let revived = self.revive(env, &before)?;
        self.active.close();
        SealedSegment::remove(env.disk, self.dir.path(), self.active.base_offset)?;
        self.dir.names_changed();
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
        load_indexes(env, self.dir.path(), &mut active)?;
        for (kind, index) in [(FileKind::Index, IndexKind::Offsets), (FileKind::TimeIndex, IndexKind::Times)]
        {
            if let Some(file) = open_index(env.disk, self.dir.path(), sealed.base_offset, kind, index)? {
                unless_full(file.unseal())?;
            }
        }
        Ok(active)
    }

    fn cut_active(&mut self, env: &mut Env<'_>, to: Offset) -> Result<(), DiskError> {
        if self.active.is_absent() {
            return Ok(());
        }
        let file = self.active.file(env.disk, self.dir.path())?;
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
        self.active.cut(&*file, at.position, at.offset)?;
        cut_index_files(env, self.dir.path(), &self.active)
    }
}

/// Fills a segment's in-memory indexes from its index files. Without the files, reads walk through the
/// segment.
pub(crate) fn load_indexes(env: &Env<'_>, dir: &str, active: &mut ActiveSegment) -> Result<(), DiskError> {
    let load = |kind, index| load_index(env.disk, dir, active.base_offset, kind, index);
    let index = load(FileKind::Index, IndexKind::Offsets)?;
    let times = load(FileKind::TimeIndex, IndexKind::Times)?;
    let loaded = (index.last_key(), times.last_key());
    active.set_indexes(index, times);
    if loaded == (active.index.last_key(), active.times.last_key()) {
        Ok(())
    } else {
        cut_index_files(env, dir, active)
    }
}

/// Removes the entries of batches that are gone. Once the segment has grown again, the next start would take them for good ones.
fn cut_index_files(env: &Env<'_>, dir: &str, active: &ActiveSegment) -> Result<(), DiskError> {
    for (kind, index, entries) in [
        (FileKind::Index, IndexKind::Offsets, &active.index),
        (FileKind::TimeIndex, IndexKind::Times, &active.times),
    ] {
        let file = open_index(env.disk, dir, active.base_offset, kind, index);
        only_failure(file.and_then(|file| file.map_or(Ok(()), |file| file.cut_to(entries))))?;
    }
    Ok(())
}

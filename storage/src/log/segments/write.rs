//! Writes batches to the active segment, and begins the next segment.

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::numbers::saturate;

use super::Segments;
use crate::fs::{Disk, DiskError, DiskFile, only_failure};
use crate::log::{AppendFailure, Env};
use crate::segment::{ActiveSegment, IndexUpdate, Room, SealedSegment, bytes_of};

impl Segments {
    /// True if no batch can be appended before a roll.
    pub(in crate::log) fn must_roll(&self) -> bool {
        self.must_roll
    }

    /// Allocates blocks for stamped batches that come in two pieces, and writes them. `marker_bytes` stay allocated behind them.
    pub(in crate::log) fn append(
        &mut self,
        env: &Env<'_>,
        (pieces, headers): ([&[u8]; 2], &[BatchHeader]),
        (segment_bytes, marker_bytes): (u64, Option<u64>),
    ) -> Result<(), AppendFailure> {
        let needed_bytes = bytes_of(pieces);
        let file_end = self.active.size + needed_bytes;
        let failed = |error, uncut| AppendFailure::Disk { error, needed_bytes, file_end, uncut };
        let file = self.active_file(env.disk).map_err(|error| failed(error, false))?;
        if self.active.is_torn() {
            self.active.give_back(&*file).map_err(|error| failed(error, false))?;
        }
        let room = Room { now: env.now, extra_max: env.extra_max, segment_bytes };
        let held = self.held;
        if let Some(marker_bytes) = marker_bytes {
            let reserved = self.reserve_with_markers(env.disk, (needed_bytes, marker_bytes), room);
            reserved.map_err(|error| failed(error, false))?;
        }
        self.active.reserve(&*file, needed_bytes, &room).map_err(|error| failed(error, false))?;
        if let Err(failure) = self.active.write(&*file, pieces) {
            self.held = held;
            let error = self.hold_room_again(env.disk).err().unwrap_or(failure.error);
            return Err(failed(error, failure.uncut));
        }
        self.advance(headers, segment_bytes, env.wall_ms);
        Ok(())
    }

    /// Takes the result of a write that another thread has made at the end of the active segment.
    pub(in crate::log) fn end_write(
        &mut self,
        file: &dyn DiskFile,
        (headers, result): (&[BatchHeader], Result<(), DiskError>),
        (segment_bytes, wall_ms): (u64, u64),
    ) -> Result<(), AppendFailure> {
        if let Err(error) = result {
            let needed_bytes = headers.iter().map(|header| saturate::<u64>(header.size_bytes)).sum();
            let failure = self.active.cut_failed_write(file, error);
            let file_end = self.active.size + needed_bytes;
            return Err(AppendFailure::Disk {
                error: failure.error,
                needed_bytes,
                file_end,
                uncut: failure.uncut,
            });
        }
        self.advance(headers, segment_bytes, wall_ms);
        Ok(())
    }

    /// Counts batches that were written at the end of the active segment.
    fn advance(&mut self, headers: &[BatchHeader], segment_bytes: u64, wall_ms: u64) {
        self.holes.stop_at_end_of(&self.active);
        headers.iter().for_each(|header| self.active.advance(header, segment_bytes, wall_ms));
    }

    /// Seals the active segment and starts a new one. Returns false if the active segment had no file, so that nothing was
    /// sealed. On an error the active segment stays in use.
    pub(in crate::log) fn roll(
        &mut self,
        env: &mut Env<'_>,
        segment_bytes: u64,
        frees_unused_blocks: bool,
    ) -> Result<bool, DiskError> {
        let mut next = self.next_segment(env, segment_bytes)?;
        if let Err(error) = self.pass_room_on(env.disk, &mut next) {
            drop(next);
            let _ = SealedSegment::remove(env.disk, self.dir.path(), self.end());
            return Err(error);
        }
        // Without a file, the sealed segments and the holes already cover the offsets before the next segment.
        let seals = !self.active.is_absent();
        if seals {
            match self.active.seal(env.disk, self.dir.path(), frees_unused_blocks) {
                Ok(sealed) => self.sealed.push_back(sealed),
                Err(error) => {
                    drop(next);
                    let _ = SealedSegment::remove(env.disk, self.dir.path(), self.end());
                    return Err(error);
                }
            }
            if let Some(pool) = env.pool.as_deref_mut().filter(|pool| !pool.taken.is_empty()) {
                pool.replaced.extend(self.active_file(env.disk).ok());
            }
            self.sum_up();
            self.hints.clear();
        }
        (self.active, self.must_roll) = (next, false);
        self.dir.ends_changed();
        Ok(seals)
    }

    /// Returns the next segment: one created in advance, else a new one. If the disk is full, spare files of
    /// the physical reserve become the segment.
    fn next_segment(&self, env: &mut Env<'_>, bytes: u64) -> Result<ActiveSegment, DiskError> {
        if let Some(pool) = env.pool.as_deref_mut()
            && let Some(at) = pool.ready.iter().position(|segment| segment.bytes == bytes)
        {
            let segment = pool.ready.remove(at);
            match segment.take(env.disk, self.dir.path(), self.end(), env.wall_ms) {
                Ok(next) => {
                    pool.taken.push(segment);
                    return Ok(next);
                }
                Err(error) => only_failure(Err(error))?,
            }
        }
        let made = ActiveSegment::create(env.disk, self.dir.path(), self.end(), env.wall_ms);
        let Err(DiskError::OutOfSpace { .. }) = made else { return made };
        let Some(spares) = env.spares.as_deref_mut() else { return made };
        match ActiveSegment::from_spares(env.disk, spares, self.dir.path(), self.end(), env.wall_ms)? {
            Some(segment) => Ok(segment),
            None => made,
        }
    }

    /// True if the next append would wait for a read, because the page cache lacks a block.
    pub(crate) fn is_cold(&self, disk: &dyn Disk, rolls: bool) -> bool {
        self.active.any_block(disk, self.dir.path(), rolls, |file, at| !file.is_cached(at))
    }

    /// Reads the blocks that the next append needs.
    pub(crate) fn warm(&self, disk: &dyn Disk, rolls: bool) {
        self.active.any_block(disk, self.dir.path(), rolls, |file, at| file.read_at(&mut [0], at).is_err());
    }

    /// Writes the new entries of the active segment's indexes.
    pub(in crate::log) fn persist_index(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.active.persist_index(disk, self.dir.path())
    }

    /// As [`Self::persist_index`], for a job.
    pub(in crate::log) fn begin_index_update(&mut self) -> IndexUpdate {
        self.active.begin_index_update(self.dir.path())
    }

    pub(in crate::log) fn end_index_update(&mut self) {
        self.active.end_index_update();
    }
}

//! Filling holes with records from another copy.
//!
//! All copies of a log hold the same bytes, batch for batch. So a bad spot within a file is overwritten in
//! place, which needs no space. A missing file is created again, in pieces as large as segments are:
//!
//! ```text
//!   [ file ][           missing           ][ file ]
//!   [ file ][ growing |     missing       ][ file ]     readable up to the bar
//!   [ file ][ file          ][ growing | ][ file ]
//! ```
//!
//! Each piece is synced before the next one. So a crash leaves a smaller hole, but never unchecked bytes.
//! The old bytes are kept [`Aside`] first.

use std::sync::Arc;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::{LeaderEpoch, Offset};

use super::{AppendError, AppendFailure, Appended, Aside, Copied, Env, Hole, PartitionLog};
use crate::fs::{DiskError, DiskFile, OpenMode};
use crate::segment::{ActiveSegment, Expect, FileKind, Room, SealedSegment, path_of};

impl PartitionLog {
    /// True if the hole at `offset` lies within an existing file. Filling it then needs no space.
    pub(crate) fn is_hole_in_file(&self, offset: Offset) -> bool {
        self.holes.covering(offset).is_some() && !self.segment_at(offset).is_some_and(|(_, s)| s.missing)
    }

    /// Notes that no copy has the records from `from`, where a hole begins, up to `to`. With `lost` false, a
    /// copy has them after all.
    ///
    /// Returns false if the hole continues behind `to` within a file. The end of such a hole must be filled
    /// first, because only the lengths of its batches tell where they belong.
    pub(crate) fn set_lost(&mut self, from: Offset, to: Offset, lost: bool) -> bool {
        let begins = |hole: &Hole| hole.from.max(self.log_start) == from;
        let Some(hole) = self.holes.covering(from).filter(begins) else { return true };
        if to < hole.to {
            let Some((at, segment)) = self.segment_at(from).filter(|(_, segment)| segment.missing) else {
                return false;
            };
            self.sealed[at].end_offset = to;
            self.sealed.insert(at + 1, SealedSegment { base_offset: to, ..segment });
            self.holes.split(hole.from, to);
        }
        self.holes.set_lost(hole.from, lost);
        true
    }

    /// Skips the offsets up to `to`, which no copy has. The log continues there.
    pub(crate) fn skip(&mut self, env: &mut Env<'_>, to: Offset) -> Result<(), DiskError> {
        if self.active.size > 0 || self.must_roll {
            self.roll(env)?;
        }
        let from = self.log_end();
        if to <= from {
            return Ok(());
        }
        self.rebase_active(env, from, to)?;
        self.sealed.push_back(SealedSegment::missing(from, to, env.wall_ms));
        self.holes.put(Hole::new(from, to, None));
        self.holes.set_lost(from, true);
        self.changed = true;
        Ok(())
    }

    /// Writes verified batches of another copy to the beginning of the hole that they belong to. If they
    /// reach to the end of the hole, they may also go there. The batches are durable when this returns.
    /// Batches behind the hole are ignored.
    ///
    /// # Errors
    /// `NotContiguous` if no hole begins there, or if the batches do not fit into it. `StaleEpoch` if another
    /// leader wrote these offsets: the other copy has a different history.
    pub(crate) fn mend(
        &mut self,
        env: &mut Env<'_>,
        aside: &mut Aside,
        copied: &Copied,
        headers: &[BatchHeader],
    ) -> Result<Appended, AppendFailure> {
        let log_end = self.log_end();
        let misplaced = |found| AppendFailure::from(AppendError::NotContiguous { found, log_end });
        let first = headers.first().ok_or_else(|| misplaced(log_end))?.base_offset;
        let from = first.max(self.log_start);
        let mut hole = self.holes.covering(from).ok_or_else(|| misplaced(first))?;
        let (mut next, mut length, mut count) = (first, 0usize, 0usize);
        for header in headers.iter().take_while(|header| header.base_offset < hole.to) {
            if header.base_offset != next || header.end_offset() > hole.to {
                return Err(misplaced(header.base_offset));
            }
            let (given, known) =
                (header.leader_epoch.unwrap_or_default(), self.epochs.at(header.base_offset));
            // The start of an epoch may have been known only from the missing records.
            let behind = self.epochs.at(hole.to).filter(|_| hole.to < log_end);
            let fits = match (known, behind) {
                (Some(known), _) if known == given => true,
                (Some(known), behind) => known < given && behind.is_some_and(|behind| given <= behind),
                (None, behind) => behind.is_none_or(|behind| given <= behind),
            };
            if !fits {
                let current = known.or(behind).unwrap_or_default();
                return Err(AppendError::StaleEpoch { given, current }.into());
            }
            next = header.end_offset();
            length += header.size_bytes;
            count += 1;
        }
        if hole.from < from && from == self.log_start && self.is_hole_in_file(from) {
            self.leave_file(env, hole).map_err(|error| failed(error, 0))?;
            hole.from = from;
        }
        let at_end = hole.from.max(self.log_start) != from;
        if at_end && (next != hole.to || !self.is_hole_in_file(from)) {
            return Err(misplaced(first));
        }
        let (bytes, headers) = (&copied.batches[..length], &headers[..count]);
        let needed_bytes = u64::try_from(length).expect("usize is at most 64 bits");
        let written = match self.segment_at(from) {
            Some((at, segment)) if segment.missing => {
                self.grow(env, aside, at, (bytes, copied.time_by(segment.last_append_ms)), headers)
            }
            Some(_) | None => self.overwrite(env, aside, hole, bytes, (from, next)),
        };
        if matches!(written, Ok(Some(_))) {
            for header in headers {
                let epoch = header.leader_epoch.unwrap_or_default();
                self.changed |= self.epochs.found(epoch, header.base_offset);
            }
        }
        match written {
            Ok(Some(place)) if at_end => self.holes.shorten(hole.from, place),
            Ok(Some(_)) => self.holes.fill(hole.from, next),
            Ok(None) => return Err(misplaced(first)),
            Err(error) => return Err(failed(error, needed_bytes)),
        }
        self.hints.clear();
        self.sum_up();
        Ok(Appended { base_offset: first, end_offset: next, log_end, duplicate: false })
    }

    /// Gives the records behind the log start a file of their own.
    ///
    /// The log start has moved into the bad bytes of a file. The batches before it are trimmed and no longer
    /// worth fetching, but only their lengths would tell where the records behind them belong in the old
    /// file.
    fn leave_file(&mut self, env: &mut Env<'_>, hole: Hole) -> Result<(), DiskError> {
        if self.segment_at(self.log_start).is_none() {
            self.roll(env)?;
        }
        if let Some((at, segment)) = self.segment_at(self.log_start) {
            let lacking = SealedSegment::missing(self.log_start, hole.to, segment.last_append_ms);
            self.sealed.insert(at, lacking);
            self.holes.fill(hole.from, self.log_start);
        }
        Ok(())
    }

    fn segment_at(&self, offset: Offset) -> Option<(usize, SealedSegment)> {
        let at = self.sealed.partition_point(|s| s.end_offset <= offset);
        Some((at, *self.sealed.get(at)?))
    }

    /// Overwrites the bad bytes of a file. Returns the place, or `None` if the batches do not have the length
    /// of the old bytes.
    fn overwrite(
        &mut self,
        env: &mut Env<'_>,
        aside: &mut Aside,
        hole: Hole,
        bytes: &[u8],
        (from, next): (Offset, Offset),
    ) -> Result<Option<Expect>, DiskError> {
        let Some(place) = self.place_of(env, hole.from)? else { return Ok(None) };
        let (file, size): (Arc<dyn DiskFile>, u64) = match self.segment_at(from) {
            Some((_, segment)) => {
                let path = path_of(&self.dir, segment.base_offset, FileKind::Log);
                (Arc::from(env.disk.open(&path, OpenMode::Write)?), segment.size_bytes)
            }
            None => (self.active.file(env.disk, &self.dir)?, self.active.size),
        };
        let length = u64::try_from(bytes.len()).expect("usize is at most 64 bits");
        let room_end = hole.resume.unwrap_or(size);
        let (at, fits) = if hole.from == from {
            let end = place.position + length;
            (Some(place.position), if next == hole.to { end == room_end } else { end < room_end })
        } else {
            let at = room_end.checked_sub(length);
            (at, at.is_some_and(|at| at > place.position))
        };
        let Some(position) = at.filter(|_| fits) else { return Ok(None) };
        let base = self.segment_at(from).map_or(self.active.base_offset, |(_, segment)| segment.base_offset);
        aside.copy(env.disk, (self.id, base), &*file, (position, bytes.len()))?;
        file.allocate(position, length)?;
        file.write_over(bytes, position)?;
        file.sync_data()?;
        Ok(Some(Expect { position, offset: from, epoch: LeaderEpoch(0) }))
    }

    /// Appends to the new file that replaces a missing one. `at` is the index of the missing segment in
    /// `sealed`.
    fn grow(
        &mut self,
        env: &mut Env<'_>,
        aside: &mut Aside,
        mut at: usize,
        (bytes, appended_ms): (&[u8], u64),
        headers: &[BatchHeader],
    ) -> Result<Option<Expect>, DiskError> {
        let first = headers[0].base_offset;
        let lacking = self.sealed[at];
        let segment_bytes = self.settings.effective_segment_bytes(env.capacity_bytes);
        let mut growing = self.growing.take().filter(|growing| growing.end_offset == first);
        if let Some(mut older) =
            growing.take_if(|file| file.size > 0 && self.is_later_window(file.last_append_ms, appended_ms))
        {
            self.sealed[at - 1] = older.seal(env.disk, &self.dir, true)?;
        }
        let mut growing = match growing {
            Some(growing) => growing,
            None => {
                aside.take(env.disk, (self.id, first), &self.dir)?;
                let made = ActiveSegment::create(env.disk, &self.dir, first, lacking.last_append_ms)?;
                self.names_changed();
                self.sealed.insert(at, as_sealed(&made));
                at += 1;
                made
            }
        };
        let written = extend(env, &self.dir, &mut growing, bytes, segment_bytes);
        if written.is_ok() {
            for header in headers {
                growing.advance(header, segment_bytes, appended_ms);
            }
        }
        let base = growing.base_offset;
        self.sealed[at - 1] = as_sealed(&growing);
        self.sealed[at].base_offset = growing.end_offset.max(lacking.base_offset);
        env.handles.close(self.id, base);
        let whole = growing.end_offset == lacking.end_offset;
        if written.is_ok() && (whole || growing.size >= segment_bytes) {
            self.sealed[at - 1] = growing.seal(env.disk, &self.dir, true)?;
            if whole {
                self.sealed.remove(at);
            }
            self.sync_dir(env)?;
        } else {
            self.growing = Some(growing);
        }
        written.map(|()| Some(Expect { position: 0, offset: first, epoch: LeaderEpoch(0) }))
    }
}

fn extend(
    env: &Env<'_>,
    dir: &str,
    growing: &mut ActiveSegment,
    bytes: &[u8],
    segment_bytes: u64,
) -> Result<(), DiskError> {
    let file = growing.file(env.disk, dir)?;
    if growing.is_torn() {
        growing.give_back(&*file)?;
    }
    let length = u64::try_from(bytes.len()).expect("usize is at most 64 bits");
    growing.reserve(&*file, length, &Room { now: env.now, extra_max: 0, segment_bytes })?;
    growing.write(&*file, [bytes, &[]]).map_err(|failure| failure.error)?;
    file.sync_data()
}

fn as_sealed(growing: &ActiveSegment) -> SealedSegment {
    SealedSegment {
        base_offset: growing.base_offset,
        end_offset: growing.end_offset,
        size_bytes: growing.size,
        max_timestamp_ms: growing.max_timestamp_ms,
        last_append_ms: growing.last_append_ms,
        unused_bytes: 0,
        missing: false,
    }
}

fn failed(error: DiskError, needed_bytes: u64) -> AppendFailure {
    AppendFailure::Disk { error, needed_bytes, file_end: needed_bytes, uncut: false }
}

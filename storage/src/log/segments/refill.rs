//! Filling holes with records from another copy.
//!
//! All copies of a log hold the same bytes, unless they are [cleaned](super::replace). So a bad spot within a file is
//! overwritten in place, which needs no space. A missing file is created again, in pieces as large as segments are:
//!
//! ```text
//!   [ file ][           missing           ][ file ]
//!   [ file ][ growing |     missing       ][ file ]     readable up to the bar
//!   [ file ][ file          ][ growing | ][ file ]
//! ```
//!
//! Each piece is synced before the next one. So a crash leaves a smaller hole, but never unchecked bytes.
//! The old bytes are kept [`DamagedFiles`] first.

use std::sync::Arc;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::{LeaderEpoch, Offset};

use super::Segments;
use super::read::Reader;
use super::shorten::Start;
use crate::fs::{DiskError, DiskFile, OpenMode};
use crate::log::times::is_later_window;
use crate::log::{Copied, DamagedFiles, Env, Hole, LogSettings};
use crate::segment::{ActiveSegment, Expect, FileKind, Room, SealedSegment, path_of};

/// Notes that no copy has the records from `from`, where a hole begins, up to `to`. With `lost` false, a
/// copy has them after all.
///
/// Returns false if the hole continues behind `to` within a file. The end of such a hole must be filled
/// first, because only the lengths of its batches tell where they belong.
pub(in crate::log) fn set_lost(
    segments: &mut Segments,
    log_start: Offset,
    (from, to): (Offset, Offset),
    lost: bool,
) -> bool {
    let begins = |hole: &Hole| hole.from.max(log_start) == from;
    let Some(hole) = segments.holes.covering(from).filter(begins) else { return true };
    if to < hole.to {
        let Some((at, segment)) = segments.segment_at(from).filter(|(_, segment)| segment.missing) else {
            return false;
        };
        segments.sealed[at].end_offset = to;
        segments.sealed.insert(at + 1, SealedSegment { base_offset: to, ..segment });
        segments.holes.split(hole.from, to);
    }
    segments.holes.set_lost(hole.from, lost);
    true
}

/// Lets an empty active segment begin at `to`. The offsets before that count as lost.
pub(in crate::log) fn skip(
    segments: &mut Segments,
    env: &mut Env<'_>,
    to: Offset,
    start: Start,
) -> Result<(), DiskError> {
    let from = segments.end();
    segments.rebase_active(env, to, start)?;
    segments.sealed.push_back(SealedSegment::missing(from, to, env.wall_ms));
    segments.holes.put(Hole::new(from, to, None));
    segments.holes.set_lost(from, true);
    Ok(())
}

/// Batches that belong into a hole.
pub(in crate::log) struct Refill<'a> {
    pub(in crate::log) copied: &'a Copied,
    /// Headers of the first batches of `copied`, as far as they lie in the hole.
    pub(in crate::log) headers: &'a [BatchHeader],
    pub(in crate::log) hole: Hole,
    pub(in crate::log) log_start: Offset,
    pub(in crate::log) settings: &'a LogSettings,
}

impl Refill<'_> {
    pub(in crate::log) fn bytes(&self) -> &[u8] {
        &self.copied.batches[..self.headers.iter().map(|header| header.size_bytes).sum()]
    }

    /// Writes and syncs the batches. Returns false if they fit neither at the beginning of the hole nor at its end.
    pub(in crate::log) fn write(
        &self,
        segments: &mut Segments,
        env: &mut Env<'_>,
        old_bytes: &mut DamagedFiles,
    ) -> Result<bool, DiskError> {
        let Self { headers, hole, log_start, .. } = *self;
        let (Some(first), Some(last)) = (headers.first(), headers.last()) else { return Ok(false) };
        let (from, next) = (first.base_offset.max(log_start), last.end_offset());
        let at_end = hole.from.max(log_start) != from;
        if at_end && (next != hole.to || !segments.is_hole_in_file(from)) {
            return Ok(false);
        }
        let place = match segments.segment_at(from) {
            Some((at, segment)) if segment.missing => {
                let batches = (self.bytes(), self.copied.time_by(segment.last_append_ms));
                grow(segments, env, old_bytes, (self.settings, at), batches, headers)?
            }
            Some(_) | None => {
                overwrite(segments, env, old_bytes, hole, self.bytes(), (log_start, from, next))?
            }
        };
        match place {
            Some(place) if at_end => segments.holes.shorten(hole.from, place),
            Some(_) => segments.holes.fill(hole.from, next),
            None => return Ok(false),
        }
        segments.hints.clear();
        segments.sum_up();
        Ok(true)
    }
}

/// Overwrites the bad bytes of a file. Returns the place, or `None` if the batches do not have the length
/// of the old bytes.
fn overwrite(
    segments: &mut Segments,
    env: &mut Env<'_>,
    old_bytes: &mut DamagedFiles,
    hole: Hole,
    bytes: &[u8],
    (log_start, from, next): (Offset, Offset, Offset),
) -> Result<Option<Expect>, DiskError> {
    let Some(place) = Reader::new(segments, log_start).place_of(env, hole.from)? else { return Ok(None) };
    let (file, size): (Arc<dyn DiskFile>, u64) = match segments.segment_at(from) {
        Some((_, segment)) => {
            let path = path_of(segments.dir.path(), segment.base_offset, FileKind::Log);
            (Arc::from(env.disk.open(&path, OpenMode::Write)?), segment.size_bytes)
        }
        None => (segments.active.file(env.disk, segments.dir.path())?, segments.active.size),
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
    let base =
        segments.segment_at(from).map_or(segments.active.base_offset, |(_, segment)| segment.base_offset);
    old_bytes.copy(env.disk, (segments.id, base), &*file, (position, bytes.len()))?;
    file.allocate(position, length)?;
    file.write_over(bytes, position)?;
    file.sync_data()?;
    Ok(Some(Expect { position, offset: from, epoch: LeaderEpoch(0) }))
}

/// Appends to the new file that replaces a missing one. `at` is the index of the missing segment in
/// `sealed`.
fn grow(
    segments: &mut Segments,
    env: &mut Env<'_>,
    old_bytes: &mut DamagedFiles,
    (settings, mut at): (&LogSettings, usize),
    (bytes, appended_ms): (&[u8], u64),
    headers: &[BatchHeader],
) -> Result<Option<Expect>, DiskError> {
    let first = headers[0].base_offset;
    let lacking = segments.sealed[at];
    let segment_bytes = settings.effective_segment_bytes(env.capacity_bytes);
    let mut growing = segments.growing.take().filter(|growing| growing.end_offset == first);
    if let Some(mut older) = growing.take_if(|file| {
        file.size > 0 && is_later_window(settings, segments.id, file.last_append_ms, appended_ms)
    }) {
        segments.sealed[at - 1] = older.seal(env.disk, segments.dir.path(), true)?;
    }
    let mut growing = match growing {
        Some(growing) => growing,
        None => {
            old_bytes.take(env.disk, (segments.id, first), segments.dir.path())?;
            let made = ActiveSegment::create(env.disk, segments.dir.path(), first, lacking.last_append_ms)?;
            segments.dir.names_changed();
            segments.sealed.insert(at, as_sealed(&made));
            at += 1;
            made
        }
    };
    let written = extend(env, segments.dir.path(), &mut growing, bytes, segment_bytes);
    if written.is_ok() {
        segments.holes.stop_at_end_of(&growing);
        for header in headers {
            growing.advance(header, segment_bytes, appended_ms);
        }
    }
    let base = growing.base_offset;
    segments.sealed[at - 1] = as_sealed(&growing);
    segments.sealed[at].base_offset = growing.end_offset.max(lacking.base_offset);
    env.handles.close(segments.id, base);
    let whole = growing.end_offset == lacking.end_offset;
    if written.is_ok() && (whole || growing.size >= segment_bytes) {
        segments.sealed[at - 1] = growing.seal(env.disk, segments.dir.path(), true)?;
        if whole {
            segments.sealed.remove(at);
        }
        segments.dir.sync(env.disk)?;
    } else {
        segments.growing = Some(growing);
    }
    written.map(|()| Some(Expect { position: 0, offset: first, epoch: LeaderEpoch(0) }))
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

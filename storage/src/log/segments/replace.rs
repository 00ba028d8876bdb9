//! Exchanges sealed segments in the middle of a log. Cleaning does that, and so do some repairs.

use plimsoll_proto::ids::Offset;
use plimsoll_proto::numbers::saturate;

use super::Segments;
use super::read::Reader;
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::log::cleaning::swap::{INDEXES, PendingSwap, Swap, unseal};
use crate::log::{DamagedFiles, Env, Hole};
use crate::segment::{IndexFile, SealedSegment, create_or_empty, if_readable, load_index, path_of};

/// Name of the file with the batches behind a hole, until it is complete.
pub(crate) const REST_NAME: &str = "rest.tmp";
const CHUNK_BYTES: usize = 1 << 20;
/// Most bytes of one hole that are kept for the operator.
const KEPT_BYTES_MAX: usize = 16 << 20;

impl Segments {
    /// Puts new segments in the place of the neighbours `old`, which have the same offsets. Their files have their names.
    pub(in crate::log) fn replace(
        &mut self,
        env: &mut Env<'_>,
        old: &[SealedSegment],
        new: impl IntoIterator<Item = SealedSegment>,
    ) {
        let at = self.sealed.partition_point(|segment| segment.end_offset < old[0].end_offset);
        let mut behind = self.sealed.split_off(at + old.len());
        self.sealed.drain(at..).for_each(|segment| env.handles.close(self.id, segment.base_offset));
        self.sealed.extend(new);
        assert_eq!(
            self.sealed.back().map(|s| s.end_offset),
            old.last().map(|s| s.end_offset),
            "the offsets stay"
        );
        self.sealed.append(&mut behind);
        self.hints.clear();
        self.dir.names_changed();
        self.sum_up();
    }
}

/// Turns a hole within a sealed file into a missing file. The batches behind it get a file of their own, which needs room. Returns
/// the work that is left, or `None` if the place of the hole can't be found.
///
/// ```text
///   [ good | bad | good ]   ->   [ good ][ missing ][ good ]
/// ```
pub(in crate::log) fn isolate(
    segments: &mut Segments,
    env: &mut Env<'_>,
    old_bytes: &mut DamagedFiles,
    log_start: Offset,
    hole: Hole,
) -> Result<Option<PendingSwap>, DiskError> {
    let place = Reader::new(segments, log_start).place_of(env, hole.from)?;
    let old =
        segments.segment_at(hole.from).filter(|(_, old)| hole.resume.is_some() || hole.to >= old.end_offset);
    let Some((place, (_, old))) = place.zip(old) else { return Ok(None) };
    let (disk, dir, base) = (env.disk, segments.dir().to_owned(), old.base_offset);
    let file = disk.open(&segments.path(base), OpenMode::Read)?;
    let resume = hole.resume.unwrap_or(old.size_bytes);
    let bad_bytes = saturate::<usize>(resume - place.position).min(KEPT_BYTES_MAX);
    old_bytes.copy(disk, (segments.id, base), &*file, (place.position, bad_bytes))?;
    unseal(disk, &dir, base)?;
    let whole = SealedSegment { unused_bytes: 0, ..old };
    let head = SealedSegment { end_offset: hole.from, size_bytes: place.position, ..whole };
    let head = (place.position > segments.cut_of(base).position).then_some(head);
    let rest = SealedSegment { base_offset: hole.to, size_bytes: old.size_bytes - resume, ..whole };
    let rest = (hole.to < old.end_offset).then_some(rest);
    if let Some(rest) = &rest {
        let copy = format!("{dir}/{REST_NAME}");
        copy_to(disk, (&*file, resume, rest.size_bytes), &copy)
            .and_then(|()| disk.rename(&copy, &segments.path(rest.base_offset)))
            .inspect_err(|_| drop(disk.remove_file(&copy)))?;
    }
    segments.cuts.note();
    let missing = SealedSegment::missing(hole.from, hole.to, old.last_append_ms);
    segments.replace(env, &[old], head.into_iter().chain([missing]).chain(rest));
    segments.holes.divide_file(hole, old.end_offset);
    // Indexes are only hints, and a device that has failed fails the swap, too.
    let _ = rest.map(|rest| copy_indexes(disk, &dir, (base, resume), &rest));
    let removed = if head.is_none() { vec![base] } else { Vec::new() };
    Ok(Some(PendingSwap::new(Swap { dir, shortened: head, removed, replaced: Vec::new() })))
}

/// Copies `bytes` from a position of a file into a new one, and syncs that.
fn copy_to(
    disk: &dyn Disk,
    (from, position, bytes): (&dyn DiskFile, u64, u64),
    path: &str,
) -> Result<(), DiskError> {
    let to = create_or_empty(disk, path)?;
    to.allocate(0, bytes)?;
    for at in (0..bytes).step_by(CHUNK_BYTES) {
        let mut chunk =
            vec![0; usize::try_from(bytes - at).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES))];
        from.read_at(&mut chunk, position + at)?;
        to.write_at(&chunk, at)?;
    }
    to.sync_data()
}

/// Gives `rest` the index entries that the segment at `base` had from `position` on.
fn copy_indexes(
    disk: &dyn Disk,
    dir: &str,
    (base, position): (Offset, u64),
    rest: &SealedSegment,
) -> Result<(), DiskError> {
    for ((kind, index), (from, by)) in
        INDEXES.into_iter().zip([(position, position), (rest.base_offset.get(), 0)])
    {
        let entries = if_readable(load_index(disk, dir, base, kind, index))?.unwrap_or_default();
        let file = create_or_empty(disk, &path_of(dir, rest.base_offset, kind))?;
        IndexFile::new(file, index, rest.base_offset).replace(&entries.tail(from, by), &rest.seal())?;
    }
    Ok(())
}

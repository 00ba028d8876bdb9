//! Traces of segments that a decision removed while no checkpoint had room to record it.
//!
//! A trace is the time index of such a segment, without content and with a length that no index has. Neither a crash nor a
//! lost file can produce it. The length also says where the removed records end, so a trace hides no loss behind them.

use plimsoll_proto::ids::Offset;

use super::{FileKind, parse_name, path_of};
use crate::fs::{DirEntry, Disk, DiskError, OpenMode};

/// Length of a trace that covers no offset.
const TRACE_BYTES: u64 = 65_537;
/// Every write to an index ends at a multiple of this, and so does every block. No trace does.
const BYTES_PER_OFFSET: u64 = 16;
/// Keeps the length far below the limits of filesystems. After a crash, further offsets would count as missing.
const OFFSETS_MAX: u64 = 1 << 36;

/// A time index whose segment is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trace {
    /// A decision removed all records below this offset.
    Below(Offset),
    /// An earlier version left it on purpose, and did not say where the removed records end.
    Marked,
    /// An earlier version left it on purpose, or a power loss emptied it.
    Empty,
}

impl Trace {
    fn of_length(base_offset: Offset, bytes: u64) -> Option<Self> {
        match bytes {
            0 => Some(Self::Empty),
            TRACE_BYTES => Some(Self::Marked),
            _ => {
                let more = bytes.checked_sub(TRACE_BYTES).filter(|n| n.is_multiple_of(BYTES_PER_OFFSET))?;
                base_offset.checked_add(more / BYTES_PER_OFFSET).map(Self::Below)
            }
        }
    }
}

/// Records that a decision removed all records below `to`. Takes the time index of the segment at `base_offset` for this, or
/// the last trace if the segment has none. Needs no blocks. Returns after fsync, so the segment may then be removed.
pub(crate) fn leave(disk: &dyn Disk, dir: &str, base_offset: Offset, to: Offset) -> Result<(), DiskError> {
    match mark(disk, dir, base_offset, to) {
        Err(DiskError::NotFound { .. }) => {
            let earlier = find(disk, dir, &disk.list(dir)?, base_offset)?;
            earlier.last().map_or(Ok(()), |(base, _)| mark(disk, dir, *base, to))
        }
        other => other,
    }
}

fn mark(disk: &dyn Disk, dir: &str, base_offset: Offset, to: Offset) -> Result<(), DiskError> {
    if to <= base_offset {
        return Ok(());
    }
    let file = disk.open(&path_of(dir, base_offset, FileKind::TimeIndex), OpenMode::Write)?;
    let bytes = TRACE_BYTES + to.distance_from(base_offset).min(OFFSETS_MAX) * BYTES_PER_OFFSET;
    // An empty file has no last block that the filesystem would have to copy.
    match file.set_len(0).and_then(|()| file.set_len(bytes)) {
        // The trim must go on, because it makes room. After a crash the segment would count as missing.
        Err(DiskError::OutOfSpace { .. }) => Ok(()),
        other => other.and_then(|()| file.sync_data()),
    }
}

/// Finds the traces below `to` among the `entries` of a directory, in the order of their offsets.
///
/// An empty time index is no trace while the other index exists. A crash can leave that while the segment is created.
pub(crate) fn find(
    disk: &dyn Disk,
    dir: &str,
    entries: &[DirEntry],
    to: Offset,
) -> Result<Vec<(Offset, Trace)>, DiskError> {
    let names = entries.iter().filter_map(|entry| parse_name(&entry.name)).filter(|(base, _)| *base < to);
    let (indexes, others): (Vec<_>, Vec<_>) = names.partition(|(_, kind)| *kind == FileKind::TimeIndex);
    let mut traces = Vec::new();
    for (base, kind) in indexes.into_iter().filter(|(base, _)| !others.contains(&(*base, FileKind::Log))) {
        match Trace::of_length(base, disk.open(&path_of(dir, base, kind), OpenMode::Read)?.len()?) {
            Some(Trace::Empty) if others.contains(&(base, FileKind::Index)) => {}
            trace => traces.extend(trace.map(|trace| (base, trace))),
        }
    }
    Ok(traces)
}

/// Returns the end of the records that the last of the `traces` declares removed. `first` is the first segment that is left.
pub(crate) fn end(traces: &[(Offset, Trace)], first: Offset, empty_counts: bool) -> Option<Offset> {
    traces.iter().rev().find_map(|(_, trace)| match *trace {
        Trace::Below(end) => Some(end.min(first)),
        Trace::Marked => Some(first),
        Trace::Empty => empty_counts.then_some(first),
    })
}

/// Removes the traces below `to`.
pub(crate) fn remove(disk: &dyn Disk, dir: &str, to: Offset) -> Result<(), DiskError> {
    remove_all(disk, dir, &find(disk, dir, &disk.list(dir)?, to)?)
}

/// Removes the traces before the one that reaches `to`, if there is such a trace.
pub(crate) fn keep_last(disk: &dyn Disk, dir: &str, to: Offset) -> Result<(), DiskError> {
    match find(disk, dir, &disk.list(dir)?, to)?.split_last() {
        Some(((_, last), earlier)) if *last == Trace::Below(to) => remove_all(disk, dir, earlier),
        _ => Ok(()),
    }
}

fn remove_all(disk: &dyn Disk, dir: &str, traces: &[(Offset, Trace)]) -> Result<(), DiskError> {
    traces.iter().try_for_each(|(base, _)| disk.remove_file(&path_of(dir, *base, FileKind::TimeIndex)))
}

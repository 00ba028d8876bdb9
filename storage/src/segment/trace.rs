//! Traces of segments that a decision removed while no checkpoint had room to record it.
//!
//! A trace is the time index of such a segment, without content and with a length that no index has. Neither a crash nor a
//! lost file can produce it.

use plimsoll_proto::ids::Offset;

use super::{FileKind, parse_name, path_of};
use crate::fs::{DirEntry, Disk, DiskError, OpenMode};

/// Every write to an index ends at a multiple of 16, and so does every block.
const TRACE_BYTES: u64 = 65_537;

/// A time index whose segment is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trace {
    /// This version left it on purpose.
    Marked,
    /// An earlier version left it on purpose, or a power loss emptied it.
    Empty,
}

/// Turns the time index of a segment into a trace. Needs no blocks.
pub(crate) fn leave(disk: &dyn Disk, dir: &str, base_offset: Offset) -> Result<(), DiskError> {
    let file = match disk.open(&path_of(dir, base_offset, FileKind::TimeIndex), OpenMode::Write) {
        Err(DiskError::NotFound { .. }) => return Ok(()),
        opened => opened?,
    };
    // An empty file has no last block that the filesystem would have to copy.
    file.set_len(0)?;
    match file.set_len(TRACE_BYTES) {
        // The trim must go on, because it makes room. After a crash the segment would count as missing.
        Err(DiskError::OutOfSpace { .. }) => Ok(()),
        other => other,
    }
}

/// Finds the traces below `to` among the `entries` of a directory.
///
/// A time index is no trace while another file of its segment exists. A crash can leave that while the segment is created.
pub(crate) fn find(
    disk: &dyn Disk,
    dir: &str,
    entries: &[DirEntry],
    to: Offset,
) -> Result<Vec<(Offset, Trace)>, DiskError> {
    let names = entries.iter().filter_map(|entry| parse_name(&entry.name)).filter(|(base, _)| *base < to);
    let (indexes, others): (Vec<_>, Vec<_>) = names.partition(|(_, kind)| *kind == FileKind::TimeIndex);
    let mut traces = Vec::new();
    for (base, kind) in indexes.into_iter().filter(|(base, _)| others.iter().all(|(other, _)| other != base))
    {
        match disk.open(&path_of(dir, base, kind), OpenMode::Read)?.len()? {
            TRACE_BYTES => traces.push((base, Trace::Marked)),
            0 => traces.push((base, Trace::Empty)),
            _ => {}
        }
    }
    Ok(traces)
}

/// Removes the traces below `to`.
pub(crate) fn remove(disk: &dyn Disk, dir: &str, to: Offset) -> Result<(), DiskError> {
    for (base, _) in find(disk, dir, &disk.list(dir)?, to)? {
        disk.remove_file(&path_of(dir, base, FileKind::TimeIndex))?;
    }
    Ok(())
}

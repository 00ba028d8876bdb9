//! Ranges of a log's files that the page cache should write soon, and files that it can forget.

use plimsoll_proto::ids::Offset;

use super::Segments;
use crate::segment::{BLOCK_BYTES, SealedSegment};

/// Largest number of remembered segments. The regular sync of sealed segments writes the others.
const TAILS_MAX: usize = 64;
/// Largest number of segments of one log that are forgotten at once, newest first.
const COLD_MAX: usize = 64;

/// A range of a segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileRange {
    pub(crate) path: String,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// Records that were given to the page cache, but not to the device.
#[derive(Clone, Debug, Default)]
pub(super) struct Unwritten {
    /// Base offset of a segment, and the position up to which its write-back has begun.
    begun: (Offset, u64),
    /// Segments that were sealed since: base offset, and the range.
    tails: Vec<(Offset, u64, u64)>,
}

impl Unwritten {
    /// Position in a segment of `size` bytes up to which its write-back has begun.
    fn begun_in(&self, base: Offset, size: u64) -> u64 {
        if self.begun.0 == base { self.begun.1.min(size) } else { 0 }
    }

    /// Remembers the end of a segment that was just sealed.
    pub(super) fn keep_tail(&mut self, base: Offset, size: u64) {
        let from = self.begun_in(base, size);
        if from < size && self.tails.len() < TAILS_MAX {
            self.tails.push((base, from, size));
        }
    }

    /// Adds the ranges whose write-back should begin now. They count as begun from then on. Leaves out the
    /// active segment if it has fewer than `least` new bytes.
    pub(super) fn take(&mut self, segments: &Segments, least: u64, into: &mut Vec<FileRange>) {
        let active = segments.active();
        // The last block will change with the next append.
        let end = active.size / BLOCK_BYTES * BLOCK_BYTES;
        let from = self.begun_in(active.base_offset, active.size);
        let mut ranges = std::mem::take(&mut self.tails);
        if end >= from + least.max(1) && !active.is_absent() {
            ranges.push((active.base_offset, from, end));
            self.begun = (active.base_offset, end);
        }
        into.extend(ranges.into_iter().map(|(base, from, to)| FileRange {
            path: segments.path(base),
            from,
            to,
        }));
    }
}

/// Adds the sealed segments up to `durable_end`, unless `is_hot` names them. Before a sync, the page cache may have the only
/// copy of records.
pub(super) fn cold(
    segments: &Segments,
    durable_end: Offset,
    is_hot: impl Fn(Offset) -> bool,
    into: &mut Vec<FileRange>,
) {
    let cold = |s: &&SealedSegment| s.end_offset <= durable_end && !s.missing && !is_hot(s.base_offset);
    let range =
        |s: &SealedSegment| FileRange { path: segments.path(s.base_offset), from: 0, to: s.size_bytes };
    into.extend(segments.sealed().iter().rev().take(COLD_MAX).filter(cold).map(range));
}

//! Ranges of a log's files that the page cache should write soon, and files that it can forget.

use plimsoll_proto::ids::Offset;

use super::PartitionLog;
use crate::segment::{BLOCK_BYTES, FileKind, SealedSegment, path_of};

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

impl PartitionLog {
    /// Position in the active segment up to which its write-back has begun.
    fn begun(&self) -> u64 {
        let (base, position) = self.unwritten.begun;
        if base == self.active.base_offset { position.min(self.active.size) } else { 0 }
    }

    /// Remembers the end of the active segment, which is about to be sealed.
    pub(super) fn keep_tail(&mut self) {
        let tail = (self.active.base_offset, self.begun(), self.active.size);
        if tail.1 < tail.2 && self.unwritten.tails.len() < TAILS_MAX {
            self.unwritten.tails.push(tail);
        }
    }

    /// Adds the ranges whose write-back should begin now. They count as begun from then on. Leaves out the
    /// active segment if it has fewer than `least` new bytes.
    pub(crate) fn take_unwritten(&mut self, least: u64, into: &mut Vec<FileRange>) {
        // The last block will change with the next append.
        let end = self.active.size / BLOCK_BYTES * BLOCK_BYTES;
        let from = self.begun();
        let mut ranges = std::mem::take(&mut self.unwritten.tails);
        if end >= from + least.max(1) && !self.active.is_absent() {
            ranges.push((self.active.base_offset, from, end));
            self.unwritten.begun = (self.active.base_offset, end);
        }
        let path = |base| path_of(&self.dir, base, FileKind::Log);
        into.extend(ranges.into_iter().map(|(base, from, to)| FileRange { path: path(base), from, to }));
    }

    /// Adds sealed segments that a sync has made durable, unless `is_hot` names them. Before a sync, the page
    /// cache may have the only copy of their records.
    pub(crate) fn cold(&self, is_hot: impl Fn(Offset) -> bool, into: &mut Vec<FileRange>) {
        if self.sync_failed.is_some() || self.is_distrusted() {
            return;
        }
        let cold = |segment: &&SealedSegment| {
            segment.end_offset <= self.durable_end && !segment.missing && !is_hot(segment.base_offset)
        };
        let range = |segment: &SealedSegment| FileRange {
            path: path_of(&self.dir, segment.base_offset, FileKind::Log),
            from: 0,
            to: segment.size_bytes,
        };
        into.extend(self.sealed.iter().rev().take(COLD_MAX).filter(cold).map(range));
    }
}

//! A segment whose first batches are deleted.
//!
//! ```text
//!   0                    position                    length
//!   +--------------------+---------------------------+
//!   | zeros, no blocks   | batches from `offset` on  |
//!   +--------------------+---------------------------+
//! ```
//!
//! The file keeps its name, its length and its indexes. Only the log's checkpoint tells where its batches begin.

use plimsoll_proto::ids::{LeaderEpoch, Offset};

use super::{BLOCK_BYTES, Expect};

/// The first batch that is left in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    /// Base offset of the segment.
    pub(crate) base: Offset,
    /// Base offset of the batch.
    pub(crate) offset: Offset,
    /// Position of the batch in the file.
    pub(crate) position: u64,
}

impl Cut {
    /// Returns the beginning of the segment at `base`, in a log with the cut `known`.
    pub(crate) fn of(base: Offset, known: Option<Self>) -> Self {
        known.filter(|cut| cut.base == base).unwrap_or(Self { base, offset: base, position: 0 })
    }

    /// The place at which a walk through the segment begins.
    pub(crate) fn begin(self) -> Expect {
        Expect { position: self.position, offset: self.offset, epoch: LeaderEpoch(0) }
    }

    /// Bytes of the whole blocks before the first batch.
    pub(crate) fn freed_bytes(self) -> u64 {
        self.position / BLOCK_BYTES * BLOCK_BYTES
    }
}

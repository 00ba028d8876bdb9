//! Segments: the files that a log is made of.
//!
//! ```text
//!   partitions/{topic_id}-{index}/
//!     checkpoint                   two slots, see log::slots
//!     {base_offset:020}.log        record batches and nothing else
//!     {base_offset:020}.index      sparse: offset -> position
//!     {base_offset:020}.timeindex  sparse: greatest timestamp so far -> offset
//! ```
//!
//! The indexes are hints: each entry is checked against the batch headers in the log, and a missing entry
//! costs time, never data. So no append ever fails because an index could not grow.

mod active;
mod cut;
mod handles;
mod index;
mod jobs;
mod name;
mod pooled;
mod sealed;
pub(crate) mod trace;
mod walk;

pub(crate) use active::{ActiveSegment, INDEX_ENTRIES, Room, create_or_empty};
pub(crate) use cut::Cut;
pub(crate) use handles::{ReadHandles, SegmentReader};
pub(crate) use index::{
    IndexContents, IndexFile, IndexKind, Seal, SparseIndex, if_readable, load_index, open_index,
};
pub(crate) use jobs::IndexUpdate;
pub(crate) use name::{FileKind, parse_name, path_of};
pub(crate) use pooled::{
    POOLED_MAX, PooledSegment, PooledSegments, recover as recover_pool, resume_all as resume_pool_renames,
};
pub(crate) use sealed::SealedSegment;
pub(crate) use walk::{
    Anchors, Expect, WalkEnd, WalkedBatch, check as check_header, find_next, verify_from, walk_headers,
};

/// Unit of allocation: the block size of the common filesystems.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// Rounds up to whole blocks.
pub(crate) fn whole_blocks(bytes: u64) -> u64 {
    bytes.div_ceil(BLOCK_BYTES).saturating_mul(BLOCK_BYTES)
}

/// Bytes of both pieces.
pub(crate) fn bytes_of(pieces: [&[u8]; 2]) -> u64 {
    pieces.iter().map(|piece| u64::try_from(piece.len()).expect("usize is at most 64 bits")).sum()
}

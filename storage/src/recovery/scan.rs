//! Finds the good batches of one segment.

use std::ops::ControlFlow;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::Offset;

use super::FIRST_EPOCH;
use crate::fs::{DiskError, DiskFile};
use crate::log::Hole;
use crate::segment::{
    Anchors, BLOCK_BYTES, Cut, Expect, SparseIndex, WalkEnd, find_next, verify_from, walk_headers,
    whole_blocks,
};

/// Unused preallocation up to this size is not worth freeing when a log is opened.
const SLACK_BYTES: u64 = 16 * BLOCK_BYTES;

/// The reason why a visited batch counts as good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// The batch lies below the trusted end. Only its header was read.
    Trusted,
    /// The whole batch was read, and its CRC is right.
    Verified,
}

/// Facts about a segment that are known before it is read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Known<'a> {
    pub(super) begin: Expect,
    pub(super) index: &'a SparseIndex,
    /// All records below this offset existed when the log was last written.
    pub(super) trusted_end: Offset,
    /// The bytes beyond the trusted end may be torn anywhere, not only at the end.
    pub(super) page_cache_lost: bool,
}

/// Result of scanning a segment.
#[derive(Clone, Debug)]
pub(super) struct Scanned {
    /// End of the last good batch. Bytes behind it are a torn tail, or damage if they lie before the trusted
    /// end.
    pub(super) end: Expect,
    /// Bad bytes with good batches behind them.
    pub(super) holes: Vec<Hole>,
}

/// Scans a segment and calls `visit` for its batches.
///
/// Up to the trusted end it reads only headers, from the nearest index entry on. From there to the end of the
/// file it verifies whole batches. Behind bad bytes it continues at the next good batch.
pub(super) fn scan_segment(
    file: &dyn DiskFile,
    known: &Known<'_>,
    visit: &mut dyn FnMut(&BatchHeader, Trust),
) -> Result<Scanned, DiskError> {
    let size = file.len()?;
    let begin = known.begin;
    let mut at = match known.trusted_end {
        trusted_end if trusted_end <= begin.offset => begin,
        trusted_end => {
            // An index entry for the trusted end itself is not used: no batch before it would prove the entry
            // right.
            let near = known
                .index
                .floor(trusted_end.get() - 1)
                .filter(|(_, at)| (begin.position..size).contains(at))
                .and_then(|(offset, position)| {
                    Some(Expect { position, offset: Offset::new(offset).ok()?, epoch: FIRST_EPOCH })
                });
            let reached = reach(file, near.unwrap_or(begin), size, trusted_end, visit)?;
            if reached.offset < trusted_end && near.is_some() {
                // The index may be wrong. The log itself decides.
                reach(file, begin, size, trusted_end, visit)?
            } else {
                reached
            }
        }
    };
    let anchors = Anchors { index: known.index, end_position: size, end_offset: None };
    let mut holes = Vec::new();
    loop {
        let walked = verify_from(file, at, size, |found| {
            visit(&found.header, Trust::Verified);
            ControlFlow::Continue(())
        })?;
        let end = match walked {
            WalkEnd::Good(end) => return Ok(Scanned { end, holes }),
            WalkEnd::Bad(end) => end,
        };
        // A killed process leaves a torn batch only at the very end. A power loss can leave bad bytes
        // anywhere beyond the last sync.
        let may_go_on = !known.page_cache_lost || end.offset < known.trusted_end;
        match may_go_on.then(|| find_next(file, end, &anchors)).transpose()?.flatten() {
            Some(next) => {
                holes.push(Hole::new(end.offset, next.offset, Some(next.position)));
                at = next;
            }
            None => return Ok(Scanned { end, holes }),
        }
    }
}

/// Walks up to `to`, or up to the first bad batch.
fn reach(
    file: &dyn DiskFile,
    start: Expect,
    size: u64,
    to: Offset,
    visit: &mut dyn FnMut(&BatchHeader, Trust),
) -> Result<Expect, DiskError> {
    let end = walk_headers(file, start, size, |found| {
        if found.header.end_offset() > to {
            return ControlFlow::Break(());
        }
        visit(&found.header, Trust::Trusted);
        ControlFlow::Continue(())
    })?;
    let (WalkEnd::Good(at) | WalkEnd::Bad(at)) = end;
    Ok(at)
}

/// True if the last bytes of a file are the beginning of the next batch. Such a write was interrupted and
/// never acknowledged. Any other bytes were a complete batch once.
pub(super) fn is_broken_off(file: &dyn DiskFile, end: Expect, size: u64) -> Result<bool, DiskError> {
    let mut head = [0; 12];
    let read = file.read_at(&mut head, end.position)?;
    let next = end.offset.get().to_be_bytes();
    let Some((length, _)) = head.get(8..).and_then(|rest| rest.split_first_chunk::<4>()) else {
        return Ok(false);
    };
    let begins = head.iter().zip(next).take(read).all(|(byte, expected)| *byte == expected);
    Ok(begins && (read < head.len() || end.position + 12 + u64::from(u32::from_be_bytes(*length)) > size))
}

/// Finds the batch that contains the offset `to` in a segment's file.
pub(super) fn position_of(
    file: &dyn DiskFile,
    begin: Expect,
    to: Offset,
    size: u64,
) -> Result<Expect, DiskError> {
    let end = walk_headers(file, begin, size, |found| {
        if found.header.end_offset() > to { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let (WalkEnd::Good(at) | WalkEnd::Bad(at)) = end;
    Ok(at)
}

/// Bytes that are allocated behind the first `size` bytes of a file. 0 if they are not worth freeing.
pub(super) fn unused_bytes(file: &dyn DiskFile, cut: Cut, size: u64) -> Result<u64, DiskError> {
    let unused = (file.allocated_bytes()? + cut.freed_bytes()).saturating_sub(whole_blocks(size));
    Ok(if unused > SLACK_BYTES { unused } else { 0 })
}

//! Finds the log of a store whose checkpoint is lost.
//!
//! Each record batch has a checksum, so a whole batch is recognised anywhere in the ring. But old batches lie
//! there, too. The log is the chain of batches that reaches the highest leader epoch, and there the highest
//! offset.

use bytes::Bytes;
use plimsoll_proto::batch::{self, Limits};
use plimsoll_proto::ids::{LeaderEpoch, Offset};

use super::open::visit_counted;
use super::record::{self, Entry};
use super::ring;
use super::store::wide;

/// The place where a log begins in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) position: u64,
    /// The chain before the frame at `position`.
    pub(super) chain: u32,
    pub(super) offset: Offset,
}

/// Returns the start of the log in the ring, or an earlier start. `None` if the ring holds no log.
pub(super) fn find_start(ring: &Bytes) -> Option<Start> {
    let starts = (0..ring.len()).step_by(8).filter_map(|position| start_at(ring, position));
    let mut reached: Vec<_> = starts.filter_map(|start| Some((reach(ring, start)?, start))).collect();
    reached.sort_by_key(|(reach, start)| (*reach, start.offset));
    let (furthest, last) = *reached.last()?;
    // A log starts at its newest committed snapshot. At most one snapshot behind it waits for its commit.
    let before = reached.iter().rev().nth(1).filter(|(reach, _)| *reach == furthest);
    Some(before.map_or(last, |(_, start)| *start))
}

/// A log starts with a snapshot, or with offset 0.
fn start_at(ring: &Bytes, position: usize) -> Option<Start> {
    let (batch, chain) = ring::batch_at(ring, position)?;
    let header = batch::verify(&batch, &Limits::REPLICA).ok()?;
    let starts = header.base_offset == Offset::ZERO
        || matches!(record::decode(&batch).ok()?.first(), Some(Entry::SnapshotBegins { .. }));
    starts.then(|| Start {
        position: wide(position),
        chain: ring::chain_before(chain, &batch),
        offset: header.base_offset,
    })
}

/// Leader epoch and end of the last batch that continues a start.
fn reach(ring: &Bytes, start: Start) -> Option<(Option<LeaderEpoch>, Offset)> {
    let mut last = None;
    visit_counted(ring, (start.position, start.chain), start.offset, |_, header, _| {
        last = Some((header.leader_epoch, header.end_offset()));
    });
    last
}

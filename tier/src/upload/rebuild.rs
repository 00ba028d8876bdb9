//! Finds the blocks of an object without its manifest. Pure.

use bytes::Bytes;
use plimsoll_proto::batch::{Limits, first_batch, verify};
use plimsoll_proto::v1::AbortedTransaction;
use prost::Message as _;

use super::BLOCK_BYTES;
use crate::manifest::{Block, TIME_UNKNOWN};
use crate::size;

/// Each aborted transaction of a trailer begins with this tag. A batch would need an offset above 2^59 for that.
const TRAILER_TAG: u8 = 0x0a;

/// The blocks with the batches that have these offsets. `None` if the object is damaged.
pub(super) fn blocks_of(object: &Bytes, offsets: &std::ops::Range<u64>) -> Option<Vec<Block>> {
    // A trailer is about the last `BLOCK_BYTES` before it at most. So the blocks grow from their ends.
    let mut blocks: Vec<Block> = Vec::new();
    for batch in batches_of(object)?.into_iter().rev().filter(|batch| batch.to > offsets.start) {
        match blocks.last_mut() {
            Some(block)
                if batch.trailer_bytes == 0 && batch.to == block.from && block.bytes < size(BLOCK_BYTES) =>
            {
                (block.from, block.position, block.bytes) =
                    (batch.from, batch.position, block.bytes + batch.bytes);
                block.max_timestamp_ms = block.max_timestamp_ms.max(batch.max_timestamp_ms);
            }
            _ => blocks.push(batch),
        }
    }
    let complete = |block: Block| {
        let bytes =
            object.get(usize::try_from(block.position).ok()?..usize::try_from(block.range().end).ok()?)?;
        Some(Block {
            from: block.from.max(offsets.start),
            to: block.to.min(offsets.end),
            crc: crc32c::crc32c(bytes),
            ..block
        })
    };
    blocks.into_iter().rev().filter(|block| block.from < offsets.end).map(complete).collect()
}

/// Each batch as a block of its own, without a checksum.
fn batches_of(object: &Bytes) -> Option<Vec<Block>> {
    let (mut rest, mut batches) = (&object[..], Vec::<Block>::new());
    while !rest.is_empty() {
        let position = size(object.len() - rest.len());
        let (batch, behind) = rest.split_at_checked(first_batch(rest).ok()?.size_bytes)?;
        let header = verify(batch, &Limits::REPLICA).ok()?;
        rest = behind;
        while let Some(aborted) = rest.strip_prefix(&[TRAILER_TAG]) {
            rest = aborted;
            AbortedTransaction::decode_length_delimited(&mut rest).ok()?;
        }
        let from = header.base_offset.get();
        // The checksum of a batch leaves its offset out.
        if batches.last().is_some_and(|last| last.to > from) {
            return None;
        }
        batches.push(Block {
            from,
            to: header.end_offset().get(),
            bytes: size(batch.len()),
            max_timestamp_ms: header.max_timestamp_ms,
            appended_ms: TIME_UNKNOWN,
            position,
            trailer_bytes: size(behind.len() - rest.len()),
            ..Block::default()
        });
    }
    Some(batches)
}

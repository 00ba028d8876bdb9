//! An object with records, before its upload.

use std::ops::Range;

use bytes::Bytes;
use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::ids::LeaderEpoch;
use plimsoll_proto::v1::AbortedTransaction;
use prost::Message as _;

use super::{Led, Piece};
use crate::manifest::{Block, Entry, TIME_UNKNOWN, Trailer};
use crate::size;

/// Small segments make small blocks, and each takes room in the manifest.
const BLOCKS_MAX: usize = 16;

/// At least one block.
pub(super) struct Object {
    parts: Vec<Bytes>,
    blocks: Vec<Block>,
    last_epoch: Option<LeaderEpoch>,
}

impl Object {
    /// Reads the first of these records, until it has `bytes`. `None` if none can be read now.
    pub(super) async fn gather(led: &impl Led, mut from: u64, to: u64, bytes: u64) -> Option<Self> {
        let mut object = Self { parts: Vec::new(), blocks: Vec::new(), last_epoch: None };
        while from < to && object.bytes() < bytes && object.blocks.len() < BLOCKS_MAX {
            let next = match led.read(from, to).await {
                Piece::Batches { batches, aborted, appended_ms } => {
                    object.add(from, batches, aborted, appended_ms.unwrap_or(TIME_UNKNOWN))
                }
                Piece::Gone(next) => Some(next),
                Piece::Later => None,
            };
            let Some(next) = next.filter(|next| *next > from) else { break };
            from = next;
        }
        Some(object).filter(|object| !object.blocks.is_empty())
    }

    /// Returns the offset behind the batches, if there are any.
    fn add(
        &mut self,
        from: u64,
        batches: Bytes,
        aborted: Vec<AbortedTransaction>,
        appended_ms: u64,
    ) -> Option<u64> {
        let (mut last, mut max_timestamp_ms) = (None, i64::MIN);
        for batch in iter_batches(&batches) {
            let (header, _) = batch.ok()?;
            (last, max_timestamp_ms) = (Some(header), max_timestamp_ms.max(header.max_timestamp_ms));
        }
        let (last, trailer) = (last?, Bytes::from(Trailer { aborted }.encode_to_vec()));
        self.blocks.push(Block {
            from,
            to: last.end_offset().get(),
            bytes: size(batches.len()),
            max_timestamp_ms,
            appended_ms,
            position: self.bytes(),
            trailer_bytes: size(trailer.len()),
            crc: crc32c::crc32c_append(crc32c::crc32c(&batches), &trailer),
            lost_records: 0,
        });
        self.parts.extend([batches, trailer].into_iter().filter(|part| !part.is_empty()));
        self.last_epoch = last.leader_epoch;
        Some(last.end_offset().get())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.blocks.last().map_or(0, |block| block.range().end)
    }

    pub(super) fn offsets(&self) -> Range<u64> {
        self.blocks.first().map_or(0, |block| block.from)..self.blocks.last().map_or(0, |block| block.to)
    }

    pub(super) fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.last_epoch
    }

    pub(super) fn parts(&self) -> Vec<Bytes> {
        self.parts.clone()
    }

    pub(super) fn into_entry(self, name: String) -> Entry {
        Entry::object(name, self.blocks)
    }
}

//! An append in two steps, between which another thread writes: a batch gets its place, and later the log moves its end.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::{self, BatchHeader, CheckedBatch, HEADER_BYTES};
use plimsoll_proto::ids::{LeaderEpoch, Offset};
use plimsoll_proto::numbers::saturate;

use super::producers::SequenceCheck;
use super::{AppendFailure, Appended, Env, PartitionLog};
use crate::fs::{DiskError, DiskFile};

/// A stamped batch, and its position in the active segment.
#[derive(Clone, Debug)]
pub(crate) struct PlacedBatch {
    pub(crate) position: u64,
    header: BatchHeader,
    /// Only a copy of the header is stamped. The records are written from where they are.
    head: [u8; HEADER_BYTES],
    whole: Bytes,
}

impl PlacedBatch {
    /// `None` if the offsets are used up.
    fn new(batch: &CheckedBatch, (base_offset, position): (Offset, u64), epoch: LeaderEpoch) -> Option<Self> {
        base_offset.checked_add(u64::from(batch.header().record_count))?;
        let mut head = *batch.bytes().first_chunk()?;
        batch::stamp(&mut head, base_offset, epoch).ok()?;
        let header = BatchHeader { base_offset, leader_epoch: Some(epoch), ..*batch.header() };
        Some(Self { position, header, head, whole: batch.bytes().clone() })
    }

    pub(crate) fn pieces(&self) -> [&[u8]; 2] {
        [&self.head, &self.whole[HEADER_BYTES..]]
    }

    pub(crate) fn size(&self) -> u64 {
        saturate(self.whole.len())
    }

    pub(crate) fn appended(&self, log_end: Offset) -> Appended {
        let base_offset = self.header.base_offset;
        let end_offset = self.header.end_offset();
        Appended { base_offset, end_offset, log_end, duplicate: false }
    }
}

impl PartitionLog {
    /// Gives a batch the place behind the `queued` ones. Changes nothing. `None` unless [`Self::append_as_leader`] would do
    /// nothing but write it into blocks that are allocated.
    pub(crate) fn place(
        &self,
        queued: &[PlacedBatch],
        batch: &CheckedBatch,
        epoch: LeaderEpoch,
        (now, wall_ms, capacity_bytes): (Duration, u64, u64),
    ) -> Option<PlacedBatch> {
        let header = batch.header();
        let active = self.segments.active();
        let behind = |last: &PlacedBatch| (last.header.end_offset(), last.position + last.size());
        let (offset, position) = queued.last().map_or((self.log_end(), active.size), behind);
        let bytes = position - active.size + batch.size();
        let segment_bytes = self.settings.effective_segment_bytes(capacity_bytes);
        let is_plain = batch.mirrored().is_none()
            && batch.bytes().len() <= self.settings.batch_bytes_max
            && self.epochs.last() == Some(epoch)
            && self.marker_bytes_after(std::slice::from_ref(header)).is_none()
            && self.transactions().admit(header).is_ok()
            && self.is_next_of_its_producer(queued, batch);
        // A limit that keeps unread records counts each batch before it admits the next one.
        let is_ready = self.settings.unread_from.is_none()
            && self.durability.failure().is_none()
            && active.is_open()
            && !active.is_torn()
            && self.segments.has_room_for(bytes)
            && active.size + bytes <= segment_bytes
            && !self.is_roll_due(bytes, segment_bytes, now, wall_ms);
        (is_plain && is_ready).then(|| PlacedBatch::new(batch, (offset, position), epoch))?
    }

    fn is_next_of_its_producer(&self, queued: &[PlacedBatch], batch: &CheckedBatch) -> bool {
        let Some(sequence) = batch.header().producer else { return true };
        let mut sequences =
            queued.iter().filter_map(|earlier| Some((earlier.header.producer?, earlier.header.record_count)));
        match sequences.rfind(|(last, _)| last.id == sequence.id) {
            Some((last, records)) => {
                last.epoch == sequence.epoch && last.base.advance(records) == sequence.base
            }
            None => matches!(
                self.producers.check(&sequence, batch.header().record_count, batch.if_unknown()),
                Ok(SequenceCheck::Next)
            ),
        }
    }

    /// Takes the result of the write of these batches, which begin at the end of the log.
    pub(crate) fn end_write(
        &mut self,
        env: &Env<'_>,
        file: &dyn DiskFile,
        batches: &[PlacedBatch],
        result: Result<(), DiskError>,
    ) -> Result<Appended, AppendFailure> {
        let first = &batches[0];
        let end = (self.log_end(), self.segments.active().size);
        assert_eq!((first.header.base_offset, first.position), end, "the log has not changed since");
        let headers: Vec<BatchHeader> = batches.iter().map(|batch| batch.header).collect();
        let segment_bytes = self.settings.effective_segment_bytes(env.capacity_bytes);
        self.segments.end_write(file, (&headers, result), (segment_bytes, env.wall_ms))?;
        Ok(self.record(&headers, env.wall_ms))
    }
}

//! State that a log saves from time to time. Opening the log then reads only the records that came later.
//!
//! ```text
//!   topic id 16, index 4, flags 1 (1 = being deleted, 2 = producers follow, 4 = and the log knows more,
//!                                  bits 3 to 5 = what moved the log start, 64 = traces are marked, 128 = a cut follows)
//!   log start 8, high watermark 8, durable end 8, written end 8
//!   active base 8, first append 8, last append 8
//!   [ cut: segment base 8, offset 8, position 8 ]
//!   count 4, { leader epoch 4, start 8 }*
//!   forgotten to 8 (-1 = none, the greatest = any),
//!                            count 4, { producer id 8, epoch 2, flags 1 (1 = has older, 2 = is in a transaction,
//!                                          4 = a marker follows), count 1, [ marker: end 8, epoch 2, number 4 ],
//!                                          { sequence 4, records 4 (0 = only the next sequence is known), offset 8 }* }*
//!   { tag 1 (1 = transactions, 2 = cleaning), section }*
//! ```
//!
//! All integers are big-endian. The slot around it holds the version and the CRC.

use std::collections::VecDeque;

use bytes::{Buf, BufMut};
use plimsoll_proto::batch::Sequence;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId};

use super::epochs::Epochs;
use super::producers::{
    BATCHES_KEPT, Earlier, KeptBatch, KeptMarker, Producer, ProducerKnowledge, Producers,
};
use super::{Progress, Transactions, TrimmedBy};
use crate::segment::Cut;
use crate::slots::PAYLOAD_BYTES_MAX;

pub(crate) const MAGIC: [u8; 4] = *b"PLCP";
const DELETED: u8 = 1;
const HAS_PRODUCERS: u8 = 2;
const READ_LOG: u8 = 4;
/// Older builds ignore these bits.
const TRIMMED_BY_SHIFT: u32 = 3;
const TRIMMED_BY_BITS: u8 = 0b111;
/// Older builds ignore this bit, too.
const MARKS_TRACES: u8 = 64;
const HAS_CUT: u8 = 128;
/// Tag of the section with the transactions. Only a log that has had one has it.
const TRANSACTIONS: u8 = 1;
/// Flags of a producer.
const HAS_OLDER: u8 = 1;
const IS_IN_TRANSACTION: u8 = 2;
const HAS_MARKER: u8 = 4;
/// Tag of the section on cleaning.
const CLEANING: u8 = 2;
/// Number of epochs in a checkpoint that must fit without new disk space.
const EPOCHS_SHORT: usize = 128;

/// Times of the first and last append to the active segment, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ActiveTimes {
    pub(crate) base_offset: Offset,
    /// 0 if nothing was appended.
    pub(crate) first_append_ms: u64,
    pub(crate) last_append_ms: u64,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) partition: PartitionId,
    /// The partition is being deleted. Recovery must finish the deletion.
    pub(crate) deleted: bool,
    pub(crate) log_start: Offset,
    /// The decision that last moved the log start. `None` if it never moved, or if an earlier build wrote the
    /// checkpoint.
    pub(crate) trimmed_by: Option<TrimmedBy>,
    pub(crate) high_watermark: Offset,
    /// End of the records that a sync covers.
    pub(crate) durable_end: Offset,
    /// End of the log when the checkpoint was made. Trusted only as long as the page cache survives.
    pub(crate) written_end: Offset,
    /// The active segment, and the cluster times of its first and last append.
    pub(crate) active: ActiveTimes,
    /// Set if the first batches of the oldest segment are deleted.
    pub(crate) cut: Option<Cut>,
    pub(crate) epochs: Epochs,
    /// State of the producers at `written_end`.
    pub(crate) producers: Producers,
    /// State of the transactions at `written_end`.
    pub(crate) transactions: Transactions,
    /// True if `producers` is incomplete and the log must be read to complete it. Either there was no room
    /// for all producers, or a cut removed the batches by which some were known.
    pub(crate) read_log: bool,
    /// False if an earlier build wrote the checkpoint. Its [traces](crate::segment::trace) are empty files.
    pub(crate) marks_traces: bool,
    /// Set if the log may have cleaned batches.
    pub(crate) cleaning: Option<Progress>,
}

impl Checkpoint {
    /// Encodes everything. If that does not fit into the largest slot, leaves out the transactions, or encodes the short form.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (starts, producers) = (self.epochs.starts(), &self.producers);
        let mut full = self.encode_parts(starts, (producers, &self.transactions), self.read_log);
        if full.len() > PAYLOAD_BYTES_MAX {
            full = self.encode_parts(starts, (producers, &Transactions::unknown()), self.read_log);
        }
        if full.len() <= PAYLOAD_BYTES_MAX { full } else { self.encode_short() }
    }

    /// Encodes the part that fits into a slot without new disk space: the latest epochs and no producers.
    pub(crate) fn encode_short(&self) -> Vec<u8> {
        let starts = self.epochs.starts();
        let producers = self.producers.left_out(self.log_start > Offset::ZERO);
        let starts = &starts[starts.len().saturating_sub(EPOCHS_SHORT)..];
        self.encode_parts(starts, (&producers, &Transactions::unknown()), true)
    }

    fn encode_parts(
        &self,
        epochs: &[(LeaderEpoch, Offset)],
        (producers, transactions): (&Producers, &Transactions),
        read_log: bool,
    ) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        out.put_slice(&self.partition.topic_id.0);
        out.put_u32(self.partition.index);
        let deleted = if self.deleted { DELETED } else { 0 };
        let read_log = if read_log { READ_LOG } else { 0 };
        let trimmed_by = self.trimmed_by.map_or(0, TrimmedBy::code) << TRIMMED_BY_SHIFT;
        let marks_traces = if self.marks_traces { MARKS_TRACES } else { 0 };
        let has_cut = if self.cut.is_some() { HAS_CUT } else { 0 };
        out.put_u8(deleted | HAS_PRODUCERS | read_log | trimmed_by | marks_traces | has_cut);
        for offset in [self.log_start, self.high_watermark, self.durable_end, self.written_end] {
            out.put_u64(offset.get());
        }
        out.put_u64(self.active.base_offset.get());
        out.put_u64(self.active.first_append_ms);
        out.put_u64(self.active.last_append_ms);
        if let Some(cut) = self.cut {
            [cut.base.get(), cut.offset.get(), cut.position].into_iter().for_each(|field| out.put_u64(field));
        }
        out.put_u32(count(epochs.len()));
        for (epoch, start) in epochs {
            out.put_u32(epoch.0);
            out.put_u64(start.get());
        }
        encode_producers(&mut out, producers);
        if self.transactions.is_used() {
            out.put_u8(TRANSACTIONS);
            transactions.encode(&mut out);
        }
        if let Some(progress) = &self.cleaning {
            out.put_u8(CLEANING);
            progress.encode(&mut out);
        }
        out
    }

    /// Returns `None` if the bytes are not a valid checkpoint.
    pub(crate) fn decode(mut bytes: &[u8], producers_max: usize) -> Option<Self> {
        let from = &mut bytes;
        let mut topic_id = [0; 16];
        from.try_copy_to_slice(&mut topic_id).ok()?;
        let partition = PartitionId { topic_id: TopicId(topic_id), index: from.try_get_u32().ok()? };
        let flags = from.try_get_u8().ok()?;
        let log_start = offset(from)?;
        let high_watermark = offset(from)?;
        let durable_end = offset(from)?;
        let written_end = offset(from)?;
        let active = ActiveTimes {
            base_offset: offset(from)?,
            first_append_ms: from.try_get_u64().ok()?,
            last_append_ms: from.try_get_u64().ok()?,
        };
        let cut = match flags & HAS_CUT {
            0 => None,
            _ => Some(Cut { base: offset(from)?, offset: offset(from)?, position: from.try_get_u64().ok()? }),
        };
        let mut starts = Vec::new();
        for _ in 0..from.try_get_u32().ok()? {
            starts.push((LeaderEpoch(from.try_get_u32().ok()?), offset(from)?));
        }
        let has_producers = flags & HAS_PRODUCERS != 0;
        let producers = match has_producers {
            false => Producers::new(producers_max),
            true => decode_producers(from, producers_max)?,
        };
        let (mut transactions, mut cleaning) = (Transactions::default(), None);
        while let Ok(tag) = from.try_get_u8() {
            match tag {
                TRANSACTIONS => transactions = Transactions::decode(from)?,
                CLEANING => cleaning = Some(Progress::decode(from)?),
                _ => return None,
            }
        }
        let sane = log_start <= high_watermark && high_watermark <= written_end && durable_end <= written_end;
        let sane = sane && cut.is_none_or(|cut| cut.base < cut.offset && cut.offset <= log_start);
        sane.then_some(Self {
            partition,
            deleted: flags & DELETED != 0,
            log_start,
            trimmed_by: TrimmedBy::from_code(flags >> TRIMMED_BY_SHIFT & TRIMMED_BY_BITS),
            high_watermark,
            durable_end,
            written_end,
            active,
            cut,
            epochs: Epochs::from_starts(starts)?,
            producers,
            transactions,
            read_log: !has_producers || flags & READ_LOG != 0,
            marks_traces: flags & MARKS_TRACES != 0,
            cleaning,
        })
    }
}

/// Encodes the latest producers that fit into a checkpoint. The others count as forgotten.
pub(super) fn encode_producers(out: &mut Vec<u8>, producers: &Producers) {
    let left_out = producers.beyond_checkpoint();
    let mut knowledge = producers.knowledge();
    left_out.iter().for_each(|id| knowledge.on_forgotten(*id));
    out.put_i64(knowledge.to_stored());
    out.put_u32(count(producers.iter().count() - left_out.len()));
    for (id, producer) in producers.iter().filter(|(id, _)| !left_out.contains(id)) {
        out.put_i64(id.0);
        out.put_i16(producer.epoch.0);
        let has_older = if producer.earlier == Earlier::None { 0 } else { HAS_OLDER };
        let told = match producer.earlier {
            Earlier::EndAt(next) => Some(next),
            Earlier::None | Earlier::Unknown => None,
        };
        let is_in_transaction = if producer.is_in_transaction { IS_IN_TRANSACTION } else { 0 };
        out.put_u8(has_older | is_in_transaction | producer.marker.map_or(0, |_| HAS_MARKER));
        let entries = producer.batches.len() + usize::from(told.is_some());
        out.put_u8(u8::try_from(entries).expect("five batches at most"));
        if let Some(marker) = producer.marker {
            out.put_u64(marker.end_offset.get());
            out.put_i16(marker.epoch.0);
            out.put_u32(marker.number);
        }
        if let Some(next) = told {
            out.put_i32(next.to_i32());
            out.put_u32(0);
            out.put_u64(0);
        }
        for batch in &producer.batches {
            out.put_i32(batch.base_sequence.to_i32());
            out.put_u32(batch.records);
            out.put_u64(batch.base_offset.get());
        }
    }
}

pub(super) fn decode_producers(from: &mut &[u8], producers_max: usize) -> Option<Producers> {
    let knowledge = ProducerKnowledge::from_stored(from.try_get_i64().ok()?);
    let mut producers = Producers::knowing(producers_max, knowledge);
    for _ in 0..from.try_get_u32().ok()? {
        let id = ProducerId(from.try_get_i64().ok()?);
        let epoch = ProducerEpoch(from.try_get_i16().ok()?);
        let flags = from.try_get_u8().ok()?;
        let kept = usize::from(from.try_get_u8().ok()?);
        if kept > BATCHES_KEPT {
            return None;
        }
        let marker = match flags & HAS_MARKER {
            0 => None,
            _ => Some(KeptMarker {
                end_offset: offset(from)?,
                epoch: ProducerEpoch(from.try_get_i16().ok()?),
                number: from.try_get_u32().ok()?,
            }),
        };
        let mut batches = VecDeque::with_capacity(kept);
        let mut earlier = if flags & HAS_OLDER == 0 { Earlier::None } else { Earlier::Unknown };
        for _ in 0..kept {
            let base_sequence = Sequence::from_i32(from.try_get_i32().ok()?)?;
            let records = from.try_get_u32().ok()?;
            let base_offset = offset(from)?;
            if records > 0 {
                batches.push_back(KeptBatch { base_sequence, records, base_offset });
            } else if kept == 1 {
                earlier = Earlier::EndAt(base_sequence);
            }
        }
        let is_in_transaction = flags & IS_IN_TRANSACTION != 0;
        producers
            .insert(id, Producer { earlier, batches, marker, is_in_transaction, ..Producer::new(epoch) });
    }
    Some(producers)
}

fn offset(from: &mut &[u8]) -> Option<Offset> {
    Offset::new(from.try_get_u64().ok()?).ok()
}

fn count(n: usize) -> u32 {
    u32::try_from(n).expect("bounded far below")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survives_the_way_there_and_back_and_every_cut() {
        let mut epochs = Epochs::default();
        epochs.note(LeaderEpoch(4), Offset::new(3).unwrap());
        let mut producers = Producers::new(10);
        let batches = VecDeque::from([KeptBatch {
            base_sequence: Sequence::ZERO,
            records: 3,
            base_offset: Offset::new(5).unwrap(),
        }]);
        producers.insert(
            ProducerId(7),
            Producer { earlier: Earlier::Unknown, batches, ..Producer::new(ProducerEpoch(1)) },
        );
        let checkpoint = Checkpoint {
            partition: PartitionId { topic_id: TopicId([9; 16]), index: 2 },
            deleted: false,
            log_start: Offset::ZERO,
            trimmed_by: None,
            high_watermark: Offset::new(5).unwrap(),
            durable_end: Offset::ZERO,
            written_end: Offset::new(8).unwrap(),
            active: ActiveTimes { base_offset: Offset::ZERO, first_append_ms: 1, last_append_ms: 2 },
            cut: None,
            epochs,
            producers,
            transactions: Transactions::default(),
            read_log: false,
            marks_traces: true,
            cleaning: None,
        };
        let bytes = checkpoint.encode();
        assert_eq!(Checkpoint::decode(&bytes, 10), Some(checkpoint));
        for end in 0..bytes.len() {
            assert_eq!(Checkpoint::decode(&bytes[..end], 10), None, "{end}");
        }
        let checkpoint = Checkpoint::decode(&bytes, 10).unwrap();
        let asks_leader = |checkpoint: &Checkpoint| {
            let short = Checkpoint::decode(&checkpoint.encode_short(), 10).unwrap();
            assert!(short.read_log && short.producers.iter().count() == 0);
            short.producers.knowledge().asks_leader()
        };
        assert!(!asks_leader(&checkpoint));
        let trimmed = Checkpoint { log_start: Offset::new(1).unwrap(), ..checkpoint };
        assert!(asks_leader(&trimmed));
    }

    /// Checkpoints of earlier builds hold no such decision. Earlier builds can read everything else that this
    /// build writes.
    #[test]
    fn the_decision_that_moved_the_log_start_has_bits_that_were_free() {
        let partition = PartitionId { topic_id: TopicId([9; 16]), index: 2 };
        let at = |offset| Offset::new(offset).unwrap();
        let checkpoint = Checkpoint {
            partition,
            deleted: false,
            log_start: at(3),
            trimmed_by: None,
            high_watermark: at(5),
            durable_end: at(5),
            written_end: at(8),
            active: ActiveTimes { base_offset: at(3), first_append_ms: 1, last_append_ms: 2 },
            cut: None,
            epochs: Epochs::default(),
            producers: Producers::new(10),
            transactions: Transactions::default(),
            read_log: true,
            marks_traces: false,
            cleaning: None,
        };
        const FLAGS: usize = 20;
        let earlier = checkpoint.encode();
        assert_eq!(earlier[FLAGS], 0b110, "as an earlier build wrote it");
        assert_eq!(Checkpoint::decode(&earlier, 10).as_ref(), Some(&checkpoint));
        for (code, trimmed_by) in [
            (1, Some(TrimmedBy::Age)),
            (2, Some(TrimmedBy::Size)),
            (3, Some(TrimmedBy::Pressure)),
            (4, Some(TrimmedBy::Operator)),
            (5, Some(TrimmedBy::OtherCopy)),
            (6, Some(TrimmedBy::Evicted)),
            // A code of a later build.
            (7, None),
        ] {
            let mut bytes = earlier.clone();
            bytes[FLAGS] |= code << 3;
            let expected = Checkpoint { trimmed_by, ..checkpoint.clone() };
            assert_eq!(Checkpoint::decode(&bytes, 10).as_ref(), Some(&expected), "{code}");
            if trimmed_by.is_some() {
                assert_eq!(
                    (expected.encode(), expected.encode_short()[FLAGS]),
                    (bytes.clone(), bytes[FLAGS])
                );
            }
        }
    }
}

//! Decoded batches on their way from a reader to the application.

use bytes::Bytes;
use plimsoll_proto::batch::{self, BatchError, Batches, Limits, Records};
use plimsoll_proto::ids::{LeaderEpoch, Offset};
use tokio::sync::OwnedSemaphorePermit;

use super::aborted::Aborted;
use super::gap::Gap;
use crate::error::ConsumeError;
use crate::record::ConsumedRecord;

/// A message from a task to its consumer.
#[derive(Debug)]
pub(crate) enum Item {
    /// News from the reader of a partition. An outdated `generation` marks a reader that was replaced.
    Of { partition: u32, generation: u64, news: News },
    /// The topic now has this many partitions.
    Partitions(u32),
}

/// A message from a reader.
#[derive(Debug)]
pub(crate) enum News {
    /// The start offset is known.
    Starts(Offset),
    Chunk(Chunk),
    /// Records are missing. `next` is the offset at which the partition continues, if it is known.
    Gap {
        gap: Gap,
        next: Option<Offset>,
    },
    /// The partition was read to its end.
    End,
    Failed(ConsumeError),
}

/// Records of one partition, in order.
#[derive(Debug)]
pub(crate) struct Chunk {
    records: std::vec::IntoIter<ConsumedRecord>,
    /// The offset after this chunk.
    pub(crate) next: Offset,
    /// Frees room for the readers when dropped.
    _permit: OwnedSemaphorePermit,
}

impl Chunk {
    pub(crate) fn new(decoded: Decoded, permit: OwnedSemaphorePermit) -> Self {
        Self { records: decoded.records.into_iter(), next: decoded.next, _permit: permit }
    }
}

impl Iterator for Chunk {
    type Item = ConsumedRecord;

    fn next(&mut self) -> Option<ConsumedRecord> {
        self.records.next()
    }
}

/// Limits for batches from a server. They are generous, because the server may store any batch that its topic
/// allows.
const LIMITS: Limits = Limits {
    batch_bytes_max: 64 << 20,
    plain_bytes_max: 256 << 20,
    from_client: false,
    // The decoder reads the records right afterwards.
    check_records: false,
};

/// A batch is decoded in pieces if its records take more memory than this. A small batch can have millions of records.
const PIECE_BYTES_MIN: usize = 4 << 20;

/// Records of several batches in a row, or of a piece of one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decoded {
    pub(crate) records: Vec<ConsumedRecord>,
    /// Approximate memory of the records.
    pub(crate) bytes: usize,
    /// The offset after these batches, or after the piece.
    pub(crate) next: Offset,
}

/// Decodes whole batches into the records from `next` up to `end`. The first batch may start before `next`. A
/// gap between batches is an error.
pub(crate) struct Decoder {
    batches: Batches,
    /// The rest of a batch that is decoded in pieces.
    begun: Option<Records>,
    partition: u32,
    next: Offset,
    end: Option<Offset>,
    aborted: Aborted,
}

impl Decoder {
    pub(crate) fn new(bytes: &Bytes, partition: u32, next: Offset, end: Option<Offset>) -> Self {
        Self {
            batches: batch::iter_batches(bytes),
            begun: None,
            partition,
            next,
            end,
            aborted: Aborted::default(),
        }
    }

    /// Leaves out the records of these transactions.
    pub(super) fn without(self, aborted: Aborted) -> Self {
        Self { aborted, ..self }
    }

    /// Decodes batches until their records take at least `bytes_max`. Returns `None` when no batch is left.
    pub(crate) fn decode(&mut self, bytes_max: usize) -> Result<Option<Decoded>, BatchError> {
        let mut decoded = None;
        // The position must not pass records that the application does not get.
        while self.begun.is_some() || self.end.is_none_or(|end| self.next < end) {
            if self.begun.is_none() && !self.begin_batch()? {
                break;
            }
            let into =
                decoded.get_or_insert_with(|| Decoded { records: Vec::new(), bytes: 0, next: self.next });
            if let Some(records) = self.begun.take() {
                self.begun = self.decode_piece(records, into, bytes_max.max(PIECE_BYTES_MIN))?;
            }
            into.next = self.next;
            if into.bytes >= bytes_max {
                break;
            }
        }
        if let Some(decoded) = &mut decoded {
            // Give back spare capacity, which `bytes` does not include.
            decoded.records.shrink_to_fit();
        }
        Ok(decoded)
    }

    /// Begins the next batch, or passes it if it has nothing for the application. Returns false when no batch is left.
    fn begin_batch(&mut self) -> Result<bool, BatchError> {
        let Some((header, batch)) = self.batches.next().transpose()? else { return Ok(false) };
        batch::verify(&batch, &LIMITS)?;
        if header.base_offset > self.next {
            return Err(BatchError::Header { field: "base_offset", why: "leaves a gap" });
        }
        // Control batches take offsets but contain no records for applications.
        if !header.control && !self.aborted.contains(&header) && header.end_offset() > self.next {
            self.begun = Some(batch::records(&batch, &LIMITS)?);
        } else {
            self.next = self.next.max(header.end_offset());
        }
        Ok(true)
    }

    /// Decodes records until `into` takes `bytes_max`. Returns the rest of the batch, if there is one.
    fn decode_piece(
        &mut self,
        mut records: Records,
        into: &mut Decoded,
        bytes_max: usize,
    ) -> Result<Option<Records>, BatchError> {
        let header = *records.header();
        let leader_epoch = header.leader_epoch.unwrap_or(LeaderEpoch(0));
        // Growing in steps would need up to twice the memory for a moment.
        let fitting = bytes_max / size_of::<ConsumedRecord>() + 1;
        into.records.reserve_exact(usize::try_from(header.record_count).unwrap_or(0).min(fitting));
        loop {
            let read_before = records.bytes_read();
            let Some(record) = records.next().transpose()? else { break };
            if record.offset < self.next || self.end.is_some_and(|end| record.offset >= end) {
                continue;
            }
            let after = record.offset.checked_add(1).filter(|after| *after < header.end_offset());
            let record = consumed(record, self.partition, leader_epoch);
            // Omitted headers stay in memory, too, as a part of the batch.
            let bytes = memory_of(&record).max(records.bytes_read() - read_before);
            into.bytes = into.bytes.saturating_add(bytes);
            into.records.push(record);
            if let Some(after) = after.filter(|_| into.bytes >= bytes_max) {
                self.next = after;
                return Ok(Some(records));
            }
        }
        self.next = header.end_offset();
        Ok(None)
    }
}

#[inline]
fn consumed(record: batch::Record, partition: u32, leader_epoch: LeaderEpoch) -> ConsumedRecord {
    ConsumedRecord {
        partition,
        offset: record.offset,
        key: record.key,
        value: record.value,
        headers: record.headers.into_iter().map(|header| (header.key, header.value)).collect(),
        timestamp_ms: record.timestamp_ms,
        leader_epoch,
    }
}

/// Approximate memory of a record, including its part of the batch to which its fields point.
fn memory_of(record: &ConsumedRecord) -> usize {
    let part = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
    let header =
        |(key, value): &(Bytes, Option<Bytes>)| size_of::<(Bytes, Option<Bytes>)>() + key.len() + part(value);
    size_of::<ConsumedRecord>()
        + part(&record.key)
        + part(&record.value)
        + record.headers.iter().map(header).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, stamp};

    use super::*;

    fn offset(offset: u64) -> Offset {
        Offset::new(offset).expect("a small offset")
    }

    fn batch(base: u64, records: u8) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        for value in 0..records {
            let value = [value];
            let record = NewRecord { value: Some(&value), ..Default::default() };
            builder.push(&record).expect("a small record fits");
        }
        let mut bytes = builder.build().expect("a batch with records can be built").to_vec();
        stamp(&mut bytes, offset(base), LeaderEpoch(3)).expect("a whole header");
        bytes
    }

    fn decode(
        bytes: &Bytes,
        partition: u32,
        next: Offset,
        end: Option<Offset>,
    ) -> Result<Decoded, BatchError> {
        let decoded = Decoder::new(bytes, partition, next, end).decode(usize::MAX)?;
        Ok(decoded.expect("at least one batch"))
    }

    #[test]
    fn reading_starts_and_ends_inside_of_batches() {
        let bytes = Bytes::from([batch(10, 5), batch(15, 5)].concat());
        let decoded = decode(&bytes, 1, offset(12), Some(offset(17))).expect("whole batches");
        let offsets: Vec<u64> = decoded.records.iter().map(|record| record.offset.get()).collect();
        assert_eq!(offsets, [12, 13, 14, 15, 16]);
        assert_eq!(decoded.next, offset(20));
        assert_eq!(decoded.records[0].leader_epoch, LeaderEpoch(3));
        assert_eq!(decoded.records[0].value.as_deref(), Some(&[2u8][..]));
    }

    #[test]
    fn batches_behind_the_end_do_not_move_the_position() {
        let bytes = Bytes::from([batch(10, 5), batch(15, 5)].concat());
        assert_eq!(decode(&bytes, 1, offset(10), Some(offset(15))).expect("whole batches").next, offset(15));
    }

    #[test]
    fn an_answer_is_decoded_piece_by_piece() {
        let bytes = Bytes::from([batch(0, 5), batch(5, 5), batch(10, 1)].concat());
        let mut decoder = Decoder::new(&bytes, 0, Offset::ZERO, None);
        let two_and_a_half = 5 * (size_of::<ConsumedRecord>() + 1) + 1;
        let first = decoder.decode(two_and_a_half).expect("whole batches").expect("there are some");
        assert_eq!((first.records.len(), first.next), (10, offset(10)));
        let last = decoder.decode(two_and_a_half).expect("whole batches").expect("there is one");
        assert_eq!((last.records.len(), last.next), (1, offset(11)));
        assert_eq!(decoder.decode(1), Ok(None));
    }

    #[test]
    fn a_batch_that_was_read_already_gives_nothing_and_goes_nowhere_back() {
        let decoded = decode(&Bytes::from(batch(10, 5)), 0, offset(30), None).expect("whole batches");
        assert_eq!(decoded, Decoded { records: Vec::new(), bytes: 0, next: offset(30) });
    }

    #[test]
    fn gaps_cuts_and_flipped_bits_are_errors() {
        assert!(decode(&Bytes::from(batch(10, 5)), 0, offset(9), None).is_err());
        let whole = batch(0, 3);
        assert!(decode(&Bytes::copy_from_slice(&whole[..whole.len() - 1]), 0, Offset::ZERO, None).is_err());
        for at in 16..whole.len() {
            let mut bad = whole.clone();
            bad[at] ^= 0x10;
            assert!(decode(&Bytes::from(bad), 0, Offset::ZERO, None).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_small_batch_with_very_many_records_is_decoded_in_pieces() {
        const RECORDS: u64 = 200_000;
        let mut builder = BatchBuilder::new(Compression::Zstd);
        (0..RECORDS).for_each(|_| builder.push(&NewRecord::default()).map(drop).expect("it fits"));
        let bytes = Bytes::from([builder.build().expect("records").to_vec(), batch(RECORDS, 1)].concat());
        let mut decoder = Decoder::new(&bytes, 0, offset(7), None);
        let mut next = 7;
        while let Some(piece) = decoder.decode(1).expect("whole batches") {
            let memory = piece.records.capacity() * size_of::<ConsumedRecord>();
            assert!(memory <= PIECE_BYTES_MIN + size_of::<ConsumedRecord>(), "{memory}");
            assert!(piece.records.iter().map(|record| record.offset.get()).eq(next..piece.next.get()));
            next = piece.next.get();
        }
        assert_eq!(next, RECORDS + 1);
    }
}

//! The batches that cleaning writes (`docs/design/compaction.md`). They keep their offsets and lose records.
//!
//! ```text
//!   before   [ 0 a | 1 b | 2 a ][ 3 b ][ 4 c ][ 5 b | 6 c ]
//!   after    [ -   | -   | 2 a ][ -      -   ][ 5 b | 6 c ]
//!              thinned            gap
//! ```

use std::borrow::Cow;

use super::codec::{self, Compression};
use super::error::BatchError;
use super::growing::Growing;
use super::header::{BatchHeader, CRC_AT, HEADER_BYTES, crc_of, put};
use super::record::{self, Span};
use super::split::first_batch;
use super::varint;
use super::verify::Limits;
use crate::ids::{LeaderEpoch, Offset};
use crate::numbers::saturate;

const NO_TIMESTAMP: i64 = -1;
/// A new timestamp delta and the new length make a record longer by at most this many bytes.
const GROWTH_BYTES_MAX: usize = 10;

/// Returns a batch without records and without a producer that covers the offsets `from..to`.
///
/// # Errors
/// [`BatchError::Encode`] if the range is empty or has more than 2^31 offsets.
pub fn gap(from: Offset, to: Offset, epoch: LeaderEpoch) -> Result<[u8; HEADER_BYTES], BatchError> {
    let delta = to.get().checked_sub(from.get() + 1).filter(|delta| i32::try_from(*delta).is_ok());
    let last_offset_delta = delta
        .and_then(|delta| u32::try_from(delta).ok())
        .ok_or(BatchError::Encode { why: "a gap has 1 to 2^31 offsets" })?;
    emptied(&BatchHeader {
        base_offset: from,
        size_bytes: HEADER_BYTES,
        leader_epoch: Some(epoch),
        crc: 0,
        compression: Compression::None,
        log_append_time: false,
        transactional: false,
        control: false,
        has_deadline: false,
        last_offset_delta,
        base_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        producer: None,
        record_count: 0,
    })
}

/// Returns a batch without records that has the offsets, the producer and the sequences of this header.
///
/// # Errors
/// [`BatchError::Encode`] for a header that no batch can have.
pub fn emptied(header: &BatchHeader) -> Result<[u8; HEADER_BYTES], BatchError> {
    let empty = BatchHeader {
        size_bytes: HEADER_BYTES,
        compression: Compression::None,
        log_append_time: false,
        has_deadline: false,
        base_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        record_count: 0,
        ..*header
    };
    let mut batch = [0; HEADER_BYTES];
    finish(&empty, &mut batch)?;
    Ok(batch)
}

/// Returns only the last record of a batch, in a batch that reaches to the end of a later one and has its leader epoch. That is
/// the shape of a batch whose last records were cleaned.
///
/// # Errors
/// As [`Thinning::write`]; [`BatchError::Encode`] if that is more than 2^31 offsets.
pub fn last_record_up_to(batch: &[u8], later: &BatchHeader) -> Result<Vec<u8>, BatchError> {
    let (thinning, mut last, mut out) = (Thinning::open(batch)?, None, Vec::new());
    thinning.for_each(|record| last = Some(record.offset))?;
    thinning.write(|record| Some(record.offset) == last, None, &mut out)?;
    let header = first_batch(&out)?;
    let delta = later.last_offset().get().checked_sub(header.base_offset.get());
    let last_offset_delta = delta
        .and_then(|delta| i32::try_from(delta).ok())
        .ok_or(BatchError::Encode { why: "a batch has 1 to 2^31 offsets" })?
        .unsigned_abs();
    finish(&BatchHeader { last_offset_delta, leader_epoch: later.leader_epoch, ..header }, &mut out)?;
    Ok(out)
}

/// Writes the header and the CRC into a batch that has its records.
pub(super) fn finish(header: &BatchHeader, batch: &mut [u8]) -> Result<(), BatchError> {
    header.write_without_crc(batch.first_chunk_mut().expect("the batch has room for its header"))?;
    let crc = crc_of(batch);
    put(batch, CRC_AT, crc.to_be_bytes());
    Ok(())
}

/// The facts about a record that decide whether it stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedRecord<'a> {
    /// Position of the record in its partition.
    pub offset: Offset,
    /// Key of the record.
    pub key: Option<&'a [u8]>,
    /// True if the record has a key and no value. An empty value is a value.
    pub is_tombstone: bool,
    /// Size of the record before compression, in bytes.
    pub bytes: usize,
}

/// A decompressed batch from which records can be removed.
#[derive(Debug)]
pub struct Thinning<'a> {
    header: BatchHeader,
    plain: Cow<'a, [u8]>,
}

impl<'a> Thinning<'a> {
    /// Opens the first batch in `bytes`. Does not check its CRC.
    ///
    /// # Errors
    /// Any [`BatchError`] of the header or the decompression.
    pub fn open(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let header = first_batch(bytes)?;
        let body = &bytes[HEADER_BYTES..header.size_bytes];
        let plain = match header.compression {
            Compression::None => Cow::Borrowed(body),
            packed => Cow::Owned(codec::decompress(packed, body, Limits::REPLICA.plain_bytes_max)?),
        };
        Ok(Self { header, plain })
    }

    /// Size of all records before compression, in bytes.
    pub fn plain_bytes(&self) -> usize {
        self.plain.len()
    }

    /// Visits the records in order.
    ///
    /// # Errors
    /// [`BatchError::Record`] at the first record that is not valid.
    pub fn for_each(&self, mut visit: impl FnMut(&KeyedRecord<'_>)) -> Result<(), BatchError> {
        self.walk(|record, _, _| visit(record))
    }

    #[inline]
    fn walk(&self, mut visit: impl FnMut(&KeyedRecord<'_>, &Span<'_>, &[u8])) -> Result<(), BatchError> {
        let (mut rest, mut next_delta) = (&self.plain[..], 0);
        for index in 0..self.header.record_count {
            let before = rest;
            let span = record::walk(&mut rest, index)?;
            next_delta = span.check_place(&self.header, index, next_delta)?;
            let offset = self.header.base_offset.checked_add(u64::from(span.offset_delta));
            let record = KeyedRecord {
                offset: offset.ok_or(BatchError::Record { index, why: "offset is beyond the last" })?,
                key: span.key,
                is_tombstone: span.key.is_some() && span.value.is_none(),
                bytes: before.len() - rest.len(),
            };
            visit(&record, &span, &before[..record.bytes]);
        }
        Ok(())
    }

    /// True if the batch can get this deadline. Its records count their timestamps from the deadline then. That fails for
    /// times near the limits of 64 bits, and for records that would grow beyond what readers decompress.
    pub fn takes_deadline(&self, deadline_ms: i64) -> bool {
        let count = saturate::<usize>(self.header.record_count);
        let grown = self.plain.len().saturating_add(count.saturating_mul(GROWTH_BYTES_MAX));
        let mut fits =
            self.header.compression == Compression::None || grown <= Limits::REPLICA.plain_bytes_max;
        let walked = self.walk(|_, span, _| fits &= self.created_ms(span).checked_sub(deadline_ms).is_some());
        fits && walked.is_ok()
    }

    fn created_ms(&self, span: &Span<'_>) -> i64 {
        self.header.base_timestamp_ms.saturating_add(span.timestamp_delta)
    }

    /// Appends the batch to `out`, with only the records that `keep` accepts. Their offsets and timestamps stay the same. A
    /// deadline is ignored unless the batch [takes it](Self::takes_deadline).
    ///
    /// # Errors
    /// As [`Self::for_each`]; [`BatchError::Encode`] if the compression fails. `out` is unchanged then.
    pub fn write(
        &self,
        mut keep: impl FnMut(&KeyedRecord<'_>) -> bool,
        deadline_ms: Option<i64>,
        out: &mut Vec<u8>,
    ) -> Result<(), BatchError> {
        let deadline_ms = deadline_ms.filter(|at_ms| self.takes_deadline(*at_ms));
        let mut plain = Growing::with_capacity(self.plain.len());
        let (mut record_count, mut latest_ms) = (0, i64::MIN);
        self.walk(|record, span, bytes| {
            if keep(record) {
                record_count += 1;
                latest_ms = latest_ms.max(self.created_ms(span));
                match deadline_ms {
                    Some(base_ms) => put_with_delta(&mut plain, bytes, self.created_ms(span) - base_ms),
                    None => plain.extend(bytes),
                }
            }
        })?;
        if record_count == 0 {
            out.extend_from_slice(&emptied(&self.header)?);
            return Ok(());
        }
        let body = match self.header.compression {
            Compression::None => plain.into_vec(),
            packed => codec::compress(packed, &plain.into_vec())?,
        };
        let header = BatchHeader {
            size_bytes: HEADER_BYTES + body.len(),
            has_deadline: self.header.has_deadline || deadline_ms.is_some(),
            base_timestamp_ms: deadline_ms.unwrap_or(self.header.base_timestamp_ms),
            max_timestamp_ms: self.header.append_time_ms().unwrap_or(latest_ms),
            record_count,
            ..self.header
        };
        let at = out.len();
        out.extend_from_slice(&[0; HEADER_BYTES]);
        out.extend_from_slice(&body);
        finish(&header, &mut out[at..]).inspect_err(|_| out.truncate(at))
    }
}

/// Returns the part of a batch from the offset `from` on, which must lie within it. The result begins there.
pub(super) fn tail(batch: &[u8], from: Offset) -> Result<Vec<u8>, BatchError> {
    let whole = Thinning::open(batch)?;
    let cut = u32::try_from(from.distance_from(whole.header.base_offset))
        .expect("the offset lies within the batch");
    let (mut plain, mut record_count) = (Growing::with_capacity(whole.plain.len()), 0);
    whole.walk(|_, span, mut record| {
        let Some(offset_delta) = span.offset_delta.checked_sub(cut).map(i64::from) else { return };
        let _length = varint::take(&mut record);
        let (attributes, mut rest) = record.split_at(1);
        let _old_deltas = (varint::take(&mut rest), varint::take(&mut rest));
        let length =
            attributes.len() + varint::len(span.timestamp_delta) + varint::len(offset_delta) + rest.len();
        varint::put(&mut plain, i64::try_from(length).expect("a record is smaller than its batch"));
        plain.extend(attributes);
        varint::put(&mut plain, span.timestamp_delta);
        varint::put(&mut plain, offset_delta);
        plain.extend(rest);
        record_count += 1;
    })?;
    let last_offset_delta = whole.header.last_offset_delta - cut;
    let header = BatchHeader { base_offset: from, last_offset_delta, record_count, ..whole.header };
    let mut out = Vec::new();
    Thinning { header, plain: Cow::Owned(plain.into_vec()) }.write(|_| true, None, &mut out)?;
    Ok(out)
}

/// Appends a valid record with another timestamp delta.
fn put_with_delta(out: &mut Growing, mut record: &[u8], timestamp_delta: i64) {
    let _length = varint::take(&mut record);
    let (attributes, mut rest) = record.split_at(1);
    let _old_delta = varint::take(&mut rest);
    let length = attributes.len() + varint::len(timestamp_delta) + rest.len();
    varint::put(out, i64::try_from(length).expect("a record is smaller than its batch"));
    out.extend(attributes);
    varint::put(out, timestamp_delta);
    out.extend(rest);
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::batch::{BatchBuilder, NewRecord, Record, records, stamp, verify};

    const ALL: Limits = Limits { check_records: true, ..Limits::REPLICA };

    fn at(offset: u64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// One tombstone for each time, from offset 100 on.
    fn whole(compression: Compression, times: &[i64]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(compression);
        for &timestamp_ms in times {
            let headers = [("h", Some(&b"v"[..]))];
            builder
                .push(&NewRecord { key: Some(b"k"), value: None, headers: &headers, timestamp_ms })
                .unwrap();
        }
        let mut batch = builder.build().unwrap();
        stamp(&mut batch, at(100), LeaderEpoch(3)).unwrap();
        batch.to_vec()
    }

    fn thinned(batch: &[u8], kept: &[u64], deadline_ms: Option<i64>) -> Vec<u8> {
        let mut out = Vec::new();
        let keep = |record: &KeyedRecord<'_>| kept.contains(&record.offset.get());
        Thinning::open(batch).unwrap().write(keep, deadline_ms, &mut out).unwrap();
        out
    }

    fn read(batch: &[u8]) -> Result<Vec<Record>, BatchError> {
        records(&Bytes::copy_from_slice(batch), &ALL)?.collect()
    }

    #[test]
    fn the_records_that_stay_are_the_same_and_only_clients_are_refused() {
        for name in ["none", "gzip", "snappy", "lz4", "zstd"] {
            let batch = whole(Compression::from_name(name).unwrap(), &[50, 10, 30, 90]);
            for (kept, deadline_ms, latest_ms) in [
                (&[101, 102][..], None, 30),
                (&[100, 103], Some(1 << 40), 90),
                (&[100, 101, 102, 103], Some(7), 90),
                (&[], Some(7), -1),
            ] {
                let thin = thinned(&batch, kept, deadline_ms);
                let header = verify(&thin, &ALL).unwrap();
                assert_eq!((header.base_offset, header.end_offset()), (at(100), at(104)));
                assert_eq!((header.max_timestamp_ms, header.leader_epoch), (latest_ms, Some(LeaderEpoch(3))));
                assert_eq!(header.deadline_ms(), deadline_ms.filter(|_| !kept.is_empty()));
                let mut expected = read(&batch).unwrap();
                expected.retain(|record| kept.contains(&record.offset.get()));
                assert_eq!(read(&thin).unwrap(), expected);
                assert!(header.is_cleaned());
                assert!(matches!(verify(&thin, &Limits::CLIENT), Err(BatchError::Header { .. })), "{kept:?}");
            }
        }
    }

    #[test]
    fn a_deadline_never_changes_a_timestamp() {
        let batch = whole(Compression::None, &[i64::MIN, i64::MIN + 5]);
        assert_eq!(thinned(&batch, &[100, 101], Some(1000)), batch);
    }

    #[test]
    fn records_must_ascend_within_the_offsets_of_their_batch() {
        let thin = thinned(&whole(Compression::None, &[1, 1, 1, 1]), &[101, 102], None);
        let second_delta = HEADER_BYTES + (thin.len() - HEADER_BYTES) / 2 + 3;
        for (delta, is_good) in [(0, false), (1, false), (2, true), (3, true), (4, false)] {
            let mut bytes = thin.clone();
            bytes[second_delta] = delta * 2;
            finish(&BatchHeader::parse(&thin).unwrap(), &mut bytes).unwrap();
            assert_eq!((verify(&bytes, &ALL).is_ok(), read(&bytes).is_ok()), (is_good, is_good), "{delta}");
        }
    }

    #[test]
    fn a_gap_has_up_to_two_to_the_31_offsets() {
        for (offsets, is_good) in [(0, false), (1, true), (1 << 31, true), ((1 << 31) + 1, false)] {
            let made = gap(at(9), at(9 + offsets), LeaderEpoch(1));
            assert_eq!(made.is_ok(), is_good, "{offsets}");
            if let Ok(bytes) = made {
                let header = verify(&bytes, &ALL).unwrap();
                assert!(header.is_gap() && header.end_offset() == at(9 + offsets));
                assert_eq!(read(&bytes), Ok(Vec::new()));
            }
        }
    }
}

//! Reads the records of a batch.

use bytes::Bytes;

use super::codec::{self, Compression};
use super::error::BatchError;
use super::header::{BatchHeader, HEADER_BYTES};
use super::timestamps::Timestamps;
use super::varint;
use super::verify::Limits;
use crate::ids::Offset;
use crate::numbers::saturate;

/// A record from a batch. A clone shares the payload with the original.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// Position of the record in its partition.
    pub offset: Offset,
    /// Timestamp that the producer or the leader set, in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// Key of the record.
    pub key: Option<Bytes>,
    /// Value of the record.
    pub value: Option<Bytes>,
    /// Headers in order, at most [`RECORD_HEADERS_MAX`]. Several headers can have the same key.
    pub headers: Vec<RecordHeader>,
}

/// A header of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordHeader {
    /// Key of the header, UTF-8 by convention.
    pub key: Bytes,
    /// Value of the header.
    pub value: Option<Bytes>,
}

/// Most headers of a record. An empty header has 2 bytes in a batch, and 64 in memory.
///
/// Leaders refuse a record with more. If a log has one already, readers get its first headers, and then
/// [one that counts the rest](RecordHeader::counting_omitted).
pub const RECORD_HEADERS_MAX: u32 = 1 << 16;
const OMITTED_KEY: &[u8] = b"plimsoll.headers.omitted";

impl RecordHeader {
    /// The number of headers that a reader builds for a record that has `count`.
    pub fn kept_of(count: u32) -> u32 {
        if count > RECORD_HEADERS_MAX { RECORD_HEADERS_MAX - 1 } else { count }
    }

    /// The header that follows the [kept ones](Self::kept_of) of a record that has `count`. `None` if all are kept.
    pub fn counting_omitted(count: u32) -> Option<Self> {
        let omitted = count - Self::kept_of(count);
        (omitted > 0)
            .then(|| Self { key: Bytes::from_static(OMITTED_KEY), value: Some(omitted.to_string().into()) })
    }
}

/// The number of headers that a reader has left out of these. Usually 0.
pub fn omitted_headers(headers: &[(Bytes, Option<Bytes>)]) -> u32 {
    match headers.get(RECORD_HEADERS_MAX as usize - 1) {
        Some((key, Some(count))) if key == OMITTED_KEY => String::from_utf8_lossy(count).parse().unwrap_or(0),
        _ => 0,
    }
}

/// Size of the smallest record in bytes: length, attributes, two deltas, the lengths of key and value, and
/// the number of headers.
const RECORD_BYTES_MIN: usize = 7;
const NOT_IN_ORDER: &str = "offset delta does not count up from 0";

/// Iterates over the records of one whole batch. Decompresses the batch first if necessary.
///
/// Checks the header, the size and the records. Does not check the CRC; [`super::verify`] does that.
///
/// # Errors
/// Any [`BatchError`] of the header or the decompression. If a record is not valid, the iterator returns an
/// error for it and ends.
pub fn records(batch: &Bytes, limits: &Limits) -> Result<Records, BatchError> {
    let header = BatchHeader::parse(batch)?;
    if batch.len() < header.size_bytes {
        return Err(BatchError::Truncated { have: batch.len(), need: header.size_bytes });
    }
    let body = batch.slice(HEADER_BYTES..header.size_bytes);
    let plain = match header.compression {
        Compression::None => body,
        packed => Bytes::from(codec::decompress(packed, &body, limits.plain_bytes_max)?),
    };
    check_count(&header, &plain)?;
    Ok(Records { header, plain, next: 0, next_delta: 0, at: 0 })
}

/// See [`records`].
#[derive(Clone, Debug)]
pub struct Records {
    header: BatchHeader,
    plain: Bytes,
    next: u32,
    /// Lowest offset delta that the next record may have.
    next_delta: u32,
    at: usize,
}

impl Records {
    /// The header of the batch.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Decompressed size of the records that were read so far. A record keeps all of them in memory.
    pub fn bytes_read(&self) -> usize {
        self.at
    }

    #[inline]
    fn read(&mut self) -> Result<Record, BatchError> {
        let mut rest = &self.plain[self.at..];
        let span = walk(&mut rest, self.next)?;
        self.at = self.plain.len() - rest.len();
        let bad = |why| BatchError::Record { index: self.next, why };
        self.next_delta = span.check_place(&self.header, self.next, self.next_delta)?;
        if self.next + 1 == self.header.record_count && !rest.is_empty() {
            return Err(bad("has bytes behind it, and is the last"));
        }
        let offset = self
            .header
            .base_offset
            .checked_add(u64::from(span.offset_delta))
            .ok_or(bad("offset is beyond the last"))?;
        let mut headers = Vec::new();
        let mut fields = span.headers;
        for _ in 0..RecordHeader::kept_of(span.header_count) {
            let key = sized(&mut fields).flatten().ok_or(bad("header key is cut off"))?;
            let value = sized(&mut fields).ok_or(bad("header value is cut off"))?;
            headers.push(RecordHeader { key: self.share(key), value: value.map(|v| self.share(v)) });
        }
        headers.extend(RecordHeader::counting_omitted(span.header_count));
        let created_ms = self.header.base_timestamp_ms.saturating_add(span.timestamp_delta);
        Ok(Record {
            offset,
            timestamp_ms: self.header.append_time_ms().unwrap_or(created_ms),
            key: span.key.map(|k| self.share(k)),
            value: span.value.map(|v| self.share(v)),
            headers,
        })
    }

    fn share(&self, part: &[u8]) -> Bytes {
        self.plain.slice_ref(part)
    }
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.next >= self.header.record_count {
            return None;
        }
        let result = self.read();
        self.next = if result.is_ok() { self.next + 1 } else { self.header.record_count };
        Some(result)
    }
}

/// Checks the record count before memory for the records is allocated.
fn check_count(header: &BatchHeader, plain: &[u8]) -> Result<(), BatchError> {
    let count = saturate::<usize>(header.record_count);
    if plain.len() / RECORD_BYTES_MIN < count {
        return Err(BatchError::Header { field: "record_count", why: "is more than fits into the batch" });
    }
    Ok(())
}

/// Checks all records of a batch against its header, and returns their largest timestamp. With `needs_keys`,
/// a record without a key is an error. Does not copy uncompressed records.
pub(super) fn check(
    header: &BatchHeader,
    body: &[u8],
    limits: &Limits,
    needs_keys: bool,
    timestamps: Timestamps,
) -> Result<i64, BatchError> {
    codec::with_content(header.compression, body, limits.plain_bytes_max, |plain| {
        check_plain(header, plain, limits, needs_keys, timestamps)
    })
}

fn check_plain(
    header: &BatchHeader,
    mut rest: &[u8],
    limits: &Limits,
    needs_keys: bool,
    timestamps: Timestamps,
) -> Result<i64, BatchError> {
    check_count(header, rest)?;
    let (mut latest, mut next_delta) = (i64::MIN, 0);
    for index in 0..header.record_count {
        let span = walk(&mut rest, index)?;
        let timestamp_ms = header.base_timestamp_ms.saturating_add(span.timestamp_delta);
        latest = latest.max(timestamp_ms);
        next_delta = span.check_place(header, index, next_delta)?;
        // A mirror must copy every record that its source has.
        if limits.from_client && span.header_count > RECORD_HEADERS_MAX {
            return Err(BatchError::TooManyHeaders { index, count: span.header_count });
        }
        if needs_keys && span.key.is_none() {
            return Err(BatchError::WithoutKey { index });
        }
        if !timestamps.allow(timestamp_ms) {
            return Err(BatchError::Timestamp { index, timestamp_ms });
        }
    }
    if rest.is_empty() {
        Ok(latest)
    } else {
        Err(BatchError::Record { index: header.record_count, why: "bytes follow the last record" })
    }
}

pub(super) struct Span<'a> {
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: u32,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    headers: &'a [u8],
    header_count: u32,
}

impl Span<'_> {
    /// Checks that the offset delta is at least `lowest`, and leaves an offset for each later record. In a batch with a record at
    /// every offset, that is only true of `index`. Returns the lowest delta of the next record.
    #[inline]
    pub(super) fn check_place(
        &self,
        header: &BatchHeader,
        index: u32,
        lowest: u32,
    ) -> Result<u32, BatchError> {
        let removed = header.offset_count().saturating_sub(header.record_count);
        if self.offset_delta < lowest || self.offset_delta > index + removed {
            return Err(BatchError::Record { index, why: NOT_IN_ORDER });
        }
        Ok(self.offset_delta + 1)
    }
}

/// Reads one record from the start of `bytes`. Checks every length against the remaining bytes.
#[inline]
pub(super) fn walk<'a>(bytes: &mut &'a [u8], index: u32) -> Result<Span<'a>, BatchError> {
    let bad = |why| BatchError::Record { index, why };
    let length = varint::take(bytes).ok_or(bad("length is cut off"))?;
    let length = usize::try_from(length).map_err(|_| bad("length is negative"))?;
    let (mut fields, rest) = bytes.split_at_checked(length).ok_or(bad("is cut off"))?;
    let (_attributes, behind) = fields.split_first().ok_or(bad("is empty"))?;
    fields = behind;
    let timestamp_delta = varint::take(&mut fields).ok_or(bad("timestamp is cut off"))?;
    let offset_delta = varint::take(&mut fields)
        .and_then(|delta| u32::try_from(delta).ok())
        .ok_or(bad("offset delta is cut off or negative"))?;
    let key = sized(&mut fields).ok_or(bad("key is cut off"))?;
    let value = sized(&mut fields).ok_or(bad("value is cut off"))?;
    let header_count = varint::take(&mut fields)
        .and_then(|count| u32::try_from(count).ok())
        .ok_or(bad("header count is cut off or negative"))?;
    let headers = fields;
    for _ in 0..header_count {
        sized(&mut fields).flatten().ok_or(bad("header key is cut off"))?;
        sized(&mut fields).ok_or(bad("header value is cut off"))?;
    }
    if !fields.is_empty() {
        return Err(bad("is longer than its fields"));
    }
    *bytes = rest;
    Ok(Span { timestamp_delta, offset_delta, key, value, headers, header_count })
}

/// Reads a length and the bytes that it counts. The inner `None` means a length of -1, the outer one means
/// invalid bytes.
#[expect(clippy::option_option, reason = "absent value and broken encoding are two things")]
#[inline]
fn sized<'a>(fields: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let length = varint::take(fields)?;
    if length == -1 {
        return Some(None);
    }
    let (part, rest) = fields.split_at_checked(usize::try_from(length).ok()?)?;
    *fields = rest;
    Some(Some(part))
}

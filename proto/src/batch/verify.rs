//! Verifies batches before they are appended, and stamps them for the leader.

use bytes::{Bytes, BytesMut};

use super::codec::Compression;
use super::error::BatchError;
use super::header::{
    ATTRIBUTES_AT, BatchHeader, CRC_AT, HEADER_BYTES, LEADER_EPOCH_AT, LOG_APPEND_TIME, MAX_TIMESTAMP_AT,
    crc_of, put,
};
use super::recompress::recompressed;
use super::record;
use super::split::first_batch;
use super::timestamps::Timestamps;
use crate::ids::{LeaderEpoch, Offset};
use crate::numbers::saturate;
use crate::topic::BATCH_BYTES;
use crate::v1::TopicConfig;

/// Limits for batches from outside.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Largest size of a whole batch in bytes. Default 1 MiB.
    pub batch_bytes_max: usize,
    /// Largest size of the decompressed records in bytes. Default 64 MiB.
    pub plain_bytes_max: usize,
    /// True if the batch comes from a client. Then LogAppendTime, control batches, cleaned batches and
    /// records with too many headers are refused.
    pub from_client: bool,
    /// True if every record is checked. This decompresses the batch. If false, only the header and the CRC
    /// are checked.
    pub check_records: bool,
}

impl Limits {
    /// Limits for batches from producers.
    pub const CLIENT: Self =
        Self { batch_bytes_max: 1 << 20, plain_bytes_max: 64 << 20, from_client: true, check_records: true };

    /// Limits for batches that a leader has already verified: batches from a log or from another node. The
    /// header and the CRC are checked, the records are not.
    pub const REPLICA: Self = Self {
        batch_bytes_max: 1 << 30,
        plain_bytes_max: 64 << 20,
        from_client: false,
        check_records: false,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::CLIENT
    }
}

/// Checks that `bytes` are exactly one whole batch: size, magic, CRC, record count and, if requested, every
/// record.
///
/// # Errors
/// The first problem found. The same bytes will fail again.
pub fn verify(bytes: &[u8], limits: &Limits) -> Result<BatchHeader, BatchError> {
    let header = verify_header(bytes, limits)?;
    if limits.check_records {
        record::check(&header, &bytes[HEADER_BYTES..], limits, false, Timestamps::ANY)?;
    }
    Ok(header)
}

/// Rules of a topic for the batches of producers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicRules {
    /// Largest size of a whole batch in bytes. Default 1 MiB.
    pub batch_bytes_max: usize,
    /// True if every record must have a key. Default false.
    pub needs_keys: bool,
    /// Default: any timestamp.
    pub timestamps: Timestamps,
    /// The compression of stored batches. Default: that of their producer.
    pub compression: Option<Compression>,
}

impl TopicRules {
    /// Returns the rules in the configuration of a topic. Without a configuration, returns the defaults. `now_ms` is
    /// the wall clock.
    pub fn of(config: Option<&TopicConfig>, now_ms: u64) -> Self {
        let configured = config.map(|config| config.batch_bytes_max).filter(|bytes| *bytes > 0);
        Self {
            batch_bytes_max: configured.map_or(Limits::CLIENT.batch_bytes_max, saturate::<usize>),
            needs_keys: config.is_some_and(|config| config.needs_keys),
            timestamps: config.map_or(Timestamps::ANY, |config| Timestamps::of(config, now_ms)),
            compression: config.and_then(|config| Compression::of_topic(config.compression())),
        }
    }

    /// Moves the limit for times in the future by `behind_ms`, for a wall clock that is known to be so far behind.
    #[must_use]
    pub fn with_slow_clock(mut self, behind_ms: u64) -> Self {
        if let Timestamps::Created { latest_ms, .. } = &mut self.timestamps {
            *latest_ms = latest_ms.saturating_add_unsigned(behind_ms);
        }
        self
    }
}

/// Tells a log what to do with a batch whose producer it does not know (`docs/design/transactions.md#producers-that-a-log-does-not-know`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum IfUnknown {
    /// Accept only sequence 0. So no batch overtakes an earlier one.
    #[default]
    AcceptFirst,
    /// As `AcceptFirst`, but only if the log can't have forgotten the producer. An earlier attempt may have written the batch.
    AcceptFirstOfNew,
    /// As `AcceptFirst`, but always name the unknown producer as the reason. The caller can tell that from a gap.
    AcceptFirstOrTell,
    /// Accept any sequence. The caller knows of no earlier batch that is still to be written.
    AcceptAny,
}

/// A batch from a producer whose records were all verified. It does not need another check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedBatch {
    bytes: Bytes,
    header: BatchHeader,
    /// True if its topic gives records the time of their append.
    wants_append_time: bool,
    /// Size of the batch as it was sent.
    sent_bytes: usize,
    if_unknown: IfUnknown,
    mirrored: Option<Box<Mirrored>>,
}

/// The facts about batches of a mirror, which are appended together at their own offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirrored {
    /// The header of each batch.
    pub headers: Vec<BatchHeader>,
    /// The time from which their age counts: their greatest timestamp. `None` for now, if records have none.
    pub appended_ms: Option<u64>,
    /// The leader epoch of the source when the mirror read them.
    pub source_epoch: u32,
}

impl CheckedBatch {
    /// Verifies a batch with all its records, and corrects the largest timestamp in its header.
    ///
    /// Searches by time and retention use this field, and some encoders leave it at 0. The CRC covers it. So
    /// a batch with a wrong value is copied and gets a new CRC. All other batches are used without a copy.
    ///
    /// # Errors
    /// As [`verify`] with the limits for clients, but with `batch_bytes_max` as the largest size.
    pub fn new(bytes: Bytes, batch_bytes_max: usize) -> Result<Self, BatchError> {
        Self::for_topic(bytes, TopicRules { batch_bytes_max, ..TopicRules::of(None, 0) })
    }

    /// As [`CheckedBatch::new`], with all rules of a topic. The result has the compression that the topic asks for.
    ///
    /// # Errors
    /// As [`CheckedBatch::new`]. [`BatchError::WithoutKey`] if the topic needs keys and a record has none.
    /// [`BatchError::Timestamp`] if a timestamp is beyond the topic's limits.
    pub fn for_topic(bytes: Bytes, rules: TopicRules) -> Result<Self, BatchError> {
        Self::for_topic_within(bytes, rules, Limits::CLIENT.plain_bytes_max)
    }

    /// As [`CheckedBatch::for_topic`], but decompresses at most `plain_bytes_max`.
    ///
    /// # Errors
    /// As [`CheckedBatch::for_topic`]. [`BatchError::TooLarge`] also if the decompressed records are larger than that.
    pub fn for_topic_within(
        bytes: Bytes,
        rules: TopicRules,
        plain_bytes_max: usize,
    ) -> Result<Self, BatchError> {
        let limits = Limits { batch_bytes_max: rules.batch_bytes_max, plain_bytes_max, ..Limits::CLIENT };
        let header = verify_header(&bytes, &limits)?;
        let latest =
            record::check(&header, &bytes[HEADER_BYTES..], &limits, rules.needs_keys, rules.timestamps)?;
        let mut batch = Self {
            sent_bytes: bytes.len(),
            bytes,
            header,
            wants_append_time: rules.timestamps == Timestamps::Appended,
            if_unknown: IfUnknown::default(),
            mirrored: None,
        };
        if let Some(to) = rules.compression.filter(|to| *to != header.compression) {
            batch.bytes = recompressed(&batch.bytes, to, rules.batch_bytes_max)?;
            batch.header = BatchHeader::parse(&batch.bytes)?;
        }
        if latest != header.max_timestamp_ms {
            batch.set_max_timestamp(latest);
        }
        Ok(batch)
    }

    /// Verifies the batches of a mirror with all their records, and stamps them with the leader's epoch. The result has the
    /// bytes of all, and the header of the first one.
    ///
    /// # Errors
    /// As [`verify`]; also if a batch is larger than any topic allows, has a producer, or does not follow the one before it.
    pub fn of_mirror(bytes: Bytes, epoch: LeaderEpoch, source_epoch: u32) -> Result<Self, BatchError> {
        let limits = Limits { batch_bytes_max: *BATCH_BYTES.end() as usize, ..Limits::REPLICA };
        let (mut bytes, mut headers) = (BytesMut::from(bytes), Vec::<BatchHeader>::new());
        // Gaps alone must not make a segment younger.
        let (mut rest, mut appended_ms) = (&mut bytes[..], Some(1));
        while headers.is_empty() || !rest.is_empty() {
            let (batch, found);
            found = first_batch(rest)?;
            (batch, rest) = rest.split_at_mut(found.size_bytes);
            stamp(batch, found.base_offset, epoch)?;
            let header = verify(batch, &Limits { check_records: found.record_count > 0, ..limits })?;
            if header.producer.is_some() || header.transactional || header.has_deadline {
                return Err(BatchError::Header {
                    field: "attributes",
                    why: "or the producer are still those of the source",
                });
            }
            if headers.last().is_some_and(|last| last.end_offset() != header.base_offset) {
                return Err(BatchError::Header {
                    field: "base_offset",
                    why: "does not follow the batch before",
                });
            }
            if header.record_count > 0 {
                let own_ms = u64::try_from(header.max_timestamp_ms).ok().filter(|ms| *ms > 0);
                appended_ms = appended_ms.zip(own_ms).map(|(before, own)| own.max(before));
            }
            headers.push(header);
        }
        Ok(Self {
            sent_bytes: bytes.len(),
            bytes: bytes.freeze(),
            header: headers[0],
            wants_append_time: false,
            if_unknown: IfUnknown::default(),
            mirrored: Some(Box::new(Mirrored { headers, appended_ms, source_epoch })),
        })
    }

    /// `None` for the batch of a producer.
    pub fn mirrored(&self) -> Option<&Mirrored> {
        self.mirrored.as_deref()
    }

    /// Gives all records this time, if their topic asks for the time of the append. Only the header changes.
    pub fn set_append_time(&mut self, now_ms: u64) {
        if self.wants_append_time {
            self.header.log_append_time = true;
            self.set_max_timestamp(saturate::<i64>(now_ms));
        }
    }

    /// Writes the timestamp, its kind and a new CRC. Copies the batch if others share its bytes.
    fn set_max_timestamp(&mut self, timestamp_ms: i64) {
        let mut bytes = BytesMut::from(std::mem::take(&mut self.bytes));
        if self.header.log_append_time {
            let attributes = i16::from_be_bytes([bytes[ATTRIBUTES_AT], bytes[ATTRIBUTES_AT + 1]]);
            put(&mut bytes, ATTRIBUTES_AT, (attributes | LOG_APPEND_TIME).to_be_bytes());
        }
        put(&mut bytes, MAX_TIMESTAMP_AT, timestamp_ms.to_be_bytes());
        let crc = crc_of(&bytes);
        put(&mut bytes, CRC_AT, crc.to_be_bytes());
        (self.header.max_timestamp_ms, self.header.crc) = (timestamp_ms, crc);
        self.bytes = bytes.freeze();
    }

    /// The whole batch.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The header of the batch.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Sets the rule for a log that does not know the producer of the batch.
    #[must_use]
    pub fn with_if_unknown(self, if_unknown: IfUnknown) -> Self {
        Self { if_unknown, ..self }
    }

    /// The rule for a log that does not know the producer of the batch.
    pub fn if_unknown(&self) -> IfUnknown {
        self.if_unknown
    }

    /// Bytes by which another compression has made the batch larger than it was sent.
    pub fn added_bytes(&self) -> usize {
        self.bytes.len().saturating_sub(self.sent_bytes)
    }

    /// Size of the whole batch in bytes.
    pub fn size(&self) -> u64 {
        saturate::<u64>(self.bytes.len())
    }
}

fn verify_header(bytes: &[u8], limits: &Limits) -> Result<BatchHeader, BatchError> {
    let header = BatchHeader::parse(bytes)?;
    if header.size_bytes > limits.batch_bytes_max {
        let wide = |n| saturate::<u64>(n);
        return Err(BatchError::TooLarge {
            bytes: wide(header.size_bytes),
            limit: wide(limits.batch_bytes_max),
        });
    }
    if bytes.len() < header.size_bytes {
        return Err(BatchError::Truncated { have: bytes.len(), need: header.size_bytes });
    }
    if bytes.len() > header.size_bytes {
        return Err(BatchError::TrailingBytes { extra: bytes.len() - header.size_bytes });
    }
    let found = crc_of(bytes);
    if found != header.crc {
        return Err(BatchError::Checksum { expected: header.crc, found });
    }
    check_fields(&header, limits)?;
    Ok(header)
}

fn check_fields(header: &BatchHeader, limits: &Limits) -> Result<(), BatchError> {
    let wrong = |field, why| Err(BatchError::Header { field, why });
    if header.record_count == 0 && (limits.from_client || header.size_bytes > HEADER_BYTES) {
        return wrong("record_count", "is 0");
    }
    let fewest = if limits.from_client { header.offset_count() } else { 0 };
    if !(fewest..=header.offset_count()).contains(&header.record_count) {
        return wrong("last_offset_delta", "does not match the record count");
    }
    if limits.from_client {
        if header.has_deadline {
            return wrong("attributes", "name a deadline for tombstones, which only cleaning may set");
        }
        if header.log_append_time {
            return wrong("attributes", "ask for LogAppendTime, which only the leader may set");
        }
        if header.transactional && header.producer.is_none() {
            return wrong("attributes", "name a transaction, but the batch has no producer id");
        }
        if header.control {
            return wrong("attributes", "name a control batch, which clients may not send");
        }
    }
    Ok(())
}

/// Writes the base offset and the leader epoch into a batch. The CRC does not cover these fields.
///
/// # Errors
/// [`BatchError::Truncated`] if there is no whole header, `Header` if the epoch is larger than `i32::MAX`.
/// The batch is unchanged then.
pub fn stamp(batch: &mut [u8], base_offset: Offset, epoch: LeaderEpoch) -> Result<(), BatchError> {
    if batch.len() < HEADER_BYTES {
        return Err(BatchError::Truncated { have: batch.len(), need: HEADER_BYTES });
    }
    let epoch = i32::try_from(epoch.0)
        .map_err(|_| BatchError::Header { field: "leader_epoch", why: "is beyond i32::MAX" })?;
    put(batch, 0, base_offset.to_i64().to_be_bytes());
    put(batch, LEADER_EPOCH_AT, epoch.to_be_bytes());
    Ok(())
}

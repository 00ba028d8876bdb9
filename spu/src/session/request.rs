//! Checks requests before anything else uses them.

use std::time::Duration;

use plimsoll_proto::batch::{BatchError, CheckedBatch, IfUnknown, TopicRules};
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::transaction::check_id;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use crate::runtime::{FetchFrom, ListOffsetsJob, ProduceJob, TransactionName};

/// Longest time that a produce may wait for the in-sync set.
pub(super) const TIMEOUT_MS_MAX: u32 = 60_000;
/// Timeout of a produce without `timeout_ms`.
pub(super) const TIMEOUT_MS_DEFAULT: u32 = 30_000;

/// Checks a produce. `checked` is the result for its batch, by the rules of its topic.
pub(super) fn produce(
    request: v1::ProduceRequest,
    checked: Result<CheckedBatch, BatchError>,
) -> Result<ProduceJob, ErrorDetail> {
    let partition = partition(&request.topic_id, request.partition)?;
    let acks = match v1::Acks::try_from(request.acks) {
        // If the client gives no acks, use the safest value.
        Ok(v1::Acks::Unspecified | v1::Acks::All) => v1::Acks::All,
        Ok(given @ (v1::Acks::Leader | v1::Acks::None)) => given,
        Err(_) => return Err(invalid(format!("acks {} is not a known value", request.acks))),
    };
    let timeout_ms = match request.timeout_ms {
        0 => TIMEOUT_MS_DEFAULT,
        given if given <= TIMEOUT_MS_MAX => given,
        given => {
            let mut detail = invalid(format!("timeout_ms is {given}, but must be at most {TIMEOUT_MS_MAX}"));
            detail.limit = u64::from(TIMEOUT_MS_MAX);
            return Err(detail);
        }
    };
    if request.batch.is_empty() {
        return Err(invalid("the batch is empty"));
    }
    let batch = checked.map_err(refused_batch)?;
    let transaction =
        batch.header().transactional.then(|| transaction(&request.transactional_id)).transpose()?;
    let batch =
        if request.maybe_written { batch.with_if_unknown(IfUnknown::AcceptFirstOfNew) } else { batch };
    Ok(ProduceJob {
        partition,
        leader_epoch: LeaderEpoch(request.leader_epoch),
        acks,
        timeout: Duration::from_millis(u64::from(timeout_ms)),
        batch,
        transaction,
        client: None,
    })
}

fn transaction(id: &str) -> Result<TransactionName, ErrorDetail> {
    check_id(id).map_err(|error| invalid(error.to_string()))?;
    Ok(TransactionName { id: id.into(), adds_partition: true })
}

/// Rules of the topic for batches. The defaults if this node does not know the topic yet.
pub(super) fn rules(
    image: &MetadataImage,
    topic_id: &[u8],
    rules_of: impl FnOnce(Option<&v1::TopicConfig>) -> TopicRules,
) -> TopicRules {
    let topic = TopicId::from_slice(topic_id).ok().and_then(|id| image.topics.get(&id));
    rules_of(topic.and_then(|topic| topic.config.as_ref()))
}

/// A checked message that opens a fetch stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Opening {
    pub(super) partition: PartitionId,
    pub(super) from: FetchFrom,
    pub(super) credit_bytes: u64,
    pub(super) any_replica: bool,
    pub(super) read_committed: bool,
    pub(super) leader_epoch: Option<LeaderEpoch>,
}

/// Checks the first message of a fetch stream.
pub(super) fn opening(request: v1::FetchRequest) -> Result<Opening, ErrorDetail> {
    let Some(v1::fetch_request::Request::Open(open)) = request.request else {
        return Err(invalid("the first message of a fetch stream must open it"));
    };
    let partition = partition(&open.topic_id, open.partition)?;
    let from = match v1::StartAt::try_from(open.start_at) {
        Ok(v1::StartAt::Offset) => FetchFrom::Offset(
            Offset::new(open.offset).map_err(|error| invalid(format!("offset {}: {error}", open.offset)))?,
        ),
        Ok(v1::StartAt::Earliest) => FetchFrom::Earliest,
        Ok(v1::StartAt::Latest) => FetchFrom::Latest,
        Ok(v1::StartAt::Unspecified) | Err(_) => {
            return Err(invalid("start_at must be an offset, earliest or latest"));
        }
    };
    let leader_epoch = (open.leader_epoch != 0).then_some(LeaderEpoch(open.leader_epoch));
    Ok(Opening {
        partition,
        from,
        credit_bytes: open.credit_bytes,
        any_replica: open.any_replica,
        read_committed: open.read_committed,
        leader_epoch,
    })
}

/// Checks a request for the offsets of a partition.
pub(super) fn list_offsets(request: &v1::ListOffsetsRequest) -> Result<ListOffsetsJob, ErrorDetail> {
    Ok(ListOffsetsJob {
        partition: partition(&request.topic_id, request.partition)?,
        any_replica: request.any_replica,
        timestamp_ms: request.timestamp_ms,
    })
}

/// An error for a request that breaks the protocol.
pub(super) fn invalid(message: impl Into<String>) -> ErrorDetail {
    ErrorDetail::not_written(Reason::InvalidArgument, message)
}

pub(super) fn partition(topic_id: &[u8], index: u32) -> Result<PartitionId, ErrorDetail> {
    let topic_id = TopicId::from_slice(topic_id).map_err(|error| invalid(error.to_string()))?;
    Ok(PartitionId { topic_id, index })
}

fn refused_batch(error: BatchError) -> ErrorDetail {
    let reason = match error {
        BatchError::TooLarge { .. } | BatchError::BeyondMemory { .. } => Reason::RecordTooLarge,
        BatchError::Truncated { .. }
        | BatchError::TrailingBytes { .. }
        | BatchError::Length { .. }
        | BatchError::Magic { .. }
        | BatchError::Checksum { .. }
        | BatchError::Record { .. }
        | BatchError::Decompress { .. } => Reason::CorruptBatch,
        // The bytes arrived undamaged, but the producer built a batch that is not allowed.
        BatchError::Header { .. }
        | BatchError::WithoutKey { .. }
        | BatchError::TooManyHeaders { .. }
        | BatchError::Timestamp { .. }
        | BatchError::Encode { .. } => Reason::InvalidArgument,
    };
    let mut detail = ErrorDetail::not_written(reason, error.to_string());
    if let BatchError::TooLarge { limit, .. } | BatchError::BeyondMemory { limit, .. } = error {
        detail.limit = limit;
    }
    detail
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use plimsoll_proto::batch::{BatchBuilder, Compression, Limits, NewRecord, Timestamps, verify};

    use super::*;

    const RULES: TopicRules = TopicRules {
        batch_bytes_max: 1 << 20,
        needs_keys: false,
        timestamps: Timestamps::ANY,
        compression: None,
    };

    fn produce(request: v1::ProduceRequest, rules: TopicRules) -> Result<ProduceJob, ErrorDetail> {
        let checked = CheckedBatch::for_topic(request.batch.clone(), rules);
        super::produce(request, checked)
    }

    fn good_batch(value: &[u8]) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&NewRecord { value: Some(value), ..NewRecord::default() }).expect("a small record");
        builder.build_shared().expect("a small batch")
    }

    fn request(batch: Bytes) -> v1::ProduceRequest {
        v1::ProduceRequest {
            request_id: 1,
            topic_id: Bytes::from_static(&[1; 16]),
            partition: 0,
            leader_epoch: 3,
            acks: v1::Acks::All.into(),
            timeout_ms: 1000,
            batch,
            ..Default::default()
        }
    }

    fn with(change: impl FnOnce(&mut v1::ProduceRequest)) -> v1::ProduceRequest {
        let mut request = request(good_batch(b"x"));
        change(&mut request);
        request
    }

    fn bytes_with(at: usize, byte: u8) -> Bytes {
        let mut bytes = good_batch(b"x").to_vec();
        bytes[at] = byte;
        bytes.into()
    }

    #[test]
    fn a_good_produce_passes_and_what_is_left_out_has_a_default() {
        let job = produce(with(|r| r.acks = 0), RULES).expect("good");
        assert_eq!((job.acks, job.leader_epoch), (v1::Acks::All, LeaderEpoch(3)));
        assert_eq!(job.timeout, Duration::from_secs(1));
        assert_eq!(job.batch.if_unknown(), IfUnknown::AcceptFirst);
        let retry = produce(with(|r| r.maybe_written = true), RULES).expect("good");
        assert_eq!(retry.batch.if_unknown(), IfUnknown::AcceptFirstOfNew);
        let job = produce(with(|r| r.timeout_ms = 0), RULES).expect("good");
        assert_eq!(job.timeout, Duration::from_millis(u64::from(TIMEOUT_MS_DEFAULT)));
    }

    /// CRC-32C bit by bit, as in its specification.
    fn crc32c(bytes: &[u8]) -> u32 {
        let step = |crc: u32| crc >> 1 ^ (0x82f6_3b78 * (crc & 1));
        !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), |crc, _| step(crc)))
    }

    /// Some encoders leave the greatest timestamp 0. Retention and searches by time would take the records
    /// for old.
    #[test]
    fn a_batch_without_its_greatest_timestamp_gets_it() {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&NewRecord { timestamp_ms: 1_700_000_000_000, ..NewRecord::default() }).expect("small");
        let mut bytes = builder.build().expect("a small batch");
        bytes[35..43].fill(0);
        let crc = crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        let job = produce(request(bytes.freeze()), RULES).expect("good");
        let header = verify(job.batch.bytes(), &Limits::CLIENT).expect("whole");
        assert_eq!(header.max_timestamp_ms, 1_700_000_000_000);
    }

    #[test]
    fn every_bad_field_is_refused_with_its_reason() {
        let cases = [
            (with(|r| r.topic_id = Bytes::from_static(b"short")), Reason::InvalidArgument, "short topic id"),
            (with(|r| r.topic_id = Bytes::new()), Reason::InvalidArgument, "no topic id"),
            (with(|r| r.acks = 77), Reason::InvalidArgument, "unknown acks"),
            (with(|r| r.timeout_ms = TIMEOUT_MS_MAX + 1), Reason::InvalidArgument, "timeout"),
            (with(|r| r.batch = Bytes::new()), Reason::InvalidArgument, "empty batch"),
            (with(|r| r.batch = r.batch.slice(..60)), Reason::CorruptBatch, "cut header"),
            (with(|r| r.batch = r.batch.slice(..r.batch.len() - 1)), Reason::CorruptBatch, "cut records"),
            (with(|r| r.batch = bytes_with(16, 1)), Reason::CorruptBatch, "wrong magic"),
            (with(|r| r.batch = bytes_with(17, 0xee)), Reason::CorruptBatch, "wrong CRC"),
            (with(|r| r.batch = bytes_with(65, 0xee)), Reason::CorruptBatch, "changed record"),
            (with(|r| r.batch = good_batch(&[7; 5000])), Reason::RecordTooLarge, "over the limit"),
        ];
        for (request, reason, case) in cases {
            let rules = TopicRules { batch_bytes_max: 4096, ..RULES };
            let detail = produce(request, rules).expect_err(case);
            assert_eq!(detail.reason(), reason, "{case}: {}", detail.message);
            assert_eq!(detail.outcome(), v1::Outcome::NotWritten, "{case}");
        }
    }

    #[test]
    fn a_topic_that_needs_keys_refuses_a_record_without_one() {
        let strict = TopicRules { needs_keys: true, ..RULES };
        for compression in [Compression::None, Compression::Zstd] {
            let batch = |keys: [Option<&[u8]>; 2]| {
                let mut builder = BatchBuilder::new(compression);
                for key in keys {
                    builder.push(&NewRecord { key, ..NewRecord::default() }).expect("a small record");
                }
                request(builder.build_shared().expect("a small batch"))
            };
            // An empty key is a key.
            produce(batch([Some(b"k"), Some(b"")]), strict).expect("every record has a key");
            let mixed = batch([Some(b"k"), None]);
            produce(mixed.clone(), RULES).expect("other topics need no keys");
            let detail = produce(mixed, strict).expect_err("a record has no key");
            assert_eq!(detail.reason(), Reason::InvalidArgument);
            assert_eq!(detail.outcome(), v1::Outcome::NotWritten);
            assert!(detail.message.contains("record 1 has no key"), "{}", detail.message);
        }
    }

    #[test]
    fn any_change_of_one_byte_is_refused_or_harmless_and_never_panics() {
        let good = good_batch(b"some value");
        for at in 0..good.len() {
            for byte in [0, 1, 0x7f, 0x80, 0xff] {
                let mut bytes = good.to_vec();
                bytes[at] = byte;
                drop(produce(with(|r| r.batch = bytes.into()), RULES));
            }
        }
    }

    #[test]
    fn an_opening_must_be_whole() {
        let open = |change: fn(&mut v1::FetchOpen)| {
            let mut open = v1::FetchOpen {
                topic_id: Bytes::from_static(&[1; 16]),
                start_at: v1::StartAt::Offset.into(),
                offset: 7,
                credit_bytes: 10,
                ..v1::FetchOpen::default()
            };
            change(&mut open);
            opening(v1::FetchRequest { request: Some(v1::fetch_request::Request::Open(open)) })
        };
        let good = open(|_| ()).expect("good");
        assert_eq!(good.from, FetchFrom::Offset(Offset::new(7).expect("small")));
        assert_eq!(good.leader_epoch, None);
        assert_eq!(open(|o| o.leader_epoch = 2).expect("good").leader_epoch, Some(LeaderEpoch(2)));
        for bad in [
            open(|o| o.start_at = 0),
            open(|o| o.start_at = 99),
            open(|o| o.offset = u64::MAX),
            open(|o| o.topic_id = Bytes::new()),
            opening(v1::FetchRequest { request: None }),
            opening(v1::FetchRequest { request: Some(v1::fetch_request::Request::CreditBytes(1)) }),
        ] {
            assert_eq!(bad.expect_err("bad").reason(), Reason::InvalidArgument);
        }
    }

    #[test]
    fn the_rules_for_a_batch_are_those_of_its_topic() {
        let mut image = MetadataImage::empty();
        let topic = |batch_bytes_max, needs_keys| v1::TopicInfo {
            config: Some(v1::TopicConfig { batch_bytes_max, needs_keys, ..Default::default() }),
            ..Default::default()
        };
        image.topics.insert(TopicId([1; 16]), topic(5000, false));
        image.topics.insert(TopicId([2; 16]), topic(0, true));
        for (id, expected) in [
            (&[1u8; 16][..], TopicRules { batch_bytes_max: 5000, ..RULES }),
            (&[2; 16], TopicRules { needs_keys: true, ..RULES }),
            (&[3; 16], RULES),
            (&[3], RULES),
        ] {
            assert_eq!(rules(&image, id, |config| TopicRules::of(config, 0)), expected);
        }
    }
}

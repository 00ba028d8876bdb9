//! Produce: one batch for each partition of a request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{ApiKey, ProduceResponse};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::batch::{self, BatchError, IfUnknown};
use plimsoll_proto::ids::{LeaderEpoch, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{Acks, ErrorDetail, ProduceAck, Reason, TopicConfig};
use plimsoll_spu::room::ClientName;
use plimsoll_spu::runtime::{Intake, NodeHandle, ProduceJob, ProduceResult, TransactionName};
use tokio::sync::oneshot;

use super::outlook::{self, Outlook};
use super::sequences::{Place, Sequences};
use crate::admin::topics::UNKNOWN_ID;
use crate::advertised::Advertised;
use crate::answer::{Answer, Due};
use crate::broker::Broker;
use crate::seat::Seat;
use crate::topic_ids;
use crate::wire::text::{broker as id_of, signed, signed_long, text};
use crate::wire::{Broken, Produce, Records, TopicRef, codes};

/// Longest time that a client may give the in-sync set.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Time of a client that gives none.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Time for which the checks of one request may keep their thread. A small batch can take long to decompress.
const CHECKS_MAX: Duration = Duration::from_millis(10);
/// First version with a message for each refused partition.
const MESSAGES: i16 = 8;
/// Most records that an answer names for one batch.
const RECORDS_NAMED_MAX: usize = 1000;
/// First version that names the new leader.
const LEADERS: i16 = 10;
/// First version whose batches add their partitions to their transaction (KIP-890).
const ADDS_PARTITIONS: i16 = 12;

/// The result for one partition.
pub(crate) type Outcome = Result<ProduceAck, Refused>;

/// Topics with the results for their partitions.
pub(crate) type Outcomes = Vec<(TopicRef, Vec<(i32, Outcome)>)>;

/// A batch that was not acknowledged.
#[derive(Clone, Debug)]
pub(crate) enum Refused {
    ByNode(Box<ErrorDetail>),
    ByDoor(Code, &'static str),
    /// These records have no key, but their topic needs keys. Counted from the first record of the batch.
    WithoutKeys(Vec<i32>),
}

/// Message for a batch that has [records without keys](Refused::WithoutKeys).
const KEYS_NEEDED: &str = "a topic with cleanup.policy=compact needs records with keys";

/// The one code after which every client sends a batch again.
const RETRY: Code = Code::NotLeaderOrFollower;

enum Begun {
    Waits(oneshot::Receiver<ProduceResult>, Option<Place>),
    Refused(Refused),
}

/// The connection from which a request comes.
pub(crate) struct Sender {
    pub(crate) sequences: Sequences,
    pub(crate) name: ClientName,
    pub(crate) seat: Seat,
}

/// Puts the batches in the order of their partitions. The answer then waits for the acknowledgements.
pub(crate) async fn begin(broker: Arc<Broker>, sender: Sender, request: Produce, version: i16) -> Due {
    let Produce { transactional_id, acks, timeout_ms, topics } = request;
    let timeout = match u64::try_from(timeout_ms) {
        Ok(ms) if ms > 0 => Duration::from_millis(ms).min(TIMEOUT_MAX),
        Ok(_) | Err(_) => TIMEOUT_DEFAULT,
    };
    let asked = match acks {
        -1 => Ok(Acks::All),
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        _ => Err(Refused::ByDoor(Code::InvalidRequiredAcks, "acks must be 0, 1 or -1")),
    };
    let adds_partition = version >= ADDS_PARTITIONS;
    let transaction = transactional_id.map(|id| TransactionName { id: id.as_str().into(), adds_partition });
    let mut yield_at = broker.host.clock.now() + CHECKS_MAX;
    let mut begun = Vec::with_capacity(topics.len());
    let mut intake = broker.node.intake();
    for (topic, partitions) in topics {
        let mut all = Vec::with_capacity(partitions.len());
        for records in partitions {
            let index = records.partition;
            let one = match &asked {
                Ok(acks) => {
                    let wishes = (*acks, timeout, transaction.as_ref());
                    queue(&broker, &sender, &mut intake, &topic, records, wishes).await
                }
                Err(refused) => Begun::Refused(refused.clone()),
            };
            all.push((index, one));
            if broker.host.clock.now() >= yield_at {
                tokio::task::yield_now().await;
                yield_at = broker.host.clock.now() + CHECKS_MAX;
            }
        }
        begun.push((topic, all));
    }
    intake.send().await;
    drop(intake);
    Due::perhaps(async move {
        let mut outcomes = Vec::with_capacity(begun.len());
        let sequences = &sender.sequences;
        for (topic, all) in begun {
            let all =
                all.into_iter().map(|(index, begun)| async move { (index, outcome(begun, sequences).await) });
            outcomes.push((topic, join_all(all).await));
        }
        if acks == 0 {
            return unanswered(&outcomes);
        }
        outlook::await_leaders(&broker, &outcomes, timeout).await;
        Ok(response(&broker.image(), broker.me(), &broker.advertised, outcomes, version).into())
    })
}

/// Says nothing to a client that wants no answer, unless a batch was refused.
fn unanswered(outcomes: &Outcomes) -> Result<Answer, Broken> {
    let refused = outcomes.iter().flat_map(|(_, all)| all).find_map(|(_, outcome)| outcome.as_ref().err());
    match refused {
        None => Ok(Answer { response: None }),
        Some(Refused::ByNode(detail)) => Err(Broken::Unanswered(detail.message.clone())),
        Some(Refused::ByDoor(_, message)) => Err(Broken::Unanswered((*message).to_owned())),
        Some(Refused::WithoutKeys(_)) => Err(Broken::Unanswered(KEYS_NEEDED.to_owned())),
    }
}

async fn queue(
    broker: &Broker,
    sender: &Sender,
    intake: &mut Intake<'_>,
    topic: &TopicRef,
    records: Records,
    (acks, timeout, transaction): (Acks, Duration, Option<&TransactionName>),
) -> Begun {
    let image = broker.image();
    let place = sender.sequences.begin(topic, records.partition, &records.batch);
    if let Err(code) = topic_ids::check(&image, &topic.name, topic.id) {
        return Begun::Refused(Refused::ByDoor(code, UNKNOWN_ID));
    }
    match job(&broker.node, &sender.seat, &image, &topic.name, records, acks, timeout).await {
        Ok(job) if job.batch.header().transactional && transaction.is_none() => {
            let why = "a batch of a transaction needs a transactional id";
            Begun::Refused(Refused::ByDoor(Code::TransactionalIdAuthorizationFailed, why))
        }
        Ok(mut job) => {
            job.transaction = transaction.cloned();
            job.client = Some(sender.name.clone());
            job.batch = job.batch.with_if_unknown(place.map(|place| place.if_unknown).unwrap_or_default());
            Begun::Waits(intake.add(job).await, place)
        }
        Err(refused) => Begun::Refused(refused),
    }
}

async fn job(
    node: &NodeHandle,
    seat: &Seat,
    image: &MetadataImage,
    topic: &str,
    records: Records,
    acks: Acks,
    timeout: Duration,
) -> Result<ProduceJob, Refused> {
    let (partition, topic, known) =
        super::find(image, topic, records.partition).map_err(|detail| Refused::ByNode(Box::new(detail)))?;
    let rules = node.topic_rules(Some(&topic.config.unwrap_or_default()));
    let batch = match seat.check(node, &records.batch, rules).await {
        Err(BatchError::WithoutKey { .. }) => {
            let _content = node.admit_content(&records.batch).await;
            return Err(Refused::WithoutKeys(without_keys(&records.batch)));
        }
        checked => checked.map_err(|error| refused_batch(&error))?,
    };
    Ok(ProduceJob {
        partition,
        leader_epoch: LeaderEpoch(known.leader_epoch),
        acks,
        timeout,
        batch,
        transaction: None,
        client: None,
    })
}

/// Finds the first records without a key, in a batch that was refused for them.
fn without_keys(batch: &Bytes) -> Vec<i32> {
    let records = batch::records(batch, &batch::Limits::CLIENT).into_iter().flatten();
    let without = (0..).zip(records).filter(|(_, record)| record.as_ref().is_ok_and(|it| it.key.is_none()));
    without.map(|(index, _)| index).take(RECORDS_NAMED_MAX).collect()
}

fn refused_batch(error: &BatchError) -> Refused {
    let reason = match error {
        BatchError::TooLarge { .. } | BatchError::BeyondMemory { .. } => Reason::RecordTooLarge,
        BatchError::Timestamp { .. } => {
            let why = "the time of a record is beyond message.timestamp.before.max.ms or message.timestamp.after.max.ms";
            return Refused::ByDoor(Code::InvalidTimestamp, why);
        }
        BatchError::Magic { .. } => {
            let why = "only record batches of version 2 are accepted; use a client of Kafka 0.11 or later";
            return Refused::ByDoor(Code::UnsupportedForMessageFormat, why);
        }
        // Only the header is left of a batch that did not fit into memory with the rest of its request.
        BatchError::Truncated { have: batch::HEADER_BYTES, .. } => {
            return Refused::ByDoor(RETRY, "the request is too large as a whole; send this batch again");
        }
        // Clients retry after CORRUPT_MESSAGE, and would send the same bytes again.
        BatchError::TrailingBytes { .. } | BatchError::Truncated { .. } => Reason::InvalidArgument,
        BatchError::Length { .. }
        | BatchError::Checksum { .. }
        | BatchError::Record { .. }
        | BatchError::Decompress { .. } => Reason::CorruptBatch,
        // The bytes arrived undamaged, but the producer built a batch that is not allowed.
        BatchError::Header { .. }
        | BatchError::WithoutKey { .. }
        | BatchError::TooManyHeaders { .. }
        | BatchError::Encode { .. } => Reason::InvalidArgument,
    };
    Refused::ByNode(Box::new(ErrorDetail::not_written(reason, error.to_string())))
}

/// The words for the client, if the log misses a sequence that may still come.
///
/// The client must not get the code for a gap then. librdkafka would take a new epoch for all its partitions, and a log would
/// no longer recognise the retry of a batch that it has. If another node has the batch before by now, the producer would end.
fn came_too_early(detail: &ErrorDetail, place: Option<Place>) -> Option<&'static str> {
    match (place?.if_unknown, detail.reason()) {
        (IfUnknown::AcceptFirst, Reason::OutOfOrderSequence | Reason::UnknownProducer) => {
            Some("the batch before this one was refused; send both again in order")
        }
        (IfUnknown::AcceptFirstOrTell, Reason::UnknownProducer) => {
            Some("the partition does not know this producer; send the open batches again, the oldest first")
        }
        _ => None,
    }
}

async fn outcome(begun: Begun, sequences: &Sequences) -> Outcome {
    match begun {
        Begun::Refused(refused) => Err(refused),
        Begun::Waits(answer, place) => match answer.await {
            Ok(ProduceResult::Ack(ack)) => {
                place.into_iter().for_each(|place| sequences.acknowledged(place));
                Ok(ack)
            }
            Ok(ProduceResult::Error(detail)) => match came_too_early(&detail, place) {
                Some(why) => Err(Refused::ByDoor(RETRY, why)),
                None => Err(Refused::ByNode(Box::new(detail))),
            },
            // The node dropped the batch and its answer. It may be in the log.
            Err(_) => {
                let detail =
                    ErrorDetail::unknown(Reason::ShuttingDown, "the node stopped before it answered");
                Err(Refused::ByNode(Box::new(detail)))
            }
        },
    }
}

/// The answer for the outcomes of all partitions.
pub(crate) fn response(
    image: &MetadataImage,
    me: SpuId,
    advertised: &Advertised,
    mut outcomes: Outcomes,
    version: i16,
) -> ProduceResponse {
    for (topic, all) in &mut outcomes {
        for (index, outcome) in all {
            if let Err(Refused::ByNode(detail)) = outcome
                && let Some(outlook) = Outlook::of(image, me, &topic.name, *index)
            {
                outlook.adapt(detail);
            }
        }
    }
    let config = |topic: &str| image.topic_by_name(topic).and_then(|topic| topic.config).unwrap_or_default();
    // A client that gets a final error has nothing to wait for.
    let waits = outcomes.iter().filter(|(topic, _)| !config(&topic.name).fail_when_full);
    let refused = waits.flat_map(|(_, all)| all).filter_map(|(_, outcome)| match outcome {
        Err(Refused::ByNode(detail)) => Some(&**detail),
        Err(Refused::ByDoor(..) | Refused::WithoutKeys(_)) | Ok(_) => None,
    });
    let throttle_ms = codes::throttle_ms(refused, me);
    let mut leaders = Vec::new();
    let topics = outcomes.into_iter().map(|(TopicRef { name, id }, all)| {
        let config = config(&name);
        let partitions = all.into_iter().map(|(index, outcome)| {
            let answer = PartitionProduceResponse::default().with_index(index);
            match outcome {
                Ok(ack) => answer
                    .with_base_offset(signed_long(ack.base_offset))
                    .with_log_append_time_ms(ack.append_time_ms.unwrap_or(-1))
                    .with_log_start_offset(signed_long(ack.log_start)),
                Err(refused) => {
                    let answer = with_leader(answer, image, &name, &refused, me, &mut leaders, version);
                    with_refusal(answer, refused, me, &config, version)
                }
            }
        });
        let partitions = partitions.collect();
        TopicProduceResponse::default().with_name(name).with_topic_id(id).with_partition_responses(partitions)
    });
    let answer =
        ProduceResponse::default().with_responses(topics.collect()).with_throttle_time_ms(throttle_ms);
    if version >= LEADERS {
        answer.with_node_endpoints(endpoints(image, advertised, &leaders))
    } else {
        answer
    }
}

fn with_refusal(
    answer: PartitionProduceResponse,
    refused: Refused,
    me: SpuId,
    config: &TopicConfig,
    version: i16,
) -> PartitionProduceResponse {
    let answer = match &refused {
        Refused::ByNode(detail)
            if matches!(detail.reason(), Reason::OutOfOrderSequence | Reason::ProducerFenced) =>
        {
            answer.with_log_start_offset(signed_long(detail.log_start))
        }
        Refused::ByNode(_) | Refused::ByDoor(..) | Refused::WithoutKeys(_) => answer,
    };
    let (code, message, records) = match refused {
        // Clients can go on after this code, but not after INVALID_TXN_STATE.
        Refused::ByNode(detail) if detail.reason() == Reason::InvalidTransactionState => {
            (Code::TransactionAbortable.code(), text(detail.message), Vec::new())
        }
        Refused::ByNode(detail) => {
            (codes::produce(&detail, me, config.fail_when_full), text(detail.message), Vec::new())
        }
        Refused::ByDoor(code, message) => (code.code(), StrBytes::from_static_str(message), Vec::new()),
        Refused::WithoutKeys(records) => {
            (Code::InvalidRecord.code(), StrBytes::from_static_str(KEYS_NEEDED), records)
        }
    };
    let answer =
        answer.with_error_code(codes::for_version(ApiKey::Produce, version, code)).with_base_offset(-1);
    if version < MESSAGES {
        return answer;
    }
    let record = |index| {
        let record = BatchIndexAndErrorMessage::default().with_batch_index(index);
        record.with_batch_index_error_message(Some(StrBytes::from_static_str("it has no key")))
    };
    answer.with_error_message(Some(message)).with_record_errors(records.into_iter().map(record).collect())
}

/// Names the new leader, so that the client need not ask for it.
fn with_leader(
    answer: PartitionProduceResponse,
    image: &MetadataImage,
    topic: &str,
    refused: &Refused,
    me: SpuId,
    leaders: &mut Vec<SpuId>,
    version: i16,
) -> PartitionProduceResponse {
    let moved = match refused {
        Refused::ByNode(detail) => codes::data(detail, me) == Code::NotLeaderOrFollower.code(),
        Refused::ByDoor(..) | Refused::WithoutKeys(_) => false,
    };
    match super::find(image, topic, answer.index) {
        Ok((_, _, known)) if version >= LEADERS && moved && known.leader != 0 => {
            let leader = SpuId(known.leader);
            if !leaders.contains(&leader) {
                leaders.push(leader);
            }
            let now = LeaderIdAndEpoch::default().with_leader_id(id_of(leader));
            answer.with_current_leader(now.with_leader_epoch(signed(known.leader_epoch)))
        }
        Ok(_) | Err(_) => answer,
    }
}

pub(super) fn endpoints(
    image: &MetadataImage,
    advertised: &Advertised,
    leaders: &[SpuId],
) -> Vec<NodeEndpoint> {
    let endpoint = |leader: &SpuId| {
        let spu = image.spus.get(leader)?;
        let (host, port) = advertised.endpoint(spu)?;
        let rack = (!spu.rack.is_empty()).then(|| text(spu.rack.clone()));
        let endpoint = NodeEndpoint::default().with_node_id(id_of(*leader)).with_host(host);
        Some(endpoint.with_port(port).with_rack(rack))
    };
    leaders.iter().filter_map(endpoint).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord};
    use plimsoll_proto::v1::{LeaderHint, TopicInfo};

    use super::*;
    use crate::admin::settings;
    use crate::testing::{TOPIC, TOPIC_ID};
    use crate::wire::{Call, encode};

    const ME: SpuId = SpuId(1);

    /// A topic with one setting under its Kafka name.
    fn image(name: &str, value: &str) -> MetadataImage {
        let mut settings = settings::Settings::default();
        settings.set(name, value).expect("a good setting");
        let topic = TopicInfo {
            topic_id: TOPIC_ID.to_bytes(),
            name: TOPIC.to_owned(),
            config: settings.new_topic(1, 1).expect("a good topic").config,
            partitions: vec![plimsoll_proto::v1::PartitionInfo { leader: 2, ..Default::default() }],
            ..TopicInfo::default()
        };
        MetadataImage { topics: [(TOPIC_ID, topic)].into(), ..MetadataImage::empty() }
    }

    /// The answer to one refused batch, which can be written in this version.
    fn answer(image: &MetadataImage, refused: Refused, version: i16) -> (PartitionProduceResponse, i32) {
        let outcomes = vec![(TopicRef::named(text(TOPIC)), vec![(0, Err(refused))])];
        let answer = response(image, ME, &Advertised::default(), outcomes, version);
        let call = Call { api: ApiKey::Produce, version, correlation: 1, client: StrBytes::new() };
        encode(&call, &answer.clone().into()).expect("it can be written");
        (answer.responses[0].partition_responses[0].clone(), answer.throttle_time_ms)
    }

    #[test]
    fn a_full_disk_makes_producers_wait_or_fail_as_the_topic_says() {
        let full =
            ErrorDetail::not_written(Reason::DiskFull, "make room").retry_after(Duration::from_secs(1));
        for version in 3..=13 {
            let message = (version >= MESSAGES).then(|| text("make room"));
            for (policy, expected) in [("wait", (if version < 4 { 6 } else { 56 }, 1000)), ("fail", (44, 0))]
            {
                let image = image("plimsoll.disk.full.policy", policy);
                let (answer, throttle_ms) = answer(&image, Refused::ByNode(Box::new(full.clone())), version);
                assert_eq!((answer.error_code, throttle_ms), expected, "{policy} {version}");
                assert_eq!(answer.error_message, message, "{policy} {version}");
            }
            let moved = full.clone().led_by(Some(LeaderHint { spu_id: 2, ..LeaderHint::default() }));
            let image = image("plimsoll.disk.full.policy", "fail");
            let (answer, _) = answer(&image, Refused::ByNode(Box::new(moved)), version);
            assert_eq!(answer.error_code, 6);
            assert_eq!(answer.current_leader.leader_id.0, if version >= LEADERS { 2 } else { -1 });
        }
    }

    #[tokio::test]
    async fn records_without_a_key_are_named() {
        let broker = crate::testing::TestBroker::start().await;
        let mut builder = BatchBuilder::new(Compression::None);
        for key in [Some(&b"k"[..]), None, Some(b"k"), None] {
            builder.push(&NewRecord { key, ..NewRecord::default() }).expect("a small record");
        }
        let batch = builder.build_shared().expect("a small batch");
        let records = Records { partition: 0, batch };
        let job = |policy| {
            let image = image("cleanup.policy", policy);
            let seat = Seat::default();
            let job =
                job(&broker.broker.node, &seat, &image, TOPIC, records.clone(), Acks::All, TIMEOUT_DEFAULT);
            futures::FutureExt::now_or_never(job).expect("no thread is left")
        };
        job("delete").expect("other topics need no keys");
        job("compact,delete").expect_err("two lack a key");
        let refused = job("compact").expect_err("two lack a key");
        let image = image("cleanup.policy", "compact");
        for version in 3..=13 {
            let (answer, _) = answer(&image, refused.clone(), version);
            let named: Vec<i32> = answer.record_errors.iter().map(|record| record.batch_index).collect();
            assert_eq!(answer.error_code, Code::InvalidRecord.code());
            assert_eq!(named, if version >= MESSAGES { vec![1, 3] } else { Vec::new() }, "{version}");
        }
    }
}

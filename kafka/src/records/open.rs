//! DescribeProducers and WriteTxnMarkers: operators find open transactions, and abort those that hang.

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use plimsoll_proto::action::Action;
use plimsoll_proto::batch::Sequence;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_spu::markers;
use plimsoll_spu::runtime::KnownProducer;

use crate::broker::Broker;
use crate::visible::CONSUMER_OFFSETS;
use crate::wire::codes;
use crate::wire::text::{signed, signed_long};

/// Most producers in one answer. A request may name a partition many times.
const PRODUCERS_MAX: usize = 1 << 18;

pub(crate) async fn describe(
    broker: &Broker,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let (mut topics, mut left) = (Vec::new(), PRODUCERS_MAX);
    for topic in request.topics {
        let mut partitions = Vec::new();
        for index in topic.partition_indexes {
            let answer = PartitionResponse::default().with_partition_index(index);
            let found = match left {
                0 => Err(Code::InvalidRequest.code()),
                _ => producers(broker, &topic.name, index, true)
                    .await
                    .map_err(|detail| codes::data(&detail, broker.me())),
            };
            partitions.push(match found {
                Ok((_, known)) => {
                    left = left.saturating_sub(known.len());
                    answer.with_active_producers(known.iter().map(state).collect())
                }
                Err(code) => answer.with_error_code(code),
            });
        }
        topics.push(TopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    DescribeProducersResponse::default().with_topics(topics)
}

async fn producers(
    broker: &Broker,
    topic: &str,
    index: i32,
    any_replica: bool,
) -> Result<(PartitionId, Vec<KnownProducer>), ErrorDetail> {
    let (partition, ..) = super::find_readable(&broker.image(), topic, index)?;
    if topic == CONSUMER_OFFSETS {
        return Ok((partition, Vec::new()));
    }
    Ok((partition, broker.node.transactions().producers(partition, any_replica).await?))
}

/// A log stores no time for a producer. Kafka's tool needs one only to tell the age of an open transaction.
fn state(known: &KnownProducer) -> ProducerState {
    ProducerState::default()
        .with_producer_id(known.id.0.into())
        .with_producer_epoch(known.epoch.0.into())
        .with_last_sequence(known.last_sequence.map_or(-1, Sequence::to_i32))
        .with_last_timestamp(known.open.and_then(|open| i64::try_from(open.began_ms).ok()).unwrap_or(-1))
        .with_coordinator_epoch(known.last_number.map_or(-1, signed))
        .with_current_txn_start_offset(known.open.map_or(-1, |open| signed_long(open.first_offset.get())))
}

pub(crate) async fn abort(broker: &Broker, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let mut results = Vec::new();
    for marker in &request.markers {
        let mut codes = Vec::new();
        for topic in &marker.topics {
            let aborts =
                topic.partition_indexes.iter().map(|index| abort_in(broker, marker, &topic.name, *index));
            codes.extend(join_all(aborts).await.into_iter().map(|result| result.err().unwrap_or(0)));
        }
        results.push(result(marker, codes.into_iter()));
    }
    WriteTxnMarkersResponse::default().with_markers(results)
}

/// An error is the code for the client.
async fn abort_in(broker: &Broker, marker: &WritableTxnMarker, topic: &str, index: i32) -> Result<(), i16> {
    // Only a coordinator commits, and it does not use Kafka's protocol for that.
    if marker.transaction_result {
        return Err(Code::InvalidRequest.code());
    }
    let code = |detail| codes::data(&detail, broker.me());
    let (partition, known) = producers(broker, topic, index, false).await.map_err(code)?;
    let known = known.into_iter().find(|known| known.id.0 == marker.producer_id.0);
    match known.and_then(|known| known.open) {
        Some(open) if marker.producer_epoch < open.epoch.0 => Err(Code::InvalidProducerEpoch.code()),
        Some(open) => {
            markers::abort(&broker.node, partition, open.first_offset).await.map_err(code)?;
            let what = format!("from offset {}", open.first_offset);
            crate::actor::note(broker, Action::TransactionAborted.in_partition(partition, what));
            Ok(())
        }
        None => Ok(()),
    }
}

/// The answer for one marker. `codes` has one for each partition, in the order of the request.
pub(crate) fn result(
    marker: &WritableTxnMarker,
    mut codes: impl Iterator<Item = i16>,
) -> WritableTxnMarkerResult {
    let topics = marker.topics.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().zip(codes.by_ref()).map(|(index, code)| {
            WritableTxnMarkerPartitionResult::default().with_partition_index(*index).with_error_code(code)
        });
        WritableTxnMarkerTopicResult::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics.collect())
}

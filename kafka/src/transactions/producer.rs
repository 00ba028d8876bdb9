//! The requests of a producer to its coordinator: InitProducerId with a transactional id, AddPartitionsToTxn,
//! AddOffsetsToTxn and EndTxn.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, ProducerId,
};
use plimsoll_proto::batch::Decision;
use plimsoll_proto::transaction::TIMEOUT_MS;
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_spu::transaction::{ConnectionNumber, End, Participant};

use super::producer_of;
use crate::broker::Broker;
use crate::records::find;
use crate::wire::codes;

/// First version of InitProducerId whose clients know the code PRODUCER_FENCED.
const INIT_KNOWS_FENCED: i16 = 4;
/// The same for the other requests.
const KNOWS_FENCED: i16 = 2;
/// First version of EndTxn that gives the producer its next epoch.
const RAISES_EPOCH: i16 = 5;

pub(crate) async fn init(
    broker: &Broker,
    id: &str,
    request: &InitProducerIdRequest,
    version: i16,
) -> InitProducerIdResponse {
    let current = match (request.producer_id.0, request.producer_epoch) {
        _ if id.is_empty() => return refused_init(Code::InvalidRequest.code()),
        (-1, -1) => None,
        (-1, _) | (_, -1) => return refused_init(Code::InvalidRequest.code()),
        (_, epoch) => Some(producer_of(request.producer_id, epoch)),
    };
    let Some(timeout_ms) =
        u32::try_from(request.transaction_timeout_ms).ok().filter(|ms| TIMEOUT_MS.contains(ms))
    else {
        return refused_init(Code::InvalidTransactionTimeout.code());
    };
    match broker.transactions.init(id, timeout_ms, current).await {
        Ok(given) => InitProducerIdResponse::default()
            .with_producer_id(ProducerId(given.id.0))
            .with_producer_epoch(given.epoch.0),
        Err(detail) => refused_init(codes::transaction(&detail, version >= INIT_KNOWS_FENCED)),
    }
}

pub(crate) fn refused_init(code: i16) -> InitProducerIdResponse {
    InitProducerIdResponse::default().with_error_code(code).with_producer_epoch(-1)
}

/// Adds all partitions or none.
pub(crate) async fn add_partitions(
    broker: &Broker,
    request: AddPartitionsToTxnRequest,
    version: i16,
    connection: ConnectionNumber,
) -> AddPartitionsToTxnResponse {
    let (image, topics) = (broker.image(), &request.v3_and_below_topics);
    let named = topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| find(&image, &topic.name, *index)));
    let found: Result<BTreeSet<_>, _> =
        named.map(|found| found.map(|(id, ..)| Participant::Partition(id))).collect();
    let Ok(participants) = found else {
        return added_response(topics, |topic, index| match find(&image, topic, index) {
            Ok(_) => Code::OperationNotAttempted.code(),
            Err(_) => Code::UnknownTopicOrPartition.code(),
        });
    };
    let producer = producer_of(request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
    let id = &request.v3_and_below_transactional_id;
    let code = code_of(broker.transactions.add(id, producer, participants, Some(connection)).await, version);
    added_response(topics, |_, _| code)
}

/// The answer with a code for each partition.
pub(crate) fn added_response(
    topics: &[AddPartitionsToTxnTopic],
    mut code: impl FnMut(&str, i32) -> i16,
) -> AddPartitionsToTxnResponse {
    let topic = |topic: &AddPartitionsToTxnTopic| {
        let partition = |index: &i32| {
            let result = AddPartitionsToTxnPartitionResult::default().with_partition_index(*index);
            result.with_partition_error_code(code(&topic.name, *index))
        };
        let partitions = topic.partitions.iter().map(partition).collect();
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(partitions)
    };
    AddPartitionsToTxnResponse::default()
        .with_results_by_topic_v3_and_below(topics.iter().map(topic).collect())
}

pub(crate) async fn add_offsets(
    broker: &Broker,
    request: AddOffsetsToTxnRequest,
    version: i16,
    connection: ConnectionNumber,
) -> AddOffsetsToTxnResponse {
    let producer = producer_of(request.producer_id, request.producer_epoch);
    let group = [Participant::Group(request.group_id.to_string())].into();
    let added = broker.transactions.add(&request.transactional_id, producer, group, Some(connection)).await;
    AddOffsetsToTxnResponse::default().with_error_code(code_of(added, version))
}

pub(crate) async fn end(
    broker: &Broker,
    request: EndTxnRequest,
    version: i16,
    connection: ConnectionNumber,
) -> EndTxnResponse {
    let end = End {
        producer: producer_of(request.producer_id, request.producer_epoch),
        decision: if request.committed { Decision::Commit } else { Decision::Abort },
        keeps_epoch_on: (version < RAISES_EPOCH).then_some(connection),
    };
    match broker.transactions.end(&request.transactional_id, end).await {
        Ok(next) => EndTxnResponse::default()
            .with_producer_id(ProducerId(next.id.0))
            .with_producer_epoch(next.epoch.0),
        refused @ Err(_) => EndTxnResponse::default().with_error_code(code_of(refused, version)),
    }
}

fn code_of<T>(result: Result<T, ErrorDetail>, version: i16) -> i16 {
    result.err().map_or(0, |detail| codes::transaction(&detail, version >= KNOWS_FENCED))
}

//! Requests of transactional producers.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{self as m, TransactionalId};

use super::group;
use crate::testing::TOPIC;
use crate::wire::text::{text, topic};

/// Id and epoch.
type Producer = (i64, i16);

/// A producer that no coordinator knows.
pub(crate) const STRANGER: Producer = (1, 0);

pub(crate) fn id() -> TransactionalId {
    TransactionalId(text("id"))
}

pub(crate) fn init(timeout_ms: i32) -> m::InitProducerIdRequest {
    m::InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(timeout_ms)
}

pub(crate) fn add_partitions((producer, epoch): Producer, topics: &[&str]) -> m::AddPartitionsToTxnRequest {
    let one =
        |name: &&str| AddPartitionsToTxnTopic::default().with_name(topic(*name)).with_partitions(vec![0]);
    m::AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id())
        .with_v3_and_below_producer_id(producer.into())
        .with_v3_and_below_producer_epoch(epoch)
        .with_v3_and_below_topics(topics.iter().map(one).collect())
}

pub(crate) fn add_offsets((producer, epoch): Producer) -> m::AddOffsetsToTxnRequest {
    let request = m::AddOffsetsToTxnRequest::default().with_transactional_id(id()).with_group_id(group());
    request.with_producer_id(producer.into()).with_producer_epoch(epoch)
}

pub(crate) fn offset_commit((producer, epoch): Producer, offset: i64) -> m::TxnOffsetCommitRequest {
    let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)];
    let topics =
        vec![TxnOffsetCommitRequestTopic::default().with_name(topic(TOPIC)).with_partitions(partitions)];
    let request = m::TxnOffsetCommitRequest::default().with_transactional_id(id()).with_group_id(group());
    request.with_producer_id(producer.into()).with_producer_epoch(epoch).with_topics(topics)
}

pub(crate) fn end((producer, epoch): Producer, commit: bool) -> m::EndTxnRequest {
    let request = m::EndTxnRequest::default().with_transactional_id(id()).with_committed(commit);
    request.with_producer_id(producer.into()).with_producer_epoch(epoch)
}

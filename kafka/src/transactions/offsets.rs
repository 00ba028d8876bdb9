//! TxnOffsetCommit: offsets that count only if their transaction commits.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{ApiKey, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use plimsoll_proto::group::METADATA_BYTES_MAX;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, Reason};
use plimsoll_spu::group::{Committer, GroupError, KafkaMember};
use plimsoll_spu::transaction::OffsetCommit;

use super::producer_of;
use crate::broker::Broker;
use crate::groups::offsets::stored_epoch;
use crate::records::find;
use crate::topic_ids;
use crate::wire::codes;

/// First version that adds its group to the transaction.
const ADDS_GROUP: i16 = 5;

/// Stores all offsets of partitions that exist, or none.
pub(crate) async fn commit(
    broker: &Broker,
    request: TxnOffsetCommitRequest,
    version: i16,
) -> TxnOffsetCommitResponse {
    let image = broker.image();
    let mut offsets = Vec::new();
    for topic in &request.topics {
        offsets
            .extend(topic.partitions.iter().filter_map(|partition| offset_of(&image, topic, partition).ok()));
    }
    let member = KafkaMember {
        id: request.member_id.to_string(),
        instance_id: request.group_instance_id.map(|instance| instance.to_string()),
        generation: request.generation_id_or_member_epoch,
    };
    let commit = OffsetCommit {
        producer: producer_of(request.producer_id, request.producer_epoch),
        group: request.group_id.to_string(),
        committer: if member.is_outsider() { Committer::Anyone } else { Committer::Kafka(member) },
        offsets,
        adds: version >= ADDS_GROUP,
    };
    let committed = match commit.offsets.is_empty() {
        true => Ok(()),
        false => broker.transactions.commit_offsets(&request.transactional_id, commit).await,
    };
    let code = committed
        .err()
        .map_or(0, |error| codes::for_version(ApiKey::TxnOffsetCommit, version, code_of(&error)));
    response(&request.topics, |topic, partition| {
        offset_of(&image, topic, partition).err().map_or(code, |own| own.code())
    })
}

fn offset_of(
    image: &MetadataImage,
    topic: &TxnOffsetCommitRequestTopic,
    asked: &TxnOffsetCommitRequestPartition,
) -> Result<v1::CommittedOffset, Code> {
    topic_ids::check(image, &topic.name, topic.topic_id)?;
    let (id, ..) =
        find(image, &topic.name, asked.partition_index).map_err(|_| Code::UnknownTopicOrPartition)?;
    let metadata = asked.committed_metadata.as_deref().unwrap_or_default();
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(Code::OffsetMetadataTooLarge);
    }
    Ok(v1::CommittedOffset {
        topic_id: id.topic_id.to_bytes(),
        partition: id.index,
        offset: u64::try_from(asked.committed_offset).map_err(|_| Code::InvalidRequest)?,
        leader_epoch: stored_epoch(asked.committed_leader_epoch),
        committed_ms: 0,
        metadata: metadata.to_owned(),
    })
}

fn code_of(error: &GroupError) -> i16 {
    let GroupError::Node(detail) = error else { return codes::group_error(error) };
    match detail.reason() {
        Reason::InvalidTransactionState => Code::TransactionAbortable.code(),
        // Producers retry after these, and take the usual codes for fatal.
        Reason::CoordinatorBusy | Reason::OffsetsFull => Code::CoordinatorLoadInProgress.code(),
        _ => codes::group_error(error),
    }
}

/// The answer with a code for each partition.
pub(crate) fn response(
    topics: &[TxnOffsetCommitRequestTopic],
    code: impl Fn(&TxnOffsetCommitRequestTopic, &TxnOffsetCommitRequestPartition) -> i16,
) -> TxnOffsetCommitResponse {
    let topic = |topic: &TxnOffsetCommitRequestTopic| {
        let partition = |asked: &TxnOffsetCommitRequestPartition| {
            let answer =
                TxnOffsetCommitResponsePartition::default().with_partition_index(asked.partition_index);
            answer.with_error_code(code(topic, asked))
        };
        let partitions = topic.partitions.iter().map(partition).collect();
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions)
    };
    TxnOffsetCommitResponse::default().with_topics(topics.iter().map(topic).collect())
}

//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as AskedGroup;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};
use plimsoll_proto::access::Resource;
use plimsoll_proto::action::Action;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::queue::{OffsetMetadata as _, first_partitions_key};
use plimsoll_proto::v1::{self, ErrorDetail, Operation};
use plimsoll_spu::group::{KafkaGroup, ShareGroup};
use uuid::Uuid;

use super::by_topic;
use crate::broker::Broker;
use crate::client::Sight;
use crate::wire::codes;
use crate::wire::text::{signed, signed_long, topic};
use crate::{actor, visible};

/// Leaders that are asked for their ends at the same time.
const AT_ONCE: usize = 64;

/// The id and the number of partitions of a topic.
fn find(broker: &Broker, sight: &Sight, operation: Operation, name: &str) -> Result<(Uuid, u32), Code> {
    if !sight.allows(operation, Resource::Topic(name)) {
        return Err(Code::TopicAuthorizationFailed);
    }
    let image = broker.image();
    let found =
        image.topic_by_name(name).filter(|_| !is_internal(name)).ok_or(Code::UnknownTopicOrPartition)?;
    Ok((visible::id_of(found), found.config.unwrap_or_default().partitions))
}

pub(crate) async fn describe(
    broker: &Broker,
    sight: &Sight,
    request: DescribeShareGroupOffsetsRequest,
    version: i16,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::with_capacity(request.groups.len());
    for asked in request.groups {
        let answer = DescribedGroup::default().with_group_id(asked.group_id.clone());
        groups.push(match stored(broker, &asked.group_id, version >= 1).await {
            Ok(stored) => answer.with_topics(chosen(broker, sight, asked, stored)),
            Err(detail) => answer.with_error_code(codes::group_error(&detail.into())),
        });
    }
    DescribeShareGroupOffsetsResponse::default().with_groups(groups)
}

async fn stored(
    broker: &Broker,
    group: &str,
    with_lag: bool,
) -> Result<BTreeMap<PartitionId, DescribedPartition>, ErrorDetail> {
    let offsets = broker
        .groups
        .fetch(v1::FetchOffsetsRequest { group: group.to_owned(), partitions: Vec::new() })
        .await?
        .offsets;
    let described = stream::iter(offsets).map(|stored| async move {
        let partition =
            PartitionId { topic_id: TopicId::from_slice(&stored.topic_id).ok()?, index: stored.partition };
        let state = stored.queue_state()?;
        let ends = if with_lag { broker.queues.ends(partition).await.ok() } else { None };
        let lag = ends
            .map(|ends| ends.high_watermark.saturating_sub(ends.log_start.max(stored.offset + state.done())));
        let answer = DescribedPartition::default()
            .with_partition_index(signed(stored.partition))
            .with_start_offset(signed_long(stored.offset))
            .with_leader_epoch(signed(stored.leader_epoch));
        Some((partition, answer.with_lag(lag.map_or(-1, signed_long))))
    });
    Ok(described.buffered(AT_ONCE).filter_map(std::future::ready).collect().await)
}

fn chosen(
    broker: &Broker,
    sight: &Sight,
    asked: AskedGroup,
    stored: BTreeMap<PartitionId, DescribedPartition>,
) -> Vec<DescribedTopic> {
    let (image, answer) = (broker.image(), |id, partitions| {
        DescribedTopic::default().with_topic_id(id).with_partitions(partitions)
    });
    let Some(topics) = asked.topics else {
        let all = by_topic(stored).filter_map(|(id, partitions)| {
            let name = &image.topics.get(&TopicId(*id.as_bytes()))?.name;
            sight.has(Resource::Topic(name)).then(|| answer(id, partitions).with_topic_name(topic(name)))
        });
        return all.collect();
    };
    let all = topics.into_iter().map(|asked| {
        let found = find(broker, sight, Operation::Describe, &asked.topic_name);
        let code =
            found.err().filter(|code| *code == Code::TopicAuthorizationFailed).map_or(0, |code| code.code());
        let (id, unknown) = (
            found.unwrap_or_default().0,
            DescribedPartition::default().with_start_offset(-1).with_error_code(code),
        );
        let partitions = asked.partitions.iter().map(|index| {
            let partition = PartitionId { topic_id: TopicId(*id.as_bytes()), index: index.cast_unsigned() };
            stored.get(&partition).unwrap_or(&unknown).clone().with_partition_index(*index)
        });
        answer(id, partitions.collect()).with_topic_name(asked.topic_name)
    });
    all.collect()
}

pub(crate) async fn alter(
    broker: &Broker,
    sight: &Sight,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let (mut offsets, mut topics) = (Vec::new(), Vec::new());
    for asked in request.topics {
        let found = find(broker, sight, Operation::Consume, &asked.topic_name);
        let partitions = asked.partitions.iter().map(|one| {
            let taken = found.and_then(|(id, count)| {
                offsets.push(v1::CommittedOffset {
                    topic_id: TopicId(*id.as_bytes()).to_bytes(),
                    partition: u32::try_from(one.partition_index)
                        .ok()
                        .filter(|it| *it < count)
                        .ok_or(Code::UnknownTopicOrPartition)?,
                    offset: one.start_offset.try_into().map_err(|_| Code::InvalidRequest)?,
                    ..Default::default()
                });
                Ok(())
            });
            AlteredPartition::default()
                .with_partition_index(one.partition_index)
                .with_error_code(taken.err().map_or(0, |code| code.code()))
        });
        let answer = AlteredTopic::default()
            .with_topic_id(found.unwrap_or_default().0)
            .with_partitions(partitions.collect());
        topics.push(answer.with_topic_name(asked.topic_name));
    }
    let answer = AlterShareGroupOffsetsResponse::default();
    if !offsets.is_empty() {
        let before = broker.groups.before_reset(&request.group_id).await;
        if let Err(error) = ShareGroup::new(&broker.groups, &request.group_id).reset(&offsets).await {
            return answer.with_error_code(codes::group_error(&error));
        }
        let (actor, now) = (actor::current(), broker.host.clock.now());
        broker.node.actions().note_reset(&actor, &request.group_id, &before, &offsets, now);
    }
    answer.with_responses(topics)
}

pub(crate) async fn delete(
    broker: &Broker,
    sight: &Sight,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let (answer, group) = (DeleteShareGroupOffsetsResponse::default(), &request.group_id);
    match broker.groups.describe_kafka(group).await {
        Ok(Some(KafkaGroup::Share(group))) if group.members.is_empty() => {}
        Ok(Some(KafkaGroup::Share(_))) => return answer.with_error_code(Code::NonEmptyGroup.code()),
        Ok(_) => return answer.with_error_code(Code::GroupIdNotFound.code()),
        Err(error) => return answer.with_error_code(codes::group_error(&error)),
    }
    let mut topics = Vec::with_capacity(request.topics.len());
    for asked in request.topics {
        let found = find(broker, sight, Operation::Consume, &asked.topic_name);
        let (id, count) = found.unwrap_or_default();
        let topic_id = TopicId(*id.as_bytes());
        let mut partitions: Vec<_> = (0..count).map(|index| PartitionId { topic_id, index }).collect();
        partitions.push(first_partitions_key(topic_id));
        let code = match found {
            Err(code) => code.code(),
            Ok(_) => match broker.groups.forget(group, &partitions).await {
                Ok(in_use) if in_use.is_empty() => 0,
                Ok(_) => Code::NonEmptyGroup.code(),
                Err(detail) => codes::group_error(&detail.into()),
            },
        };
        if code == 0 {
            actor::note(
                broker,
                v1::ClusterEvent {
                    topic_id: TopicId(*id.as_bytes()).to_bytes(),
                    ..Action::OffsetsDeleted.in_group(group, "all partitions")
                },
            );
        }
        topics.push(
            DeletedTopic::default().with_topic_name(asked.topic_name).with_topic_id(id).with_error_code(code),
        );
    }
    answer.with_responses(topics)
}

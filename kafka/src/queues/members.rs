//! ShareGroupHeartbeat and ShareGroupDescribe.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, share_group_describe_response as described,
};
use plimsoll_proto::access::Scope;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::settings::group::SHARE_HEARTBEAT;
use plimsoll_spu::group::{ConsumerGroupMember, KafkaGroup, ShareGroup, WorkerBeat};

use super::by_topic;
use crate::broker::Broker;
use crate::groups::consumers::explain;
use crate::groups::listing::authorized;
use crate::groups::members::Caller;
use crate::wire::codes;
use crate::wire::text::{signed, text, topic};

pub(crate) async fn heartbeat(
    broker: &Broker,
    caller: Caller,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let beat = WorkerBeat {
        member_id: request.member_id.to_string(),
        epoch: request.member_epoch,
        topics: request
            .subscribed_topic_names
            .map(|names| names.iter().map(|name| name.to_string()).collect()),
        rack: request.rack_id.map(|rack| rack.to_string()),
        client: caller.client.to_string(),
        host: caller.host,
    };
    let answer = ShareGroupHeartbeatResponse::default();
    let told = match ShareGroup::new(&broker.groups, &request.group_id).beat(beat).await {
        Ok(told) => told,
        Err(error) => {
            return answer
                .with_error_code(codes::group_error(&error))
                .with_error_message(explain(error).map(text));
        }
    };
    let answer = answer.with_member_id(Some(request.member_id)).with_member_epoch(told.epoch);
    if told.epoch == WorkerBeat::LEAVES {
        return answer;
    }
    let topics = by_topic(told.assigned.into_iter().map(|partition| (partition, signed(partition.index))))
        .map(|(id, partitions)| TopicPartitions::default().with_topic_id(id).with_partitions(partitions));
    answer
        .with_heartbeat_interval_ms(signed(
            broker.image().settings.number_of_group(&request.group_id, SHARE_HEARTBEAT),
        ))
        .with_assignment(Some(Assignment::default().with_topic_partitions(topics.collect())))
}

pub(crate) async fn describe(
    broker: &Broker,
    scope: &Scope,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for name in request.group_ids {
        let answer = described::DescribedGroup::default().with_group_id(name.clone());
        groups.push(match broker.groups.describe_kafka(&name).await {
            Ok(Some(KafkaGroup::Share(group))) => answer
                .with_group_state(text(group.state))
                .with_group_epoch(group.epoch)
                .with_assignment_epoch(group.epoch)
                .with_assignor_name(text("simple"))
                .with_members(
                    group.members.into_iter().map(|it| member(it, scope, &broker.image())).collect(),
                )
                .with_authorized_operations(authorized(request.include_authorized_operations, scope, &name)),
            Ok(_) => answer
                .with_error_code(Code::GroupIdNotFound.code())
                .with_error_message(Some(text("there is no such share group"))),
            Err(error) => answer.with_error_code(codes::group_error(&error)),
        });
    }
    ShareGroupDescribeResponse::default().with_groups(groups)
}

/// Leaves out the topics that the client may not see.
fn member(member: ConsumerGroupMember, scope: &Scope, image: &MetadataImage) -> described::Member {
    let assigned =
        by_topic(member.assigned.into_iter().map(|partition| (partition, signed(partition.index))));
    let topics = assigned.filter_map(|(id, partitions)| {
        let name = &image.topics.get(&TopicId(*id.as_bytes())).filter(|it| scope.sees(&it.name))?.name;
        Some(
            described::TopicPartitions::default()
                .with_topic_id(id)
                .with_topic_name(topic(name))
                .with_partitions(partitions),
        )
    });
    described::Member::default()
        .with_member_id(text(member.member_id))
        .with_rack_id(member.rack.map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(member.client))
        .with_client_host(text(format!("/{}", member.host)))
        .with_subscribed_topic_names(
            member.topics.into_iter().filter(|name| scope.sees(name)).map(topic).collect(),
        )
        .with_assignment(described::Assignment::default().with_topic_partitions(topics.collect()))
}

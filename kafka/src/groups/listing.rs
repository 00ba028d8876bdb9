//! ListGroups, DescribeGroups, ConsumerGroupDescribe and DeleteGroups. They show the groups of both listeners.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::consumer_group_describe_response as consumers;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, GroupId, ListGroupsRequest, ListGroupsResponse,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::access::{Resource, Scope};
use plimsoll_proto::action::Action;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::Operation;
use plimsoll_spu::group::{ClassicGroup, ClassicGroupMember, ConsumerGroup, ConsumerGroupMember, KafkaGroup};
use uuid::Uuid;

use super::{when_loaded, with};
use crate::broker::Broker;
use crate::wire::codes;
use crate::wire::text::{signed, text, topic as name_of};

/// Kafka's operations on a group, each by its number and with the permission that allows it here: read, delete, describe,
/// describe its settings, and change them.
const OPERATIONS: [(u8, Operation); 5] = [
    (3, Operation::Group),
    (6, Operation::Delete),
    (8, Operation::Describe),
    (10, Operation::Describe),
    (11, Operation::AlterConfigs),
];
/// The authorized operations for a client that did not ask for them.
const NOT_ASKED: i32 = i32::MIN;

/// The groups that this node coordinates. Kafka's tools ask every node.
pub(crate) async fn list(broker: &Broker, request: ListGroupsRequest, version: i16) -> ListGroupsResponse {
    let groups = match when_loaded(broker, || async { Ok(broker.groups.list_kafka().await?) }).await {
        Ok(groups) => groups,
        Err(error) => return ListGroupsResponse::default().with_error_code(codes::group_error(&error)),
    };
    let passes = |filter: &[StrBytes], value: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(value))
    };
    let one = |(name, group): (String, KafkaGroup)| {
        let (kind, state, protocol_type) = match group {
            KafkaGroup::Classic(group) => ("classic", group.state, group.protocol_type),
            KafkaGroup::Consumer(group) => ("consumer", group.state, "consumer".to_owned()),
            KafkaGroup::Share(group) => ("share", group.state, "share".to_owned()),
        };
        let listed =
            ListedGroup::default().with_group_id(GroupId(text(name))).with_protocol_type(text(protocol_type));
        let listed = if version >= 4 { listed.with_group_state(text(state)) } else { listed };
        let listed = if version >= 5 { listed.with_group_type(text(kind)) } else { listed };
        (passes(&request.states_filter, state) && passes(&request.types_filter, kind)).then_some(listed)
    };
    ListGroupsResponse::default().with_groups(groups.into_iter().filter_map(one).collect())
}

/// The operations that a client may do with a group, as bits.
pub(crate) fn authorized(is_asked: bool, scope: &Scope, group: &str) -> i32 {
    let allowed = OPERATIONS.iter().filter(|(_, operation)| scope.allows(*operation, Resource::Group(group)));
    if is_asked { allowed.map(|(number, _)| 1 << number).sum() } else { NOT_ASKED }
}

/// Describes groups of any kind in the words of the classic protocol.
pub(crate) async fn describe(
    broker: &Broker,
    scope: &Scope,
    request: DescribeGroupsRequest,
    version: i16,
) -> DescribeGroupsResponse {
    let mut groups = Vec::with_capacity(request.groups.len());
    for name in request.groups {
        let answer = match broker.groups.describe_kafka(&name).await {
            Ok(Some(group @ (KafkaGroup::Classic(_) | KafkaGroup::Consumer(_)))) => {
                let image = broker.image();
                let mut group = group.into_classic(&image);
                group.retain_topics(&image, |topic| scope.sees(topic));
                classic_group(group, version)
            }
            Ok(None | Some(KafkaGroup::Share(_))) => {
                let code = if version >= 6 { Code::GroupIdNotFound.code() } else { 0 };
                DescribedGroup::default().with_group_state(text("Dead")).with_error_code(code)
            }
            Err(error) => DescribedGroup::default().with_error_code(codes::group_error(&error)),
        };
        let operations =
            authorized(request.include_authorized_operations && answer.error_code == 0, scope, &name);
        groups.push(answer.with_group_id(name).with_authorized_operations(operations));
    }
    DescribeGroupsResponse::default().with_groups(groups)
}

fn classic_group(group: ClassicGroup, version: i16) -> DescribedGroup {
    let member = |member: ClassicGroupMember| {
        let answer = DescribedGroupMember::default()
            .with_member_id(text(member.member_id))
            .with_client_id(text(member.client))
            .with_client_host(text(format!("/{}", member.host)))
            .with_member_metadata(member.metadata)
            .with_member_assignment(member.assignment);
        if version >= 4 { answer.with_group_instance_id(member.instance_id.map(text)) } else { answer }
    };
    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.state))
        .with_protocol_type(text(group.protocol_type))
        .with_protocol_data(text(group.protocol))
        .with_members(group.members.into_iter().map(member).collect())
}

/// Describes groups of the new protocol. For the others, clients go on with DescribeGroups.
pub(crate) async fn describe_consumers(
    broker: &Broker,
    scope: &Scope,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let refused = |code| consumers::DescribedGroup::default().with_error_code(code);
    let not_found = |why| refused(Code::GroupIdNotFound.code()).with_error_message(Some(text(why)));
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for name in request.group_ids {
        let answer = match broker.groups.describe_kafka(&name).await {
            Ok(Some(KafkaGroup::Consumer(group))) => consumer_group(group, scope, &broker.image()),
            Ok(Some(KafkaGroup::Classic(_))) => not_found("the group is a classic one"),
            Ok(Some(KafkaGroup::Share(_))) => not_found("the group is a share group"),
            Ok(None) => not_found("the group does not exist"),
            Err(error) => refused(codes::group_error(&error)),
        };
        let operations =
            authorized(request.include_authorized_operations && answer.error_code == 0, scope, &name);
        groups.push(answer.with_group_id(name).with_authorized_operations(operations));
    }
    ConsumerGroupDescribeResponse::default().with_groups(groups)
}

/// Leaves out the topics that the client may not see.
fn consumer_group(group: ConsumerGroup, scope: &Scope, image: &MetadataImage) -> consumers::DescribedGroup {
    let assignment = |partitions: BTreeSet<PartitionId>| {
        let topic = |run: &[PartitionId]| {
            let id = run.first()?.topic_id;
            let name = &image.topics.get(&id).filter(|topic| scope.sees(&topic.name))?.name;
            let topic = consumers::TopicPartitions::default().with_topic_id(Uuid::from_bytes(id.0));
            let indexes = run.iter().map(|partition| signed(partition.index)).collect();
            Some(topic.with_topic_name(name_of(name.clone())).with_partitions(indexes))
        };
        let partitions: Vec<PartitionId> = partitions.into_iter().collect();
        let topics = partitions.chunk_by(|a, b| a.topic_id == b.topic_id).filter_map(topic);
        consumers::Assignment::default().with_topic_partitions(topics.collect())
    };
    let member = |member: ConsumerGroupMember| {
        let topics = member.topics.into_iter().filter(|topic| scope.sees(topic)).map(name_of);
        consumers::Member::default()
            .with_member_id(text(member.member_id))
            .with_instance_id(member.instance_id.map(text))
            .with_rack_id(member.rack.map(text))
            .with_member_epoch(member.epoch)
            .with_client_id(text(member.client))
            .with_client_host(text(format!("/{}", member.host)))
            .with_subscribed_topic_names(topics.collect())
            .with_subscribed_topic_regex(Some(text(member.pattern)))
            .with_assignment(assignment(member.assigned))
            .with_target_assignment(assignment(member.target))
            .with_member_type(i8::from(!member.is_classic))
    };
    consumers::DescribedGroup::default()
        .with_group_state(text(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.epoch)
        .with_assignor_name(text(group.assignor.name()))
        .with_members(group.members.into_iter().map(member).collect())
}

pub(crate) async fn delete(broker: &Broker, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for name in request.groups_names {
        let group = name.to_string();
        let deleted = with(broker, |groups| async move { groups.delete(group).await }).await;
        if deleted.is_ok() {
            crate::actor::note(broker, Action::GroupDeleted.in_group(&name, ""));
        }
        let result = DeletableGroupResult::default().with_group_id(name);
        results.push(result.with_error_code(codes::group_result(&deleted)));
    }
    DeleteGroupsResponse::default().with_results(results)
}

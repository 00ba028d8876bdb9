//! ConsumerGroupHeartbeat: members of the new group protocol, which get their partitions from the node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, consumer_group_heartbeat_request,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::access::Scope;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::settings::group::{HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use plimsoll_spu::group::{Assignor, ConsumerBeat, ConsumerTold, GroupError, Refusal};
use uuid::Uuid;

use super::coordinator::member_id;
use super::members::Caller;
use crate::broker::Broker;
use crate::wire::codes;
use crate::wire::text::{signed, text};

/// First version in which a new member chooses its id itself.
const OWN_ID: i16 = 1;

pub(crate) async fn heartbeat(
    broker: &Broker,
    caller: Caller,
    scope: Scope,
    request: ConsumerGroupHeartbeatRequest,
    version: i16,
) -> ConsumerGroupHeartbeatResponse {
    if let Some(why) = mistake(&request, version) {
        return refusal(Code::InvalidRequest.code(), Some(why.to_owned()));
    }
    let assignor = request.server_assignor.as_deref().map(Assignor::named);
    if assignor == Some(None) {
        let why = "set group.remote.assignor to uniform or range";
        return refusal(Code::UnsupportedAssignor.code(), Some(why.to_owned()));
    }
    let given = if request.member_id.is_empty() {
        text(member_id(broker, &caller.client))
    } else {
        request.member_id
    };
    let topics = request.subscribed_topic_names;
    let [session_ms, interval_ms] = [SESSION_TIMEOUT, HEARTBEAT_INTERVAL]
        .map(|setting| broker.image().settings.number_of_group(&request.group_id, setting));
    let beat = ConsumerBeat {
        member_id: given.to_string(),
        epoch: request.member_epoch,
        instance_id: request.instance_id.map(|id| id.to_string()),
        rack: request.rack_id.map(|rack| rack.to_string()),
        session: Duration::from_millis(session_ms.into()),
        rebalance: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        topics: topics.map(|topics| topics.iter().map(|topic| topic.to_string()).collect()),
        pattern: request.subscribed_topic_regex.map(|pattern| pattern.to_string()),
        assignor: assignor.flatten(),
        owned: request.topic_partitions.map(|owned| partitions(&owned)),
        client: caller.client.to_string(),
        host: caller.host,
        scope,
    };
    match broker.groups.consumer_beat(&request.group_id, beat).await {
        Ok(told) => response(given, told, interval_ms),
        Err(error) => refusal(codes::group_error(&error), explain(error)),
    }
}

/// The rule of the protocol that a request breaks.
fn mistake(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Option<&'static str> {
    let (epoch, joins) = (request.member_epoch, request.member_epoch == 0);
    let has_topics = request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let rules = [
        (request.group_id.is_empty(), "the group id is empty"),
        (request.member_id.is_empty() && (version >= OWN_ID || !joins), "the member id is empty"),
        (request.instance_id.as_deref() == Some(""), "the instance id is empty"),
        (epoch < ConsumerBeat::RESTARTS, "the member epoch is below -2"),
        (epoch == ConsumerBeat::RESTARTS && request.instance_id.is_none(), "epoch -2 needs an instance id"),
        (joins && request.rebalance_timeout_ms < 0, "a join needs a rebalance timeout"),
        (joins && !has_topics, "a join needs topics or a pattern"),
        (
            joins && request.topic_partitions.as_deref() != Some(&[]),
            "a join needs an empty list of partitions",
        ),
    ];
    rules.into_iter().find_map(|(is_broken, rule)| is_broken.then_some(rule))
}

fn partitions(owned: &[consumer_group_heartbeat_request::TopicPartitions]) -> BTreeSet<PartitionId> {
    let of_topic = |topic: &consumer_group_heartbeat_request::TopicPartitions| {
        let topic_id = TopicId(*topic.topic_id.as_bytes());
        let indexes = topic.partitions.iter().filter_map(|index| u32::try_from(*index).ok());
        indexes.map(|index| PartitionId { topic_id, index }).collect::<Vec<_>>()
    };
    owned.iter().flat_map(of_topic).collect()
}

/// A sentence for errors whose code does not tell the user enough.
pub(crate) fn explain(error: GroupError) -> Option<String> {
    match error {
        GroupError::Node(detail) => Some(detail.message),
        GroupError::Refused(Refusal::InvalidPattern(why)) => Some(why),
        GroupError::Refused(Refusal::NoConsumers) => Some(
            "the classic members of this group need their own assignor; set group.protocol=classic"
                .to_owned(),
        ),
        GroupError::Refused(Refusal::UnreleasedInstance) => Some(
            "a running member has this group.instance.id; stop it, or wait until its session expires"
                .to_owned(),
        ),
        GroupError::Refused(Refusal::OtherType) => Some(plimsoll_proto::v1::ErrorDetail::from(error).message),
        GroupError::Refused(_) => None,
    }
}

fn refusal(code: i16, message: Option<String>) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse::default().with_error_code(code).with_error_message(message.map(text))
}

/// Each answer to a member has its whole assignment, so a lost answer does no harm.
fn response(member_id: StrBytes, told: ConsumerTold, interval_ms: u32) -> ConsumerGroupHeartbeatResponse {
    let answer = ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(member_id))
        .with_member_epoch(told.epoch);
    if told.epoch < 0 {
        return answer;
    }
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for partition in told.assigned {
        topics.entry(partition.topic_id).or_default().push(signed(partition.index));
    }
    let topic = |(id, partitions): (TopicId, Vec<i32>)| {
        TopicPartitions::default().with_topic_id(Uuid::from_bytes(id.0)).with_partitions(partitions)
    };
    let assignment = Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect());
    answer.with_heartbeat_interval_ms(signed(interval_ms)).with_assignment(Some(assignment))
}

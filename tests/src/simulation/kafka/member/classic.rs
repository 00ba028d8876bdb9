//! The classic group protocol, with an eager rebalance: JoinGroup, SyncGroup and Heartbeat.

use std::collections::BTreeSet;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable as _, Encodable, StrBytes};

use super::{Membership, REBALANCE_MS, SESSION_MS};
use crate::simulation::kafka::coordinator::Coordinator;
use crate::simulation::kafka::{INPUT, INPUTS};

/// Version of the subscription and of the assignment.
const EMBEDDED: i16 = 0;

/// Sends a heartbeat, or joins. Returns a code that ends a consumer.
pub(super) async fn beat(coordinator: &mut Coordinator<'_>, member: &mut Membership) -> Result<(), Code> {
    let code = if member.generation.is_some() {
        heartbeat(coordinator, member).await
    } else {
        join(coordinator, member).await
    };
    match code {
        None => return Ok(()),
        Some(Code::UnknownMemberId) => member.id = StrBytes::new(),
        Some(Code::RebalanceInProgress | Code::IllegalGeneration | Code::MemberIdRequired) => {}
        Some(other) => return Err(other),
    }
    member.lose_partitions();
    Ok(())
}

pub(super) async fn leave(coordinator: &mut Coordinator<'_>, member: &Membership) {
    let request =
        LeaveGroupRequest::default().with_group_id(member.group.clone()).with_member_id(member.id.clone());
    coordinator.call(&request, |answer| answer.error_code).await;
}

async fn heartbeat(coordinator: &mut Coordinator<'_>, member: &Membership) -> Option<Code> {
    let request = HeartbeatRequest::default()
        .with_group_id(member.group.clone())
        .with_member_id(member.id.clone())
        .with_generation_id(member.generation?);
    coordinator.call(&request, |answer| answer.error_code).await?.1
}

async fn join(coordinator: &mut Coordinator<'_>, member: &mut Membership) -> Option<Code> {
    let subscription = embedded(&ConsumerProtocolSubscription::default().with_topics(vec![INPUT.into()]));
    let request = JoinGroupRequest::default()
        .with_group_id(member.group.clone())
        .with_member_id(member.id.clone())
        .with_session_timeout_ms(SESSION_MS)
        .with_rebalance_timeout_ms(REBALANCE_MS)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![
            JoinGroupRequestProtocol::default().with_name("range".into()).with_metadata(subscription),
        ]);
    let (joined, code) = coordinator.call(&request, |answer| answer.error_code).await?;
    if matches!(code, None | Some(Code::MemberIdRequired)) {
        member.id = joined.member_id.clone();
    }
    if code.is_some() {
        return code;
    }
    let request = SyncGroupRequest::default()
        .with_group_id(member.group.clone())
        .with_member_id(member.id.clone())
        .with_generation_id(joined.generation_id)
        .with_assignments(assignments(&joined));
    let (synced, code) = coordinator.call(&request, |answer| answer.error_code).await?;
    if code.is_none() {
        member.generation = Some(joined.generation_id);
        member.owned = partitions_in(synced.assignment);
    }
    code
}

/// Only the leader of the group gets the members. It deals the partitions out to them.
fn assignments(joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let members: BTreeSet<_> = joined.members.iter().map(|member| &member.member_id).collect();
    let assignment = |(place, id): (usize, &&StrBytes)| {
        let partitions = INPUTS.skip(place).step_by(members.len()).collect();
        let topic = TopicPartition::default().with_topic(TopicName(INPUT.into())).with_partitions(partitions);
        let assigned = embedded(&ConsumerProtocolAssignment::default().with_assigned_partitions(vec![topic]));
        SyncGroupRequestAssignment::default().with_member_id((*id).clone()).with_assignment(assigned)
    };
    members.iter().enumerate().map(assignment).collect()
}

fn embedded(message: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(EMBEDDED);
    message.encode(&mut bytes, EMBEDDED).expect("a message that fits its version");
    bytes.freeze()
}

fn partitions_in(mut assignment: Bytes) -> BTreeSet<i32> {
    let Ok(version) = assignment.try_get_i16() else { return BTreeSet::new() };
    let decoded = ConsumerProtocolAssignment::decode(&mut assignment, version).expect("a valid assignment");
    decoded.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect()
}

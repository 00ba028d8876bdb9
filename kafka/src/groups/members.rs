//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup: the members of a group.

use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_spu::group::{GroupError, JoinRequest, Joined, KafkaMember, Peer, Refusal, SyncRequest};

use super::coordinator::member_id;
use super::with;
use crate::broker::Broker;
use crate::wire::codes;
use crate::wire::text::text;

/// Session timeouts that a client may choose, in milliseconds.
const SESSION_MS: std::ops::RangeInclusive<u64> = 1000..=1_800_000;
/// First version in which a new member gets its id before it joins.
const ID_FIRST: i16 = 4;
/// First version of a JoinGroup that may leave out the name of the protocol.
const NO_PROTOCOL: i16 = 7;
/// First version that can tell a leader to make no new assignment (KIP-814).
const SKIP_ASSIGNMENT: i16 = 9;

/// Errors that concern no single member.
const OF_THE_COORDINATOR: [Code; 3] =
    [Code::NotCoordinator, Code::CoordinatorNotAvailable, Code::CoordinatorLoadInProgress];

/// The client behind a request.
pub(crate) struct Caller {
    pub(crate) client: StrBytes,
    pub(crate) host: String,
}

fn some(text: &Option<StrBytes>) -> Option<String> {
    text.as_ref().map(|text| text.to_string())
}

fn milliseconds(ms: i32) -> u64 {
    u64::try_from(ms).unwrap_or(0)
}

pub(crate) async fn join(
    broker: &Broker,
    caller: Caller,
    request: JoinGroupRequest,
    version: i16,
) -> JoinGroupResponse {
    let session_ms = milliseconds(request.session_timeout_ms);
    if !SESSION_MS.contains(&session_ms) {
        return refused_join(Code::InvalidSessionTimeout.code(), request.member_id, version);
    }
    let session = Duration::from_millis(session_ms);
    let protocols =
        request.protocols.into_iter().map(|protocol| (protocol.name.to_string(), protocol.metadata));
    let asked = JoinRequest {
        member_id: request.member_id.to_string(),
        new_id: member_id(broker, &caller.client),
        needs_id: version >= ID_FIRST,
        can_keep_assignment: version >= SKIP_ASSIGNMENT,
        instance_id: some(&request.group_instance_id),
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect(),
        session,
        // Version 0 has no time of its own for this.
        rebalance: u64::try_from(request.rebalance_timeout_ms).map_or(session, Duration::from_millis),
        client: caller.client.to_string(),
        host: caller.host,
    };
    let joined = with(broker, |groups| async move { groups.join(&request.group_id, asked).await }).await;
    match joined {
        Ok(joined) => joined_response(joined, version),
        Err(error) => {
            let id = match &error {
                GroupError::Refused(Refusal::MemberIdRequired(id)) => text(id.clone()),
                GroupError::Refused(_) | GroupError::Node(_) => request.member_id,
            };
            // After COORDINATOR_LOAD_IN_PROGRESS, a member of kafkajs keeps its partitions but may stop reading them.
            refused_join(unless_loading(codes::group_error(&error), Code::NotCoordinator.code()), id, version)
        }
    }
}

/// The answer to a member that joined.
pub(crate) fn joined_response(joined: Joined, version: i16) -> JoinGroupResponse {
    let member = |peer: Peer| {
        let member = JoinGroupResponseMember::default().with_member_id(text(peer.member_id));
        let member = member.with_metadata(peer.metadata);
        if version >= 5 { member.with_group_instance_id(peer.instance_id.map(text)) } else { member }
    };
    let answer = JoinGroupResponse::default()
        .with_generation_id(joined.generation)
        .with_protocol_name(Some(text(joined.protocol)))
        .with_leader(text(joined.leader))
        .with_skip_assignment(joined.keeps_assignment)
        .with_member_id(text(joined.member_id))
        .with_members(joined.members.into_iter().map(member).collect());
    if version >= 7 { answer.with_protocol_type(Some(text(joined.protocol_type))) } else { answer }
}

/// The answer to a member that may not join.
pub(crate) fn refused_join(code: i16, member_id: StrBytes, version: i16) -> JoinGroupResponse {
    let no_protocol = (version < NO_PROTOCOL).then(StrBytes::new);
    JoinGroupResponse::default()
        .with_error_code(code)
        .with_member_id(member_id)
        .with_protocol_name(no_protocol)
}

pub(crate) async fn sync(broker: &Broker, request: SyncGroupRequest, version: i16) -> SyncGroupResponse {
    let (kind, protocol) = (request.protocol_type.clone(), request.protocol_name.clone());
    let assignments =
        request.assignments.into_iter().map(|part| (part.member_id.to_string(), part.assignment));
    let asked = SyncRequest {
        member_id: request.member_id.to_string(),
        instance_id: some(&request.group_instance_id),
        generation: request.generation_id,
        protocol_type: some(&kind),
        protocol: some(&protocol),
        assignments: assignments.collect(),
    };
    match with(broker, |groups| async move { groups.sync(&request.group_id, asked).await }).await {
        Ok(assignment) => {
            let answer = SyncGroupResponse::default().with_assignment(assignment);
            if version >= 5 { answer.with_protocol_type(kind).with_protocol_name(protocol) } else { answer }
        }
        Err(error) => {
            let code = unless_loading(codes::group_error(&error), Code::RebalanceInProgress.code());
            SyncGroupResponse::default().with_error_code(code)
        }
    }
}

pub(crate) async fn heartbeat(broker: &Broker, request: HeartbeatRequest) -> HeartbeatResponse {
    let member = KafkaMember {
        id: request.member_id.to_string(),
        instance_id: some(&request.group_instance_id),
        generation: request.generation_id,
    };
    let beat = with(broker, |groups| async move { groups.beat(&request.group_id, member).await }).await;
    HeartbeatResponse::default().with_error_code(unless_loading(codes::group_result(&beat), 0))
}

/// Apache Kafka never answers a Heartbeat or a SyncGroup with COORDINATOR_LOAD_IN_PROGRESS, and some clients end on it.
fn unless_loading(code: i16, instead: i16) -> i16 {
    if code == Code::CoordinatorLoadInProgress.code() { instead } else { code }
}

pub(crate) async fn leave(broker: &Broker, request: LeaveGroupRequest, version: i16) -> LeaveGroupResponse {
    if version < 3 {
        let only = MemberIdentity::default().with_member_id(request.member_id);
        return LeaveGroupResponse::default()
            .with_error_code(leave_one(broker, &request.group_id, &only).await);
    }
    let mut members = Vec::with_capacity(request.members.len());
    for member in request.members {
        let code = leave_one(broker, &request.group_id, &member).await;
        // Clients look for another coordinator only if the whole request has the error.
        if OF_THE_COORDINATOR.iter().any(|error| error.code() == code) {
            return LeaveGroupResponse::default().with_error_code(code);
        }
        let answer = MemberResponse::default().with_member_id(member.member_id).with_error_code(code);
        members.push(answer.with_group_instance_id(member.group_instance_id));
    }
    LeaveGroupResponse::default().with_members(members)
}

async fn leave_one(broker: &Broker, group: &str, member: &MemberIdentity) -> i16 {
    let member = KafkaMember {
        id: member.member_id.to_string(),
        instance_id: some(&member.group_instance_id),
        generation: -1,
    };
    codes::group_result(&with(broker, |groups| async move { groups.leave(group, member).await }).await)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::GroupId;
    use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;

    use super::*;
    use crate::testing::TestBroker;

    #[tokio::test]
    async fn a_rebalance_waits_for_a_silent_member_only_as_long_as_its_timeout_says() {
        let broker = TestBroker::start().await;
        let joined = async || {
            let request = JoinGroupRequest::default()
                .with_group_id(GroupId(text("g")))
                .with_session_timeout_ms(600_000)
                .with_rebalance_timeout_ms(100)
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range"))]);
            let caller = Caller { client: text("test"), host: String::new() };
            let joining = join(&broker.broker, caller, request, 3);
            broker
                .broker
                .host
                .clock
                .timeout(Duration::from_secs(60), joining)
                .await
                .expect("no wait for the session")
        };
        assert_eq!(joined().await.error_code, 0);
        let second = joined().await;
        assert_eq!((second.error_code, second.members.len()), (0, 1));
    }

    #[test]
    fn a_coordinator_that_is_not_ready_ends_no_member() {
        let loading = plimsoll_proto::v1::ErrorDetail::not_written(plimsoll_proto::v1::Reason::NoLeader, "");
        assert_eq!(unless_loading(codes::group_error(&loading.into()), 0), 0);
        assert_eq!(unless_loading(Code::NotCoordinator.code(), 0), Code::NotCoordinator.code());
    }
}

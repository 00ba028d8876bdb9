//! The group protocol `consumer` (KIP-848), in which heartbeats carry everything.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, TopicName};

use super::{Membership, REBALANCE_MS};
use crate::simulation::kafka::INPUT;
use crate::simulation::kafka::client::KafkaClient;
use crate::simulation::kafka::coordinator::Coordinator;

const JOINS: i32 = 0;
const LEAVES: i32 = -1;

/// Sends a heartbeat, which also confirms the last assignment. Returns a code that ends a consumer.
pub(super) async fn beat(
    client: &KafkaClient,
    coordinator: &mut Coordinator<'_>,
    member: &mut Membership,
) -> Result<(), Code> {
    let topic = TopicPartitions::default().with_topic_id(client.topic(INPUT).await.topic_id);
    let owned =
        (!member.owned.is_empty()).then(|| topic.with_partitions(member.owned.iter().copied().collect()));
    let request = request(member, member.generation.unwrap_or(JOINS))
        .with_rebalance_timeout_ms(REBALANCE_MS)
        .with_subscribed_topic_names(Some(vec![TopicName(INPUT.into())]))
        .with_topic_partitions(Some(owned.into_iter().collect()));
    match coordinator.call(&request, |answer| answer.error_code).await {
        None => {}
        Some((answer, None)) => {
            member.generation = Some(answer.member_epoch);
            if let Some(assignment) = answer.assignment {
                member.owned =
                    assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions).collect();
            }
        }
        Some((_, Some(Code::UnknownMemberId | Code::FencedMemberEpoch))) => member.lose_partitions(),
        Some((_, Some(other))) => return Err(other),
    }
    Ok(())
}

pub(super) async fn leave(coordinator: &mut Coordinator<'_>, member: &Membership) {
    coordinator.call(&request(member, LEAVES), |answer| answer.error_code).await;
}

fn request(member: &Membership, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(member.group.clone())
        .with_member_id(member.id.clone())
        .with_member_epoch(epoch)
}

//! AlterPartitionReassignments, ListPartitionReassignments and ElectLeaders: the nodes of a partition.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ReplicaAssignment};

use super::{Refused, assignment, code_and_message};
use crate::broker::Broker;
use crate::records::find;
use crate::wire::text::{broker as id_of, signed, topic as name_of};

/// The kind of election that makes the first replica the leader again.
const PREFERRED: i8 = 0;

pub(crate) async fn alter(
    broker: &Broker,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let answer =
                ReassignablePartitionResponse::default().with_partition_index(partition.partition_index);
            let moved = move_one(broker, &topic.name, partition, request.allow_replication_factor_change);
            let (code, message) = code_and_message(moved.await);
            partitions.push(answer.with_error_code(code).with_error_message(message));
        }
        topics.push(ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change)
        .with_error_message(None)
        .with_responses(topics)
}

/// Moves a partition to these nodes. Without any, cancels the move in progress.
async fn move_one(
    broker: &Broker,
    topic: &str,
    wanted: ReassignablePartition,
    may_change_count: bool,
) -> Result<(), Refused> {
    let image = broker.image();
    let (partition, _, info) = find(&image, topic, wanted.partition_index)?;
    let to = wanted.replicas.map(|chosen| assignment::nodes(&image, &chosen)).transpose()?;
    match (&to, &info.reassignment) {
        (None, None) => {
            return Err(Refused::new(Code::NoReassignmentInProgress, "the partition does not move"));
        }
        // Kafka's tool repeats the request to change a throttle.
        (Some(to), Some(moving)) if moving.to.iter().map(|replica| &replica.spu_id).eq(to) => return Ok(()),
        (Some(_), Some(_)) => {
            let why = "the partition moves to other nodes; wait for that, or cancel it";
            return Err(Refused::new(Code::ReassignmentInProgress, why));
        }
        (Some(to), None) if !may_change_count && to.len() != info.replicas.len() => {
            let why = format!(
                "the partition has {} replicas, and the request forbids another number",
                info.replicas.len()
            );
            return Err(Refused::new(Code::InvalidReplicationFactor, why));
        }
        (Some(_), None) | (None, Some(_)) => {}
    }
    let request = v1::ReassignRequest {
        topic: topic.to_owned(),
        partition: partition.index,
        cancel: to.is_none(),
        to: to.unwrap_or_default(),
        // Kafka's tools have no other way to lower the replication factor.
        may_lower_minimum: true,
        ..Default::default()
    };
    reassign(broker, request).await.map_err(assignment::refusal)
}

/// Asks the controllers, and waits until this node has the result.
pub(super) async fn reassign(broker: &Broker, request: v1::ReassignRequest) -> Result<(), v1::ErrorDetail> {
    let moved = broker
        .controllers
        .call(|mut admin| {
            let request = request.clone();
            async move { admin.reassign(request).await }
        })
        .await?;
    broker.controllers.visible(moved.version).await;
    Ok(())
}

/// Lists the partitions that move.
pub(crate) fn list(
    image: &MetadataImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let is_wanted = |topic: &str, partition: u32| match &request.topics {
        None => true,
        Some(wanted) => wanted
            .iter()
            .any(|one| **one.name == *topic && one.partition_indexes.contains(&signed(partition))),
    };
    let nodes = |replicas: &mut dyn Iterator<Item = &ReplicaAssignment>| {
        replicas.map(|replica| id_of(SpuId(replica.spu_id))).collect::<Vec<_>>()
    };
    let one = |partition: &v1::PartitionInfo| {
        // Kafka does not count a move between the volumes of a node.
        let changes_nodes =
            |moving: &&v1::Reassignment| nodes(&mut moving.from.iter()) != nodes(&mut moving.to.iter());
        let moving = partition.reassignment.as_ref().filter(changes_nodes)?;
        let is_in =
            |all: &[ReplicaAssignment], one: &&ReplicaAssignment| all.iter().any(|r| r.spu_id == one.spu_id);
        let moving = OngoingPartitionReassignment::default()
            .with_partition_index(signed(partition.index))
            .with_replicas(nodes(&mut partition.replicas.iter()))
            .with_adding_replicas(nodes(
                &mut moving.to.iter().filter(|replica| !is_in(&moving.from, replica)),
            ))
            .with_removing_replicas(nodes(
                &mut moving.from.iter().filter(|replica| !is_in(&moving.to, replica)),
            ));
        Some(moving)
    };
    let topic = |topic: &v1::TopicInfo| {
        let wanted = topic.partitions.iter().filter(|partition| is_wanted(&topic.name, partition.index));
        let partitions: Vec<_> = wanted.filter_map(one).collect();
        let answer = OngoingTopicReassignment::default().with_name(name_of(topic.name.clone()));
        (!partitions.is_empty()).then(|| answer.with_partitions(partitions))
    };
    let topics = image.topics.values().filter(|topic| !is_internal(&topic.name)).filter_map(topic);
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics.collect())
}

pub(crate) async fn elect(broker: &Broker, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let image = broker.image();
    let all = |topic: &v1::TopicInfo| {
        let partitions = topic.partitions.iter().map(|partition| signed(partition.index)).collect();
        TopicPartitions::default().with_topic(name_of(topic.name.clone())).with_partitions(partitions)
    };
    let every_topic = || image.topics.values().filter(|topic| !is_internal(&topic.name)).map(all).collect();
    let (mut results, is_for_all) = (Vec::new(), request.topic_partitions.is_none());
    for topic in request.topic_partitions.unwrap_or_else(every_topic) {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for index in topic.partitions {
            let answer = PartitionResult::default().with_partition_id(index);
            let (code, message) =
                code_and_message(elect_one(broker, &topic.topic, index, request.election_type).await);
            // The answer for all partitions leaves out those that have their leader.
            if !is_for_all || code != Code::ElectionNotNeeded.code() {
                partitions.push(answer.with_error_code(code).with_error_message(message));
            }
        }
        results
            .push(ReplicaElectionResult::default().with_topic(topic.topic).with_partition_result(partitions));
    }
    ElectLeadersResponse::default().with_replica_election_results(results)
}

/// Makes the first replica the leader again. Never elects one that may lack records: people decide that with
/// `plimsoll partition elect`, which tells what it costs.
async fn elect_one(broker: &Broker, topic: &str, index: i32, kind: i8) -> Result<(), Refused> {
    let image = broker.image();
    let (partition, _, info) = find(&image, topic, index)?;
    let preferred = info.replicas.first().map_or(0, |replica| replica.spu_id);
    if info.leader != 0 && (info.leader == preferred || kind != PREFERRED) {
        return Err(Refused::new(Code::ElectionNotNeeded, format!("node {} leads already", info.leader)));
    }
    if kind != PREFERRED {
        let message = "records may be lost; see what it costs with `plimsoll partition elect`";
        return Err(Refused::new(Code::EligibleLeadersNotAvailable, message));
    }
    let request = v1::ElectLeaderRequest {
        topic: topic.to_owned(),
        partition: partition.index,
        spu_id: preferred,
        unclean: false,
        dry_run: false,
    };
    let elected = broker
        .controllers
        .call(|mut admin| {
            let request = request.clone();
            async move { admin.elect_leader(request).await }
        })
        .await?;
    if !elected.elected {
        let message = format!("node {preferred} can't lead the partition now");
        return Err(Refused::new(Code::PreferredLeaderNotAvailable, message));
    }
    broker.controllers.visible(elected.version).await;
    Ok(())
}

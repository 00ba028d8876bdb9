//! DescribeCluster and DescribeQuorum: the nodes and the controllers. Also the feature level, which ApiVersions reports.

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, BrokerId, DescribeClusterRequest, DescribeClusterResponse,
    DescribeQuorumRequest, DescribeQuorumResponse,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{ClusterStatusRequest, ClusterStatusResponse, ControllerStatus, SpuInfo};

use super::Refused;
use crate::broker::Broker;
use crate::client::Sight;
use crate::metadata::{host_and_port, is_up};
use crate::operations;
use crate::wire::text::{broker as id_of, signed_long, text, topic};
use crate::wire::{self, Broken};

/// Kinds of endpoints.
const NODES: i8 = 1;
const CONTROLLERS: i8 = 2;
/// Kafka's name for the Raft log of the controllers. It has only partition 0.
const RAFT_LOG: &str = "__cluster_metadata";
/// First version of DescribeQuorum with messages and addresses.
const ADDRESSES: i16 = 2;
/// First version of ApiVersions with features.
const FEATURES: i16 = 3;
/// First version in which a client names the node that it expects.
const EXPECTED_NODE: i16 = 5;
/// Name of the feature level for Kafka clients.
const FEATURE_LEVEL: &str = "plimsoll.version";
/// Kafka's feature and level with which producers raise their epoch with each transaction (KIP-890).
const TRANSACTION_VERSION: (&str, i16) = ("transaction.version", 2);
/// Kafka's feature and level for share groups.
const SHARE_VERSION: (&str, i16) = ("share.version", 1);

pub(crate) fn describe(
    broker: &Broker,
    request: &DescribeClusterRequest,
    sight: &Sight,
) -> DescribeClusterResponse {
    if request.endpoint_type != NODES {
        let is_known = request.endpoint_type == CONTROLLERS;
        let code = if is_known { Code::MismatchedEndpointType } else { Code::UnsupportedEndpointType };
        let why = text("only storage nodes serve Kafka clients");
        return DescribeClusterResponse::default().with_error_code(code.code()).with_error_message(Some(why));
    }
    let node = |spu: &SpuInfo| {
        let (host, port) = broker.advertised.endpoint(spu)?;
        let node = DescribeClusterBroker::default().with_broker_id(id_of(SpuId(spu.spu_id)));
        let rack = (!spu.rack.is_empty()).then(|| text(spu.rack.clone()));
        Some(node.with_host(host).with_port(port).with_rack(rack).with_is_fenced(!is_up(spu)))
    };
    let image = broker.image();
    let nodes = image.spus.values().filter(|spu| request.include_fenced_brokers || is_up(spu));
    let answer = DescribeClusterResponse::default()
        .with_cluster_id(text(image.cluster_id.to_string()))
        .with_controller_id(id_of(broker.me()))
        .with_brokers(nodes.filter_map(node).collect());
    match request.include_cluster_authorized_operations {
        true => answer.with_cluster_authorized_operations(operations::on_cluster(sight)),
        false => answer,
    }
}

/// Answers ApiVersions. A client may name the node that it expects at this address (KIP-1242).
pub(crate) fn versions(
    broker: &Broker,
    body: &mut Bytes,
    version: i16,
) -> Result<ApiVersionsResponse, Broken> {
    let request =
        if version >= EXPECTED_NODE { wire::read(body, version)? } else { ApiVersionsRequest::default() };
    let (image, refused) =
        (broker.image(), |code: Code| ApiVersionsResponse::default().with_error_code(code.code()));
    Ok(match (request.cluster_id, request.node_id) {
        (Some(_), -1) | (None, 0..) => refused(Code::InvalidRequest),
        (Some(cluster), node) if *cluster != image.cluster_id.to_string() || node != id_of(broker.me()).0 => {
            refused(Code::RebootstrapRequired)
        }
        _ => with_features(wire::versions(), image.feature_level, version),
    })
}

/// Adds the feature level of the cluster to the table of versions.
pub(crate) fn with_features(
    answer: ApiVersionsResponse,
    level: FeatureLevel,
    version: i16,
) -> ApiVersionsResponse {
    if version < FEATURES {
        return answer;
    }
    let number = |level: FeatureLevel| saturate::<i16>(level.to_wire());
    let supported = |(name, max): (&'static str, i16)| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version(1)
            .with_max_version(max)
    };
    let finalized = |(name, level): (&'static str, i16)| {
        let key = FinalizedFeatureKey::default().with_name(StrBytes::from_static_str(name));
        key.with_min_version_level(level).with_max_version_level(level)
    };
    let known = [(FEATURE_LEVEL, number(FeatureLevel::NEWEST)), TRANSACTION_VERSION, SHARE_VERSION];
    let in_use = [(FEATURE_LEVEL, number(level)), TRANSACTION_VERSION, SHARE_VERSION];
    // The level never falls, so it can serve as its own epoch.
    let answer = answer.with_finalized_features_epoch(level.to_wire().into());
    answer
        .with_supported_features(known.map(supported).into())
        .with_finalized_features(in_use.map(finalized).into())
}

pub(crate) async fn quorum(
    broker: &Broker,
    request: DescribeQuorumRequest,
    version: i16,
) -> DescribeQuorumResponse {
    let is_raft_log = matches!(&request.topics[..], [topic] if **topic.topic_name == *RAFT_LOG
        && matches!(&topic.partitions[..], [partition] if partition.partition_index == 0));
    let status = if is_raft_log {
        let ask = |mut admin: plimsoll_proto::v1::admin_client::AdminClient<_>| async move {
            admin.cluster_status(ClusterStatusRequest { stale: false }).await
        };
        broker.controllers.call(ask).await.map_err(Refused::from)
    } else {
        Err(Refused::new(Code::UnknownTopicOrPartition, format!("ask for partition 0 of {RAFT_LOG}")))
    };
    quorum_response(status, version)
}

/// The controllers are the voters. Storage nodes do not copy the Raft log, so there are no observers.
pub(crate) fn quorum_response(
    status: Result<ClusterStatusResponse, Refused>,
    version: i16,
) -> DescribeQuorumResponse {
    let answer = DescribeQuorumResponse::default();
    let status = match status {
        Ok(status) => status,
        Err(refused) if version < ADDRESSES => return answer.with_error_code(refused.code),
        Err(refused) => return answer.with_error_code(refused.code).with_error_message(refused.text()),
    };
    let narrow = |number: u64| saturate::<i32>(number);
    let voter = |controller: &ControllerStatus| {
        let voter = ReplicaState::default().with_replica_id(BrokerId(narrow(controller.controller_id)));
        // A follower may have entries that the leader has not applied yet. Kafka's tool would show a negative lag.
        voter.with_log_end_offset(signed_long(controller.applied_index.min(status.applied_index)))
    };
    let log = PartitionData::default()
        .with_leader_id(BrokerId(narrow(status.leader)))
        .with_leader_epoch(narrow(status.term))
        .with_high_watermark(signed_long(status.applied_index))
        .with_current_voters(status.controllers.iter().map(voter).collect());
    let log = TopicData::default().with_topic_name(topic(RAFT_LOG)).with_partitions(vec![log]);
    let node = |controller: &ControllerStatus| {
        let (host, port) = host_and_port(&controller.address)?;
        let listener = Listener::default().with_name(text("CONTROLLER")).with_host(host).with_port(port);
        Some(
            Node::default()
                .with_node_id(BrokerId(narrow(controller.controller_id)))
                .with_listeners(vec![listener]),
        )
    };
    let nodes = status.controllers.iter().filter(|_| version >= ADDRESSES).filter_map(node);
    answer.with_topics(vec![log]).with_nodes(nodes.collect())
}

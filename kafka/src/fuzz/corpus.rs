//! Good messages, with which fuzzing starts.

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{self as m, ApiKey, GroupId, RequestHeader, RequestKind};
use kafka_protocol::protocol::{StrBytes, encode_request_header_into_buffer};
use plimsoll_proto::access::Mechanism;

use super::{ACCESS, OWN, PASSWORD, USER};
use crate::sasl::scram;
use crate::sasl::testing::prove;
use crate::wire::APIS;
use crate::wire::text::{text, topic};

/// Good inputs for this target. Empty for an unknown name.
///
/// # Panics
/// If a good message can't be written.
pub fn corpus(target: &str) -> Vec<Vec<u8>> {
    match target {
        "kafka" => requests(),
        "sasl" => logins(),
        _ => Vec::new(),
    }
}

fn logins() -> Vec<Vec<u8>> {
    let first = format!("n,,n={USER},r=theirs");
    let (_, answer) = scram::challenge(&ACCESS, Mechanism::Sha256, &first, "ours").expect("a good message");
    let scram = format!("{first}\n{}", prove(&first, &answer, PASSWORD));
    vec![format!("\0\0{USER}\0{PASSWORD}").into_bytes(), [b"\x01", scram.as_bytes()].concat()]
}

/// Requests for a topic and a group that the user may read, and for others, at each version.
fn requests() -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    for api in APIS {
        // Versions 0 to 2 of Produce are only told.
        let min = if api.key == ApiKey::Produce { 3 } else { api.min };
        for version in min..=api.max {
            if let Some(request) = sample(api.key, version) {
                found.push(frame(api.key, version, &request));
            }
        }
    }
    found
}

fn frame(api: ApiKey, version: i16, request: &RequestKind) -> Vec<u8> {
    let header = RequestHeader::default()
        .with_request_api_key(api as i16)
        .with_request_api_version(version)
        .with_client_id(Some(StrBytes::from_static_str("fuzz")));
    let mut bytes = BytesMut::new();
    encode_request_header_into_buffer(&mut bytes, &header).expect("a good header");
    request.encode(&mut bytes, version).unwrap_or_else(|error| panic!("{api:?} {version}: {error}"));
    bytes.to_vec()
}

const NAMES: [&str; 2] = [OWN, "other"];

/// A request that names both topics or groups. `None` for those that are easy to find from another one.
fn sample(api: ApiKey, version: i16) -> Option<RequestKind> {
    let groups = || NAMES.map(|name| GroupId(text(name)));
    Some(match api {
        ApiKey::Produce => {
            let mut batch = BytesMut::new();
            batch.put_bytes(7, 70);
            let data = PartitionProduceData::default().with_records(Some(batch.freeze()));
            let of = |name| {
                TopicProduceData::default().with_name(topic(name)).with_partition_data(vec![data.clone()])
            };
            m::ProduceRequest::default().with_acks(1).with_topic_data(NAMES.map(of).to_vec()).into()
        }
        ApiKey::Fetch => {
            let partitions = vec![FetchPartition::default()];
            let of = |name| FetchTopic::default().with_topic(topic(name)).with_partitions(partitions.clone());
            m::FetchRequest::default().with_topics(NAMES.map(of).to_vec()).into()
        }
        ApiKey::ListOffsets => {
            let partitions = vec![ListOffsetsPartition::default()];
            let of =
                |name| ListOffsetsTopic::default().with_name(topic(name)).with_partitions(partitions.clone());
            m::ListOffsetsRequest::default().with_topics(NAMES.map(of).to_vec()).into()
        }
        ApiKey::Metadata => {
            let of = |name| MetadataRequestTopic::default().with_name(Some(topic(name)));
            m::MetadataRequest::default().with_topics(Some(NAMES.map(of).to_vec())).into()
        }
        ApiKey::OffsetCommit => {
            let partitions = vec![OffsetCommitRequestPartition::default()];
            let of = |name| {
                OffsetCommitRequestTopic::default().with_name(topic(name)).with_partitions(partitions.clone())
            };
            let request = m::OffsetCommitRequest::default().with_topics(NAMES.map(of).to_vec());
            request.with_group_id(GroupId(text(OWN))).into()
        }
        ApiKey::OffsetFetch if version >= 8 => {
            let of = |name| {
                OffsetFetchRequestTopics::default().with_name(topic(name)).with_partition_indexes(vec![0])
            };
            let topics = NAMES.map(of).to_vec();
            let group =
                |id| OffsetFetchRequestGroup::default().with_group_id(id).with_topics(Some(topics.clone()));
            m::OffsetFetchRequest::default().with_groups(groups().map(group).to_vec()).into()
        }
        ApiKey::OffsetFetch => {
            let of = |name| {
                OffsetFetchRequestTopic::default().with_name(topic(name)).with_partition_indexes(vec![0])
            };
            let request = m::OffsetFetchRequest::default().with_topics(Some(NAMES.map(of).to_vec()));
            request.with_group_id(GroupId(text(OWN))).into()
        }
        ApiKey::FindCoordinator if version >= 4 => {
            m::FindCoordinatorRequest::default().with_coordinator_keys(NAMES.map(text).to_vec()).into()
        }
        ApiKey::FindCoordinator => m::FindCoordinatorRequest::default().with_key(text(OWN)).into(),
        ApiKey::JoinGroup => m::JoinGroupRequest::default().with_group_id(GroupId(text("other"))).into(),
        ApiKey::DescribeGroups => m::DescribeGroupsRequest::default().with_groups(groups().to_vec()).into(),
        ApiKey::CreateTopics => {
            let of = |name| CreatableTopic::default().with_name(topic(name));
            m::CreateTopicsRequest::default().with_topics(NAMES.map(of).to_vec()).into()
        }
        ApiKey::DeleteTopics if version >= 6 => {
            let by_name = DeleteTopicState::default().with_name(Some(topic(OWN)));
            let by_id = DeleteTopicState::default().with_topic_id(uuid::Uuid::from_bytes(super::TOPIC_ID.0));
            m::DeleteTopicsRequest::default().with_topics(vec![by_name, by_id]).into()
        }
        ApiKey::DescribeConfigs => {
            let of = |kind, name| {
                DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(text(name))
            };
            m::DescribeConfigsRequest::default().with_resources(vec![of(2, OWN), of(4, "1")]).into()
        }
        ApiKey::ConsumerGroupDescribe => {
            m::ConsumerGroupDescribeRequest::default().with_group_ids(groups().to_vec()).into()
        }
        ApiKey::ConsumerGroupHeartbeat => {
            let request = m::ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId(text(OWN)));
            request.with_subscribed_topic_names(Some(NAMES.map(topic).to_vec())).into()
        }
        ApiKey::SaslAuthenticate => {
            m::SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(b"n,,")).into()
        }
        _ => return crate::queues::samples::sample(api, OWN, uuid::Uuid::from_bytes(super::TOPIC_ID.0)),
    })
}

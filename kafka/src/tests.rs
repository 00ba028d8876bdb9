//! Every request at every version that clients are told, and bytes that are no requests at all.

mod fetching;
mod groups;
mod listeners;
mod markers;
mod new_leader;
pub(crate) mod offsets_view;
pub(crate) mod producing;
mod sessions;
mod tools;
mod topic_ids;
pub(crate) mod transactions;

use bytes::Bytes;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    self as m, ApiKey, GroupId, RequestKind, ResponseKind, elect_leaders_request,
    incremental_alter_configs_request,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_host::Peer;
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord};
use plimsoll_proto::v1::{ClusterStatusResponse, ControllerStatus, InitProducerResponse};

use crate::admin::{Refused, cluster, producers, topics};
use crate::client::Client;
use crate::testing::{TOPIC, TOPIC_UUID, TestBroker, frame};
use crate::wire::text::{text, topic};
use crate::wire::{APIS, Call, encode};

pub(crate) fn batch() -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord { value: Some(b"x"), timestamp_ms: 1_700_000_000_000, ..NewRecord::default() };
    builder.push(&record).expect("a small record");
    builder.build_shared().expect("a small batch")
}

fn group() -> GroupId {
    GroupId(text("g"))
}

/// A request that the node can answer without a controller. `None` if there is none.
#[expect(clippy::too_many_lines, reason = "one line or two for each request")]
pub(crate) fn sample(api: ApiKey, version: i16) -> Option<RequestKind> {
    Some(match api {
        ApiKey::Produce => {
            let data = PartitionProduceData::default().with_records(Some(batch()));
            let topic = TopicProduceData::default()
                .with_topic_id(TOPIC_UUID)
                .with_name(topic(TOPIC))
                .with_partition_data(vec![data]);
            m::ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(1000)
                .with_topic_data(vec![topic])
                .into()
        }
        ApiKey::Fetch => {
            let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
            let topic = FetchTopic::default()
                .with_topic_id(TOPIC_UUID)
                .with_topic(topic(TOPIC))
                .with_partitions(vec![partition]);
            m::FetchRequest::default().with_max_wait_ms(10).with_min_bytes(1).with_topics(vec![topic]).into()
        }
        ApiKey::ListOffsets => {
            let at = |time| ListOffsetsPartition::default().with_timestamp(time);
            let topic = ListOffsetsTopic::default().with_name(topic(TOPIC));
            let topic = topic.with_partitions(vec![at(-1), at(-2), at(-3), at(1_600_000_000_000)]);
            m::ListOffsetsRequest::default().with_topics(vec![topic]).into()
        }
        ApiKey::DeleteRecords => {
            let to = |offset| DeleteRecordsPartition::default().with_offset(offset);
            let topic = DeleteRecordsTopic::default().with_name(topic(TOPIC));
            let topic = topic.with_partitions(vec![to(0), to(-1), to(-2)]);
            m::DeleteRecordsRequest::default().with_timeout_ms(1000).with_topics(vec![topic]).into()
        }
        ApiKey::DescribeProducers => markers::describe().into(),
        ApiKey::WriteTxnMarkers => markers::abort(7, 0).into(),
        ApiKey::Metadata => {
            let wanted = |name: &str| MetadataRequestTopic::default().with_name(Some(topic(name.to_owned())));
            let topics = Some(vec![wanted(TOPIC), wanted("missing"), wanted("__offsets")]);
            m::MetadataRequest::default().with_topics(topics).into()
        }
        ApiKey::OffsetCommit => {
            let partition = OffsetCommitRequestPartition::default().with_committed_offset(1);
            let topic = OffsetCommitRequestTopic::default().with_topic_id(TOPIC_UUID).with_name(topic(TOPIC));
            let topics = vec![topic.with_partitions(vec![partition])];
            m::OffsetCommitRequest::default().with_group_id(group()).with_topics(topics).into()
        }
        ApiKey::OffsetFetch if version >= 8 => {
            let topic = OffsetFetchRequestTopics::default()
                .with_topic_id(TOPIC_UUID)
                .with_name(topic(TOPIC))
                .with_partition_indexes(vec![0, 1]);
            let asked =
                OffsetFetchRequestGroup::default().with_group_id(group()).with_topics(Some(vec![topic]));
            m::OffsetFetchRequest::default().with_groups(vec![asked]).into()
        }
        ApiKey::OffsetFetch => {
            let topic =
                OffsetFetchRequestTopic::default().with_name(topic(TOPIC)).with_partition_indexes(vec![0, 1]);
            m::OffsetFetchRequest::default().with_group_id(group()).with_topics(Some(vec![topic])).into()
        }
        ApiKey::FindCoordinator if version >= 4 => {
            m::FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]).into()
        }
        ApiKey::FindCoordinator => m::FindCoordinatorRequest::default().with_key(text("g")).into(),
        ApiKey::JoinGroup => {
            m::JoinGroupRequest::default().with_group_id(group()).with_session_timeout_ms(6000).into()
        }
        ApiKey::ConsumerGroupHeartbeat => {
            let topics = Some(vec![topic(TOPIC)]);
            m::ConsumerGroupHeartbeatRequest::default()
                .with_group_id(GroupId(text("new")))
                .with_member_id(text("m"))
                .with_rebalance_timeout_ms(60_000)
                .with_topic_partitions(Some(Vec::new()))
                .with_subscribed_topic_names(topics)
                .into()
        }
        ApiKey::ConsumerGroupDescribe => m::ConsumerGroupDescribeRequest::default()
            .with_group_ids(vec![GroupId(text("new")), group()])
            .into(),
        ApiKey::SyncGroup => m::SyncGroupRequest::default().with_group_id(group()).into(),
        ApiKey::Heartbeat => m::HeartbeatRequest::default().with_group_id(group()).into(),
        ApiKey::LeaveGroup if version >= 3 => {
            let member = MemberIdentity::default().with_member_id(text("nobody"));
            m::LeaveGroupRequest::default().with_group_id(group()).with_members(vec![member]).into()
        }
        ApiKey::LeaveGroup => m::LeaveGroupRequest::default().with_group_id(group()).into(),
        ApiKey::DescribeGroups => {
            m::DescribeGroupsRequest::default().with_groups(vec![group(), GroupId(text("missing"))]).into()
        }
        ApiKey::ListGroups => m::ListGroupsRequest::default().into(),
        ApiKey::DeleteGroups => {
            m::DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("none"))]).into()
        }
        ApiKey::OffsetDelete => {
            let partitions = vec![OffsetDeleteRequestPartition::default()];
            let topic =
                OffsetDeleteRequestTopic::default().with_name(topic(TOPIC)).with_partitions(partitions);
            m::OffsetDeleteRequest::default()
                .with_group_id(GroupId(text("none")))
                .with_topics(vec![topic])
                .into()
        }
        ApiKey::ApiVersions => m::ApiVersionsRequest::default().into(),
        ApiKey::SaslHandshake => m::SaslHandshakeRequest::default().with_mechanism(text("PLAIN")).into(),
        ApiKey::SaslAuthenticate => m::SaslAuthenticateRequest::default().into(),
        ApiKey::CreateTopics => {
            let new = |name: &str| {
                let topic = CreatableTopic::default().with_name(topic(name.to_owned()));
                topic.with_num_partitions(-1).with_replication_factor(-1)
            };
            m::CreateTopicsRequest::default()
                .with_topics(vec![new("new"), new(TOPIC)])
                .with_validate_only(true)
                .into()
        }
        ApiKey::CreatePartitions => {
            let more =
                CreatePartitionsTopic::default().with_name(topic(TOPIC)).with_count(2).with_assignments(None);
            m::CreatePartitionsRequest::default().with_topics(vec![more]).with_validate_only(true).into()
        }
        ApiKey::DescribeConfigs => {
            let of = |kind, name: &str| {
                let resource = DescribeConfigsResource::default().with_resource_type(kind);
                resource.with_resource_name(text(name)).with_configuration_keys(None)
            };
            let resources = vec![of(2, TOPIC), of(2, "missing"), of(4, "1")];
            m::DescribeConfigsRequest::default().with_resources(resources).with_include_synonyms(true).into()
        }
        ApiKey::AlterConfigs => {
            let config =
                AlterableConfig::default().with_name(text("retention.ms")).with_value(Some(text("1000")));
            let resource =
                AlterConfigsResource::default().with_resource_type(2).with_resource_name(text(TOPIC));
            let resources = vec![resource.with_configs(vec![config]), AlterConfigsResource::default()];
            m::AlterConfigsRequest::default().with_resources(resources).with_validate_only(true).into()
        }
        ApiKey::IncrementalAlterConfigs => {
            let resource = incremental_alter_configs_request::AlterConfigsResource::default();
            let resources =
                vec![resource.clone().with_resource_type(2).with_resource_name(text(TOPIC)), resource];
            m::IncrementalAlterConfigsRequest::default()
                .with_resources(resources)
                .with_validate_only(true)
                .into()
        }
        ApiKey::AlterReplicaLogDirs => {
            let topic = AlterReplicaLogDirTopic::default().with_name(topic(TOPIC)).with_partitions(vec![0]);
            let dir = AlterReplicaLogDir::default().with_path(text("/nowhere")).with_topics(vec![topic]);
            m::AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]).into()
        }
        ApiKey::ElectLeaders => {
            let topic = elect_leaders_request::TopicPartitions::default().with_topic(topic(TOPIC));
            let topics = Some(vec![topic.with_partitions(vec![0, 9])]);
            m::ElectLeadersRequest::default().with_topic_partitions(topics).into()
        }
        ApiKey::AlterPartitionReassignments => {
            let partition = ReassignablePartition::default().with_replicas(None);
            let topic = ReassignableTopic::default().with_name(topic(TOPIC)).with_partitions(vec![partition]);
            m::AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]).into()
        }
        ApiKey::ListPartitionReassignments => {
            m::ListPartitionReassignmentsRequest::default().with_topics(None).into()
        }
        ApiKey::DescribeCluster => m::DescribeClusterRequest::default().into(),
        ApiKey::DescribeQuorum => m::DescribeQuorumRequest::default().into(),
        ApiKey::DescribeLogDirs => m::DescribeLogDirsRequest::default().with_topics(None).into(),
        ApiKey::DescribeClientQuotas => m::DescribeClientQuotasRequest::default().into(),
        ApiKey::AlterClientQuotas => {
            let without_names = m::alter_client_quotas_request::EntryData::default();
            m::AlterClientQuotasRequest::default().with_entries(vec![without_names]).into()
        }
        ApiKey::OffsetForLeaderEpoch => {
            let at = |epoch| OffsetForLeaderPartition::default().with_leader_epoch(epoch);
            let topic =
                OffsetForLeaderTopic::default().with_topic(topic(TOPIC)).with_partitions(vec![at(0), at(1)]);
            m::OffsetForLeaderEpochRequest::default().with_topics(vec![topic]).into()
        }
        ApiKey::AddPartitionsToTxn => transactions::add_partitions(transactions::STRANGER, &[TOPIC]).into(),
        ApiKey::AddOffsetsToTxn => transactions::add_offsets(transactions::STRANGER).into(),
        ApiKey::TxnOffsetCommit => transactions::offset_commit(transactions::STRANGER, 1).into(),
        ApiKey::EndTxn => transactions::end(transactions::STRANGER, true).into(),
        ApiKey::DescribeTransactions => {
            m::DescribeTransactionsRequest::default().with_transactional_ids(vec![transactions::id()]).into()
        }
        ApiKey::ListTransactions => m::ListTransactionsRequest::default().into(),
        ApiKey::ListConfigResources => m::ListConfigResourcesRequest::default().into(),
        ApiKey::DescribeTopicPartitions => {
            let topics =
                vec![m::describe_topic_partitions_request::TopicRequest::default().with_name(topic(TOPIC))];
            m::DescribeTopicPartitionsRequest::default().with_topics(topics).into()
        }
        _ => {
            return crate::access::tests::sample(api)
                .or_else(|| crate::queues::samples::sample(api, TOPIC, crate::testing::TOPIC_UUID));
        }
    })
}

#[tokio::test]
async fn every_answer_can_be_read_at_every_version_that_clients_are_told() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    let mut left_out = Vec::new();
    for api in APIS {
        // Versions 0 to 2 of Produce are only told.
        let min = if api.key == ApiKey::Produce { 3 } else { api.min };
        for version in min..=api.max {
            match sample(api.key, version) {
                Some(request) => drop(wire.ask(api.key, version, &request).await),
                None => left_out.push(api.key),
            }
        }
    }
    left_out.dedup();
    assert_eq!(left_out, [ApiKey::DeleteTopics, ApiKey::InitProducerId], "they are in the next test");
}

#[test]
fn answers_of_controllers_can_be_written_at_every_version() {
    let refused = || Refused { code: 3, message: "why".to_owned() };
    for api in APIS {
        let call = |version| Call { api: api.key, version, correlation: 1, client: StrBytes::new() };
        for version in api.min..=api.max {
            let answers: Vec<ResponseKind> = match api.key {
                ApiKey::DeleteTopics => [Ok(()), Err(refused())]
                    .map(|deleted| {
                        let named = m::delete_topics_request::DeleteTopicState::default()
                            .with_name(Some(topic(TOPIC)));
                        let one = topics::deleted_response(named, deleted, version);
                        m::DeleteTopicsResponse::default().with_responses(vec![one]).into()
                    })
                    .into(),
                ApiKey::InitProducerId => {
                    [Ok(InitProducerResponse { producer_id: 5, producer_epoch: 1 }), Err(refused())]
                        .map(|given| producers::response(given).into())
                        .into()
                }
                ApiKey::DescribeQuorum => {
                    let controller = ControllerStatus { address: "c:1".to_owned(), ..Default::default() };
                    let status =
                        ClusterStatusResponse { controllers: vec![controller], ..Default::default() };
                    vec![cluster::quorum_response(Ok(status), version).into()]
                }
                _ => continue,
            };
            for answer in answers {
                encode(&call(version), &answer).expect("it can be written");
            }
        }
    }
}

#[test]
fn the_manual_has_the_same_table() {
    let manual = include_str!("../../docs/reference/kafka.md");
    let row = |api: &crate::wire::Api| format!("| {:?} | {} to {} |", api.key, api.min, api.max);
    let wanted: Vec<String> = APIS.iter().map(row).collect();
    let (_, table) = manual.split_once("| request | versions |\n|---|---|\n").expect("a table of requests");
    let found: Vec<&str> = table.lines().take_while(|line| line.starts_with('|')).collect();
    assert_eq!(found, wanted, "the table should be:\n{}", wanted.join("\n"));
}

#[tokio::test]
async fn a_record_comes_back_as_it_was_sent() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    let ask = sample(ApiKey::Produce, 9).expect("a request");
    let ResponseKind::Produce(produced) = wire.ask(ApiKey::Produce, 9, &ask).await else {
        panic!("another answer")
    };
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0, "{produced:?}");
    let ask = sample(ApiKey::Fetch, 12).expect("a request");
    let ResponseKind::Fetch(fetched) = wire.ask(ApiKey::Fetch, 12, &ask).await else {
        panic!("another answer")
    };
    let partition = &fetched.responses[0].partitions[0];
    let records = partition.records.as_ref().expect("records");
    assert_eq!((partition.error_code, partition.high_watermark), (0, 1));
    assert_eq!(records[16..], batch()[16..], "only the offset and the epoch are stamped");
}

#[tokio::test]
async fn without_acks_only_a_closed_connection_tells_that_a_batch_was_refused() {
    let broker = TestBroker::start().await;
    for (name, closes) in [(TOPIC, false), ("missing", true)] {
        let data = PartitionProduceData::default().with_records(Some(batch()));
        let topic = TopicProduceData::default().with_name(topic(name)).with_partition_data(vec![data]);
        let request = m::ProduceRequest::default().with_timeout_ms(1000).with_topic_data(vec![topic]).into();
        let mut wire = broker.connect();
        wire.write(&frame(ApiKey::Produce, 9, &request)).await;
        wire.write(&frame(ApiKey::Metadata, 12, &sample(ApiKey::Metadata, 12).expect("a request"))).await;
        assert_eq!(wire.answer().await.is_none(), closes, "{name}");
    }
}

#[tokio::test]
async fn bytes_that_are_no_request_close_only_their_own_connection() {
    let broker = TestBroker::start().await;
    let good = frame(ApiKey::Metadata, 12, &sample(ApiKey::Metadata, 12).expect("a request"));
    let broken: [&[u8]; 8] = [
        b"GET / HTTP/1.1\r\n\r\n",
        &[0xff; 64],
        &[0, 0, 0, 0],
        &[0, 0, 0, 1, 7],
        &[0, 0, 0, 8, 0, 99, 0, 0, 0, 0, 0, 1],
        // Metadata of a version that nobody knows.
        &[0, 0, 0, 8, 0, 3, 0, 99, 0, 0, 0, 1],
        // A list of two billion topics.
        &[0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0x7f, 0xff, 0xff, 0xff],
        // The longest frame that there can be.
        &[0x7f, 0xff, 0xff, 0xff, 0, 3],
    ];
    let mut other = broker.connect();
    for bytes in broken {
        let mut wire = broker.connect();
        wire.write(bytes).await;
        assert!(wire.answer().await.is_none(), "{bytes:?}");
        other.write(&good).await;
        assert!(other.answer().await.is_some());
    }
}

#[tokio::test]
async fn a_client_with_unknown_versions_learns_ours() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    wire.write(&[0, 0, 0, 8, 0, 18, 0, 99, 0, 0, 0, 5]).await;
    let answer = wire.answer().await.expect("an answer");
    assert_eq!(answer[..6], [0, 0, 0, 5, 0, 35], "correlation and code");
}

/// Each byte of each request is changed. Nothing may panic, whatever the result is.
#[tokio::test]
async fn changed_requests_are_refused_or_answered() {
    let broker = TestBroker::start().await;
    let mut client = Client::new(broker.broker.node.gate(), &Peer::default());
    for api in APIS {
        let Some(request) = sample(api.key, api.max) else { continue };
        let good = frame(api.key, api.max, &request).split_off(4);
        for at in 0..good.len() {
            for byte in [0, 1, 0x7f, 0x80, 0xff] {
                let mut bytes = good.clone();
                bytes[at] = byte;
                let Ok((call, body)) = crate::wire::parse(bytes.freeze()) else { continue };
                drop(crate::answer::begin(&broker.broker, &mut client, &call, body).await);
            }
            let cut = good.clone().freeze().slice(..at);
            if let Ok((call, body)) = crate::wire::parse(cut) {
                drop(crate::answer::begin(&broker.broker, &mut client, &call, body).await);
            }
        }
    }
}

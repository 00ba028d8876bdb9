//! The first requests of tools that can't run here: Flink, a schema registry, Kafka Connect and Debezium.

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{self as m, ApiKey, GroupId, ResponseKind};
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord};

use super::{group, sample};
use crate::testing::{DEFAULT_PARTITIONS, TOPIC, TestBroker, Wire};
use crate::wire::text::{signed, text, topic};

async fn committed(wire: &mut Wire) -> i64 {
    let request = sample(ApiKey::OffsetFetch, 9).expect("a request");
    match wire.ask(ApiKey::OffsetFetch, 9, &request).await {
        ResponseKind::OffsetFetch(answer) => answer.groups[0].topics[0].partitions[0].committed_offset,
        other => panic!("{other:?}"),
    }
}

/// Flink's source commits with each checkpoint, and is no member of its group. Kafka Connect deletes the offsets of a
/// connector.
#[tokio::test]
async fn offsets_come_and_go_without_a_member() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    let request = sample(ApiKey::OffsetCommit, 9).expect("a request");
    let ResponseKind::OffsetCommit(answer) = wire.ask(ApiKey::OffsetCommit, 9, &request).await else {
        panic!("another answer")
    };
    assert_eq!((answer.topics[0].partitions[0].error_code, committed(&mut wire).await), (0, 1));

    let partitions = vec![OffsetDeleteRequestPartition::default()];
    let deleted = OffsetDeleteRequestTopic::default().with_name(topic(TOPIC)).with_partitions(partitions);
    let request = m::OffsetDeleteRequest::default().with_group_id(group()).with_topics(vec![deleted]).into();
    let ResponseKind::OffsetDelete(answer) = wire.ask(ApiKey::OffsetDelete, 0, &request).await else {
        panic!("another answer")
    };
    assert_eq!((answer.error_code, answer.topics[0].partitions[0].error_code), (0, 0));
    assert_eq!(committed(&mut wire).await, -1);
}

async fn join(wire: &mut Wire, kind: &str, protocols: &[&str]) -> m::JoinGroupResponse {
    let protocol = |name: &&str| {
        let protocol = JoinGroupRequestProtocol::default().with_name(text(*name));
        protocol.with_metadata(Bytes::from_static(b"about this member"))
    };
    let mut request = m::JoinGroupRequest::default()
        .with_group_id(GroupId(text(kind)))
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type(text(kind))
        .with_protocols(protocols.iter().map(protocol).collect());
    loop {
        let ResponseKind::JoinGroup(joined) = wire.ask(ApiKey::JoinGroup, 7, &request.clone().into()).await
        else {
            panic!("another answer")
        };
        // A new member gets its id first.
        if joined.error_code != Code::MemberIdRequired.code() {
            return joined;
        }
        request.member_id = joined.member_id;
    }
}

/// A schema registry elects its leader in a group, and Kafka Connect shares its work in one.
#[tokio::test]
async fn groups_can_be_about_anything() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    for (kind, protocols) in [("sr", &["v0"][..]), ("connect", &["sessioned", "compatible", "eager"])] {
        let joined = join(&mut wire, kind, protocols).await;
        assert_eq!((joined.error_code, &joined.leader), (0, &joined.member_id), "{kind}");
        assert_eq!(joined.members[0].metadata, &b"about this member"[..]);
        assert_eq!(joined.protocol_type, Some(text(kind)));
        let work = SyncGroupRequestAssignment::default()
            .with_member_id(joined.member_id.clone())
            .with_assignment(Bytes::from_static(b"all the work"));
        let request = m::SyncGroupRequest::default()
            .with_group_id(GroupId(text(kind)))
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id)
            .with_protocol_type(joined.protocol_type)
            .with_protocol_name(joined.protocol_name)
            .with_assignments(vec![work]);
        let ResponseKind::SyncGroup(synced) = wire.ask(ApiKey::SyncGroup, 5, &request.into()).await else {
            panic!("another answer")
        };
        assert_eq!((synced.error_code, &synced.assignment[..]), (0, &b"all the work"[..]), "{kind}");
    }
}

/// Debezium writes a record without a value after each deleted row.
#[tokio::test]
async fn a_record_without_a_value_comes_back() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord { key: Some(b"row 1"), ..NewRecord::default() }).expect("a small record");
    let batch = builder.build_shared().expect("a small batch");
    let data = PartitionProduceData::default().with_records(Some(batch.clone()));
    let written = TopicProduceData::default().with_name(topic(TOPIC)).with_partition_data(vec![data]);
    let request = m::ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(10_000)
        .with_topic_data(vec![written])
        .into();
    let ResponseKind::Produce(produced) = wire.ask(ApiKey::Produce, 9, &request).await else {
        panic!("another answer")
    };
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0, "{produced:?}");
    let request = sample(ApiKey::Fetch, 12).expect("a request");
    let ResponseKind::Fetch(fetched) = wire.ask(ApiKey::Fetch, 12, &request).await else {
        panic!("another answer")
    };
    let records = fetched.responses[0].partitions[0].records.as_ref().expect("records");
    assert_eq!(records[16..], batch[16..], "only the offset and the epoch are stamped");
}

/// Kafka Connect can leave the number of partitions to the cluster.
#[tokio::test]
async fn a_node_has_a_number_of_partitions_for_clients_that_give_none() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    let request = sample(ApiKey::CreateTopics, 7).expect("a request");
    let ResponseKind::CreateTopics(answer) = wire.ask(ApiKey::CreateTopics, 7, &request).await else {
        panic!("another answer")
    };
    assert_eq!(answer.topics[0].num_partitions, signed(DEFAULT_PARTITIONS), "{answer:?}");
    let request = sample(ApiKey::DescribeConfigs, 4).expect("a request");
    let ResponseKind::DescribeConfigs(answer) = wire.ask(ApiKey::DescribeConfigs, 4, &request).await else {
        panic!("another answer")
    };
    let found = answer.results.iter().flat_map(|resource| &resource.configs);
    let found = found.filter(|setting| &*setting.name == "num.partitions").map(|setting| &setting.value);
    assert_eq!(found.collect::<Vec<_>>(), [&Some(text(DEFAULT_PARTITIONS.to_string()))]);
}

/// With -1, the consumer would begin at the end.
#[tokio::test]
async fn a_named_group_gets_the_start_of_the_log_or_an_error() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    assert_eq!(committed(&mut wire).await, -1);
    broker.change(|image| {
        let topic = image.topics.get_mut(&crate::testing::TOPIC_ID).expect("it exists");
        plimsoll_proto::settings::named_groups::note(&mut topic.kafka_settings, "g");
    });
    assert_eq!(committed(&mut wire).await, 0);
    broker.change(|image| {
        image.topics.get_mut(&crate::testing::TOPIC_ID).expect("it exists").partitions[0].leader = 0;
    });
    let request = sample(ApiKey::OffsetFetch, 9).expect("a request");
    let ResponseKind::OffsetFetch(answer) = wire.ask(ApiKey::OffsetFetch, 9, &request).await else {
        panic!("another answer")
    };
    assert_eq!(answer.groups[0].error_code, Code::CoordinatorLoadInProgress.code());
}

//! Every API for every kind of caller, and the requests that name things which the caller may not see.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use futures::FutureExt as _;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, DeleteTopicsRequest, DeleteTopicsResponse, DescribeAclsRequest, DescribeGroupsRequest,
    ElectLeadersRequest, InitProducerIdRequest, ListGroupsRequest, ListGroupsResponse, MetadataRequest,
    MetadataResponse, RequestKind,
};
use plimsoll_host::gate::Gate;
use plimsoll_host::{Certificate, Host, Peer};
use plimsoll_proto::access::{Access, table};
use plimsoll_proto::v1::AccessRule;
use uuid::Uuid;

use super::*;
use crate::answer;
use crate::sasl::testing::access;
use crate::testing::{TOPIC as OWN, TOPIC_ID, TestBroker, frame};
use crate::tests::{sample, transactions};
use crate::wire::text::{text, topic};
use crate::wire::{APIS, parse};

/// The operations of each column of [`EXPECTED`] on topics, on groups and on the cluster. The first is a client that did not
/// log in.
const CALLERS: [(&[Operation], &[Operation], &[Operation]); 14] = [
    (&[], &[], &[]),
    (&[], &[], &[]),
    (&[Operation::Produce], &[], &[]),
    (&[Operation::Consume], &[], &[]),
    (&[Operation::Describe], &[], &[]),
    (&[Operation::Create], &[], &[]),
    (&[Operation::Alter], &[], &[]),
    (&[Operation::Delete], &[], &[]),
    (&[], &[Operation::Group], &[]),
    (&[], &[Operation::Describe], &[]),
    (&[], &[Operation::Delete], &[]),
    (&[], &[], &[Operation::Describe]),
    (&[Operation::Consume], &[Operation::Group], &[]),
    (&[], &[], &[Operation::Admin]),
];

/// Refusals in the answer: T of a topic (29), G of a group (30), C of the cluster (31), I of a transactional id (53),
/// - none. x closes the connection.
#[rustfmt::skip]
const EXPECTED: &[(ApiKey, &str)] = &[
    //                                  no login, no rule
    //                                  |  |  produce, consume, describe, create, alter, delete topics
    //                                  |  |  |  |  |  |  |  |  use, describe, delete groups
    //                                  |  |  |  |  |  |  |  |  |  |  |  describe the cluster
    //                                  |  |  |  |  |  |  |  |  |  |  |  |  consumer, admin
    (ApiKey::Produce,                  "x  T  -  T  T  T  T  T  T  T  T  T  T  -"),
    (ApiKey::Fetch,                    "x  T  T  -  T  T  T  T  T  T  T  T  -  -"),
    (ApiKey::ListOffsets,              "x  T  -  -  -  -  -  -  T  T  T  T  -  -"),
    (ApiKey::Metadata,                 "x  T  -  -  -  -  -  -  T  T  T  T  -  -"),
    (ApiKey::OffsetCommit,             "x  G  G  G  G  G  G  G  T  G  G  G  -  -"),
    (ApiKey::OffsetFetch,              "x  G  G  G  G  G  G  G  T  T  T  G  -  -"),
    (ApiKey::FindCoordinator,          "x  G  G  G  G  G  G  G  -  -  -  G  -  -"),
    (ApiKey::JoinGroup,                "x  G  G  G  G  G  G  G  -  G  G  G  -  -"),
    (ApiKey::Heartbeat,                "x  G  G  G  G  G  G  G  -  G  G  G  -  -"),
    (ApiKey::LeaveGroup,               "x  G  G  G  G  G  G  G  -  G  G  G  -  -"),
    (ApiKey::SyncGroup,                "x  G  G  G  G  G  G  G  -  G  G  G  -  -"),
    (ApiKey::DescribeGroups,           "x  G  G  G  G  G  G  G  -  -  -  G  -  -"),
    (ApiKey::ListGroups,               "x  -  -  -  -  -  -  -  -  -  -  -  -  -"),
    (ApiKey::SaslHandshake,            "-  -  -  -  -  -  -  -  -  -  -  -  -  -"),
    (ApiKey::ApiVersions,              "-  -  -  -  -  -  -  -  -  -  -  -  -  -"),
    (ApiKey::CreateTopics,             "x  T  T  T  T  -  T  T  T  T  T  T  T  -"),
    (ApiKey::DeleteTopics,             "x  T  T  T  T  T  T  -  T  T  T  T  T  -"),
    (ApiKey::DeleteRecords,            "x  T  T  T  T  T  T  -  T  T  T  T  T  -"),
    (ApiKey::DescribeProducers,        "x  T  T  -  T  T  T  T  T  T  T  T  -  -"),
    (ApiKey::WriteTxnMarkers,          "x  C  C  C  C  C  C  C  C  C  C  C  C  -"),
    (ApiKey::InitProducerId,           "x  -  -  -  -  -  -  -  -  -  -  -  -  -"),
    (ApiKey::AddPartitionsToTxn,       "x  I  I  I  I  I  I  I  I  I  I  I  I  -"),
    (ApiKey::AddOffsetsToTxn,          "x  I  I  I  I  I  I  I  I  I  I  I  I  -"),
    (ApiKey::TxnOffsetCommit,          "x  I  I  I  I  I  I  I  I  I  I  I  I  -"),
    (ApiKey::EndTxn,                   "x  I  I  I  I  I  I  I  I  I  I  I  I  -"),
    (ApiKey::DescribeTransactions,     "x  I  I  I  I  I  I  I  I  I  I  I  I  -"),
    (ApiKey::ListTransactions,         "x  -  -  -  -  -  -  -  -  -  -  -  -  -"),
    (ApiKey::DescribeClientQuotas,     "x  C  C  C  C  C  C  C  C  C  C  -  C  -"),
    (ApiKey::AlterClientQuotas,        "x  C  C  C  C  C  C  C  C  C  C  C  C  -"),
    (ApiKey::OffsetForLeaderEpoch,     "x  T  -  -  -  -  -  -  T  T  T  T  -  -"),
    (ApiKey::DescribeAcls,             "x  C  C  C  C  C  C  C  C  C  C  -  C  -"),
    (ApiKey::CreateAcls,               "x  C  C  C  C  C  C  C  C  C  C  C  C  -"),
    (ApiKey::DeleteAcls,               "x  C  C  C  C  C  C  C  C  C  C  C  C  -"),
    (ApiKey::DescribeUserScramCredentials, "x C C C  C  C  C  C  C  C  C  -  C  -"),
    (ApiKey::AlterUserScramCredentials,    "x C C C  C  C  C  C  C  C  C  C  C  -"),
    (ApiKey::DescribeConfigs,          "x  TC C  C  C  C  C  C  TC TC TC T  C  -"),
    (ApiKey::AlterConfigs,             "x  TC TC TC TC TC C  TC TC TC TC TC TC -"),
    (ApiKey::AlterReplicaLogDirs,      "x  C  C  C  C  C  C  C  C  C  C  C  C  -"),
    (ApiKey::DescribeLogDirs,          "x  C  C  C  C  C  C  C  C  C  C  -  C  -"),
    (ApiKey::SaslAuthenticate,         "-  -  -  -  -  -  -  -  -  -  -  -  -  -"),
    (ApiKey::CreatePartitions,         "x  T  T  T  T  T  -  T  T  T  T  T  T  -"),
    (ApiKey::DeleteGroups,             "x  G  G  G  G  G  G  G  G  G  -  G  G  -"),
    (ApiKey::ElectLeaders,             "x  C  C  C  C  C  C  C  C  C  C  C  C  -"),
    (ApiKey::IncrementalAlterConfigs,  "x  TC TC TC TC TC C  TC TC TC TC TC TC -"),
    (ApiKey::AlterPartitionReassignments, "x C C  C  C  C  C  C  C  C  C  C  C  -"),
    (ApiKey::ListPartitionReassignments,  "x C C  C  C  C  C  C  C  C  C  -  C  -"),
    (ApiKey::OffsetDelete,             "x  G  G  G  G  G  G  G  G  G  T  G  G  -"),
    (ApiKey::DescribeQuorum,           "x  C  C  C  C  C  C  C  C  C  C  -  C  -"),
    (ApiKey::DescribeCluster,          "x  -  -  -  -  -  -  -  -  -  -  -  -  -"),
    (ApiKey::ConsumerGroupHeartbeat,   "x  G  G  G  G  G  G  G  T  G  G  G  -  -"),
    (ApiKey::ConsumerGroupDescribe,    "x  G  G  G  G  G  G  G  -  -  -  G  -  -"),
    (ApiKey::ListConfigResources,      "x  C  C  C  C  C  C  C  C  C  C  -  C  -"),
    (ApiKey::DescribeTopicPartitions,  "x  T  -  -  -  -  -  -  T  T  T  T  -  -"),
    (ApiKey::ShareGroupHeartbeat,      "x  G  G  G  G  G  G  G  T  G  G  G  -  -"),
    (ApiKey::ShareGroupDescribe,       "x  G  G  G  G  G  G  G  -  -  -  G  -  -"),
    (ApiKey::ShareFetch,               "x  G  G  G  G  G  G  G  T  G  G  G  -  -"),
    (ApiKey::ShareAcknowledge,         "x  G  G  G  G  G  G  G  T  G  G  G  -  -"),
    (ApiKey::DescribeShareGroupOffsets,"x  G  G  G  G  G  G  G  T  T  T  G  -  -"),
    (ApiKey::AlterShareGroupOffsets,   "x  G  G  G  G  G  G  G  T  G  G  G  -  -"),
    (ApiKey::DeleteShareGroupOffsets,  "x  G  G  G  G  G  G  G  G  G  T  G  G  -"),
];

fn rule(topic: &str, group: &str, allow: &[Operation]) -> AccessRule {
    let allow = allow.iter().map(|operation| (*operation).into()).collect();
    AccessRule { user: "app".to_owned(), topic: topic.to_owned(), group: group.to_owned(), allow }
}

/// Rules of the user `app`, and one of another user, so that permissions count.
fn rules(own: Vec<AccessRule>) -> Arc<Access> {
    let other = AccessRule { user: "other".to_owned(), ..rule("", "", &[Operation::Admin]) };
    access(Vec::new(), own.into_iter().filter(|rule| !rule.allow.is_empty()).chain([other]).collect())
}

/// A client on an encrypted connection, with the certificate of `app` or without any.
fn client(access: Arc<Access>, has_certificate: bool) -> Client {
    let gate = Gate::new(&Host::real(), Arc::new(move || access.clone()));
    let certificate = has_certificate.then(|| Certificate::Client("app".to_owned()));
    Client::new(gate, &Peer { address: None, encrypted: true, certificate, facts: None })
}

fn app(own: Vec<AccessRule>) -> Client {
    client(rules(own), true)
}

fn request_for(api: ApiKey, version: i16) -> RequestKind {
    match api {
        ApiKey::DeleteTopics => {
            let named = DeleteTopicState::default().with_name(Some(topic(OWN)));
            DeleteTopicsRequest::default().with_topics(vec![named]).into()
        }
        ApiKey::InitProducerId => InitProducerIdRequest::default().with_transactional_id(None).into(),
        _ => sample(api, version).unwrap_or_else(|| panic!("{api:?} has no sample")),
    }
}

/// Sends a request, and returns the answer. The error is the end of the connection.
async fn ask(
    broker: &TestBroker,
    client: &mut Client,
    version: i16,
    request: &RequestKind,
    api: ApiKey,
) -> Result<Option<ResponseKind>, String> {
    let (call, body) = parse(frame(api, version, request).split_off(4).freeze()).expect("a request");
    let begun = answer::begin(&broker.broker, client, &call, body).await;
    let due = begun.map_err(|broken| broken.to_string())?;
    // Only controllers can answer these, and there are none. A refusal comes at once.
    let answer = if matches!(api, ApiKey::DeleteTopics | ApiKey::InitProducerId) {
        let Some(answer) = due.now_or_never() else { return Ok(None) };
        answer
    } else {
        due.await
    };
    let response = answer.map_err(|broken| broken.to_string())?.response;
    if let Some(response) = &response {
        crate::wire::encode(&call, response).expect("the answer fits its version");
    }
    Ok(response)
}

fn refusals(answer: &Result<Option<ResponseKind>, String>) -> String {
    let Ok(response) = answer else { return "x".to_owned() };
    let text = format!("{response:?}");
    let codes = [(TOPIC, 'T'), (GROUP, 'G'), (CLUSTER, 'C'), (TRANSACTIONAL_ID, 'I')];
    // The code may be the last field.
    let has = |code: i16| [",", " }"].iter().any(|end| text.contains(&format!("error_code: {code}{end}")));
    let found = codes.iter().filter(|(code, _)| has(*code));
    let found: String = found.map(|(_, letter)| letter).collect();
    if found.is_empty() { "-".to_owned() } else { found }
}

#[tokio::test]
async fn every_api_serves_those_who_may() {
    let broker = TestBroker::start().await;
    let mut wrong = Vec::new();
    for api in APIS {
        let row = EXPECTED.iter().find(|(key, _)| *key == api.key);
        let (_, expected) = row.unwrap_or_else(|| panic!("{:?} needs a row", api.key));
        assert_eq!(expected.split_whitespace().count(), CALLERS.len(), "{:?}", api.key);
        for (number, expected) in expected.split_whitespace().enumerate() {
            let (topics, groups, cluster) = CALLERS[number];
            let own = vec![rule("*", "", topics), rule("", "*", groups), rule("", "", cluster)];
            let mut client = client(rules(own), number > 0);
            if api.key == ApiKey::ShareAcknowledge {
                drop(
                    ask(&broker, &mut client, 2, &request_for(ApiKey::ShareFetch, 2), ApiKey::ShareFetch)
                        .await,
                );
            }
            let request = request_for(api.key, api.max);
            let found = refusals(&ask(&broker, &mut client, api.max, &request, api.key).await);
            if found != expected {
                wrong.push(format!("{:?}, column {number}: {found} instead of {expected}", api.key));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn a_transaction_needs_its_id_and_also_its_topics_and_groups() {
    use Operation::{Consume, Describe, Group, Produce};
    let broker = TestBroker::start().await;
    let find = kafka_protocol::messages::FindCoordinatorRequest::default().with_key_type(1);
    let own = |api| (api, request_for(api, 0));
    let requests = [
        (ApiKey::InitProducerId, transactions::init(60_000).into()),
        (ApiKey::FindCoordinator, find.with_key(transactions::id().0).into()),
        own(ApiKey::AddPartitionsToTxn),
        own(ApiKey::AddOffsetsToTxn),
        own(ApiKey::TxnOffsetCommit),
        own(ApiKey::EndTxn),
        own(ApiKey::DescribeTransactions),
    ];
    // Operations on the id, on topics and on groups.
    let callers: [([&[Operation]; 3], &str); 5] = [
        ([&[], &[Produce, Consume], &[Group]], "IIIIIII"),
        ([&[Describe], &[Produce, Consume], &[Group]], "I-IIII-"),
        ([&[Produce], &[], &[]], "--TGG--"),
        ([&[Produce], &[Produce], &[Group]], "----T--"),
        ([&[Produce], &[Produce, Consume], &[Group]], "-------"),
    ];
    broker.broker.transactions.init(&transactions::id(), 60_000, None).await.expect("a new id");
    for ([id, topics, groups], expected) in callers {
        let mut client =
            app(vec![rule("transactional-id:*", "", id), rule("*", "", topics), rule("", "*", groups)]);
        let mut found = String::new();
        for (api, request) in &requests {
            let version = i16::from(*api == ApiKey::FindCoordinator);
            found += &refusals(&ask(&broker, &mut client, version, request, *api).await);
        }
        assert_eq!(found, expected, "{id:?} {topics:?} {groups:?}");
        let api = ApiKey::ListTransactions;
        let listed = ask(&broker, &mut client, 0, &request_for(api, 0), api).await;
        let Ok(Some(ResponseKind::ListTransactions(listed))) = listed else { panic!("another answer") };
        assert_eq!(listed.transaction_states.len(), id.len(), "{id:?}");
    }
}

#[tokio::test]
async fn refusals_can_be_written_at_every_version() {
    let broker = TestBroker::start().await;
    for api in APIS {
        let min = if api.key == ApiKey::Produce { 3 } else { api.min };
        for version in min..=api.max {
            // Before version 6, DeleteTopics has its names elsewhere.
            if api.key == ApiKey::DeleteTopics && version < 6 {
                let request = DeleteTopicsRequest::default().with_topic_names(vec![topic(OWN)]).into();
                let answer = ask(&broker, &mut app(Vec::new()), version, &request, api.key).await;
                assert_eq!(refusals(&answer), "T", "{version}");
                continue;
            }
            let request = request_for(api.key, version);
            ask(&broker, &mut app(Vec::new()), version, &request, api.key).await.expect("an answer");
        }
    }
}

#[test]
fn the_table_of_permissions_has_every_api_and_no_other() {
    let offered: BTreeSet<_> = APIS.iter().map(|api| format!("{:?}", api.key)).collect();
    let listed: BTreeSet<_> = table::KAFKA.iter().map(|(api, _)| (*api).to_owned()).collect();
    assert_eq!(
        listed, offered,
        "proto/src/access/table.rs has the first list; others are refused to everyone"
    );
}

async fn metadata(
    broker: &TestBroker,
    client: &mut Client,
    version: i16,
    names: Option<&[&str]>,
) -> Vec<(String, i16)> {
    let named = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic(*name)));
    let topics = names.map(|names| names.iter().map(named).collect());
    let request = MetadataRequest::default().with_topics(topics).into();
    match ask(broker, client, version, &request, ApiKey::Metadata).await {
        Ok(Some(ResponseKind::Metadata(MetadataResponse { topics, .. }))) => {
            let name = |topic: &kafka_protocol::messages::metadata_response::MetadataResponseTopic| {
                topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default()
            };
            topics.iter().map(|topic| (name(topic), topic.error_code)).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_client_can_not_find_out_which_topics_there_are() {
    let broker = TestBroker::start().await;
    let own = || vec![rule(OWN, "", &[Operation::Consume])];
    let elsewhere = || vec![rule("elsewhere", "", &[Operation::Consume])];
    let listed = |name: &str, code| vec![(name.to_owned(), code)];
    assert_eq!(metadata(&broker, &mut app(own()), 12, None).await, listed(OWN, 0));
    assert!(metadata(&broker, &mut app(elsewhere()), 12, None).await.is_empty());
    assert_eq!(metadata(&broker, &mut app(own()), 0, Some(&[])).await, listed(OWN, 0), "stands for all");
    for version in [0, 12] {
        for name in [OWN, "missing"] {
            let found = metadata(&broker, &mut app(elsewhere()), version, Some(&[name])).await;
            assert_eq!(found, listed(name, TOPIC), "{version}");
        }
    }
    // By its id, a hidden topic looks like a missing one.
    for id in [TOPIC_ID.0, [1; 16]] {
        let by_id = MetadataRequestTopic::default().with_name(None).with_topic_id(Uuid::from_bytes(id));
        let request = MetadataRequest::default().with_topics(Some(vec![by_id])).into();
        let answer = ask(&broker, &mut app(elsewhere()), 12, &request, ApiKey::Metadata).await;
        let Ok(Some(ResponseKind::Metadata(answer))) = answer else { panic!("another answer") };
        assert_eq!(answer.topics[0].error_code, Code::UnknownTopicId.code());
        assert_eq!((&answer.topics[0].name, answer.topics[0].partitions.len()), (&None, 0));
    }
}

#[tokio::test]
async fn metadata_tells_a_client_its_operations_and_finds_a_topic_by_an_id_with_an_empty_name() {
    let broker = TestBroker::start().await;
    let by_id = MetadataRequestTopic::default()
        .with_name(Some(topic("")))
        .with_topic_id(Uuid::from_bytes(TOPIC_ID.0));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![by_id]))
        .with_include_cluster_authorized_operations(true)
        .with_include_topic_authorized_operations(true)
        .into();
    for (own, expected) in [
        (rule("", "", &[Operation::Admin]), (OWN, 8096, 3576)),
        (rule(OWN, "", &[Operation::Consume]), (OWN, 1 << 12, 1 << 3 | 1 << 8 | 1 << 10)),
        (rule(OWN, "", &[Operation::AddPartitions]), (OWN, 1 << 12, 1 << 7 | 1 << 8 | 1 << 10)),
        (rule("", "", &[Operation::AlterConfigs]), ("", 1 << 10 | 1 << 11 | 1 << 12, i32::MIN)),
        (rule("elsewhere", "", &[Operation::Consume]), ("", 1 << 12, i32::MIN)),
    ] {
        let answer = ask(&broker, &mut app(vec![own]), 10, &request, ApiKey::Metadata).await;
        let Ok(Some(ResponseKind::Metadata(answer))) = answer else { panic!("another answer") };
        let (name, on_topic) = (answer.topics[0].name.as_ref(), answer.topics[0].topic_authorized_operations);
        assert_eq!(
            (name.expect("not null").as_str(), answer.cluster_authorized_operations, on_topic),
            expected
        );
    }
}

#[tokio::test]
async fn a_topic_that_may_not_be_seen_has_an_unknown_id_when_it_is_deleted() {
    let broker = TestBroker::start().await;
    for (own, code) in [
        (vec![rule(OWN, "", &[Operation::Consume])], TOPIC),
        (vec![rule("elsewhere", "", &[Operation::Delete])], Code::UnknownTopicId.code()),
    ] {
        let by_id = DeleteTopicState::default().with_topic_id(Uuid::from_bytes(TOPIC_ID.0));
        let request = DeleteTopicsRequest::default().with_topics(vec![by_id]).into();
        let answer = ask(&broker, &mut app(own), 6, &request, ApiKey::DeleteTopics).await;
        let Ok(Some(ResponseKind::DeleteTopics(DeleteTopicsResponse { responses, .. }))) = answer else {
            panic!("another answer")
        };
        assert_eq!((responses[0].error_code, &responses[0].name), (code, &None));
    }
}

#[tokio::test]
async fn members_and_their_offsets_need_topics_that_they_may_read() {
    let broker = TestBroker::start().await;
    for (allow, expected) in
        [(Operation::Produce, "T"), (Operation::Describe, "T"), (Operation::Consume, "-")]
    {
        let own = || vec![rule("*", "", &[allow]), rule("", "*", &[Operation::Group])];
        for (api, version) in [(ApiKey::OffsetCommit, 9), (ApiKey::ConsumerGroupHeartbeat, 1)] {
            let answer = ask(&broker, &mut app(own()), version, &request_for(api, version), api).await;
            assert_eq!(refusals(&answer), expected, "{api:?} with {allow:?}");
        }
    }
}

#[tokio::test]
async fn a_consumer_group_shows_and_assigns_only_what_the_client_may_have() {
    use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, GroupId};
    let broker = TestBroker::start().await;
    // The first client may only see the topic, and the second one may read it.
    for (name, allow, partitions) in [("sees", Operation::Describe, 0), ("reads", Operation::Consume, 1)] {
        let mut member = app(vec![rule("*", "", &[allow]), rule("", "*", &[Operation::Group])]);
        let join = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(name)))
            .with_member_id(text("m"))
            .with_rebalance_timeout_ms(60_000)
            .with_topic_partitions(Some(Vec::new()))
            .with_subscribed_topic_regex(Some(text(".*")));
        let told = ask(&broker, &mut member, 1, &join.into(), ApiKey::ConsumerGroupHeartbeat).await;
        let Ok(Some(ResponseKind::ConsumerGroupHeartbeat(told))) = told else { panic!("{told:?}") };
        assert_eq!(
            told.assignment.map(|assigned| assigned.topic_partitions.len()),
            Some(partitions),
            "{name}"
        );
    }
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text("reads"))]);
    let request = request.with_include_authorized_operations(true).into();
    for (rules, topics, operations) in [
        (vec![rule("", "*", &[Operation::Describe])], 0, 0b0101_0000_0000),
        (
            vec![rule("", "*", &[Operation::Group]), rule("*", "", &[Operation::Describe])],
            1,
            0b0101_0000_1000,
        ),
        (vec![rule("", "", &[Operation::Admin])], 1, 0b1101_0100_1000),
    ] {
        let classic = DescribeGroupsRequest::default().with_groups(vec![GroupId(text("reads"))]).into();
        let found = ask(&broker, &mut app(rules.clone()), 5, &classic, ApiKey::DescribeGroups).await;
        let Ok(Some(ResponseKind::DescribeGroups(found))) = found else { panic!("{found:?}") };
        let assignment = String::from_utf8_lossy(&found.groups[0].members[0].member_assignment);
        assert_eq!(assignment.matches(OWN).count(), topics);
        let found = ask(&broker, &mut app(rules), 1, &request, ApiKey::ConsumerGroupDescribe).await;
        let Ok(Some(ResponseKind::ConsumerGroupDescribe(found))) = found else { panic!("{found:?}") };
        let group = &found.groups[0];
        assert_eq!(
            (group.members[0].assignment.topic_partitions.len(), group.authorized_operations),
            (topics, operations)
        );
    }
}

#[tokio::test]
async fn answers_about_the_whole_cluster_name_only_visible_topics() {
    let broker = TestBroker::start().await;
    broker.change(|image| {
        image.access = rules(vec![rule(OWN, "", &[Operation::Produce])]);
        let mut moving = image.topic_by_name(OWN).expect("the topic").clone();
        let to = moving.partitions[0].replicas.clone();
        moving.partitions[0].reassignment.get_or_insert_default().to = to;
        image.topics.insert(TOPIC_ID, moving);
    });
    let acls = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let election = ElectLeadersRequest::default().with_topic_partitions(None);
    let plain = |api, version| (api, version, request_for(api, version), Operation::Describe);
    for (api, version, request, on_cluster) in [
        plain(ApiKey::DescribeLogDirs, 4),
        plain(ApiKey::ListPartitionReassignments, 0),
        (ApiKey::DescribeAcls, 3, acls.into(), Operation::Describe),
        (ApiKey::ElectLeaders, 2, election.into(), Operation::Alter),
    ] {
        for visible in [OWN, "another"] {
            let mut client =
                app(vec![rule("", "", &[on_cluster]), rule(visible, "", &[Operation::Describe])]);
            let answer = format!("{:?}", ask(&broker, &mut client, version, &request, api).await);
            assert_eq!(answer.contains(&format!("{OWN:?}")), visible == OWN, "{answer}");
        }
    }
}

#[test]
fn lists_of_groups_have_only_those_that_may_be_seen() {
    let mut client = app(vec![rule("", "own*", &[Operation::Group])]);
    let listed = |name: &str| {
        let group = kafka_protocol::messages::list_groups_response::ListedGroup::default();
        group.with_group_id(kafka_protocol::messages::GroupId(text(name)))
    };
    let view = || View {
        image: Arc::new(MetadataImage::empty()),
        me: SpuId(1),
        advertised: Default::default(),
        creates_topics: false,
    };
    let verdict = screen(&mut client, Needs::Login, 5, view, &mut ListGroupsRequest::default());
    let Ok(Some(change)) = verdict else { panic!("it has to be changed") };
    let groups = vec![listed("own-1"), listed("other"), listed("own")];
    let mut answer = ResponseKind::ListGroups(ListGroupsResponse::default().with_groups(groups));
    change(&mut answer);
    let expected = ListGroupsResponse::default().with_groups(vec![listed("own-1"), listed("own")]);
    assert_eq!(answer, ResponseKind::ListGroups(expected));
}

#[test]
fn only_those_who_may_create_a_topic_do_so_by_asking_for_it() {
    let view = || View {
        image: Arc::new(MetadataImage::empty()),
        me: SpuId(1),
        advertised: Default::default(),
        creates_topics: true,
    };
    for (allow, is_left) in [(&[Operation::Consume][..], false), (&[Operation::Create], true)] {
        let wanted = MetadataRequestTopic::default().with_name(Some(topic("new")));
        let mut request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        let verdict = screen(&mut app(vec![rule("new", "", allow)]), Needs::Login, 12, view, &mut request);
        assert_eq!(verdict.is_ok(), is_left, "{allow:?}");
        assert_eq!(request.topics.map(|topics| topics.len()), Some(usize::from(is_left)));
    }
}

#[test]
fn authorized_operations_follow_the_finer_permissions() {
    let bits = |numbers: &[i32]| numbers.iter().map(|number| 1 << number).sum::<i32>();
    // 5 Create, 7 Alter, 8 Describe, 10 DescribeConfigs, 11 AlterConfigs, 12 IdempotentWrite.
    for (name, held, of_topic, of_cluster) in [
        (OWN, Operation::Alter, bits(&[7, 8, 10, 11]), bits(&[12])),
        (OWN, Operation::AddPartitions, bits(&[7, 8, 10]), bits(&[12])),
        (OWN, Operation::AlterConfigs, bits(&[10, 11]), bits(&[12])),
        ("", Operation::All, bits(&[5]), bits(&[5, 7, 8, 10, 11, 12])),
    ] {
        let request = MetadataRequest::default()
            .with_include_cluster_authorized_operations(true)
            .with_include_topic_authorized_operations(true);
        let mut answer = MetadataResponse::default().with_topics(vec![Default::default()]);
        answer.topics[0].name = Some(topic(OWN));
        let answer = crate::operations::add_to(answer, &request, &app(vec![rule(name, "", &[held])]).sight());
        let found = (answer.topics[0].topic_authorized_operations, answer.cluster_authorized_operations);
        assert_eq!(found, (of_topic, of_cluster), "{held:?}");
    }
}

#[test]
fn a_permission_ends_with_its_rule() {
    let with = |since_index, own| {
        let wire = rules(vec![rule(OWN, "", own)]).to_wire();
        Arc::new(Access::from_wire(plimsoll_proto::v1::Access { since_index, ..wire }).expect("sound rules"))
    };
    let now = Arc::new(Mutex::new(with(1, &[Operation::Produce])));
    let shown = now.clone();
    let gate = Gate::new(&Host::real(), Arc::new(move || shown.lock().expect("no panic").clone()));
    let certificate = Some(Certificate::Client("app".to_owned()));
    let mut client = Client::new(gate, &Peer { address: None, encrypted: true, certificate, facts: None });
    let call = crate::wire::Call {
        api: ApiKey::Produce,
        version: 9,
        correlation: 1,
        client: kafka_protocol::protocol::StrBytes::new(),
    };
    for (since_index, own, allowed) in [
        (1, &[Operation::Produce], true),
        (2, &[Operation::Consume], false),
        (3, &[Operation::Produce], true),
    ] {
        *now.lock().expect("no panic") = with(since_index, own);
        assert_eq!(client.enter(&call).expect("it has logged in"), Needs::On(Operation::Produce));
        for _ in 0..2 {
            assert_eq!(client.may(Operation::Produce, Resource::Topic(OWN)), allowed, "{since_index}");
        }
    }
}

#[tokio::test]
async fn without_acks_a_refusal_ends_the_connection() {
    let broker = TestBroker::start().await;
    let Some(RequestKind::Produce(request)) = sample(ApiKey::Produce, 9) else { panic!("a request") };
    let request = request.with_acks(0).into();
    let refused = ask(&broker, &mut app(Vec::new()), 9, &request, ApiKey::Produce).await;
    assert!(refused.is_err());
    let mut writer = app(vec![rule(OWN, "", &[Operation::Produce])]);
    assert_eq!(ask(&broker, &mut writer, 9, &request, ApiKey::Produce).await, Ok(None));
}

#[tokio::test]
async fn the_offsets_of_all_groups_need_a_rule_of_their_own() {
    let broker = TestBroker::start().await;
    let request = crate::tests::offsets_view::request(&broker, 0).into();
    for (pattern, expected) in [("*", "T"), ("__consumer_offsets", "-")] {
        for version in [12, 13] {
            let mut client = app(vec![rule(pattern, "", &[Operation::Consume])]);
            assert_eq!(
                refusals(&ask(&broker, &mut client, version, &request, ApiKey::Fetch).await),
                expected
            );
        }
    }
}

#[tokio::test]
async fn a_user_learns_that_an_id_is_gone_and_gets_no_session_for_it() {
    let broker = TestBroker::start().await;
    broker.change(|image| drop(image.topics.remove(&TOPIC_ID)));
    let RequestKind::Fetch(request) = request_for(ApiKey::Fetch, 13) else { panic!("another request") };
    let answer =
        ask(&broker, &mut app(Vec::new()), 13, &request.with_session_epoch(0).into(), ApiKey::Fetch).await;
    let Ok(Some(ResponseKind::Fetch(answer))) = answer else { panic!("another answer") };
    assert_eq!(
        (answer.responses[0].partitions[0].error_code, answer.session_id),
        (Code::UnknownTopicId.code(), 0)
    );
}

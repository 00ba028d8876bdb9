//! Groups whose members the log of offsets stores.

use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use plimsoll_spu::group::{GroupError, JoinRequest, KafkaMember, Refusal, SyncRequest};

use super::sample;
use crate::testing::{TOPIC, TestBroker};

#[tokio::test]
async fn a_group_outlasts_a_restart_and_one_that_is_too_large_to_store_rebalances() {
    let broker = TestBroker::start().await;
    let asked = JoinRequest {
        new_id: "m".to_owned(),
        protocol_type: "workers".to_owned(),
        protocols: vec![("default".to_owned(), Vec::new().into())],
        session: Duration::from_secs(600),
        rebalance: Duration::from_secs(600),
        ..JoinRequest::default()
    };
    // The second assignment is larger than any batch of the log.
    for (group, bytes) in [("small", 100), ("large", 2 << 20)] {
        let generation = broker.broker.groups.join(group, asked.clone()).await.expect("it joins").generation;
        let assignments = [("m".to_owned(), vec![7; bytes].into())].into();
        let sync =
            SyncRequest { member_id: "m".to_owned(), generation, assignments, ..SyncRequest::default() };
        assert_eq!(broker.broker.groups.sync(group, sync).await.map(|part| part.len()), Ok(bytes));
    }
    let broker = broker.restart().await;
    let member = KafkaMember { id: "m".to_owned(), instance_id: None, generation: 1 };
    assert_eq!(broker.broker.groups.beat("small", member.clone()).await, Ok(()));
    let large = broker.broker.groups.beat("large", member).await;
    assert_eq!(large, Err(GroupError::Refused(Refusal::RebalanceInProgress)));
}

/// An assignment of Kafka's consumer protocol, with the first partition of the topic.
fn first_partition() -> Bytes {
    let mut assignment = BytesMut::new();
    assignment.put_i16(0);
    assignment.put_i32(1);
    assignment.put_i16(TOPIC.len().try_into().expect("short"));
    assignment.put_slice(TOPIC.as_bytes());
    // One partition, its index, and no data of the assignor.
    [1, 0, -1].into_iter().for_each(|number| assignment.put_i32(number));
    assignment.freeze()
}

/// The unread records of all groups, as the last survey shows them.
fn unread(broker: &TestBroker) -> u64 {
    let node = &broker.broker.node;
    let answer = node.orders().group_lags(&node.volume_facts()[0].volume_id, |_| true);
    answer.expect("the volume exists").lags.iter().map(|lag| lag.unread_records).sum()
}

#[tokio::test]
async fn a_group_without_a_commit_has_a_lag() {
    let broker = TestBroker::start().await;
    let asked = JoinRequest {
        new_id: "m".to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), Vec::new().into())],
        session: Duration::from_secs(600),
        rebalance: Duration::from_secs(600),
        ..JoinRequest::default()
    };
    let generation = broker.broker.groups.join("new", asked).await.expect("it joins").generation;
    let assignments = [("m".to_owned(), first_partition())].into();
    let sync = SyncRequest { member_id: "m".to_owned(), generation, assignments, ..SyncRequest::default() };
    broker.broker.groups.sync("new", sync).await.expect("it gets its partition");
    // The group counts from the first survey after its assignment, and nothing shows when that has been.
    let clock = &broker.broker.host.clock;
    let writing = async {
        while unread(&broker) == 0 {
            broker.connect().ask(ApiKey::Produce, 9, &sample(ApiKey::Produce, 9).expect("a request")).await;
            clock.sleep(Duration::from_millis(500)).await;
        }
    };
    assert!(clock.timeout(Duration::from_secs(60), Box::pin(writing)).await.is_ok(), "the group has no lag");
}

/// Their clients end with a clear error if the node does not list these requests.
#[test]
fn streams_groups_are_not_offered() {
    let streams_group_heartbeat = 88;
    let offered = |key| crate::wire::versions().api_keys.iter().any(|api| api.api_key == key);
    assert!(offered(ApiKey::ConsumerGroupHeartbeat as i16));
    assert!(offered(ApiKey::ShareGroupHeartbeat as i16) && !offered(streams_group_heartbeat));
}

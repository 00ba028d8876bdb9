//! Groups whose members the log of offsets stores.

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use plimsoll_spu::group::{GroupError, JoinRequest, KafkaMember, Refusal, SyncRequest};

use crate::testing::TestBroker;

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

/// Their clients end with a clear error if the node does not list these requests.
#[test]
fn streams_groups_are_not_offered() {
    let streams_group_heartbeat = 88;
    let offered = |key| crate::wire::versions().api_keys.iter().any(|api| api.api_key == key);
    assert!(offered(ApiKey::ConsumerGroupHeartbeat as i16));
    assert!(offered(ApiKey::ShareGroupHeartbeat as i16) && !offered(streams_group_heartbeat));
}

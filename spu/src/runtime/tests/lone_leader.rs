//! The default flush policy: a record is acknowledged when two nodes have it, or when one has synced it.

use plimsoll_proto::settings::flush;
use plimsoll_proto::v1::{AckMeaning, Acks, FlushPolicy};

use super::jobs::{answer, goes_on};
use crate::runtime::ProduceResult;
use crate::runtime::testing::{LIMIT, PARTITION, TestCluster, batch, config, job};

fn meaning(answer: ProduceResult) -> (AckMeaning, u32) {
    let ProduceResult::Ack(ack) = answer else { panic!("{answer:?}") };
    (ack.meaning(), ack.copies)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_syncs_while_it_is_alone_and_only_then() {
    let mut cluster = TestCluster::new(2, 256 << 20, config(2, 1)).await;
    let mut topic = cluster.image.topics[&PARTITION.topic_id].clone();
    flush::note(&mut topic.kafka_settings, FlushPolicy::Unspecified);
    cluster.image.topics.insert(PARTITION.topic_id, topic);
    cluster.publish();
    goes_on(&cluster, PARTITION).await;
    let handle = cluster.node(1).handle.clone();

    let held = cluster.node(1).disk.hold_syncs();
    let both = answer(&cluster, handle.produce(job(1, Acks::All, batch(b"both"))).await).await;
    assert_eq!(meaning(both), (AckMeaning::Replicated, 2));
    held.set(()).unwrap();

    cluster.change(|partition| partition.in_sync = vec![1]);
    let is_synced = async || {
        let state = handle.replication().replica_state(&PARTITION).await.unwrap();
        state.durable_end == state.log_end
    };
    let synced = cluster.host.clock.timeout(LIMIT, async { while !is_synced().await {} });
    synced.await.expect("the leader syncs the records that only it has now");
    for acks in [Acks::All, Acks::Leader] {
        // The follower goes on fetching, because the leader may have proposed to take it back.
        let alone = answer(&cluster, handle.produce(job(1, acks, batch(b"alone"))).await).await;
        assert!(is_synced().await, "{acks:?}");
        assert_eq!(meaning(alone), (AckMeaning::Synced, 1));
    }
}

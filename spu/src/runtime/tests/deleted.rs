//! Deletions by order of a client: what the leader deletes, and what its followers delete then.

use plimsoll_proto::ids::{Incarnation, Offset, SpuId};
use plimsoll_proto::v1::{Acks, ErrorDetail, Reason};

use crate::runtime::testing::{
    CLUSTER, LIMIT, PARTITION, TestCluster, batch, config, job, produce_when_led, read, sequenced, start,
    values,
};
use crate::runtime::{FetchFrom, ProduceResult};

fn at(offset: u64) -> Offset {
    Offset::new(offset).expect("small")
}

async fn delete(cluster: &TestCluster, id: usize, to: Option<Offset>) -> Result<u64, ErrorDetail> {
    let deleted = cluster.node(id).handle.delete_records(PARTITION, to, LIMIT).await;
    deleted.map(Offset::get)
}

async fn all(cluster: &TestCluster, id: usize) -> Vec<String> {
    values(&read(cluster.node(id), FetchFrom::Earliest, true).await.expect("records"))
}

/// Replicates until every node has these records. A follower may need several fetches, because it does not trim its
/// log again while it still removes files.
async fn until_all_have(cluster: &TestCluster, records: &[&str]) {
    let until = cluster.host.clock.now() + LIMIT;
    for id in 1..=3 {
        while all(cluster, id).await != records {
            assert!(cluster.host.clock.now() < until, "node {id} has {:?}", all(cluster, id).await);
            cluster.replicate_round().await;
        }
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_follower_deletes_what_its_leader_was_told_to_delete_and_nothing_else() {
    let cluster = TestCluster::paused(3, 64 << 20, config(3, 2)).await;
    for value in [&b"a"[..], b"b", b"c"] {
        drop(produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(value))).await);
    }
    let early = delete(&cluster, 1, Some(at(2))).await.expect_err("no follower has these records yet");
    assert_eq!((early.reason(), early.requested_offset), (Reason::OffsetNotAvailable, 2));
    assert_eq!(all(&cluster, 1).await.len(), 0, "nothing is committed");
    while read(cluster.node(1), FetchFrom::Earliest, false).await.expect("it leads").high_watermark < at(3) {
        cluster.replicate_round().await;
    }
    cluster.replicate_round().await;

    let elsewhere = delete(&cluster, 2, Some(at(1))).await.expect_err("it follows");
    assert_eq!(elsewhere.reason(), Reason::NotLeader);
    assert_eq!(delete(&cluster, 1, Some(at(1))).await, Ok(1));
    assert_eq!(delete(&cluster, 1, Some(at(0))).await, Ok(1), "a log start never goes back");
    assert_eq!(all(&cluster, 1).await, ["b", "c"]);
    assert_eq!(all(&cluster, 2).await, ["a", "b", "c"], "it has not heard of the deletion");
    until_all_have(&cluster, &["b", "c"]).await;

    assert_eq!(delete(&cluster, 1, None).await, Ok(3), "all that is committed");
    let beyond = delete(&cluster, 1, Some(at(4))).await.expect_err("there is no such record");
    assert_eq!((beyond.reason(), beyond.log_end), (Reason::OffsetNotAvailable, 3));
    until_all_have(&cluster, &[]).await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn without_a_lease_nothing_is_deleted() {
    let mut cluster = TestCluster::paused(1, 64 << 20, config(1, 1)).await;
    drop(produce_when_led(cluster.node(1), job(1, Acks::All, batch(b"a"))).await);
    // A new run leads without a lease, because no controller has answered its heartbeats yet.
    let disk = cluster.node(1).disk.clone();
    cluster.node(1).handle.shut_down().await;
    cluster.nodes[0] = start(&cluster.host, 1, &disk).await;
    cluster.node(1).handle.control().set_incarnation(CLUSTER, Incarnation(11));
    cluster.image.spus.get_mut(&SpuId(1)).expect("there").incarnation = 11;
    cluster.change(|partition| (partition.leader_epoch, partition.leader_incarnation) = (2, 11));
    let until = cluster.host.clock.now() + LIMIT;
    while read(cluster.node(1), FetchFrom::Earliest, false).await.is_err() {
        assert!(cluster.host.clock.now() < until, "it leads");
        tokio::task::yield_now().await;
    }
    let refused = delete(&cluster, 1, None).await.expect_err("another node could lead by now");
    assert_eq!(refused.reason(), Reason::NoLeader);
    assert_eq!(all(&cluster, 1).await, ["a"]);
    cluster.node(1).handle.control().heartbeat_answered(cluster.host.clock.now());
    assert_eq!(delete(&cluster, 1, None).await, Ok(1));
}

/// Node 1 has led, and has two records that were never committed. Its successor has deleted all records of that epoch, and
/// starts within these two, or at their end.
#[tokio::test(flavor = "local", start_paused = true)]
async fn a_former_leader_drops_records_and_producers_that_no_one_can_compare() {
    for start in [2, 3] {
        let mut cluster = TestCluster::paused(2, 64 << 20, config(2, 1)).await;
        let until = cluster.host.clock.now() + LIMIT;
        drop(produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"a"))).await);
        while all(&cluster, 1).await != ["a"] {
            assert!(cluster.host.clock.now() < until, "the first record is committed");
            cluster.replicate_round().await;
        }
        for sequence in 0..2 {
            drop(produce_when_led(cluster.node(1), job(1, Acks::Leader, sequenced(sequence, b"lost"))).await);
        }
        cluster.change(|partition| partition.in_sync = vec![2]);
        cluster.lead(2);
        for _ in 1..=start {
            drop(produce_when_led(cluster.node(2), job(2, Acks::All, batch(b"b"))).await);
        }
        assert_eq!(delete(&cluster, 2, Some(at(start))).await, Ok(start));
        while all(&cluster, 1).await != ["b"] {
            assert!(cluster.host.clock.now() < until, "node 1 follows from offset {start}");
            cluster.replicate_round().await;
        }

        cluster.change(|partition| partition.in_sync = vec![1]);
        cluster.lead(1);
        let answer = produce_when_led(cluster.node(1), job(3, Acks::All, sequenced(0, b"lost"))).await;
        assert!(matches!(&answer, ProduceResult::Ack(ack) if !ack.duplicate), "{start}: {answer:?}");
    }
}

//! Deletions by order of a client: what the leader deletes, and what its followers delete then.

use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, Offset, SpuId};
use plimsoll_proto::v1::{Acks, DiskLevel, ErrorDetail, Outcome, Reason};
use plimsoll_storage::fs::memory::PowerLoss;
use plimsoll_storage::inspect::find_logs;

use crate::runtime::testing::{
    CLUSTER, LIMIT, PARTITION, TestCluster, batch, config, job, produce_when_led, read, sequenced, start,
    values,
};
use crate::runtime::{FetchFrom, ProduceResult};

const WAIT: Duration = Duration::from_secs(1);

fn at(offset: u64) -> Offset {
    Offset::new(offset).expect("small")
}

/// Only these `followers` fetch meanwhile.
async fn delete_beside(
    cluster: &TestCluster,
    (id, followers): (usize, &[usize]),
    to: Option<Offset>,
) -> Result<u64, ErrorDetail> {
    let fetch = async {
        loop {
            for follower in followers {
                cluster.replicate_by(*follower).await;
            }
            cluster.let_time_pass().await;
        }
    };
    tokio::select! {
        biased;
        deleted = cluster.node(id).handle.delete_records(PARTITION, to, WAIT) => deleted.map(Offset::get),
        never = fetch => never,
    }
}

async fn delete(cluster: &TestCluster, id: usize, to: Option<Offset>) -> Result<u64, ErrorDetail> {
    delete_beside(cluster, (id, &[]), to).await
}

async fn all(cluster: &TestCluster, id: usize) -> Vec<String> {
    values(&read(cluster.node(id), FetchFrom::Earliest, true).await.expect("records"))
}

/// Three replicas that have committed the records a, b and c.
async fn with_three_records() -> TestCluster {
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
    cluster
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_follower_deletes_what_its_leader_was_told_to_delete_and_nothing_else() {
    let cluster = with_three_records().await;
    let elsewhere = delete(&cluster, 2, Some(at(1))).await.expect_err("it follows");
    assert_eq!(elsewhere.reason(), Reason::NotLeader);
    let everywhere = (1, &[2, 3][..]);
    assert_eq!(delete_beside(&cluster, everywhere, Some(at(1))).await, Ok(1));
    assert_eq!(delete(&cluster, 1, Some(at(0))).await, Ok(1), "a log start never goes back");
    for id in 1..=3 {
        assert_eq!(all(&cluster, id).await, ["b", "c"]);
    }

    assert_eq!(delete_beside(&cluster, everywhere, None).await, Ok(3), "all that is committed");
    let beyond = delete(&cluster, 1, Some(at(4))).await.expect_err("there is no such record");
    assert_eq!((beyond.reason(), beyond.log_end), (Reason::OffsetNotAvailable, 3));
    for id in 1..=3 {
        assert_eq!(all(&cluster, id).await.len(), 0);
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_deletion_is_answered_only_when_the_in_sync_set_has_it() {
    let mut cluster = with_three_records().await;
    for _ in 0..2 {
        let late = delete_beside(&cluster, (1, &[2]), Some(at(1))).await.expect_err("node 3 does not fetch");
        assert_eq!((late.reason(), late.outcome()), (Reason::TimedOut, Outcome::Unknown));
        assert!(late.message.contains("SPU 3 has not"), "{}", late.message);
    }
    cluster.change(|partition| partition.in_sync = vec![1, 2]);
    assert_eq!(delete(&cluster, 1, Some(at(1))).await, Ok(1));
    assert_eq!(all(&cluster, 3).await, ["a", "b", "c"], "it has not heard of the deletion");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_deletion_that_was_answered_survives_a_power_cut_even_on_full_disks() {
    for (is_full, to) in [(false, 2), (true, 2), (true, 3)] {
        let cluster = with_three_records().await;
        for node in cluster.nodes.iter().filter(|_| is_full) {
            node.disk.take_all_bytes();
            let until = cluster.host.clock.now() + LIMIT;
            while node.handle.volume_facts()[0].level() != DiskLevel::ReadOnly {
                assert!(cluster.host.clock.now() < until, "the node notices its full disk");
                cluster.replicate_round().await;
            }
        }
        assert_eq!(delete_beside(&cluster, (1, &[2, 3]), Some(at(to))).await, Ok(to), "{is_full}");
        for node in &cluster.nodes {
            node.disk.power_loss(PowerLoss::LosesAllUnsynced);
            let found = find_logs(&node.disk).expect("logs")[0].verify(&node.disk).expect("a log");
            assert_eq!(found.log_start, at(to), "{is_full}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_waits_for_its_sync_and_reads_go_on() {
    let cluster = TestCluster::new(1, 256 << 20, config(1, 1)).await;
    for value in [b"a", b"b"] {
        drop(produce_when_led(cluster.node(1), job(1, Acks::All, batch(value))).await);
    }
    let held = cluster.node(1).disk.hold_syncs();
    let late = delete(&cluster, 1, Some(at(1))).await.expect_err("the disk does not sync");
    assert_eq!(late.reason(), Reason::TimedOut, "{late:?}");
    assert_eq!(all(&cluster, 1).await, ["b"]);
    held.set(()).expect("once");
    assert_eq!(cluster.node(1).handle.delete_records(PARTITION, Some(at(1)), LIMIT).await, Ok(at(1)));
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

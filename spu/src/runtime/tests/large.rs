//! Large batches, which other threads than the worker write and read.

use std::time::Duration;

use plimsoll_proto::ids::Offset;
use plimsoll_proto::v1::{Acks, Outcome};
use plimsoll_storage::fs::{Disk as _, OpenMode};

use crate::runtime::testing::{
    PARTITION, TestCluster, TwoVolumes, batch, config, job, logs_of, partition, produce, produce_when_led,
};
use crate::runtime::{FetchFrom, FetchJob, ListOffsetsJob, ProduceJob, ProduceResult};

const LARGE: usize = 100 << 10;
const FIRST: u64 = 24;

fn large() -> ProduceJob {
    job(1, Acks::Leader, batch(&vec![b'v'; LARGE]))
}

fn fetch_from(offset: u64) -> FetchJob {
    FetchJob {
        partition: PARTITION,
        from: FetchFrom::Offset(Offset::new(offset).unwrap()),
        bytes_max: 1 << 20,
        any_replica: false,
        leader_epoch: None,
        read_committed: false,
        wait_max: Duration::ZERO,
    }
}

/// The leader has allocated blocks far ahead.
async fn busy(nodes: u32) -> TestCluster {
    let cluster = TestCluster::new(nodes, 1 << 30, config(nodes, 1)).await;
    for _ in 0..FIRST {
        produce_when_led(cluster.node(1), large()).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_worker_serves_reads_while_a_large_write_waits() {
    let cluster = busy(1).await;
    let node = cluster.node(1);
    let held = node.disk.hold_writes();
    let mut answer = node.handle.produce(large()).await;
    // The worker has taken the batch before the second of these.
    for _ in 0..3 {
        let fetched = node.handle.fetch(fetch_from(FIRST - 2)).await.unwrap();
        assert_eq!((fetched.next_offset.get(), fetched.high_watermark.get()), (FIRST, FIRST));
    }
    assert!(answer.try_recv().is_err());
    held.set(()).unwrap();
    assert!(matches!(answer.await, Ok(ProduceResult::Ack(ack)) if ack.base_offset == FIRST));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_leader_that_gives_way_calls_no_written_batch_unwritten() {
    let mut cluster = TestCluster::paused(2, 1 << 30, config(2, 1)).await;
    for _ in 0..FIRST {
        produce_when_led(cluster.node(1), large()).await;
    }
    // The metadata comes before the batches, between them and their write, or after it.
    for round in 0..8 {
        let epoch = 1 + 2 * round;
        let job = ProduceJob { leader_epoch: plimsoll_proto::ids::LeaderEpoch(epoch), ..large() };
        produce_when_led(cluster.node(1), job.clone()).await;
        let end = async |cluster: &TestCluster| {
            let ends = ListOffsetsJob { partition: PARTITION, any_replica: true, timestamp_ms: None };
            cluster.node(1).handle.list_offsets(ends).await.map(|ends| ends.log_end)
        };
        cluster.replicate_round().await;
        cluster.replicate_round().await;
        let before = cluster.node(1).handle.replication().replica_state(&PARTITION).await.unwrap().log_end;
        let answer = cluster.node(1).handle.produce(job).await;
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        cluster.lead(2);
        let is_unwritten =
            matches!(answer.await.unwrap(), ProduceResult::Error(it) if it.outcome() == Outcome::NotWritten);
        assert_eq!(end(&cluster).await, Ok(before + u64::from(!is_unwritten)), "round {round}");
        cluster.lead(1);
    }
}

#[tokio::test]
async fn a_large_read_of_damaged_records_gets_the_verdict_of_the_worker() {
    let cluster = busy(1).await;
    let node = cluster.node(1);
    let file = node.disk.open(&logs_of(&node.disk, PARTITION)[0], OpenMode::Write).unwrap();
    file.write_at(b"damage", 250 << 10).unwrap();
    assert_eq!(node.handle.fetch(fetch_from(0)).await.unwrap().next_offset.get(), 2);
    let refused = node.handle.fetch(fetch_from(2)).await.unwrap_err();
    assert!(refused.message.contains("damaged"), "{refused:?}");
    assert!(matches!(produce(node, large()).await, ProduceResult::Ack(_)));
}

#[tokio::test]
async fn offers_keep_the_order_of_their_jobs_and_end_when_a_volume_has_given_enough() {
    let node = TwoVolumes::new(config(1, 1)).await;
    for index in [0, 1, 1] {
        let job = ProduceJob { partition: partition(index), ..large() };
        while !matches!(node.handle.produce(job.clone()).await.await, Ok(ProduceResult::Ack(_))) {}
    }
    let jobs = [1, 0, 7, 1].map(|index| FetchJob { partition: partition(index), ..fetch_from(0) });
    let offers = node.handle.offers(&jobs, LARGE).await;
    assert_eq!(
        offers.iter().map(|offer| offer.lacks_room()).collect::<Vec<_>>(),
        [false, false, false, true]
    );
    let mut ends = Vec::new();
    for (job, offer) in jobs.into_iter().zip(offers) {
        ends.push(node.handle.accept(job, offer).await.ok().map(|fetched| fetched.next_offset.get()));
    }
    assert_eq!(ends, [Some(2), Some(1), None, Some(2)]);
}

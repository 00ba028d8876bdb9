//! A follower of many partitions: the size of one answer, and the memory that waiting fetches take.

use std::sync::Arc;

use plimsoll_proto::v1::{self, Acks, replica_batches};
use tokio::sync::oneshot;

use crate::runtime::messages::watcher::Watcher;
use crate::runtime::messages::work::{FollowerPosition, ReplicateAnswer, ReplicateWork, Work};
use crate::runtime::testing::{
    CLUSTER, LIMIT, PARTITION, TestCluster, batch, config, job, partition, simulated,
};
use crate::runtime::{ProduceJob, ProduceResult, VolumeTuning};

/// Largest answer in bytes, even if a follower asks for more.
const ANSWER_MAX: usize = 16 << 20;
const BATCH_BYTES: usize = 20 << 10;

/// Two nodes. Node 1 leads `count` partitions, and node 2 follows in all of them.
pub(super) async fn partitions(count: u32) -> TestCluster {
    partitions_with(count, VolumeTuning::default()).await
}

async fn partitions_with(count: u32, tuning: VolumeTuning) -> TestCluster {
    let mut cluster = TestCluster::on(simulated(), 2, 8 << 30, config(2, 1), tuning).await;
    let topic = cluster.image.topics.get_mut(&PARTITION.topic_id).expect("the topic is there");
    let one = topic.partitions[0].clone();
    topic.partitions = (0..count).map(|index| v1::PartitionInfo { index, ..one.clone() }).collect();
    cluster.publish();
    cluster
}

pub(super) async fn append(cluster: &TestCluster, index: u32, value: &[u8]) {
    loop {
        // A thousand partitions may take longer than a lease.
        cluster.node(1).handle.control().heartbeat_answered(cluster.host.clock.now());
        let job = ProduceJob { partition: partition(index), ..job(1, Acks::Leader, batch(value)) };
        match cluster.node(1).handle.produce(job).await.await.expect("every produce is answered") {
            ProduceResult::Error(detail) => assert_eq!(detail.outcome(), v1::Outcome::NotWritten),
            ProduceResult::Ack(_) => return,
        }
    }
}

fn request(bytes_max: u32, ends: &[u64]) -> v1::ReplicateRequest {
    let position = |(partition, log_end): (u32, &u64)| v1::ReplicaPosition {
        topic_id: PARTITION.topic_id.to_bytes(),
        partition,
        leader_epoch: 1,
        log_end: *log_end,
        durable_end: 0,
        last_epoch: u32::from(*log_end > 0),
        ..v1::ReplicaPosition::default()
    };
    v1::ReplicateRequest {
        cluster_id: CLUSTER.to_bytes(),
        fetch_id: 1,
        spu_id: 2,
        incarnation: 20,
        wait_ms_max: 0,
        bytes_max,
        positions: (0..).zip(ends).map(position).collect(),
        may_keep: false,
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn logs_keep_their_files_open_as_far_as_the_process_can_afford() {
    for (free_files, open) in [(100, 200..300), (2000, 400..450)] {
        let cluster = partitions_with(400, VolumeTuning::default().with_free_files(free_files)).await;
        for index in 0..400 {
            append(&cluster, index, b"x").await;
        }
        let handles = cluster.node(1).disk.open_handles();
        assert!(open.contains(&handles), "{handles} of {free_files}");
    }
    assert_eq!(VolumeTuning::default().with_free_files(u64::MAX).open_logs_max, 4096);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn an_answer_is_bounded_whatever_the_number_of_partitions_and_serves_all_in_turn() {
    const PARTITIONS: u32 = 1_000;
    let cluster = partitions(PARTITIONS).await;
    let value = vec![b'x'; BATCH_BYTES];
    for index in 0..PARTITIONS {
        append(&cluster, index, &value).await;
    }
    let one_batch = BATCH_BYTES + 200;
    let mut ends = vec![0; 1_000];
    let mut bytes_max = u32::MAX;
    let mut answers = 0;
    while ends.contains(&0) {
        let response = cluster.node(1).handle.replication().replicate(request(bytes_max, &ends)).await;
        assert_eq!((response.error, response.partitions.len()), (None, 1_000));
        let mut sum = 0;
        for answer in response.partitions {
            let Some(replica_batches::Result::Batches(batches)) = answer.result else {
                panic!("{:?}", answer.result);
            };
            sum += batches.len();
            ends[answer.partition as usize] += u64::from(!batches.is_empty());
        }
        let most = (bytes_max as usize).min(ANSWER_MAX) + 2 * one_batch;
        assert!(sum > 0 && sum <= most, "{sum} bytes in an answer to one that takes {bytes_max}");
        bytes_max = 1 << 20;
        answers += 1;
    }
    assert!((2..=8).contains(&answers), "nobody is served twice while others wait: {answers} answers");
}

async fn ask(cluster: &TestCluster, count: u32, watcher: &Arc<Watcher>) -> ReplicateAnswer {
    let leader = cluster.node(1);
    let (reply, answer) = oneshot::channel();
    let positions = request(0, &vec![0; count as usize]).positions;
    let work = Work::Replicate(ReplicateWork {
        spu: plimsoll_proto::ids::SpuId(2),
        incarnation: plimsoll_proto::ids::Incarnation(20),
        positions: (0..count)
            .map(partition)
            .zip(positions)
            .map(|(partition, position)| FollowerPosition { partition, position, is_kept: false })
            .collect(),
        bytes_max: 1 << 20,
        may_keep: false,
        has_kept: false,
        watcher: watcher.clone(),
        reply,
    });
    leader.handle.workers()[&leader.volume].work.send(work).await.expect("the worker is there");
    answer.await.expect("answered")
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn waiting_for_data_keeps_one_waiter_for_each_replica_however_often_nothing_comes() {
    const PARTITIONS: u32 = 20;
    let cluster = partitions(PARTITIONS).await;
    let led = async { while ask(&cluster, PARTITIONS, &Arc::default()).await.ready {} };
    cluster.host.clock.timeout(LIMIT, led).await.expect("all are led, and none has data");
    let watcher = Arc::default();
    for _ in 0..50 {
        assert!(!ask(&cluster, PARTITIONS, &watcher).await.ready, "there is nothing");
    }
    assert_eq!(Arc::weak_count(&watcher), PARTITIONS as usize);
    append(&cluster, 7, b"a").await;
    cluster.host.clock.timeout(LIMIT, watcher.woken()).await.expect("the fetch that waits is told");
    assert!(watcher.take().contains(&partition(7)));
}

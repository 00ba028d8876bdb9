//! A follower is far behind in one partition, while another partition gets new records. Both are on one
//! volume and share one stream of fetches.

use bytes::Bytes;
use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1::{self, Acks, replica_batches};
use tokio::sync::oneshot;

use crate::runtime::testing::{
    CLUSTER, LIMIT, PARTITION, TestCluster, batch, config, job, partition, produce_when_led, sequenced,
};
use crate::runtime::{Following, ProduceJob, ProduceResult};

/// Partition in which the follower is far behind. It is not in the in-sync set of this partition.
const BEHIND: PartitionId = PARTITION;
const BATCH_BYTES: usize = 32 << 10;
/// Wanted size of an answer, in bytes.
const ANSWER_BYTES: usize = 1 << 20;
/// Room for one batch with its header, in bytes.
const ONE_BATCH: usize = BATCH_BYTES + 200;

fn live() -> PartitionId {
    partition(1)
}

/// Two nodes. Node 2 follows in both partitions, but is in sync only in the second.
async fn two_partitions() -> TestCluster {
    // One segment holds all records. A follower pauses a partition while it creates the next one.
    let mut cluster =
        TestCluster::paused(2, 256 << 20, v1::TopicConfig { segment_bytes: 8 << 20, ..config(2, 1) }).await;
    let topic = cluster.image.topics.get_mut(&PARTITION.topic_id).expect("the topic is there");
    let second = v1::PartitionInfo { index: 1, ..topic.partitions[0].clone() };
    topic.partitions.push(second);
    cluster.change(|partition| partition.in_sync = vec![1]);
    cluster
}

/// Produces one batch, and returns when it is in the leader's log. Retries until node 1 knows that it leads
/// this partition.
async fn append(cluster: &TestCluster, to: PartitionId, acks: Acks) -> oneshot::Receiver<ProduceResult> {
    let value = vec![b'x'; BATCH_BYTES];
    let job = ProduceJob { partition: to, ..job(1, acks, batch(&value)) };
    let leader = &cluster.node(1).handle;
    let before = log_end(cluster, 1, to).await;
    let mut answer = leader.produce(job.clone()).await;
    while log_end(cluster, 1, to).await == before {
        match answer.try_recv() {
            Ok(ProduceResult::Error(_)) => answer = leader.produce(job.clone()).await,
            Ok(acknowledged) => {
                let (again, told) = oneshot::channel();
                again.send(acknowledged).expect("nobody has gone");
                return told;
            }
            Err(_) => {}
        }
    }
    answer
}

async fn log_end(cluster: &TestCluster, node: usize, of: PartitionId) -> u64 {
    cluster.node(node).handle.replication().replica_state(&of).await.expect("the volume answers").log_end
}

/// Sends one fetch of node 2, and returns it with its answers.
async fn ask(
    cluster: &TestCluster,
    bytes_max: usize,
) -> (Following, Vec<v1::ReplicaPosition>, Vec<v1::ReplicaBatches>) {
    let follower = &cluster.node(2).handle;
    let following = follower.replication().following().remove(0);
    let positions = follower.replication().positions(&following).await.expect("the volume answers");
    assert_eq!(positions.len(), 2);
    let (spu, incarnation) = follower.identity();
    let request = v1::ReplicateRequest {
        cluster_id: CLUSTER.to_bytes(),
        fetch_id: 1,
        spu_id: spu.0,
        incarnation: incarnation.0,
        wait_ms_max: 0,
        bytes_max: u32::try_from(bytes_max).expect("small"),
        positions: positions.clone(),
        may_keep: false,
    };
    let response = cluster.node(1).handle.replication().replicate(request).await;
    assert_eq!(response.error, None);
    (following, positions, response.partitions)
}

/// Fetches once. Returns the batch bytes of the partition that is behind and of the live one. Checks that all
/// batches are whole.
async fn fetch(cluster: &TestCluster) -> (usize, usize) {
    let (following, positions, answers) = ask(cluster, ANSWER_BYTES).await;
    let bytes = |of: PartitionId| {
        let answer = answers.iter().find(|answer| answer.partition == of.index);
        match answer.and_then(|answer| answer.result.clone()) {
            Some(replica_batches::Result::Batches(batches)) => whole(&batches),
            other => panic!("{other:?}"),
        }
    };
    let bytes = (bytes(BEHIND), bytes(live()));
    cluster.node(2).handle.replication().replicated(&following, positions, answers).await;
    bytes
}

fn whole(batches: &Bytes) -> usize {
    let lengths = iter_batches(batches).map(|item| item.expect("a whole batch").1.len());
    let sum = lengths.sum::<usize>();
    assert_eq!(sum, batches.len(), "nothing is cut");
    sum
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_backlog_is_throttled_and_never_holds_up_live_records() {
    let cluster = two_partitions().await;
    for _ in 0..200 {
        drop(append(&cluster, BEHIND, Acks::Leader).await);
    }
    let end = log_end(&cluster, 1, BEHIND).await;
    let mut fetches = 0;
    while log_end(&cluster, 2, BEHIND).await < end {
        fetches += 1;
        assert!(fetches < 60, "the backlog goes on as well");
        let answer = append(&cluster, live(), Acks::All).await;
        let (behind, live_bytes) = fetch(&cluster).await;
        assert!((1..=ONE_BATCH).contains(&live_bytes), "the live record comes with the first answer");
        assert!(behind <= ANSWER_BYTES / 4 + ONE_BATCH, "{behind} bytes of backlog in one answer");
        // With the next fetch, the leader learns that the record has arrived. The acknowledgement needs
        // nothing else.
        fetch(&cluster).await;
        let answer = cluster.host.clock.timeout(LIMIT, answer).await.expect("in time").expect("answered");
        assert!(matches!(answer, ProduceResult::Ack(ref ack) if ack.copies == 2), "{answer:?}");
    }
    assert!(fetches > 5, "it was a long way: {fetches}");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn live_records_without_end_leave_a_backlog_its_share() {
    let cluster = two_partitions().await;
    for _ in 0..120 {
        drop(append(&cluster, BEHIND, Acks::Leader).await);
        drop(append(&cluster, live(), Acks::Leader).await);
    }
    let end = log_end(&cluster, 1, BEHIND).await;
    while log_end(&cluster, 2, BEHIND).await < end {
        let more = log_end(&cluster, 2, live()).await < log_end(&cluster, 1, live()).await;
        let (behind, live_bytes) = fetch(&cluster).await;
        assert!(behind > 0 && (live_bytes > 0 || !more), "both go on: {behind} and {live_bytes}");
        assert!(live_bytes <= ANSWER_BYTES * 3 / 4 + ONE_BATCH, "{live_bytes} live bytes in one answer");
    }
}

/// Node 2 has no record, and the leader has deleted one in each partition.
#[tokio::test(flavor = "local", start_paused = true)]
async fn a_follower_that_skips_a_batch_recognises_its_retry_as_leader() {
    let mut cluster = two_partitions().await;
    let second = &mut cluster.image.topics.get_mut(&PARTITION.topic_id).expect("it is there").partitions[1];
    (second.in_sync, second.partition_epoch) = (vec![1], second.partition_epoch + 1);
    cluster.publish();
    let retry = |partition, epoch| ProduceJob { partition, ..job(epoch, Acks::All, sequenced(0, b"a")) };
    for partition in [BEHIND, live()] {
        drop(produce_when_led(cluster.node(1), retry(partition, 1)).await);
        let deleted = cluster.node(1).handle.delete_records(partition, None, LIMIT).await;
        assert_eq!(deleted.map(Offset::get), Ok(1));
    }
    let (.., answers) = ask(&cluster, 1).await;
    let reasons = answers.iter().map(|answer| match &answer.result {
        Some(replica_batches::Result::Error(detail)) => (detail.reason(), answer.producers.is_empty()),
        other => panic!("{other:?}"),
    });
    let expected = [(v1::Reason::OffsetTrimmed, false), (v1::Reason::MemoryPressure, true)];
    assert_eq!(
        Vec::from_iter(reasons),
        expected,
        "the state of producers counts towards the size of an answer"
    );

    let until = cluster.host.clock.now() + LIMIT;
    while log_end(&cluster, 2, BEHIND).await < 1 {
        assert!(cluster.host.clock.now() < until, "the follower restarts its log");
        cluster.replicate_round().await;
    }
    cluster.change(|partition| partition.in_sync = vec![2]);
    cluster.lead(2);
    let answer = produce_when_led(cluster.node(2), retry(BEHIND, 2)).await;
    assert!(
        matches!(&answer, ProduceResult::Ack(ack) if ack.duplicate && ack.base_offset == 0),
        "{answer:?}"
    );
}

//! Appends go on while more work waits for the disk than the queues of a volume hold.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, Reason};
use plimsoll_storage::fs::Disk as _;
use tokio::task::unconstrained;

use super::jobs::{NEW, OTHER, add_topic, begin_topic, goes_on, two_topics};
use crate::runtime::ListOffsetsJob;
use crate::runtime::testing::{LIMIT, PARTITION, TestCluster, config};

/// More than the queue of a job thread holds.
const LOGS: u32 = 100;
/// More than a worker postpones.
const SEARCHES: u32 = 1100;

/// Waits until the volume has directories for so many logs.
async fn until_logs(cluster: &TestCluster, count: u32) {
    let node = cluster.node(1);
    while node.disk.list("partitions").unwrap().len() != count as usize {
        cluster.host.clock.sleep(Duration::from_millis(10)).await;
    }
    node.handle.control().heartbeat_answered(cluster.host.clock.now());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_many_logs_delays_no_other() {
    let mut cluster = TestCluster::new(1, 1 << 30, config(1, 1)).await;
    let clock = cluster.host.clock.clone();
    let mut topic = cluster.image.topics[&PARTITION.topic_id].clone();
    let first = topic.partitions[0].clone();
    topic.partitions = (0..LOGS).map(|index| v1::PartitionInfo { index, ..first.clone() }).collect();
    (topic.topic_id, topic.name) = (NEW.topic_id.to_bytes(), "many".to_owned());
    cluster.image.topics.insert(NEW.topic_id, topic);
    add_topic(&mut cluster, OTHER);
    clock.timeout(LIMIT, until_logs(&cluster, LOGS + 2)).await.unwrap();
    goes_on(&cluster, OTHER).await;
    let held = cluster.node(1).disk.hold_syncs();
    cluster.image.topics.remove(&NEW.topic_id);
    cluster.image.deleted = Arc::new([NEW.topic_id].into());
    cluster.publish();
    let deleted = async {
        for index in 0..LOGS {
            while cluster
                .node(1)
                .handle
                .replication()
                .replica_state(&PartitionId { index, ..NEW })
                .await
                .unwrap()
                .held
            {}
        }
    };
    clock.timeout(LIMIT, deleted).await.unwrap();
    cluster.node(1).handle.control().heartbeat_answered(clock.now());
    goes_on(&cluster, OTHER).await;
    held.set(()).unwrap();
    clock.timeout(LIMIT, until_logs(&cluster, 2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_is_deleted_while_a_job_creates_it_leaves_no_files() {
    let mut cluster = two_topics(1).await;
    let clock = cluster.host.clock.clone();
    goes_on(&cluster, OTHER).await;
    let held = cluster.node(1).disk.hold_syncs();
    // The job may wait behind the sync of a metadata file, and then has no directory yet. This request waits for its end.
    begin_topic(&mut cluster, NEW).await;
    let handle = cluster.node(1).handle.clone();
    let job = ListOffsetsJob { partition: NEW, timestamp_ms: None, any_replica: false };
    let mut listed = pin!(unconstrained(handle.list_offsets(job)));
    assert!((&mut listed).now_or_never().is_none());
    for gone in [NEW, OTHER] {
        cluster.image.topics.remove(&gone.topic_id);
    }
    cluster.image.deleted = Arc::new([NEW.topic_id, OTHER.topic_id].into());
    cluster.publish();
    let applied =
        async { while cluster.node(1).handle.replication().replica_state(&OTHER).await.unwrap().held {} };
    clock.timeout(LIMIT, applied).await.unwrap();
    held.set(()).unwrap();
    clock.timeout(LIMIT, listed).await.unwrap().unwrap_err();
    clock.timeout(LIMIT, until_logs(&cluster, 1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_searches_are_refused_and_delay_no_append() {
    let cluster = two_topics(1).await;
    let (clock, node) = (&cluster.host.clock, cluster.node(1));
    node.disk.set_cold();
    let held = node.disk.hold_syncs();
    let job = ListOffsetsJob { partition: OTHER, timestamp_ms: Some(0), any_replica: false };
    let mut searches: FuturesUnordered<_> = (0..SEARCHES).map(|_| node.handle.list_offsets(job)).collect();
    let refused = clock.timeout(LIMIT, searches.next()).await.unwrap().unwrap().unwrap_err();
    assert_eq!(refused.reason(), Reason::MemoryPressure);
    goes_on(&cluster, OTHER).await;
    held.set(()).unwrap();
}

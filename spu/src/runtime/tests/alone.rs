//! The thread of a volume does no slow work, even if only one log gets records, or none.

use std::pin::pin;
use std::time::Duration;

use plimsoll_proto::v1::{self, Acks};

use super::jobs::{NEW, OTHER, add_topic, begin_topic, goes_on, one_batch};
use crate::runtime::testing::{LIMIT, PARTITION, TestCluster, batch, config, job, read, values};
use crate::runtime::{FetchFrom, FetchJob, ListOffsetsJob, ProduceJob, ProduceResult};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_sync_of_the_only_log_delays_no_read_and_no_further_append() {
    let synced = v1::TopicConfig { flush: v1::FlushPolicy::Ack.into(), ..config(1, 1) };
    let cluster = TestCluster::new(1, 256 << 20, synced).await;
    goes_on(&cluster, PARTITION).await;
    let (clock, node) = (&cluster.host.clock, cluster.node(1));
    let held = node.disk.hold_syncs();
    let mut waiting = Vec::new();
    for (value, log_end) in [(b"a", 3), (b"b", 4)] {
        waiting.push(node.handle.produce(job(1, Acks::All, batch(value))).await);
        let appended = async {
            while node.handle.replication().replica_state(&PARTITION).await.unwrap().log_end < log_end {}
        };
        clock.timeout(LIMIT, appended).await.expect("the thread appends");
    }
    assert_eq!(values(&read(node, FetchFrom::Earliest, false).await.unwrap()), ["x", "x"]);
    assert!(waiting.iter_mut().all(|answer| answer.try_recv().is_err()), "acknowledged before the sync");
    held.set(()).unwrap();
    for answer in waiting {
        assert!(matches!(answer.await, Ok(ProduceResult::Ack(_))));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_topic_on_an_idle_volume_does_not_delay_the_first_record_of_another() {
    let mut cluster = TestCluster::new(1, 256 << 20, config(1, 1)).await;
    let (clock, handle) = (cluster.host.clock.clone(), cluster.node(1).handle.clone());
    // The volume has noted the registration by the time that it creates this log.
    add_topic(&mut cluster, OTHER);
    let created = async { while !handle.replication().replica_state(&OTHER).await.unwrap().held {} };
    clock.timeout(LIMIT, created).await.unwrap();
    let held = cluster.node(1).disk.hold_syncs();
    begin_topic(&mut cluster, NEW).await;
    // Requests for the new log are not refused. They wait.
    let first = handle.produce(ProduceJob { partition: NEW, ..job(1, Acks::All, batch(b"first")) }).await;
    let mut listed =
        pin!(handle.list_offsets(ListOffsetsJob { partition: NEW, timestamp_ms: None, any_replica: false }));
    clock.timeout(Duration::from_millis(1), &mut listed).await.unwrap_err();
    // `wait_max` limits the wait for new records, not the wait for the disk.
    let fetch = FetchJob { partition: NEW, wait_max: Duration::ZERO, ..one_batch(FetchFrom::Earliest) };
    let mut fetched = pin!(handle.fetch(fetch));
    clock.timeout(Duration::from_millis(1), &mut fetched).await.unwrap_err();
    goes_on(&cluster, OTHER).await;
    held.set(()).unwrap();
    assert!(matches!(first.await, Ok(ProduceResult::Ack(_))));
    assert_eq!(listed.await.unwrap().log_start, 0);
    assert_eq!(fetched.await.unwrap().log_start.get(), 0);
}

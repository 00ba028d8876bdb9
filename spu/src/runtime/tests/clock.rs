//! Somebody sets the wall clock of a running node.

use std::time::Duration;

use plimsoll_host::{Clock, Host, WallSteps};
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::v1::{self, Acks};

use crate::runtime::testing::{LIMIT, PARTITION, TestCluster, batch, config, job, produce_when_led, restart};
use crate::runtime::{FetchFrom, FetchJob, ProduceJob, ProduceResult, TimeHeard, VolumeTuning};

const CAPACITY: u64 = 64 << 20;
const NOON_MS: u64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;
/// Partition of a second topic. During a test, its retention becomes 1 ms. When its record is gone, retention
/// has run.
const MARKER: PartitionId = PartitionId { topic_id: TopicId([10; 16]), index: 0 };

/// One node that runs retention every 10 ms, with a topic that keeps records for an hour.
struct Clocked {
    cluster: TestCluster,
    wall: WallSteps,
}

impl Clocked {
    async fn new() -> Self {
        let wall = WallSteps::default();
        let host = Host { clock: Clock::simulated_with(NOON_MS, &wall), ..Host::real() };
        let tuning =
            VolumeTuning { retention_interval: Duration::from_millis(10), ..VolumeTuning::default() };
        let hourly = v1::TopicConfig { retention_ms: HOUR_MS.unsigned_abs(), ..config(1, 1) };
        let mut cluster = TestCluster::on(host, 1, CAPACITY, hourly, tuning).await;
        let mut marker = cluster.image.topics[&PARTITION.topic_id].clone();
        marker.topic_id = MARKER.topic_id.to_bytes();
        marker.name = "marker".to_owned();
        cluster.image.topics.insert(MARKER.topic_id, marker);
        Self { cluster, wall }
    }

    async fn produce(&self, partition: PartitionId) -> ProduceResult {
        let job = ProduceJob { partition, ..job(1, Acks::All, batch(b"a record")) };
        produce_when_led(self.cluster.node(1), job).await
    }

    /// Start and end of a log.
    async fn offsets(&self, partition: PartitionId) -> (Offset, Offset) {
        let look = FetchJob {
            partition,
            from: FetchFrom::Earliest,
            bytes_max: 1,
            any_replica: true,
            leader_epoch: None,
            read_committed: false,
            wait_max: Duration::ZERO,
        };
        let fetched = self.cluster.node(1).handle.fetch(look).await.expect("reads go on");
        (fetched.log_start, fetched.high_watermark)
    }

    fn keep_marker(&mut self, retention_ms: u64) {
        let marker = self.cluster.image.topics.get_mut(&MARKER.topic_id).expect("there");
        marker.config = Some(v1::TopicConfig { retention_ms, ..config(1, 1) });
        self.cluster.publish();
    }

    /// Sets the retention of [`MARKER`] to 1 ms, and waits until its record is deleted.
    async fn delete_what_is_old(&mut self) {
        self.keep_marker(1);
        let gone = async {
            loop {
                let (start, end) = self.offsets(MARKER).await;
                if start == end {
                    return;
                }
            }
        };
        let limited = self.cluster.host.clock.timeout(LIMIT, gone).await;
        limited.expect("what is old goes, whatever the wall clock shows");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_of_the_wall_clock_deletes_nothing_at_any_level() {
    for (level, free_percent) in [
        (DiskLevel::Normal, 100),
        (DiskLevel::Reclaim, 12),
        (DiskLevel::Throttle, 8),
        (DiskLevel::ReadOnly, 3),
    ] {
        let mut node = Clocked::new().await;
        node.keep_marker(0);
        node.cluster.node(1).handle.control().hear_time(TimeHeard::Agreed(NOON_MS));
        for partition in [PARTITION, MARKER] {
            assert!(matches!(node.produce(partition).await, ProduceResult::Ack(_)));
        }
        let disk = &node.cluster.node(1).disk;
        disk.take_bytes(disk.available_bytes().saturating_sub(CAPACITY / 100 * free_percent));
        let short = async {
            while node.cluster.node(1).handle.level_of(&PARTITION) < Some(level) {
                node.offsets(PARTITION).await;
            }
        };
        node.cluster.host.clock.timeout(LIMIT, short).await.expect("the level is reached");
        for hours in [-2, 24 * 365] {
            node.wall.set(hours * HOUR_MS);
            // If the disk is full, the node refuses the batch. But its volume has seen the new time.
            drop(node.produce(PARTITION).await);
        }
        node.delete_what_is_old().await;
        let (start, _) = node.offsets(PARTITION).await;
        assert_eq!(start, Offset::ZERO, "{level}: a record that is seconds old was deleted");
    }
}

/// The wall clock is wrong, first without and then with a time from the controllers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_record_is_old_before_the_time_is_known_nor_because_of_it() {
    for hours in [2, -2] {
        let mut node = Clocked::new().await;
        node.wall.set(hours * HOUR_MS);
        node.keep_marker(1);
        for partition in [PARTITION, MARKER] {
            assert!(matches!(node.produce(partition).await, ProduceResult::Ack(_)));
        }
        assert_eq!(node.cluster.node(1).handle.cluster_ms(), None);
        node.cluster.node(1).handle.control().hear_time(TimeHeard::Agreed(NOON_MS));
        node.delete_what_is_old().await;
        assert_eq!(node.offsets(PARTITION).await.0, Offset::ZERO, "a clock {hours} h ahead");
    }
}

/// The node reports its clock as the controllers need it for their vote, and gets the result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_with_a_clock_that_is_behind_turns_the_time_neither_back_nor_ahead() {
    let mut node = Clocked::new().await;
    node.cluster.node(1).handle.control().hear_time(TimeHeard::Agreed(NOON_MS));
    for days in [-30, 0] {
        // The second record is written after a tick, at which the volume has saved the time.
        for _ in 0..2 {
            node.cluster.publish();
            assert!(matches!(node.produce(MARKER).await, ProduceResult::Ack(_)));
            node.delete_what_is_old().await;
        }
        restart(&mut node.cluster, 1, |_| node.wall.set(days * 24 * HOUR_MS)).await;
        let control = node.cluster.node(1).handle.control();
        let wall_ms = node.cluster.host.clock.wall_ms();
        let voted_ms = wall_ms.saturating_add_signed(-control.clock_ahead_ms(wall_ms));
        assert!(voted_ms.abs_diff(NOON_MS) < 60_000, "{voted_ms} with a clock that is {days} days ahead");
        control.hear_time(TimeHeard::Agreed(voted_ms));
        for partition in [PARTITION, MARKER] {
            let topic = node.cluster.image.topics.get_mut(&partition.topic_id).expect("there");
            topic.partitions[0].leader_incarnation = 11;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_copies_a_record_later_takes_its_age_from_the_leader() {
    let cluster = TestCluster::new(2, CAPACITY, config(2, 1)).await;
    cluster.node(1).handle.control().hear_time(TimeHeard::Agreed(NOON_MS));
    cluster.node(2).handle.control().hear_time(TimeHeard::Agreed(NOON_MS + HOUR_MS.unsigned_abs()));
    let produced = produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"a record"))).await;
    assert!(matches!(produced, ProduceResult::Ack(_)), "{produced:?}");
    let appended_ms = async |node: usize| {
        let copy = cluster.node(node).handle.repair().read_copy(PARTITION, Offset::ZERO, 1000).await;
        copy.map_or(0, |copy| copy.appended_ms)
    };
    let copied = async {
        while appended_ms(1).await == 0 {}
        while appended_ms(2).await == 0 {
            cluster.replicate_round().await;
        }
    };
    cluster.host.clock.timeout(LIMIT, copied).await.expect("both have the record");
    assert_eq!(appended_ms(2).await, appended_ms(1).await);
}

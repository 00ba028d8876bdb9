//! Replication beside idle partitions: the work of a fetch follows the partitions that change.

use std::future::pending;
use std::time::Duration;

use plimsoll_proto::v1::{self, Acks, replica_batches};

use super::many_partitions::{append, partitions};
use crate::runtime::testing::{CLUSTER, LIMIT, PARTITION, TestCluster, batch, job, logs_of, partition};
use crate::runtime::{FollowerSession, ListOffsetsJob, ProduceJob, ProduceResult};

/// More than a tick looks at.
const PARTITIONS: u32 = 300;

/// The stream from node 2 to node 1.
struct Stream {
    session: FollowerSession,
    is_open: bool,
    may_keep: bool,
    wait_ms_max: u32,
}

/// The partitions that a fetch has named, and those that its answer had.
type Fetch = (Vec<u32>, Vec<v1::ReplicaBatches>);

impl Stream {
    fn new() -> Self {
        Self { session: FollowerSession::default(), is_open: false, may_keep: true, wait_ms_max: 0 }
    }

    async fn fetch(&mut self, cluster: &TestCluster) -> Fetch {
        let (leader, follower) = (cluster.node(1).handle.replication(), cluster.node(2).handle.replication());
        let following = &follower.following()[0];
        let positions = match std::mem::replace(&mut self.is_open, true) {
            true => follower.next_positions(following).await.unwrap(),
            false => follower.positions(following).await.unwrap(),
        };
        let request = v1::ReplicateRequest {
            cluster_id: CLUSTER.to_bytes(),
            fetch_id: 1,
            spu_id: 2,
            incarnation: 20,
            wait_ms_max: self.wait_ms_max,
            bytes_max: 1 << 20,
            positions: positions.clone(),
            may_keep: self.may_keep,
        };
        let named = positions.iter().map(|position| position.partition).collect();
        let answers = leader.replicate_until(&mut self.session, request, pending()).await.partitions;
        follower.replicated(following, positions, answers.clone()).await;
        (named, answers)
    }

    /// Fetches until `done`, and returns all partitions that the fetches or their answers had.
    async fn until(&mut self, cluster: &TestCluster, mut done: impl AsyncFnMut(&Fetch) -> bool) -> Vec<u32> {
        let (deadline, mut all) = (cluster.host.clock.now() + LIMIT, std::collections::BTreeSet::new());
        loop {
            cluster.let_time_pass().await;
            let fetch = self.fetch(cluster).await;
            all.extend(fetch.0.iter().copied().chain(fetch.1.iter().map(|answer| answer.partition)));
            if done(&fetch).await {
                return all.into_iter().collect();
            }
            assert!(cluster.host.clock.now() < deadline, "not in time; the last fetch named {:?}", fetch.0);
        }
    }

    async fn until_quiet(&mut self, cluster: &TestCluster) -> Vec<u32> {
        self.until(cluster, async |(named, answers)| named.is_empty() && answers.is_empty()).await
    }
}

/// A cluster whose leader keeps all positions.
async fn at_rest() -> (TestCluster, Stream) {
    let (cluster, mut stream) = (partitions(PARTITIONS).await, Stream::new());
    let mut kept = std::collections::BTreeSet::new();
    let are_kept = async |(_, answers): &Fetch| {
        kept.extend(answers.iter().filter(|answer| answer.kept).map(|answer| answer.partition));
        kept.len() == PARTITIONS as usize
    };
    stream.until(&cluster, are_kept).await;
    stream.until_quiet(&cluster).await;
    (cluster, stream)
}

async fn ends_of_follower(cluster: &TestCluster, index: u32) -> (u64, u64) {
    let job = ListOffsetsJob { partition: partition(index), any_replica: true, timestamp_ms: None };
    let ends = cluster.node(2).handle.list_offsets(job).await.unwrap();
    (ends.log_start, ends.high_watermark)
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn only_the_partition_with_a_record_is_fetched_and_its_acknowledgement_needs_a_named_position() {
    let (cluster, mut stream) = at_rest().await;
    let job = ProduceJob { partition: partition(7), ..job(1, Acks::All, batch(b"a")) };
    stream.wait_ms_max = 5000;
    let ((named, answers), mut ack) =
        tokio::join!(stream.fetch(&cluster), cluster.node(1).handle.produce(job));
    let [v1::ReplicaBatches { partition: 7, unasked: Some(_), result, .. }] = &answers[..] else {
        panic!("{answers:?}");
    };
    assert!(
        named.is_empty() && matches!(result, Some(replica_batches::Result::Batches(it)) if !it.is_empty())
    );
    assert!(ack.try_recv().is_err(), "an answer that was sent proves nothing");
    stream.wait_ms_max = 0;
    assert_eq!(stream.until_quiet(&cluster).await, [7]);
    assert!(matches!(ack.await, Ok(ProduceResult::Ack(v1::ProduceAck { copies: 2, .. }))));
    assert_eq!(ends_of_follower(&cluster, 7).await, (0, 1));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_resting_follower_learns_of_deleted_records_and_returns_to_its_in_sync_set() {
    let (mut cluster, mut stream) = at_rest().await;
    append(&cluster, 9, b"a").await;
    stream.until(&cluster, async |_| ends_of_follower(&cluster, 9).await == (0, 1)).await;
    stream.until_quiet(&cluster).await;
    let early = cluster.node(1).handle.delete_records(partition(9), None, Duration::from_millis(100)).await;
    assert_eq!(early.map_err(|detail| detail.outcome()), Err(v1::Outcome::Unknown), "the follower rests");
    assert_eq!(stream.until(&cluster, async |_| ends_of_follower(&cluster, 9).await == (1, 1)).await, [9]);
    stream.until_quiet(&cluster).await;
    let deleted = cluster.node(1).handle.delete_records(partition(9), None, Duration::ZERO).await;
    assert!(deleted.is_ok(), "the follower has told its new start before it rests: {deleted:?}");

    // New metadata wakes only the partition that it changes.
    while cluster.nodes[0].requests.try_recv().is_ok() {}
    cluster.change(|first| first.in_sync = vec![1]);
    let mut requests = std::mem::replace(&mut cluster.nodes[0].requests, tokio::sync::mpsc::channel(1).1);
    let is_proposed = async |_: &Fetch| {
        matches!(requests.try_recv(), Ok(crate::runtime::ControlRequest::ChangeInSync(change))
            if change.partition == PARTITION && change.in_sync.len() == 2)
    };
    assert_eq!(stream.until(&cluster, is_proposed).await, [0]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_new_stream_names_everything_and_so_does_each_fetch_without_a_session() {
    let (cluster, _) = at_rest().await;
    // An older follower does not allow it, and an older leader does not know the field.
    let mut stream = Stream { may_keep: false, ..Stream::new() };
    for _ in 0..3 {
        let (named, answers) = stream.fetch(&cluster).await;
        assert_eq!((named.len(), answers.len()), (300, 300));
        assert!(answers.iter().all(|answer| !answer.kept && answer.unasked.is_none()));
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_resting_follower_reports_that_its_disk_is_full() {
    let (cluster, mut stream) = at_rest().await;
    cluster.node(2).disk.take_all_bytes();
    let all = stream.until(&cluster, async |(named, _)| named.len() == PARTITIONS as usize).await;
    assert_eq!(all.len(), 300);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_follower_gets_fresh_batches_without_a_read_and_large_ones_from_the_file() {
    let (cluster, mut stream) = (partitions(2).await, Stream::new());
    for (index, bytes) in [(0, 100), (0, 100), (1, 100_000)] {
        append(&cluster, index, &vec![b'x'; bytes]).await;
    }
    let disk = &cluster.node(1).disk;
    for index in 0..2 {
        disk.spoil_block(&logs_of(disk, partition(index))[0], 0).unwrap();
    }
    let is_error = |it: &v1::ReplicaBatches| {
        it.partition == 1 && matches!(it.result, Some(replica_batches::Result::Error(_)))
    };
    stream.until(&cluster, async |(_, answers)| answers.iter().any(is_error)).await;
    stream.until(&cluster, async |_| ends_of_follower(&cluster, 0).await == (0, 2)).await;
}

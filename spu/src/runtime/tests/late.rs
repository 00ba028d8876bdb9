//! A node that can't open its logs at the start, because it has too many open files.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use plimsoll_proto::ids::{Incarnation, SpuId};
use plimsoll_proto::v1::{self, Acks};
use plimsoll_storage::fs::memory::MemoryDisk;
use plimsoll_storage::fs::{
    DirEntry, Disk, DiskError, DiskFile, LockGuard, MountIdentity, OpenMode, SharedDisk, SpaceSample,
};

use crate::runtime::testing::{
    CLUSTER, LIMIT, PARTITION, TestCluster, TestNode, batch, config, job, produce, produce_when_led,
};
use crate::runtime::{ControlRequest, Node, NodeSettings, ProduceResult, VolumeTuning};

/// A disk on which no log can be opened while `is_short` is true.
struct ShortOfFiles {
    inner: MemoryDisk,
    is_short: Arc<AtomicBool>,
}

impl ShortOfFiles {
    fn check(&self, path: &str) -> Result<(), DiskError> {
        if path.starts_with("partitions/") && self.is_short.load(Ordering::SeqCst) {
            return Err(DiskError::Exhausted { errno: 24, operation: "open" });
        }
        Ok(())
    }
}

impl Disk for ShortOfFiles {
    fn open(&self, path: &str, mode: OpenMode) -> Result<Box<dyn DiskFile>, DiskError> {
        self.check(path)?;
        self.inner.open(path, mode)
    }

    fn list(&self, dir: &str) -> Result<Vec<DirEntry>, DiskError> {
        self.check(dir)?;
        self.inner.list(dir)
    }

    fn create_dir(&self, dir: &str) -> Result<(), DiskError> {
        self.inner.create_dir(dir)
    }

    fn remove_file(&self, path: &str) -> Result<(), DiskError> {
        self.inner.remove_file(path)
    }

    fn remove_dir(&self, dir: &str) -> Result<(), DiskError> {
        self.inner.remove_dir(dir)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.inner.rename(from, to)
    }

    fn sync_dir(&self, dir: &str) -> Result<(), DiskError> {
        self.inner.sync_dir(dir)
    }

    fn space(&self) -> Result<SpaceSample, DiskError> {
        self.inner.space()
    }

    fn reserves(&self) -> bool {
        self.inner.reserves()
    }

    fn mount_identity(&self) -> MountIdentity {
        self.inner.mount_identity()
    }

    fn lock(&self, path: &str) -> Result<Box<dyn LockGuard>, DiskError> {
        self.inner.lock(path)
    }

    fn label(&self) -> String {
        self.inner.label()
    }
}

/// Nodes with one record in each replica. The last node has restarted and can't open its log while the
/// returned flag is true.
async fn with_an_unopened_log(count: u32) -> (TestCluster, Arc<AtomicBool>) {
    let config = v1::TopicConfig { flush: v1::FlushPolicy::Os.into(), ..config(count, 1) };
    let mut cluster = TestCluster::paused(count, 64 << 20, config).await;
    let first = produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"a"))).await;
    assert!(matches!(first, ProduceResult::Ack(_)), "{first:?}");
    let holds =
        |node: &TestNode| node.handle.control().replica_reports().iter().any(|report| report.log_end == 1);
    cluster.replicate_until(|| cluster.nodes.iter().all(holds)).await;

    let former = cluster.nodes.pop().expect("the last node");
    former.handle.shut_down().await;
    let is_short = Arc::new(AtomicBool::new(true));
    let disk = ShortOfFiles { inner: former.disk.clone(), is_short: Arc::clone(&is_short) };
    let settings = NodeSettings {
        cluster_id: CLUSTER,
        spu_id: SpuId(count),
        disks: vec![Arc::new(disk) as SharedDisk],
        missing: Vec::new(),
        byte_limit: None,
        tuning: VolumeTuning::default(),
    };
    let (handle, report) = Node::open(cluster.host.clone(), settings).await.expect("the node opens");
    assert_eq!(report.volumes[0].recovery.failed.len(), 1, "{report:?}");
    let requests = handle.control().control_requests().expect("taken once");
    cluster.nodes.push(TestNode { handle, requests, ..former });
    (cluster, is_short)
}

/// Registers the last node. Returns the replicas that it reports.
async fn register(cluster: &mut TestCluster, incarnation: u8) -> Vec<v1::ReplicaReport> {
    let id = SpuId(u32::try_from(cluster.nodes.len()).expect("few nodes"));
    let node = cluster.nodes.last().expect("at least one node");
    let nonce = [incarnation; 16];
    node.handle.control().announce_run(nonce).await;
    let reports = node.handle.control().replica_reports();
    node.handle.control().run_accepted(nonce, &[]);
    node.handle.control().set_incarnation(CLUSTER, Incarnation(incarnation.into()));
    node.handle.control().heartbeat_answered(cluster.host.clock.now());
    cluster.image.spus.get_mut(&id).expect("a known node").incarnation = incarnation.into();
    reports
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_replica_that_was_not_opened_leads_only_after_it_was_compared() {
    let (mut cluster, is_short) = with_an_unopened_log(2).await;
    let reports = register(&mut cluster, 21).await;
    let volume_id = reports[0].volume_id.clone();
    assert_eq!(reports, [v1::ReplicaReport { volume_id, ..v1::ReplicaReport::unopened(&PARTITION) }]);
    // All other replicas lost records, so the partition waits for this one.
    cluster.change(|partition| {
        (partition.leader, partition.leader_incarnation, partition.leader_epoch) = (2, 21, 2);
        partition.in_sync = vec![2];
    });
    is_short.store(false, Ordering::SeqCst);
    let asked = cluster.host.clock.timeout(LIMIT, cluster.nodes[1].requests.recv()).await;
    assert!(matches!(asked, Ok(Some(ControlRequest::RegisterAgain(Incarnation(21))))), "{asked:?}");
    let refused = produce(cluster.node(2), job(2, Acks::Leader, batch(b"b"))).await;
    assert!(matches!(refused, ProduceResult::Error(_)), "{refused:?}");

    let reports = register(&mut cluster, 22).await;
    assert_eq!((reports.len(), reports[0].log_end, reports[0].cache_lost), (1, 1, true));
    cluster.change(|partition| (partition.leader_incarnation, partition.leader_epoch) = (22, 3));
    let next = produce_when_led(cluster.node(2), job(3, Acks::Leader, batch(b"b"))).await;
    assert!(matches!(next, ProduceResult::Ack(ref ack) if ack.base_offset == 1), "{next:?}");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_replica_that_is_opened_late_catches_up_with_its_leader() {
    let (mut cluster, is_short) = with_an_unopened_log(2).await;
    register(&mut cluster, 21).await;
    cluster.change(|partition| partition.in_sync = vec![1]);
    is_short.store(false, Ordering::SeqCst);
    let next = produce_when_led(cluster.node(1), job(1, Acks::Leader, batch(b"b"))).await;
    assert!(matches!(next, ProduceResult::Ack(_)), "{next:?}");
    let reports = || cluster.node(2).handle.control().replica_reports();
    cluster
        .replicate_until(|| reports().iter().any(|report| report.log_end == 2 && !report.cache_lost))
        .await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn the_files_of_a_deleted_topic_go_when_they_can_be_opened() {
    let (mut cluster, is_short) = with_an_unopened_log(1).await;
    register(&mut cluster, 11).await;
    cluster.image.topics.clear();
    cluster.image.deleted = Arc::new([PARTITION.topic_id].into());
    cluster.publish();
    is_short.store(false, Ordering::SeqCst);
    let until = cluster.host.clock.now() + LIMIT;
    while !cluster.node(1).disk.list("partitions").expect("a directory").is_empty() {
        assert!(cluster.host.clock.now() < until, "the files are still there");
        cluster.let_time_pass().await;
    }
}

//! The handle of a node. It is cheap to clone, and a stuck volume never blocks its callers for long.
//!
//! Clients produce and fetch through [`NodeHandle`] itself. Each other user has a narrow view of its own.

pub(crate) mod access;
mod actions;
mod cleanings_seen;
mod content;
pub(crate) mod control;
pub(crate) mod fetch;
pub(crate) mod follower_session;
pub(crate) mod led;
pub(crate) mod lowering;
mod move_rate;
pub(crate) mod offsets;
pub(crate) mod orders;
pub(crate) mod produce;
mod queues;
pub(crate) mod quotas;
mod readiness;
pub(crate) mod remote;
pub(crate) mod repair;
pub(crate) mod replication;
pub(crate) mod subscription;
pub(crate) mod throttle;
pub(crate) mod timeline;
pub(crate) mod transactions;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_host::memory::MemoryParts;
use plimsoll_host::{Clock, Host, MigrationTarget};
use plimsoll_proto::batch::TopicRules;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Incarnation, Offset, PartitionId, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tokio::sync::{mpsc, oneshot, watch};

use self::control::ControlHandle;
use self::offsets::OffsetsHandle;
use self::orders::OrdersHandle;
use self::produce::Intake;
use self::quotas::QuotaUse;
use self::readiness::{Readiness, STOPPING};
use self::repair::RepairHandle;
use self::replication::ReplicationHandle;
use self::throttle::{ReplicationThrottle, Side};
use self::transactions::TransactionsHandle;
use super::messages::WorkerHandle;
use super::messages::view::VolumeView;
use super::messages::work::{Deletion, Work};
use super::meter::timeline::Timeline;
use super::refusal;
use super::request::{ControlRequest, ListOffsetsJob, ProduceJob, ProduceResult};
use super::shared::missing::MissingVolume;
use super::shared::{Routes, Shared};

/// If a worker has not finished a turn for this long, its volume is stuck. Callers then wait neither for its
/// answers nor for a place in its full queue.
pub(crate) const STUCK: Duration = Duration::from_secs(2);
/// Time that the workers get to stop. After that, the node leaves stuck volumes behind.
const STOP_MAX: Duration = Duration::from_secs(5);
/// Pause before [`NodeHandle::delete_records`] asks a busy volume again.
const DELETE_AGAIN: Duration = Duration::from_millis(20);

/// The handle through which sessions, peers and the control link use a node.
#[derive(Clone)]
pub struct NodeHandle {
    inner: Arc<Inner>,
}

struct Inner {
    host: Host,
    shared: Arc<Shared>,
    workers: BTreeMap<VolumeId, WorkerHandle>,
    requests: Mutex<Option<mpsc::Receiver<ControlRequest>>>,
    serving: watch::Sender<bool>,
    access: plimsoll_host::Gate,
    actions: actions::Actions,
    /// One for each [`Side`].
    throttles: [ReplicationThrottle; 2],
    move_rate: move_rate::MoveRate,
    readiness: Readiness,
    quotas: QuotaUse,
    timeline: Mutex<Timeline>,
}

impl NodeHandle {
    pub(crate) fn new(
        host: Host,
        shared: Arc<Shared>,
        workers: BTreeMap<VolumeId, WorkerHandle>,
        requests: Mutex<Option<mpsc::Receiver<ControlRequest>>>,
    ) -> Self {
        let serving = watch::Sender::new(takes_produce(&workers));
        let known = shared.clone();
        let access =
            plimsoll_host::Gate::new(&host, Arc::new(move || known.routes.borrow().image.access.clone()));
        let throttles = [Side::Leader, Side::Follower].map(ReplicationThrottle::new);
        let handle = Self {
            inner: Arc::new(Inner {
                host,
                shared,
                workers,
                requests,
                serving,
                access,
                actions: actions::Actions::default(),
                throttles,
                move_rate: move_rate::MoveRate::default(),
                readiness: Readiness::default(),
                quotas: QuotaUse::default(),
                timeline: Mutex::default(),
            }),
        };
        let inner = handle.inner.clone();
        for worker in inner.workers.values() {
            let watched = watch_serving(Arc::downgrade(&inner), worker.view.clone());
            inner.host.tasks.spawn("produce serving", watched).detach();
        }
        let sampling = timeline::take_samples(Arc::downgrade(&inner), inner.host.clock.clone());
        inner.host.tasks.spawn("timeline", sampling).detach();
        handle
    }

    /// Takes the things that clients do here, for the events of the cluster.
    pub fn actions(&self) -> &actions::Actions {
        &self.inner.actions
    }

    /// The view of the control link.
    pub fn control(&self) -> ControlHandle<'_> {
        ControlHandle { node: self }
    }

    /// The view of the coordinators of consumer groups.
    pub fn offsets(&self) -> OffsetsHandle<'_> {
        OffsetsHandle { node: self }
    }

    /// The view of operators.
    pub fn orders(&self) -> OrdersHandle<'_> {
        OrdersHandle { node: self }
    }

    /// The view for the object store.
    pub(crate) fn remote(&self) -> remote::RemoteHandle<'_> {
        remote::RemoteHandle { node: self }
    }

    /// The view of the tasks that repair replicas.
    pub fn repair(&self) -> RepairHandle<'_> {
        RepairHandle { node: self }
    }

    /// The view of the tasks that replicate.
    pub fn replication(&self) -> ReplicationHandle<'_> {
        ReplicationHandle { node: self }
    }

    /// The view for transactions.
    pub fn transactions(&self) -> TransactionsHandle<'_> {
        TransactionsHandle { node: self }
    }

    /// The limit for replicas that catch up from this node, or on it.
    pub fn replication_throttle(&self, side: Side) -> &ReplicationThrottle {
        &self.inner.throttles[side as usize]
    }

    pub(crate) fn workers(&self) -> &BTreeMap<VolumeId, WorkerHandle> {
        &self.inner.workers
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.inner.shared
    }

    pub(crate) fn host(&self) -> &Host {
        &self.inner.host
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.inner.host.clock
    }

    /// Decides who may do what at the listeners of this node. Its users and permissions are those of the metadata. Before
    /// the first metadata it lets in servers, and on networks without encryption everyone.
    pub fn gate(&self) -> plimsoll_host::Gate {
        self.inner.access.clone()
    }

    /// Makes health name a client that is too old. `client` describes it for people.
    pub fn note_old_client(&self, client: String) {
        self.shared().old_clients.note(client, self.clock().now());
    }

    /// Queues a batch. Returns once the batch has its place in the order of appends, and after a delay if the
    /// volume slows producers down. The answer, or a refusal, comes through the returned receiver.
    pub async fn produce(&self, job: ProduceJob) -> oneshot::Receiver<ProduceResult> {
        let (answer, delay) = self.begin_produce(job).await;
        if let Some(delay) = delay {
            delay.await;
        }
        answer
    }

    /// As [`NodeHandle::produce`], but returns the delay. The next batch of the partition must wait for it.
    pub(crate) async fn begin_produce(
        &self,
        job: ProduceJob,
    ) -> (oneshot::Receiver<ProduceResult>, Option<impl Future<Output = ()> + use<>>) {
        let mut intake = self.intake();
        let begun = intake.put(job);
        intake.send().await;
        begun
    }

    /// For a request with several batches.
    pub fn intake(&self) -> Intake<'_> {
        Intake::new(self)
    }

    /// Counts a produce request that a session refused without asking the node.
    pub fn refused_produce(&self, refused: &ErrorDetail) {
        self.shared().meter.produce_refused.count(refused);
    }

    /// Returns the ends of a partition. Cancel safe.
    ///
    /// # Errors
    /// As [`NodeHandle::fetch`].
    pub async fn list_offsets(&self, job: ListOffsetsJob) -> Result<v1::ListOffsetsResponse, ErrorDetail> {
        let worker = self.worker_of(&job.partition)?;
        let (reply, answer) = oneshot::channel();
        let ends = self.ask(worker, Work::ListOffsets { job, reply }, answer, Duration::ZERO).await??;
        match job.timestamp_ms.filter(|_| ends.remote.is_some()) {
            Some(timestamp_ms) => Box::pin(self.remote().search(job.partition, timestamp_ms, ends)).await,
            None => Ok(ends),
        }
    }

    /// Deletes the records before `to`, for good. `None` stands for all committed records. Returns the new start
    /// of the log when all members of the in-sync set have synced it. Cancel safe, but an order that was given is
    /// carried out.
    ///
    /// # Errors
    /// As [`NodeHandle::fetch`]. OFFSET_NOT_AVAILABLE if records before `to` are not committed yet. TIMED_OUT if
    /// files were still being removed after `timeout`, or a member had not synced the start; try again.
    pub async fn delete_records(
        &self,
        partition: PartitionId,
        to: Option<Offset>,
        timeout: Duration,
    ) -> Result<Offset, ErrorDetail> {
        if let Some(topic) = self.metadata().topics.get(&partition.topic_id) {
            let config = topic.config.unwrap_or_default();
            plimsoll_proto::protection::allow_deletion(&topic.name, &config).map_err(|detail| *detail)?;
            topic.require_own("delete its records").map_err(|detail| *detail)?;
        }
        Box::pin(self.remote().copy_first(partition, to)).await;
        self.raise_log_start(partition, to, timeout).await
    }

    /// As [`Self::delete_records`], for a caller that has checked that the topic allows it.
    pub(crate) async fn raise_log_start(
        &self,
        partition: PartitionId,
        mut to: Option<Offset>,
        timeout: Duration,
    ) -> Result<Offset, ErrorDetail> {
        let deadline = self.clock().now() + timeout;
        let start = loop {
            match self.order_deletion(partition, to).await? {
                Deletion::Done { start, .. } => {
                    break self.remote().delete(partition, (to, start), deadline).await?;
                }
                Deletion::Later(fixed) => to = Some(fixed),
            }
            if self.clock().now() >= deadline {
                let why = "files are still being removed; try again";
                return Err(ErrorDetail::not_written(Reason::TimedOut, why));
            }
            self.clock().sleep(DELETE_AGAIN).await;
        };
        // From here on, an error no longer means that nothing was deleted.
        let unknown = |detail| ErrorDetail { outcome: v1::Outcome::Unknown.into(), ..detail };
        loop {
            match self.order_deletion(partition, to.or(Some(start))).await.map_err(unknown)? {
                Deletion::Done { awaited, .. } if awaited.is_empty() => return Ok(start),
                _ if self.clock().now() < deadline => self.clock().sleep(DELETE_AGAIN).await,
                Deletion::Done { awaited, .. } => return Err(refusal::deletion_unsynced(&awaited)),
                Deletion::Later(_) => return Err(refusal::deletion_unsynced(&[self.identity().0])),
            }
        }
    }

    async fn order_deletion(
        &self,
        partition: PartitionId,
        to: Option<Offset>,
    ) -> Result<Deletion, ErrorDetail> {
        let (reply, answer) = oneshot::channel();
        let work = Work::DeleteRecords { partition, to, reply };
        self.ask(self.worker_of(&partition)?, work, answer, Duration::ZERO).await?
    }

    fn worker_of(&self, partition: &PartitionId) -> Result<&WorkerHandle, ErrorDetail> {
        let routes = self.inner.shared.routes.borrow().clone();
        self.route(&routes, partition).map_err(|detail| *detail)
    }

    /// Queues work and waits for its answer, unless the volume is stuck.
    pub(crate) async fn ask<T>(
        &self,
        worker: &WorkerHandle,
        work: Work,
        answer: oneshot::Receiver<T>,
        wait_max: Duration,
    ) -> Result<T, ErrorDetail> {
        let stuck = || worker.place.stuck(worker.activity.age(self.clock().now()));
        let asked = async {
            worker.work.send(work).await.map_err(|_| refusal::shutting_down())?;
            answer.await.map_err(|_| refusal::shutting_down())
        };
        self.clock().timeout(wait_max + STUCK, asked).await.unwrap_or_else(|_| Err(stuck()))
    }

    fn route(&self, routes: &Routes, partition: &PartitionId) -> Result<&WorkerHandle, Box<ErrorDetail>> {
        if *self.inner.shared.stopping.borrow() {
            return Err(Box::new(refusal::shutting_down()));
        }
        if let Some(worker) = routes.by_partition.get(partition).and_then(|id| self.inner.workers.get(id)) {
            return Ok(worker);
        }
        let detail = match routes.image.partition(partition) {
            Some(_) => {
                let hint = Shared::hint(&routes.image, partition);
                refusal::not_leader(partition, hint, self.inner.shared.spu)
            }
            None if routes.image.version.0 == 0 => {
                refusal::not_leader(partition, None, self.inner.shared.spu)
            }
            None => refusal::unknown(partition, routes.image.topics.contains_key(&partition.topic_id)),
        };
        Err(Box::new(detail))
    }

    /// The latest metadata; empty before the first.
    pub fn metadata(&self) -> Arc<MetadataImage> {
        self.inner.shared.image()
    }

    /// Changes whenever a worker has applied metadata. [`ReplicationHandle::following`] may then be different.
    pub fn following_changes(&self) -> watch::Receiver<u64> {
        self.shared().following.subscribe()
    }

    /// Facts of every volume, including the missing ones. Never waits for a disk. If a volume is stuck, its
    /// `data_path_age_ms` grows.
    pub fn volume_facts(&self) -> Vec<v1::VolumeFacts> {
        let now = self.clock().now();
        let facts = |worker: &WorkerHandle| v1::VolumeFacts {
            data_path_age_ms: millis(worker.activity.age(now)),
            refused_total: worker.activity.refused(),
            ..worker.view.borrow().facts.clone()
        };
        let missing = self.inner.shared.missing.iter().map(MissingVolume::facts);
        self.inner.workers.values().map(facts).chain(missing).collect()
    }

    /// True while at least one volume accepts produce.
    pub fn produce_serving(&self) -> watch::Receiver<bool> {
        self.inner.serving.subscribe()
    }

    /// Level of the volume that holds this node's replica of a partition, for answers on streams.
    pub fn level_of(&self, partition: &PartitionId) -> Option<DiskLevel> {
        Some(self.volume_of(partition)?.view.borrow().level)
    }

    /// The thread of that volume, as a target for sessions.
    pub fn migration_target_of(&self, partition: &PartitionId) -> Option<&MigrationTarget> {
        Some(&self.volume_of(partition)?.migration_target)
    }

    fn volume_of(&self, partition: &PartitionId) -> Option<&WorkerHandle> {
        self.inner.workers.get(self.inner.shared.routes.borrow().by_partition.get(partition)?)
    }

    /// Id and incarnation of this node. The incarnation is 0 before the node is registered.
    pub fn identity(&self) -> (SpuId, Incarnation) {
        (self.inner.shared.spu, self.inner.shared.incarnation().unwrap_or_default())
    }

    /// The cluster that this node belongs to.
    pub fn cluster_id(&self) -> plimsoll_proto::ids::ClusterId {
        self.shared().cluster_id
    }

    /// Checks that a request of another server belongs to this cluster.
    ///
    /// # Errors
    /// WRONG_CLUSTER.
    pub fn check_cluster(&self, cluster_id: &[u8]) -> Result<(), ErrorDetail> {
        if cluster_id == self.shared().cluster_id.0.as_slice() {
            return Ok(());
        }
        Err(ErrorDetail::not_written(Reason::WrongCluster, "the request comes from another cluster"))
    }

    /// Cluster time in milliseconds since 1970; `None` until a controller has reported it. It does not jump
    /// when somebody sets a clock, so it can measure ages.
    pub fn cluster_ms(&self) -> Option<u64> {
        self.shared().time.borrow().ms_at(self.clock().now())
    }

    /// The rules for the batches of a topic now. A wall clock that is behind the cluster time refuses no punctual record.
    pub fn topic_rules(&self, config: Option<&v1::TopicConfig>) -> TopicRules {
        let wall_ms = self.clock().wall_ms();
        TopicRules::of(config, wall_ms).with_slow_clock(self.noted_ms().saturating_sub(wall_ms))
    }

    /// Time for entries that are written now and expire later. An estimate while the cluster time is unknown.
    pub fn noted_ms(&self) -> u64 {
        self.shared().time.borrow().guess(self.clock().now(), self.clock().wall_ms())
    }

    /// The parts of the node's memory, from which all protocols take.
    pub fn memory(&self) -> &MemoryParts {
        &self.shared().parts
    }

    /// Returns the reasons why this node is not ready; none if it is.
    ///
    /// A full disk is no reason: the node serves consumers, and producers learn at once which node leads now.
    pub fn not_ready(&self) -> Vec<String> {
        let shared = self.shared();
        let mut reasons = Vec::new();
        match shared.incarnation() {
            _ if *shared.stopping.borrow() => reasons.push(STOPPING.to_owned()),
            None => reasons.push("no controller has accepted this run of the node yet".to_owned()),
            Some(run) => reasons.extend(self.inner.readiness.obstacle(
                &shared.image(),
                shared.spu,
                run,
                &self.volume_facts(),
            )),
        }
        if self.workers().is_empty() {
            reasons.push("no data directory can be used".to_owned());
        }
        reasons
    }

    /// True once the node is being stopped.
    pub fn stopping(&self) -> watch::Receiver<bool> {
        self.shared().stopping.subscribe()
    }

    pub(crate) fn quotas(&self) -> &QuotaUse {
        &self.inner.quotas
    }

    /// Answers the waiting requests, syncs, marks the stop as clean and ends the workers. Leaves volumes
    /// behind that take longer than 5 s. Later calls get SHUTTING_DOWN.
    pub async fn shut_down(&self) {
        self.inner.shared.stopping.send_replace(true);
        let mut stopping = Vec::new();
        for worker in self.inner.workers.values() {
            let (reply, done) = oneshot::channel();
            let work = worker.work.clone();
            stopping.push(async move {
                if work.send(Work::Stop { reply }).await.is_ok() {
                    // An error means that the worker has ended already.
                    drop(done.await);
                }
            });
        }
        let all = futures::future::join_all(stopping);
        if self.clock().timeout(STOP_MAX, all).await.is_err() {
            tracing::warn!(
                "a volume did not answer within 5 s, so the node could not close it properly; the next start checks it"
            );
        }
    }
}

fn takes_produce(workers: &BTreeMap<VolumeId, WorkerHandle>) -> bool {
    workers.values().any(|worker| worker.view.borrow().level.accepts_produce())
}

/// Updates `serving` whenever the level of a volume changes. Ends with the volume's worker, or with the node.
async fn watch_serving(node: std::sync::Weak<Inner>, mut view: watch::Receiver<Arc<VolumeView>>) {
    let mut level = None;
    loop {
        let seen = view.wait_for(|view| Some(view.level) != level).await.map(|view| view.level);
        let (Ok(now), Some(node)) = (seen, node.upgrade()) else { return };
        level = Some(now);
        let serves = takes_produce(&node.workers);
        node.serving.send_if_modified(|serving| std::mem::replace(serving, serves) != serves);
    }
}

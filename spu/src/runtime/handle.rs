//! The handle of a node. It is cheap to clone, and a stuck volume never blocks its callers for long.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_host::memory::MemoryLevel;
use plimsoll_host::{Clock, Host, Seats};
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{ClusterId, Incarnation, Offset, PartitionId, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tokio::sync::{mpsc, oneshot, watch};

use super::disk::missing::MissingVolume;
use super::job::{ControlRequest, FetchJob, Fetched, ListOffsetsJob, ProduceJob, ProduceResult};
use super::refusal;
use super::replication_throttle::{ReplicationThrottle, Side};
use super::work::{Deletion, Gate, Identity, QueuedProduce, Routes, Shared, VolumeDoor, Work, millis};

/// If a worker has not finished a turn for this long, its volume is stuck. Callers then wait neither for its
/// answers nor for a place in its full queue.
pub(super) const STUCK: Duration = Duration::from_secs(2);
/// Time that the workers get to stop. After that, the node leaves stuck volumes behind.
const STOP_MAX: Duration = Duration::from_secs(5);
/// Longest time for which [`NodeHandle::produce`] waits because the volume slows producers down.
const HOLD_MAX: Duration = Duration::from_millis(1500);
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
    doors: BTreeMap<VolumeId, VolumeDoor>,
    requests: Mutex<Option<mpsc::Receiver<ControlRequest>>>,
    serving: watch::Sender<bool>,
    access: plimsoll_host::Gate,
    /// One for each [`Side`].
    throttles: [ReplicationThrottle; 2],
}

impl NodeHandle {
    pub(super) fn new(
        host: Host,
        shared: Arc<Shared>,
        doors: BTreeMap<VolumeId, VolumeDoor>,
        requests: Mutex<Option<mpsc::Receiver<ControlRequest>>>,
    ) -> Self {
        let serving = watch::Sender::new(takes_produce(&doors));
        let known = shared.clone();
        let access =
            plimsoll_host::Gate::new(&host, Arc::new(move || known.routes.borrow().image.access.clone()));
        let throttles = [Side::Leader, Side::Follower].map(ReplicationThrottle::new);
        let handle =
            Self { inner: Arc::new(Inner { host, shared, doors, requests, serving, access, throttles }) };
        let inner = handle.inner.clone();
        for door in inner.doors.values() {
            let watched = watch_serving(Arc::downgrade(&inner), door.view.clone());
            inner.host.tasks.spawn("produce serving", watched).detach();
        }
        handle
    }

    /// The limit for replicas that catch up from this node, or on it.
    pub fn replication_throttle(&self, side: Side) -> &ReplicationThrottle {
        &self.inner.throttles[side as usize]
    }

    pub(super) fn doors(&self) -> &BTreeMap<VolumeId, VolumeDoor> {
        &self.inner.doors
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.inner.shared
    }

    pub(super) fn host(&self) -> &Host {
        &self.inner.host
    }

    pub(super) fn clock(&self) -> &Clock {
        &self.inner.host.clock
    }

    /// Decides who may do what at the doors of this node. Its users and permissions are those of the metadata. Before
    /// the first metadata it lets in servers, and on networks without encryption everyone.
    pub fn gate(&self) -> plimsoll_host::Gate {
        self.inner.access.clone()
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
        let (reply, answer) = oneshot::channel();
        let mut let_in = None;
        let routes = self.inner.shared.routes.borrow().clone();
        let opened = self.route(&routes, &job.partition).map(|door| (door, self.enter(&routes, door, &job)));
        match opened {
            Ok((door, Ok(()))) => let_in = self.queue(door, job, None, reply).await,
            Ok((door, Err(refused))) if self.may_be_repeated(door, &job) => {
                self.queue(door, job, Some(refused), reply).await;
            }
            Ok((door, Err(refused))) => {
                door.pulse.meter().refused.count(&refused);
                // Sending fails if the session has ended. The same applies below.
                drop(reply.send(ProduceResult::Error(*refused)));
            }
            Err(refused) => {
                self.refused_produce(&refused);
                drop(reply.send(ProduceResult::Error(*refused)));
            }
        }
        let delay = let_in.map(|let_in| {
            let clock = self.clock().clone();
            // The batch has its place in the queue, even if this wait times out.
            async move { drop(clock.timeout(HOLD_MAX, let_in).await) }
        });
        (answer, delay)
    }

    /// Returns whether a refused batch must still be queued, because it may be in the log already.
    /// NOT_WRITTEN would then be wrong, and only the volume can tell. A stuck volume is not asked.
    fn may_be_repeated(&self, door: &VolumeDoor, job: &ProduceJob) -> bool {
        job.batch.header().producer.is_some() && door.pulse.age(self.clock().now()) < STUCK
    }

    /// Refuses a batch without queueing it, if that is possible. So a client that retries without backoff
    /// costs only a lookup.
    fn enter(&self, routes: &Routes, door: &VolumeDoor, job: &ProduceJob) -> Result<(), Box<ErrorDetail>> {
        let hint = Shared::hint(&routes.image, &job.partition);
        let elsewhere = hint.clone().filter(|leader| leader.spu_id != self.inner.shared.spu.0);
        // Check the disk level before the leadership. So even a client that ignores metadata learns which
        // disk is full.
        if let Gate::Shut { detail, hold_until } = &door.view.borrow().gate {
            let mut detail = detail.clone();
            if let Some(disk) = &mut detail.disk {
                disk.needed_bytes = job.batch.size();
            }
            if let Some(until) = hold_until {
                let left = until.saturating_sub(self.clock().now()).max(Duration::from_millis(1));
                detail.retry_after_ms = detail.retry_after_ms.max(millis(left));
            }
            detail.leader = elsewhere;
            return Err(detail);
        }
        if elsewhere.is_some() {
            return Err(Box::new(refusal::not_leader(&job.partition, hint, self.inner.shared.spu)));
        }
        let memory = self.inner.shared.memory.borrow();
        if memory.level == MemoryLevel::Critical {
            return Err(Box::new(refusal::out_of_memory(&memory)));
        }
        Ok(())
    }

    /// If the volume slows producers down, the result tells when it has let the batch in.
    async fn queue(
        &self,
        door: &VolumeDoor,
        job: ProduceJob,
        refused: Option<Box<ErrorDetail>>,
        reply: oneshot::Sender<ProduceResult>,
    ) -> Option<oneshot::Receiver<()>> {
        let now = self.clock().now();
        let slow = refused.is_none() && door.view.borrow().gate == Gate::Slow;
        let (admitted, let_in) = slow.then(oneshot::channel).unzip();
        let queued =
            QueuedProduce { deadline: now + job.timeout, asked_at: now, admitted, refused, job, reply };
        let queued = match door.produce.try_send(queued) {
            Ok(()) => None,
            Err(mpsc::error::TrySendError::Full(queued) | mpsc::error::TrySendError::Closed(queued)) => {
                Some(queued)
            }
        };
        if let Some(queued) = queued {
            self.queue_later(door, queued).await;
        }
        let_in
    }

    /// Waits for a place in the full queue, unless the volume is stuck.
    async fn queue_later(&self, door: &VolumeDoor, mut queued: QueuedProduce) {
        loop {
            let age = door.pulse.age(self.clock().now());
            if age >= STUCK {
                return drop(queued.reply.send(ProduceResult::Error(door.place.stuck(age))));
            }
            match self.clock().timeout(STUCK, door.produce.reserve()).await {
                Ok(Ok(permit)) => return permit.send(queued),
                Ok(Err(_)) => {
                    return drop(queued.reply.send(ProduceResult::Error(refusal::shutting_down())));
                }
                Err(_) => {}
            }
            let now = self.clock().now();
            if queued.deadline <= now {
                let detail = ErrorDetail::not_written(
                    Reason::TimedOut,
                    "the queue of the volume was full until the timeout",
                );
                return drop(queued.reply.send(ProduceResult::Error(detail)));
            }
            // The batch was not in the queue yet, so the delay by the volume begins only now.
            queued.asked_at = now;
        }
    }

    /// Reads committed records. If there are none, waits up to `wait_max` for the first one. Cancel safe.
    ///
    /// # Errors
    /// [`ErrorDetail`]; the session ends the stream with it.
    pub async fn fetch(&self, job: FetchJob) -> Result<Fetched, ErrorDetail> {
        let fetched = self.fetch_uncounted(job).await;
        fetched.inspect_err(|refused| self.shared().meter.fetch_refused.count(refused))
    }

    async fn fetch_uncounted(&self, job: FetchJob) -> Result<Fetched, ErrorDetail> {
        let deadline = self.clock().now() + job.wait_max;
        let door = self.read_door(&job.partition)?;
        let (reply, answer) = oneshot::channel();
        self.ask(door, Work::Fetch { job, deadline, reply }, answer, job.wait_max).await?
    }

    /// Returns the ends of a partition. Cancel safe.
    ///
    /// # Errors
    /// As [`NodeHandle::fetch`].
    pub async fn list_offsets(&self, job: ListOffsetsJob) -> Result<v1::ListOffsetsResponse, ErrorDetail> {
        let door = self.read_door(&job.partition)?;
        let (reply, answer) = oneshot::channel();
        self.ask(door, Work::ListOffsets { job, reply }, answer, Duration::ZERO).await?
    }

    /// Deletes the records before `to`, for good. `None` stands for all committed records. Returns the new start
    /// of the log; the followers delete the same records with their next fetches. Cancel safe, but an order that
    /// was given is carried out.
    ///
    /// # Errors
    /// As [`NodeHandle::fetch`]. OFFSET_NOT_AVAILABLE if records before `to` are not committed yet. TIMED_OUT if
    /// files were still being removed after `timeout`; try again.
    pub async fn delete_records(
        &self,
        partition: PartitionId,
        mut to: Option<Offset>,
        timeout: Duration,
    ) -> Result<Offset, ErrorDetail> {
        let deadline = self.clock().now() + timeout;
        loop {
            let door = self.read_door(&partition)?;
            let (reply, answer) = oneshot::channel();
            let work = Work::DeleteRecords { partition, to, reply };
            match self.ask(door, work, answer, Duration::ZERO).await?? {
                Deletion::Done(log_start) => return Ok(log_start),
                Deletion::Later(fixed) => to = Some(fixed),
            }
            if self.clock().now() >= deadline {
                let why = "files are still being removed; try again";
                return Err(ErrorDetail::not_written(Reason::TimedOut, why));
            }
            self.clock().sleep(DELETE_AGAIN).await;
        }
    }

    pub(super) fn offsets_door(&self, partition: &PartitionId) -> Result<&VolumeDoor, ErrorDetail> {
        self.read_door(partition)
    }

    fn read_door(&self, partition: &PartitionId) -> Result<&VolumeDoor, ErrorDetail> {
        let routes = self.inner.shared.routes.borrow().clone();
        self.route(&routes, partition).map_err(|detail| *detail)
    }

    /// Queues work and waits for its answer, unless the volume is stuck.
    pub(super) async fn ask<T>(
        &self,
        door: &VolumeDoor,
        work: Work,
        answer: oneshot::Receiver<T>,
        wait_max: Duration,
    ) -> Result<T, ErrorDetail> {
        let stuck = || door.place.stuck(door.pulse.age(self.clock().now()));
        let asked = async {
            door.work.send(work).await.map_err(|_| refusal::shutting_down())?;
            answer.await.map_err(|_| refusal::shutting_down())
        };
        self.clock().timeout(wait_max + STUCK, asked).await.unwrap_or_else(|_| Err(stuck()))
    }

    fn route(&self, routes: &Routes, partition: &PartitionId) -> Result<&VolumeDoor, Box<ErrorDetail>> {
        if *self.inner.shared.stopping.borrow() {
            return Err(Box::new(refusal::shutting_down()));
        }
        if let Some(door) = routes.by_partition.get(partition).and_then(|id| self.inner.doors.get(id)) {
            return Ok(door);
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

    /// Takes new metadata, which the workers then apply. Ignores metadata that is older than the present one.
    pub fn apply_metadata(&self, image: Arc<MetadataImage>) {
        let me = self.inner.shared.spu;
        self.inner.shared.routes.send_if_modified(|routes| {
            if image.version < routes.image.version {
                return false;
            }
            let by_partition = if image.version.0 == 0 {
                routes.by_partition.clone()
            } else {
                routes_of(&image, me, &self.inner.doors)
            };
            *routes = Arc::new(Routes { image, by_partition });
            true
        });
    }

    /// The latest metadata; empty before the first.
    pub fn metadata(&self) -> Arc<MetadataImage> {
        self.inner.shared.image()
    }

    /// Notes that this node is registered.
    pub fn set_incarnation(&self, cluster_id: ClusterId, incarnation: Incarnation) {
        self.inner.shared.identity.send_replace(Some(Identity { cluster_id, incarnation }));
        // The incarnation decides which replicas may lead. So make the workers apply the metadata again.
        self.inner.shared.routes.send_modify(|_| {});
    }

    /// Notes that the heartbeat sent at `sent_at` (on the host's clock) was answered. The lease runs for 9 s
    /// from that time.
    pub fn heartbeat_answered(&self, sent_at: Duration) {
        self.count_answer(self.clock().now().saturating_sub(sent_at));
        self.inner.shared.lease.send_modify(|lease| lease.renew(sent_at));
    }

    /// Figures of every volume, including the missing ones. Never waits for a disk. If a volume is stuck, its
    /// `data_path_age_ms` grows.
    pub fn volume_facts(&self) -> Vec<v1::VolumeFacts> {
        let now = self.clock().now();
        let facts = |door: &VolumeDoor| v1::VolumeFacts {
            data_path_age_ms: millis(door.pulse.age(now)),
            refused_total: door.pulse.refused(),
            ..door.view.borrow().facts.clone()
        };
        let missing = self.inner.shared.missing.iter().map(MissingVolume::facts);
        self.inner.doors.values().map(facts).chain(missing).collect()
    }

    /// State of every replica on this node, for the registration. At most half a second old, unless a volume
    /// is stuck.
    pub fn replica_reports(&self) -> Vec<v1::ReplicaReport> {
        self.inner.doors.values().flat_map(|door| door.view.borrow().replicas.to_vec()).collect()
    }

    /// The node's requests to the leading controller. `None` if the receiver was taken before.
    pub fn control_requests(&self) -> Option<mpsc::Receiver<ControlRequest>> {
        self.inner.requests.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// True while at least one volume accepts produce.
    pub fn produce_serving(&self) -> watch::Receiver<bool> {
        self.inner.serving.subscribe()
    }

    /// Level of the volume that holds this node's replica of a partition, for answers on streams.
    pub fn level_of(&self, partition: &PartitionId) -> Option<DiskLevel> {
        Some(self.volume_of(partition)?.view.borrow().level)
    }

    /// Seats on the thread of that volume.
    pub(crate) fn seats_of(&self, partition: &PartitionId) -> Option<&Seats> {
        Some(&self.volume_of(partition)?.seats)
    }

    fn volume_of(&self, partition: &PartitionId) -> Option<&VolumeDoor> {
        self.inner.doors.get(self.inner.shared.routes.borrow().by_partition.get(partition)?)
    }

    /// Id and incarnation of this node. The incarnation is 0 before the node is registered.
    pub fn identity(&self) -> (SpuId, Incarnation) {
        (self.inner.shared.spu, self.inner.shared.incarnation().unwrap_or_default())
    }

    /// Answers the waiting requests, syncs, marks the stop as clean and ends the workers. Leaves volumes
    /// behind that take longer than 5 s. Later calls get SHUTTING_DOWN.
    pub async fn shut_down(&self) {
        self.inner.shared.stopping.send_replace(true);
        let mut stopping = Vec::new();
        for door in self.inner.doors.values() {
            let (reply, done) = oneshot::channel();
            let work = door.work.clone();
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

/// Finds the volume of each replica on this node.
fn routes_of(
    image: &MetadataImage,
    me: SpuId,
    doors: &BTreeMap<VolumeId, VolumeDoor>,
) -> BTreeMap<PartitionId, VolumeId> {
    let mut routes = BTreeMap::new();
    for (topic_id, topic) in &image.topics {
        for info in &topic.partitions {
            let here = info
                .replicas
                .iter()
                .filter(|replica| replica.spu_id == me.0)
                .filter_map(|replica| VolumeId::from_slice(&replica.volume_id).ok())
                .find(|volume| doors.contains_key(volume));
            if let Some(volume) = here {
                routes.insert(PartitionId { topic_id: *topic_id, index: info.index }, volume);
            }
        }
    }
    routes
}

fn takes_produce(doors: &BTreeMap<VolumeId, VolumeDoor>) -> bool {
    doors.values().any(|door| door.view.borrow().level.accepts_produce())
}

/// Updates `serving` whenever the level of a volume changes. Ends with the volume's worker, or with the node.
async fn watch_serving(
    node: std::sync::Weak<Inner>,
    mut view: watch::Receiver<Arc<super::work::VolumeView>>,
) {
    let mut level = None;
    loop {
        let seen = view.wait_for(|view| Some(view.level) != level).await.map(|view| view.level);
        let (Ok(now), Some(node)) = (seen, node.upgrade()) else { return };
        level = Some(now);
        let serves = takes_produce(&node.doors);
        node.serving.send_if_modified(|serving| std::mem::replace(serving, serves) != serves);
    }
}

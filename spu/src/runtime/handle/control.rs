//! The node as the [`crate::control`] link uses it: registrations, heartbeats and metadata.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::memory::MemoryLevel;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ClusterId, Incarnation, PartitionId, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1;
use plimsoll_storage::volume::RunNonce;
use tokio::sync::{mpsc, oneshot};

use super::NodeHandle;
use crate::runtime::messages::WorkerHandle;
use crate::runtime::messages::work::Work;
use crate::runtime::request::ControlRequest;
use crate::runtime::shared::cluster_time::TimeHeard;
use crate::runtime::shared::{Identity, Routes};

/// The node registers after this time, even if a directory has not stored the registration. At the next start,
/// the replicas of that directory may have to catch up.
const STORE_MAX: Duration = Duration::from_secs(2);

/// A node, for its control link.
#[derive(Clone, Copy)]
pub struct ControlHandle<'a> {
    pub(super) node: &'a NodeHandle,
}

impl ControlHandle<'_> {
    /// Notes that the metadata of the node has every change up to this version.
    pub(crate) fn hear_version(self, version: u64) {
        self.node.shared().heard_version.send_replace(version);
    }

    /// Waits until the metadata has every change up to this version. Its own version may stay lower, because many entries
    /// change nothing in it. Cancel safe.
    pub async fn await_version(self, version: u64) {
        drop(self.node.shared().heard_version.subscribe().wait_for(|heard| *heard >= version).await);
    }

    /// The node's requests to the leading controller. `None` if the receiver was taken before.
    pub fn control_requests(self) -> Option<mpsc::Receiver<ControlRequest>> {
        self.node.inner.requests.lock().ignore_poison().take()
    }

    /// Makes every directory store that the node is about to register with this nonce. Returns when all have
    /// done so, or after 2 s.
    pub async fn announce_run(self, nonce: RunNonce) {
        if !self.ask_all(STORE_MAX, |reply| Work::RunAnnounced { nonce, reply }).await {
            tracing::debug!("a volume did not store the new registration in time");
        }
    }

    /// Returns whether all workers have done the work in time.
    async fn ask_all(self, limit: Duration, work: impl Fn(oneshot::Sender<()>) -> Work) -> bool {
        let asked = self.node.workers().values().map(|worker| async {
            let (reply, done) = oneshot::channel();
            if worker.work.send(work(reply)).await.is_ok() {
                // An error means that the worker has ended.
                drop(done.await);
            }
        });
        self.node.clock().timeout(limit, futures::future::join_all(asked)).await.is_ok()
    }

    /// State of every replica on this node, for the registration. It is as new as the last
    /// [`Self::announce_run`], unless a volume is stuck.
    pub fn replica_reports(self) -> Vec<v1::ReplicaReport> {
        self.node.inner.workers.values().flat_map(|worker| worker.view.borrow().replicas.to_vec()).collect()
    }

    /// The same for each volume, without a copy. A volume replaces its list when it has looked at its logs again.
    pub(crate) fn reports_by_volume(self) -> Vec<Arc<Vec<v1::ReplicaReport>>> {
        self.node.inner.workers.values().map(|worker| worker.view.borrow().replicas.clone()).collect()
    }

    /// Notes that the controllers accepted a registration. From now on, the controllers remember which
    /// replicas lost their page cache. The directories of the volumes `old` are older copies of themselves.
    /// Call it before [`Self::set_incarnation`]. If a worker's queue is full, the next registration stores the nonce.
    pub fn run_accepted(self, nonce: RunNonce, old: &[VolumeId]) {
        self.node.inner.shared.old_volumes.send_modify(|volumes| volumes.extend(old));
        for worker in self.node.workers().values() {
            if worker.work.try_send(Work::RunAccepted { nonce }).is_err() {
                tracing::debug!(volume = %worker.place.path, "the volume is too busy to store its registration; the next one repeats it");
            }
        }
    }

    /// Notes that this node is registered.
    pub fn set_incarnation(self, cluster_id: ClusterId, incarnation: Incarnation) {
        self.node.inner.shared.identity.send_replace(Some(Identity { cluster_id, incarnation }));
        // The incarnation decides which replicas may lead. So make the workers apply the metadata again.
        self.node.inner.shared.routes.send_modify(|_| {});
    }

    /// Takes new metadata, which the workers then apply. Ignores metadata that is older than the present one.
    pub fn apply_metadata(self, image: Arc<MetadataImage>) {
        let me = self.node.inner.shared.spu;
        self.node.inner.shared.routes.send_if_modified(|routes| {
            if image.version < routes.image.version {
                return false;
            }
            let by_partition = if image.version.0 == 0 {
                routes.by_partition.clone()
            } else {
                routes_of(&image, me, &self.node.inner.workers)
            };
            *routes = Arc::new(Routes { image, by_partition });
            true
        });
    }

    /// Counts a heartbeat that is sent at `now` (on the host's clock), to whichever controller.
    pub fn heartbeat_sent(self, now: Duration) {
        self.node.shared().meter.heartbeat_sent(now);
    }

    /// Notes that the heartbeat sent at `sent_at` (on the host's clock) was answered. The lease runs for 9 s
    /// from that time.
    pub fn heartbeat_answered(self, sent_at: Duration) {
        self.node.shared().meter.heartbeat_answer.observe(self.node.clock().now().saturating_sub(sent_at));
        self.node.inner.shared.lease.send_modify(|lease| lease.renew(sent_at));
    }

    /// Like [`NodeHandle::volume_facts`], but counts the latest records, too, on every volume that answers within `limit`.
    pub async fn fresh_volume_facts(self, limit: Duration) -> Vec<v1::VolumeFacts> {
        self.ask_all(limit, |reply| Work::Report { reply }).await;
        self.node.volume_facts()
    }

    /// Memory and files that the node may still use, as known from the last seconds.
    pub fn process_facts(self) -> v1::ProcessFacts {
        let shared = self.node.shared();
        let (memory, files) = (shared.memory.borrow().clone(), *shared.open_files.borrow());
        let level = match memory.level {
            // Before the first look at the memory, and on a machine that tells nothing, there is no limit.
            _ if memory.tightest.is_none() => v1::MemoryLevel::Unspecified,
            MemoryLevel::Ok => v1::MemoryLevel::Ok,
            MemoryLevel::Pressure => v1::MemoryLevel::Pressure,
            MemoryLevel::Critical => v1::MemoryLevel::Critical,
        };
        let limit = memory.tightest.as_ref();
        let (in_bytes, out_bytes) = shared.meter.topics.bytes();
        v1::ProcessFacts {
            in_bytes_total: Some(in_bytes),
            out_bytes_total: Some(out_bytes),
            feature_level_max: FeatureLevel::NEWEST.to_wire(),
            memory: level.into(),
            memory_limit: limit.map(|limit| limit.of.name().to_owned()).unwrap_or_default(),
            memory_limit_bytes: limit.map_or(0, |limit| limit.bytes),
            memory_available_bytes: limit.map_or(0, |limit| limit.available),
            batch_bytes_max: plimsoll_proto::numbers::saturate(shared.parts.batch_bytes_max),
            open_files: files.open,
            open_files_max: files.most.unwrap_or(0),
            refuses_connections: files.refuses_connections,
            refusing_setting: files.refusing_setting.unwrap_or_default().to_owned(),
            refuses_producers: self
                .node
                .workers()
                .values()
                .any(|worker| worker.view.borrow().refuses_producers),
            queues: shared.meter.queues.troubled(self.node.clock().now()),
            unreachable_leaders: shared.unreached.leaders(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            certificate: self.node.host().network.tls().and_then(|tls| tls.end(self.node.clock().wall_ms())),
            login_faults: self.node.gate().login_faults(),
            old_clients: shared.old_clients.recent(self.node.clock().now()),
            awaits_recovery: self.node.remote().tier().is_some_and(|tier| tier.store.awaits_recovery()),
        }
    }

    /// Takes a time that a controller reports.
    pub fn hear_time(self, heard: TimeHeard) {
        let now = self.node.clock().now();
        self.node.shared().time.send_if_modified(|time| time.hear(now, heard));
    }

    /// Milliseconds by which a wall clock that shows `wall_ms` is ahead of cluster time, or of this node's estimate of it.
    pub fn clock_ahead_ms(self, wall_ms: u64) -> i64 {
        let ms = self.node.shared().time.borrow().guess(self.node.clock().now(), wall_ms);
        wall_ms.wrapping_sub(ms).cast_signed()
    }

    /// Sizes of topics with a limit, for the next heartbeat.
    pub(crate) fn topic_sizes(self) -> Vec<v1::TopicSizes> {
        self.node.shared().topic_sizes.report(self.node.clock().now())
    }

    /// Takes the shares in the answer to the heartbeat that was sent at `sent_at`.
    pub(crate) fn hear_shares(self, shares: &[v1::TopicShare], sent_at: Duration) {
        self.node.shared().topic_sizes.hear(shares, sent_at);
    }
}

/// Finds the volume of each replica on this node.
fn routes_of(
    image: &MetadataImage,
    me: SpuId,
    workers: &BTreeMap<VolumeId, WorkerHandle>,
) -> BTreeMap<PartitionId, VolumeId> {
    let mut routes = BTreeMap::new();
    for (topic_id, topic) in &image.topics {
        for info in &topic.partitions {
            let here = info
                .replicas
                .iter()
                .filter(|replica| replica.spu_id == me.0)
                .filter_map(|replica| VolumeId::from_slice(&replica.volume_id).ok())
                .find(|volume| workers.contains_key(volume));
            if let Some(volume) = here {
                routes.insert(PartitionId { topic_id: *topic_id, index: info.index }, volume);
            }
        }
    }
    routes
}

//! A running storage node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use plimsoll_host::config::ByteSize;
use plimsoll_host::memory::limits;
use plimsoll_host::{Health, Host, Task, with_reflection};
use plimsoll_proto::ids::{ClusterId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::counted;
use plimsoll_proto::topic::MESSAGE_BYTES_MAX;
use plimsoll_proto::v1;
use plimsoll_storage::fs::SharedDisk;
use plimsoll_tier::Store;
use tokio::sync::watch;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;

use super::adoption;
use super::error::StartError;
use super::identity;
use super::named_listener;
use super::places::{Lookout, Places};
use super::port::Port;
use super::remembered::Remembered;
use super::settings::SpuSettings;
use crate::control::{ControlLink, ControlSettings, Controllers};
use crate::group::{GroupService, Groups};
use crate::peer::PeerService;
use crate::queue::{NewestVersion, QueueService, Queues};
use crate::runtime::{Node, NodeHandle, NodeSettings, OpenReport, VolumeTuning};
use crate::session::{SpuService, VolumesService, report_health};
use crate::tiering::{Prepared, Tiering};
use crate::transaction::{ProducerIds, TransactionService, Transactions};

/// Largest request without records.
const CALL_BYTES_MAX: usize = 32 << 20;
/// Time that streams get to end before the server is stopped.
const STREAMS_END_MAX: Duration = Duration::from_secs(1);

/// If the worker of a volume has not finished a turn for this long, the volume is stuck.
const STUCK_MS: u64 = 1000;
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// A running storage node. [`Spu::stop`] stops it in order; dropping it leaves its disks as a crash would.
pub struct Spu {
    host: Host,
    node: NodeHandle,
    groups: Groups,
    transactions: Transactions,
    queues: Queues,
    link: ControlLink,
    lookout: Lookout,
    address: SocketAddr,
    cluster_id: ClusterId,
    hand_over_max: Duration,
    stopping: watch::Sender<bool>,
    server: Task,
    _background: [Task; 3],
    _tiering: Tiering,
}

impl Spu {
    /// Starts a node: takes its port, opens its volumes, serves, and connects to the controllers.
    ///
    /// The start needs a controller only for an empty data directory: its volume may be on a disk that is not
    /// mounted. The node does not use that directory until a controller answers. If no other directory names
    /// the cluster, the whole node waits. It also waits if its directories need the migration. Cancel safe until the volumes are opened.
    ///
    /// # Errors
    /// [`StartError`]; then nothing runs, and nothing was changed.
    pub async fn start(
        host: Host,
        settings: SpuSettings,
        disks: Vec<SharedDisk>,
    ) -> Result<Self, StartError> {
        settings.validate()?;
        let store = settings.open_store(&host)?;
        Self::start_with_store(host, settings, disks, store).await
    }

    /// As [`Spu::start`], with this store in the place of the one that the settings name.
    ///
    /// # Errors
    /// As [`Spu::start`].
    pub fn start_with_store(
        host: Host,
        settings: SpuSettings,
        disks: Vec<SharedDisk>,
        store: Option<Store>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // The box keeps the code of the services in this crate. Otherwise each caller would compile it again.
        Box::pin(Self::assemble(host, settings, disks, store))
    }

    async fn assemble(
        host: Host,
        settings: SpuSettings,
        disks: Vec<SharedDisk>,
        store: Option<Store>,
    ) -> Result<Self, StartError> {
        settings.validate()?;
        let spu_id = SpuId(settings.id);
        Box::pin(adoption::join_new_cluster(&host, &settings, &disks)).await?;
        let found = identity::look(&host, spu_id, &disks).await?;
        let listener = match host.network.bind(&settings.listen).await {
            Ok(listener) => listener,
            Err(error) => return Err(identity::in_use(&host, &disks).await.unwrap_or_else(|| error.into())),
        };
        let address = listener.local_addr().map_err(|error| StartError::Configuration(error.to_string()))?;
        let advertise = settings.advertise.clone().unwrap_or_else(|| address.to_string());
        let configured = settings.controller_addresses()?;
        let controllers = Controllers::new(host.clone(), configured.clone());
        let remembered = Remembered::read(&host, &disks, configured).await;
        controllers.are(remembered.addresses());
        let places = Box::pin(Places::ask(&host, &controllers, spu_id, &disks, &found)).await;
        let places = places.map_err(|older| StartError::Configuration(older.to_string()))?;
        let cluster_id = places.cluster_id;

        let node_settings = NodeSettings {
            cluster_id,
            spu_id,
            disks: places.open.clone(),
            missing: places.missing.clone(),
            byte_limit: settings.byte_limit.map(|limit| limit.0),
            tuning: VolumeTuning {
                memory_bytes: settings.memory_within(&limits(&host.memory.read())).0,
                ..settings.tuning()
            }
            .with_free_files(host.network.connections().files_beside()),
        };
        let (node, report) = Node::open(host.clone(), node_settings).await?;
        let tiering = Prepared::new(&node, store);
        tracing::info!("{}", start_line(spu_id, cluster_id, address, &advertise, &report));
        tell_recovery(&report);
        tell_shortages(&report);
        places.tell(spu_id);
        // Leave out directories whose disk may not be mounted. Nothing may be stored there.
        let in_use = places.open.clone();
        let unreadable = found.unreadable.iter().map(|at| disks[*at].clone()).collect();
        let opened = report.volumes.iter().map(|volume| volume.id).collect();
        let lookout = Lookout::start(&host, &controllers, spu_id, places, unreadable, opened);

        let (stopping, stop_seen) = watch::channel(false);
        let health = Health::default();
        let health_service = health.service();
        let health = report_health(health, node.produce_serving(), stop_seen.clone());
        let health = host.tasks.spawn("health", health);
        let service = SpuService::new(host.clone(), node.clone(), settings.sessions(), stop_seen.clone());
        let volumes = VolumesService::new(node.clone());
        let peers = Arc::new(PeerService::new(host.clone(), node.clone()));
        let group_service =
            GroupService::new(host.clone(), node.clone(), settings.offsets_retention.map(|span| span.0));
        let groups = group_service.groups();
        let transaction_service = TransactionService::new(
            host.clone(),
            node.clone(),
            groups.clone(),
            producer_ids(controllers.clone()),
        );
        let transactions = transaction_service.transactions();
        let queues = Queues::new(node.clone(), groups.clone(), newest_version(controllers.clone()));
        let routes = Routes::new(health_service)
            .add_service(
                v1::queue_server::QueueServer::new(QueueService(queues.clone()))
                    .max_decoding_message_size(CALL_BYTES_MAX)
                    .accept_compressed(CompressionEncoding::Gzip),
            )
            .add_service(
                v1::mirror_log_server::MirrorLogServer::new(service.for_mirrors())
                    .max_decoding_message_size(MESSAGE_BYTES_MAX),
            )
            .add_service(
                v1::spu_server::SpuServer::new(service.clone()).accept_compressed(CompressionEncoding::Gzip),
            )
            .add_service(
                v1::volumes_server::VolumesServer::new(volumes).accept_compressed(CompressionEncoding::Gzip),
            )
            .add_service(
                v1::group_server::GroupServer::new(group_service)
                    .max_decoding_message_size(CALL_BYTES_MAX)
                    .accept_compressed(CompressionEncoding::Gzip),
            )
            .add_service(
                v1::transaction_server::TransactionServer::new(transaction_service)
                    .max_decoding_message_size(CALL_BYTES_MAX)
                    .accept_compressed(CompressionEncoding::Gzip),
            )
            .add_service(
                v1::peer_server::PeerServer::from_arc(peers.clone())
                    .max_decoding_message_size(CALL_BYTES_MAX),
            );
        let unreadable = |error| {
            StartError::Configuration(format!("the built-in service descriptors can't be read: {error}"))
        };
        let routes = with_reflection(routes).map_err(unreadable)?;
        let port = Port { gate: node.gate(), routes, clients: service, peers };
        let server = host.tasks.spawn("server", port.serve(host.clone(), listener, stop_seen));
        let link = ControlLink::start(
            controllers.clone(),
            &node,
            ControlSettings {
                cluster_id,
                spu_id,
                advertise,
                moved_from: settings.moved_from.clone().unwrap_or_default(),
                rack: settings.rack.clone(),
                kafka_address: settings.kafka_advertise.clone().unwrap_or_default(),
                kafka_listeners: named_listener::addresses(&settings.kafka_listeners),
                join_token: settings.join_token.clone(),
                heartbeat: settings.heartbeat(),
            },
        );
        let tiering = tiering.start(&host, controllers.clone(), link.images());
        let reporting = crate::control::report_actions(node.clone(), controllers.clone());
        let reporting = host.tasks.spawn("report actions", reporting);
        let remembering = remembered.keep(host.clone(), in_use, controllers, link.images());
        let remembering = host.tasks.spawn("remember controllers", remembering);
        Ok(Self {
            host,
            node,
            groups,
            transactions,
            queues,
            link,
            lookout,
            address,
            cluster_id,
            hand_over_max: settings.hand_over_max.0,
            stopping,
            server,
            _background: [health, remembering, reporting],
            _tiering: tiering,
        })
    }

    /// Address at which the node listens, with the real port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Cluster that the node belongs to.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// The inner node, for tests and for processes that run more than a storage node.
    pub fn node(&self) -> &NodeHandle {
        &self.node
    }

    /// The consumer groups that this node coordinates.
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// The transactions that this node coordinates.
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// The share groups in the partitions that this node leads.
    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    /// The metadata as this node sees it.
    pub fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.link.images()
    }

    /// Waits until the controllers accepted this run of the node. Cancel safe.
    pub async fn registered(&self) {
        self.link.registered().await;
    }

    /// Waits until controllers report that the node must stop, because its configuration is wrong. Cancel
    /// safe.
    pub async fn failed(&self) -> StartError {
        self.link.failed().await.into()
    }

    /// Waits until the node should be restarted, because an unused data directory holds a volume now. Either
    /// its disk was mounted, or an operator declared it a new volume. Cancel safe.
    pub async fn directory_back(&self) {
        self.lookout.changed().await;
        // A stuck volume would not release its directory.
        let stuck = |facts: &v1::VolumeFacts| facts.data_path_age_ms > STUCK_MS;
        while self.node.volume_facts().iter().any(stuck) {
            self.host.clock.sleep(LOOK_AGAIN).await;
        }
    }

    /// Stops in order: hands over the partitions that it leads, answers waiting requests, syncs, and marks
    /// the stop as clean. Works on a full disk.
    pub async fn stop(mut self) {
        self.link.hand_over(self.hand_over_max).await;
        self.stopping.send_replace(true);
        // Streams end by themselves once their waiting requests are answered. The node answers the rest.
        let clock = self.host.clock.clone();
        let streams_ended = clock.timeout(STREAMS_END_MAX, self.server.finished()).await.is_ok();
        self.node.shut_down().await;
        if !streams_ended {
            let _ = clock.timeout(STREAMS_END_MAX, self.server.finished()).await;
        }
        self.link.stop().await;
        tracing::info!("stopped");
    }
}

fn producer_ids(controllers: Controllers) -> ProducerIds {
    Arc::new(move || {
        let controllers = controllers.clone();
        Box::pin(async move { controllers.producer_id().await })
    })
}

fn start_line(
    spu_id: SpuId,
    cluster_id: ClusterId,
    address: SocketAddr,
    advertise: &str,
    report: &OpenReport,
) -> String {
    let volumes: Vec<String> = report
        .volumes
        .iter()
        .map(|volume| {
            let level = match volume.cause {
                Some(cause) => format!("{} by {cause}: {} bytes free", volume.level, volume.free_bytes),
                None => volume.level.to_string(),
            };
            let capacity = ByteSize(volume.capacity_bytes);
            format!("{} ({capacity}, {level}, {})", volume.path, counted(volume.replicas, "replica"))
        })
        .collect();
    let volumes = if volumes.is_empty() { "none".to_owned() } else { volumes.join(", ") };
    format!(
        "spu {spu_id} of cluster {} listens at {address} and advertises {advertise}; volumes: {}",
        cluster_id.short(),
        volumes
    )
}

/// Logs volumes that could not be opened, and data that recovery truncated or found damaged. One line for
/// each volume with such a finding.
fn tell_recovery(report: &OpenReport) {
    for error in &report.failed {
        tracing::error!("the node can't open a volume and runs without it: {error}");
    }
    for volume in &report.volumes {
        let found = &volume.recovery;
        let quiet = found.cut.is_empty() && found.damaged.is_empty() && found.failed.is_empty();
        if !quiet || found.page_cache_lost || found.unknown_entries > 0 {
            tracing::warn!(
                volume = volume.path,
                torn_tails_cut = found.cut.len(),
                ranges_damaged = found.damaged.len(),
                partitions_not_opened = found.failed.len(),
                unknown_entries = found.unknown_entries,
                page_cache_lost = found.page_cache_lost,
                device_failed = found.device_failed,
                "recovery found unfinished or damaged data on the volume"
            );
        }
    }
}

fn tell_shortages(report: &OpenReport) {
    for volume in &report.volumes {
        if let Some(shortage) = &volume.shortage {
            tracing::warn!(volume = %volume.path, "{shortage};");
        }
    }
}

fn newest_version(controllers: Controllers) -> NewestVersion {
    Arc::new(move || Box::pin(controllers.clone().newest_version()))
}

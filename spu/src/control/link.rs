//! Starts and stops the parts of the link to the controllers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::config::Secret;
use plimsoll_host::{Task, Thread};
use plimsoll_proto::ids::{ClusterId, Incarnation, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;
use tokio::sync::{mpsc, watch};

use super::controllers::Controllers;
use super::heartbeat::{self, HeartbeatTimings};
use super::requests::Asker;
use super::{metadata, registration};
use crate::runtime::NodeHandle;

/// Identity of the node towards the controllers, and the timing of its heartbeats.
#[derive(Clone, Debug)]
pub struct ControlSettings {
    /// The cluster of the data directories.
    pub cluster_id: ClusterId,
    /// This node.
    pub spu_id: SpuId,
    /// Address at which clients and other nodes reach this node, `HOST:PORT`.
    pub advertise: String,
    /// Former address of the node, if an operator has confirmed the move; else empty.
    pub moved_from: String,
    /// Failure domain; may be empty.
    pub rack: String,
    /// Address at which Kafka clients reach this node, `HOST:PORT`; empty if there is none.
    pub kafka_address: String,
    /// Addresses of the further listeners for Kafka clients, by their names.
    pub kafka_listeners: BTreeMap<String, String>,
    /// Shared secret that the cluster requires of nodes that register.
    pub join_token: Option<Secret>,
    /// Interval and timeout of heartbeats.
    pub heartbeat: HeartbeatTimings,
}

/// Reason for which the node must stop: its configuration is wrong, not its state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// The controllers belong to another cluster than the data directories. Exit code 5.
    #[error("the data directories belong to cluster {ours}, but the controllers to another one: {message}")]
    OtherCluster {
        /// Cluster of the data directories.
        ours: ClusterId,
        /// Message of the controllers.
        message: String,
    },
    /// The join token is not the cluster's. Exit code 7.
    #[error("the controllers refused this node: {message}")]
    WrongJoinToken {
        /// Message of the controllers.
        message: String,
    },
    /// The controllers don't speak this node's protocol. Exit code 7.
    #[error("the controllers refused the version of this node: {message}; upgrade the older side")]
    UnsupportedProtocol {
        /// Message of the controllers.
        message: String,
    },
}

/// The running link. Dropping it stops everything but the heartbeat thread, which [`ControlLink::stop`] stops.
pub struct ControlLink {
    controllers: Controllers,
    node: NodeHandle,
    settings: ControlSettings,
    images: watch::Receiver<Arc<MetadataImage>>,
    registered: watch::Receiver<Option<Incarnation>>,
    fatal: watch::Receiver<Option<Fatal>>,
    stopping: watch::Sender<bool>,
    thread: Thread,
    _tasks: Vec<Task>,
}

impl ControlLink {
    /// Starts the link for `node`. Returns at once, even if no controller answers.
    pub fn start(controllers: Controllers, node: &NodeHandle, settings: ControlSettings) -> Self {
        let tasks = controllers.host().tasks.clone();
        let (registered_to, registered) = watch::channel(None);
        let (images_to, images) = watch::channel(Arc::new(MetadataImage::empty()));
        let (fatal_to, fatal) = watch::channel(None);
        let (stopping, stopping_seen) = watch::channel(false);
        let (stale, stale_told) = mpsc::channel(4);

        let mut running = vec![
            tasks.spawn(
                "registration",
                registration::run(
                    controllers.clone(),
                    node.clone(),
                    settings.clone(),
                    registered_to,
                    stale_told,
                    fatal_to,
                ),
            ),
            tasks.spawn(
                "metadata watch",
                metadata::run(controllers.clone(), node.clone(), settings.clone(), images_to),
            ),
        ];
        if let Some(requests) = node.control().control_requests() {
            let asker = Asker {
                controllers: controllers.clone(),
                node: node.clone(),
                settings: settings.clone(),
                stale: stale.clone(),
            };
            running.push(tasks.spawn("control requests", asker.run(requests)));
        }
        let thread = heartbeat::Heartbeats {
            controllers: controllers.with_own_connections(),
            node: node.clone(),
            settings: settings.clone(),
            registered: registered.clone(),
            stale,
            stopping: stopping_seen,
        };
        let thread = tasks.spawn_thread("heartbeat", move || Box::pin(thread.run()));
        Self {
            controllers,
            node: node.clone(),
            settings,
            images,
            registered,
            fatal,
            stopping,
            thread,
            _tasks: running,
        }
    }

    /// Waits until the node must stop because of its configuration. Cancel safe.
    pub async fn failed(&self) -> Fatal {
        let mut fatal = self.fatal.clone();
        match fatal.wait_for(Option::is_some).await.ok().and_then(|fatal| fatal.clone()) {
            Some(fatal) => fatal,
            None => std::future::pending().await,
        }
    }

    /// Waits until the node is registered. Cancel safe.
    pub async fn registered(&self) -> Incarnation {
        let mut registered = self.registered.clone();
        match registered.wait_for(Option::is_some).await.ok().and_then(|incarnation| *incarnation) {
            Some(incarnation) => incarnation,
            None => std::future::pending().await,
        }
    }

    /// The metadata as this node sees it.
    pub fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.images.clone()
    }

    /// Hands over the partitions that this node leads, and waits until the metadata image shows it. Takes at
    /// most `limit` in all. A node that was never registered has nothing to hand over.
    pub async fn hand_over(&self, limit: Duration) {
        let Some(incarnation) = *self.registered.borrow() else { return };
        let clock = &self.controllers.host().clock;
        if clock.timeout(limit, self.moved(incarnation, limit)).await.is_err() {
            tracing::warn!(
                "this node could not hand over all its leaderships within {} ms",
                limit.as_millis()
            );
        }
    }

    async fn moved(&self, incarnation: Incarnation, limit: Duration) {
        let before = self.node.metadata();
        let request = v1::HandOverRequest {
            cluster_id: self.settings.cluster_id.to_bytes(),
            spu_id: self.settings.spu_id.0,
            incarnation: incarnation.0,
            // A disk that hangs must leave time for the handover.
            volumes: self.node.control().fresh_volume_facts(limit / 10).await,
        };
        let called = self
            .controllers
            .call(limit, |mut client| {
                let request = request.clone();
                async move { client.hand_over(request).await }
            })
            .await;
        match called {
            Ok(answer) => {
                let kept = saturate::<usize>(answer.kept);
                tracing::info!(
                    moved = answer.moved,
                    kept = answer.kept,
                    "this node has handed over its leaderships"
                );
                let mut images = self.images.clone();
                let spu = self.settings.spu_id;
                // An error means that the metadata watch has ended. Then there is nothing to wait for.
                let is_done = |image: &Arc<MetadataImage>| {
                    led_by(image, spu) <= kept && !awaits_follower(&before, image, spu)
                };
                drop(images.wait_for(is_done).await);
            }
            Err(error) => tracing::warn!("this node could not hand over its leaderships: {error}"),
        }
    }

    /// Stops the heartbeats and all other tasks. From then on the controllers hear nothing from this node.
    pub async fn stop(mut self) {
        self.stopping.send_replace(true);
        self.thread.finished().await;
    }
}

fn led_by(image: &MetadataImage, spu: SpuId) -> usize {
    image.topics.values().flat_map(|topic| &topic.partitions).filter(|p| p.leader == spu.0).count()
}

/// True if `spu` still leads a partition because a follower was too slow for the handover and has left the in-sync set.
/// The leadership moves as soon as that follower has caught up.
fn awaits_follower(before: &MetadataImage, now: &MetadataImage, spu: SpuId) -> bool {
    let may_lead = |replica: &v1::ReplicaAssignment| {
        let follower = SpuId(replica.spu_id);
        now.spus.get(&follower).is_some_and(|node| node.state() == v1::SpuState::Online)
            && VolumeId::from_slice(&replica.volume_id)
                .is_ok_and(|volume| now.volume_state(follower, volume) == v1::VolumeState::Writable)
    };
    let both = now.topics.iter().filter_map(|(id, topic)| Some((before.topics.get(id)?, topic)));
    both.flat_map(|(was, is)| was.partitions.iter().zip(&is.partitions)).any(|(was, is)| {
        let has_left = |id: &u32| was.in_sync.contains(id) && !is.in_sync.contains(id);
        is.leader == spu.0 && is.replicas.iter().any(|replica| has_left(&replica.spu_id) && may_lead(replica))
    })
}

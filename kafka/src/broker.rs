//! All that the answers to requests have in common.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use plimsoll_host::Host;
use plimsoll_host::log_budget::{Key, LogBudget};
use plimsoll_proto::buffer_pool::{BufferPool, PoolSizes};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::settings::{AUTO_CREATE, KAFKA_PARTITIONS};
use plimsoll_spu::group::Groups;
use plimsoll_spu::queue::Queues;
use plimsoll_spu::runtime::NodeHandle;
use plimsoll_spu::transaction::{ConnectionNumber, Transactions};

use crate::advertised::Advertised;
use crate::controllers::Controllers;
use crate::missing_topics::MissingTopics;
use crate::offsets_view::OffsetsView;
use crate::queues::ShareSessions;

/// Buffers for the large requests of all connections.
const REQUEST_BUFFERS: PoolSizes = PoolSizes { step_bytes: 64 << 10, unused_bytes_max: 8 << 20 };

/// The storage node as the Kafka clients of one listener see it.
pub(crate) struct Broker {
    pub(crate) host: Host,
    pub(crate) node: NodeHandle,
    pub(crate) groups: Groups,
    pub(crate) transactions: Transactions,
    pub(crate) queues: Queues,
    pub(crate) share_sessions: ShareSessions,
    pub(crate) controllers: Controllers,
    pub(crate) advertised: Advertised,
    /// Creates topics that clients ask for.
    pub(crate) auto_create_topics: bool,
    pub(crate) missing_topics: MissingTopics,
    pub(crate) offsets_view: OffsetsView,
    /// Partitions of a new topic if the client gives no number.
    pub(crate) default_partitions: u32,
    pub(crate) buffers: BufferPool,
    connections: Arc<AtomicU64>,
    log: LogBudget,
}

impl Broker {
    /// A node that creates no topics by itself.
    pub(crate) fn new(
        host: Host,
        node: NodeHandle,
        groups: Groups,
        transactions: Transactions,
        queues: Queues,
    ) -> Self {
        Self {
            controllers: Controllers::new(host.clone(), node.clone()),
            host,
            node,
            groups,
            transactions,
            queues,
            share_sessions: ShareSessions::default(),
            advertised: Advertised::default(),
            auto_create_topics: false,
            missing_topics: MissingTopics::default(),
            offsets_view: OffsetsView::default(),
            default_partitions: 1,
            buffers: BufferPool::lasting(REQUEST_BUFFERS),
            connections: Arc::default(),
            log: LogBudget::new(),
        }
    }

    /// The same node behind another listener. Both share their limits, and number their connections together.
    pub(crate) fn behind(&self, advertised: Advertised) -> Self {
        Self {
            advertised,
            auto_create_topics: self.auto_create_topics,
            default_partitions: self.default_partitions,
            buffers: self.buffers.clone(),
            offsets_view: self.offsets_view.clone(),
            share_sessions: self.share_sessions.clone(),
            connections: self.connections.clone(),
            ..Self::new(
                self.host.clone(),
                self.node.clone(),
                self.groups.clone(),
                self.transactions.clone(),
                self.queues.clone(),
            )
        }
    }

    /// Counts a new connection.
    pub(crate) fn next_connection(&self) -> ConnectionNumber {
        ConnectionNumber(self.connections.fetch_add(1, Ordering::Relaxed))
    }

    /// The node that answers.
    pub(crate) fn me(&self) -> SpuId {
        self.node.identity().0
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.node.metadata()
    }

    /// True if a topic is created when a client asks for it. A default of the cluster overrides the setting of the node.
    pub(crate) fn creates_topics(&self, image: &MetadataImage) -> bool {
        image.settings.default_of(AUTO_CREATE).map_or(self.auto_create_topics, |value| value > 0)
    }

    /// Partitions of a topic for which a client gives no number. A default of the cluster overrides the setting of the node.
    pub(crate) fn new_partitions(&self, image: &MetadataImage) -> u32 {
        image.settings.default_of(KAFKA_PARTITIONS).map_or(self.default_partitions, saturate)
    }

    /// Logs a problem with a client at once, and repeats it rarely.
    pub(crate) fn complain(&self, client: &str, kind: &'static str, why: &dyn std::fmt::Display) {
        let key = Key::new("kafka", client.to_owned(), kind);
        if let Some(suppressed) = self.log.report(key, self.host.clock.now()) {
            tracing::warn!(client, suppressed, "Kafka: {kind}: {why}");
        }
    }
}

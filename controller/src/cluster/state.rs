//! The cluster state and its queries.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use plimsoll_proto::access::Access;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ClusterId, MetadataVersion, PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::quota::Quotas;
use plimsoll_proto::v1;

use super::controllers::Controllers;
use super::event_log::EventLog;
use super::maintenance::Maintenance;
use super::node::Spu;
use super::nodes::Nodes;
use super::partition::{Partition, Topic};

/// The state that all controllers agree on.
///
/// Nodes, topics and events are behind `Arc`, and a clone shares them. This makes it cheap to give readers a
/// copy after each batch of entries.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClusterState {
    pub(super) cluster_id: Option<ClusterId>,
    /// Index of the last entry applied, apart from notes of holdings.
    pub(super) version: u64,
    pub(super) next_producer_id: u64,
    pub(super) no_ops: u64,
    pub(super) feature_level: FeatureLevel,
    pub(super) controllers: Controllers,
    pub(super) spus: Nodes,
    pub(super) topics: BTreeMap<TopicId, Arc<Topic>>,
    /// Topics by name, derived from `topics`.
    pub(super) names: BTreeMap<String, TopicId>,
    pub(super) events: EventLog,
    /// Number of events of each kind since the cluster exists; `events` keeps only the latest.
    pub(super) event_counts: BTreeMap<String, u64>,
    /// Deleted topics with the index of the entry that deleted each, oldest first. Nodes delete the replicas
    /// of a missing topic only if this list names it.
    pub(super) deleted: VecDeque<(u64, TopicId)>,
    pub(super) maintenance: Maintenance,
    pub(super) moves_paused: bool,
    pub(super) quotas: Arc<Quotas>,
    pub(super) settings: Arc<v1::ClusterSettings>,
    pub(super) access: Arc<Access>,
    pub(super) mirrors: Arc<super::mirrors::Mirrors>,
    pub(super) object_store: Option<v1::ObjectStoreInfo>,
    pub(super) is_adopting: bool,
}

/// Numbers of partitions that lack a leader or in-sync replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaderlessCounts {
    /// All partitions.
    pub partitions: u32,
    /// Partitions without a leader on a live node.
    pub without_leader: u32,
    /// Partitions with fewer in-sync members than replicas.
    pub under_replicated: u32,
    /// Partitions with fewer in-sync members than the topic requires.
    pub below_min_in_sync: u32,
}

impl ClusterState {
    /// The state before the first entry.
    pub fn empty() -> Self {
        Self { next_producer_id: 1, ..Self::default() }
    }

    /// Id of the cluster; `None` until it is bootstrapped.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// Index of the last entry that was applied.
    pub fn version(&self) -> MetadataVersion {
        MetadataVersion(self.version)
    }

    /// Number of entries that were applied without effect.
    pub fn no_ops(&self) -> u64 {
        self.no_ops
    }

    /// True from the first registration of a node with the logs of a former cluster, until a recovery has taken them over.
    pub fn is_adopting(&self) -> bool {
        self.is_adopting
    }

    /// The controllers of the cluster.
    pub fn controllers(&self) -> &Controllers {
        &self.controllers
    }

    /// Every registered node.
    pub fn spus(&self) -> &Nodes {
        &self.spus
    }

    /// One node.
    pub fn spu(&self, id: SpuId) -> Option<&Spu> {
        self.spus.get(&id).map(Arc::as_ref)
    }

    /// Number of partitions with a replica on the volume, or with a future one.
    pub fn logs_on(&self, spu: SpuId, volume: VolumeId) -> usize {
        self.partitions().filter(|(_, _, partition)| partition.has_log_at((spu, volume))).count()
    }

    /// True if [`Self::logs_on`] is not 0. It stops at the first log.
    pub fn has_logs_on(&self, spu: SpuId, volume: VolumeId) -> bool {
        self.partitions().any(|(_, _, partition)| partition.has_log_at((spu, volume)))
    }

    /// Every topic.
    pub fn topics(&self) -> &BTreeMap<TopicId, Arc<Topic>> {
        &self.topics
    }

    /// Deleted topics, oldest first. Only the latest `DELETED_TOPICS_MAX` are kept.
    pub fn deleted_topics(&self) -> impl Iterator<Item = TopicId> {
        self.deleted.iter().map(|(_, id)| *id)
    }

    /// One topic.
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id).map(Arc::as_ref)
    }

    /// Finds a topic by its name.
    pub fn topic_by_name(&self, name: &str) -> Option<(TopicId, &Topic)> {
        let id = *self.names.get(name)?;
        Some((id, self.topic(id)?))
    }

    /// One partition.
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        let index = usize::try_from(id.index).ok()?;
        self.topic(id.topic_id)?.partitions.get(index)
    }

    /// Every partition with its topic, in order.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Topic, &Partition)> {
        self.topics.iter().flat_map(|(topic_id, topic)| {
            (0u32..).zip(&topic.partitions).map(move |(index, partition)| {
                (PartitionId { topic_id: *topic_id, index }, topic.as_ref(), partition)
            })
        })
    }

    /// The latest events.
    pub fn events(&self) -> &EventLog {
        &self.events
    }

    /// Number of events of each kind since the cluster exists, in order of kinds.
    pub fn event_counts(&self) -> Vec<v1::EventCount> {
        let count = |(kind, total): (&String, &u64)| v1::EventCount { kind: kind.clone(), total: *total };
        self.event_counts.iter().map(count).collect()
    }

    /// Counts the partitions that lack a leader or in-sync replicas.
    pub fn counts(&self) -> LeaderlessCounts {
        let mut counts = LeaderlessCounts::default();
        for (_, topic, partition) in self.partitions() {
            counts.partitions += 1;
            let led = partition.leader_spu().is_some_and(|spu| self.spus().state(spu).is_live());
            counts.without_leader += u32::from(!led);
            counts.under_replicated += u32::from(partition.lacks_copy());
            let minimum = saturate::<usize>(topic.config.min_in_sync);
            counts.below_min_in_sync += u32::from(partition.in_sync.len() < minimum);
        }
        counts
    }
}

//! The cluster state and its queries.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use plimsoll_proto::access::Access;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ClusterId, Incarnation, MetadataVersion, PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::quota::Quotas;
use plimsoll_proto::v1;

use super::controllers::Controllers;
use super::event_log::{DroppedEvents, EventLog};
use super::maintenance::Maintenance;
use super::node::{Duty, Spu, SpuState, Volume};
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
    pub(super) spus: BTreeMap<SpuId, Arc<Spu>>,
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

    /// The controllers of the cluster.
    pub fn controllers(&self) -> &Controllers {
        &self.controllers
    }

    /// Every registered node.
    pub fn spus(&self) -> &BTreeMap<SpuId, Arc<Spu>> {
        &self.spus
    }

    /// One node.
    pub fn spu(&self, id: SpuId) -> Option<&Spu> {
        self.spus.get(&id).map(Arc::as_ref)
    }

    /// One volume of a node.
    pub fn volume(&self, spu: SpuId, volume: VolumeId) -> Option<&Volume> {
        self.spu(spu)?.volumes.get(&volume)
    }

    /// Registered run of the node, even if the node is offline.
    pub fn incarnation(&self, spu: SpuId) -> Option<Incarnation> {
        self.spu(spu).map(|spu| spu.incarnation)
    }

    /// State of a node. A node that never registered counts as offline.
    pub fn spu_state(&self, spu: SpuId) -> SpuState {
        self.spu(spu).map_or(SpuState::Offline, |spu| spu.state)
    }

    /// Duty that an operator gave to the node.
    pub fn duty(&self, spu: SpuId) -> Duty {
        self.spu(spu).map_or(Duty::Serving, |spu| spu.duty)
    }

    /// True if an operator wants all replicas to leave this volume.
    pub fn is_drained(&self, spu: SpuId, volume: VolumeId) -> bool {
        self.duty(spu) == Duty::Draining || self.has_own_drain(spu, volume)
    }

    /// True if an operator drains this volume by itself, whatever the duty of its node is.
    pub fn has_own_drain(&self, spu: SpuId, volume: VolumeId) -> bool {
        self.volume(spu, volume).is_some_and(|volume| volume.is_drained)
    }

    /// Number of partitions with a replica on the volume, or with a future one.
    pub fn logs_on(&self, spu: SpuId, volume: VolumeId) -> usize {
        self.partitions().filter(|(_, _, partition)| partition.has_log_at((spu, volume))).count()
    }

    /// True if [`Self::logs_on`] is not 0. It stops at the first log.
    pub fn has_logs_on(&self, spu: SpuId, volume: VolumeId) -> bool {
        self.partitions().any(|(_, _, partition)| partition.has_log_at((spu, volume)))
    }

    /// True if the node refuses records for lack of memory, or did so lately.
    pub fn lacks_memory(&self, spu: SpuId) -> bool {
        self.spu(spu).is_some_and(|spu| spu.lacks_memory)
    }

    /// True if the volume takes writes; false if it is not known.
    pub fn is_writable(&self, spu: SpuId, volume: VolumeId) -> bool {
        self.volume(spu, volume).is_some_and(|volume| volume.state.is_writable())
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

    /// Events of entries after `index`, oldest first.
    pub fn events_after(&self, index: u64) -> impl Iterator<Item = &v1::ClusterEvent> {
        self.events.after(index)
    }

    /// The newest events that [`Self::events_after`] no longer returns.
    pub fn dropped_events(&self) -> DroppedEvents {
        self.events.dropped()
    }

    /// Raft index of the entry that made the latest event; 0 if there is none.
    pub fn newest_event(&self) -> u64 {
        self.events.iter().next_back().map_or(0, |event| event.index)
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
            let led = partition.leader_spu().is_some_and(|spu| self.spu_state(spu).is_live());
            counts.without_leader += u32::from(!led);
            counts.under_replicated += u32::from(partition.lacks_copy());
            let minimum = usize::try_from(topic.config.min_in_sync).unwrap_or(usize::MAX);
            counts.below_min_in_sync += u32::from(partition.in_sync.len() < minimum);
        }
        counts
    }
}

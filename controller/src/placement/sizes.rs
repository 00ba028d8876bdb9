//! The sizes of logs as their nodes have reported them. Never part of the cluster state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::v1;

use super::volume::BYTES_MAX;
use super::{Facts, NodeVolume};
use crate::cluster::ClusterState;

/// Pause between two searches for logs that a node no longer has.
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// One log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogSize {
    pub(super) bytes: u64,
    pub(super) log_end: u64,
    high_watermark: u64,
    freeable_bytes: u64,
}

#[derive(Clone, Debug, Default)]
struct NodeSizes {
    logs: BTreeMap<(PartitionId, VolumeId), LogSize>,
    sweep_at: Duration,
}

/// The logs of all nodes. A clone shares them, so the planner can work on one while heartbeats come in.
#[derive(Clone, Debug, Default)]
pub struct Sizes {
    nodes: BTreeMap<SpuId, Arc<NodeSizes>>,
}

impl Sizes {
    /// Takes the reports in a heartbeat. Logs that the state does not give to this node are left out.
    pub fn hear(&mut self, state: &ClusterState, spu: SpuId, reports: &[v1::ReplicaReport], now: Duration) {
        if reports.is_empty() {
            return;
        }
        let is_assigned = |(id, volume): &(PartitionId, VolumeId)| {
            state.partition(*id).is_some_and(|partition| partition.has_log_at((spu, *volume)))
        };
        self.nodes.retain(|known, _| state.spu(*known).is_some());
        let node = Arc::make_mut(self.nodes.entry(spu).or_default());
        if now >= node.sweep_at {
            node.sweep_at = now + SWEEP_EVERY;
            node.logs.retain(|log, _| is_assigned(log));
        }
        for report in reports.iter().take(v1::ReplicaReport::PER_HEARTBEAT_MAX) {
            let ids =
                TopicId::from_slice(&report.topic_id).ok().zip(VolumeId::from_slice(&report.volume_id).ok());
            let log =
                ids.map(|(topic_id, volume)| (PartitionId { topic_id, index: report.partition }, volume));
            if let Some(log) = log.filter(is_assigned) {
                let size = LogSize {
                    bytes: report.bytes,
                    log_end: report.log_end,
                    high_watermark: report.high_watermark,
                    freeable_bytes: report.freeable_bytes.min(report.bytes),
                };
                node.logs.insert(log, size);
            }
        }
    }

    /// Forgets a log, because a move begins to fill it from nothing.
    pub fn forget(&mut self, partition: PartitionId, (spu, volume): NodeVolume) {
        if let Some(node) =
            self.nodes.get_mut(&spu).filter(|node| node.logs.contains_key(&(partition, volume)))
        {
            Arc::make_mut(node).logs.remove(&(partition, volume));
        }
    }

    /// End of the committed records that a log had at its last report; 0 without a report.
    pub fn committed_end(&self, partition: PartitionId, place: NodeVolume) -> u64 {
        self.of(partition, place).map_or(0, |log| log.high_watermark)
    }

    pub(super) fn of(&self, partition: PartitionId, (spu, volume): NodeVolume) -> Option<LogSize> {
        self.nodes.get(&spu)?.logs.get(&(partition, volume)).copied()
    }

    /// False for a node that has reported no sizes yet.
    fn knows(&self, spu: SpuId) -> bool {
        self.nodes.contains_key(&spu)
    }
}

/// The answers that the reports of the nodes give about single logs.
pub(super) struct Reports<'a> {
    facts: &'a Facts,
    sizes: &'a Sizes,
    /// Partitions with a replica that refuses to follow its leader.
    disputed: BTreeSet<PartitionId>,
    growing: BTreeMap<(TopicId, NodeVolume), GrowingTopic>,
}

/// The logs of one topic on one volume, which its node expects to grow.
struct GrowingTopic {
    bytes_in_hour: u64,
    /// Sum of the [`Reports::weight`] of the logs.
    weight: u128,
}

impl<'a> Reports<'a> {
    pub(super) fn of(state: &ClusterState, facts: &'a Facts, sizes: &'a Sizes) -> Self {
        let stopped = facts.values().flat_map(|facts| &facts.stopped_replicas);
        let disputed = stopped.filter_map(|replica| {
            Some(PartitionId {
                topic_id: TopicId::from_slice(&replica.topic_id).ok()?,
                index: replica.partition,
            })
        });
        let mut reports = Self { facts, sizes, disputed: disputed.collect(), growing: BTreeMap::new() };
        for (place, facts) in facts {
            for growth in facts.growth.iter().take(v1::VolumeFacts::GROWTH_MAX) {
                let Ok(topic) = TopicId::from_slice(&growth.topic_id) else { continue };
                let bytes_in_hour = growth.bytes_in_hour.min(BYTES_MAX);
                reports.growing.insert((topic, *place), GrowingTopic { bytes_in_hour, weight: 0 });
            }
        }
        for (id, _, partition) in state.partitions() {
            for place in partition.logs() {
                if reports.growing.contains_key(&(id.topic_id, place)) {
                    let weight = reports.weight(id, place);
                    reports.growing.entry((id.topic_id, place)).and_modify(|topic| topic.weight += weight);
                }
            }
        }
        reports
    }

    /// For a node that reports no sizes, each log counts with the average of its volume.
    pub(super) fn bytes(&self, id: PartitionId, place: NodeVolume) -> Option<u64> {
        let average = || {
            let facts = self.facts.get(&place).filter(|_| !self.sizes.knows(place.0))?;
            Some(facts.used_bytes / u64::from(facts.replicas.max(1)))
        };
        self.sizes.of(id, place).map(|log| log.bytes).or_else(average).map(|bytes| bytes.min(BYTES_MAX))
    }

    /// The bytes of a log that pressure may trim or evict.
    pub(super) fn freeable(&self, id: PartitionId, place: NodeVolume) -> u64 {
        self.sizes.of(id, place).map_or(0, |log| log.freeable_bytes.min(BYTES_MAX))
    }

    /// The bytes that a log gains in the next hour. `None` if its volume names no growth of its topic.
    pub(super) fn growth(&self, id: PartitionId, place: NodeVolume) -> Option<u64> {
        let topic = self.growing.get(&(id.topic_id, place))?;
        u64::try_from((u128::from(topic.bytes_in_hour) * self.weight(id, place)).checked_div(topic.weight)?)
            .ok()
    }

    /// A node tells the growth of whole topics. Their logs share it by size, because a busy partition is a large one.
    fn weight(&self, id: PartitionId, place: NodeVolume) -> u128 {
        self.bytes(id, place).unwrap_or(0).max(1).into()
    }

    pub(super) fn is_disputed(&self, id: PartitionId) -> bool {
        self.disputed.contains(&id)
    }
}

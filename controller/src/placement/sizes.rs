//! The sizes of logs as their nodes have reported them, and their growth. Never part of the cluster state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::v1;

use super::Place;
use crate::cluster::ClusterState;

/// A log counts as growing if it has grown in two such times in a row. So a burst moves nothing.
const WINDOW: Duration = Duration::from_secs(300);
/// The planner looks this many windows ahead: an hour.
const WINDOWS_AHEAD: u64 = 12;
/// Pause between two searches for logs that a node no longer has.
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// One log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogSize {
    pub(super) bytes: u64,
    pub(super) log_end: u64,
    high_watermark: u64,
    /// The start of the present window, and the size at that time.
    window: (Duration, u64),
    /// The growth in the last two windows.
    grown: [u64; 2],
}

impl LogSize {
    /// Bytes that the log will gain in the next hour, if it goes on as it did.
    pub(super) fn growth(self) -> u64 {
        self.grown[0].min(self.grown[1]).saturating_mul(WINDOWS_AHEAD)
    }

    fn update(&mut self, report: &v1::ReplicaReport, now: Duration) {
        (self.bytes, self.log_end, self.high_watermark) =
            (report.bytes, report.log_end, report.high_watermark);
        let (began, had) = self.window;
        let elapsed = now.saturating_sub(began);
        if elapsed >= WINDOW {
            let grown = u128::from(self.bytes.saturating_sub(had)) * WINDOW.as_millis() / elapsed.as_millis();
            self.grown = [u64::try_from(grown).unwrap_or(u64::MAX), self.grown[0]];
            self.window = (now, self.bytes);
        }
    }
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
                let new = LogSize {
                    bytes: 0,
                    log_end: 0,
                    high_watermark: 0,
                    window: (now, report.bytes),
                    grown: [0; 2],
                };
                node.logs.entry(log).or_insert(new).update(report, now);
            }
        }
    }

    /// Forgets a log, because a move begins to fill it from nothing.
    pub fn forget(&mut self, partition: PartitionId, (spu, volume): Place) {
        if let Some(node) =
            self.nodes.get_mut(&spu).filter(|node| node.logs.contains_key(&(partition, volume)))
        {
            Arc::make_mut(node).logs.remove(&(partition, volume));
        }
    }

    /// End of the committed records that a log had at its last report; 0 without a report.
    pub fn committed_end(&self, partition: PartitionId, place: Place) -> u64 {
        self.of(partition, place).map_or(0, |log| log.high_watermark)
    }

    pub(super) fn of(&self, partition: PartitionId, (spu, volume): Place) -> Option<LogSize> {
        self.nodes.get(&spu)?.logs.get(&(partition, volume)).copied()
    }

    /// False for a node of an earlier version, which reports no sizes.
    pub(super) fn knows(&self, spu: SpuId) -> bool {
        self.nodes.contains_key(&spu)
    }
}

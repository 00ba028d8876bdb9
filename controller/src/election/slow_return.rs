//! Moves of single leaderships: back to the preferred replica, and away from a volume that refuses the topic.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, SpuId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::VolumeFacts;

use super::is_eligible;
use crate::cluster::{ClusterState, Duty, Partition, Replica, SpuState};

/// With one move at a time, a large cluster would need an hour after the restart of a node.
const PARTITIONS_A_MOVE: usize = 500;

/// Reason of a move back to the first replica.
pub(super) const RETURN: &str = "preferred replica is back";

/// Latest reports of volumes. A volume without a recent report is missing.
pub type VolumeReports = BTreeMap<(SpuId, VolumeId), VolumeFacts>;

/// A leadership that an entry shall move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderMove {
    /// The partition.
    pub partition: PartitionId,
    /// The new leader.
    pub to: SpuId,
    /// Reason, for events.
    pub reason: &'static str,
    /// True if the former leader lacks committed records and must leave the in-sync set.
    pub former_leaves: bool,
}

/// Returns the next leaderships to move. All leaders whose volumes refuse their topics leave at once, if their partitions can go on
/// without them. Returns to preferred replicas are slow: one, and one more for each 500 partitions of the cluster.
///
/// The new leader must be online, eligible, not `damaged`, and on a volume that takes its topic. `may_return` holds back only returns.
pub fn next_leader_moves(
    state: &ClusterState,
    volumes: &VolumeReports,
    damaged: &BTreeMap<PartitionId, BTreeSet<SpuId>>,
    may_return: impl Fn(SpuId) -> bool,
) -> Vec<LeaderMove> {
    let partitions: usize = state.topics().values().map(|topic| topic.partitions.len()).sum();
    let returns_max = 1 + partitions / PARTITIONS_A_MOVE;
    let mut moves = Vec::new();
    let mut returns = Vec::new();
    for (id, topic, partition) in state.partitions() {
        let Some(leader) = partition.leader_spu().and_then(|spu| partition.replica(spu)) else { continue };
        let report = |replica: &Replica| volumes.get(&(replica.spu, replica.volume));
        let takes_topic = |facts: &VolumeFacts| {
            facts.level().known().is_some_and(|level| level < DiskLevel::ReadOnly)
                && !facts.unknown
                && !facts.refuses(&id.topic_id.0)
        };
        let fits = |replica: &&Replica| {
            replica.spu != leader.spu
                && may_lead(state, partition, replica)
                && report(replica).is_some_and(takes_topic)
                && !damaged.get(&id).is_some_and(|spus| spus.contains(&replica.spu))
        };
        let move_to = |replica: &Replica, reason| LeaderMove {
            partition: id,
            to: replica.spu,
            reason,
            former_leaves: false,
        };
        if report(leader).is_some_and(|facts| facts.refuses(&id.topic_id.0)) {
            let successors: Vec<_> = partition.replicas.iter().filter(fits).collect();
            if saturate::<u32>(successors.len()) >= topic.config.min_in_sync {
                moves.extend(successors.first().map(|first| move_to(first, "volume refuses the topic")));
            }
        } else if returns.len() < returns_max {
            let first = partition.replicas.first().filter(|first| fits(first) && may_return(first.spu));
            returns.extend(first.map(|first| move_to(first, RETURN)));
        }
    }
    moves.extend(returns);
    moves
}

fn may_lead(state: &ClusterState, partition: &Partition, replica: &Replica) -> bool {
    is_eligible(state, partition, replica)
        && state.spus().state(replica.spu) == SpuState::Online
        && state.spus().duty(replica.spu) == Duty::Serving
}

//! Gives partitions all their replicas, even if too few nodes have room.
//!
//! Pure. Nodes with room come first. The remaining replicas go to the other nodes that serve, and wait there.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

use super::{Excluded, Facts, NoPlacement, Target, load, nodes, pick, place, targets, weight};
use crate::cluster::{ClusterState, Duty, Partition, SpuState, Topic, VolumeState};

/// Prospects of a new replica on a volume, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Readiness {
    /// The volume has room.
    Ready,
    /// The volume takes writes, but is short of room.
    Tight,
    /// The volume took writes when it was last heard of. Its node is joining, stopping or silent.
    Unsure,
    /// The replica waits for room.
    Full,
    /// The replica waits for its node, or for a stalled volume.
    Away,
    /// The replica waits until the disk is repaired or replaced.
    Failed,
}

/// Places all replicas of new partitions. The first replica of each partition leads.
///
/// # Errors
/// [`NoPlacement`] if fewer nodes than replicas are [`assignable`], or if no volume takes writes, so that none could lead.
pub fn assign(
    state: &ClusterState,
    facts: &Facts,
    partitions: u32,
    replicas: u32,
) -> Result<Vec<v1::PartitionPlacement>, NoPlacement> {
    let (candidates, excluded) = candidates(state, facts);
    if candidates.iter().all(|candidate| candidate.readiness > Readiness::Tight) {
        return Err(NoPlacement { wanted: replicas, available: 0, excluded });
    }
    place(partitions, replicas, candidates, excluded)
}

/// Places new partitions on chosen nodes, each replica on the best volume of its node.
///
/// # Errors
/// [`NoPlacement`] if a node may get no replica, or if no node of a partition takes writes, so that none could lead.
pub fn assign_to(
    state: &ClusterState,
    facts: &Facts,
    chosen: &[v1::PartitionNodes],
) -> Result<Vec<v1::PartitionPlacement>, NoPlacement> {
    let (mut candidates, excluded) = candidates(state, facts);
    let all: BTreeSet<SpuId> = candidates.iter().map(|candidate| candidate.spu).collect();
    let mut placed = Vec::with_capacity(chosen.len());
    for v1::PartitionNodes { spu_ids } in chosen {
        let (mut replicas, mut can_lead) = (Vec::new(), false);
        for spu_id in spu_ids {
            let others = all.iter().copied().filter(|spu| spu.0 != *spu_id).collect();
            let Some(best) = pick(&candidates, &others, &BTreeSet::new()) else { continue };
            let best = &mut candidates[best];
            best.replicas += 1;
            can_lead |= best.readiness <= Readiness::Tight;
            replicas.push(v1::ReplicaAssignment { spu_id: *spu_id, volume_id: best.volume.to_bytes() });
        }
        if replicas.len() < spu_ids.len() || !can_lead {
            let count = |nodes: usize| u32::try_from(nodes).unwrap_or(u32::MAX);
            return Err(NoPlacement {
                wanted: count(spu_ids.len()),
                available: if can_lead { count(replicas.len()) } else { 0 },
                excluded: excluded.into_iter().filter(|volume| spu_ids.contains(&volume.spu.0)).collect(),
            });
        }
        placed.push(v1::PartitionPlacement { replicas });
    }
    Ok(placed)
}

/// Most replicas that a new partition can get now.
pub fn assignable(state: &ClusterState, facts: &Facts) -> u32 {
    nodes(&candidates(state, facts).0)
}

/// For each partition of the topic, places the replicas that it lacks to have `total`.
///
/// # Errors
/// [`NoPlacement`] if too few nodes serve.
pub fn additions(
    state: &ClusterState,
    facts: &Facts,
    topic: &Topic,
    total: u32,
) -> Result<Vec<v1::PartitionPlacement>, NoPlacement> {
    let (mut candidates, excluded) = candidates(state, facts);
    let added = topic.partitions.iter().map(|partition| add(state, partition, total, &mut candidates));
    let added: Option<Vec<_>> = added.collect();
    added.ok_or_else(|| NoPlacement { wanted: total, available: nodes(&candidates), excluded })
}

fn add(
    state: &ClusterState,
    partition: &Partition,
    total: u32,
    candidates: &mut [Target],
) -> Option<v1::PartitionPlacement> {
    let mut taken: BTreeSet<SpuId> = partition.replicas.iter().map(|replica| replica.spu).collect();
    let mut replicas = Vec::new();
    for _ in 0..partition.lacks(total) {
        let racks = taken.iter().filter_map(|spu| Some(state.spu(*spu)?.rack.as_str())).collect();
        let best = pick(candidates, &taken, &racks)?;
        let best = &mut candidates[best];
        best.replicas += 1;
        taken.insert(best.spu);
        replicas.push(v1::ReplicaAssignment { spu_id: best.spu.0, volume_id: best.volume.to_bytes() });
    }
    Some(v1::PartitionPlacement { replicas })
}

/// Returns all volumes that may be assigned a replica, and the reasons why volumes are not ready.
fn candidates(state: &ClusterState, facts: &Facts) -> (Vec<Target>, Vec<Excluded>) {
    let (ready, excluded) = targets(state, facts);
    let mut all: BTreeMap<_, _> =
        ready.into_iter().map(|target| ((target.spu, target.volume), target)).collect();
    let load = load(state);
    for (spu, node) in state.spus().iter().filter(|(_, node)| node.duty == Duty::Serving) {
        for (volume, known) in node.volumes.iter().filter(|(volume, _)| state.may_assign(*spu, **volume)) {
            let place: (SpuId, VolumeId) = (*spu, *volume);
            let (replicas, leaders) = load.get(&place).copied().unwrap_or_default();
            all.entry(place).or_insert_with(|| Target {
                spu: *spu,
                volume: *volume,
                rack: node.rack.clone(),
                weight: facts.get(&place).map_or(1, weight),
                replicas: replicas.into(),
                leaders: leaders.into(),
                readiness: readiness(node.state, &known.state, facts.get(&place)),
            });
        }
    }
    (all.into_values().collect(), excluded)
}

/// Readiness of a volume that is not ready.
fn readiness(node: SpuState, volume: &VolumeState, facts: Option<&v1::VolumeFacts>) -> Readiness {
    let level = facts.filter(|facts| !facts.unknown).and_then(|facts| facts.level().known());
    match (volume, level) {
        (VolumeState::Failed { .. }, _) | (_, Some(DiskLevel::Failed)) => Readiness::Failed,
        _ if !node.is_live() => Readiness::Away,
        (VolumeState::Stalled { .. }, _) => Readiness::Away,
        (VolumeState::WriteOffline { .. }, _) | (_, Some(DiskLevel::ReadOnly)) => Readiness::Full,
        (VolumeState::Writable, Some(_)) if node == SpuState::Online => Readiness::Tight,
        (VolumeState::Writable, _) => Readiness::Unsure,
    }
}

//! Placement of new replicas.
//!
//! Pure. A replica may go to a volume that takes writes and has room, on an online node with recent facts.
//! The load of a volume is its number of replicas per free byte; a volume that is filling counts with fewer
//! free bytes. The load of a leader is its leaderships per replica. Replicas planned for one partition
//! already count for the next partition of the same topic.
//!
//! If too few nodes have such a volume, a new partition still gets all its replicas: see [`assign`].

mod balance;
mod copies;
mod moves;
#[cfg(test)]
mod moves_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

use crate::cluster::{ClusterState, Duty, SpuState};

pub use balance::balance;
pub use copies::{Readiness, additions, assign, assign_to, assignable};
pub use moves::{Move, drains, is_short, reassign, relief};

/// Latest reports of nodes about their volumes.
pub type Facts = BTreeMap<(SpuId, VolumeId), v1::VolumeFacts>;

/// A volume that would be full within this time counts with a quarter of its free bytes.
const FILLS_SOON_MS: u64 = 3_600_000;

/// A volume that may hold new replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    /// Its node.
    pub spu: SpuId,
    /// The volume.
    pub volume: VolumeId,
    /// Failure domain of the node. Empty if it has none; such a node shares its domain with no other.
    pub rack: String,
    /// Free bytes; reduced if the volume is filling.
    pub weight: u64,
    /// Replicas on the volume.
    pub replicas: u64,
    /// Leaderships on the volume.
    pub leaders: u64,
    /// A volume is chosen only if no other node has a readier one.
    pub readiness: Readiness,
}

/// No placement is possible now, and nothing was changed. More room or another node makes it possible later.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the replicas need {wanted} storage nodes with room, but only {available} can take one{}", Reasons(.excluded))]
pub struct NoPlacement {
    /// Replicas asked for.
    pub wanted: u32,
    /// Nodes with at least one target.
    pub available: u32,
    /// Volumes that can't take replicas, with the reasons.
    pub excluded: Vec<Excluded>,
}

/// A volume that can't take new replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Excluded {
    /// Its node.
    pub spu: SpuId,
    /// Path of the volume on its node.
    pub path: String,
    /// Reason, for people.
    pub why: String,
}

struct Reasons<'a>(&'a [Excluded]);

impl fmt::Display for Reasons<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, excluded) in self.0.iter().take(8).enumerate() {
            let lead = if i == 0 { "; excluded: " } else { ", " };
            write!(f, "{lead}spu {} {} ({})", excluded.spu, excluded.path, excluded.why)?;
        }
        Ok(())
    }
}

/// Separates the volumes that can take new replicas from the others.
pub fn targets(state: &ClusterState, facts: &Facts) -> (Vec<Target>, Vec<Excluded>) {
    let load = load(state);
    let (mut targets, mut excluded) = (Vec::new(), Vec::new());
    for (spu_id, spu) in state.spus() {
        for (volume_id, volume) in &spu.volumes {
            let reported = facts.get(&(*spu_id, *volume_id));
            let why = why_not(spu.state, spu.duty, volume.state.name(), reported);
            if let (None, Some(reported)) = (&why, reported) {
                let (replicas, leaders) = load.get(&(*spu_id, *volume_id)).copied().unwrap_or_default();
                targets.push(Target {
                    spu: *spu_id,
                    volume: *volume_id,
                    rack: spu.rack.clone(),
                    weight: weight(reported),
                    replicas: replicas.into(),
                    leaders: leaders.into(),
                    readiness: Readiness::Ready,
                });
            } else {
                let why = why.unwrap_or_default();
                excluded.push(Excluded { spu: *spu_id, path: volume.path.clone(), why });
            }
        }
    }
    (targets, excluded)
}

fn why_not(node: SpuState, duty: Duty, volume: &str, facts: Option<&v1::VolumeFacts>) -> Option<String> {
    if node != SpuState::Online {
        return Some(format!("node is {node}"));
    }
    if duty != Duty::Serving {
        return Some(format!("node is {duty}"));
    }
    if volume != "writable" {
        let level = facts.and_then(|facts| facts.level().known());
        let level = level.map(|level| format!(", level {level}")).unwrap_or_default();
        return Some(format!("volume is {volume}{level}"));
    }
    let Some(facts) = facts else { return Some("its node has not reported it yet".to_owned()) };
    match facts.level().known() {
        _ if facts.unknown => Some("its free space can't be measured".to_owned()),
        None => Some("its level is unknown".to_owned()),
        Some(DiskLevel::Normal) => None,
        Some(DiskLevel::Reclaim | DiskLevel::Throttle) if only_fills_fast(facts) => None,
        Some(level) => Some(format!("level is {level}")),
    }
}

/// True if the volume has its level only because it would be full soon at the present rate, while it still
/// has room. The rate may fall again, so replicas may be placed there.
fn only_fills_fast(facts: &v1::VolumeFacts) -> bool {
    let of_bytes = matches!(facts.cause(), v1::DiskCause::Bytes | v1::DiskCause::Limit);
    of_bytes && facts.reclaim_enter_bytes > 0 && facts.free_bytes > facts.reclaim_enter_bytes
}

fn weight(facts: &v1::VolumeFacts) -> u64 {
    let soon = facts.time_to_full_ms > 0 && facts.time_to_full_ms < FILLS_SOON_MS;
    (if soon { facts.free_bytes / 4 } else { facts.free_bytes }).max(1)
}

/// Committed numbers of replicas and leaderships of each volume that has any.
pub fn load(state: &ClusterState) -> BTreeMap<(SpuId, VolumeId), (u32, u32)> {
    let mut load = BTreeMap::<_, (u32, u32)>::new();
    for (_, _, partition) in state.partitions() {
        for replica in &partition.replicas {
            let entry = load.entry((replica.spu, replica.volume)).or_default();
            entry.0 += 1;
            entry.1 += u32::from(partition.leader_spu() == Some(replica.spu));
        }
    }
    load
}

/// Number of nodes with at least one target.
pub fn nodes(targets: &[Target]) -> u32 {
    let nodes: BTreeSet<_> = targets.iter().map(|target| target.spu).collect();
    u32::try_from(nodes.len()).unwrap_or(u32::MAX)
}

/// Places all replicas of a new topic, evenly by load. The replicas of one partition are on different nodes,
/// and on different racks as far as there are enough. The first replica of each partition leads.
///
/// # Errors
/// [`NoPlacement`] if fewer nodes than replicas have a target.
fn place(
    partitions: u32,
    replicas: u32,
    mut targets: Vec<Target>,
    excluded: Vec<Excluded>,
) -> Result<Vec<v1::PartitionPlacement>, NoPlacement> {
    let available = nodes(&targets);
    if available < replicas || replicas == 0 {
        return Err(NoPlacement { wanted: replicas, available, excluded });
    }
    Ok((0..partitions).map(|_| place_one(replicas, &mut targets)).collect())
}

fn place_one(replicas: u32, targets: &mut [Target]) -> v1::PartitionPlacement {
    let mut chosen: Vec<usize> = Vec::new();
    for _ in 0..replicas {
        let taken: BTreeSet<_> = chosen.iter().map(|c| targets[*c].spu).collect();
        let racks: BTreeSet<_> = chosen.iter().map(|c| targets[*c].rack.as_str()).collect();
        let Some(best) = pick(targets, &taken, &racks) else { break };
        targets[best].replicas += 1;
        chosen.push(best);
    }
    // A leadership costs processor time and network, not disk space. So leaderships are spread by the number
    // of replicas.
    chosen.sort_by_key(|i| {
        let target = &targets[*i];
        (
            target.readiness,
            share(target.leaders, target.replicas),
            share(target.replicas, target.weight),
            target.spu,
        )
    });
    if let Some(first) = chosen.first() {
        targets[*first].leaders += 1;
    }
    let replicas = chosen
        .iter()
        .map(|i| v1::ReplicaAssignment {
            spu_id: targets[*i].spu.0,
            volume_id: targets[*i].volume.to_bytes(),
        })
        .collect();
    v1::PartitionPlacement { replicas }
}

/// Returns the readiest target with the least load. Its node must not be taken; its rack must not be taken either,
/// unless all are.
fn pick(targets: &[Target], taken: &BTreeSet<SpuId>, racks: &BTreeSet<&str>) -> Option<usize> {
    (0..targets.len()).filter(|i| !taken.contains(&targets[*i].spu)).min_by_key(|i| {
        let target = &targets[*i];
        let rack_taken = !target.rack.is_empty() && racks.contains(target.rack.as_str());
        (target.readiness, rack_taken, share(target.replicas, target.weight), target.spu, target.volume)
    })
}

/// Load of a target after one more replica or leadership: count per unit of weight, scaled so that integers
/// compare.
fn share(count: u64, weight: u64) -> u128 {
    (u128::from(count) + 1) * (1 << 64) / u128::from(weight.max(1))
}

#[cfg(test)]
mod tests;

//! Tells which volumes may get new replicas, and why the others may not.

use std::collections::BTreeSet;
use std::fmt;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;

use super::{Facts, NodeVolume};
use crate::cluster::{ClusterState, Duty, SpuState, VolumeState};

/// An error names at most this many volumes, so that it stays readable.
pub(super) const NAMED_MAX: usize = 8;

/// Prospects of a new replica on a volume, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Readiness {
    /// The volume has room. Only such a volume is the target of a move that can wait.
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
        for (i, excluded) in self.0.iter().take(NAMED_MAX).enumerate() {
            let lead = if i == 0 { "; excluded: " } else { ", " };
            write!(f, "{lead}spu {} {} ({})", excluded.spu, excluded.path, excluded.why)?;
        }
        Ok(())
    }
}

/// Each volume, with the reason why it is not ready.
fn verdicts<'a>(
    state: &'a ClusterState,
    facts: &'a Facts,
) -> impl Iterator<Item = (NodeVolume, &'a str, Option<String>)> {
    state.spus().iter().flat_map(move |(spu, node)| {
        node.volumes.iter().map(move |(id, volume)| {
            let is_drained = state.spus().is_drained(*spu, *id);
            let why =
                why_not(node.state, node.duty, is_drained, volume.state.name(), facts.get(&(*spu, *id)));
            ((*spu, *id), volume.path.as_str(), why)
        })
    })
}

/// The volumes that are not ready.
pub(super) fn excluded(state: &ClusterState, facts: &Facts) -> Vec<Excluded> {
    let named = |((spu, _), path, why): (NodeVolume, &str, Option<String>)| {
        Some(Excluded { spu, path: path.to_owned(), why: why? })
    };
    verdicts(state, facts).filter_map(named).collect()
}

/// The nodes that have a volume with room for new replicas.
pub fn ready_nodes(state: &ClusterState, facts: &Facts) -> BTreeSet<SpuId> {
    verdicts(state, facts).filter(|(.., why)| why.is_none()).map(|((spu, _), ..)| spu).collect()
}

/// `None` if the volume may get no replica at all.
pub(super) fn readiness(state: &ClusterState, facts: &Facts, (spu, id): NodeVolume) -> Option<Readiness> {
    let node = state.spu(spu)?;
    let volume = &state.spus().volume(spu, id)?.state;
    let facts = facts.get(&(spu, id));
    let is_drained = state.spus().is_drained(spu, id);
    if why_not(node.state, node.duty, is_drained, volume.name(), facts).is_none() {
        return Some(Readiness::Ready);
    }
    let level = facts.filter(|facts| !facts.unknown).and_then(|facts| facts.level().known());
    let readiness = match (volume, level) {
        (VolumeState::Failed { .. }, _) | (_, Some(DiskLevel::Failed)) => Readiness::Failed,
        _ if !node.state.is_live() => Readiness::Away,
        (VolumeState::Stalled { .. }, _) => Readiness::Away,
        (VolumeState::WriteOffline { .. }, _) | (_, Some(DiskLevel::ReadOnly)) => Readiness::Full,
        (VolumeState::Writable, Some(_)) if node.state == SpuState::Online => Readiness::Tight,
        (VolumeState::Writable, _) => Readiness::Unsure,
    };
    (node.duty == Duty::Serving && !is_drained && state.may_assign(spu, id)).then_some(readiness)
}

pub(super) fn why_not(
    node: SpuState,
    duty: Duty,
    is_drained: bool,
    volume: &str,
    facts: Option<&v1::VolumeFacts>,
) -> Option<String> {
    if node != SpuState::Online {
        return Some(format!("node is {node}"));
    }
    if duty != Duty::Serving {
        return Some(format!("node is {duty}"));
    }
    if is_drained {
        return Some("volume is drained".to_owned());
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
        Some(DiskLevel::Reclaim | DiskLevel::Throttle) if is_above_marks(facts) => None,
        Some(level) => Some(format!("level is {level}")),
    }
}

/// True if the volume has its level only because it has not left it yet. Replicas may be placed there.
fn is_above_marks(facts: &v1::VolumeFacts) -> bool {
    let of_bytes = matches!(facts.cause(), v1::DiskCause::Bytes | v1::DiskCause::Limit);
    of_bytes && facts.reclaim_enter_bytes > 0 && facts.free_bytes > facts.reclaim_enter_bytes
}

//! Elections: chooses the leader and the in-sync set of a partition from the state of nodes and volumes.
//!
//! Pure. [`settle`] brings one partition to its normal form. Settling a settled partition changes nothing.
//! The rules, in order:
//!
//! 1. A leader stays while its node is live, its volume takes writes and its page cache is intact.
//! 2. Otherwise leadership moves to an in-sync replica on a writable volume of a live node, by state of the
//!    node, then by replica order. Without such a replica a leader on a full volume stays: it serves reads
//!    and refuses writes.
//! 3. If the leader can't even serve reads (its node is offline, its volume failed or stalled, or its page
//!    cache is lost), an eligible replica outside of the set may lead, too. If no complete replica takes
//!    writes, one that serves reads leads.
//! 4. A replica that lost its page cache does not lead while a complete replica that kept its page cache may
//!    come back. When there is none left and all have reported, the replica with the greatest (leader epoch,
//!    log end) leads, and the partition records that committed records may be lost. A replica whose log is
//!    [awaited](CacheLoss::AWAITED) has not reported.
//! 5. Under a live leader, members on offline nodes or failed volumes, and members that lost their page
//!    cache, leave the set. Members on full or stalled volumes leave it only while `min_in_sync`
//!    members remain. The leader never leaves, so the set is never empty.
//! 6. A replica that leaves a set below its minimum stays eligible, since such a set commits nothing
//!    ([`remember_eligible`]).
//! 7. Any other replica that leaves is a former member until the leader proposes a set ([`remember_former`]). Rule 4
//!    waits for former members, too. If one of them has kept its page cache, [`longest_log`] decides.
//! 8. A node that lacks memory is the last choice among the replicas on writable volumes. It gives its leaderships to
//!    any of them that has memory, and stays in the set.

mod back_off;
mod damaged;
mod eligible;
mod former;
mod reach;
mod risk;
mod slow_return;

use plimsoll_proto::ids::{LeaderEpoch, PartitionEpoch, SpuId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use crate::cluster::{CacheLoss, ClusterState, Duty, Partition, Replica, SpuState, VolumeState};

pub use back_off::ReturnBackOff;
pub use damaged::{leave_damaged, leave_short};
pub use eligible::remember_eligible;
pub use former::{longest_log, remember_former, waits_for_former};
pub use reach::{Reach, UNREACHED};
pub use risk::{Candidates, at_risk, candidates, is_clean};
pub use slow_return::{LeaderMove, VolumeReports, next_leader_moves};

/// Returns the partition after the rules above. The caller raises the epochs with [`raise_epochs`], so that
/// all steps of one entry raise them only once.
pub fn settle(state: &ClusterState, rules: impl Into<Rules>, partition: &Partition) -> Partition {
    let rules = rules.into();
    let mut next = partition.clone();
    choose_leader(state, rules, &mut next);
    if next.leader_spu().is_some_and(|leader| state.spus().state(leader).is_live()) {
        dismiss_members(state, rules, &mut next);
    }
    remember_eligible(rules.min_in_sync, partition, &mut next);
    next
}

/// Settings of a topic that matter for elections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// Members that the in-sync set needs to commit.
    pub min_in_sync: u32,
    /// True if the replicas live in the physical reserve of their volumes. A full volume then takes their
    /// writes like any other.
    pub in_reserve: bool,
}

impl From<u32> for Rules {
    fn from(min_in_sync: u32) -> Self {
        Self { min_in_sync, in_reserve: false }
    }
}

impl From<&v1::TopicConfig> for Rules {
    fn from(config: &v1::TopicConfig) -> Self {
        Self { min_in_sync: config.min_in_sync, in_reserve: config.offsets_area_bytes > 0 }
    }
}

impl Rules {
    /// True if replicas of this topic can be written on the volume.
    pub fn takes_writes(self, state: &ClusterState, spu: SpuId, volume: VolumeId) -> bool {
        match state.spus().volume(spu, volume).map(|volume| &volume.state) {
            Some(VolumeState::Writable) => true,
            Some(VolumeState::WriteOffline { .. }) => self.in_reserve,
            Some(VolumeState::Stalled { .. } | VolumeState::Failed { .. }) | None => false,
        }
    }
}

/// Raises the epochs of `after` if it differs from `before`.
pub fn raise_epochs(before: &Partition, mut after: Partition) -> Partition {
    if after.leader != before.leader {
        after.leader_epoch = LeaderEpoch(before.leader_epoch.0.saturating_add(1));
    }
    if after != *before {
        after.partition_epoch = PartitionEpoch(before.partition_epoch.0.saturating_add(1));
    }
    debug_assert!(!after.in_sync.is_empty(), "an in-sync set is never empty");
    debug_assert!(after.leader_spu().is_none_or(|leader| after.in_sync.contains(&leader)));
    debug_assert!(after.eligible.is_disjoint(&after.in_sync), "members are not eligible besides");
    after
}

/// True if the replica may become leader: it is in sync, its page cache is intact, its volume is writable,
/// its node is live and has memory.
pub fn is_eligible(state: &ClusterState, partition: &Partition, replica: &Replica) -> bool {
    partition.in_sync.contains(&replica.spu) && is_fit(state, replica)
}

/// True if the replica can lead and has every committed record. It may then replace a leader that lacks some.
pub fn is_complete(state: &ClusterState, partition: &Partition, replica: &Replica) -> bool {
    let has_all = partition.in_sync.contains(&replica.spu) || partition.eligible.contains(&replica.spu);
    has_all && is_fit(state, replica)
}

fn is_fit(state: &ClusterState, replica: &Replica) -> bool {
    replica.cache_lost.is_none()
        && state.spus().is_writable(replica.spu, replica.volume)
        && state.spus().state(replica.spu).is_live()
        && !state.spus().lacks_memory(replica.spu)
}

fn choose_leader(state: &ClusterState, rules: Rules, partition: &mut Partition) {
    let current = partition.leader_spu();
    let standing = current.and_then(|spu| partition.replica(spu)).map(|r| standing(state, rules, r));
    let has_memory = |spu: &SpuId| !state.spus().lacks_memory(*spu);
    let elected = match standing {
        Some(Standing::Good) => current,
        Some(Standing::Leaving) => {
            candidate(state, rules, partition, |s| s < SpuState::Suspect).filter(has_memory).or(current)
        }
        Some(Standing::LacksMemory) => {
            candidate(state, rules, partition, SpuState::is_live).filter(has_memory).or(current)
        }
        Some(Standing::Full) => candidate(state, rules, partition, SpuState::is_live).or(current),
        Some(Standing::Away) => complete_candidate(state, rules, partition).or(current),
        Some(Standing::CacheLost) | None => complete_candidate(state, rules, partition)
            .or_else(|| member(state, partition, |_| true))
            .or_else(|| greatest_after_cache_loss(state, partition)),
    };
    if let Some(elected) = elected.filter(|elected| !partition.in_sync.contains(elected)) {
        // Members that lost their page cache may have fewer records than the new leader, so they leave the
        // set.
        let lost = |spu: &SpuId| partition.replica(*spu).is_none_or(|replica| replica.cache_lost.is_some());
        let whole = partition.in_sync.iter().copied().filter(|spu| !lost(spu)).chain([elected]).collect();
        partition.in_sync = whole;
        partition.eligible.remove(&elected);
    }
    partition.leader = elected.and_then(|spu| Some((spu, state.spus().incarnation(spu)?)));
}

enum Standing {
    Good,
    /// In order, but its node is about to stop.
    Leaving,
    /// Replicates and serves reads, but its node refuses new records.
    LacksMemory,
    /// Serves reads but takes no writes.
    Full,
    /// Does not even serve reads.
    Away,
    CacheLost,
}

fn standing(state: &ClusterState, rules: Rules, leader: &Replica) -> Standing {
    let node = state.spus().state(leader.spu);
    if leader.cache_lost.is_some() {
        return Standing::CacheLost;
    }
    if !node.is_live() {
        return Standing::Away;
    }
    match state.spus().volume(leader.spu, leader.volume).map(|volume| &volume.state) {
        None | Some(VolumeState::Failed { .. } | VolumeState::Stalled { .. }) => Standing::Away,
        Some(VolumeState::WriteOffline { .. }) if !rules.in_reserve => Standing::Full,
        Some(VolumeState::Writable | VolumeState::WriteOffline { .. })
            if state.spus().lacks_memory(leader.spu) =>
        {
            Standing::LacksMemory
        }
        Some(VolumeState::Writable | VolumeState::WriteOffline { .. }) if node == SpuState::Draining => {
            Standing::Leaving
        }
        Some(VolumeState::Writable | VolumeState::WriteOffline { .. }) => Standing::Good,
    }
}

/// Returns the best replica that has every committed record and serves reads. A replica on a volume that
/// takes writes comes before one that does not; between equals a member comes before an eligible replica.
fn complete_candidate(state: &ClusterState, rules: Rules, partition: &Partition) -> Option<SpuId> {
    let writable = |replica: &Replica| rules.takes_writes(state, replica.spu, replica.volume);
    let readable = |replica: &Replica| {
        let volume = state.spus().volume(replica.spu, replica.volume).map(|volume| &volume.state);
        matches!(volume, Some(VolumeState::Writable | VolumeState::WriteOffline { .. }))
    };
    member(state, partition, writable)
        .or_else(|| eligible_one(state, partition, writable))
        .or_else(|| member(state, partition, readable))
        .or_else(|| eligible_one(state, partition, readable))
}

fn member(state: &ClusterState, partition: &Partition, fit: impl Fn(&Replica) -> bool) -> Option<SpuId> {
    best(state, partition, |replica| partition.in_sync.contains(&replica.spu) && fit(replica))
}

fn eligible_one(
    state: &ClusterState,
    partition: &Partition,
    fit: impl Fn(&Replica) -> bool,
) -> Option<SpuId> {
    best(state, partition, |replica| partition.eligible.contains(&replica.spu) && fit(replica))
}

/// Returns the fitting replica on the best node. Its node must be live and its page cache intact. Between
/// equal nodes the earlier replica wins.
fn best(state: &ClusterState, partition: &Partition, fit: impl Fn(&Replica) -> bool) -> Option<SpuId> {
    partition
        .replicas
        .iter()
        .filter(|replica| replica.cache_lost.is_none() && state.spus().state(replica.spu).is_live())
        .filter(|replica| fit(replica))
        .min_by_key(|replica| rank(state, replica.spu))
        .map(|replica| replica.spu)
}

/// Rank of a node as a leader; lower is better.
fn rank(state: &ClusterState, spu: SpuId) -> u8 {
    match state.spus().state(spu) {
        SpuState::Offline => 6,
        _ if state.spus().lacks_memory(spu) => 5,
        SpuState::Online if state.spus().duty(spu) == Duty::Serving => 0,
        // A joining node may fail again soon, and its leaderships would have to move again.
        SpuState::Joining if state.spus().duty(spu) == Duty::Serving => 1,
        SpuState::Joining | SpuState::Online => 2,
        SpuState::Suspect => 3,
        SpuState::Draining => 4,
    }
}

fn candidate(
    state: &ClusterState,
    rules: Rules,
    partition: &Partition,
    fit: impl Fn(SpuState) -> bool,
) -> Option<SpuId> {
    let fit = |replica: &Replica| {
        rules.takes_writes(state, replica.spu, replica.volume) && fit(state.spus().state(replica.spu))
    };
    member(state, partition, fit)
}

/// Returns the replica with the longest log, if every complete replica and every former member has reported the loss
/// of its page cache. The winner is the only in-sync replica; the others join again when they have caught up with it.
fn greatest_after_cache_loss(state: &ClusterState, partition: &mut Partition) -> Option<SpuId> {
    let lost = |spu: &SpuId| partition.replica(*spu).and_then(|replica| replica.cache_lost);
    let mut awaited = partition.in_sync.iter().chain(&partition.eligible).chain(&partition.former);
    if !awaited.all(|spu| lost(spu).is_some()) {
        return None;
    }
    let greatest = partition.replicas.iter().filter_map(|replica| replica.cache_lost).max()?;
    // The node of an awaited log may be back without its disk.
    if greatest == CacheLoss::AWAITED {
        return None;
    }
    let winner = partition
        .replicas
        .iter()
        .find(|replica| replica.cache_lost == Some(greatest) && state.spus().state(replica.spu).is_live())?
        .spu;
    lead_alone(partition, winner);
    Some(winner)
}

/// Makes `winner` the only in-sync replica, even if it lacks committed records. The caller must then change
/// the leader, which raises the leader epoch to the `lossy_epoch` set here.
pub(crate) fn lead_alone(partition: &mut Partition, winner: SpuId) {
    for replica in &mut partition.replicas {
        replica.cache_lost.take_if(|log| replica.spu == winner || *log == CacheLoss::AWAITED);
    }
    partition.in_sync = [winner].into();
    partition.eligible.clear();
    partition.former.clear();
    partition.lossy_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
}

fn dismiss_members(state: &ClusterState, rules: Rules, partition: &mut Partition) {
    let minimum = saturate::<usize>(rules.min_in_sync);
    let leader = partition.leader_spu();
    let volume =
        |replica: &Replica| state.spus().volume(replica.spu, replica.volume).map(|volume| &volume.state);
    // Replicas that are out of service leave first, so that they do not count as remaining members below.
    for replica in partition.replicas.iter().filter(|replica| Some(replica.spu) != leader) {
        let broken = matches!(volume(replica), None | Some(VolumeState::Failed { .. }));
        if broken || !state.spus().state(replica.spu).is_live() || replica.cache_lost.is_some() {
            partition.in_sync.remove(&replica.spu);
        }
    }
    let mut followers: Vec<_> =
        partition.replicas.iter().rev().filter(|replica| Some(replica.spu) != leader).collect();
    // A member that a move is about to remove must not push out one that stays.
    if let Some(moving) = &partition.reassignment
        && !crate::cluster::ignores_moves_in_dismissals(state)
    {
        followers.sort_by_key(|replica| moving.to.iter().any(|(spu, _)| *spu == replica.spu));
    }
    for replica in followers {
        let slow = match volume(replica) {
            Some(VolumeState::WriteOffline { .. }) => !rules.in_reserve,
            Some(VolumeState::Stalled { .. }) => true,
            Some(VolumeState::Writable | VolumeState::Failed { .. }) | None => false,
        };
        if slow && partition.in_sync.contains(&replica.spu) && partition.in_sync.len() > minimum {
            partition.in_sync.remove(&replica.spu);
        }
    }
}

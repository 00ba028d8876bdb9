//! Checks which of its replicas a registering node still holds completely.
//!
//! The committed state says which replicas the node holds and which of them are complete. The registration is
//! compared with that and with the node's last report. If a replica is missing, or a directory is an older copy
//! of itself, the node has fewer records than it acknowledged. Such a replica is registered as one that lost
//! its page cache: it neither leads nor is in sync until it has caught up, provided that another replica is
//! complete. If none is and the others are all offline, the election waits for their logs.
//!
//! A node may be unable to open the log of a replica. Such a replica is registered in the same way, but with
//! the greatest log end. If all replicas have lost records, it is then elected, and the partition waits for
//! it: its node does not let it lead. When the node has opened the log, it registers again with the real log
//! end, and the replica with the most records is elected.

use std::collections::BTreeMap;

use plimsoll_proto::ids::{PartitionId, SpuId, TopicId, VolumeId};
use plimsoll_proto::v1;

use super::heard::Heard;
use super::holdings::last_known;
use super::losses::{self, Directory};
use crate::cluster::{CacheLoss, ClusterState, Partition, VolumeState};
use crate::placement::Sizes;

/// Replicas in a registration that may lack acknowledged records.
#[derive(Clone, Debug, PartialEq, Default)]
pub(crate) struct Doubts {
    /// The replicas in the form in which they are registered.
    pub(crate) replicas: Vec<v1::ReplicaReport>,
    /// The offset stores that it has damaged. Even one that is trusted, for want of a better one, needs the back-up.
    pub(crate) damaged_stores: Vec<v1::ReplicaReport>,
    /// Volumes whose directories are older copies of themselves.
    pub(crate) old_volumes: Vec<VolumeId>,
    /// True if one of these does not even know the last run of its node.
    pub(crate) missed_a_run: bool,
    /// True if some of these replicas are of topics that sync every record before its acknowledgement. The
    /// registration entry alone would take such replicas for complete.
    pub(crate) synced: bool,
    /// An event for each partition whose last complete replica is here, and has come back shorter.
    pub(crate) losses: Vec<v1::ClusterEvent>,
}

/// Compares a registration with the committed state and the last report of the node.
pub(crate) fn doubts(
    state: &ClusterState,
    request: &v1::RegisterRequest,
    heard: Option<&Heard>,
    sizes: &Sizes,
) -> Doubts {
    let spu = SpuId(request.spu_id);
    let is_repeated = state
        .spu(spu)
        .is_some_and(|spu| spu.state.is_live() && spu.start_nonce[..] == request.start_nonce[..]);
    if is_repeated {
        return Doubts::default();
    }
    let mut reported: BTreeMap<PartitionId, &v1::ReplicaReport> = BTreeMap::new();
    for report in &request.replicas {
        if let Ok(topic_id) = TopicId::from_slice(&report.topic_id) {
            let id = PartitionId { topic_id, index: report.partition };
            // A future replica, or a log that one has replaced, does not stand for the node.
            let assigned = state.partition(id).and_then(|partition| partition.replica(spu));
            if report.volume_id.is_empty()
                || assigned.is_none_or(|replica| replica.volume.0[..] == report.volume_id[..])
            {
                reported.insert(id, report);
            }
        }
    }
    let declared: BTreeMap<VolumeId, (Age, Directory<'_>)> = request
        .volumes
        .iter()
        .filter_map(|facts| Some((VolumeId::from_slice(&facts.volume_id).ok()?, facts)))
        .map(|(id, facts)| (id, age(state, spu, id, facts, heard, &reported)))
        .collect();
    let mut doubts = Doubts {
        old_volumes: declared
            .iter()
            .filter(|(_, (age, _))| *age != Age::Present)
            .map(|(id, _)| *id)
            .collect(),
        missed_a_run: declared.values().any(|(age, _)| *age == Age::FormerRun),
        ..Doubts::default()
    };
    for (id, topic, partition) in state.partitions() {
        let Some(replica) = partition.replica(spu) else { continue };
        let Some((age, directory)) = declared.get(&replica.volume) else { continue };
        let committed_end = sizes.committed_end(id, (spu, replica.volume));
        // Such a topic commits only synced records, so no power loss takes any of them.
        let synced_end = if topic.is_always_synced() { committed_end } else { 0 };
        let found = reported.get(&id).copied();
        if partition.is_complete(spu) && !partition.is_whole_without(spu) {
            let cause = losses::cause((topic, partition), found, committed_end, directory);
            doubts.losses.extend(cause.map(|cause| losses::event(id, spu, cause)));
        }
        let lacks_synced = found.is_some_and(|report| report.log_end < synced_end);
        if topic.config.offsets_area_bytes > 0 && is_damaged(found, *age, lacks_synced) {
            let (topic_id, partition) = (id.topic_id.to_bytes(), id.index);
            doubts.damaged_stores.push(v1::ReplicaReport {
                topic_id,
                partition,
                is_damaged: true,
                ..Default::default()
            });
        }
        let Some(report) = doubted(state, id, partition, spu, found, *age, lacks_synced) else {
            continue;
        };
        let lost_itself = reported.get(&id).is_some_and(|report| report.cache_lost);
        doubts.synced |= topic.is_always_synced() && !lost_itself && partition.is_complete(spu);
        doubts.replicas.push(report);
    }
    doubts
}

/// Returns the report with which a replica is registered, if it may lack records.
fn doubted(
    state: &ClusterState,
    id: PartitionId,
    partition: &Partition,
    spu: SpuId,
    found: Option<&v1::ReplicaReport>,
    age: Age,
    lacks_synced: bool,
) -> Option<v1::ReplicaReport> {
    let empty =
        v1::ReplicaReport { topic_id: id.topic_id.to_bytes(), partition: id.index, ..Default::default() };
    let report = found.unwrap_or(&empty);
    // The entry needs neither the volume nor the size, and a node may have a million replicas.
    let short =
        || v1::ReplicaReport { volume_id: Default::default(), bytes: 0, freeable_bytes: 0, ..report.clone() };
    let registered = |is_damaged| Some(v1::ReplicaReport { cache_lost: true, is_damaged, ..short() });
    if partition.replica(spu)?.cache_lost == Some(CacheLoss::AWAITED) {
        return registered(true);
    }
    // The partition need not wait for a replica that was not complete before.
    if (found.is_none() || report.is_unopened()) && !partition.is_complete(spu) {
        return None;
    }
    let has_less = has_less(found, age, lacks_synced);
    let is_damaged = is_damaged(found, age, lacks_synced);
    if partition.is_whole_without(spu) {
        return registered(is_damaged).filter(|_| has_less || report.cache_lost);
    }
    let mut intact = partition.intact_beside(spu).peekable();
    let all_are_away = intact.peek().is_some() && intact.all(|other| !state.spus().state(other).is_live());
    if is_damaged && partition.is_complete(spu) && all_are_away {
        return registered(true);
    }
    // If the others lost records, too, the one with the most leads. An empty replica must not lead then. Otherwise the
    // rest of this one is trusted: marked as damaged, it could make the other replicas truncate their logs.
    let others_lost = partition.replicas.iter().any(|other| other.spu != spu && other.cache_lost.is_some());
    registered(false).filter(|_| report.cache_lost || (found.is_none() && others_lost))
}

fn has_less(found: Option<&v1::ReplicaReport>, age: Age, lacks_synced: bool) -> bool {
    found.is_none_or(|report| report.lost_end) || age != Age::Present || lacks_synced
}

/// A lost page cache explains a shorter log, but neither a directory from another run nor the lack of synced records.
fn is_damaged(found: Option<&v1::ReplicaReport>, age: Age, lacks_synced: bool) -> bool {
    let is_explained =
        found.is_some_and(|report| report.cache_lost) && age != Age::FormerRun && !lacks_synced;
    has_less(found, age, lacks_synced) && !found.is_some_and(v1::ReplicaReport::is_unopened) && !is_explained
}

/// State of a directory, compared with what it had before.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Age {
    Present,
    /// Its logs hold fewer records than at the last report.
    Shorter,
    /// It does not know the last run of its node.
    FormerRun,
}

fn age<'a>(
    state: &ClusterState,
    spu: SpuId,
    id: VolumeId,
    facts: &'a v1::VolumeFacts,
    heard: Option<&Heard>,
    reported: &BTreeMap<PartitionId, &v1::ReplicaReport>,
) -> (Age, Directory<'a>) {
    let Some(before) = state.spu(spu) else {
        return (Age::Present, Directory { has: facts, had: None, missed_the_last_run: false });
    };
    let took_part = before
        .volumes
        .get(&id)
        .is_some_and(|volume| !matches!(&volume.state, VolumeState::Failed { cause } if cause == crate::cluster::NOT_DECLARED));
    // Before a node registers, it writes the nonce of the new run into each of its directories.
    let missed_the_last_run = took_part
        && !facts.known_nonces.is_empty()
        && !facts.known_nonces.iter().any(|nonce| nonce[..] == before.start_nonce[..]);
    let had = last_known(before, heard).into_iter().find(|had| had.volume_id == facts.volume_id);
    // A directory has fewer replicas after the deletion of a topic, but also if it was copied before the
    // creation of one. Only in the second case it lacks a replica.
    let lacks_one = || {
        let here = |partition: &Partition| partition.replica(spu).is_some_and(|replica| replica.volume == id);
        state.partitions().any(|(at, _, partition)| here(partition) && !reported.contains_key(&at))
    };
    let has_less = had.as_ref().is_some_and(|had| {
        let comparable = had.replicas == facts.replicas || (facts.replicas < had.replicas && lacks_one());
        comparable && facts.log_ends_total < had.log_ends_total
    });
    let age = match (missed_the_last_run, has_less) {
        (true, _) => Age::FormerRun,
        (false, true) => Age::Shorter,
        (false, false) => Age::Present,
    };
    (age, Directory { has: facts, had, missed_the_last_run })
}

#[cfg(test)]
#[path = "returning_tests.rs"]
mod tests;

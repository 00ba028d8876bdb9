//! Moves of partitions to other nodes: new replicas are added, and the old ones leave once the new ones are
//! in sync.
//!
//! ```text
//! replicas  1 2 3  --start--> 1 2 3 4 5  (4, 5 catch up, join the set)  --finish--> 1 4 5
//!                                        --cancel--> 1 2 3
//! ```
//! Adding replicas begins a new leader epoch. A leader uses what it knows of a follower within one epoch
//! only. So a report about a replica that the node held earlier and has deleted can't be taken for one about
//! its new replica.
//!
//! A node that stays may get another volume. It then fills a future replica there, which takes over with the entry that
//! would add it to the in-sync set (`docs/design/placement.md#moves-within-a-node`).

use std::collections::BTreeSet;

use plimsoll_proto::ids::{LeaderEpoch, PartitionEpoch, PartitionId, SpuId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::REPLICAS_MAX;
use super::apply::{Applying, Effect, expect, partition_id};
use super::expectation::Mismatch;
use super::node::{Duty, SpuState};
use super::partition::{MoveCause, Partition, Reassignment, Replica};
use super::state::ClusterState;
use crate::election;

impl Partition {
    /// The volume of the node's future replica, if it has one.
    pub fn future_volume(&self, spu: SpuId) -> Option<VolumeId> {
        let (_, volume) = self.reassignment.as_ref()?.to.iter().find(|(other, _)| *other == spu)?;
        (self.replica(spu)?.volume != *volume).then_some(*volume)
    }

    /// The places of all logs: the replicas, and the future ones.
    pub fn logs(&self) -> impl Iterator<Item = (SpuId, VolumeId)> {
        let logs = |replica: &Replica| {
            [Some(replica.volume), self.future_volume(replica.spu)].map(|it| Some((replica.spu, it?)))
        };
        self.replicas.iter().flat_map(logs).flatten()
    }

    /// True if the partition has a log on this volume.
    pub fn has_log_at(&self, place: (SpuId, VolumeId)) -> bool {
        self.logs().any(|log| log == place)
    }

    /// True if the running move has added the replica of this node.
    pub fn is_added(&self, spu: SpuId) -> bool {
        self.reassignment.as_ref().is_some_and(|moving| moving.from.iter().all(|(old, _)| *old != spu))
    }

    /// True if the running move still fills the log at this place, which is one of its targets.
    pub fn is_arriving(&self, (spu, _): (SpuId, VolumeId)) -> bool {
        self.future_volume(spu).is_some() || (self.is_added(spu) && !self.in_sync.contains(&spu))
    }

    /// The targets that the running move still fills.
    pub fn arriving(&self) -> impl Iterator<Item = (SpuId, VolumeId)> {
        self.reassignment
            .iter()
            .flat_map(|moving| &moving.to)
            .copied()
            .filter(|place| self.is_arriving(*place))
    }

    /// Lets the future replica of a node take the place of its present one. The old log is then deleted, so a cancelled move
    /// keeps the new one.
    pub(super) fn relocate(&mut self, spu: SpuId, volume: VolumeId) {
        self.replicas
            .iter_mut()
            .filter(|replica| replica.spu == spu)
            .for_each(|replica| replica.volume = volume);
        let from = self.reassignment.iter_mut().flat_map(|moving| &mut moving.from);
        from.filter(|(old, _)| *old == spu).for_each(|place| place.1 = volume);
    }
}

impl ClusterState {
    /// True if the old replicas may leave: the move [has enough replicas](Self::has_enough), or each replica that leaves is
    /// replaced by a fit one and that does not take the in-sync set below its minimum.
    pub fn may_finish(&self, min_in_sync: u32, partition: &Partition) -> bool {
        let Some(moving) = &partition.reassignment else { return false };
        let led = partition.leader_spu().is_some_and(|leader| self.spus().state(leader).is_live());
        let minimum = saturate::<usize>(min_in_sync).max(1);
        let staying = moving.to.iter().filter(|(spu, _)| partition.in_sync.contains(spu)).count();
        let mut added = moving.to.iter().filter(|(spu, _)| partition.is_added(*spu));
        let replaces_all = moving.to.len() >= moving.from.len()
            && staying >= partition.in_sync.len().min(minimum)
            && added.all(|place| self.is_fit(partition, *place));
        led && partition.arriving().next().is_none()
            && (self.has_enough(min_in_sync, partition) || replaces_all)
    }

    /// True if every replica that a move wants is in sync, and enough of them can be written.
    pub(super) fn has_enough(&self, min_in_sync: u32, partition: &Partition) -> bool {
        let mut wanted = partition.reassignment.iter().flat_map(|moving| &moving.to);
        let fit = wanted.clone().filter(|place| self.is_fit(partition, **place)).count();
        wanted.all(|(spu, _)| partition.in_sync.contains(spu)) && fit >= saturate::<usize>(min_in_sync).max(1)
    }

    fn is_fit(&self, partition: &Partition, (spu, volume): (SpuId, VolumeId)) -> bool {
        self.takes_part(spu, volume)
            && partition.replica(spu).is_some_and(|replica| replica.cache_lost.is_none())
    }

    /// True if the committed state allows new replicas on this volume. Free space is not considered here.
    pub fn may_hold_new(&self, spu: SpuId, volume: VolumeId) -> bool {
        matches!(self.spus().state(spu), SpuState::Online | SpuState::Suspect)
            && self.spus().duty(spu) == Duty::Serving
            && self.spus().is_writable(spu, volume)
            && !self.spus().has_own_drain(spu, volume)
    }
}

/// True if an entry could cancel the move of this partition.
pub fn may_call_off(state: &ClusterState, partition: &Partition) -> bool {
    called_off(state, partition).is_ok()
}

/// Returns the partition without the replicas that its move added.
///
/// # Errors
/// `NoMove` if the partition is not being moved; `LastCopy` if only added replicas are live and in sync.
pub(super) fn called_off(state: &ClusterState, partition: &Partition) -> Result<Partition, Mismatch> {
    let moving = partition.reassignment.as_ref().ok_or(Mismatch::NoMove)?;
    let mut next = with_replicas(partition, &moving.from);
    let lives = |spu: &SpuId| state.spus().state(*spu).is_live();
    let kept = next.in_sync.iter().any(lives) || !partition.in_sync.iter().any(lives);
    expect(kept && !next.in_sync.is_empty(), Mismatch::LastCopy)?;
    next.reassignment = None;
    Ok(next)
}

/// Returns the partition with exactly these replicas, in this order. The others leave the in-sync set, too.
fn with_replicas(partition: &Partition, places: &[(SpuId, VolumeId)]) -> Partition {
    let mut next = partition.clone();
    let kept = |(spu, volume): &(SpuId, VolumeId)| {
        partition.replica(*spu).cloned().unwrap_or(Replica { spu: *spu, volume: *volume, cache_lost: None })
    };
    next.replicas = places.iter().map(kept).collect();
    next.in_sync.retain(|spu| places.iter().any(|(kept, _)| kept == spu));
    next.eligible.retain(|spu| places.iter().any(|(kept, _)| kept == spu));
    next.former.retain(|spu| places.iter().any(|(kept, _)| kept == spu));
    next
}

impl Applying<'_> {
    pub(super) fn start_reassignment(&mut self, change: &v1::StartReassignment) -> Result<Effect, Mismatch> {
        let (id, partition) = self.at_epoch(&change.topic_id, change.partition, change.partition_epoch)?;
        let cause = MoveCause::from_wire(change.cause()).ok_or(Mismatch::Malformed)?;
        let running = partition.reassignment.as_ref();
        let keeps_nodes = |moving: &Reassignment| {
            moving.to.iter().map(|(spu, _)| spu.0).eq(change.to.iter().map(|it| it.spu_id))
        };
        let has_logs = change.to.iter().all(|it| partition.is_on(SpuId(it.spu_id)));
        // An operator may choose other volumes. The planner may choose other replicas to leave.
        let may_change = |moving: &Reassignment| match cause {
            MoveCause::Asked => keeps_nodes(moving),
            _ => cause == moving.cause && has_logs,
        };
        expect(running.is_none_or(may_change), Mismatch::MoveUnderWay)?;
        let to = self.checked_places(id, partition, &change.to)?;
        let from = running.map_or_else(|| partition.places(), |moving| moving.from.clone());
        expect(running.is_none_or(|moving| moving.to != to), Mismatch::MoveUnderWay)?;
        expect(running.is_some() || from != to, Mismatch::Unchanged)?;
        let has_new_log = to.iter().any(|place| !partition.has_log_at(*place));
        let mut next = partition.clone();
        let added: Vec<_> = to.iter().filter(|(spu, _)| !partition.is_on(*spu)).copied().collect();
        next.replicas.extend(added.iter().map(|(spu, volume)| Replica {
            spu: *spu,
            volume: *volume,
            cache_lost: None,
        }));
        next.reassignment = Some(Reassignment { to, from, cause, since_index: self.index });
        let mut next = election::raise_epochs(partition, self.state.settled(id, &next));
        if has_new_log {
            next.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
        }
        self.store_move(id, next, "reassignment_started", cause.name());
        self.prepare_minimum(id.topic_id, saturate::<u32>(change.to.len()));
        Ok(Effect::Done)
    }

    pub(super) fn finish_reassignment(
        &mut self,
        change: &v1::FinishReassignment,
    ) -> Result<Effect, Mismatch> {
        let (id, partition) = self.at_epoch(&change.topic_id, change.partition, change.partition_epoch)?;
        let moving = partition.reassignment.clone().ok_or(Mismatch::NoMove)?;
        let minimum = self.state.topic(id.topic_id).map_or(1, |topic| topic.config.min_in_sync);
        expect(self.state.may_finish(minimum, partition), Mismatch::NotInSyncYet)?;
        let mut next = with_replicas(partition, &moving.to);
        next.reassignment = None;
        next.is_placed_by_hand |= moving.cause == MoveCause::Asked;
        let next = election::raise_epochs(partition, self.state.settled(id, &next));
        self.store_move(id, next, "reassignment_finished", moving.cause.name());
        self.follow_partitions(id.topic_id);
        Ok(Effect::Done)
    }

    pub(super) fn cancel_reassignment(
        &mut self,
        change: &v1::CancelReassignment,
    ) -> Result<Effect, Mismatch> {
        let (id, partition) = self.at_epoch(&change.topic_id, change.partition, change.partition_epoch)?;
        let next = called_off(self.state, partition)?;
        let next = election::raise_epochs(partition, self.state.settled(id, &next));
        self.store_move(id, next, "reassignment_cancelled", &change.reason);
        Ok(Effect::Done)
    }

    fn at_epoch(
        &self,
        topic_id: &[u8],
        index: u32,
        epoch: u32,
    ) -> Result<(PartitionId, &Partition), Mismatch> {
        let id = partition_id(topic_id, index)?;
        let partition = self.state.partition(id).ok_or(Mismatch::UnknownPartition)?;
        expect(partition.partition_epoch == PartitionEpoch(epoch), Mismatch::StalePartitionEpoch)?;
        Ok((id, partition))
    }

    /// Checks the wanted replicas. Each new log needs a node and a volume that may hold new replicas.
    fn checked_places(
        &self,
        id: PartitionId,
        partition: &Partition,
        to: &[v1::ReplicaAssignment],
    ) -> Result<Vec<(SpuId, VolumeId)>, Mismatch> {
        let minimum = self.state.topic(id.topic_id).map_or(1, |topic| self.state.fewest_replicas(topic));
        let count = saturate::<u32>(to.len());
        expect((minimum..=REPLICAS_MAX).contains(&count), Mismatch::Malformed)?;
        let mut seen = BTreeSet::new();
        let mut places = Vec::new();
        for assignment in to {
            let spu = SpuId(assignment.spu_id);
            let volume = VolumeId::from_slice(&assignment.volume_id).map_err(|_| Mismatch::Malformed)?;
            expect(seen.insert(spu), Mismatch::Malformed)?;
            // The id of a future replica must not be that of a node.
            let may_relocate = self.state.spu(spu.twin()).is_none();
            let fit = partition.has_log_at((spu, volume))
                || (self.state.may_hold_new(spu, volume) && (!partition.is_on(spu) || may_relocate));
            expect(fit, Mismatch::PlacementChanged)?;
            places.push((spu, volume));
        }
        Ok(places)
    }

    /// Stores the partition. Adds an event for the move, then the events for its leader and in-sync set.
    pub(super) fn store_move(&mut self, id: PartitionId, after: Partition, kind: &str, reason: &str) {
        let listed = |partition: Option<&Partition>| {
            let ids = partition.map(|p| p.replicas.iter().map(|r| r.spu.to_string()).collect::<Vec<_>>());
            ids.unwrap_or_default().join(",")
        };
        self.event(v1::ClusterEvent {
            kind: kind.to_owned(),
            topic_id: id.topic_id.to_bytes(),
            partition: id.index,
            from: listed(self.state.partition(id)),
            to: listed(Some(&after)),
            reason: reason.to_owned(),
            ..Default::default()
        });
        self.store_partition(id, after, reason);
    }
}

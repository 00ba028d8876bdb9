//! Applying one committed entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use plimsoll_proto::ids::{ClusterId, Incarnation, PartitionEpoch, PartitionId, SpuId, TopicId};
use plimsoll_proto::image::DELETED_TOPICS_MAX;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, entry::Change};

use super::controllers::Controllers;
use super::expectation::Mismatch;
use super::feature_level::{RULES_VERSION, level_of};
use super::node::{Spu, SpuState, VolumeState};
use super::partition::{Partition, Topic};
use super::producer_ids::ProducerIdBlock;
use super::state::ClusterState;
use crate::election;

/// Result of applying an entry.
#[derive(Clone, PartialEq, Debug)]
pub struct Applied {
    /// Effect of the entry, or the reason why it had none.
    pub outcome: Outcome,
    /// Events for people and alerts.
    pub events: Vec<v1::ClusterEvent>,
    /// Records of the state that must be written again.
    pub touched: Touched,
}

/// Tells if an entry changed the state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The entry was applied.
    Changed(Effect),
    /// An expectation of the entry did not hold, so it changed nothing. Such no-ops are counted.
    NoOp(Mismatch),
}

/// Result that the proposer of an entry waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The change was made; there is nothing else to report.
    Done,
    /// A node registered.
    Registered {
        /// Incarnation of the run that registered.
        incarnation: Incarnation,
        /// False if this run had registered before.
        new: bool,
    },
    /// Producer ids were allocated; no other producer has them.
    ProducerIds(ProducerIdBlock),
    /// A node handed its leaderships over.
    HandedOver {
        /// Leaderships that another node took.
        moved: u32,
        /// Leaderships that no other node could take.
        kept: u32,
    },
}

/// Records of the state that an entry changed. The record of the counters changes with every entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Touched {
    /// Nodes.
    pub spus: BTreeSet<SpuId>,
    /// Topics, deleted ones included.
    pub topics: BTreeSet<TopicId>,
    /// True if quotas changed.
    pub quotas: bool,
    /// True if defaults for topics or settings of groups changed.
    pub settings: bool,
    /// True if the progress of a mirror changed.
    pub mirrors: bool,
    /// Events added, as (index, ordinal).
    pub events_added: BTreeSet<(u64, u32)>,
    /// Old events that were dropped to make room.
    pub events_dropped: BTreeSet<(u64, u32)>,
    /// Indexes of the entries whose topic deletions were added to the list of deleted topics or dropped from
    /// it.
    pub deletions: BTreeSet<u64>,
    /// True if users or permissions changed.
    pub access: bool,
}

impl Touched {
    /// Adds the records that a later entry changed.
    pub fn merge(&mut self, later: Self) {
        self.spus.extend(later.spus);
        self.topics.extend(later.topics);
        self.quotas |= later.quotas;
        self.settings |= later.settings;
        self.mirrors |= later.mirrors;
        self.events_added.extend(later.events_added);
        self.events_dropped.extend(later.events_dropped);
        self.deletions.extend(later.deletions);
        self.access |= later.access;
    }
}

impl ClusterState {
    /// Applies the committed entry at `index`. Deterministic; never panics, not even for a malformed entry.
    pub fn apply(&mut self, index: u64, entry: &v1::Entry) -> Applied {
        let mut change = Applying {
            state: self,
            index,
            time_ms: entry.time_ms,
            events: Vec::new(),
            touched: Touched::default(),
        };
        let outcome = match change.entry(entry) {
            Ok(effect) => Outcome::Changed(effect),
            Err(mismatch) => Outcome::NoOp(mismatch),
        };
        if let (Some(origin), Outcome::Changed(_)) = (&entry.origin, &outcome) {
            change.name_origin(origin);
        }
        let Applying { events, mut touched, .. } = change;
        if matches!(outcome, Outcome::NoOp(_)) {
            self.no_ops = self.no_ops.saturating_add(1);
        }
        // These notes come every few seconds under load. A new version would wake every client.
        if !matches!(entry.change, Some(Change::NoteHoldings(_))) {
            self.version = self.version.max(index);
        }
        self.remember(&events, &mut touched);
        Applied { outcome, events, touched }
    }

    fn remember(&mut self, events: &[v1::ClusterEvent], touched: &mut Touched) {
        for event in events {
            touched.events_added.insert((event.index, event.ordinal));
            let count = self.event_counts.entry(event.kind.clone()).or_default();
            *count = count.saturating_add(1);
            self.events.push(event.clone());
        }
        touched.events_dropped.extend(self.events.drop_excess());
    }
}

/// One entry while it is applied. Every method checks all expectations before it changes anything.
pub(super) struct Applying<'a> {
    pub(super) state: &'a mut ClusterState,
    pub(super) index: u64,
    pub(super) time_ms: u64,
    pub(super) events: Vec<v1::ClusterEvent>,
    pub(super) touched: Touched,
}

impl Applying<'_> {
    fn entry(&mut self, entry: &v1::Entry) -> Result<Effect, Mismatch> {
        expect(self.index > self.state.version, Mismatch::AlreadyApplied)?;
        expect((1..=RULES_VERSION).contains(&entry.rules), Mismatch::UnknownRules)?;
        let change = entry.change.as_ref().ok_or(Mismatch::Malformed)?;
        if let Change::Bootstrap(bootstrap) = change {
            return self.bootstrap(bootstrap, entry.rules);
        }
        expect(self.state.cluster_id.is_some(), Mismatch::NotBootstrapped)?;
        if self.state.awaits_migration() {
            super::migration::replay(self, change)
        } else {
            self.change(change)
        }
    }

    pub(super) fn change(&mut self, change: &Change) -> Result<Effect, Mismatch> {
        match change {
            Change::Bootstrap(_) => Err(Mismatch::AlreadyBootstrapped),
            Change::Restore(change) => self.restore(change),
            Change::RegisterSpu(change) => self.register(change),
            Change::SetSpuState(change) => self.set_spu_state(change),
            Change::SetVolumeState(change) => self.set_volume_state(change),
            Change::CreateTopic(change) => self.create_topic(change),
            Change::DeleteTopic(change) => self.delete_topic(change),
            Change::SetInSync(change) => self.set_in_sync(change),
            Change::MoveLeader(change) => self.move_leader(change),
            Change::ForceLeader(change) => self.force_leader(change),
            Change::AllocateProducerIds(change) => super::producer_ids::allocate(self, change),
            Change::HandOver(change) => self.hand_over(change),
            Change::AlterTopic(change) => self.alter_topic(change),
            Change::AddPartitions(change) => self.add_partitions(change),
            Change::AddReplicas(change) => self.add_replicas(change),
            Change::SetSpuDuty(change) => self.set_spu_duty(change),
            Change::SetSpuMemory(change) => super::memory::apply(self, change),
            Change::SetVolumeDrain(change) => super::volume_drain::apply(self, change),
            Change::RemoveVolume(change) => super::volume_removal::apply(self, change),
            Change::StartReassignment(change) => self.start_reassignment(change),
            Change::FinishReassignment(change) => self.finish_reassignment(change),
            Change::CancelReassignment(change) => self.cancel_reassignment(change),
            Change::SetControllers(change) => self.set_controllers(change),
            Change::NoteRunaway(change) => super::runaways::apply(self, change),
            Change::NoteShortened(change) => super::shortened::apply(self, change),
            Change::PauseMoves(change) => super::steering::pause(self, *change),
            Change::ReleasePartition(change) => super::steering::release(self, change),
            Change::NoteLoan(change) => self.note_loan(change),
            Change::NoteHoldings(change) => self.note_holdings(change),
            Change::RemoveSpu(change) => self.remove_spu(change),
            Change::SetMaintenance(change) => self.set_maintenance(change),
            Change::ChangeQuotas(change) => self.change_quotas(change),
            Change::ChangeSettings(change) => self.change_settings(change),
            Change::NoteNotified(change) => self.note_notified(change),
            Change::SetAccess(change) => self.set_access(change),
            Change::PatchAccess(change) => self.patch_access(change),
            Change::NoteActions(change) => {
                change.events.iter().for_each(|event| self.event(event.clone()));
                Ok(Effect::Done)
            }
            Change::RaiseFeatureLevel(change) => self.raise_feature_level(change),
            Change::ChangeMirrors(change) => super::mirrors::apply(self, change),
            Change::IsMirrorBehind(is_behind) => super::mirrors::set_behind(self, *is_behind),
            Change::ChangeRemote(change) => super::remote::apply(self, change),
            Change::ChangeBackup(change) => super::backup::apply(self, change),
        }
    }

    fn bootstrap(&mut self, change: &v1::BootstrapCluster, rules: u32) -> Result<Effect, Mismatch> {
        let id = ClusterId::from_slice(&change.cluster_id).map_err(|_| Mismatch::Malformed)?;
        expect(self.state.cluster_id.is_none(), Mismatch::AlreadyBootstrapped)?;
        self.state.controllers = Controllers::from_wire(&change.controllers).ok_or(Mismatch::Malformed)?;
        self.state.cluster_id = Some(id);
        self.state.feature_level = level_of(rules);
        Ok(Effect::Done)
    }

    fn set_spu_state(&mut self, change: &v1::SetSpuState) -> Result<Effect, Mismatch> {
        let spu_id = SpuId(change.spu_id);
        let expected = SpuState::from_wire(change.expected()).ok_or(Mismatch::Malformed)?;
        let wanted = SpuState::from_wire(change.wanted()).ok_or(Mismatch::Malformed)?;
        let spu = self.spu(spu_id, change.incarnation)?;
        expect(spu.state == expected, Mismatch::OtherState)?;
        expect(expected != wanted, Mismatch::Unchanged)?;
        expect(expected.is_live() && wanted != SpuState::Joining, Mismatch::ForbiddenTransition)?;
        self.enter_spu_state(spu_id, wanted, &change.reason);
        self.settle_where(|partition| partition.is_on(spu_id), &change.reason);
        Ok(Effect::Done)
    }

    pub(super) fn enter_spu_state(&mut self, spu_id: SpuId, wanted: SpuState, reason: &str) {
        let Some(spu) = self.state.spus.for_change().get_mut(&spu_id) else { return };
        let from = spu.state;
        let spu = Arc::make_mut(spu);
        (spu.state, spu.since_index, spu.since_ms) = (wanted, self.index, self.time_ms);
        self.touched.spus.insert(spu_id);
        self.event(v1::ClusterEvent {
            kind: "spu_state".to_owned(),
            spu_id: spu_id.0,
            from: from.to_string(),
            to: wanted.to_string(),
            reason: reason.to_owned(),
            ..Default::default()
        });
    }

    fn set_in_sync(&mut self, change: &v1::SetInSync) -> Result<Effect, Mismatch> {
        let (id, next) = self.state.with_in_sync(change)?;
        let before = self.state.partition(id).map(Partition::places).unwrap_or_default();
        for (spu, volume) in next.places().into_iter().filter(|place| !before.contains(place)) {
            let (kind, topic_id) = ("replica_relocated".to_owned(), id.topic_id.to_bytes());
            let to =
                self.state.spus().volume(spu, volume).map(|volume| volume.path.clone()).unwrap_or_default();
            let (spu_id, volume_id, partition) = (spu.0, volume.to_bytes(), id.index);
            self.event(v1::ClusterEvent {
                kind,
                topic_id,
                partition,
                spu_id,
                volume_id,
                to,
                ..Default::default()
            });
        }
        self.store_partition(id, next, &change.reason);
        Ok(Effect::Done)
    }

    fn move_leader(&mut self, change: &v1::MoveLeader) -> Result<Effect, Mismatch> {
        let id = partition_id(&change.topic_id, change.partition)?;
        let partition = self.state.partition(id).ok_or(Mismatch::UnknownPartition)?;
        expect(
            partition.partition_epoch == PartitionEpoch(change.partition_epoch),
            Mismatch::StalePartitionEpoch,
        )?;
        let to = SpuId(change.leader);
        let incarnation = self.state.spus().incarnation(to).ok_or(Mismatch::UnknownSpu)?;
        expect(incarnation == Incarnation(change.leader_incarnation), Mismatch::StaleIncarnation)?;
        let replica = partition.replica(to).ok_or(Mismatch::IneligibleLeader)?;
        let may_lead = if change.former_leaves { election::is_complete } else { election::is_eligible };
        expect(may_lead(self.state, partition, replica), Mismatch::IneligibleLeader)?;
        expect(partition.leader_spu() != Some(to), Mismatch::Unchanged)?;
        let mut next = partition.clone();
        if let Some(former) = partition.leader_spu().filter(|_| change.former_leaves) {
            next.in_sync.remove(&former);
            next.in_sync.insert(to);
            next.eligible.remove(&to);
        }
        next.leader = Some((to, incarnation));
        let next = election::raise_epochs(partition, self.state.settled(id, &next));
        expect(next.leader_spu() == Some(to), Mismatch::IneligibleLeader)?;
        self.store_partition(id, next, &change.reason);
        Ok(Effect::Done)
    }

    fn hand_over(&mut self, change: &v1::HandOverLeaders) -> Result<Effect, Mismatch> {
        let spu_id = SpuId(change.spu_id);
        let spu = self.spu(spu_id, change.incarnation)?;
        expect(spu.state.is_live(), Mismatch::ForbiddenTransition)?;
        let led = |state: &ClusterState| {
            let mine = state.partitions().filter(|(_, _, p)| p.leader_spu() == Some(spu_id)).count();
            saturate::<u32>(mine)
        };
        let before = led(self.state);
        if spu.state != SpuState::Draining {
            self.enter_spu_state(spu_id, SpuState::Draining, "stopping");
        }
        self.settle_where(|partition| partition.is_on(spu_id), "handed over");
        let kept = led(self.state);
        Ok(Effect::HandedOver { moved: before.saturating_sub(kept), kept })
    }

    /// Returns the registered node if `incarnation` is its current run.
    pub(super) fn spu(&self, id: SpuId, incarnation: u64) -> Result<&Spu, Mismatch> {
        let spu = self.state.spu(id).ok_or(Mismatch::UnknownSpu)?;
        expect(spu.incarnation == Incarnation(incarnation), Mismatch::StaleIncarnation)?;
        Ok(spu)
    }

    /// Settles every partition that `concerned` selects: brings it to the normal form that
    /// [`election::settle`] defines.
    pub(super) fn settle_where(&mut self, concerned: impl Fn(&Partition) -> bool, reason: &str) {
        let changed: Vec<_> = self
            .state
            .partitions()
            .filter(|(_, _, partition)| concerned(partition))
            .map(|(id, topic, p)| (id, p, election::settle(self.state, &topic.config, p)))
            .filter(|(_, before, after)| *before != after)
            .map(|(id, before, after)| (id, election::raise_epochs(before, after)))
            .collect();
        for (id, after) in changed {
            self.store_partition(id, after, reason);
        }
    }

    /// Stores the partition and adds events for changes of its leader and in-sync set.
    pub(super) fn store_partition(&mut self, id: PartitionId, mut after: Partition, reason: &str) {
        let Some(topic) = self.state.topics.get_mut(&id.topic_id) else { return };
        let keeps_former = !topic.is_always_synced();
        let Some(slot) =
            usize::try_from(id.index).ok().and_then(|i| Arc::make_mut(topic).partitions.get_mut(i))
        else {
            return;
        };
        if keeps_former {
            election::remember_former(slot, &mut after);
        }
        let before = std::mem::replace(slot, after.clone());
        self.touched.topics.insert(id.topic_id);
        let event = |kind: &str, from: String, to: String| v1::ClusterEvent {
            kind: kind.to_owned(),
            topic_id: id.topic_id.to_bytes(),
            partition: id.index,
            spu_id: after.leader.map_or(0, |(spu, _)| spu.0),
            from,
            to,
            reason: reason.to_owned(),
            ..Default::default()
        };
        if before.leader_spu() != after.leader_spu() {
            self.event(event("leader_changed", leader_name(&before), leader_name(&after)));
        }
        if before.in_sync != after.in_sync {
            self.event(event("in_sync_changed", set_name(&before), set_name(&after)));
        }
        if before.lossy_epoch != after.lossy_epoch {
            super::backup::doubt_groups(self, id);
        }
        // A single replica has got this event before its registration, from `decisions::losses`.
        if before.lossy_epoch != after.lossy_epoch && after.replicas.len() > 1 {
            self.event(event("unclean_election", leader_name(&before), leader_name(&after)));
        }
    }

    pub(super) fn event(&mut self, event: v1::ClusterEvent) {
        let ordinal = saturate::<u32>(self.events.len());
        self.events.push(v1::ClusterEvent { index: self.index, ordinal, time_ms: self.time_ms, ..event });
    }

    fn name_origin(&mut self, origin: &v1::ClusterEvent) {
        for event in &mut self.events {
            (event.user, event.address) = (origin.user.clone(), origin.address.clone());
        }
        if !origin.kind.is_empty() {
            self.event(origin.clone());
        }
    }

    /// Remembers the deleted topic, so that a node that hears of it late still deletes its replicas.
    pub(super) fn remember_deleted(&mut self, id: TopicId) {
        self.state.deleted.push_back((self.index, id));
        self.touched.deletions.insert(self.index);
        while self.state.deleted.len() > DELETED_TOPICS_MAX {
            let made_room = self.state.deleted.pop_front();
            self.touched.deletions.extend(made_room.map(|(index, _)| index));
        }
    }

    pub(super) fn store_topic(&mut self, id: TopicId, topic: Topic) {
        self.state.names.insert(topic.name.clone(), id);
        self.state.topics.insert(id, Arc::new(topic));
        self.touched.topics.insert(id);
    }

    pub(super) fn set_volume(&mut self, spu: SpuId, volume: plimsoll_proto::ids::VolumeId, to: VolumeState) {
        let Some(spu_record) = self.state.spus.for_change().get_mut(&spu) else { return };
        if let Some(record) = Arc::make_mut(spu_record).volumes.get_mut(&volume) {
            record.state = to;
            (record.since_index, record.since_ms) = (self.index, self.time_ms);
        }
        self.touched.spus.insert(spu);
    }
}

pub(super) fn expect(holds: bool, otherwise: Mismatch) -> Result<(), Mismatch> {
    if holds { Ok(()) } else { Err(otherwise) }
}

pub(super) fn partition_id(topic_id: &[u8], index: u32) -> Result<PartitionId, Mismatch> {
    let topic_id = TopicId::from_slice(topic_id).map_err(|_| Mismatch::Malformed)?;
    Ok(PartitionId { topic_id, index })
}

fn leader_name(partition: &Partition) -> String {
    partition.leader_spu().map_or_else(|| "none".to_owned(), |spu| spu.to_string())
}

fn set_name(partition: &Partition) -> String {
    partition.in_sync.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

//! The Kafka clients in a group of the new protocol (KIP-848). Pure.
//!
//! A [`Group`] keeps their sessions and decides who shall read what, as it does for members of the SDK. This module adds
//! Kafka's epochs, static members and patterns, and takes each member to its target in steps:
//!
//! ```text
//!   target changes -> the member is told to give up partitions -> it reports that -> it gets the epoch of the group,
//!                     and keeps its epoch meanwhile                                  and the partitions that are free
//! ```

mod classic_members;
mod member;
mod pattern;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::access::Resource;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::Operation;

use member::Member;
pub use member::{ConsumerBeat, ConsumerTold};
use pattern::Matches;
pub use pattern::compile;

use super::assign::Assignor;
use super::classic::Refusal;
use super::coordinator::MEMBERS_MAX;
use super::description::{ConsumerGroup, ConsumerGroupMember};
use super::group::Group;
use super::kafka_groups::KafkaMember;
use super::membership::Owned;

/// Epochs begin here, far above the generations of classic groups. So a coordinator that does not know a member can tell
/// its protocol from its commit.
pub(super) const FIRST_EPOCH: i32 = 1 << 20;

/// State of the Kafka clients in one group; see the module.
#[derive(Debug)]
pub(super) struct Consumers {
    /// Rises with each new target.
    epoch: i32,
    /// Epoch of the [`Group`] whose target `epoch` stands for. `None` until a new coordinator has computed one.
    followed: Option<u64>,
    members: BTreeMap<String, Member>,
    /// Members that must give up partitions or join again, and the time at which they are removed otherwise.
    due: BTreeMap<String, Duration>,
    matches: Matches,
    has_changed: bool,
}

impl Consumers {
    pub(super) fn new() -> Self {
        Self {
            epoch: FIRST_EPOCH,
            followed: None,
            members: BTreeMap::new(),
            due: BTreeMap::new(),
            matches: Matches::default(),
            has_changed: false,
        }
    }

    /// Number of Kafka clients. The other members of the [`Group`] use the SDK.
    pub(super) fn count(&self) -> usize {
        self.members.len()
    }

    /// True if the stored form has changed since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Lets a member of the new protocol join, stay or leave.
    ///
    /// # Errors
    /// [`Refusal`].
    pub(super) fn heartbeat(
        &mut self,
        group: &mut Group,
        beat: &ConsumerBeat,
        now: Duration,
        image: &MetadataImage,
    ) -> Result<ConsumerTold, Refusal> {
        let id = beat.member_id.as_str();
        if beat.epoch < 0 {
            self.stop(group, beat)?;
            self.retarget(group, now, image);
            return Ok(ConsumerTold { epoch: beat.epoch, assigned: BTreeSet::new() });
        }
        let before = self.members.get(id).cloned();
        self.identify(group, beat)?;
        let member = self.members.entry(id.to_owned()).or_default();
        if beat.epoch == 0 {
            member.begin_anew();
        }
        member.update(beat);
        let may_read = |name: &&String| beat.scope.allows(Operation::Consume, Resource::Topic(name));
        let matched = self.matches.of(&member.pattern, image).iter().filter(may_read);
        let topics: BTreeSet<String> = matched.chain(&member.names).cloned().collect();
        self.has_changed |=
            group.admit(id, &beat.client, member.instance_id.clone(), topics, beat.session, now);
        if beat.pattern.is_some() {
            self.matches.retain(|pattern| self.members.values().any(|member| member.pattern == pattern));
        }
        let is_routine = beat.epoch > 0 && self.followed.is_some() && self.members.get(id) == before.as_ref();
        if is_routine && group.has_target_for(id, image) {
            self.follow_target(group);
        } else {
            self.retarget(group, now, image);
        }
        let nothing = BTreeSet::new();
        let owned = if beat.epoch == 0 { Some(&nothing) } else { beat.owned.as_ref() };
        let told = self.reconcile(group, id, beat.epoch, owned, now)?;
        self.has_changed |= self.members.get(id) != before.as_ref();
        Ok(told)
    }

    /// Checks that the sender of a heartbeat is a member, or may become one.
    fn identify(&mut self, group: &mut Group, beat: &ConsumerBeat) -> Result<(), Refusal> {
        let (id, instance) = (beat.member_id.as_str(), beat.instance_id.as_deref());
        if beat.epoch == 0 {
            let is_running = |former: &Member| former.epoch != ConsumerBeat::RESTARTS && !former.is_classic();
            if self.rival(id, instance).is_some_and(|(_, former)| is_running(former)) {
                return Err(Refusal::UnreleasedInstance);
            }
            return self.make_place(group, id, instance);
        }
        match self.member(id, instance) {
            Ok(member) if member.is_classic() => Err(Refusal::UnknownMember),
            Ok(member) if member.is_current(beat) => Ok(()),
            Ok(_) => Err(Refusal::FencedEpoch),
            Err(Refusal::UnknownMember) if group.wait_until.is_some() => {
                // Clients send all fields again after they have looked for their coordinator.
                let has_topics = beat.topics.is_some() || beat.pattern.is_some();
                let owned = beat.owned.as_ref().filter(|_| has_topics).ok_or(Refusal::Elsewhere)?;
                self.make_place(group, id, instance)?;
                self.adopt(group, id, beat.epoch, owned)
            }
            Err(refusal) => Err(refusal),
        }
    }

    fn member(&self, id: &str, instance: Option<&str>) -> Result<&Member, Refusal> {
        if self.rival(id, instance).is_some() {
            return Err(Refusal::Fenced);
        }
        self.members.get(id).ok_or(Refusal::UnknownMember)
    }

    /// Another member with this instance id.
    fn rival(&self, id: &str, instance: Option<&str>) -> Option<(&String, &Member)> {
        let instance = instance?;
        self.members
            .iter()
            .find(|(other, member)| *other != id && member.instance_id.as_deref() == Some(instance))
    }

    /// Prepares a join. A static member takes the place and the partitions of its former run.
    fn make_place(&mut self, group: &mut Group, id: &str, instance: Option<&str>) -> Result<(), Refusal> {
        let is_known = self.members.contains_key(id);
        if !is_known && group.members.contains_key(id) {
            return Err(Refusal::FencedEpoch);
        }
        match self.rival(id, instance).map(|(former, _)| former.clone()) {
            Some(former) => {
                self.remove(group, id);
                self.due.remove(&former);
                let member = self.members.remove(&former).unwrap_or_default();
                self.members.insert(id.to_owned(), member);
                group.rename(&former, id);
                Ok(())
            }
            None if !is_known && group.members.len() >= MEMBERS_MAX => Err(Refusal::Full),
            None => Ok(()),
        }
    }

    /// Takes in a member of a former coordinator that the log does not list. If two members claim a partition, the one with
    /// the earlier epoch has lost it.
    fn adopt(
        &mut self,
        group: &mut Group,
        id: &str,
        epoch: i32,
        owned: &BTreeSet<PartitionId>,
    ) -> Result<(), Refusal> {
        let mut fenced = BTreeSet::new();
        for (partition, holder) in owned.iter().filter_map(|one| Some((one, group.holder(one)?))) {
            let since = self.members.get(holder).and_then(|holder| holder.since(partition));
            if since.is_none_or(|since| since >= epoch) {
                return Err(Refusal::FencedEpoch);
            }
            fenced.insert(holder.to_owned());
        }
        fenced.iter().for_each(|id| self.remove(group, id));
        let assigned = owned.iter().map(|partition| (*partition, epoch)).collect();
        self.members.insert(id.to_owned(), Member { epoch, assigned, ..Member::default() });
        self.epoch = self.epoch.max(epoch);
        group.hold(id, owned);
        Ok(())
    }

    fn stop(&mut self, group: &mut Group, beat: &ConsumerBeat) -> Result<(), Refusal> {
        let id = beat.member_id.as_str();
        self.member(id, beat.instance_id.as_deref())?;
        match self.members.get_mut(id) {
            Some(member) if beat.epoch == ConsumerBeat::RESTARTS && member.instance_id.is_some() => {
                (member.epoch, member.previous_epoch) = (beat.epoch, beat.epoch);
                member.revoking.clear();
                group.release(id, &member.held());
                self.due.remove(id);
                self.has_changed = true;
            }
            Some(_) | None => self.remove(group, id),
        }
        Ok(())
    }

    /// Removes a member of either protocol, named by its id or its instance id.
    ///
    /// # Errors
    /// [`Refusal`] if there is no such member.
    pub(super) fn leave(
        &mut self,
        group: &mut Group,
        member: &KafkaMember,
        now: Duration,
        image: &MetadataImage,
    ) -> Result<(), Refusal> {
        let id = match self.rival(&member.id, member.instance_id.as_deref()) {
            Some((id, _)) if member.id.is_empty() => id.clone(),
            Some(_) | None => {
                self.member(&member.id, member.instance_id.as_deref()).map(|_| member.id.clone())?
            }
        };
        self.remove(group, &id);
        self.retarget(group, now, image);
        Ok(())
    }

    fn remove(&mut self, group: &mut Group, id: &str) {
        self.has_changed |= self.members.remove(id).is_some();
        self.due.remove(id);
        group.remove(id);
    }

    /// Takes a member one step towards its target. `asked_with` is the epoch in its request, and `owned` are the
    /// partitions that it reports.
    fn reconcile(
        &mut self,
        group: &mut Group,
        id: &str,
        asked_with: i32,
        owned: Option<&BTreeSet<PartitionId>>,
        now: Duration,
    ) -> Result<ConsumerTold, Refusal> {
        let member = self.members.get_mut(id).ok_or(Refusal::UnknownMember)?;
        // While members may come back, the target is only a guess.
        if group.wait_until.is_none() {
            let target = group.target(id);
            let (stay, go): (Owned, Owned) = std::mem::take(&mut member.assigned)
                .into_iter()
                .partition(|(partition, _)| target.contains(partition));
            member.assigned = stay;
            member.revoking.extend(go);
        }
        if let Some(owned) = owned {
            member.revoking.retain(|partition, _| owned.contains(partition));
        }
        group.release(id, &member.held());
        if member.revoking.is_empty() {
            self.due.remove(id);
            if member.epoch != self.epoch {
                (member.epoch, member.previous_epoch) = (self.epoch, asked_with);
            }
            group.grant_to(id);
            for partition in group.assigned(id) {
                member.assigned.entry(partition).or_insert(self.epoch);
            }
        } else {
            self.due.entry(id.to_owned()).or_insert(now + member.rebalance);
        }
        Ok(ConsumerTold { epoch: member.epoch, assigned: member.assigned.keys().copied().collect() })
    }

    /// The assignor that most members prefer.
    fn assignor(&self) -> Assignor {
        let votes =
            |assignor| self.members.values().filter(|member| member.assignor == Some(assignor)).count();
        if votes(Assignor::Range) > votes(Assignor::Uniform) { Assignor::Range } else { Assignor::Uniform }
    }

    fn retarget(&mut self, group: &mut Group, now: Duration, image: &MetadataImage) {
        group.set_assignor(self.assignor());
        group.refresh(now, image);
        self.follow_target(group);
    }

    fn follow_target(&mut self, group: &Group) {
        let is_new = match self.followed.replace(group.epoch) {
            Some(followed) => followed != group.epoch,
            None => !self.members.iter().all(|(id, member)| member.assigned.keys().eq(&group.target(id))),
        };
        if is_new {
            self.epoch = self.epoch.checked_add(1).unwrap_or(FIRST_EPOCH);
            self.has_changed = true;
        }
    }

    /// Catches up with the group: removes members whose session or rebalance timeout has passed, and notices a new target.
    pub(super) fn follow(&mut self, group: &mut Group, now: Duration, image: &MetadataImage) {
        // The loss of a member gives the group a new epoch.
        if self.followed == Some(group.epoch) && self.next_deadline().is_none_or(|due| due >= now) {
            return;
        }
        let is_lost = |id: &&String| {
            !group.members.contains_key(*id) || self.due.get(*id).is_some_and(|due| *due < now)
        };
        let lost: Vec<String> = self.members.keys().filter(is_lost).cloned().collect();
        lost.iter().for_each(|id| self.remove(group, id));
        if lost.is_empty() && self.followed.is_some() {
            self.follow_target(group);
        } else {
            self.retarget(group, now, image);
        }
    }

    /// The first time after which a member is removed, unless it gives up partitions or joins again.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.due.values().min().copied()
    }

    /// The coordinator itself was paused. That time does not count against the members.
    pub(super) fn credit(&mut self, pause: Duration) {
        self.due.values_mut().for_each(|due| *due += pause);
    }

    /// Checks whether a member may commit these offsets. An earlier epoch is good for partitions that the member has had
    /// ever since: its commit may have crossed the answer to a heartbeat.
    ///
    /// # Errors
    /// [`Refusal`].
    pub(super) fn may_commit(
        &self,
        asking: &KafkaMember,
        partitions: &BTreeSet<PartitionId>,
    ) -> Result<(), Refusal> {
        let member = self.member(&asking.id, asking.instance_id.as_deref())?;
        let had = |partition| member.since(partition).is_some_and(|since| since <= asking.generation);
        let is_current = asking.generation == member.epoch && member.epoch > 0;
        if is_current || (asking.generation < member.epoch && partitions.iter().all(had)) {
            return Ok(());
        }
        Err(if member.is_classic() { Refusal::IllegalGeneration } else { Refusal::StaleEpoch })
    }

    /// Checks the epoch of a member that asks for committed offsets.
    ///
    /// # Errors
    /// [`Refusal`].
    pub(super) fn may_fetch(&self, asking: &KafkaMember) -> Result<(), Refusal> {
        let member = self.member(&asking.id, None)?;
        if asking.generation == member.epoch { Ok(()) } else { Err(Refusal::StaleEpoch) }
    }

    /// The group as Kafka's tools show it, with the members that use the SDK.
    pub(super) fn describe(&self, group: &Group) -> ConsumerGroup {
        let describe = |(id, common): (&String, &super::group::Member)| {
            let of_sdk = || Member {
                epoch: self.epoch,
                names: common.topics.clone(),
                assigned: group.assigned(id).into_iter().map(|partition| (partition, self.epoch)).collect(),
                ..Member::default()
            };
            let member = self.members.get(id).cloned().unwrap_or_else(of_sdk);
            ConsumerGroupMember {
                member_id: id.clone(),
                is_classic: member.is_classic(),
                assigned: member.held(),
                instance_id: member.instance_id,
                rack: member.rack,
                epoch: member.epoch,
                client: common.client.clone(),
                host: member.host,
                topics: member.names,
                pattern: member.pattern,
                target: group.target(id),
            }
        };
        let members: Vec<ConsumerGroupMember> = group.members.iter().map(describe).collect();
        let has_arrived =
            |member: &ConsumerGroupMember| member.epoch == self.epoch && member.assigned == member.target;
        let state = match members.iter().all(has_arrived) {
            _ if members.is_empty() => "Empty",
            true => "Stable",
            false => "Reconciling",
        };
        ConsumerGroup { state, epoch: self.epoch, assignor: self.assignor(), members }
    }
}

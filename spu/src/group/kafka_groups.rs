//! The part of the coordinator that serves Kafka clients. It finds the group of a request, and changes the protocol of a
//! group. Pure.
//!
//! ```text
//!   classic group --- a member of the new protocol joins ---> consumer group
//!                 <-- only classic members are left ---------
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::classic::{Answer, Classic, JoinRequest, Refusal, SyncRequest, assigned};
use super::consumer::{ConsumerBeat, Consumers, FIRST_EPOCH};
use super::coordinator::{Command, Coordinator, GROUPS_MAX, MEMBERS_MAX, VISIT_SOON};
use super::description::KafkaGroup;
use super::group::{Group, Ticket};

/// A Kafka client that commits offsets, or sends a sign of life.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaMember {
    /// Its id; empty if it is no member.
    pub id: String,
    /// Its permanent name.
    pub instance_id: Option<String>,
    /// Its generation or member epoch; negative if it is no member.
    pub generation: i32,
}

impl KafkaMember {
    /// True for a client that only stores offsets in the group, or a tool.
    pub fn is_outsider(&self) -> bool {
        self.id.is_empty() && self.generation < 0
    }
}

/// The group that takes a request of the classic protocol.
enum Found<'a> {
    Classic(&'a mut Classic),
    Consumer(&'a mut Group, &'a mut Consumers),
}

impl Coordinator {
    pub(super) fn is_classic(&self, name: &str) -> bool {
        self.classic.get(name).is_some_and(|group| !group.is_unused())
    }

    /// Epoch that stands for the present generation of a group.
    pub(super) fn classic_epoch(&self, group: &Classic) -> u64 {
        self.first_epoch + group.rebalances()
    }

    fn check_room(&self, name: &str) -> Result<(), Refusal> {
        let is_new = !self.groups.contains_key(name) && !self.classic.contains_key(name);
        if is_new && self.groups.len() + self.classic.len() >= GROUPS_MAX {
            Err(Refusal::Full)
        } else {
            Ok(())
        }
    }

    /// Finds a group. A group without members becomes a classic one.
    fn find(&mut self, name: &str, now: Duration) -> Result<Found<'_>, Refusal> {
        if self.queues.has(name) {
            return Err(Refusal::InconsistentProtocol);
        }
        self.visits.plan(name, now + VISIT_SOON);
        if self.consumers.get(name).is_some_and(|consumers| consumers.count() > 0) {
            let found = self.groups.get_mut(name).zip(self.consumers.get_mut(name));
            return found
                .map(|(group, consumers)| Found::Consumer(group, consumers))
                .ok_or(Refusal::UnknownMember);
        }
        if !self.classic.contains_key(name) {
            self.check_room(name)?;
            if self.groups.get(name).is_some_and(|group| !group.members.is_empty()) {
                return Err(Refusal::InconsistentProtocol);
            }
            let come_back_until = self.remove(name);
            self.classic.insert(name.to_owned(), Classic::new(come_back_until));
        }
        self.classic.get_mut(name).map(Found::Classic).ok_or(Refusal::UnknownMember)
    }

    pub(super) fn join(
        &mut self,
        name: &str,
        asked: JoinRequest,
        ticket: Ticket,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        let answers = match self.find(name, now) {
            Ok(Found::Classic(group))
                if group.members.len() >= MEMBERS_MAX && !group.members.contains_key(&asked.member_id) =>
            {
                vec![Answer::Joined(ticket, Err(Refusal::Full))]
            }
            Ok(Found::Classic(group)) => group.join(asked, ticket, now),
            Ok(Found::Consumer(group, consumers)) => {
                vec![Answer::Joined(ticket, consumers.join(group, asked, now, image))]
            }
            Err(refusal) => vec![Answer::Joined(ticket, Err(refusal))],
        };
        self.settle(name, answers, now, image)
    }

    pub(super) fn sync(
        &mut self,
        name: &str,
        asked: SyncRequest,
        ticket: Ticket,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        let answers = match self.find(name, now) {
            Ok(Found::Classic(group)) => group.sync(asked, ticket, now),
            Ok(Found::Consumer(group, consumers)) => {
                vec![Answer::Synced(ticket, consumers.sync(group, asked, now, image))]
            }
            Err(refusal) => vec![Answer::Synced(ticket, Err(refusal))],
        };
        self.settle(name, answers, now, image)
    }

    pub(super) fn beat(&mut self, name: &str, member: &KafkaMember, now: Duration) -> Result<(), Refusal> {
        match self.find(name, now)? {
            Found::Classic(group) => {
                group.beat(&member.id, member.instance_id.as_deref(), member.generation, now)
            }
            Found::Consumer(group, consumers) => consumers.beat(group, member, now),
        }
    }

    pub(super) fn leave(
        &mut self,
        name: &str,
        member: &KafkaMember,
        ticket: Ticket,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        let left = self.find(name, now).and_then(|found| match found {
            Found::Classic(group) => group.leave(&member.id, member.instance_id.as_deref(), now),
            Found::Consumer(group, consumers) => {
                consumers.leave(group, member, now, image).map(|()| Vec::new())
            }
        });
        let answers = match left {
            Ok(others) => others.into_iter().chain([Answer::Left(ticket, Ok(()))]).collect(),
            Err(refusal) => vec![Answer::Left(ticket, Err(refusal))],
        };
        self.settle(name, answers, now, image)
    }

    /// Takes a heartbeat of the new protocol.
    pub(super) fn consumer_beat(
        &mut self,
        name: &str,
        beat: &ConsumerBeat,
        ticket: Ticket,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        let mut answers = match self.check_room(name).and_then(|()| self.upgrade(name, beat, now, image)) {
            Ok(answers) => answers,
            Err(refusal) => return vec![Command::Kafka(Answer::Told(ticket, Err(refusal)))],
        };
        let first_epoch = self.first_epoch;
        let group =
            self.groups.entry(name.to_owned()).or_insert_with(|| Group::new(first_epoch, None, false));
        let consumers = self.consumers.entry(name.to_owned()).or_insert_with(Consumers::new);
        answers.push(Answer::Told(ticket, consumers.heartbeat(group, beat, now, image)));
        self.settle(name, answers, now, image)
    }

    /// Turns a classic group into a consumer group. Its members that wait for an answer are told to join again.
    fn upgrade(
        &mut self,
        name: &str,
        beat: &ConsumerBeat,
        now: Duration,
        image: &MetadataImage,
    ) -> Result<Vec<Answer>, Refusal> {
        if self.queues.has(name) {
            return Err(Refusal::OtherType);
        }
        let Some(classic) = self.classic.get_mut(name) else { return Ok(Vec::new()) };
        let may_come_back = beat.epoch > 0 && classic.come_back_until().is_some();
        if beat.epoch != 0 && !may_come_back {
            return Err(Refusal::UnknownMember);
        }
        if classic.members.len() >= MEMBERS_MAX {
            return Err(Refusal::Full);
        }
        let stored = Consumers::upgrade(classic.membership(), image).ok_or(Refusal::NoConsumers)?;
        let answers = classic.refuse_waiting(&Refusal::RebalanceInProgress);
        let wait_until = self.remove(name);
        let mut group = Group::new(self.first_epoch, wait_until, false);
        self.consumers.insert(name.to_owned(), Consumers::restore(stored, &mut group, now));
        self.groups.insert(name.to_owned(), group);
        Ok(answers)
    }

    /// Brings the Kafka clients of a group up to date with the group, and turns it into a classic one if only classic
    /// members are left. Returns true if the stored form has changed.
    pub(super) fn follow_members(&mut self, name: &str, now: Duration, image: &MetadataImage) -> bool {
        let (Some(group), Some(consumers)) = (self.groups.get_mut(name), self.consumers.get_mut(name)) else {
            return self.classic.get_mut(name).is_some_and(Classic::take_changed);
        };
        consumers.follow(group, now, image);
        if let Some(stored) = consumers.downgrade(group, image) {
            self.remove(name);
            self.classic.insert(name.to_owned(), Classic::restore(stored, now));
            return true;
        }
        let has_changed = consumers.take_changed();
        if consumers.count() == 0 && !group.members.is_empty() {
            self.consumers.remove(name);
        }
        has_changed
    }

    /// Checks whether a Kafka client may commit these offsets. Returns the epoch of each commit: a commit of an
    /// earlier one no longer counts.
    ///
    /// # Errors
    /// [`Refusal`].
    pub(super) fn may_commit_of(
        &mut self,
        name: &str,
        member: &KafkaMember,
        partitions: &BTreeSet<PartitionId>,
        now: Duration,
    ) -> Result<BTreeMap<PartitionId, u64>, Refusal> {
        if self.queues.has(name) {
            return Err(Refusal::OtherType);
        }
        let has_epoch = member.generation >= FIRST_EPOCH && !self.classic.contains_key(name);
        if member.is_outsider() {
            self.check_idle(name).map_err(|_| Refusal::UnknownMember)?;
        } else if has_epoch || self.consumers.get(name).is_some_and(|consumers| consumers.count() > 0) {
            let consumers = self.consumers.get(name).ok_or(Refusal::UnknownMember);
            match consumers.and_then(|consumers| consumers.may_commit(member, partitions)) {
                Err(Refusal::UnknownMember) if self.waits(name) => return Err(Refusal::NotHeardYet),
                checked => checked?,
            }
        } else if let Found::Classic(group) = self.find(name, now)? {
            group.may_commit(&member.id, member.instance_id.as_deref(), member.generation, now)?;
        }
        let epoch = |partition| match (self.groups.get(name), self.classic.get(name)) {
            (Some(group), _) => group.owner_epoch(partition),
            (None, classic) => classic.map_or(self.first_epoch, |group| self.classic_epoch(group)),
        };
        Ok(partitions.iter().map(|partition| (*partition, epoch(partition))).collect())
    }

    /// Checks the epoch of a member of the new protocol that asks for committed offsets.
    ///
    /// # Errors
    /// [`Refusal`].
    pub(super) fn may_fetch(&self, name: &str, member: &KafkaMember) -> Result<(), Refusal> {
        match self.consumers.get(name).map_or(Ok(()), |consumers| consumers.may_fetch(member)) {
            Err(Refusal::UnknownMember) if self.waits(name) => Err(Refusal::NotHeardYet),
            checked => checked,
        }
    }

    /// True if members of a former coordinator may still come back to a group that is not a classic one.
    fn waits(&self, name: &str) -> bool {
        self.groups.get(name).is_some_and(|group| group.wait_until.is_some())
    }

    /// A group as Kafka's tools show it. `None` if only the log can tell.
    pub(super) fn describe_kafka(&self, name: &str, image: &MetadataImage) -> Option<KafkaGroup> {
        if let Some(queue) = self.queues.describe(name) {
            return Some(KafkaGroup::Share(queue));
        }
        match (self.classic.get(name), self.groups.get(name), self.consumers.get(name)) {
            (Some(group), ..) => (!group.members.is_empty()).then(|| KafkaGroup::of_classic(group)),
            (None, Some(group), Some(consumers)) => Some(KafkaGroup::Consumer(consumers.describe(group))),
            (None, group, _) => group.map(|group| KafkaGroup::of_sdk(group, image)),
        }
    }
}

impl Classic {
    /// Members of a classic group, in the words of our own protocol.
    pub(super) fn describe(&self, now: Duration, image: &MetadataImage) -> Vec<v1::GroupMember> {
        let member = |(id, member): (&String, &super::classic::Member)| {
            let partitions = assigned(self.assignment(id), image);
            let topics = partitions.iter().filter_map(|partition| image.topics.get(&partition.topic_id));
            let mut topics: Vec<String> = topics.map(|topic| topic.name.clone()).collect();
            topics.dedup();
            let age = now.saturating_sub(member.heard_at).as_millis();
            v1::GroupMember {
                member_id: id.clone(),
                client: format!("{} ({})", member.client, member.host),
                topics,
                assigned: super::request::by_topic(&partitions),
                rebalancing: self.state() != "Stable",
                heartbeat_age_ms: saturate::<u64>(age),
            }
        };
        self.members.iter().map(member).collect()
    }
}

//! The part of the coordinator that serves members of Kafka's classic protocol. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;

use super::classic::{Answer, Classic, JoinRequest, Refusal, SyncRequest, assigned};
use super::consumer::is_of_consumer;
use super::coordinator::{Command, CommitOrder, Coordinator, GROUPS_MAX, MEMBERS_MAX};
use super::group::Ticket;
use super::groups::GroupError;

/// A Kafka client that commits offsets, or sends a sign of life.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicMember {
    /// Its id; empty if it is no member.
    pub id: String,
    /// Its permanent name.
    pub instance_id: Option<String>,
    /// Generation that it has joined; negative if it is no member.
    pub generation: i32,
}

/// A classic group as Kafka's tools show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicGroup {
    /// Name of the state.
    pub state: &'static str,
    /// Kind of the group.
    pub protocol_type: String,
    /// Protocol that all members speak.
    pub protocol: String,
    /// Its members.
    pub members: Vec<ClassicGroupMember>,
}

/// A member of a [`ClassicGroup`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicGroupMember {
    /// Its id.
    pub member_id: String,
    /// Its permanent name.
    pub instance_id: Option<String>,
    /// Name that the client gives itself.
    pub client: String,
    /// Address of the client.
    pub host: String,
    /// Its data for the protocol of the group.
    pub metadata: bytes::Bytes,
    /// Its part of the assignment.
    pub assignment: bytes::Bytes,
}

impl Coordinator {
    pub(super) fn is_classic(&self, name: &str) -> bool {
        self.classic.get(name).is_some_and(|group| !group.is_unused())
    }

    /// Epoch that stands for the present generation of a group.
    pub(super) fn classic_epoch(&self, group: &Classic) -> u64 {
        self.first_epoch + u64::try_from(group.generation()).unwrap_or(0)
    }

    /// Finds a classic group, or makes one where only members of a former coordinator are expected.
    fn classic(&mut self, name: &str) -> Result<&mut Classic, Refusal> {
        if !self.classic.contains_key(name) {
            let come_back_until = self.take_waiting(name).ok_or(Refusal::InconsistentProtocol)?;
            if self.members().len() >= GROUPS_MAX {
                return Err(Refusal::Full);
            }
            self.classic.insert(name.to_owned(), Classic::new(come_back_until));
        }
        self.classic.get_mut(name).ok_or(Refusal::UnknownMember)
    }

    pub(super) fn join(
        &mut self,
        name: &str,
        asked: JoinRequest,
        ticket: Ticket,
        now: Duration,
    ) -> Vec<Command> {
        let answers = match self.classic(name) {
            Ok(group)
                if group.members.len() >= MEMBERS_MAX && !group.members.contains_key(&asked.member_id) =>
            {
                vec![Answer::Joined(ticket, Err(Refusal::Full))]
            }
            Ok(group) => group.join(asked, ticket, now),
            Err(refusal) => vec![Answer::Joined(ticket, Err(refusal))],
        };
        self.commands(name, answers, now)
    }

    pub(super) fn sync(
        &mut self,
        name: &str,
        asked: SyncRequest,
        ticket: Ticket,
        now: Duration,
    ) -> Vec<Command> {
        let answers = match self.classic(name) {
            Ok(group) => group.sync(asked, ticket, now),
            Err(refusal) => vec![Answer::Synced(ticket, Err(refusal))],
        };
        self.commands(name, answers, now)
    }

    pub(super) fn beat(&mut self, name: &str, member: &ClassicMember, now: Duration) -> Result<(), Refusal> {
        self.classic(name)?.beat(&member.id, member.instance_id.as_deref(), member.generation, now)
    }

    pub(super) fn leave(
        &mut self,
        name: &str,
        member: &ClassicMember,
        now: Duration,
    ) -> Result<Vec<Command>, Refusal> {
        let answers = self.classic(name)?.leave(&member.id, member.instance_id.as_deref(), now)?;
        Ok(self.commands(name, answers, now))
    }

    /// Checks whether a Kafka client may commit these offsets. Returns the epoch of each commit: a commit of an
    /// earlier one no longer counts.
    ///
    /// # Errors
    /// [`GroupError`].
    pub(super) fn may_commit_of(
        &mut self,
        name: &str,
        member: &ClassicMember,
        partitions: &BTreeSet<PartitionId>,
        now: Duration,
    ) -> Result<BTreeMap<PartitionId, u64>, GroupError> {
        // In the new protocol each partition has an owner, as in our own.
        if is_of_consumer(member.generation) {
            return Ok(self.may_commit(name, &member.id, CommitOrder::default(), partitions)?);
        }
        let epoch = self.may_commit_classic(name, member, now)?;
        Ok(partitions.iter().map(|partition| (*partition, epoch)).collect())
    }

    fn may_commit_classic(
        &mut self,
        name: &str,
        member: &ClassicMember,
        now: Duration,
    ) -> Result<u64, Refusal> {
        if member.id.is_empty() && member.generation < 0 {
            self.check_idle(name).map_err(|_| Refusal::UnknownMember)?;
            let ours = self.groups.get(name).map_or(0, |group| group.epoch);
            let theirs = self.classic.get(name).map_or(0, |group| self.classic_epoch(group));
            return Ok(self.first_epoch.max(ours).max(theirs));
        }
        let group = self.classic(name)?;
        group.may_commit(&member.id, member.instance_id.as_deref(), member.generation, now)?;
        Ok(self.classic.get(name).map_or(self.first_epoch, |group| self.classic_epoch(group)))
    }

    fn commands(&mut self, name: &str, answers: Vec<Answer>, now: Duration) -> Vec<Command> {
        answers.into_iter().map(Command::Classic).chain(self.note(name, now)).collect()
    }

    /// Time passes. `paused` is the time for which the coordinator itself did not run.
    pub(super) fn tick_classic(&mut self, now: Duration, paused: Option<Duration>) -> Vec<Command> {
        let names: Vec<String> = self.classic.keys().cloned().collect();
        let mut commands = Vec::new();
        for name in names {
            let Some(group) = self.classic.get_mut(&name) else { continue };
            if let Some(paused) = paused {
                group.credit(paused);
            }
            let answers = group.tick(now);
            commands.extend(self.commands(&name, answers, now));
        }
        commands
    }

    /// A group as Kafka's tools show it.
    pub(super) fn describe_classic(&self, name: &str) -> Option<ClassicGroup> {
        let group = self.classic.get(name)?;
        let member = |(id, member): (&String, &super::classic::Member)| ClassicGroupMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client: member.client.clone(),
            host: member.host.clone(),
            metadata: member.metadata(group.protocol()),
            assignment: group.assignment(id),
        };
        Some(ClassicGroup {
            state: group.state(),
            protocol_type: group.protocol_type.clone(),
            protocol: group.protocol().to_owned(),
            members: group.members.iter().map(member).collect(),
        })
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
                heartbeat_age_ms: u64::try_from(age).unwrap_or(u64::MAX),
            }
        };
        self.members.iter().map(member).collect()
    }
}

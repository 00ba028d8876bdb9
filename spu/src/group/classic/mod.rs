//! One group of Kafka's classic protocol. Its members join together, and one of them assigns the partitions.
//! Pure.
//!
//! ```text
//!            a member joins, leaves or falls silent
//!          +----------------------------------------------+
//!          v                                              |
//!       Joining --all are there, or time is over--> Syncing --the leader sends the assignment--> Stable
//! ```
//! The coordinator passes subscriptions and assignments on as bytes.

mod member;
mod stored;
mod subscription;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

pub(super) use member::{Answer, Member};
pub use member::{JoinRequest, Joined, Peer, Refusal, SyncRequest};
pub(super) use subscription::{Subscription, assigned, named_topics, read_assignment, write_assignment};

use super::group::Ticket;

/// Time in which further members can join a new group, before its first assignment.
const FIRST_WAIT: Duration = Duration::from_millis(500);
/// The same after a change of the coordinator. Members notice the change with their next heartbeat, by default
/// every 3 s.
const COME_BACK_WAIT: Duration = Duration::from_millis(3500);
/// Time for a member to join with the id that it was given, or to come back.
const EXPECTED_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waits for the members. Those that are missing at `until` are left out.
    Joining {
        not_before: Duration,
        until: Duration,
    },
    /// Waits for the assignment. Members that have not asked for it at `until` are removed.
    Syncing {
        until: Duration,
    },
    Stable,
}

/// State of one group; see the module.
#[derive(Clone, Debug)]
pub(super) struct Classic {
    phase: Phase,
    /// Counts the assignments.
    generation: i32,
    /// Counts the assignments under this coordinator.
    rebalances: u64,
    pub(super) protocol_type: String,
    protocol: String,
    leader: String,
    pub(super) members: BTreeMap<String, Member>,
    /// Ids of members that will join, and until when they are waited for.
    expected: BTreeMap<String, Duration>,
    /// Until then members of a former coordinator may come back.
    come_back_until: Option<Duration>,
    /// True if a new coordinator should know of a change.
    has_changed: bool,
}

impl Classic {
    /// A group without members. With `come_back_until`, a former coordinator knew some.
    pub(super) fn new(come_back_until: Option<Duration>) -> Self {
        Self {
            phase: Phase::Stable,
            generation: 0,
            rebalances: 0,
            protocol_type: String::new(),
            protocol: String::new(),
            leader: String::new(),
            members: BTreeMap::new(),
            expected: BTreeMap::new(),
            come_back_until,
            has_changed: false,
        }
    }

    /// True if nobody is a member, or will soon be one.
    pub(super) fn is_unused(&self) -> bool {
        self.is_idle() && self.expected.is_empty()
    }

    /// True if nobody has partitions of this group. An id that was given out has none.
    pub(super) fn is_idle(&self) -> bool {
        self.members.is_empty() && self.come_back_until.is_none()
    }

    pub(super) fn rebalances(&self) -> u64 {
        self.rebalances
    }

    /// Name of the state, as Kafka's tools show it.
    pub(super) fn state(&self) -> &'static str {
        match self.phase {
            _ if self.members.is_empty() => "Empty",
            Phase::Joining { .. } => "PreparingRebalance",
            Phase::Syncing { .. } => "CompletingRebalance",
            Phase::Stable => "Stable",
        }
    }

    /// Name of the assignor that the members agreed on.
    pub(super) fn protocol(&self) -> &str {
        &self.protocol
    }

    /// Takes a member in. Its answer comes when all members have joined.
    pub(super) fn join(&mut self, asked: JoinRequest, ticket: Ticket, now: Duration) -> Vec<Answer> {
        let refuse = |refusal| vec![Answer::Joined(ticket, Err(refusal))];
        if !self.agrees_with(&asked) {
            return refuse(Refusal::InconsistentProtocol);
        }
        let (id, replaced) = match self.identify(&asked, now) {
            Ok(found) => found,
            Err(refusal) => return refuse(refusal),
        };
        let mut answers = Vec::new();
        if let Some(old) = &replaced {
            answers.extend(self.rename(old, &id));
        }
        self.expected.remove(&id);
        let known = self.members.get(&id).map(|member| member.protocols == asked.protocols);
        let reads_the_same = replaced.is_some() && self.reads_the_same(&id, &asked);
        let (is_leader, can_keep_assignment) = (id == self.leader, asked.can_keep_assignment);
        self.protocol_type.clone_from(&asked.protocol_type);
        let member = self.members.entry(id.clone()).or_default();
        member.update(asked, now);
        // A member that only lost an answer, or started again under its own name, disturbs nobody.
        let as_before = match self.phase {
            Phase::Joining { .. } => false,
            Phase::Syncing { .. } => known == Some(true) && replaced.is_none(),
            Phase::Stable => reads_the_same || (known == Some(true) && !is_leader),
        };
        if as_before {
            let mut joined = self.joined(&id);
            joined.keeps_assignment = replaced.is_some() && is_leader && can_keep_assignment;
            if let Some(old) = replaced.filter(|_| is_leader && !can_keep_assignment) {
                // The assignment stands. So it must not think that it has to make another one.
                (joined.leader, joined.members) = (old, Vec::new());
            }
            answers.push(Answer::Joined(ticket, Ok(joined)));
            return answers;
        }
        if let Some(former) = self.members.get_mut(&id).and_then(|member| member.joining.replace(ticket)) {
            answers.push(Answer::Joined(former, Err(Refusal::UnknownMember)));
        }
        answers.extend(self.rebalance(now));
        answers.extend(self.complete(now));
        answers
    }

    /// Members must have a protocol in common.
    fn agrees_with(&self, asked: &JoinRequest) -> bool {
        let others = || self.members.iter().filter(|(id, _)| **id != asked.member_id);
        if asked.protocols.is_empty() || asked.protocol_type.is_empty() {
            return false;
        }
        if others().next().is_some() && asked.protocol_type != self.protocol_type {
            return false;
        }
        let common = |name: &String| others().all(|(_, member)| member.speaks(name));
        asked.protocols.iter().any(|(name, _)| common(name))
    }

    /// Finds or makes the id of a member. Also returns the id that it replaces: a member with an instance id
    /// keeps its place when it starts again.
    fn identify(&mut self, asked: &JoinRequest, now: Duration) -> Result<(String, Option<String>), Refusal> {
        let given = asked.member_id.as_str();
        let known_as = asked.instance_id.as_ref().and_then(|instance| self.instance(instance));
        if let Some(old) = known_as {
            return match given {
                "" => Ok((asked.new_id.clone(), Some(old))),
                given if given == old => Ok((old, None)),
                _ => Err(Refusal::Fenced),
            };
        }
        let may_come = self.members.contains_key(given)
            || self.expected.contains_key(given)
            || self.come_back_until.is_some_and(|until| until > now);
        match given {
            "" if asked.needs_id && asked.instance_id.is_none() => {
                self.expected.insert(asked.new_id.clone(), now + EXPECTED_WAIT);
                Err(Refusal::MemberIdRequired(asked.new_id.clone()))
            }
            "" => Ok((asked.new_id.clone(), None)),
            given if may_come => Ok((given.to_owned(), None)),
            _ => Err(Refusal::UnknownMember),
        }
    }

    fn instance(&self, instance: &str) -> Option<String> {
        let found = self.members.iter().find(|(_, member)| member.instance_id.as_deref() == Some(instance));
        found.map(|(id, _)| id.clone())
    }

    /// Gives the place of a member to a new id. Whoever still uses the old one is fenced.
    fn rename(&mut self, old: &str, new: &str) -> Vec<Answer> {
        let Some(mut member) = self.members.remove(old) else { return Vec::new() };
        self.has_changed = true;
        let fenced = member.give_up(&Refusal::Fenced);
        self.members.insert(new.to_owned(), member);
        if self.leader == old {
            new.clone_into(&mut self.leader);
        }
        fenced
    }

    /// Asks all members to join again.
    fn rebalance(&mut self, now: Duration) -> Vec<Answer> {
        if matches!(self.phase, Phase::Joining { .. }) {
            return Vec::new();
        }
        let wait = match (self.come_back_until, self.members.len()) {
            (Some(_), _) => COME_BACK_WAIT,
            (None, 0 | 1) if self.leader.is_empty() => FIRST_WAIT,
            (None, _) => Duration::ZERO,
        };
        self.has_changed = true;
        self.phase = Phase::Joining { not_before: now + wait, until: now + wait + self.rebalance_max() };
        let syncing = self.members.values_mut().filter_map(|member| member.syncing.take());
        syncing.map(|ticket| Answer::Synced(ticket, Err(Refusal::RebalanceInProgress))).collect()
    }

    fn rebalance_max(&self) -> Duration {
        self.members.values().map(|member| member.rebalance).max().unwrap_or_default()
    }

    /// Ends the joining when all members are there, or when its time is over.
    fn complete(&mut self, now: Duration) -> Vec<Answer> {
        let Phase::Joining { not_before, until } = self.phase else { return Vec::new() };
        let all_here =
            self.expected.is_empty() && self.members.values().all(|member| member.joining.is_some());
        if now < not_before || !(all_here || now >= until) {
            return Vec::new();
        }
        // A member with an instance id may be starting again. It keeps its place until its session ends.
        self.members.retain(|_, member| member.joining.is_some() || member.instance_id.is_some());
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.members.values_mut().for_each(|member| member.generation = None);
        (self.rebalances, self.has_changed) = (self.rebalances + 1, true);
        self.phase = Phase::Syncing { until: now + self.rebalance_max() };
        self.protocol = self.elect_protocol();
        let is_here = |id: &String| self.members.get(id).is_some_and(|member| member.joining.is_some());
        if !is_here(&self.leader) {
            self.leader = self.members.keys().find(|id| is_here(id)).cloned().unwrap_or_default();
        }
        if self.leader.is_empty() {
            self.phase = Phase::Stable;
            return Vec::new();
        }
        let ids: Vec<String> = self.members.keys().cloned().collect();
        let mut answers = Vec::new();
        for id in ids {
            let Some(ticket) = self.members.get_mut(&id).and_then(|member| member.joined_at(now)) else {
                continue;
            };
            answers.push(Answer::Joined(ticket, Ok(self.joined(&id))));
        }
        answers
    }

    /// The protocol that most members like best, of those that all members speak.
    fn elect_protocol(&self) -> String {
        let common = |name: &&String| self.members.values().all(|member| member.speaks(name));
        let mut votes: BTreeMap<&String, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(name) = member.protocols.iter().map(|(name, _)| name).find(common) {
                *votes.entry(name).or_default() += 1;
            }
        }
        votes.into_iter().max_by_key(|(_, votes)| *votes).map(|(name, _)| name.clone()).unwrap_or_default()
    }

    /// The answer for a member that has joined. Only the leader learns of the others.
    fn joined(&self, id: &str) -> Joined {
        let peer = |(id, member): (&String, &Member)| Peer {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(&self.protocol),
        };
        let members = if id == self.leader { self.members.iter().map(peer).collect() } else { Vec::new() };
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            member_id: id.to_owned(),
            members,
            keeps_assignment: false,
        }
    }

    /// Takes the assignment from the leader, and gives each member its part.
    pub(super) fn sync(&mut self, asked: SyncRequest, ticket: Ticket, now: Duration) -> Vec<Answer> {
        let other =
            |wanted: &Option<String>, has: &str| wanted.as_deref().is_some_and(|wanted| wanted != has);
        let checked = self.check(&asked.member_id, asked.instance_id.as_deref(), asked.generation, now);
        let refused = match (checked, self.phase) {
            (Err(refusal), _) => Some(refusal),
            (Ok(()), Phase::Joining { .. }) => Some(Refusal::RebalanceInProgress),
            (Ok(()), _) if other(&asked.protocol_type, &self.protocol_type) => {
                Some(Refusal::InconsistentProtocol)
            }
            (Ok(()), _) if other(&asked.protocol, &self.protocol) => Some(Refusal::InconsistentProtocol),
            (Ok(()), Phase::Syncing { .. } | Phase::Stable) => None,
        };
        if let Some(refusal) = refused {
            return vec![Answer::Synced(ticket, Err(refusal))];
        }
        let member = self.members.get_mut(&asked.member_id);
        // The member has asked before, and no longer waits for that answer.
        let former = member.and_then(|member| member.syncing.replace(ticket));
        let mut answers: Vec<Answer> = former
            .map(|former| Answer::Synced(former, Err(Refusal::RebalanceInProgress)))
            .into_iter()
            .collect();
        if matches!(self.phase, Phase::Syncing { .. }) && asked.member_id == self.leader {
            let mut assignments = asked.assignments;
            for (id, member) in &mut self.members {
                member.assignment = assignments.remove(id).unwrap_or_default();
            }
            (self.phase, self.has_changed) = (Phase::Stable, true);
        }
        if self.phase != Phase::Stable {
            return answers;
        }
        let synced = |member: &mut Member| {
            member.heard_at = now;
            Some(Answer::Synced(member.syncing.take()?, Ok(member.assignment.clone())))
        };
        answers
            .extend(self.members.values_mut().filter(|member| member.syncing.is_some()).filter_map(synced));
        answers
    }

    /// Notes a sign of life.
    ///
    /// # Errors
    /// `RebalanceInProgress` asks the member to join again.
    pub(super) fn beat(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
        now: Duration,
    ) -> Result<(), Refusal> {
        self.check(id, instance, generation, now)?;
        match self.phase {
            Phase::Joining { .. } => Err(Refusal::RebalanceInProgress),
            Phase::Syncing { .. } | Phase::Stable => Ok(()),
        }
    }

    /// Checks whether a member may commit offsets. After an assignment, it must learn its new partitions first.
    ///
    /// # Errors
    /// [`Refusal`].
    pub(super) fn may_commit(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
        now: Duration,
    ) -> Result<(), Refusal> {
        match self.check(id, instance, generation, now) {
            // It read its partitions under the former coordinator, and nobody else has them yet.
            Err(Refusal::RebalanceInProgress) if self.members.is_empty() || self.is_joining() => Ok(()),
            Ok(()) if matches!(self.phase, Phase::Syncing { .. }) => Err(Refusal::RebalanceInProgress),
            checked => checked,
        }
    }

    fn is_joining(&self) -> bool {
        matches!(self.phase, Phase::Joining { .. })
    }

    fn check(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
        now: Duration,
    ) -> Result<(), Refusal> {
        if instance.and_then(|instance| self.instance(instance)).is_some_and(|known| known != id) {
            return Err(Refusal::Fenced);
        }
        if let Some(member) = self.members.get_mut(id) {
            if generation != member.generation.unwrap_or(self.generation) {
                return Err(Refusal::IllegalGeneration);
            }
            member.heard_at = member.heard_at.max(now);
            return Ok(());
        }
        if self.come_back_until.is_some_and(|until| until > now) && !id.is_empty() {
            self.expected.insert(id.to_owned(), now + EXPECTED_WAIT);
            self.generation = self.generation.max(generation);
            return Err(Refusal::RebalanceInProgress);
        }
        Err(Refusal::UnknownMember)
    }

    /// Removes a member, named by its id or its instance id.
    ///
    /// # Errors
    /// [`Refusal`] if there is no such member.
    pub(super) fn leave(
        &mut self,
        id: &str,
        instance: Option<&str>,
        now: Duration,
    ) -> Result<Vec<Answer>, Refusal> {
        let known = instance.and_then(|instance| self.instance(instance));
        let id = match (&known, instance) {
            (Some(known), _) if id.is_empty() || id == known => known.clone(),
            (Some(_), _) => return Err(Refusal::Fenced),
            (None, Some(_)) => return Err(Refusal::UnknownMember),
            (None, None) => id.to_owned(),
        };
        if self.expected.remove(&id).is_some() {
            return Ok(self.complete(now));
        }
        let mut member = self.members.remove(&id).ok_or(Refusal::UnknownMember)?;
        let mut answers = member.give_up(&Refusal::UnknownMember);
        answers.extend(self.after_loss(now));
        Ok(answers)
    }

    fn after_loss(&mut self, now: Duration) -> Vec<Answer> {
        self.has_changed = true;
        if self.members.is_empty() {
            self.phase = Phase::Stable;
            self.leader.clear();
            return Vec::new();
        }
        let mut answers = self.rebalance(now);
        answers.extend(self.complete(now));
        answers
    }

    /// Time passes: removes silent members, and ends the joining.
    pub(super) fn tick(&mut self, now: Duration) -> Vec<Answer> {
        self.expected.retain(|_, until| *until > now);
        self.come_back_until = self.come_back_until.filter(|until| *until > now);
        let over = matches!(self.phase, Phase::Syncing { until } if until <= now);
        let is_lost = |member: &Member| member.is_silent(now) || (over && member.syncing.is_none());
        let lost: Vec<String> =
            self.members.iter().filter(|(_, member)| is_lost(member)).map(|(id, _)| id.clone()).collect();
        if lost.is_empty() {
            return self.complete(now);
        }
        self.members.retain(|id, _| !lost.contains(id));
        self.after_loss(now)
    }

    /// The coordinator itself was paused. That time does not count against the members.
    pub(super) fn credit(&mut self, pause: Duration) {
        self.members.values_mut().for_each(|member| member.heard_at += pause);
        self.expected.values_mut().for_each(|until| *until += pause);
        self.come_back_until = self.come_back_until.map(|until| until + pause);
    }

    /// Refuses all requests that wait for other members.
    pub(super) fn refuse_waiting(&mut self, refusal: &Refusal) -> Vec<Answer> {
        self.members.values_mut().flat_map(|member| member.give_up(refusal)).collect()
    }

    /// Time of the next [`Classic::tick`] that has something to do.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let phase = match self.phase {
            Phase::Joining { not_before, until } => {
                let all_here = self.members.values().all(|member| member.joining.is_some());
                Some(if all_here && self.expected.is_empty() { not_before } else { until })
            }
            Phase::Syncing { until } => Some(until),
            Phase::Stable => None,
        };
        let sessions = self.members.values().map(Member::session_end);
        phase.into_iter().chain(sessions).chain(self.expected.values().copied()).min()
    }

    /// The longest session timeout of its members.
    pub(super) fn session_max(&self) -> Duration {
        self.members.values().map(|member| member.session).max().unwrap_or_default()
    }

    /// Part of the assignment that a member got.
    pub(super) fn assignment(&self, id: &str) -> Bytes {
        self.members.get(id).map(|member| member.assignment.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;

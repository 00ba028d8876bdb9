//! One group: its members, the holder of each partition, and the member that shall get it. Pure.
//!
//! ```text
//!   target    who shall read a partition         follows members, topics and what is held (assign)
//!   holders   who may be reading it              a partition has one holder at most, until that gave it up
//!   assigned  what a member is told              what it holds and shall; it gives up what it holds and shall not
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::group::stored_name;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;

use super::assign::{Assignment, Assignor, Candidate, assign, assign_ranges};

/// The shortest time that can pass.
const INSTANT: Duration = Duration::from_nanos(1);

/// A checked heartbeat of a member.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    pub(super) member_id: String,
    pub(super) member_epoch: u64,
    pub(super) sequence: u64,
    /// Sequence of the member's latest heartbeat whose answer has reached it, if the member names it.
    pub(super) heard_sequence: Option<u64>,
    pub(super) leave: bool,
    pub(super) topics: BTreeSet<String>,
    pub(super) owned: BTreeSet<PartitionId>,
    pub(super) session: Duration,
    pub(super) wait_max: Duration,
    pub(super) client: String,
}

/// Number of a held heartbeat, with which its answer finds the caller.
pub(super) type Ticket = u64;

/// Answer to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Told {
    pub(super) member_epoch: u64,
    pub(super) assigned: BTreeSet<PartitionId>,
    pub(super) incomplete: bool,
    pub(super) unknown_topics: Vec<String>,
}

/// Reason for which a heartbeat is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// The sender is not a member, or no longer.
    UnknownMember,
    /// A later heartbeat of the member has arrived.
    Superseded,
}

/// A held heartbeat and its answer.
pub(super) type Answer = (Ticket, Result<Told, Refused>);

#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) client: String,
    /// Permanent name of a Kafka client. Ranges follow it, so that they stay when the member gets a new id.
    instance_id: Option<String>,
    pub(super) topics: BTreeSet<String>,
    pub(super) session: Duration,
    pub(super) heard_at: Duration,
    sequence: u64,
    waiting: Option<(Ticket, Duration)>,
    /// Partitions in the last answer to the member; `None` if it needs a new answer. `told_sequence` is the
    /// heartbeat that got that answer.
    told: Option<BTreeSet<PartitionId>>,
    told_sequence: u64,
}

impl Member {
    /// The id of each of its topics, and the number of partitions.
    fn topic_sizes(&self, image: &MetadataImage) -> Vec<(Bytes, usize)> {
        let topics = self.topics.iter().filter_map(|name| image.topic_by_name(stored_name(name)));
        topics.map(|topic| (topic.topic_id.clone(), topic.partitions.len())).collect()
    }
}

#[derive(Clone, Debug)]
struct Holder {
    member: String,
    /// Epoch of the group when the member got the partition.
    since: u64,
    /// Sequence of the member's latest commit for this partition.
    committing: u64,
}

/// State of one group; see the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub(super) epoch: u64,
    pub(super) members: BTreeMap<String, Member>,
    session_max: Duration,
    holders: BTreeMap<PartitionId, Holder>,
    target: Assignment,
    assignor: Assignor,
    /// Topics of each member with their numbers of partitions, from which `target` was computed.
    wanted: BTreeMap<String, Vec<(Bytes, usize)>>,
    /// Until then members of a former coordinator may come back, and no partition is given away.
    pub(super) wait_until: Option<Duration>,
    /// True while the log makes a new coordinator wait for the members. Members of the SDK get partitions only then.
    pub(super) noted: bool,
}

impl Group {
    pub(super) fn new(epoch: u64, wait_until: Option<Duration>, noted: bool) -> Self {
        Self { epoch, wait_until, noted, ..Self::default() }
    }

    /// Takes a heartbeat; its answer comes with [`Group::answers`].
    pub(super) fn heartbeat(
        &mut self,
        beat: Heartbeat,
        ticket: Ticket,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Answer> {
        let mut answers = Vec::new();
        let id = beat.member_id.clone();
        let holders = self.holders.len();
        match self.members.get_mut(&id) {
            Some(member) if beat.sequence < member.sequence => {
                return vec![(ticket, Err(Refused::Superseded))];
            }
            Some(member) => {
                if let Some((former, _)) = member.waiting.take() {
                    answers.push((former, Err(Refused::Superseded)));
                }
                let missed = beat.heard_sequence.is_some_and(|heard| heard < member.told_sequence);
                // The member started anew and holds nothing, or it stopped waiting while the answer was in
                // flight.
                if beat.member_epoch == 0 || missed {
                    member.told = None;
                }
                member.heard_at = member.heard_at.max(now);
                member.sequence = beat.sequence;
                member.session = beat.session;
                member.topics = beat.topics;
                self.release(&id, &beat.owned);
            }
            None if beat.leave => {}
            None => {
                if beat.member_epoch > 0 && self.wait_until.is_none() {
                    return vec![(ticket, Err(Refused::UnknownMember))];
                }
                if beat.member_epoch > 0 {
                    self.adopt(&id, &beat);
                }
                let member = Member {
                    client: beat.client,
                    topics: beat.topics,
                    session: beat.session,
                    heard_at: now,
                    sequence: beat.sequence,
                    ..Member::default()
                };
                self.members.insert(id.clone(), member);
            }
        }
        if beat.leave {
            self.remove(&id);
            let told = Told {
                member_epoch: 0,
                assigned: BTreeSet::new(),
                incomplete: false,
                unknown_topics: Vec::new(),
            };
            answers.push((ticket, Ok(told)));
        } else if let Some(member) = self.members.get_mut(&id) {
            member.waiting = Some((ticket, now + beat.wait_max));
            self.session_max = self.session_max.max(member.session);
            let told = member.told.clone();
            let has_no_news = self.holders.len() == holders && told == Some(self.assigned(&id));
            if has_no_news && !beat.wait_max.is_zero() && self.has_target_for(&id, image) {
                return answers;
            }
        }
        answers.extend(self.answers(now, image));
        answers
    }

    /// A member of a former coordinator names the partitions that it holds. If two members claim the same
    /// partition, the owner with the later epoch gets it.
    fn adopt(&mut self, id: &str, beat: &Heartbeat) {
        for partition in &beat.owned {
            let later = self.holders.get(partition).is_none_or(|holder| holder.since < beat.member_epoch);
            if later {
                self.holders.insert(
                    *partition,
                    Holder { member: id.to_owned(), since: beat.member_epoch, committing: 0 },
                );
            }
        }
    }

    /// Enters a Kafka client, or notes its heartbeat. Returns true if its topics or its session timeout have changed.
    pub(super) fn admit(
        &mut self,
        id: &str,
        client: &str,
        instance_id: Option<String>,
        topics: BTreeSet<String>,
        session: Duration,
        now: Duration,
    ) -> bool {
        let member = self.members.entry(id.to_owned()).or_default();
        let has_changed = member.topics != topics || member.session != session;
        client.clone_into(&mut member.client);
        (member.instance_id, member.topics, member.session) = (instance_id, topics, session);
        member.heard_at = member.heard_at.max(now);
        self.session_max = self.session_max.max(session);
        has_changed
    }

    /// Notes a sign of life.
    pub(super) fn hear(&mut self, id: &str, now: Duration) {
        if let Some(member) = self.members.get_mut(id) {
            member.heard_at = member.heard_at.max(now);
        }
    }

    /// Gives the place and the partitions of a member to a new id. The epoch stays.
    pub(super) fn rename(&mut self, old: &str, new: &str) {
        fn rekey<T>(map: &mut BTreeMap<String, T>, old: &str, new: &str) {
            if let Some(value) = map.remove(old) {
                map.insert(new.to_owned(), value);
            }
        }
        rekey(&mut self.members, old, new);
        rekey(&mut self.wanted, old, new);
        rekey(&mut self.target, old, new);
        let held = self.holders.values_mut().filter(|holder| holder.member == old);
        held.for_each(|holder| new.clone_into(&mut holder.member));
    }

    /// Notes that a member holds these partitions, unless another one does.
    pub(super) fn hold(&mut self, id: &str, partitions: &BTreeSet<PartitionId>) {
        for partition in partitions {
            let holder = || Holder { member: id.to_owned(), since: self.epoch, committing: 0 };
            self.holders.entry(*partition).or_insert_with(holder);
        }
    }

    pub(super) fn holder(&self, partition: &PartitionId) -> Option<&str> {
        self.holders.get(partition).map(|holder| holder.member.as_str())
    }

    /// Epoch for a commit of a Kafka client. It fences the former owners of the partition, but not the present one.
    pub(super) fn owner_epoch(&self, partition: &PartitionId) -> u64 {
        self.holders.get(partition).map_or(self.epoch, |holder| holder.since)
    }

    /// Partitions that the member shall read.
    pub(super) fn target(&self, id: &str) -> BTreeSet<PartitionId> {
        self.target.get(id).cloned().unwrap_or_default()
    }

    /// Gives a Kafka client the free partitions of its target. Its answer waits for the log, so `noted` does not matter.
    pub(super) fn grant_to(&mut self, id: &str) {
        if self.wait_until.is_none() {
            self.hold(id, &self.target(id));
        }
    }

    pub(super) fn set_assignor(&mut self, assignor: Assignor) {
        if std::mem::replace(&mut self.assignor, assignor) != assignor {
            self.wanted.clear();
        }
    }

    /// Takes those partitions from a member that it neither owns nor shall get.
    pub(super) fn release(&mut self, id: &str, owned: &BTreeSet<PartitionId>) {
        let target = self.target.get(id);
        self.holders.retain(|partition, holder| {
            holder.member != id
                || owned.contains(partition)
                || target.is_some_and(|target| target.contains(partition))
        });
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.members.remove(id);
        self.session_max = self.members.values().map(|member| member.session).max().unwrap_or_default();
        self.holders.retain(|_, holder| holder.member != id);
    }

    /// Gives up all held heartbeats and returns their tickets.
    pub(super) fn refuse_waiting(&mut self) -> Vec<Ticket> {
        let waiting = self.members.values_mut().filter_map(|member| member.waiting.take());
        waiting.map(|(ticket, _)| ticket).collect()
    }

    /// Removes members that were silent for longer than their session timeout.
    pub(super) fn expire(&mut self, now: Duration) {
        let silent: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| now.saturating_sub(member.heard_at) > member.session)
            .map(|(id, _)| id.clone())
            .collect();
        for id in &silent {
            self.remove(id);
        }
    }

    /// The coordinator itself was paused. That time does not count against the members.
    pub(super) fn credit(&mut self, pause: Duration) {
        for member in self.members.values_mut() {
            member.heard_at += pause;
        }
        self.wait_until = self.wait_until.map(|until| until + pause);
    }

    /// Brings target and holders up to date. Answers members with changed partitions or an expired wait.
    pub(super) fn answers(&mut self, now: Duration, image: &MetadataImage) -> Vec<Answer> {
        self.refresh(now, image);
        if self.wait_until.is_none() && self.noted {
            self.grant();
        }
        let mut answers = Vec::new();
        let waiting = self.members.iter().filter(|(_, member)| member.waiting.is_some());
        let ids: Vec<String> = waiting.map(|(id, _)| id.clone()).collect();
        for id in ids {
            let assigned = self.assigned(&id);
            let incomplete = self.target.get(&id).is_some_and(|target| target.len() > assigned.len());
            let epoch = self.epoch;
            let Some(member) = self.members.get_mut(&id) else { continue };
            let Some((ticket, deadline)) = member.waiting else { continue };
            // A new member waits for its first partitions. Until its wait is over, it gets no answer without
            // any.
            let first = member.told.is_none() && incomplete && assigned.is_empty();
            let news = member.told.as_ref() != Some(&assigned) && !first;
            if news || deadline <= now {
                member.waiting = None;
                member.told = Some(assigned.clone());
                member.told_sequence = member.sequence;
                let unknown_topics = member
                    .topics
                    .iter()
                    .filter(|name| image.topic_by_name(stored_name(name)).is_none())
                    .cloned()
                    .collect();
                answers
                    .push((ticket, Ok(Told { member_epoch: epoch, assigned, incomplete, unknown_topics })));
            }
        }
        answers
    }

    /// Brings the target up to date.
    pub(super) fn refresh(&mut self, now: Duration, image: &MetadataImage) {
        self.wait_until = self.wait_until.filter(|until| *until > now);
        self.retarget(image);
    }

    /// True if the target was computed from the present topics of this member. A heartbeat then need not look at the others.
    pub(super) fn has_target_for(&self, id: &str, image: &MetadataImage) -> bool {
        let sizes = self.members.get(id).map(|member| member.topic_sizes(image));
        self.wait_until.is_none() && self.wanted.get(id) == sizes.as_ref()
    }

    fn retarget(&mut self, image: &MetadataImage) {
        // This runs with every visit, so it does not look at single partitions unless something has changed.
        let wanted: BTreeMap<_, _> =
            self.members.iter().map(|(id, member)| (id.clone(), member.topic_sizes(image))).collect();
        if wanted == self.wanted {
            return;
        }
        self.wanted = wanted;
        self.epoch += 1;
        let candidate = |member: &Member| Candidate {
            wanted: partitions_of(&member.topics, image),
            owned: BTreeSet::new(),
        };
        let mut candidates: BTreeMap<String, Candidate> =
            self.members.iter().map(|(id, member)| (id.clone(), candidate(member))).collect();
        if self.assignor == Assignor::Range {
            let mut wanted: Vec<_> =
                candidates.iter().map(|(id, candidate)| (id, &candidate.wanted)).collect();
            wanted.sort_by_key(|(id, _)| self.members.get(*id).map(|member| &member.instance_id));
            self.target = assign_ranges(&wanted);
            return;
        }
        for (partition, holder) in &self.holders {
            if let Some(candidate) = candidates.get_mut(&holder.member) {
                candidate.owned.insert(*partition);
            }
        }
        self.target = assign(&candidates);
    }

    /// Gives partitions without a holder to the member that shall get them.
    fn grant(&mut self) {
        for (id, partitions) in &self.target {
            for partition in partitions {
                self.holders.entry(*partition).or_insert_with(|| Holder {
                    member: id.clone(),
                    since: self.epoch,
                    committing: 0,
                });
            }
        }
    }

    /// Partitions that the member may read now.
    pub(super) fn assigned(&self, id: &str) -> BTreeSet<PartitionId> {
        let Some(target) = self.target.get(id) else { return BTreeSet::new() };
        let held =
            |partition: &&PartitionId| self.holders.get(*partition).is_some_and(|holder| holder.member == id);
        target.iter().filter(held).copied().collect()
    }

    /// Returns whether a member still has to give up a partition, or waits for one.
    pub(super) fn is_rebalancing(&self, id: &str) -> bool {
        let held = self.holders.iter().filter(|(_, holder)| holder.member == id).count();
        let target = self.target.get(id).map_or(0, BTreeSet::len);
        let assigned = self.assigned(id).len();
        held != assigned || target != assigned
    }

    /// Epoch since which the member holds the partition; `None` if it does not.
    pub(super) fn held_since(&self, id: &str, partition: &PartitionId) -> Option<u64> {
        self.holders.get(partition).filter(|holder| holder.member == id).map(|holder| holder.since)
    }

    /// Notes commit number `sequence` of the partitions' holder. Returns `false` if a later commit of any of
    /// these partitions has arrived.
    pub(super) fn take_commit(&mut self, partitions: &BTreeSet<PartitionId>, sequence: u64) -> bool {
        let later =
            |partition| self.holders.get(partition).is_some_and(|holder| holder.committing > sequence);
        if partitions.iter().any(later) {
            return false;
        }
        for partition in partitions {
            if let Some(holder) = self.holders.get_mut(partition) {
                holder.committing = sequence;
            }
        }
        true
    }

    /// Time of the next deadline of this group.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let waits = self.members.values().filter_map(|member| member.waiting.map(|(_, deadline)| deadline));
        // A session expires only after its last instant. With a deadline in that instant, the next one would
        // be due at once again.
        let sessions = self.members.values().map(|member| member.heard_at + member.session + INSTANT);
        waits.chain(sessions).chain(self.wait_until).min()
    }

    /// No member has a longer session timeout.
    pub(super) fn session_max(&self) -> Duration {
        self.session_max
    }
}

fn partitions_of(topics: &BTreeSet<String>, image: &MetadataImage) -> BTreeSet<PartitionId> {
    let mut partitions = BTreeSet::new();
    for topic in topics.iter().filter_map(|name| image.topic_by_name(stored_name(name))) {
        let Ok(topic_id) = TopicId::from_slice(&topic.topic_id) else { continue };
        partitions.extend(topic.partitions.iter().map(|info| PartitionId { topic_id, index: info.index }));
    }
    partitions
}

#[cfg(test)]
#[path = "group_tests.rs"]
mod tests;

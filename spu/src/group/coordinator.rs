//! The groups of one partition of the internal topic, in one epoch of its leader. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::{counted, millis};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::{GroupOffsets, GroupValue};

use super::classic::{self, Classic, Refusal};
use super::consumer::Consumers;
use super::expiry::{self, Reading};
use super::group::{Answer, Group, Heartbeat, Refused, Ticket, Told};
use super::membership::{Membership, State, from_ms, to_ms};
use super::membership_log::{MembershipLog, Note, Written};
use super::visits::Visits;
use super::workers::Workers;

/// If more time than this passes between two turns, the coordinator itself was paused. Members are then not
/// counted as late.
const OWN_PAUSE_MIN: Duration = Duration::from_millis(500);
/// Time from a request to the next visit of its group, and shortest pause between two visits. A visit looks at all
/// members, so the requests of a large group share one.
pub(super) const VISIT_SOON: Duration = Duration::from_millis(100);
/// Longest pause between two visits of a group.
const VISIT_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Most visits in one turn. Requests get their turn in between.
const VISITS_AT_ONCE: usize = 64;
/// Largest number of groups with members.
pub(super) const GROUPS_MAX: usize = 10_000;
/// Pause after which an unknown member may try again while a new coordinator waits for former members.
const COMES_BACK_WITHIN: Duration = Duration::from_millis(100);
/// Largest number of members of a group.
pub(super) const MEMBERS_MAX: usize = 1000;

/// Commands to the owner of a coordinator.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Command {
    /// Answer a held heartbeat.
    Answer(Ticket, Result<Told, Box<ErrorDetail>>),
    /// Answer a Kafka client.
    Kafka(classic::Answer),
    /// Write to the log whether a group has members, with these members if they find room. Pass the result to
    /// [`Coordinator::noted`].
    Note(String, GroupValue, Option<Bytes>),
}

/// The numbers by which the coordinator recognises a late commit. 0 stands for a number that the caller does not tell.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommitOrder {
    /// Last epoch that the member has heard as the owner of the partitions.
    pub(super) member_epoch: u64,
    /// Counts the member's commits.
    pub(super) sequence: u64,
}

/// State of the coordinator; see the module.
#[derive(Debug, Default)]
pub(super) struct Coordinator {
    /// First epoch of new groups, above all epochs given before by this coordinator and former ones.
    pub(super) first_epoch: u64,
    pub(super) groups: BTreeMap<String, Group>,
    /// Groups of Kafka's classic protocol. No name is in both maps.
    pub(super) classic: BTreeMap<String, Classic>,
    /// The Kafka clients in those of `groups` that have or had some.
    pub(super) consumers: BTreeMap<String, Consumers>,
    /// Share groups. No other group has one of their names.
    pub(super) queues: Workers,
    log: MembershipLog,
    pub(super) visits: Visits,
    turned_at: Option<Duration>,
}

impl Coordinator {
    /// Takes over with the contents of the log. If a group had members that the log does not list, waits for them to come back.
    pub(super) fn new(leader_epoch: u32, kept: &BTreeMap<String, GroupOffsets>, now: Duration) -> Self {
        let first_epoch = u64::from(leader_epoch) << 32;
        let mut this = Self { first_epoch, turned_at: Some(now), ..Self::default() };
        this.queues.follow(kept);
        for (name, kept) in kept {
            let Some(value) = kept.group.filter(|value| value.has_members) else { continue };
            let (session, stored) = (from_ms(value.session_ms), Membership::read(kept.members.as_ref()));
            this.log.found(name, Note { has_members: true, session, lists_members: kept.members.is_some() });
            match stored {
                Some(stored) if stored.state() == State::Consumer => {
                    let mut group = Group::new(first_epoch, None, false);
                    this.consumers.insert(name.clone(), Consumers::restore(stored, &mut group, now));
                    this.groups.insert(name.clone(), group);
                }
                Some(stored) => {
                    this.classic.insert(name.clone(), Classic::restore(stored, now));
                }
                None => {
                    drop(this.groups.insert(name.clone(), Group::new(first_epoch, Some(now + session), true)))
                }
            }
        }
        this.visit_all(now);
        this
    }

    /// Must be called when the metadata has changed, because a topic may have other partitions now.
    pub(super) fn visit_all(&mut self, now: Duration) {
        self.groups.keys().chain(self.classic.keys()).for_each(|name| self.visits.plan(name, now));
    }

    pub(super) fn heartbeat(
        &mut self,
        name: &str,
        beat: Heartbeat,
        ticket: Ticket,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        if let Err(detail) = self.queues.refuse(name) {
            return vec![Command::Answer(ticket, Err(Box::new(detail)))];
        }
        if self.is_classic(name) {
            let message = format!("group {name} has Kafka clients as members; choose another group");
            return vec![Command::Answer(
                ticket,
                Err(Box::new(ErrorDetail::not_written(Reason::GroupActive, message))),
            )];
        }
        if self.classic.contains_key(name) {
            self.remove(name);
        }
        let known = self.groups.get(name);
        let crowded = known.map_or(self.groups.len() >= GROUPS_MAX, |group| {
            group.members.len() >= MEMBERS_MAX && !group.members.contains_key(&beat.member_id)
        });
        if crowded {
            let detail = ErrorDetail::not_written(
                Reason::MemoryPressure,
                "this node coordinates too many groups, or the group has too many members",
            );
            return vec![Command::Answer(ticket, Err(Box::new(detail.retry_after(Duration::from_secs(1)))))];
        }
        let first_epoch = self.first_epoch;
        let group =
            self.groups.entry(name.to_owned()).or_insert_with(|| Group::new(first_epoch, None, false));
        // A list of members in the log would lack this one.
        group.noted = self.log.makes_wait(name);
        let answers = group.heartbeat(beat, ticket, now, image);
        let mut commands = in_words(answers);
        commands.extend(self.settle(name, Vec::new(), now, image));
        commands
    }

    /// Ends each request that changes a group.
    pub(super) fn settle(
        &mut self,
        name: &str,
        answers: Vec<classic::Answer>,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        self.visits.plan(name, now + VISIT_SOON);
        self.update_log(name, answers, now, image)
    }

    /// Writes the state of a group if the log is behind, and sends the answers that need not wait for that. Forgets a group
    /// that nobody uses.
    fn update_log(
        &mut self,
        name: &str,
        answers: Vec<classic::Answer>,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        let has_changed = self.follow_members(name, now, image);
        let Some(wanted) = self.note(name) else {
            return answers.into_iter().map(Command::Kafka).collect();
        };
        let (answers, write) = self.log.update(name, wanted, has_changed, answers, now);
        let write = write.map(|note| {
            let value =
                GroupValue { has_members: note.has_members, changed_ms: 0, session_ms: to_ms(note.session) };
            Command::Note(name.to_owned(), value, note.lists_members.then(|| self.membership(name)).flatten())
        });
        if !self.log.knows(name) && !self.is_classic(name) {
            self.remove(name);
        }
        answers.into_iter().map(Command::Kafka).chain(write).collect()
    }

    /// The entry that the log should have for a group. `None` while it has no members but waits for some.
    fn note(&self, name: &str) -> Option<Note> {
        let (members, known, session, waits) = match self.groups.get(name) {
            Some(group) => {
                let known = self.consumers.get(name).map(Consumers::count);
                (group.members.len(), known, group.session_max(), group.wait_until.is_some())
            }
            None => {
                let Some(group) = self.classic.get(name) else { return Some(Note::default()) };
                let members = group.members.len();
                (members, Some(members), group.session_max(), group.come_back_until().is_some())
            }
        };
        let note =
            Note { has_members: members > 0, session, lists_members: known == Some(members) && !waits };
        (note.has_members || !waits).then_some(note)
    }

    fn membership(&self, name: &str) -> Option<Bytes> {
        match (self.groups.get(name), self.consumers.get(name)) {
            (Some(group), Some(consumers)) => consumers.membership(group).write(),
            (_, _) => self.classic.get(name)?.membership().write(),
        }
    }

    /// Takes a group of either kind out of memory. Returns until when it waited for members of a former coordinator.
    pub(super) fn remove(&mut self, name: &str) -> Option<Duration> {
        self.consumers.remove(name);
        let (epoch, wait_until) = match (self.groups.remove(name), self.classic.remove(name)) {
            (Some(group), _) => (group.epoch, group.wait_until),
            (None, Some(group)) => (self.classic_epoch(&group), group.come_back_until()),
            (None, None) => return None,
        };
        // Members that join later must get a later epoch than all members before.
        self.first_epoch = self.first_epoch.max(epoch + 1);
        wait_until
    }

    /// Takes the result of a [`Command::Note`].
    pub(super) fn noted(
        &mut self,
        name: &str,
        result: Result<Written, ErrorDetail>,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        let answers = self.log.written(name, &result, now).into_iter();
        // A classic group that the log has no room for at all still works, but a new coordinator will not wait for it.
        let is_full =
            |detail: &ErrorDetail| detail.reason() == Reason::OffsetsFull && self.classic.contains_key(name);
        let counts = result.as_ref().err().is_none_or(is_full);
        let answer =
            |answer: classic::Answer| if counts { answer } else { answer.refused(Refusal::Elsewhere) };
        let mut commands: Vec<Command> = answers.map(answer).map(Command::Kafka).collect();
        if let Some(group) = self.groups.get_mut(name) {
            group.noted = self.log.makes_wait(name);
            match result {
                Ok(_) => commands.extend(in_words(group.answers(now, image))),
                // Members that wait to join get the error, and try again.
                Err(detail) if !group.noted => {
                    let refuse = |ticket| Command::Answer(ticket, Err(Box::new(detail.clone())));
                    commands.extend(group.refuse_waiting().into_iter().map(refuse));
                }
                Err(_) => {}
            }
        }
        commands.extend(self.settle(name, Vec::new(), now, image));
        commands
    }

    /// Another node takes over. Returns the heartbeats that are held, and answers for waiting Kafka clients.
    pub(super) fn let_go(self) -> (Vec<Ticket>, Vec<classic::Answer>) {
        let held = self.groups.into_values().flat_map(|mut group| group.refuse_waiting()).collect();
        let waiting =
            self.classic.into_values().flat_map(|mut group| group.refuse_waiting(&Refusal::Elsewhere));
        (held, waiting.chain(self.log.let_go()).collect())
    }

    /// Time passes: visits the groups that are due.
    pub(super) fn tick(&mut self, now: Duration, image: &MetadataImage) -> Vec<Command> {
        let gap = self.turned_at.map_or(Duration::ZERO, |at| now.saturating_sub(at));
        self.turned_at = Some(now);
        self.queues.tick(now, if gap > OWN_PAUSE_MIN { gap } else { Duration::ZERO });
        if gap > OWN_PAUSE_MIN {
            self.groups.values_mut().for_each(|group| group.credit(gap));
            self.consumers.values_mut().for_each(|consumers| consumers.credit(gap));
            self.classic.values_mut().for_each(|group| group.credit(gap));
        }
        let due: Vec<String> =
            std::iter::from_fn(|| self.visits.take_due(now)).take(VISITS_AT_ONCE).collect();
        due.iter().flat_map(|name| self.visit(name, now, image)).collect()
    }

    /// Expires the sessions of a group, answers its held requests, and plans its next visit.
    fn visit(&mut self, name: &str, now: Duration, image: &MetadataImage) -> Vec<Command> {
        let mut commands = Vec::new();
        if let Some(group) = self.groups.get_mut(name) {
            group.expire(now);
            commands = in_words(group.answers(now, image));
        }
        let answers = self.classic.get_mut(name).map(|group| group.tick(now)).unwrap_or_default();
        commands.extend(self.update_log(name, answers, now, image));
        let of_members = match (self.groups.get(name), self.classic.get(name)) {
            (Some(group), _) => {
                [group.next_deadline(), self.consumers.get(name).and_then(Consumers::next_deadline)]
            }
            (None, Some(group)) => [group.next_deadline(), group.come_back_until()],
            (None, None) if self.log.knows(name) => [None, None],
            (None, None) => return commands,
        };
        let deadlines =
            of_members.into_iter().flatten().chain(self.log.write_at(name).filter(|at| *at > now));
        self.visits.plan(name, deadlines.fold(now + VISIT_PAUSE_MAX, Duration::min).max(now + VISIT_SOON));
        commands
    }

    /// Checks whether these offsets may be committed. Returns for each partition the epoch since which its
    /// owner has it.
    ///
    /// # Errors
    /// - UNKNOWN_MEMBER. It names a time to try again while members of a former coordinator may come back,
    ///   because this may be one of them.
    /// - NOT_PARTITION_OWNER, also if the commit is from an earlier time in which the member had the partition.
    /// - GROUP_ACTIVE if the caller is no member and the group has members.
    /// - EXPECTATION_FAILED if a later commit has arrived.
    pub(super) fn may_commit(
        &mut self,
        name: &str,
        member_id: &str,
        CommitOrder { member_epoch, sequence }: CommitOrder,
        partitions: &BTreeSet<PartitionId>,
    ) -> Result<BTreeMap<PartitionId, u64>, ErrorDetail> {
        self.queues.refuse(name)?;
        if member_id.is_empty() {
            self.check_idle(name)?;
            // This epoch is later than that of every owner until now. Members that join afterwards get later
            // epochs still.
            let since = self.groups.get(name).map_or(self.first_epoch, |group| group.epoch);
            return Ok(partitions.iter().map(|partition| (*partition, since)).collect());
        }
        let group = self.groups.get_mut(name);
        let expects = group.as_ref().is_some_and(|group| group.wait_until.is_some());
        let unknown = || {
            let message = format!("{member_id} is not a member of group {name}; join again");
            let detail = ErrorDetail::not_written(Reason::UnknownMember, message);
            if expects { detail.retry_after(COMES_BACK_WITHIN) } else { detail }
        };
        let group = group.filter(|group| group.members.contains_key(member_id)).ok_or_else(unknown)?;
        let since = |partition: &PartitionId| {
            let owner = || {
                let message =
                    format!("partition {partition} is not assigned to member {member_id} of group {name}");
                ErrorDetail::not_written(Reason::NotPartitionOwner, message)
            };
            let is_known = |since: &u64| member_epoch == 0 || *since <= member_epoch;
            Ok((*partition, group.held_since(member_id, partition).filter(is_known).ok_or_else(owner)?))
        };
        let since = partitions.iter().map(since).collect::<Result<_, ErrorDetail>>()?;
        if sequence > 0 && !group.take_commit(partitions, sequence) {
            let message = format!("a later commit of member {member_id} of group {name} has already arrived");
            return Err(ErrorDetail::not_written(Reason::ExpectationFailed, message));
        }
        Ok(since)
    }

    /// Checks that a group has no members, and that none may come back from a former coordinator.
    ///
    /// # Errors
    /// GROUP_ACTIVE.
    pub(super) fn check_idle(&self, name: &str) -> Result<(), ErrorDetail> {
        let members = match (self.groups.get(name), self.classic.get(name)) {
            (Some(group), _) if !group.members.is_empty() || group.wait_until.is_some() => {
                group.members.len()
            }
            (_, Some(group)) if !group.is_idle() => group.members.len(),
            (_, _) if self.queues.count(name) > 0 => self.queues.count(name),
            (_, _) => return Ok(()),
        };
        let message = match members {
            0 => format!("group {name} had members a moment ago, which may reconnect; try again later"),
            members => format!("group {name} has {}; stop them first", counted(members, "member")),
        };
        Err(ErrorDetail::not_written(Reason::GroupActive, message).retry_after(Duration::from_secs(10)))
    }

    /// Groups that have no members, wait for none to come back, and had no change since `before_ms`.
    pub(super) fn dead(&self, kept: &BTreeMap<String, GroupOffsets>, before_ms: u64) -> Vec<String> {
        let unused = |name: &String| self.reading(name) == Reading::Nothing;
        let dead = kept.iter().filter(|(name, kept)| unused(name) && expiry::is_dead(kept, before_ms));
        dead.map(|(name, _)| name.clone()).collect()
    }

    /// The topics that a group reads.
    pub(super) fn reading(&self, name: &str) -> Reading {
        let topics = match (self.groups.get(name), self.classic.get(name)) {
            // The state of a queue never expires. Otherwise accepted records would return, or a backlog would be skipped.
            (_, _) if self.queues.has(name) => None,
            (None, None) if !self.log.knows(name) => return Reading::Nothing,
            (Some(group), _) if !group.members.is_empty() && group.wait_until.is_none() => {
                // A member of a former coordinator may not have named its topics yet.
                let is_known = group.members.values().all(|member| !member.topics.is_empty());
                is_known.then(|| {
                    group.members.values().flat_map(|member| member.topics.iter().cloned()).collect()
                })
            }
            (_, Some(group)) if !group.members.is_empty() => group.subscribed(),
            (_, _) => None,
        };
        topics.map_or(Reading::Unknown, Reading::Topics)
    }

    /// Each group of consumers with members, and a number that changes with each of its rebalances.
    pub(super) fn epochs(&self) -> impl Iterator<Item = (&str, u64)> {
        let own = self.groups.iter().filter(|(_, group)| !group.members.is_empty());
        let classic = self.classic.iter().filter(|(_, group)| !group.members.is_empty());
        own.map(|(name, group)| (name.as_str(), group.epoch))
            .chain(classic.map(|(name, group)| (name.as_str(), group.rebalances())))
    }

    /// Number of members of each group that this coordinator knows.
    pub(super) fn members(&self) -> BTreeMap<&str, usize> {
        let classic = self.classic.iter().map(|(name, group)| (name.as_str(), group.members.len()));
        self.groups
            .iter()
            .map(|(name, group)| (name.as_str(), group.members.len()))
            .chain(classic)
            .chain(self.queues.counts())
            .collect()
    }

    /// Epoch and members of a group.
    pub(super) fn describe(
        &self,
        name: &str,
        now: Duration,
        image: &MetadataImage,
    ) -> Option<(u64, Vec<v1::GroupMember>)> {
        if let Some(group) = self.classic.get(name) {
            return Some((self.classic_epoch(group), group.describe(now, image)));
        }
        let Some(group) = self.groups.get(name) else { return Some((0, self.queues.members(name, now)?)) };
        let member = |(id, member): (&String, &super::group::Member)| v1::GroupMember {
            member_id: id.clone(),
            client: member.client.clone(),
            topics: member.topics.iter().cloned().collect(),
            assigned: super::request::by_topic(&group.assigned(id)),
            rebalancing: group.is_rebalancing(id),
            heartbeat_age_ms: millis(now.saturating_sub(member.heard_at)),
        };
        Some((group.epoch, group.members.iter().map(member).collect()))
    }

    /// Time of the next [`Coordinator::tick`] that has something to do.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.visits.next()
    }
}

fn in_words(answers: Vec<Answer>) -> Vec<Command> {
    let command = |(ticket, answer): Answer| {
        let answer = answer.map_err(|refused| {
            Box::new(match refused {
                Refused::UnknownMember => ErrorDetail::not_written(
                    Reason::UnknownMember,
                    "this client is not a member of the group; join again",
                ),
                Refused::Superseded => ErrorDetail::not_written(
                    Reason::ExpectationFailed,
                    "a later heartbeat has already arrived",
                ),
            })
        });
        Command::Answer(ticket, answer)
    };
    answers.into_iter().map(command).collect()
}

#[cfg(test)]
#[path = "coordinator_tests.rs"]
mod tests;

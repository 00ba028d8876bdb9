//! The groups of one partition of the internal topic, in one epoch of its leader. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::{GroupOffsets, GroupValue};

use super::classic::{self, Classic};
use super::expiry::{self, Reading};
use super::group::{Answer, Group, Heartbeat, Refused, Ticket, Told};

/// If more time than this passes between two turns, the coordinator itself was paused. Members are then not
/// counted as late.
const OWN_PAUSE_MIN: Duration = Duration::from_millis(500);
/// Largest number of groups with members.
pub(super) const GROUPS_MAX: usize = 10_000;
/// Pause before a refused note is written again.
const NOTE_AGAIN: Duration = Duration::from_millis(100);
/// Pause after which an unknown member may try again while a new coordinator waits for former members.
const COMES_BACK_WITHIN: Duration = Duration::from_millis(100);
/// Largest number of members of a group.
pub(super) const MEMBERS_MAX: usize = 1000;

/// Commands to the owner of a coordinator.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Command {
    /// Answer a held heartbeat.
    Answer(Ticket, Result<Told, Box<ErrorDetail>>),
    /// Answer a member of a classic group.
    Classic(classic::Answer),
    /// Write to the log whether a group has members, and pass the result to [`Coordinator::noted`].
    Note(String, GroupValue),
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
    /// Groups whose note is being written, with the session timeout in that note.
    noting: BTreeMap<String, Duration>,
    /// Session timeouts in the notes that were written.
    noted: BTreeMap<String, Duration>,
    /// Groups whose note was refused, with the time of the next attempt.
    again_at: BTreeMap<String, Duration>,
    turned_at: Option<Duration>,
}

impl Coordinator {
    /// Takes over with the contents of the log. If a group had members, waits for them to come back.
    pub(super) fn new(leader_epoch: u32, kept: &BTreeMap<String, GroupOffsets>, now: Duration) -> Self {
        let first_epoch = u64::from(leader_epoch) << 32;
        let mut this = Self { first_epoch, turned_at: Some(now), ..Self::default() };
        for (name, kept) in kept {
            if let Some(value) = kept.group.filter(|value| value.has_members) {
                let session = Duration::from_millis(u64::from(value.session_ms));
                this.groups.insert(name.clone(), Group::new(first_epoch, Some(now + session), true));
                this.noted.insert(name.clone(), session);
            }
        }
        this
    }

    pub(super) fn heartbeat(
        &mut self,
        name: &str,
        beat: Heartbeat,
        ticket: Ticket,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        if self.is_classic(name) {
            let message = format!("group {name} has Kafka clients as members; choose another group");
            return vec![Command::Answer(
                ticket,
                Err(Box::new(ErrorDetail::not_written(Reason::GroupActive, message))),
            )];
        }
        if let Some(unused) = self.classic.remove(name) {
            self.first_epoch = self.first_epoch.max(self.classic_epoch(&unused) + 1);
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
        let answers = group.heartbeat(beat, ticket, now, image);
        let mut commands = in_words(answers);
        commands.extend(self.note(name, now));
        commands
    }

    /// Writes a note for a group if it got its first member, lost its last member, or has a member with a
    /// longer session timeout.
    pub(super) fn note(&mut self, name: &str, now: Duration) -> Option<Command> {
        let Presence { has_members, waits, session, epoch } = self.presence(name, now)?;
        if self.noting.contains_key(name) {
            return None;
        }
        let noted = self.noted.get(name).copied();
        let value = |has_members| GroupValue {
            has_members,
            changed_ms: 0,
            session_ms: u32::try_from(session.as_millis()).unwrap_or(u32::MAX),
        };
        if !has_members {
            if waits {
                return None;
            }
            if noted.is_none() {
                // Members that join later must get a later epoch than all members before.
                self.first_epoch = self.first_epoch.max(epoch + 1);
                self.groups.remove(name);
                self.classic.remove(name);
                self.again_at.remove(name);
                return None;
            }
        } else if noted.is_some_and(|noted| noted >= session) {
            return None;
        }
        if self.again_at.get(name).is_some_and(|at| *at > now) {
            return None;
        }
        self.again_at.remove(name);
        self.noting.insert(name.to_owned(), session);
        Some(Command::Note(name.to_owned(), value(has_members)))
    }

    /// Tells whether anybody uses a group of either kind.
    fn presence(&self, name: &str, now: Duration) -> Option<Presence> {
        if let Some(group) = self.groups.get(name) {
            return Some(Presence {
                has_members: !group.members.is_empty(),
                waits: group.wait_until.is_some_and(|until| until > now),
                session: group.session_max(),
                epoch: group.epoch,
            });
        }
        let group = self.classic.get(name)?;
        Some(Presence {
            has_members: !group.members.is_empty(),
            waits: group.members.is_empty() && !group.is_unused(),
            session: group.session_max(),
            epoch: self.classic_epoch(group),
        })
    }

    /// Takes the result of a [`Command::Note`].
    pub(super) fn noted(
        &mut self,
        name: &str,
        has_members: bool,
        result: Result<(), ErrorDetail>,
        now: Duration,
        image: &MetadataImage,
    ) -> Vec<Command> {
        let Some(session) = self.noting.remove(name) else { return Vec::new() };
        let mut commands = Vec::new();
        match (result, has_members) {
            (Ok(()), true) => {
                self.noted.insert(name.to_owned(), session);
                if let Some(group) = self.groups.get_mut(name) {
                    group.noted = true;
                    commands.extend(in_words(group.answers(now, image)));
                }
            }
            (Ok(()), false) => {
                self.noted.remove(name);
                if let Some(group) = self.groups.get_mut(name) {
                    group.noted = false;
                }
            }
            (Err(detail), _) => {
                self.again_at.insert(name.to_owned(), now.saturating_add(NOTE_AGAIN));
                // Members that wait to join get the error, and try again.
                if let Some(group) = self.groups.get_mut(name).filter(|group| !group.noted) {
                    commands.extend(
                        group
                            .refuse_waiting()
                            .into_iter()
                            .map(|ticket| Command::Answer(ticket, Err(Box::new(detail.clone())))),
                    );
                }
                return commands;
            }
        }
        commands.extend(self.note(name, now));
        commands
    }

    /// Another node takes over. Returns the heartbeats that are held, and answers for waiting Kafka clients.
    pub(super) fn let_go(self) -> (Vec<Ticket>, Vec<classic::Answer>) {
        let held = self.groups.into_values().flat_map(|mut group| group.refuse_waiting()).collect();
        (held, self.classic.into_values().flat_map(Classic::let_go).collect())
    }

    /// Time passes: expires sessions and answers held heartbeats.
    pub(super) fn tick(&mut self, now: Duration, image: &MetadataImage) -> Vec<Command> {
        let gap = self.turned_at.map_or(Duration::ZERO, |at| now.saturating_sub(at));
        self.turned_at = Some(now);
        let mut commands = Vec::new();
        let names: Vec<String> = self.groups.keys().cloned().collect();
        for name in names {
            if let Some(group) = self.groups.get_mut(&name) {
                if gap > OWN_PAUSE_MIN {
                    group.credit(gap);
                }
                group.expire(now);
                commands.extend(in_words(group.answers(now, image)));
            }
            commands.extend(self.note(&name, now));
        }
        commands.extend(self.tick_classic(now, gap.checked_sub(OWN_PAUSE_MIN).map(|_| gap)));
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
            (_, _) => return Ok(()),
        };
        let message = match members {
            0 => format!("group {name} had members a moment ago, which may reconnect; try again later"),
            members => format!("group {name} has {members} members; stop them first"),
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
            (None, None) if !self.noting.contains_key(name) => return Reading::Nothing,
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

    /// Number of members of each group that this coordinator knows.
    pub(super) fn members(&self) -> BTreeMap<&str, usize> {
        let classic = self.classic.iter().map(|(name, group)| (name.as_str(), group.members.len()));
        self.groups.iter().map(|(name, group)| (name.as_str(), group.members.len())).chain(classic).collect()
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
        let group = self.groups.get(name)?;
        let member = |(id, member): (&String, &super::group::Member)| v1::GroupMember {
            member_id: id.clone(),
            client: member.client.clone(),
            topics: member.topics.iter().cloned().collect(),
            assigned: super::request::by_topic(&group.assigned(id)),
            rebalancing: group.is_rebalancing(id),
            heartbeat_age_ms: u64::try_from(now.saturating_sub(member.heard_at).as_millis())
                .unwrap_or(u64::MAX),
        };
        Some((group.epoch, group.members.iter().map(member).collect()))
    }

    /// Time of the next [`Coordinator::tick`] that has something to do.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let classic = self.classic.values().filter_map(Classic::next_deadline);
        self.groups.values().filter_map(Group::next_deadline).chain(classic).min()
    }

    /// Takes a group that only waits for members of a former coordinator out of the map, and returns until when
    /// it waits. `None` if the group has members of our own protocol.
    pub(super) fn take_waiting(&mut self, name: &str) -> Option<Option<Duration>> {
        match self.groups.get(name) {
            Some(group) if !group.members.is_empty() => None,
            Some(_) => self.groups.remove(name).map(|group| {
                // Its members had earlier epochs than all that come now.
                self.first_epoch = self.first_epoch.max(group.epoch + 1);
                group.wait_until
            }),
            None => Some(None),
        }
    }
}

/// Use of a group, whatever its protocol.
struct Presence {
    has_members: bool,
    /// Members may still come.
    waits: bool,
    session: Duration,
    epoch: u64,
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

//! Compares the facts about a source and its copy. Pure.

use std::ops::Range;

use plimsoll_proto::v1::{CopyFlaw, FlawKind};

use super::{Acceptance, Account, Kind, Shortfall, State};
use crate::error::AFRESH;
use crate::source::logs::Ends;

/// Everything that is known about the chosen topics, their groups and the ACLs.
#[derive(Default)]
pub(crate) struct Facts {
    pub(crate) topics: Vec<(String, TopicFact)>,
    pub(crate) partitions: Vec<PartitionFacts>,
    pub(crate) groups: Vec<(String, GroupFact)>,
    pub(crate) commits: Vec<CommitFacts>,
    pub(crate) acls: Vec<AclFact>,
    /// False if the operator moves the ACLs.
    pub(crate) copies_acls: bool,
}

pub(crate) enum TopicFact {
    Missing,
    /// Each of these has the reason.
    Taken(&'static str),
    Orphan(String),
    Stopped(String),
    Unknown(String),
    CompactedHere,
    /// The names of the settings that differ.
    OwnSettings(Vec<String>),
}

#[derive(Clone, Debug)]
pub(crate) struct PartitionFacts {
    pub(crate) topic: String,
    pub(crate) index: u32,
    pub(crate) logs: Logs,
    pub(crate) flaws: Vec<CopyFlaw>,
    /// `None` if nobody has compared the records.
    pub(crate) checked: Option<Checked>,
}

#[derive(Clone, Debug)]
pub(crate) enum Logs {
    Known { theirs: Ends, ours: Range<u64> },
    Stopped(String),
    Unknown(String),
}

/// The result of a comparison of all records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Checked {
    /// With their number.
    Equal(u64),
    Differs(String),
    Unknown(String),
}

pub(crate) enum GroupFact {
    /// The source does not let the mirror read the group. True if `--groups` names it.
    Hidden(bool),
    /// With the reason.
    InvalidName(String),
    /// The group has commits in a copy, but the source has no such group.
    OnlyHere,
    Unknown(String),
}

#[derive(Clone, Debug)]
pub(crate) struct CommitFacts {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) index: u32,
    pub(crate) theirs: u64,
    pub(crate) ours: Option<u64>,
    /// True if no mirror will bring this commit, because it was offered already.
    pub(crate) is_final: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AclFact {
    pub(crate) checksum: u64,
    /// The rule, or the reason why it can't come.
    pub(crate) text: String,
    pub(crate) state: AclState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclState {
    Pending,
    Refused,
    Unknown,
    RemovedHere,
    RemovedThere,
}

pub(crate) fn compare(facts: &Facts, accepted: &[Acceptance]) -> Account {
    let mut entries = Entries::new(accepted);
    for (name, fact) in &facts.topics {
        entries.topic(name, fact);
    }
    for partition in &facts.partitions {
        entries.partition(partition);
    }
    for (name, fact) in &facts.groups {
        entries.group(name, fact);
    }
    for commit in &facts.commits {
        entries.commit(commit);
    }
    entries.acls(&facts.acls, facts.copies_acls);
    entries.finish()
}

/// The thing that a shortfall is about.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    Topic(&'a str),
    Partition(&'a str, u32),
    Group(&'a str),
    /// A group, and a partition.
    Commit(&'a str, &'a str, u32),
    /// With its checksum.
    Acl(u64),
}

/// An account that is being written.
pub(crate) struct Entries<'a> {
    accepted: &'a [Acceptance],
    all: Vec<Shortfall>,
}

/// A range for people.
pub(crate) fn offsets(range: Range<u64>) -> String {
    format!("the offsets {} to {}", range.start, range.end.saturating_sub(1))
}

impl<'a> Entries<'a> {
    pub(crate) fn new(accepted: &'a [Acceptance]) -> Self {
        Self { accepted, all: Vec::new() }
    }

    pub(crate) fn finish(self) -> Account {
        Account::default().and(Account(self.all))
    }

    pub(crate) fn add(&mut self, kind: Kind, subject: Subject<'_>, state: State, detail: impl Into<String>) {
        let (name, topic, group) = match subject {
            Subject::Topic(topic) => (topic.to_owned(), topic, ""),
            Subject::Partition(topic, index) => (format!("{topic}/{index}"), topic, ""),
            Subject::Group(group) => (group.to_owned(), "", group),
            Subject::Commit(group, topic, index) => (format!("{group}@{topic}/{index}"), topic, group),
            Subject::Acl(checksum) => (format!("{checksum:016x}"), "", ""),
        };
        let is_accepted =
            state != State::Noted && self.accepted.iter().any(|it| it.covers(kind, &name, topic));
        self.all.push(Shortfall {
            id: format!("{}:{name}", kind.name()),
            state: if is_accepted { State::Accepted } else { state },
            detail: detail.into(),
            kind,
            topic: topic.to_owned(),
            group: group.to_owned(),
        });
    }

    fn topic(&mut self, name: &str, fact: &TopicFact) {
        let (kind, state, detail) = match fact {
            TopicFact::Missing => (
                Kind::NotCopied,
                State::Passing,
                "it is not mirrored yet, or lacks partitions; wait, or choose the topics with --topics"
                    .to_owned(),
            ),
            TopicFact::Taken(why) => (Kind::NameTaken, State::Lasting, (*why).to_owned()),
            TopicFact::Orphan(why) => (Kind::SourceGone, State::Lasting, why.clone()),
            TopicFact::Stopped(why) => (Kind::Stopped, State::Lasting, why.clone()),
            TopicFact::Unknown(why) => (Kind::Unknown, State::Passing, why.clone()),
            TopicFact::CompactedHere => (
                Kind::CompactedHere,
                State::Lasting,
                format!("this cluster cleans the topic, and the source does not; {AFRESH}"),
            ),
            TopicFact::OwnSettings(names) => (
                Kind::OwnSettings,
                State::Noted,
                format!(
                    "its settings were changed or are protected here, so the mirror leaves them alone; these differ: {}",
                    names.join(", ")
                ),
            ),
        };
        self.add(kind, Subject::Topic(name), state, detail);
    }

    fn partition(&mut self, facts: &PartitionFacts) {
        let subject = Subject::Partition(&facts.topic, facts.index);
        match &facts.logs {
            Logs::Known { theirs, ours } => self.ends(subject, *theirs, ours),
            Logs::Stopped(why) => self.add(Kind::Stopped, subject, State::Lasting, why),
            Logs::Unknown(why) => self.add(Kind::Unknown, subject, State::Passing, why),
        }
        match &facts.checked {
            Some(Checked::Differs(why)) => self.add(Kind::Differs, subject, State::Lasting, why),
            Some(Checked::Unknown(why)) => {
                self.add(
                    Kind::Unknown,
                    subject,
                    State::Passing,
                    format!("the records were not compared: {why}"),
                );
            }
            Some(Checked::Equal(_)) | None => {}
        }
        for flaw in &facts.flaws {
            self.flaw(subject, flaw, facts);
        }
    }

    fn ends(&mut self, subject: Subject<'_>, theirs: Ends, ours: &Range<u64>) {
        let deleted = theirs.start..ours.start.min(theirs.end);
        if !deleted.is_empty() {
            let detail = format!(
                "the source still has {}, which this cluster has deleted; {AFRESH}",
                offsets(deleted)
            );
            self.add(Kind::DeletedHere, subject, State::Lasting, detail);
        }
        if ours.end < theirs.end {
            let why = if ours.end >= theirs.stable {
                "a transaction is open"
            } else {
                "see `plimsoll mirror status`"
            };
            let detail = format!("the copy ends at {}, and the source at {}; {why}", ours.end, theirs.end);
            self.add(Kind::Behind, subject, State::Passing, detail);
        }
    }

    fn flaw(&mut self, subject: Subject<'_>, flaw: &CopyFlaw, facts: &PartitionFacts) {
        let range = offsets(flaw.from..flaw.to);
        match (flaw.kind(), &facts.checked) {
            (FlawKind::Skipped, _) => {
                let detail = format!("the source deleted records among {range} before they were copied");
                self.add(Kind::Skipped, subject, State::Noted, detail);
            }
            (FlawKind::Diverged, _) if !matches!(facts.logs, Logs::Stopped(_)) => {
                self.add(Kind::Stopped, subject, State::Lasting, crate::standing::diverged(flaw));
            }
            (FlawKind::DoubtedKeys, None) => {
                let detail =
                    "the copy took longer than delete.retention.ms, and its keys are not compared yet";
                self.add(Kind::StaleKeys, subject, State::Passing, detail);
            }
            (FlawKind::StaleKeys, None) => {
                let detail =
                    "the copy keeps keys whose tombstones it has missed; `plimsoll mirror verify` names one";
                self.add(Kind::StaleKeys, subject, State::Lasting, detail);
            }
            (FlawKind::DoubtedKeys | FlawKind::StaleKeys, Some(_))
            | (FlawKind::Diverged | FlawKind::EqualKeys | FlawKind::Unspecified, _) => {}
        }
    }

    fn group(&mut self, name: &str, fact: &GroupFact) {
        let subject = Subject::Group(name);
        match fact {
            GroupFact::Hidden(is_chosen) => {
                let state = if *is_chosen { State::Lasting } else { State::Noted };
                let detail = "the source does not let the mirror read this group, so none of its commits comes; allow Describe, or choose the groups with --groups";
                self.add(Kind::Group, subject, state, detail);
            }
            GroupFact::InvalidName(why) => self.add(Kind::Group, subject, State::Lasting, why),
            GroupFact::OnlyHere => {
                let detail = "the source has no such group, but it keeps its offsets here; `plimsoll group delete` removes them";
                self.add(Kind::Commit, subject, State::Noted, detail);
            }
            GroupFact::Unknown(why) => self.add(Kind::Unknown, subject, State::Passing, why),
        }
    }

    fn commit(&mut self, facts: &CommitFacts) {
        let CommitFacts { group, topic, index, theirs, ours, is_final } = facts;
        let subject = Subject::Commit(group, topic, *index);
        let both = match ours {
            Some(ours) => format!("the group is at offset {ours} here, and at {theirs} in the source"),
            None => format!("the group has no commit here, and is at offset {theirs} in the source"),
        };
        if *ours > Some(*theirs) {
            self.add(Kind::Commit, subject, State::Noted, format!("{both}; it keeps its offset"));
        } else if *ours < Some(*theirs) && *is_final {
            let advice = "it would read records again; stop it, and move it with `plimsoll group reset`";
            self.add(Kind::Commit, subject, State::Lasting, format!("{both}; {advice}"));
        } else if *ours < Some(*theirs) {
            let why = "the mirror has not copied the commit yet, or the group has one of its own here";
            self.add(Kind::Commit, subject, State::Passing, format!("{both}; {why}"));
        }
    }

    fn acls(&mut self, acls: &[AclFact], are_copied: bool) {
        for AclFact { checksum, text, state } in acls {
            let (kind, state, detail) = match state {
                AclState::RemovedHere => {
                    (Kind::Acl, State::Noted, format!("{text}: it was removed here, and stays away"))
                }
                _ if !are_copied => {
                    (Kind::Acl, State::Noted, format!("{text}: no mirror copies ACLs at present"))
                }
                AclState::RemovedThere => (
                    Kind::Acl,
                    State::Lasting,
                    format!(
                        "{text}: the source has removed it, but it still acts here; see `plimsoll acl remove`"
                    ),
                ),
                AclState::Pending => (Kind::Acl, State::Passing, format!("{text}: it is not copied yet")),
                AclState::Refused => (Kind::Acl, State::Lasting, text.clone()),
                AclState::Unknown => (Kind::Unknown, State::Passing, text.clone()),
            };
            self.add(kind, Subject::Acl(*checksum), state, detail);
        }
    }
}

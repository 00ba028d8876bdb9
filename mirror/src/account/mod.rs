//! The one account of the differences between a source and its copy. Every verdict of the mirror comes from it.
//!
//! ```text
//!   survey: asks both sides --> Facts --> compare (pure) --> Account --> plan, status, verify, promote, the alert
//! ```

mod compare;
mod promoted;
mod survey;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use plimsoll_proto::mirror::{SHORTFALLS_MAX, shortened};
use plimsoll_proto::v1;
use serde::Serialize;

pub(crate) use self::compare::{AclFact, AclState, Checked, Entries, Subject, offsets};
pub(crate) use self::survey::{Extras, SourceView, account, settle, settle_again};

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $name:literal,)*) => {
        /// The kind of a [`Shortfall`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind { $($(#[$doc])* $kind,)* }

        impl Kind {
            const ALL: &[Self] = &[$(Self::$kind,)*];

            /// The beginning of an id.
            pub fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
            }
        }
    };
}

kinds! {
    /// Another topic has the name here, or the name is reserved.
    NameTaken "name-taken",
    /// The source has deleted the topic, or has made it again.
    SourceGone "source-gone",
    /// The copy of a partition can't go on.
    Stopped "stopped",
    /// Both sides have other records at the same offsets.
    Differs "differs",
    /// A producer has written to the source after the promotion.
    WrittenLater "written-later",
    /// The promotion has not stored the state of the source.
    CannotTell "cannot-tell",
    /// The source still has records that this cluster has deleted.
    DeletedHere "deleted-here",
    /// Only this side cleans the topic.
    CompactedHere "compacted-here",
    /// The copy has keys that the source has deleted, or may have some.
    StaleKeys "stale-keys",
    /// After the promotion, our limits delete records that a group has not read.
    Unread "unread",
    /// After the promotion, our limits delete records that the source still has.
    Limits "limits",
    /// A topic or some of its partitions are not here.
    NotCopied "not-copied",
    /// The copy ends before the source does.
    Behind "behind",
    /// The commit of a group differs.
    Commit "commit",
    /// No commit of a group comes.
    Group "group",
    /// Only one side has an ACL.
    Acl "acl",
    /// A side has not answered.
    Unknown "unknown",
    /// The source deleted records before they were copied.
    Skipped "skipped",
    /// The copy keeps settings of its own.
    OwnSettings "own-settings",
    /// The mirror no longer copies the topic.
    Promoted "promoted",
}

/// The outlook of a [`Shortfall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Somebody must close it, or accept it.
    Lasting,
    /// A running mirror closes it.
    Passing,
    /// `--accept` names it.
    Accepted,
    /// It follows from a choice that somebody has made. It fails no command.
    Noted,
}

/// One difference between a source and its copy. Its texts may come from the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Shortfall {
    /// The value for `--accept`: the kind, and a topic, a partition, a group or an ACL.
    pub id: String,
    /// See [`State`].
    pub state: State,
    /// For people.
    pub detail: String,
    /// See [`Kind`].
    #[serde(skip)]
    pub kind: Kind,
    #[serde(skip)]
    topic: String,
    #[serde(skip)]
    group: String,
}

impl Shortfall {
    /// True if it fails `verify` and `promote`.
    pub fn is_open(&self) -> bool {
        self.state <= State::Passing
    }

    /// True if the source has a record, a commit or an ACL that the copy lacks, or may lack.
    pub fn is_lack(&self) -> bool {
        let is_own_choice =
            matches!(self.kind, Kind::OwnSettings | Kind::Promoted | Kind::Commit | Kind::Acl);
        self.state != State::Noted || !is_own_choice
    }
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.id, self.detail)
    }
}

/// The value of `--accept`. `KIND:TOPIC` covers all partitions of a topic, and `KIND:*` all shortfalls of a kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acceptance {
    kind: Kind,
    subject: String,
}

impl FromStr for Acceptance {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, subject) = text.split_once(':').unwrap_or((text, ""));
        match Kind::ALL.iter().find(|kind| kind.name() == name) {
            Some(kind) if !subject.is_empty() => Ok(Self { kind: *kind, subject: subject.to_owned() }),
            Some(_) | None => {
                let names: Vec<_> = Kind::ALL.iter().map(|kind| kind.name()).collect();
                Err(format!(
                    "give the id of a shortfall, such as limits:orders; the kinds are {}",
                    names.join(", ")
                ))
            }
        }
    }
}

impl Acceptance {
    /// True if it names the shortfall of this kind, subject and topic.
    pub(crate) fn covers(&self, kind: Kind, subject: &str, topic: &str) -> bool {
        let is_of_topic = topic == self.subject && !matches!(kind, Kind::Commit | Kind::Unread);
        self.kind == kind && (self.subject == "*" || self.subject == subject || is_of_topic)
    }

    /// True if it names the shortfall with this id.
    pub fn covers_id(&self, id: &str) -> bool {
        let Ok(Self { kind, subject }) = id.parse() else { return false };
        self.covers(kind, &subject, subject.split('/').next().unwrap_or_default())
    }
}

/// All shortfalls. The gravest come first.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(transparent)]
pub struct Account(Vec<Shortfall>);

impl Account {
    /// The shortfalls in their order.
    pub fn iter(&self) -> impl Iterator<Item = &Shortfall> {
        self.0.iter()
    }

    /// The shortfalls that fail `verify` and `promote`.
    pub fn open(&self) -> impl Iterator<Item = &Shortfall> {
        self.iter().filter(|shortfall| shortfall.is_open())
    }

    /// True if a running mirror can't complete the copy.
    pub fn has_lasting(&self) -> bool {
        self.iter().any(|shortfall| shortfall.state == State::Lasting)
    }

    /// Both accounts as one.
    pub(crate) fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self.0.sort_by_key(|shortfall| (shortfall.state, shortfall.kind));
        self
    }

    /// Leaves out what a running mirror will close.
    pub(crate) fn without_passing(mut self) -> Self {
        self.0.retain(|shortfall| shortfall.state != State::Passing || shortfall.kind == Kind::Unknown);
        self
    }

    /// The account for the controllers. `None` if it would end an alert although some facts are missing.
    pub(crate) fn to_report(&self) -> Option<v1::MirrorAccount> {
        let is_short = self.has_lasting();
        if !is_short && self.open().any(|shortfall| shortfall.kind == Kind::Unknown) {
            return None;
        }
        let mut lasting = self.iter().filter(|shortfall| shortfall.state != State::Passing);
        let listed = lasting.by_ref().take(SHORTFALLS_MAX).map(|shortfall| v1::MirrorShortfall {
            id: shortened(&shortfall.id),
            detail: shortened(&shortfall.detail),
            is_accepted: !shortfall.is_open(),
            topic: shortened(&shortfall.topic),
            group: shortened(&shortfall.group),
        });
        let shortfalls = listed.collect();
        Some(v1::MirrorAccount {
            shortfalls,
            unlisted: lasting.count().try_into().unwrap_or(u32::MAX),
            is_short,
        })
    }
}

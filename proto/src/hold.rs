//! The words for each reason that keeps records on a disk. Refusals, health, dry runs and the console share them.

use crate::v1::{SpaceHold, TopicHolder};

/// The code of the alert and of the finding for a topic that fills a disk.
pub const RUNAWAY_CODE: &str = "TOPIC_FILLS_DISK";

/// The end of a sentence about a topic, which names its clients. Empty if none is known.
pub fn written_by(clients: &[String]) -> String {
    if clients.is_empty() { String::new() } else { format!("; it is written by {}", clients.join(", ")) }
}

/// The end of a clause about a refused topic, which gives its figures. Empty if a node of version 0.3 has told none.
pub fn because(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(": {reason}") }
}

impl TopicHolder {
    /// The reason why records are unread, as a clause. `group` names the group, such as "group billing".
    pub fn in_words(self, group: &str) -> String {
        match self {
            Self::Group => format!("{group} is furthest behind"),
            Self::NoGroup => "no group has committed an offset there".to_owned(),
            Self::Unknown => "the coordinators of the groups have not told what was read".to_owned(),
        }
    }
}

impl SpaceHold {
    /// True if only a change that deletes more records ends the hold. A protected topic refuses such changes.
    pub fn needs_lower_limits(self) -> bool {
        matches!(
            self,
            Self::Retention | Self::Group | Self::MinRetention | Self::LiveKeys | Self::CompactionLag
        )
    }

    /// The name in documents.
    pub fn name(self) -> &'static str {
        self.words().0
    }

    /// The reason, as it follows "the records", for example "are not uploaded yet".
    pub fn in_words(self) -> &'static str {
        self.words().1
    }

    /// The step that releases the records.
    pub fn release(self) -> &'static str {
        self.words().2
    }

    fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Unspecified => {
                ("unknown", "are kept for a reason that this version does not know", "upgrade it")
            }
            Self::Retention => {
                ("retention", "have not expired", "give the topic a limit of size, or a lower one")
            }
            Self::Uncommitted => {
                ("uncommitted", "are not committed", "bring the other replicas back, or lower --min-in-sync")
            }
            Self::Transaction => {
                ("transaction", "wait for an open transaction", "end it, see `plimsoll transaction list`")
            }
            Self::Group => (
                "group",
                "wait for a consumer group",
                "let the group catch up, or set --on-pressure trim-past-groups",
            ),
            Self::MinRetention => ("min_retention", "are too young to be trimmed", "lower --min-retention"),
            Self::Leader => ("leader", "wait for their leader to trim them", "bring the leader back"),
            Self::Clock => ("clock", "have no known age", "let the node reach the controllers"),
            Self::Upload => {
                ("upload", "are not uploaded yet", "check the object store with `plimsoll doctor`")
            }
            Self::LiveKeys => {
                ("live_keys", "are the last of their keys", "delete keys, or lower --delete-retention")
            }
            Self::Tombstones => (
                "tombstones",
                "include expired tombstones that another replica needs",
                "repair or move that replica",
            ),
            Self::CompactionLag => {
                ("compaction_lag", "are too young to be cleaned", "lower --min-compaction-lag")
            }
            Self::CleaningRoom => ("cleaning_room", "can't be cleaned without room", "free a few megabytes"),
            Self::Repair => {
                ("repair", "are not cleaned until the replica is repaired", "see `plimsoll cluster health`")
            }
            Self::Unread => (
                "unread",
                "are kept until all groups have read them",
                "let the groups catch up, so that its limits apply",
            ),
            Self::Protected => ("protected", "belong to a protected topic", "add room, or move its replicas"),
        }
    }
}

//! Feature levels: which formats and rules the servers of a cluster may use (`docs/rfcs/0023-feature-levels.md`).
//!
//! A server uses a [`Feature`] only when the cluster has committed its level. Until then it writes and sends nothing that a
//! server of the lower level would misread.

use std::fmt;

use crate::v1::{ErrorDetail, Reason, TopicConfig};

/// The command that raises the level of a cluster.
pub const RAISE_COMMAND: &str = "plimsoll cluster finalize";

/// The feature level of a cluster or a data directory. It never falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(u32);

impl FeatureLevel {
    /// The level of clusters whose servers know no levels.
    pub const FIRST: Self = Self(1);
    /// The lowest level that this build runs at: that of the release before. Data of lower levels is migrated to it.
    pub const OLDEST: Self = Self(15);
    /// The highest level that this build runs at.
    pub const NEWEST: Self = Self(16);
    /// The highest level of the last release. The features of a level above it may still change.
    pub const RELEASED: Self = Self(15);

    /// Reads a level from a message or a file. Servers that know no levels leave the field at 0.
    pub const fn from_wire(level: u32) -> Self {
        if level == 0 { Self::FIRST } else { Self(level) }
    }

    /// The number of the level, from 1.
    pub const fn to_wire(self) -> u32 {
        self.0
    }

    /// True if this build can read data of this level.
    pub fn is_supported(self) -> bool {
        self <= Self::NEWEST
    }

    /// True if servers may use the feature at this level.
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.level()
    }

    /// Checks that a request may use the feature.
    ///
    /// # Errors
    /// `FEATURE_DISABLED`, with the command that enables the feature.
    pub fn require(self, feature: Feature) -> Result<(), Box<ErrorDetail>> {
        if self.has(feature) {
            return Ok(());
        }
        let text = format!(
            "{feature} needs feature level {}, but the cluster is at level {self}; upgrade every server, then run `{RAISE_COMMAND}`",
            feature.level()
        );
        Err(Box::new(ErrorDetail::not_written(Reason::FeatureDisabled, text)))
    }

    /// Checks that a topic may have this many partitions. Controllers of lower levels ignore an entry with more than 4,096.
    ///
    /// # Errors
    /// As [`FeatureLevel::require`].
    pub fn allow_partitions(self, partitions: u32) -> Result<(), Box<ErrorDetail>> {
        if partitions <= 4096 { Ok(()) } else { self.require(Feature::ManyPartitions) }
    }

    /// Checks that a topic may have this configuration.
    ///
    /// # Errors
    /// As [`FeatureLevel::require`].
    pub fn allow_config(self, config: &TopicConfig) -> Result<(), Box<ErrorDetail>> {
        self.allow_partitions(config.partitions)?;
        let given = crate::settings::ALL.iter().filter(|setting| setting.own_value(config).is_some());
        let newest = given.filter_map(|setting| setting.feature).max_by_key(|feature| feature.level());
        newest.map_or(Ok(()), |feature| self.require(feature))
    }

    /// Checks that a new topic of a user may have this name. Servers of lower levels take such a name for damage, or for that
    /// of an internal topic.
    ///
    /// # Errors
    /// As [`FeatureLevel::require`].
    pub fn allow_topic_name(self, name: &str) -> Result<(), Box<ErrorDetail>> {
        let is_new = name.len() > 200 || name.starts_with("__") || name.contains("..");
        if is_new { self.require(Feature::KafkaTopicNames) } else { Ok(()) }
    }

    /// The features that this level lacks and `higher` has.
    pub fn gains(self, higher: Self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| !self.has(*feature) && higher.has(*feature))
    }
}

const _: () =
    assert!(FeatureLevel::NEWEST.0 <= FeatureLevel::RELEASED.0 + 1, "a release adds at most one level");

const _: () = assert!(FeatureLevel::OLDEST.0 + 1 == FeatureLevel::NEWEST.0, "a release runs at two levels");

/// A server of an older version runs in a cluster that is below [`FeatureLevel::OLDEST`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{server} runs an older version, and the cluster is below feature level {}, so this server stops; either stop all servers and then start the new ones, or first upgrade all servers to version 0.3 and run `{RAISE_COMMAND}`",
    FeatureLevel::OLDEST
)]
pub struct OlderServer {
    /// Names that server, such as "controller 2".
    pub server: String,
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::OLDEST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

macro_rules! features {
    ($($name:ident = $level:literal, $words:literal;)*) => {
        /// A format or rule that servers of a lower level do not know.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $(#[doc = $words] $name,)*
        }

        impl Feature {
            /// All features, oldest first.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The level that enables the feature.
            pub const fn level(self) -> FeatureLevel {
                match self {
                    $(Self::$name => FeatureLevel($level),)*
                }
            }
        }

        impl fmt::Display for Feature {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$name => $words,)*
                })
            }
        }
    };
}

features! {
    CutSegments = 2, "deleting a part of a segment";
    GrowingOffsets = 2, "a store of consumer offsets that grows";
    TopicSizeLimit = 2, "a size limit for a whole topic";
    WaitingReplicas = 2, "a new replica on a node that is full or down";
    AddReplicas = 2, "raising the number of replicas of a topic";
    FormerMembers = 2, "waiting for former in-sync replicas after a power loss";
    KafkaSettings = 3, "storing topic settings as Kafka clients give them";
    TimestampRules = 3, "a rule for the timestamps of a topic";
    KafkaTopicNames = 3, "a topic name that has over 200 characters, begins with '__' or contains '..'";
    ChosenNodes = 3, "choosing the nodes of new partitions";
    StoredMembers = 3, "storing the members of Kafka groups";
    Quotas = 3, "a quota for users and clients";
    AnyCompressionRatio = 3, "a batch that is compressed more than 1,024 times";
    AuditMode = 3, "the audit mode for permissions";
    KafkaAccess = 3, "using Kafka's ACLs and SCRAM credentials";
    FreeUserNames = 3, "a user name with any characters";
    Compaction = 4, "cleaning a compacted topic";
    Transactions = 5, "a transaction";
    ManyPartitions = 6, "a topic with more than 4,096 partitions";
    ObjectStore = 6, "moving records to an object store";
    StoreClaims = 7, "keeping a copy of the cluster out of its object store";
    RunawayTopics = 8, "stopping only the topics that fill a disk";
    SelfHealing = 9, "a cluster that moves replicas to wherever there is room";
    ClusterSettings = 10, "a default for new topics, or a setting of a group";
    FollowingMinimum = 10, "a minimum of in-sync replicas that follows the number of replicas";
    ObjectRepairs = 11, "repairing lost objects";
    Spilling = 11, "spilling into the object store, pausing uploads, or turning remote storage off";
    Backup = 11, "a back-up in the object store";
    WholeAcls = 12, "a permission that denies, or is for a host, a group of users, or the settings of groups";
    ManyRules = 12, "having more than 1,000 permissions, or more than 256 KiB of them";
    Logins = 12, "a setting for tokens, or for the names in certificates";
    Actors = 12, "naming the user of each change";
    Mirrors = 13, "a mirror of another cluster";
    Queues = 14, "a share group";
    DistinctProducerIds = 15, "producer ids that no other cluster gives out";
    IssuerOptions = 15, "several audiences, a fallback claim, a separator, a proxy or other kinds of tokens for an issuer";
    ResetTopics = 15, "naming the topic in the event about reset offsets";
    FindingAlerts = 15, "alerts for all findings that need a person";
    FloodClients = 15, "naming the clients of a stopped topic in its alert";
    DiskDrain = 15, "draining or removing one disk of a node";
    MemoryHandover = 15, "moving the leaders of a node that lacks memory";
    KeptChanges = 15, "keeping the record of who changed what longer than routine events";
    KeptUnread = 15, "a size limit that keeps unread records";
    TopicCompression = 15, "compressing the records of a topic at the leader";
    ProtectedTopics = 15, "protecting a topic";
    MirrorNotes = 15, "storing the stops, the account and the copied ACLs of a mirror";
    GrowingQueues = 15, "a share group that begins added partitions at their first record";
    PostponedLetters = 15, "a share group that goes on while its dead letters wait";
    LetterAuthors = 15, "checking dead letters against the permissions of the user who set them up";
    GroupDefaults = 15, "a default for all share groups";
    SafeRecovery = 15, "recovering a cluster, and keeping the offsets of groups in step with the records";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_above_the_level_is_refused_with_the_command_that_enables_it() {
        let refusal = FeatureLevel::FIRST.require(Feature::TopicSizeLimit).expect_err("level 2");
        assert_eq!(refusal.reason(), Reason::FeatureDisabled);
        assert!(refusal.message.contains("level 2") && refusal.message.contains(RAISE_COMMAND));
        assert_eq!(FeatureLevel::NEWEST.require(Feature::TopicSizeLimit), Ok(()));
    }

    #[test]
    fn names_and_timestamps_that_earlier_servers_misread_wait_for_their_level() {
        let (before, plain) = (FeatureLevel(2), TopicConfig::default());
        for name in ["__a", "a..b", &"x".repeat(201)] {
            assert!(before.allow_topic_name(name).is_err(), "{name}");
            assert_eq!(FeatureLevel::NEWEST.allow_topic_name(name), Ok(()));
        }
        assert_eq!(before.allow_topic_name(&"_.".repeat(100)), Ok(()));
        for config in [
            TopicConfig { log_append_time: true, ..plain },
            TopicConfig { timestamp_before_ms_max: 1, ..plain },
            TopicConfig { timestamp_after_ms_max: 1, ..plain },
        ] {
            assert!(before.allow_config(&config).is_err(), "{config:?}");
            assert_eq!(FeatureLevel::NEWEST.allow_config(&config), Ok(()));
        }
        assert_eq!(FeatureLevel::FIRST.allow_config(&plain), Ok(()));
    }

    #[test]
    fn the_first_level_has_no_feature_and_the_newest_has_all() {
        let gained: Vec<Feature> = FeatureLevel::from_wire(0).gains(FeatureLevel::NEWEST).collect();
        assert_eq!(gained, Feature::ALL);
        assert_eq!(FeatureLevel::NEWEST.gains(FeatureLevel::NEWEST).count(), 0);
    }
}

//! Feature levels: which formats and rules the servers of a cluster may use (`docs/design/feature-levels.md`).
//!
//! A server uses a [`Feature`] only when the cluster has committed its level. Until then it writes and sends nothing that a
//! server of the lower level would misread.

use std::fmt;

use crate::v1::{ErrorDetail, Reason};

/// The command that raises the level of a cluster.
pub const RAISE_COMMAND: &str = "plimsoll cluster finalize";

/// The feature level of a cluster or a data directory. It never falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(u32);

impl FeatureLevel {
    /// The lowest level that this build runs at: that of the release before. Data of lower levels is migrated to it.
    pub const OLDEST: Self = Self(15);
    /// The highest level that this build runs at.
    pub const NEWEST: Self = Self(16);
    /// The highest level of the last release. The features of a level above it may still change.
    pub const RELEASED: Self = Self(15);

    /// Reads a level from a message or a file. Version 0.1 left the field at 0, which means 1.
    pub const fn from_wire(level: u32) -> Self {
        if level == 0 { Self(1) } else { Self(level) }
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
        /// A format or rule that servers of the release before do not know.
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

            const fn words(self) -> &'static str {
                match self {
                    $(Self::$name => $words,)*
                }
            }
        }
    };
}

// Each row has the form: Name = 16, "words for messages";
features! {
    LargeBatches = 16, "a batch of more than 16 MiB";
    Adoption = 16, "taking over the disks of a former cluster";
    SourceAtPromotion = 16, "storing the state of a mirror's source at the promotion";
    NamedGroups = 16, "naming the groups of a topic";
    FreshStore = 16, "starting the object store afresh";
    KeptExpired = 16, "keeping expired records in a recovery";
    CreationDefaults = 16, "a default for the creation of topics by Kafka clients";
    KeptTrims = 16, "bringing trimmed records of remote storage back with their groups";
    ExpectedLag = 16, "the setting health.expected of a group";
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_feature_belongs_to_the_newest_level() {
        assert_eq!(Vec::from_iter(FeatureLevel::OLDEST.gains(FeatureLevel::NEWEST)), Feature::ALL);
    }
}

//! The cleanup policy of a topic, and its four settings for cleaning (`docs/tasks/compact-a-topic.md`).

use std::time::Duration;

use crate::settings::{TopicSetting, table};
use crate::topic::{ConfigError, KEPT_FOR_EVER_MS, keeps_everything};
use crate::v1::{CleaningWait, CleanupPolicy, OnPressure, TopicConfig};

/// `delete_retention_ms` of a topic that gives none.
pub const DELETE_RETENTION_MS_DEFAULT: u64 = 24 * 3_600_000;
/// `min_cleanable_dirty_ppm` of a topic that gives none.
pub const DIRTY_PPM_DEFAULT: u32 = 500_000;
/// A share of 1, in millionths.
pub const MILLION: u32 = 1_000_000;

/// The reason why no command trims a topic with the policy `compact`.
pub const NOT_TRIMMED: &str = "the cleanup policy compact keeps the last value of every key; to delete old records, choose the policy compact,delete";
/// The settings by which retention deletes records.
pub const LIMITS: [&TopicSetting; 3] =
    [table::RETENTION, table::RETENTION_BYTES, table::RETENTION_TOPIC_BYTES];

impl CleanupPolicy {
    /// The policy as Kafka writes it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Delete => "delete",
            Self::Compact => "compact",
            Self::CompactDelete => "compact,delete",
        }
    }
}

impl CleaningWait {
    /// The name in documents.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::Unspecified => None,
            Self::Records => Some("records"),
            Self::DirtyRatio => Some("dirty_ratio"),
            Self::MinLag => Some("min_lag"),
            Self::Room => Some("room"),
            Self::Repair => Some("repair"),
            Self::Unread => Some("unread"),
            Self::Transaction => Some("transaction"),
            Self::Replicas => Some("replicas"),
        }
    }

    /// The state of cleaning as a clause for people.
    pub fn in_words(self) -> &'static str {
        match self {
            Self::Unspecified => "cleaning runs, or waits for the cluster time",
            Self::Records => "only live keys are left",
            Self::DirtyRatio => "cleaning waits for the dirty ratio",
            Self::MinLag => "cleaning waits for the minimum compaction lag",
            Self::Room => "cleaning waits for room",
            Self::Repair => "cleaning waits for a repair",
            Self::Unread => "cleaning waits until the groups have read the records",
            Self::Transaction => "cleaning waits for an open transaction",
            Self::Replicas => "expired tombstones wait for another replica",
        }
    }
}

/// The policy that users see. A topic that [awaits its policy](awaits_policy) has one that compacts.
pub fn policy(config: &TopicConfig) -> CleanupPolicy {
    match (config.needs_keys, keeps_everything(config)) {
        (false, _) => CleanupPolicy::Delete,
        (true, true) => CleanupPolicy::Compact,
        (true, false) => CleanupPolicy::CompactDelete,
    }
}

/// The configuration with the [`policy`] that users see.
pub fn as_users_see(config: &TopicConfig) -> TopicConfig {
    TopicConfig { cleanup_policy: policy(config).into(), ..*config }
}

/// True if the logs of the topic are cleaned.
pub fn is_cleaned(config: &TopicConfig) -> bool {
    config.cleanup_policy() != CleanupPolicy::Delete
}

/// True if the topic got a policy that compacts while the cluster could not clean. Its settings for cleaning may have been
/// dropped then. So it is not cleaned until a user sets the policy again.
pub fn awaits_policy(config: &TopicConfig) -> bool {
    config.needs_keys && !is_cleaned(config)
}

/// The settings for cleaning, with their defaults filled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleaningSettings {
    /// Time for which a tombstone stays after it was first cleaned.
    pub delete_retention: Duration,
    /// Younger records are not cleaned.
    pub min_lag: Duration,
    /// Cleaning is due when a record has waited this long for it.
    pub max_lag: Option<Duration>,
    /// Cleaning is due when this share of a log is not cleaned yet, in millionths.
    pub dirty_ppm: u32,
}

impl CleaningSettings {
    /// The settings of a topic, whatever its policy.
    pub fn of(config: &TopicConfig) -> Self {
        let delete_retention_ms = config.delete_retention_ms.unwrap_or(DELETE_RETENTION_MS_DEFAULT);
        Self {
            delete_retention: Duration::from_millis(delete_retention_ms),
            min_lag: Duration::from_millis(config.min_compaction_lag_ms),
            max_lag: Some(Duration::from_millis(config.max_compaction_lag_ms)).filter(|lag| !lag.is_zero()),
            dirty_ppm: config.min_cleanable_dirty_ppm.unwrap_or(DIRTY_PPM_DEFAULT),
        }
    }

    /// [`Self::dirty_ppm`] as a number from 0 to 1.
    pub fn dirty_ratio(&self) -> f64 {
        f64::from(self.dirty_ppm) / f64::from(MILLION)
    }
}

/// Converts a number from 0 to 1 to millionths. `None` for any other text.
pub fn parse_ratio(text: &str) -> Option<u32> {
    let ratio = text.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio))?;
    format!("{:.0}", ratio.abs() * f64::from(MILLION)).parse().ok()
}

/// Sets the policy, and ends the settings that contradict it.
pub(crate) fn set_policy(config: &mut TopicConfig, policy: i32) {
    config.cleanup_policy = policy;
    config.needs_keys = is_cleaned(config);
    if is_cleaned(config) && config.on_pressure() != OnPressure::Unspecified {
        config.set_on_pressure(OnPressure::Refuse);
    }
    if config.cleanup_policy() == CleanupPolicy::Compact {
        remove_limits(config);
    } else if config.min_retention_ms == KEPT_FOR_EVER_MS {
        config.min_retention_ms = 0;
    }
}

/// Checks the policy and its settings against the rest of a configuration.
pub(crate) fn check(config: &TopicConfig) -> Result<(), ConfigError> {
    let policy = CleanupPolicy::try_from(config.cleanup_policy).map_err(|_| ConfigError::UnknownPolicy)?;
    let settings = CleaningSettings::of(config);
    if settings.max_lag.is_some_and(|max| max < settings.min_lag) {
        Err(ConfigError::CompactionLag)
    } else if policy == CleanupPolicy::Compact && has_limits(config) {
        Err(ConfigError::CompactWithLimit)
    } else if is_cleaned(config) && config.on_pressure() != OnPressure::Refuse {
        Err(ConfigError::CompactWithTrim)
    } else {
        Ok(())
    }
}

/// Checks that a limit does not end the policy `compact` of a topic that [awaits it](awaits_policy).
pub(crate) fn check_change(before: &TopicConfig, after: &TopicConfig) -> Result<(), ConfigError> {
    let stays = awaits_policy(after) && after.min_retention_ms == KEPT_FOR_EVER_MS;
    if policy(before) == CleanupPolicy::Compact && stays && has_limits(after) {
        return Err(ConfigError::CompactWithLimit);
    }
    Ok(())
}

/// True if retention deletes records by age or size.
pub(crate) fn has_limits(config: &TopicConfig) -> bool {
    LIMITS.iter().any(|limit| limit.own_value(config).is_some())
}

/// Removes the limits of age and size.
pub fn remove_limits(config: &mut TopicConfig) {
    LIMITS.iter().for_each(|limit| limit.clear(config));
}

#[cfg(test)]
mod tests {
    use CleanupPolicy::{Compact, CompactDelete, Delete};

    use super::*;
    use crate::topic::{altered, with_defaults};
    use crate::v1::AlterTopicRequest;

    fn topic(config: TopicConfig) -> TopicConfig {
        with_defaults(config, 3).expect("a valid topic")
    }

    fn to(policy: CleanupPolicy) -> AlterTopicRequest {
        AlterTopicRequest { cleanup_policy: Some(policy.into()), ..Default::default() }
    }

    fn from_earlier_level() -> TopicConfig {
        topic(TopicConfig { needs_keys: true, min_retention_ms: KEPT_FOR_EVER_MS, ..Default::default() })
    }

    #[test]
    fn a_limit_needs_a_policy_with_delete() {
        let cleaned = topic(TopicConfig { cleanup_policy: Compact.into(), ..Default::default() });
        for before in [cleaned, from_earlier_level()] {
            assert_eq!(policy(&before), Compact);
            for limit in [
                AlterTopicRequest { retention_ms: Some(5), ..Default::default() },
                AlterTopicRequest { retention_bytes: Some(5), ..Default::default() },
                AlterTopicRequest { retention_topic_bytes: Some(5), ..Default::default() },
            ] {
                assert_eq!(altered(&before, &limit), Err(ConfigError::CompactWithLimit));
                for wanted in [CompactDelete, Delete] {
                    let both = AlterTopicRequest { cleanup_policy: Some(wanted.into()), ..limit.clone() };
                    let after = altered(&before, &both).expect("the policy deletes");
                    assert_eq!((policy(&after), has_limits(&after)), (wanted, true));
                }
            }
        }
    }

    #[test]
    fn a_policy_ends_the_settings_that_would_delete_a_last_value() {
        let on_pressure = OnPressure::Trim.into();
        let before = topic(TopicConfig { retention_ms: 5, on_pressure, ..Default::default() });
        for (wanted, retention_ms) in [(Compact, 0), (CompactDelete, 5)] {
            let after = altered(&before, &to(wanted)).expect("a valid change");
            assert_eq!((policy(&after), after.retention_ms), (wanted, retention_ms));
            assert_eq!((after.on_pressure(), after.needs_keys), (OnPressure::Refuse, true));
            let trim = AlterTopicRequest { on_pressure: Some(on_pressure), ..Default::default() };
            assert_eq!(altered(&after, &trim), Err(ConfigError::CompactWithTrim));
        }
    }

    #[test]
    fn only_setting_the_policy_starts_the_cleaning_of_an_earlier_topic() {
        let lag = AlterTopicRequest { min_compaction_lag_ms: Some(7), ..Default::default() };
        let waiting = altered(&from_earlier_level(), &lag).expect("a valid change");
        assert!(awaits_policy(&waiting) && !is_cleaned(&waiting));
        let cleaned = altered(&waiting, &to(Compact)).expect("a valid change");
        assert!(is_cleaned(&cleaned) && cleaned.min_compaction_lag_ms == 7);
    }

    #[test]
    fn settings_out_of_range_are_refused() {
        let plain = TopicConfig::default();
        for (config, error) in [
            (TopicConfig { cleanup_policy: 9, ..plain }, ConfigError::UnknownPolicy),
            (
                TopicConfig { min_cleanable_dirty_ppm: Some(MILLION + 1), ..plain },
                ConfigError::OutOfRange(table::MIN_CLEANABLE_DIRTY_RATIO),
            ),
            (
                TopicConfig { min_compaction_lag_ms: 2, max_compaction_lag_ms: 1, ..plain },
                ConfigError::CompactionLag,
            ),
        ] {
            assert_eq!(with_defaults(config, 3), Err(error));
        }
        let parsed = ["0", "-0", "0.01", "1", "1.1", "-0.1", "NaN", ""].map(parse_ratio);
        assert_eq!(parsed, [Some(0), Some(0), Some(10_000), Some(MILLION), None, None, None, None]);
    }
}

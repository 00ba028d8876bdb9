//! The defaults of a cluster for new topics (`docs/design/topic-settings.md#defaults`). Pure.

use super::field::Access;
use super::table::{CLEANUP_POLICY, IS_PROTECTED, MIN_IN_SYNC, NEEDS_KEYS, ON_PRESSURE, TIMESTAMP_AFTER_MAX};
use super::{ALL, Choice, Kind, TopicSetting};
use crate::compaction::LIMITS;
use crate::topic::{PARTITIONS_MAX, REPLICAS_MAX, keeps_everything, with_defaults, with_request};
use crate::v1::{AlterTopicRequest, TopicConfig, TopicDefaults};

/// New topics refuse times that are further ahead, as in Kafka 4. One such record would spoil every search by time.
const TIMESTAMP_AFTER_MS_DEFAULT: u64 = 3_600_000;

/// Defaults that only a cluster has, and no topic. They override `auto_create_topics` and `default_partitions` of the nodes.
pub const FOR_CREATION: [&TopicSetting; 2] = [AUTO_CREATE, KAFKA_PARTITIONS];

/// See [`FOR_CREATION`].
pub const AUTO_CREATE: &TopicSetting = &TopicSetting::new(
    "auto_create",
    "Whether a topic is created when a Kafka client asks for one that does not exist",
    Kind::Choice(&[
        Choice { name: "off", value: 0, about: "The client gets an error" },
        Choice { name: "on", value: 1, about: "The topic is created" },
    ]),
    Access::without_field(1),
)
.flag("auto-create");

/// See [`FOR_CREATION`].
pub const KAFKA_PARTITIONS: &TopicSetting = &TopicSetting::new(
    "kafka_partitions",
    "Partitions of a topic for which a Kafka client gives no number",
    Kind::Count,
    Access::without_field(PARTITIONS_MAX as u64),
)
.flag("kafka-partitions")
.default(1);

/// The configuration for a new topic with these settings. Those that say "no limit" or "off" win over the defaults of the
/// cluster, too.
pub fn new_config(partitions: u32, replicas: u32, given: &AlterTopicRequest) -> TopicConfig {
    let mut config = with_request(&TopicConfig { partitions, replicas, ..TopicConfig::default() }, given);
    for setting in ALL.iter().filter(|setting| setting.requested(given).is_some()) {
        setting.mark_given(&mut config);
    }
    config
}

impl TopicSetting {
    /// True if a cluster can have a default for this setting. Only the creator of a topic knows whether its records have keys.
    /// And programs such as Kafka Streams must be able to trim and delete the topics that they create.
    pub fn has_cluster_default(&self) -> bool {
        ![CLEANUP_POLICY, NEEDS_KEYS, IS_PROTECTED].contains(&self)
    }

    /// Notes that the creator of a topic has chosen its value, even if the field is empty.
    pub fn mark_given(&self, config: &mut TopicConfig) {
        if self.own_value(config).is_none() {
            config.kept_empty |= self.bit();
        }
    }

    /// True if the creator of a topic has chosen its value.
    pub fn is_given(&self, config: &TopicConfig) -> bool {
        self.own_value(config).is_some() || config.kept_empty & self.bit() != 0
    }

    fn bit(&self) -> u64 {
        ALL.iter().position(|setting| *setting == self).map_or(0, |place| 1 << place)
    }
}

impl TopicDefaults {
    /// The default for one setting.
    pub fn get(&self, setting: &TopicSetting) -> Option<u64> {
        self.values.get(setting.field).copied()
    }

    /// The settings that have a default, in the order of the table.
    pub fn iter(&self) -> impl Iterator<Item = (&'static TopicSetting, u64)> {
        ALL.iter().filter_map(|setting| Some((*setting, self.get(setting)?)))
    }

    /// Adds the limit for times in the future, unless the cluster has its own.
    pub fn limit_future_times(&mut self) {
        self.values.entry(TIMESTAMP_AFTER_MAX.field.to_owned()).or_insert(TIMESTAMP_AFTER_MS_DEFAULT);
    }

    /// A configuration that has only these values.
    pub fn to_config(&self) -> TopicConfig {
        let mut config = TopicConfig::default();
        self.iter().for_each(|(setting, value)| setting.set(&mut config, value));
        config
    }

    /// Fills in the settings that a new topic leaves out, except its [minimum](super::minimum). Returns the defaults that the
    /// topic inherits: all but those that contradict its own settings, such as a retention for a compacted topic.
    pub fn fill(&self, config: &mut TopicConfig) -> Self {
        let (own, mut inherited) = (*config, Self::default());
        // Twice, because a small segment fits only after the smaller limit for batches.
        for (setting, value) in self.iter().chain(self.iter()) {
            let mut next = *config;
            if setting != MIN_IN_SYNC && !setting.is_given(&own) {
                setting.set(&mut next, value);
            }
            let deletes = LIMITS.contains(&setting) || setting == ON_PRESSURE;
            let is_valid = with_defaults(TopicConfig { replicas: REPLICAS_MAX, ..next }, 0).is_ok();
            let is_declined = setting == MIN_IN_SYNC && own.kept_empty & setting.bit() != 0;
            if is_valid && !is_declined && !(deletes && keeps_everything(&own)) {
                *config = next;
                inherited.values.insert(setting.field.to_owned(), value);
            }
        }
        inherited
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::{TopicSettings, table};
    use crate::v1::{CleanupPolicy, OnPressure};

    fn filled(settings: TopicSettings, defaults: &[(&str, u64)]) -> TopicConfig {
        let values = defaults.iter().map(|(field, value)| ((*field).to_owned(), *value)).collect();
        let mut config = settings.build();
        TopicDefaults { values }.fill(&mut config);
        with_defaults(config, 3).expect("a valid topic")
    }

    #[test]
    fn a_default_never_deletes_what_the_creator_wants_to_keep() {
        let defaults = [("retention_ms", 7000), ("on_pressure", OnPressure::Trim as u64)];
        let new = TopicSettings::new;
        for (settings, expected) in [
            (new(), (7000, OnPressure::Trim)),
            (new().retention(Some(Duration::from_secs(9))), (9000, OnPressure::Trim)),
            (new().retention(None).on_pressure(OnPressure::Refuse), (0, OnPressure::Refuse)),
            (new().cleanup_policy(CleanupPolicy::Compact), (0, OnPressure::Refuse)),
            (new().cleanup_policy(CleanupPolicy::CompactDelete), (7000, OnPressure::Refuse)),
            (new().min_retention(Duration::MAX), (0, OnPressure::Refuse)),
        ] {
            let config = filled(settings.clone(), &defaults);
            assert_eq!((config.retention_ms, config.on_pressure()), expected, "{settings:?}");
        }
    }

    #[test]
    fn defaults_that_need_each_other_are_taken_together_or_give_way() {
        let defaults = [("segment_bytes", 64 << 10), ("batch_bytes_max", 1024)];
        assert_eq!(filled(TopicSettings::new(), &defaults).segment_bytes, 64 << 10);
        assert_eq!(filled(TopicSettings::new().batch_bytes_max(1 << 20), &defaults).segment_bytes, 0);
    }

    #[test]
    fn the_bits_that_clients_send_keep_their_meaning() {
        assert_eq!(LIMITS.map(TopicSetting::bit), [2, 4, 8]);
        assert_eq!(table::LOCAL_RETENTION_BYTES.bit(), 1 << 23, "add new rows at the end");
    }
}

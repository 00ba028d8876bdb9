//! Tells the flush policy `auto` from `os` (`docs/design/replication.md#two-copies-or-one-that-is-synced`). Pure.
//!
//! A stored configuration has [`FlushPolicy::Os`] for both, as version 0.3 wrote it. The policy is `os` only if a user chose that,
//! for the topic or for the cluster. Everywhere else [`FlushPolicy::Unspecified`] stands for `auto`.

use super::table::FLUSH;
use crate::topic::KafkaSettings;
use crate::v1::{FlushPolicy, PartitionInfo, TopicConfig, TopicDefaults, TopicInfo};

/// The name under which a topic keeps the choice among its Kafka settings. Kafka clients neither see nor set it.
pub const CHOICE: &str = "plimsoll.flush";

/// Notes the policy that a user gave.
pub fn note(settings: &mut KafkaSettings, given: FlushPolicy) {
    match given {
        FlushPolicy::Os => settings.insert(CHOICE.to_owned(), "os".to_owned()),
        FlushPolicy::Unspecified => settings.insert(CHOICE.to_owned(), "auto".to_owned()),
        FlushPolicy::Interval | FlushPolicy::Ack => settings.remove(CHOICE),
    };
}

/// The form in which the controllers store a configuration.
pub fn stored(mut config: TopicConfig) -> TopicConfig {
    if config.flush() == FlushPolicy::Unspecified {
        config.set_flush(FlushPolicy::Os);
    }
    config
}

/// A stored configuration with the flush policy that acts. `Unspecified` is `auto`.
pub fn acting(
    mut config: TopicConfig,
    settings: &KafkaSettings,
    inherited: Option<&TopicDefaults>,
) -> TopicConfig {
    let chose_os = match settings.get(CHOICE) {
        Some(choice) => choice == "os",
        None => inherited.and_then(|defaults| defaults.get(FLUSH)) == Some(FlushPolicy::Os as u64),
    };
    if config.flush() == FlushPolicy::Os && !chose_os {
        config.set_flush(FlushPolicy::Unspecified);
    }
    config
}

impl TopicInfo {
    /// The flush policy for the replicas of one partition. A single replica is always alone, so `auto` is `ack` there. That
    /// includes the copy that a move makes of it.
    pub fn flush_of(&self, partition: &PartitionInfo) -> FlushPolicy {
        let is_single = match &partition.reassignment {
            Some(moving) => moving.from.len() == 1 && moving.to.len() == 1,
            None => partition.replicas.len() == 1,
        };
        match self.shown_config().unwrap_or_default().flush() {
            FlushPolicy::Unspecified if is_single => FlushPolicy::Ack,
            other => other,
        }
    }

    /// The configuration as users see it, with the flush policy that acts.
    pub fn shown_config(&self) -> Option<TopicConfig> {
        self.config.map(|config| acting(config, &self.kafka_settings, self.inherited.as_ref()))
    }
}

#[cfg(test)]
mod tests {
    use FlushPolicy::{Ack, Os, Unspecified as Auto};

    use super::*;

    #[test]
    fn a_topic_has_the_policy_os_only_if_a_user_chose_it() {
        for (of_cluster, given, acting) in [
            (None, &[][..], Auto),
            (None, &[Os], Os),
            (None, &[Os, Auto], Auto),
            (None, &[Os, Ack], Ack),
            (Some(Os), &[], Os),
            (Some(Os), &[Auto], Auto),
            (Some(Ack), &[Auto], Auto),
        ] {
            let values = of_cluster.iter().map(|policy| (FLUSH.field.to_owned(), *policy as u64)).collect();
            let flush = given.last().copied().or(of_cluster).unwrap_or(Auto).into();
            let mut topic = TopicInfo {
                config: Some(stored(TopicConfig { flush, ..TopicConfig::default() })),
                inherited: Some(TopicDefaults { values }),
                ..TopicInfo::default()
            };
            given.iter().for_each(|policy| note(&mut topic.kafka_settings, *policy));
            assert_eq!(
                topic.shown_config().map(|config| config.flush()),
                Some(acting),
                "{of_cluster:?}, {given:?}"
            );
        }
    }
}

//! The minimum of in-sync replicas (`docs/design/topic-settings.md#defaults`). Pure.

use super::table::MIN_IN_SYNC;
use crate::topic::{KafkaSettings, default_min_in_sync};
use crate::v1::{TopicConfig, TopicDefaults};

/// The Kafka setting in which a topic keeps the minimum that any client gave.
pub const NAME: &str = "min.insync.replicas";

/// The minimum that a user chose, for the topic or for the cluster. It may exceed the number of replicas.
pub fn chosen(settings: &KafkaSettings, inherited: &TopicDefaults) -> Option<u32> {
    let chosen = MIN_IN_SYNC.given_in(settings).or_else(|| inherited.get(MIN_IN_SYNC));
    chosen.and_then(|minimum| u32::try_from(minimum).ok()).filter(|minimum| *minimum > 0)
}

/// True if a user gave this topic its minimum. A topic from a lower feature level does not tell: there, any unusual number counts.
pub fn is_own(config: &TopicConfig, settings: &KafkaSettings, inherited: Option<&TopicDefaults>) -> bool {
    settings.contains_key(NAME)
        || (inherited.is_none() && config.min_in_sync != default_min_in_sync(config.replicas))
}

/// The minimum that acts with this many replicas.
pub fn acting(chosen: Option<u32>, replicas: u32) -> u32 {
    chosen.map_or_else(|| default_min_in_sync(replicas), |chosen| chosen.min(replicas))
}

/// Notes a minimum that a client gave as a number, in which 0 stands for none.
pub fn note(settings: &mut KafkaSettings, given: u32) {
    if given > 0 {
        settings.entry(NAME.to_owned()).or_insert_with(|| given.to_string());
    }
}

//! The builder with which programs give the settings of a topic. The table adds a method for each setting.

use super::{TopicSetting, new_config};
use crate::v1::{AlterTopicRequest, TopicConfig};

/// Settings of a topic, with types instead of numbers. A setting that is left out keeps its value, or its default in a new topic.
/// For a limit, `None` stands for no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct TopicSettings {
    partitions: u32,
    replicas: u32,
    request: AlterTopicRequest,
}

impl TopicSettings {
    /// No setting is given yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of partitions of a new topic. The default is 1.
    pub fn partitions(self, partitions: u32) -> Self {
        Self { partitions, ..self }
    }

    /// Copies of each partition of a new topic. The default is one for each node, at most 3.
    pub fn replicas(self, replicas: u32) -> Self {
        Self { replicas, ..self }
    }

    /// The only groups that hold records in a topic that keeps unread ones. Without names, every group with a commit does. Only
    /// [`Self::change_of`] carries them; a new topic gets them from `create_topic_for_groups`.
    pub fn wait_for_groups(mut self, groups: &[&str]) -> Self {
        self.request.wait_for_groups = Some(groups.join(","));
        self
    }

    /// The configuration of a new topic, for `create_topic`.
    pub fn build(self) -> TopicConfig {
        new_config(self.partitions, self.replicas, &self.request)
    }

    /// The change of an existing topic, for `alter_topic`. It leaves the numbers of partitions and replicas alone:
    /// `add_partitions` and `add_replicas` raise them.
    pub fn change_of(self, topic: impl Into<String>) -> AlterTopicRequest {
        AlterTopicRequest { name: topic.into(), ..self.request }
    }

    pub(super) fn with(mut self, setting: &TopicSetting, value: u64) -> Self {
        setting.request(&mut self.request, value);
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::topic::with_defaults;
    use crate::v1::FlushPolicy;

    #[test]
    fn typed_values_become_the_numbers_of_the_wire() {
        let settings = TopicSettings::new()
            .retention(Some(Duration::from_secs(60)))
            .retention_bytes(None)
            .flush(FlushPolicy::Ack)
            .delete_retention(Duration::ZERO)
            .min_cleanable_dirty_ratio(0.25);
        let config = TopicConfig {
            partitions: 3,
            retention_ms: 60_000,
            kept_empty: 4,
            flush: FlushPolicy::Ack.into(),
            delete_retention_ms: Some(0),
            min_cleanable_dirty_ppm: Some(250_000),
            ..TopicConfig::default()
        };
        assert_eq!(settings.clone().partitions(3).build(), config);
        let change = settings.change_of("t");
        assert_eq!((change.retention_bytes, change.retention_topic_bytes), (Some(0), None));
    }

    #[test]
    fn a_tiny_limit_does_not_become_no_limit_and_a_wrong_share_is_refused() {
        let config = TopicSettings::new().retention(Some(Duration::ZERO)).retention_bytes(Some(0)).build();
        assert_eq!((config.retention_ms, config.retention_bytes), (1, 1));
        assert_eq!(TopicSettings::new().min_retention(Duration::from_nanos(1)).build().min_retention_ms, 1);
        for share in [-0.1, 1.1, f64::NAN] {
            assert!(with_defaults(TopicSettings::new().min_cleanable_dirty_ratio(share).build(), 1).is_err());
        }
    }
}

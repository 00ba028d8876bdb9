//! Keeps the Kafka settings of a topic true (`docs/design/topic-settings.md`). Pure.
//!
//! Storage nodes check these settings and translate them. The controllers only store them, and remove those that another client
//! overrides.

use plimsoll_proto::compaction::LIMITS;
use plimsoll_proto::feature::{Feature, FeatureLevel};
use plimsoll_proto::settings::table::{FOR_CLEANING, FOR_REMOTE_STORAGE};
use plimsoll_proto::settings::{flush, kafka, named_groups};
use plimsoll_proto::topic::{KafkaSettings, keeps_everything};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use crate::cluster::Topic;

/// Most Kafka settings of one topic.
const SETTINGS_MAX: usize = 64;
/// Largest size of their names and values together. The two lists of throttled replicas can have 32 KiB each.
const BYTES_MAX: usize = 72 << 10;

/// Checks that a topic may get these settings.
pub(crate) fn check(settings: &KafkaSettings) -> Result<(), ErrorDetail> {
    let bytes: usize = settings.iter().map(|(name, value)| name.len() + value.len()).sum();
    // Kafka's protocol has no room for a longer text.
    let fits = settings.values().all(|value| i16::try_from(value.len()).is_ok());
    if settings.len() > SETTINGS_MAX || bytes > BYTES_MAX || !fits {
        let why = format!(
            "a topic has at most {SETTINGS_MAX} Kafka settings with {BYTES_MAX} bytes in all, each below 32 KiB"
        );
        return Err(ErrorDetail::not_written(v1::Reason::InvalidArgument, why));
    }
    Ok(())
}

/// Checks the groups that a topic with this configuration names.
pub(crate) fn check_groups(
    settings: &KafkaSettings,
    config: &v1::TopicConfig,
    level: FeatureLevel,
) -> Result<(), ErrorDetail> {
    let names = named_groups::list(settings);
    if names.is_empty() {
        return Ok(());
    }
    if named_groups::SETTING.values.normal(names).is_none_or(|normal| normal.is_empty()) {
        return Err(ErrorDetail::not_written(
            v1::Reason::InvalidArgument,
            "give valid names of groups, between commas",
        ));
    }
    if !config.keeps_unread {
        return Err(ErrorDetail::not_written(
            v1::Reason::InvalidArgument,
            "only a topic that keeps unread records can name its groups",
        ));
    }
    level.require(Feature::NamedGroups).map_err(|detail| *detail)
}

/// Checks that the topic still is as the sender of the request saw it.
pub(crate) fn expect(topic: &Topic, request: &v1::AlterTopicRequest) -> Result<(), ErrorDetail> {
    let same_config = request.expected.is_none_or(|expected| flush::stored(expected) == topic.config);
    let same_settings = request.kafka_settings.as_ref().is_none_or(|it| it.expected == topic.kafka_settings);
    if same_config && same_settings {
        return Ok(());
    }
    let why = "the topic does not have the expected settings; read them again";
    Err(ErrorDetail::not_written(Reason::ExpectationFailed, why))
}

/// Adds the settings for cleaning that Kafka clients gave to a request that starts the cleaning. Below feature level 4 they were
/// only stored.
pub(crate) fn completed(topic: &Topic, request: &v1::AlterTopicRequest) -> v1::AlterTopicRequest {
    if request.cleanup_policy() == v1::CleanupPolicy::Delete || request.kafka_settings.is_some() {
        return request.clone();
    }
    let mut completed = request.clone();
    for setting in FOR_CLEANING {
        if let Some(value) = setting.requested(request).or_else(|| setting.given_in(&topic.kafka_settings)) {
            setting.request(&mut completed, value);
        }
    }
    completed
}

/// The Kafka settings of a topic after a request that gives it the configuration `after`.
pub(crate) fn after(
    topic: &Topic,
    request: &v1::AlterTopicRequest,
    after: &v1::TopicConfig,
) -> KafkaSettings {
    if let Some(change) = &request.kafka_settings {
        return change.wanted.clone();
    }
    let before = &topic.config;
    // A policy without `delete` suspends the limits of retention. They must not read as active afterwards.
    let policy = keeps_everything(before) != keeps_everything(after);
    let flush = request.flush.is_some() || request.flush_interval_ms.is_some();
    // A segment may have been raised to the size of the largest batch.
    let segment =
        request.batch_bytes_max.is_some() && before.segment_bytes == u64::from(before.batch_bytes_max);
    let skew = request.timestamp_before_ms_max.is_some() || request.timestamp_after_ms_max.is_some();
    let remote = after.remote_storage != before.remote_storage;
    let is_overridden = |name: &str| match name {
        "cleanup.policy" => policy || before.needs_keys != after.needs_keys,
        "flush.messages" | "flush.ms" => flush,
        "message.timestamp.difference.max.ms" => skew,
        "remote.storage.enable" => remote,
        "remote.log.copy.disable" if remote => true,
        "segment.bytes" if segment => true,
        _ if name == named_groups::SETTING.name => !after.keeps_unread,
        _ => kafka::named(name).is_some_and(|setting| {
            setting.requested(request).is_some()
                || (policy && LIMITS.contains(&setting))
                || (remote && FOR_REMOTE_STORAGE.contains(&setting))
        }),
    };
    let mut settings = topic.kafka_settings.clone();
    settings.retain(|name, _| !is_overridden(name));
    settings
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::topic::{KEPT_FOR_EVER_MS, altered, with_defaults};

    use super::*;

    const NAMES: [&str; 5] =
        ["cleanup.policy", "delete.retention.ms", "flush.messages", "retention.bytes", "retention.ms"];

    fn compacted() -> Topic {
        let config =
            v1::TopicConfig { min_retention_ms: KEPT_FOR_EVER_MS, needs_keys: true, ..Default::default() };
        Topic {
            name: "t".to_owned(),
            config: with_defaults(config, 3).unwrap(),
            kafka_settings: NAMES.map(|name| (name.to_owned(), "1".to_owned())).into(),
            partitions: Vec::new(),
            inherited: None,
            was_not_synced: true,
            mirror: None,
        }
    }

    #[test]
    fn another_client_removes_the_settings_that_it_overrides() {
        type Request = v1::AlterTopicRequest;
        let policy = &["cleanup.policy", "retention.bytes", "retention.ms"][..];
        let both = Some(v1::CleanupPolicy::CompactDelete.into());
        for (request, removed) in [
            (Request { min_in_sync: Some(1), ..Default::default() }, &[][..]),
            (Request { flush: Some(v1::FlushPolicy::Os.into()), ..Default::default() }, &["flush.messages"]),
            (Request { retention_ms: Some(0), ..Default::default() }, &["retention.ms"]),
            (Request { retention_ms: Some(5000), cleanup_policy: both, ..Default::default() }, policy),
            (Request { delete_retention_ms: Some(5), ..Default::default() }, &["delete.retention.ms"]),
            (Request { min_retention_ms: Some(0), ..Default::default() }, policy),
            (Request { needs_keys: Some(false), ..Default::default() }, &["cleanup.policy"]),
        ] {
            let topic = compacted();
            let left = after(&topic, &request, &altered(&topic.config, &request).unwrap());
            let gone: Vec<&str> = NAMES.into_iter().filter(|name| !left.contains_key(*name)).collect();
            assert_eq!(gone, removed, "{request:?}");
        }
    }

    #[test]
    fn cleaning_starts_with_the_settings_that_kafka_clients_gave() {
        let mut topic = compacted();
        topic.kafka_settings.insert("min.compaction.lag.ms".to_owned(), "700".to_owned());
        let request = v1::AlterTopicRequest {
            cleanup_policy: Some(v1::CleanupPolicy::Compact.into()),
            delete_retention_ms: Some(9),
            ..Default::default()
        };
        let config = altered(&topic.config, &completed(&topic, &request)).unwrap();
        assert_eq!((config.min_compaction_lag_ms, config.delete_retention_ms), (700, Some(9)));
    }

    #[test]
    fn a_change_that_was_made_from_older_settings_is_refused() {
        let topic = compacted();
        let request = |expected, settings| v1::AlterTopicRequest {
            expected: Some(expected),
            kafka_settings: Some(v1::KafkaSettingsChange { expected: settings, ..Default::default() }),
            ..Default::default()
        };
        assert_eq!(expect(&topic, &request(topic.config, topic.kafka_settings.clone())), Ok(()));
        assert!(expect(&topic, &request(topic.config, KafkaSettings::new())).is_err());
        assert!(expect(&topic, &request(v1::TopicConfig::default(), topic.kafka_settings.clone())).is_err());
    }
}

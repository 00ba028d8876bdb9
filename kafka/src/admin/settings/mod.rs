//! Settings of topics under their Kafka names (`docs/rfcs/0031-topic-settings.md`). Pure.
//!
//! ```text
//!  TopicInfo --of--> Settings --set, remove--> Settings --change--> AlterTopicRequest
//! ```

pub(crate) mod catalog;
#[cfg(test)]
mod tests;

use kafka_protocol::ResponseError as Code;
use plimsoll_proto::compaction::{self, CleaningSettings};
use plimsoll_proto::feature::{Feature, FeatureLevel};
use plimsoll_proto::topic::{
    self, BATCH_BYTES, BATCH_BYTES_DEFAULT, ConfigError, FLUSH_INTERVAL_MS, KEPT_FOR_EVER_MS, KafkaSettings,
    keeps_everything,
};
use plimsoll_proto::v1::{
    AlterTopicRequest, CleanupPolicy, FlushPolicy, KafkaSettingsChange, OnPressure, TopicConfig, TopicInfo,
};

use self::catalog::{Kind, Known, items};
use super::Refused;
use crate::wire::text::signed_long;

/// Origin of a value, as the protocol numbers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Topic = 1,
    RunningNode = 2,
    StartOfNode = 4,
    Default = 5,
}

/// A setting as it is reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    pub(crate) source: Source,
    pub(crate) kind: Kind,
}

const POLICY: &str = "cleanup.policy";
const REMOTE: &str = "remote.storage.enable";

/// True if the topic has `cleanup.policy=compact`, without `delete`.
pub(crate) fn is_compacted(config: &TopicConfig) -> bool {
    compaction::policy(config) == CleanupPolicy::Compact
}

/// All settings of a topic.
pub(crate) fn describe(topic: &TopicInfo) -> Vec<Setting> {
    let own = Settings::of(topic);
    let default = |known: &Known| match known.name {
        "min.insync.replicas" => Some(topic::default_min_in_sync(topic.config?.replicas).to_string()),
        "max.message.bytes" => Some(BATCH_BYTES_DEFAULT.to_string()),
        "segment.bytes" => Some(topic::SEGMENT_BYTES_DEFAULT.to_string()),
        _ => known.default.map(str::to_owned),
    };
    let setting = |known: &Known| {
        let (value, source) = match own.given.get(known.name) {
            Some(value) => (value.clone(), Source::Topic),
            None => (default(known)?, Source::Default),
        };
        Some(Setting { name: known.name, value, source, kind: known.values.kind() })
    };
    catalog::ALL.iter().filter_map(setting).collect()
}

/// The settings that a topic has of its own. All others have their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    given: KafkaSettings,
    /// True if the client has set the policy. Only that starts the cleaning of a topic that
    /// [awaits its policy](compaction::awaits_policy).
    is_policy_set: bool,
}

impl Settings {
    /// The settings that Kafka clients gave, and those that stand for what other clients configured.
    pub(crate) fn of(topic: &TopicInfo) -> Self {
        let mut own = Self { given: topic.kafka_settings.clone(), is_policy_set: false };
        let explained = translated(&own.effect());
        for setting in translated(&topic.config.unwrap_or_default()) {
            if !explained.contains(&setting) {
                own.given.insert(setting.0.to_owned(), setting.1);
            }
        }
        own
    }

    /// # Errors
    /// INVALID_CONFIG if there is no such setting, or if the value is not valid.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), Refused> {
        let value = catalog::find(name)?.values.check(name, value)?;
        self.given.insert(name.to_owned(), value);
        self.is_policy_set |= name == POLICY;
        Ok(())
    }

    /// Gives a setting its default. An unknown name has no value either, so it is no error.
    pub(crate) fn remove(&mut self, name: &str) {
        self.given.remove(name);
    }

    /// Adds values to a list, or takes them out.
    ///
    /// # Errors
    /// As [`Settings::set`], and if the setting is not a list.
    pub(crate) fn edit_list(&mut self, name: &str, values: &str, adds: bool) -> Result<(), Refused> {
        let known = catalog::find(name)?;
        if known.values.kind() != Kind::List {
            return Err(Refused::new(Code::InvalidConfig, format!("{name} is not a list")));
        }
        let values = known.values.check(name, values)?;
        let mut list: Vec<&str> = items(self.get(name).or(known.default).unwrap_or_default()).collect();
        for value in items(&values) {
            if !adds {
                list.retain(|item| *item != value);
            } else if !list.contains(&value) {
                list.push(value);
            }
        }
        self.set(name, &list.join(","))
    }

    /// A new topic with these settings, and with the defaults of the controllers. It has no partitions yet.
    ///
    /// # Errors
    /// The refusal that the controllers would give.
    pub(crate) fn new_topic(
        self,
        partitions: u32,
        replicas: u32,
        level: FeatureLevel,
    ) -> Result<TopicInfo, Refused> {
        let config = TopicConfig { partitions, replicas, ..self.checked_effect(level)? };
        let config = topic::with_defaults(config, replicas).map_err(|error| refusal(error, replicas))?;
        let kafka_settings =
            if level.has(Feature::KafkaSettings) { self.given } else { KafkaSettings::new() };
        Ok(TopicInfo { config: Some(config), kafka_settings, ..TopicInfo::default() })
    }

    /// The request that gives a topic these settings. It leaves alone what Kafka's settings can't express.
    ///
    /// # Errors
    /// The refusal that the controllers would give.
    pub(crate) fn change(self, topic: &TopicInfo, level: FeatureLevel) -> Result<AlterTopicRequest, Refused> {
        let (before, after) = (Self::of(topic).effect(), self.checked_effect(level)?);
        let config = topic.config.unwrap_or_default();
        let cleaning = self.cleaning_change(&config, &after);
        let stored = KafkaSettingsChange { expected: topic.kafka_settings.clone(), wanted: self.given };
        macro_rules! request {
            ($($field:ident),*) => {
                AlterTopicRequest {
                    name: topic.name.clone(),
                    expected: topic.config,
                    kafka_settings: level.has(Feature::KafkaSettings).then_some(stored),
                    $($field: (before.$field != after.$field).then_some(after.$field),)*
                    ..cleaning
                }
            };
        }
        let request = request! {
            min_in_sync, retention_ms, retention_bytes, retention_topic_bytes, segment_bytes, segment_ms, flush,
            flush_interval_ms, on_pressure, min_retention_ms, batch_bytes_max, fail_when_full, needs_keys,
            log_append_time, timestamp_before_ms_max, timestamp_after_ms_max, remote_storage, local_retention_ms, local_retention_bytes
        };
        let request = match request.cleanup_policy {
            None => request,
            // A new policy resets these fields.
            Some(_) => AlterTopicRequest {
                min_retention_ms: request
                    .min_retention_ms
                    .or(keeps_everything(&after).then_some(KEPT_FOR_EVER_MS)),
                ..request
            },
        };
        topic::altered(&config, &request).map_err(|error| refusal(error, config.replicas))?;
        Ok(request)
    }

    /// The part of a request that changes the policy and the settings for cleaning from those of `config` to those of `after`.
    fn cleaning_change(&self, config: &TopicConfig, after: &TopicConfig) -> AlterTopicRequest {
        fn changed<T: PartialEq>(before: T, after: T) -> Option<T> {
            (before != after).then_some(after)
        }
        let (has, wants) = (CleaningSettings::of(config), CleaningSettings::of(after));
        let waits = compaction::awaits_policy(config) && !self.is_policy_set;
        AlterTopicRequest {
            cleanup_policy: changed(config.cleanup_policy, after.cleanup_policy).filter(|_| !waits),
            delete_retention_ms: changed(has.delete_retention, wants.delete_retention)
                .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            min_compaction_lag_ms: changed(config.min_compaction_lag_ms, after.min_compaction_lag_ms),
            max_compaction_lag_ms: changed(config.max_compaction_lag_ms, after.max_compaction_lag_ms),
            min_cleanable_dirty_ppm: changed(has.dirty_ppm, wants.dirty_ppm),
            ..AlterTopicRequest::default()
        }
    }

    /// Checks the settings against each other and against the feature level, and returns their effect.
    pub(super) fn checked_effect(&self, level: FeatureLevel) -> Result<TopicConfig, Refused> {
        let wrong = |why| Err(Refused::new(Code::InvalidConfig, why));
        if self.number("min.compaction.lag.ms") > self.number("max.compaction.lag.ms").or(Some(i64::MAX)) {
            return wrong("min.compaction.lag.ms must not exceed max.compaction.lag.ms");
        }
        if self.is_true(REMOTE) && self.is_true("remote.log.copy.disable") {
            return wrong("remote.log.copy.disable=true is not supported with remote storage");
        }
        if self.number("compression.gzip.level") == Some(0) {
            return wrong("compression.gzip.level=0 is not valid; give -1, or 1 to 9");
        }
        let mut config = self.effect();
        if !level.has(Feature::TimestampRules) {
            // Earlier versions accept these limits without an effect, and report that there are none.
            (config.timestamp_before_ms_max, config.timestamp_after_ms_max) = (0, 0);
        }
        if !level.has(Feature::Compaction) {
            // Earlier versions accept the policy, and keep every record.
            config = compaction::without(config);
        }
        level.allow_config(&config).map_err(|detail| *detail)?;
        Ok(config)
    }

    /// The configuration that these settings ask for, with 0 for each default.
    fn effect(&self) -> TopicConfig {
        let whole = |name| self.number(name).map_or(0, i64::unsigned_abs);
        let small = |name| u32::try_from(whole(name)).unwrap_or(u32::MAX);
        let in_policy = |policy| items(self.get(POLICY).unwrap_or("delete")).any(|it| it == policy);
        let deletes = in_policy("delete");
        let cleanup_policy = match (in_policy("compact"), deletes) {
            (false, _) => CleanupPolicy::Delete,
            (true, false) => CleanupPolicy::Compact,
            (true, true) => CleanupPolicy::CompactDelete,
        };
        let kept = |name| if deletes { self.limit(name) } else { 0 };
        let local = |name| if self.is_true(REMOTE) { self.limit(name) } else { 0 };
        let batch = self.get("max.message.bytes").map(|_| small("max.message.bytes"));
        let batch = batch.map(|bytes| bytes.clamp(*BATCH_BYTES.start(), *BATCH_BYTES.end()));
        // A topic syncs at least as often as each of the two settings asks.
        let (flush, flush_interval_ms) = match (self.limit("flush.messages"), self.limit("flush.ms")) {
            (0, 0) => (FlushPolicy::Os, 0),
            (0, _) if whole("flush.ms") == 0 => (FlushPolicy::Ack, 0),
            (0, ms) => (FlushPolicy::Interval, ms.min(*FLUSH_INTERVAL_MS.end())),
            (1.., _) => (FlushPolicy::Ack, 0),
        };
        // Kafka 3 has one setting for both directions.
        let skew = |name| {
            self.limit(if self.given.contains_key(name) {
                name
            } else {
                "message.timestamp.difference.max.ms"
            })
        };
        TopicConfig {
            cleanup_policy: cleanup_policy.into(),
            min_in_sync: small("min.insync.replicas"),
            retention_ms: kept("retention.ms"),
            retention_bytes: kept("retention.bytes"),
            retention_topic_bytes: kept("plimsoll.retention.topic.bytes"),
            remote_storage: self.is_true(REMOTE),
            local_retention_ms: local("local.retention.ms"),
            local_retention_bytes: local("local.retention.bytes"),
            min_retention_ms: if deletes { 0 } else { KEPT_FOR_EVER_MS },
            on_pressure: if deletes { OnPressure::Unspecified } else { OnPressure::Refuse }.into(),
            needs_keys: in_policy("compact"),
            batch_bytes_max: batch.unwrap_or(0),
            segment_bytes: match whole("segment.bytes") {
                0 => 0,
                bytes => bytes.max(batch.unwrap_or(BATCH_BYTES_DEFAULT).into()),
            },
            segment_ms: whole("segment.ms"),
            flush: flush.into(),
            flush_interval_ms,
            fail_when_full: self.get("plimsoll.disk.full.policy") == Some("fail"),
            log_append_time: self.get("message.timestamp.type") == Some("LogAppendTime"),
            timestamp_before_ms_max: skew("message.timestamp.before.max.ms"),
            timestamp_after_ms_max: skew("message.timestamp.after.max.ms"),
            ..topic::with_request(&TopicConfig::default(), &compaction::from_kafka(&self.given))
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.given.get(name).map(String::as_str)
    }

    fn is_true(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.get(name)?.parse().ok()
    }

    /// Kafka writes "no limit" as a negative number or as the largest one. Here that is 0, so Kafka's 0 becomes 1.
    fn limit(&self, name: &str) -> u64 {
        let limit = self.number(name).filter(|limit| (0..i64::MAX).contains(limit));
        limit.map_or(0, |limit| limit.unsigned_abs().max(1))
    }
}

/// The settings that stand for a configuration, as far as it differs from the defaults.
fn translated(config: &TopicConfig) -> Vec<(&'static str, String)> {
    let unless = |value: u32, default| if value == default { 0 } else { value.into() };
    let numbers = [
        ("flush.messages", (config.flush() == FlushPolicy::Ack).into()),
        ("flush.ms", config.flush_interval_ms),
        ("local.retention.bytes", config.local_retention_bytes),
        ("local.retention.ms", config.local_retention_ms),
        ("max.compaction.lag.ms", config.max_compaction_lag_ms),
        ("min.compaction.lag.ms", config.min_compaction_lag_ms),
        ("max.message.bytes", unless(config.batch_bytes_max, BATCH_BYTES_DEFAULT)),
        ("message.timestamp.after.max.ms", config.timestamp_after_ms_max),
        ("message.timestamp.before.max.ms", config.timestamp_before_ms_max),
        (
            "min.insync.replicas",
            match config.replicas {
                // The effect of settings has no number of replicas.
                0 => config.min_in_sync.into(),
                replicas => unless(config.min_in_sync, topic::default_min_in_sync(replicas)),
            },
        ),
        ("plimsoll.retention.topic.bytes", config.retention_topic_bytes),
        ("retention.bytes", config.retention_bytes),
        ("retention.ms", config.retention_ms),
        ("segment.bytes", config.segment_bytes),
        ("segment.ms", config.segment_ms),
    ];
    let policy = match compaction::policy(config) {
        CleanupPolicy::Delete => keeps_everything(config).then_some(""),
        compacts => Some(compacts.name()),
    };
    let ratio = config.min_cleanable_dirty_ppm.map(|_| CleaningSettings::of(config).dirty_ratio());
    let words = [
        (POLICY, policy.map(str::to_owned)),
        ("delete.retention.ms", config.delete_retention_ms.map(|ms| signed_long(ms).to_string())),
        ("message.timestamp.type", config.log_append_time.then(|| "LogAppendTime".to_owned())),
        ("min.cleanable.dirty.ratio", ratio.map(|ratio| format!("{ratio:?}"))),
        ("plimsoll.disk.full.policy", config.fail_when_full.then(|| "fail".to_owned())),
        (REMOTE, config.remote_storage.then(|| "true".to_owned())),
    ];
    let numbers = numbers.into_iter().filter(|(_, number)| *number > 0);
    let numbers = numbers.map(|(name, number)| (name, signed_long(number).to_string()));
    numbers.chain(words.into_iter().filter_map(|(name, word)| Some((name, word?)))).collect()
}

fn refusal(error: ConfigError, replicas: u32) -> Refused {
    match error {
        ConfigError::Partitions => Refused::new(Code::InvalidPartitions, error.to_string()),
        ConfigError::Replicas => Refused::new(Code::InvalidReplicationFactor, error.to_string()),
        ConfigError::MinInSync => Refused::new(
            Code::InvalidConfig,
            format!("min.insync.replicas must not exceed the number of replicas, which is {replicas}"),
        ),
        ConfigError::SegmentBytes
        | ConfigError::BatchBytes
        | ConfigError::FlushInterval
        | ConfigError::BatchExceedsSegment
        | ConfigError::CompactWithLimit
        | ConfigError::CompactWithTrim
        | ConfigError::CompactionLag
        | ConfigError::DirtyRatio
        | ConfigError::CompactWithRemote
        | ConfigError::LocalWithoutRemote
        | ConfigError::RemoteStays
        | ConfigError::UnknownPolicy => Refused::new(Code::InvalidConfig, error.to_string()),
    }
}

//! The configuration of a topic: its defaults, its limits, and how a request changes it.
//!
//! The controllers enforce these rules. Others use them to check a request without sending it.

use std::collections::BTreeMap;

use crate::feature::{Feature, FeatureLevel};
use crate::settings::{self, TopicSetting};
use crate::v1::{self, CleanupPolicy, FlushPolicy, OnPressure};
use crate::{compaction, copies};

/// Settings of a topic by their Kafka names, with the values that Kafka clients gave.
pub type KafkaSettings = BTreeMap<String, String>;

/// `min_retention_ms` of a topic that never deletes records because its disk is short of space.
pub const KEPT_FOR_EVER_MS: u64 = u64::MAX;
/// Most partitions of one topic.
pub const PARTITIONS_MAX: u32 = 10_000;
/// Most replicas of one partition.
pub const REPLICAS_MAX: u32 = 16;
/// Sizes that a segment can have.
pub const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 64 * 1024..=2 * 1024 * 1024 * 1024 - 1;
/// Size of a segment if the topic gives none.
pub const SEGMENT_BYTES_DEFAULT: u64 = 128 << 20;
/// Limits that a topic can have for its batches.
pub const BATCH_BYTES: std::ops::RangeInclusive<u32> = 1024..=64 * 1024 * 1024;
/// Every node takes batches of this size, however little memory it has, and at every feature level.
pub const USUAL_BATCH_BYTES_MAX: u32 = 16 << 20;
/// Largest message with records. It has room for the largest batch behind 4 MiB of others. A batch that is somewhat too large
/// is refused alone, and its stream goes on.
pub const MESSAGE_BYTES_MAX: usize = 72 << 20;
/// Limit for batches if the topic gives none.
pub const BATCH_BYTES_DEFAULT: u32 = 1024 * 1024;
/// Pauses that a topic can have between two syncs.
pub const FLUSH_INTERVAL_MS: std::ops::RangeInclusive<u64> = 1..=3_600_000;
pub(crate) const FLUSH_INTERVAL_MS_DEFAULT: u64 = 1000;

/// A topic's configuration breaks a rule. The caller must correct it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    /// The number of partitions is 0 or too large.
    #[error("partitions must be 1 to {PARTITIONS_MAX}")]
    Partitions,
    /// The number of replicas is 0 or too large.
    #[error("replicas must be 1 to {REPLICAS_MAX}")]
    Replicas,
    /// `min_in_sync` is 0 or larger than the number of replicas.
    #[error("min_in_sync must be at least 1 and at most the number of replicas")]
    MinInSync,
    /// The value of this setting is out of range.
    #[error("{} must be {}", .0.field, .0.range.as_ref().map_or("in its range", |(_, words)| words))]
    OutOfRange(&'static TopicSetting),
    /// `flush_interval_ms` does not fit `flush`.
    #[error("flush_interval_ms must be 1 to 3600000 with flush = interval, and 0 otherwise")]
    FlushInterval,
    /// The largest batch does not fit into a segment.
    #[error("batch_bytes_max must not exceed segment_bytes")]
    BatchExceedsSegment,
    /// This build does not know the value of `flush`, `on_pressure`, `cleanup_policy` or `compression`.
    #[error("this controller does not know the value of flush, on_pressure, cleanup_policy or compression")]
    UnknownPolicy,
    /// Retention would delete keys of a topic with the policy `compact`.
    #[error(
        "the cleanup policy compact keeps the last value of every key, so the topic can't have a limit of age or size; \
         to let retention delete keys, choose the policy compact,delete"
    )]
    CompactWithLimit,
    /// A full disk would delete keys of a compacted topic.
    #[error("a full disk must not delete keys of a compacted topic, so on_pressure must be refuse")]
    CompactWithTrim,
    /// The two lags of compaction contradict each other.
    #[error("the minimum compaction lag must not exceed the maximum compaction lag")]
    CompactionLag,
    /// The topic is compacted and has `remote_storage`.
    #[error("a compacted topic stays on the disks, so it can't have remote storage")]
    CompactWithRemote,
    /// The topic has a local retention or paused uploads, but no `remote_storage`.
    #[error("a local retention needs remote storage, and so does a pause of uploads")]
    LocalWithoutRemote,
    /// The request turns `remote_storage` off, but does not allow the deletion.
    #[error(
        "remote storage can't be turned off without deleting the records that the disks have evicted; to allow that, \
         set remote.log.delete.on.disable=true, or use `plimsoll topic alter --no-remote-storage`"
    )]
    RemoteStays,
    /// The topic has `keeps_unread`, but lets a full disk delete unread records.
    #[error("a topic that keeps unread records can't have on_pressure trim-past-groups, which deletes them")]
    UnreadWithTrim,
    /// The topic has `keeps_unread` and `remote_storage`.
    #[error("a topic that keeps unread records stays on the disks, so it can't have remote storage")]
    UnreadWithRemote,
}

/// `min_in_sync` of a topic that gives none.
pub fn default_min_in_sync(replicas: u32) -> u32 {
    replicas.saturating_sub(1).max(1)
}

/// Fills in the defaults: 1 partition; one replica for each of `spus` nodes, at most 3; `min_in_sync` one
/// less than the replicas, at least 1; the flush policy in its [stored form](settings::flush); writes refused under pressure;
/// batches up to 1 MiB.
///
/// # Errors
/// [`ConfigError`] names the rule that is broken.
pub fn with_defaults(config: v1::TopicConfig, spus: u32) -> Result<v1::TopicConfig, ConfigError> {
    FlushPolicy::try_from(config.flush).map_err(|_| ConfigError::UnknownPolicy)?;
    OnPressure::try_from(config.on_pressure).map_err(|_| ConfigError::UnknownPolicy)?;
    v1::TopicCompression::try_from(config.compression).map_err(|_| ConfigError::UnknownPolicy)?;
    let mut full = settings::flush::stored(v1::TopicConfig { kept_empty: 0, ..config });
    let or = |value: u32, default: u32| if value == 0 { default } else { value };
    full.partitions = or(config.partitions, 1);
    full.replicas = or(config.replicas, copies::default_replicas(spus));
    full.min_in_sync = or(config.min_in_sync, default_min_in_sync(full.replicas));
    full.batch_bytes_max = or(config.batch_bytes_max, BATCH_BYTES_DEFAULT);
    full.needs_keys |= compaction::is_cleaned(&config);
    if config.on_pressure() == OnPressure::Unspecified {
        full.set_on_pressure(OnPressure::Refuse);
    }
    if full.flush() == FlushPolicy::Interval && full.flush_interval_ms == 0 {
        full.flush_interval_ms = FLUSH_INTERVAL_MS_DEFAULT;
    }
    check(&full)?;
    Ok(full)
}

/// Checks a configuration whose defaults are filled in.
///
/// # Errors
/// [`ConfigError`] names the rule that is broken.
pub fn check(config: &v1::TopicConfig) -> Result<(), ConfigError> {
    let rule = |holds: bool, error: ConfigError| if holds { Ok(()) } else { Err(error) };
    rule((1..=PARTITIONS_MAX).contains(&config.partitions), ConfigError::Partitions)?;
    rule((1..=REPLICAS_MAX).contains(&config.replicas), ConfigError::Replicas)?;
    rule((1..=config.replicas).contains(&config.min_in_sync), ConfigError::MinInSync)?;
    for setting in settings::ALL {
        rule(setting.is_in_range(config), ConfigError::OutOfRange(setting))?;
    }
    rule(config.batch_bytes_max > 0, ConfigError::OutOfRange(settings::table::BATCH_BYTES_MAX))?;
    let segment = config.segment_bytes;
    rule(segment == 0 || u64::from(config.batch_bytes_max) <= segment, ConfigError::BatchExceedsSegment)?;
    let interval = match config.flush() {
        FlushPolicy::Interval => config.flush_interval_ms > 0,
        FlushPolicy::Os | FlushPolicy::Ack => config.flush_interval_ms == 0,
        FlushPolicy::Unspecified => return Err(ConfigError::UnknownPolicy),
    };
    rule(interval, ConfigError::FlushInterval)?;
    rule(config.on_pressure() != OnPressure::Unspecified, ConfigError::UnknownPolicy)?;
    let trims_unread = config.on_pressure() == OnPressure::TrimPastGroups;
    rule(!(config.keeps_unread && trims_unread), ConfigError::UnreadWithTrim)?;
    rule(!(config.keeps_unread && config.remote_storage), ConfigError::UnreadWithRemote)?;
    crate::remote::check(config)?;
    compaction::check(config)
}

/// Checks that all servers of a cluster at this level can handle batches of `bytes`.
///
/// # Errors
/// `FEATURE_DISABLED`.
pub fn allow_batches(level: FeatureLevel, bytes: u32) -> Result<(), Box<v1::ErrorDetail>> {
    if bytes > USUAL_BATCH_BYTES_MAX { level.require(Feature::LargeBatches) } else { Ok(()) }
}

/// Applies a request to a configuration. Settings that the request leaves out stay as they are.
///
/// # Errors
/// [`ConfigError`] names the rule that the new configuration would break.
pub fn altered(
    config: &v1::TopicConfig,
    request: &v1::AlterTopicRequest,
) -> Result<v1::TopicConfig, ConfigError> {
    if config.remote_storage && request.remote_storage == Some(false) && !request.deletes_evicted {
        return Err(ConfigError::RemoteStays);
    }
    let next = with_defaults(with_request(config, request), config.replicas)?;
    compaction::check_change(config, &next)?;
    Ok(next)
}

/// As [`altered`], but neither fills in defaults nor checks the result.
pub fn with_request(config: &v1::TopicConfig, request: &v1::AlterTopicRequest) -> v1::TopicConfig {
    let mut next = *config;
    if let Some(policy) = request.cleanup_policy {
        compaction::set_policy(&mut next, policy);
    }
    if request.remote_storage == Some(false) {
        next = crate::remote::turned_off(next);
    }
    if request.flush.is_some() && request.flush() != FlushPolicy::Interval {
        next.flush_interval_ms = 0;
    }
    for setting in settings::ALL {
        if let Some(value) = setting.requested(request) {
            setting.set(&mut next, value);
        }
    }
    next
}

/// Gives a topic the compression that a Kafka client has set.
pub fn with_given_compression(mut config: v1::TopicConfig, given: &KafkaSettings) -> v1::TopicConfig {
    let setting = settings::table::COMPRESSION;
    if let Some(value) = setting.given_in(given) {
        setting.set(&mut config, value);
    }
    config
}

/// True if neither retention nor a full disk deletes records. Kafka clients see this as a `cleanup.policy` without `delete`.
pub fn keeps_everything(config: &v1::TopicConfig) -> bool {
    match config.cleanup_policy() {
        CleanupPolicy::Compact => true,
        CleanupPolicy::CompactDelete => false,
        CleanupPolicy::Delete => {
            config.min_retention_ms == KEPT_FOR_EVER_MS && !compaction::has_limits(config)
        }
    }
}

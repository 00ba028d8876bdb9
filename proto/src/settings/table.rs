//! All settings of a topic. Events list changes in this order, and the place of a row is its bit in `kept_empty`.

use std::time::Duration;

use super::field::{Access, Argument as _, Field, shape};
use super::kafka::{INT_MAX, NEVER, Values};
use super::{Choice, Kind, TopicSetting, TopicSettings, Zero};
use crate::compaction::{DELETE_RETENTION_MS_DEFAULT, DIRTY_PPM_DEFAULT, MILLION};
use crate::topic::{self, BATCH_BYTES_DEFAULT, SEGMENT_BYTES_DEFAULT};
use crate::v1::{CleanupPolicy, FlushPolicy, OnPressure, TopicCompression};

/// A row is `NAME = field, method of the builder(its argument), kind, "meaning", .further.columns();`.
macro_rules! settings {
    ($($name:ident = $field:ident, $method:ident($argument:ty), $kind:expr, $about:literal, $(.$column:ident($($value:expr),*))*;)*) => {
        $(
            #[doc = $about]
            pub const $name: &TopicSetting = &{
                let (is_optional, largest) = shape(|config| config.$field);
                let access = Access {
                    read: |config| config.$field.read(),
                    write: |config, value| config.$field = Field::written(value),
                    read_request: |request| request.$field.read(),
                    write_request: |request, value| request.$field = Field::of_number(value),
                    is_optional,
                    largest,
                };
                TopicSetting::new(stringify!($field), $about, $kind, access)$(.$column($($value),*))*
            };
        )*

        /// Every setting.
        pub const ALL: &[&TopicSetting] = &[$($name),*];

        impl TopicSettings {$(
            #[doc = $about]
            pub fn $method(self, value: $argument) -> Self {
                self.with($name, value.into_number())
            }
        )*}
    };
}

settings! {
    MIN_IN_SYNC = min_in_sync, min_in_sync(u32), Kind::Count,
        "Copies that must be in sync. With fewer, nothing commits and `acks=all` is refused",
        .flag("min-in-sync")
        .kafka("min.insync.replicas", "1", Values::Int(1, INT_MAX))
        .kafka_default("min.insync.replicas")
        .default_in_words("one less than the replicas, at least 1");

    RETENTION = retention_ms, retention(Option<Duration>), Kind::Time(Zero::NoLimit),
        "Time for which records are kept",
        .flag("retention")
        .kafka("retention.ms", "-1", Values::Long(-1))
        .kafka_default("log.retention.ms")
        .label("Age of records")
        .page("retention.md#limits-of-size-and-age");

    RETENTION_BYTES = retention_bytes, retention_bytes(Option<u64>), Kind::Size(Zero::NoLimit),
        "Size that each partition keeps",
        .flag("retention-bytes")
        .kafka("retention.bytes", "-1", Values::Long(i64::MIN))
        .kafka_default("log.retention.bytes")
        .label("Size of each partition");

    RETENTION_TOPIC_BYTES = retention_topic_bytes, retention_topic_bytes(Option<u64>), Kind::Size(Zero::NoLimit),
        "Size that all partitions together keep, counting one copy",
        .flag("retention-topic-bytes")
        .kafka("plimsoll.retention.topic.bytes", "-1", Values::Long(i64::MIN))
        .kafka_default("plimsoll.retention.topic.bytes")
        .label("Size of the whole topic")
        .page("retention.md#one-limit-for-a-whole-topic");

    SEGMENT_BYTES = segment_bytes, segment_bytes(u64), Kind::Size(Zero::NodeChooses),
        "Size of a segment, from the next one on. A segment also takes at most 1/32 of its volume, and less under a size limit",
        .flag("segment-bytes")
        .kafka("segment.bytes", "134217728", Values::Int(64 << 10, INT_MAX))
        .kafka_default("log.segment.bytes")
        .default(SEGMENT_BYTES_DEFAULT)
        .range(topic::SEGMENT_BYTES, "64KiB to just below 2GiB");

    FLUSH = flush, flush(FlushPolicy), Kind::Choice(FLUSH_POLICIES),
        "Time at which records are synced to the disk. Transactions are always synced",
        .flag("flush")
        .default_in_words("auto");

    FLUSH_INTERVAL = flush_interval_ms, flush_interval(Duration), Kind::Time(Zero::Default),
        "Pause between two syncs, with `--flush interval`",
        .flag("flush-interval")
        .default(topic::FLUSH_INTERVAL_MS_DEFAULT)
        .range(topic::FLUSH_INTERVAL_MS, "1ms to 1h");

    ON_PRESSURE = on_pressure, on_pressure(OnPressure), Kind::Choice(PRESSURE_POLICIES),
        "Records that a filling disk may delete before they expire",
        .flag("on-pressure")
        .default(OnPressure::Refuse as u64)
        .label("When a disk fills")
        .page("retention.md#what-pressure-may-delete");

    MIN_RETENTION = min_retention_ms, min_retention(Duration), Kind::Time(Zero::Off),
        "Age below which a filling disk never deletes records, with `--on-pressure trim`",
        .flag("min-retention");

    BATCH_BYTES_MAX = batch_bytes_max, batch_bytes_max(u32), Kind::Size(Zero::Default),
        "Largest batch. It must fit into a segment",
        .flag("batch-bytes-max")
        .kafka("max.message.bytes", "1048576", Values::Int(0, INT_MAX))
        .kafka_default("message.max.bytes")
        .default(BATCH_BYTES_DEFAULT as u64)
        .range(*topic::BATCH_BYTES.start() as u64..=*topic::BATCH_BYTES.end() as u64, "1KiB to 64MiB");

    SEGMENT_AGE = segment_ms, segment_age(Duration), Kind::Time(Zero::NodeChooses),
        "Age at which a segment is closed at the latest. Less than 1 minute counts as 1 minute. Retention does not depend on it",
        .flag("segment-age")
        .kafka("segment.ms", "604800000", Values::Long(1))
        .kafka_default("log.roll.ms")
        .default(7 * 24 * 3_600_000);

    FAIL_WHEN_FULL = fail_when_full, fail_when_full(bool), Kind::Choice(FULL_POLICIES),
        "Kafka producers get a final error from a full disk (`fail`), and do not wait for room (`wait`)",
        .flag("kafka-on-full")
        .kafka("plimsoll.disk.full.policy", "wait", Values::OneOf(&["wait", "fail"]))
        .kafka_default("plimsoll.disk.full.policy");

    NEEDS_KEYS = needs_keys, needs_keys(bool), Kind::Switch,
        "Every record must have a key. A cleanup policy that compacts sets it",;

    LOG_APPEND_TIME = log_append_time, log_append_time(bool), Kind::Choice(TIMESTAMPS),
        "Whether records keep the time of their producer, or get the time of their append. Consumers see this time",
        .flag("timestamps")
        .kafka("message.timestamp.type", "CreateTime", Values::OneOf(&["CreateTime", "LogAppendTime"]))
        .kafka_default("log.message.timestamp.type");

    TIMESTAMP_BEFORE_MAX = timestamp_before_ms_max, timestamp_before_max(Option<Duration>), Kind::Time(Zero::NoLimit),
        "Refuses records whose time is more than this before the leader's clock",
        .flag("timestamp-before-max")
        .kafka("message.timestamp.before.max.ms", NEVER, Values::Long(0))
        .kafka_default("log.message.timestamp.before.max.ms");

    TIMESTAMP_AFTER_MAX = timestamp_after_ms_max, timestamp_after_max(Option<Duration>), Kind::Time(Zero::NoLimit),
        "Refuses records whose time is more than this after the leader's clock and the cluster's",
        .flag("timestamp-after-max")
        .kafka("message.timestamp.after.max.ms", NEVER, Values::Long(0))
        .kafka_default("log.message.timestamp.after.max.ms")
        .default_in_words("1h");

    CLEANUP_POLICY = cleanup_policy, cleanup_policy(CleanupPolicy), Kind::Choice(CLEANUP_POLICIES),
        "Records that the topic removes",
        .flag("cleanup-policy")
        .kafka("cleanup.policy", "delete", Values::SomeOf(&["compact", "delete"]))
        .page("../tasks/compact-a-topic.md");

    DELETE_RETENTION = delete_retention_ms, delete_retention(Duration), Kind::Time(Zero::Plain),
        "Time for which a tombstone stays after it was first cleaned. A reader that lags by more may miss a deletion",
        .flag("delete-retention")
        .kafka("delete.retention.ms", "86400000", Values::Long(0))
        .kafka_default("log.cleaner.delete.retention.ms")
        .default(DELETE_RETENTION_MS_DEFAULT);

    MIN_COMPACTION_LAG = min_compaction_lag_ms, min_compaction_lag(Duration), Kind::Time(Zero::Plain),
        "Age below which records are not cleaned. It counts from their append",
        .flag("min-compaction-lag")
        .kafka("min.compaction.lag.ms", "0", Values::Long(0))
        .kafka_default("log.cleaner.min.compaction.lag.ms");

    MAX_COMPACTION_LAG = max_compaction_lag_ms, max_compaction_lag(Option<Duration>), Kind::Time(Zero::NoLimit),
        "Age at which records are cleaned at the latest",
        .flag("max-compaction-lag")
        .kafka("max.compaction.lag.ms", NEVER, Values::Long(1))
        .kafka_default("log.cleaner.max.compaction.lag.ms");

    MIN_CLEANABLE_DIRTY_RATIO = min_cleanable_dirty_ppm, min_cleanable_dirty_ratio(f64), Kind::Ratio,
        "Share of a log that must be new before it is cleaned again",
        .flag("min-cleanable-dirty-ratio")
        .kafka("min.cleanable.dirty.ratio", "0.5", Values::Ratio)
        .kafka_default("log.cleaner.min.cleanable.ratio")
        .default(DIRTY_PPM_DEFAULT as u64)
        .range(0..=MILLION as u64, "0 to 1");

    REMOTE_STORAGE = remote_storage, remote_storage(bool), Kind::Switch,
        "Moves old records to the object store of the cluster",
        .flag("remote-storage")
        .kafka("remote.storage.enable", "false", Values::Boolean)
        .kafka_default("plimsoll.remote.storage.enable")
        .page("../tasks/object-store.md");

    LOCAL_RETENTION = local_retention_ms, local_retention(Option<Duration>), Kind::Time(Zero::NoLimit),
        "Age at which uploaded records leave the disks. Without a limit they stay while there is room",
        .flag("local-retention")
        .kafka("local.retention.ms", "-2", Values::Long(-2))
        .kafka_default("log.local.retention.ms");

    LOCAL_RETENTION_BYTES = local_retention_bytes, local_retention_bytes(Option<u64>), Kind::Size(Zero::NoLimit),
        "Size of a partition beyond which uploaded records leave the disks",
        .flag("local-retention-bytes")
        .kafka("local.retention.bytes", "-2", Values::Long(-2))
        .kafka_default("log.local.retention.bytes");

    UPLOADS_PAUSED = uploads_paused, uploads_paused(bool), Kind::Choice(UPLOADS),
        "Whether a topic with remote storage uploads further records",
        .flag("uploads")
        .kafka("remote.log.copy.disable", "false", Values::Boolean)
        .kafka_default("plimsoll.remote.log.copy.disable");

    NEVER_SPILLS = never_spills, never_spills(bool), Kind::Choice(SPILLS),
        "Whether a filling disk may turn remote storage on, in a cluster that spills",
        .flag("spill")
        .kafka("plimsoll.spill", "allowed", Values::OneOf(&["allowed", "never"]))
        .kafka_default("plimsoll.spill")
        .page("../tasks/object-store.md#spill-when-a-disk-fills");

    KEEPS_UNREAD = keeps_unread, keeps_unread(bool), Kind::Choice(AT_LIMIT),
        "Whether a size limit deletes records that a group has not read, or refuses producers",
        .flag("at-limit")
        .kafka("plimsoll.retention.keep.unread", "false", Values::Boolean)
        .kafka_default("plimsoll.retention.keep.unread")
        .label("At the size limit")
        .page("retention.md#a-limit-that-keeps-unread-records");

    COMPRESSION = compression, compression(TopicCompression), Kind::Choice(COMPRESSIONS),
        "Compression with which leaders store new records",
        .flag("compression")
        .kafka("compression.type", "producer", Values::OneOf(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]))
        .kafka_default("compression.type")
        .page("../tasks/compress-a-topic.md");

    IS_PROTECTED = is_protected, is_protected(bool), Kind::Choice(PROTECTION),
        "Whether the topic refuses to be deleted, to be trimmed by a command, and to get lower limits",
        .flag("protection")
        .kafka("plimsoll.protected", "false", Values::Boolean)
        .page("../tasks/protect-a-topic.md");
}

/// The settings for cleaning a compacted topic.
pub const FOR_CLEANING: [&TopicSetting; 5] =
    [CLEANUP_POLICY, DELETE_RETENTION, MIN_COMPACTION_LAG, MAX_COMPACTION_LAG, MIN_CLEANABLE_DIRTY_RATIO];
/// Remote storage, and the limits that need it.
pub const FOR_REMOTE_STORAGE: [&TopicSetting; 3] = [REMOTE_STORAGE, LOCAL_RETENTION, LOCAL_RETENTION_BYTES];

const fn choice(name: &'static str, value: u64, about: &'static str) -> Choice {
    Choice { name, value, about }
}

const FLUSH_POLICIES: &[Choice] = &[
    choice(
        "auto",
        FlushPolicy::Unspecified as u64,
        "Before each acknowledgement, unless two nodes have the record",
    ),
    choice("os", FlushPolicy::Os as u64, "When the operating system decides to"),
    choice("interval", FlushPolicy::Interval as u64, "Every --flush-interval"),
    choice("ack", FlushPolicy::Ack as u64, "Before each acknowledgement"),
];

const PRESSURE_POLICIES: &[Choice] = &[
    choice("refuse", OnPressure::Refuse as u64, "Keep all records, and refuse new ones"),
    choice("trim", OnPressure::Trim as u64, "Delete the oldest that active groups have read"),
    choice("trim-past-groups", OnPressure::TrimPastGroups as u64, "Delete the oldest, read or not"),
];

const FULL_POLICIES: &[Choice] = &[
    choice("wait", 0, "Kafka producers retry until there is room"),
    choice("fail", 1, "Kafka producers get a final error"),
];

const UPLOADS: &[Choice] = &[
    choice("on", 0, "Leaders upload sealed segments"),
    choice("paused", 1, "New records stay on the disks; uploaded ones stay readable"),
];

const SPILLS: &[Choice] = &[
    choice("allowed", 0, "The topic gets remote storage if it fills a disk"),
    choice("never", 1, "The topic stays on the disks"),
];

const AT_LIMIT: &[Choice] = &[
    choice("delete", 0, "Delete the oldest records, read or not"),
    choice("keep-unread", 1, "Delete only what all groups have read, and otherwise refuse new records"),
];

const COMPRESSIONS: &[Choice] = &[
    choice("producer", TopicCompression::Producer as u64, "Keep batches as their producers send them"),
    choice("uncompressed", TopicCompression::Uncompressed as u64, "No compression"),
    choice("gzip", TopicCompression::Gzip as u64, "Small, but slow. All common clients read it"),
    choice("snappy", TopicCompression::Snappy as u64, "Fast. Some consumers need a further package"),
    choice("lz4", TopicCompression::Lz4 as u64, "Fast. Some consumers need a further package"),
    choice(
        "zstd",
        TopicCompression::Zstd as u64,
        "Small and quite fast. Some consumers need a further package",
    ),
];

const PROTECTION: &[Choice] = &[
    choice("off", 0, "Requests may delete the topic and its records"),
    choice("on", 1, "No request deletes the topic or its records, or lowers its limits"),
];

const TIMESTAMPS: &[Choice] = &[
    choice("create", 0, "The time that their producer gives"),
    choice("append", 1, "The time at which the leader appends them"),
];

const CLEANUP_POLICIES: &[Choice] = &[
    choice("delete", CleanupPolicy::Delete as u64, "The oldest, as retention says"),
    choice("compact", CleanupPolicy::Compact as u64, "Those that a later record with the same key replaces"),
    choice(
        "compact,delete",
        CleanupPolicy::CompactDelete as u64,
        "Both; retention also deletes the last value of a key",
    ),
];

//! Settings of topics under their Kafka names. Pure.

use kafka_protocol::ResponseError as Code;
use plimsoll_proto::v1::{AlterTopicRequest, FlushPolicy, OnPressure, TopicConfig};

use super::Refused;

/// Age below which records are never deleted, whatever happens. A topic with this setting is what the door
/// calls compacted: it keeps every record.
const KEPT_FOR_EVER_MS: u64 = u64::MAX;
const BATCH_BYTES_DEFAULT: u32 = 1 << 20;
const SEGMENT_BYTES_DEFAULT: u64 = 1 << 30;
const SEGMENT_MS_DEFAULT: u64 = 7 * 24 * 3600 * 1000;
/// Value of `flush.messages` and `flush.ms` that leaves syncs to the operating system.
const NEVER: &str = "9223372036854775807";
/// Longest interval between syncs that a topic can have.
const FLUSH_MS_MAX: u64 = 3_600_000;

/// Answer of a full disk to producers: `fail` is a final error, `wait` makes them try again.
const FULL_POLICY: &str = "plimsoll.disk.full.policy";
/// Size limit of all partitions together.
const TOPIC_BYTES: &str = "plimsoll.retention.topic.bytes";

/// Settings that have no effect here: the node decides these things itself. With the value that is reported.
const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("delete.retention.ms", "86400000"),
    ("file.delete.delay.ms", "60000"),
    ("index.interval.bytes", "4096"),
    ("max.compaction.lag.ms", "9223372036854775807"),
    ("message.downconversion.enable", "true"),
    ("message.format.version", "3.0-IV1"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.difference.max.ms", "9223372036854775807"),
    ("min.cleanable.dirty.ratio", "0.5"),
    ("min.compaction.lag.ms", "0"),
    ("preallocate", "true"),
    ("segment.index.bytes", "10485760"),
    ("segment.jitter.ms", "0"),
    ("unclean.leader.election.enable", "false"),
];

/// Kind of a value, as the protocol numbers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text = 2,
    Int = 3,
    Long = 5,
    List = 7,
}

/// A setting as it is reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    pub(crate) is_default: bool,
    pub(crate) kind: Kind,
}

/// True if the topic has `cleanup.policy=compact`, without `delete`.
pub(crate) fn is_compacted(config: &TopicConfig) -> bool {
    config.min_retention_ms == KEPT_FOR_EVER_MS
}

/// Reads a cleanup policy: true if it has `compact`, and true if it has `delete`. `None` if it has anything else.
fn cleanup_policy(list: &str) -> Option<(bool, bool)> {
    let (mut compact, mut delete) = (false, false);
    for policy in list.split(',') {
        match policy.trim() {
            "compact" => compact = true,
            "delete" => delete = true,
            _ => return None,
        }
    }
    Some((compact, delete))
}

/// The list in a setting of this topic with more values, or with fewer.
///
/// # Errors
/// INVALID_CONFIG if the setting is not a list.
pub(crate) fn edited_list(
    config: &TopicConfig,
    name: &str,
    values: &str,
    adds: bool,
) -> Result<String, Refused> {
    let found = describe(config).into_iter().find(|setting| setting.name == name);
    let Some(list) = found.filter(|setting| setting.kind == Kind::List) else {
        return Err(Refused::new(Code::InvalidConfig, format!("{name} is not a list")));
    };
    let values: Vec<&str> = values.split(',').map(str::trim).collect();
    let mut edited: Vec<&str> = list.value.split(',').filter(|value| !values.contains(value)).collect();
    if adds {
        edited.extend(values);
    }
    Ok(edited.join(","))
}

/// All settings of a topic.
pub(crate) fn describe(config: &TopicConfig) -> Vec<Setting> {
    let setting = |name, value: String, default: &str, kind| Setting {
        name,
        is_default: value == default,
        value,
        kind,
    };
    let limit = |number: u64| if number == 0 { "-1".to_owned() } else { number.to_string() };
    let or = |number: u64, default: u64| if number == 0 { default } else { number }.to_string();
    let policy = match (is_compacted(config), config.needs_keys) {
        (true, _) => "compact",
        (false, true) => "compact,delete",
        (false, false) => "delete",
    };
    let when_full = if config.fail_when_full { "fail" } else { "wait" };
    let batch = or(config.batch_bytes_max.into(), BATCH_BYTES_DEFAULT.into());
    let flush =
        |policy, value: u64| if config.flush() == policy { value.to_string() } else { NEVER.to_owned() };
    let mut all = vec![
        setting("cleanup.policy", policy.to_owned(), "delete", Kind::List),
        setting("compression.type", "producer".to_owned(), "producer", Kind::Text),
        setting("flush.messages", flush(FlushPolicy::Ack, 1), NEVER, Kind::Long),
        setting("flush.ms", flush(FlushPolicy::Interval, config.flush_interval_ms), NEVER, Kind::Long),
        setting("max.message.bytes", batch, "1048576", Kind::Int),
        setting("message.timestamp.type", "CreateTime".to_owned(), "CreateTime", Kind::Text),
        setting("min.insync.replicas", config.min_in_sync.to_string(), "1", Kind::Int),
        setting("retention.bytes", limit(config.retention_bytes), "-1", Kind::Long),
        setting("retention.ms", limit(config.retention_ms), "-1", Kind::Long),
        setting("segment.bytes", or(config.segment_bytes, SEGMENT_BYTES_DEFAULT), "1073741824", Kind::Int),
        setting("segment.ms", or(config.segment_ms, SEGMENT_MS_DEFAULT), "604800000", Kind::Long),
        setting(FULL_POLICY, when_full.to_owned(), "wait", Kind::Text),
        setting(TOPIC_BYTES, limit(config.retention_topic_bytes), "-1", Kind::Long),
    ];
    all.extend(
        WITHOUT_EFFECT.iter().map(|(name, value)| setting(name, (*value).to_owned(), value, Kind::Text)),
    );
    all
}

/// Adds one setting to a change. Without a value, the setting gets its default.
///
/// # Errors
/// INVALID_CONFIG if there is no such setting, or if the value would change what clients read.
pub(crate) fn set(change: &mut AlterTopicRequest, name: &str, value: Option<&str>) -> Result<(), Refused> {
    let wrong = |why: &str| {
        let value = value.unwrap_or_default();
        Refused::new(Code::InvalidConfig, format!("{name}={value} {why}"))
    };
    let number =
        || value.map(|value| value.parse::<i64>().map_err(|_| wrong("is not a whole number"))).transpose();
    match name {
        "retention.ms" => change.retention_ms = Some(kept(number()?)),
        "retention.bytes" => change.retention_bytes = Some(kept(number()?)),
        TOPIC_BYTES => change.retention_topic_bytes = Some(kept(number()?)),
        "segment.bytes" => {
            change.segment_bytes =
                Some(positive(number()?).map_err(|()| wrong("is not a size"))?.unwrap_or(0));
        }
        "segment.ms" => {
            change.segment_ms = Some(positive(number()?).map_err(|()| wrong("is not a time"))?.unwrap_or(0));
        }
        // Each of the two sets only its own field. `complete` makes one policy of them.
        "flush.messages" => {
            let messages: Option<i64> =
                positive(number()?).map_err(|()| wrong("is not a number of records"))?;
            let syncs = messages.is_some_and(|messages| messages < i64::MAX);
            change.set_flush(if syncs { FlushPolicy::Ack } else { FlushPolicy::Os });
        }
        "flush.ms" => {
            let ms = number()?.filter(|ms| *ms < i64::MAX).map(u64::try_from).transpose();
            let ms = ms.map_err(|_| wrong("is not a time"))?;
            change.flush_interval_ms = Some(ms.map_or(0, |ms| ms.clamp(1, FLUSH_MS_MAX)));
        }
        FULL_POLICY => match value {
            None | Some("wait") => change.fail_when_full = Some(false),
            Some("fail") => change.fail_when_full = Some(true),
            Some(_) => return Err(wrong("is not a policy; choose wait or fail")),
        },
        "min.insync.replicas" => {
            let replicas = positive(number()?).map_err(|()| wrong("is not a number of replicas"))?;
            change.min_in_sync = Some(replicas.unwrap_or(1));
        }
        "max.message.bytes" => {
            let bytes = positive(number()?).map_err(|()| wrong("is not a size"))?;
            change.batch_bytes_max = Some(bytes.unwrap_or(BATCH_BYTES_DEFAULT));
        }
        "cleanup.policy" => {
            let (compact, delete) = cleanup_policy(value.unwrap_or("delete"))
                .ok_or_else(|| wrong("is not supported; choose delete, compact or both"))?;
            change.min_retention_ms = Some(if delete { 0 } else { KEPT_FOR_EVER_MS });
            change.needs_keys = Some(compact);
        }
        "compression.type" if value.is_some_and(|value| value != "producer") => {
            return Err(wrong("is not supported: batches stay as the producer compressed them"));
        }
        "message.timestamp.type" if value.is_some_and(|value| value != "CreateTime") => {
            return Err(wrong("is not supported: records keep the time of their producer"));
        }
        "compression.type" | "message.timestamp.type" => {}
        _ if WITHOUT_EFFECT.iter().any(|(known, _)| *known == name) => {}
        _ => return Err(Refused::new(Code::InvalidConfig, format!("there is no topic setting {name}"))),
    }
    Ok(())
}

/// Completes a change of a topic with this configuration. A compacted topic keeps every record, whatever its
/// other settings say, and in whatever order they come.
pub(crate) fn complete(change: &mut AlterTopicRequest, before: &TopicConfig) {
    if change.min_retention_ms.unwrap_or(before.min_retention_ms) == KEPT_FOR_EVER_MS {
        change.on_pressure = Some(OnPressure::Refuse.into());
        (change.retention_ms, change.retention_bytes) = (Some(0), Some(0));
        change.retention_topic_bytes = Some(0);
    }
    if change.flush.is_some() || change.flush_interval_ms.is_some() {
        // The stronger of the two settings counts. Resetting one of them must not undo the other.
        let syncs_each = change.flush.unwrap_or(before.flush) == i32::from(FlushPolicy::Ack);
        let (policy, interval_ms) = match change.flush_interval_ms.unwrap_or(before.flush_interval_ms) {
            _ if syncs_each => (FlushPolicy::Ack, 0),
            0 => (FlushPolicy::Os, 0),
            ms => (FlushPolicy::Interval, ms),
        };
        (change.flush, change.flush_interval_ms) = (Some(policy.into()), Some(interval_ms));
    }
}

/// Time or size for which records are kept. Kafka writes "for ever" as -1, and some clients as the largest number.
/// Here that is 0, so Kafka's 0 becomes 1.
fn kept(value: Option<i64>) -> u64 {
    match value {
        None | Some(i64::MAX) => 0,
        Some(value) => u64::try_from(value).map_or(0, |value| value.max(1)),
    }
}

fn positive<T: TryFrom<i64>>(value: Option<i64>) -> Result<Option<T>, ()> {
    value.map(|value| if value > 0 { T::try_from(value).map_err(|_| ()) } else { Err(()) }).transpose()
}

/// The change that gives every setting its default.
pub(crate) fn defaults(name: &str, config: &TopicConfig) -> AlterTopicRequest {
    AlterTopicRequest {
        name: name.to_owned(),
        retention_ms: Some(0),
        retention_bytes: Some(0),
        retention_topic_bytes: Some(0),
        segment_bytes: Some(0),
        batch_bytes_max: Some(BATCH_BYTES_DEFAULT),
        min_retention_ms: is_compacted(config).then_some(0),
        segment_ms: Some(0),
        fail_when_full: Some(false),
        needs_keys: Some(false),
        ..AlterTopicRequest::default()
    }
}

/// The configuration of a new topic with these settings.
pub(crate) fn new_topic(partitions: u32, replicas: u32, mut change: AlterTopicRequest) -> TopicConfig {
    complete(&mut change, &TopicConfig::default());
    TopicConfig {
        partitions,
        replicas,
        min_in_sync: change.min_in_sync.unwrap_or(0),
        retention_ms: change.retention_ms.unwrap_or(0),
        retention_bytes: change.retention_bytes.unwrap_or(0),
        retention_topic_bytes: change.retention_topic_bytes.unwrap_or(0),
        segment_bytes: change.segment_bytes.unwrap_or(0),
        flush: change.flush.unwrap_or(0),
        flush_interval_ms: change.flush_interval_ms.unwrap_or(0),
        on_pressure: change.on_pressure.unwrap_or(0),
        min_retention_ms: change.min_retention_ms.unwrap_or(0),
        batch_bytes_max: change.batch_bytes_max.unwrap_or(0),
        segment_ms: change.segment_ms.unwrap_or(0),
        fail_when_full: change.fail_when_full.unwrap_or(false),
        needs_keys: change.needs_keys.unwrap_or(false),
        ..TopicConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(settings: &[(&str, &str)]) -> Result<TopicConfig, Refused> {
        let mut change = AlterTopicRequest::default();
        settings.iter().try_for_each(|(name, value)| set(&mut change, name, Some(value)))?;
        Ok(new_topic(1, 1, change))
    }

    fn reported(config: &TopicConfig, name: &str) -> String {
        describe(config).into_iter().find(|setting| setting.name == name).expect("reported").value
    }

    #[test]
    fn what_is_given_is_reported() {
        for (name, value) in [
            ("retention.ms", "60000"),
            ("retention.ms", "-1"),
            ("retention.bytes", "1000"),
            ("plimsoll.retention.topic.bytes", "200000000000"),
            ("plimsoll.retention.topic.bytes", "-1"),
            ("segment.bytes", "1048576"),
            ("min.insync.replicas", "2"),
            ("max.message.bytes", "2000000"),
            ("cleanup.policy", "compact"),
            ("cleanup.policy", "delete"),
            ("cleanup.policy", "compact,delete"),
            ("compression.type", "producer"),
            ("segment.ms", "604800000"),
            ("segment.ms", "600000"),
            ("plimsoll.disk.full.policy", "fail"),
            ("plimsoll.disk.full.policy", "wait"),
            ("delete.retention.ms", "86400000"),
            ("flush.messages", "1"),
            ("flush.ms", "500"),
        ] {
            assert_eq!(reported(&config(&[(name, value)]).expect(name), name), value, "{name}");
        }
    }

    #[test]
    fn a_setting_for_durability_is_never_ignored() {
        use FlushPolicy::{Ack, Interval, Os};
        for (before, settings, after) in [
            ((Os, 0), &[("flush.messages", Some("1"))][..], (Ack, 0)),
            ((Os, 0), &[("flush.messages", Some("500"))], (Ack, 0)),
            ((Os, 0), &[("flush.ms", Some("0"))], (Interval, 1)),
            ((Os, 0), &[("flush.messages", Some("1")), ("flush.ms", Some("500"))], (Ack, 0)),
            ((Os, 0), &[("flush.ms", Some("500")), ("flush.messages", Some(NEVER))], (Interval, 500)),
            ((Ack, 0), &[("flush.ms", None)], (Ack, 0)),
            ((Ack, 0), &[("flush.messages", None)], (Os, 0)),
            ((Interval, 7), &[("flush.messages", None)], (Interval, 7)),
            ((Interval, 7), &[("flush.ms", Some(NEVER))], (Os, 0)),
        ] {
            let config =
                TopicConfig { flush: before.0.into(), flush_interval_ms: before.1, ..Default::default() };
            let mut change = AlterTopicRequest::default();
            settings.iter().for_each(|(name, value)| set(&mut change, name, *value).expect(name));
            complete(&mut change, &config);
            assert_eq!((change.flush(), change.flush_interval_ms()), after, "{before:?} {settings:?}");
        }
        assert!(config(&[("flush.messages", "0")]).is_err() && config(&[("flush.ms", "-1")]).is_err());
    }

    #[test]
    fn for_ever_has_two_spellings_and_no_time_at_all_is_not_one() {
        assert_eq!(config(&[("retention.ms", "9223372036854775807")]).expect("good").retention_ms, 0);
        assert_eq!(config(&[("retention.ms", "0")]).expect("good").retention_ms, 1);
    }

    #[test]
    fn what_would_change_the_records_is_refused() {
        for (name, value) in [
            ("message.timestamp.type", "LogAppendTime"),
            ("compression.type", "gzip"),
            ("cleanup.policy", "compact,shrink"),
            ("cleanup.policy", ""),
            ("retention.ms", "long"),
            ("segment.bytes", "-5"),
            ("segment.ms", "0"),
            ("plimsoll.disk.full.policy", "reroute"),
            ("no.such.setting", "1"),
        ] {
            assert_eq!(config(&[(name, value)]).expect_err(name).code, Code::InvalidConfig.code());
        }
    }

    #[test]
    fn a_policy_with_both_needs_keys_and_deletes_old_records() {
        let both = config(&[("cleanup.policy", "delete,compact"), ("retention.ms", "1000")]).expect("good");
        assert_eq!((both.needs_keys, both.min_retention_ms, both.retention_ms), (true, 0, 1000));
    }

    #[test]
    fn lists_grow_and_shrink() {
        let both = config(&[("cleanup.policy", "compact,delete")]).expect("good");
        let plain = config(&[]).expect("good");
        let edited = |config, adds| edited_list(config, "cleanup.policy", "compact", adds).expect("a list");
        assert_eq!(edited(&plain, true), "delete,compact");
        assert_eq!(edited(&both, false), "delete");
        assert_eq!(edited(&plain, false), "delete");
        assert!(edited_list(&plain, "retention.ms", "1", true).is_err());
    }

    #[test]
    fn a_compacted_topic_loses_nothing() {
        let settings = [("retention.ms", "1000"), ("cleanup.policy", "compact"), ("retention.bytes", "1000")];
        let compacted = config(&settings).expect("good");
        assert!(is_compacted(&compacted));
        let limited = config(&[(TOPIC_BYTES, "1000"), ("cleanup.policy", "compact")]).expect("good");
        assert_eq!(limited.retention_topic_bytes, 0);
        assert_eq!((compacted.retention_ms, compacted.retention_bytes), (0, 0));
        assert_eq!(compacted.on_pressure(), OnPressure::Refuse);
        assert_eq!(defaults("t", &compacted).min_retention_ms, Some(0));

        for (policy, kept_ms) in [(None, Some(0)), (Some("delete"), Some(1000))] {
            let mut later = AlterTopicRequest::default();
            set(&mut later, "retention.ms", Some("1000")).expect("good");
            if let Some(policy) = policy {
                set(&mut later, "cleanup.policy", Some(policy)).expect("good");
            }
            complete(&mut later, &compacted);
            assert_eq!(later.retention_ms, kept_ms, "{policy:?}");
        }
    }
}

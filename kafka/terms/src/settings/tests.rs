use super::*;

fn try_create(given: &[(&str, &str)]) -> Result<TopicInfo, Refused> {
    let mut settings = Settings::default();
    given.iter().try_for_each(|(name, value)| settings.set(name, value))?;
    settings.new_topic(1, 3)
}

fn created(given: &[(&str, &str)]) -> TopicInfo {
    try_create(given).expect("good settings")
}

fn config(given: &[(&str, &str)]) -> TopicConfig {
    created(given).config.expect("complete")
}

/// The topic after a change, as the controllers apply it. A setting without a value is removed.
fn changed(topic: &TopicInfo, edits: &[(&str, Option<&str>)]) -> TopicInfo {
    let mut settings = Settings::of(topic);
    for (name, value) in edits {
        match value {
            Some(value) => settings.set(name, value).expect(name),
            None => settings.remove(name),
        }
    }
    let request = settings.change(topic).expect("a good change");
    let config = topic::altered(&topic.config.expect("complete"), &request).expect("it was checked");
    let kafka_settings = request.kafka_settings.expect("a change has them").wanted;
    TopicInfo { config: Some(config), kafka_settings, ..topic.clone() }
}

/// A topic that the CLI or the SDK made.
fn native(config: TopicConfig) -> TopicInfo {
    TopicInfo { config: topic::with_defaults(config, 3).ok(), ..TopicInfo::default() }
}

fn own(topic: &TopicInfo) -> Vec<String> {
    let own = describe(topic).into_iter().filter(|setting| setting.source == Source::Topic);
    own.map(|setting| format!("{}={}", setting.name, setting.value)).collect()
}

#[test]
fn every_default_can_be_set_and_changes_nothing() {
    let plain = created(&[]);
    assert_eq!(own(&plain), [""; 0]);
    for Setting { name, value, .. } in describe(&plain) {
        let topic = created(&[(name, &value)]);
        assert_eq!(own(&topic), [format!("{name}={value}")]);
        let config = topic.config.map(|config| TopicConfig { segment_bytes: 0, segment_ms: 0, ..config });
        assert_eq!(config, plain.config, "{name}");
    }
}

#[test]
fn a_setting_reads_back_as_it_was_set_until_it_is_removed() {
    let plain = created(&[]);
    for (name, value) in [
        ("cleanup.policy", ""),
        ("cleanup.policy", "compact"),
        ("cleanup.policy", "delete,compact"),
        ("compression.type", "lz4"),
        ("delete.retention.ms", "1000"),
        ("flush.messages", "500"),
        ("flush.ms", "0"),
        ("flush.ms", "7200000"),
        ("follower.replication.throttled.replicas", "0:1,1:2"),
        ("max.message.bytes", "100"),
        ("max.message.bytes", "67108864"),
        ("message.format.version", "3.0-IV1"),
        ("message.timestamp.after.max.ms", "0"),
        ("message.timestamp.difference.max.ms", "1000"),
        ("message.timestamp.type", "LogAppendTime"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("min.insync.replicas", "1"),
        ("plimsoll.disk.full.policy", "fail"),
        ("plimsoll.retention.topic.bytes", "200000000000"),
        ("retention.bytes", "0"),
        ("retention.ms", "9223372036854775807"),
        ("segment.bytes", "100000"),
    ] {
        let topic = created(&[(name, value)]);
        assert_eq!(own(&topic), [format!("{name}={value}")]);
        assert_eq!(changed(&plain, &[(name, Some(value))]), topic, "{name}");
        assert_eq!(changed(&topic, &[(name, None)]), plain, "{name}");
    }
    assert_eq!(
        own(&created(&[("retention.ms", " 1000 "), ("preallocate", "TRUE")])),
        ["preallocate=true", "retention.ms=1000"]
    );
}

#[test]
fn wrong_values_are_refused() {
    for given in [
        &[("cleanup.policy", "compact,shrink")][..],
        &[("compression.gzip.level", "0")],
        &[("compression.type", "brotli")],
        &[("flush.messages", "0")],
        &[("leader.replication.throttled.replicas", "0:1,*")],
        &[("leader.replication.throttled.replicas", &"0:1,".repeat(9000))],
        &[("max.message.bytes", "67108865")],
        &[("max.message.bytes", "2147483648")],
        &[("min.cleanable.dirty.ratio", "NaN")],
        &[("min.compaction.lag.ms", "2"), ("max.compaction.lag.ms", "1")],
        &[("no.such.setting", "1")],
        &[("retention.ms", "-5")],
        &[("segment.bytes", "1000")],
    ] {
        let refused = try_create(given).expect_err(given[0].0);
        assert_eq!(refused.code, Code::InvalidConfig.code());
        assert!(refused.message.contains(given[0].0) && refused.message.len() < 300, "{refused:?}");
    }
}

#[test]
fn a_setting_for_durability_is_never_ignored() {
    use FlushPolicy::{Ack, Interval, Os};
    for (before, edits, after) in [
        ((Os, 0), &[("flush.messages", Some("500"))][..], (Ack, 0)),
        ((Os, 0), &[("flush.ms", Some("0"))], (Ack, 0)),
        ((Os, 0), &[("flush.ms", Some("7200000"))], (Interval, 3_600_000)),
        ((Os, 0), &[("flush.messages", Some("1")), ("flush.ms", Some("500"))], (Ack, 0)),
        ((Ack, 0), &[("flush.ms", None)], (Ack, 0)),
        ((Ack, 0), &[("flush.messages", None), ("flush.ms", Some("9"))], (Interval, 9)),
        ((Interval, 7), &[("flush.messages", None)], (Interval, 7)),
        ((Interval, 7), &[("flush.ms", Some("9223372036854775807"))], (Os, 0)),
    ] {
        let topic =
            native(TopicConfig { flush: before.0.into(), flush_interval_ms: before.1, ..Default::default() });
        let config = changed(&topic, edits).config.expect("complete");
        assert_eq!((config.flush(), config.flush_interval_ms), after, "{before:?} {edits:?}");
    }
    let both = created(&[("flush.messages", "1"), ("flush.ms", "500")]);
    assert_eq!(changed(&both, &[("flush.messages", None)]), created(&[("flush.ms", "500")]));
}

#[test]
fn values_beyond_the_limits_of_a_topic_get_the_nearest_effect() {
    assert_eq!(config(&[("retention.ms", "9223372036854775807")]).retention_ms, 0);
    assert_eq!(config(&[("retention.ms", "0")]).retention_ms, 1);
    let large = config(&[("max.message.bytes", "20971520"), ("segment.bytes", "1048576")]);
    assert_eq!((large.batch_bytes_max, large.segment_bytes), (20 << 20, 20 << 20));
    let skew =
        config(&[("message.timestamp.difference.max.ms", "5"), ("message.timestamp.after.max.ms", "7")]);
    assert_eq!((skew.timestamp_before_ms_max, skew.timestamp_after_ms_max), (5, 7));
}

#[test]
fn a_compacted_topic_loses_nothing_until_its_policy_has_delete() {
    let topic = created(&[("cleanup.policy", "compact"), ("retention.ms", "1000"), ("retention.bytes", "9")]);
    let topic =
        changed(&topic, &[("retention.ms", Some("2000")), ("plimsoll.retention.topic.bytes", Some("9"))]);
    assert!(topic.config.as_ref().is_some_and(is_compacted));
    assert!(own(&topic).contains(&"retention.ms=2000".to_owned()));
    let both = changed(&topic, &[("cleanup.policy", Some("compact,delete"))]).config.expect("complete");
    assert_eq!((both.needs_keys, both.min_retention_ms, both.retention_ms), (true, 0, 2000));
}

#[test]
fn the_settings_for_cleaning_act_and_those_of_other_clients_are_reported() {
    let given = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("max.compaction.lag.ms", "9"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("min.compaction.lag.ms", "7"),
    ];
    let config = config(&given);
    assert_eq!((config.cleanup_policy(), config.delete_retention_ms), (CleanupPolicy::Compact, Some(0)));
    assert_eq!((config.min_compaction_lag_ms, config.max_compaction_lag_ms), (7, 9));
    assert_eq!(config.min_cleanable_dirty_ppm, Some(10_000));
    assert_eq!(own(&native(config)), given.map(|(name, value)| format!("{name}={value}")));
    let by_cli = native(TopicConfig { cleanup_policy: CleanupPolicy::Compact.into(), ..Default::default() });
    for policy in ["", "delete", "compact,delete"] {
        let edit = [("cleanup.policy", Some(policy))];
        assert_eq!(changed(&by_cli, &edit), created(&[("cleanup.policy", policy)]), "{policy}");
    }
}

#[test]
fn a_topic_from_a_lower_level_is_cleaned_only_when_its_policy_is_set_again() {
    let given = [("cleanup.policy", "compact"), ("min.compaction.lag.ms", "7")];
    // Level 3 stored the settings beside a configuration without them. Lower levels stored none.
    let mut stored = created(&given);
    FOR_CLEANING.iter().for_each(|setting| setting.clear(stored.config.as_mut().expect("complete")));
    let unstored = TopicInfo { kafka_settings: KafkaSettings::new(), ..stored.clone() };
    for (topic, lag_ms) in [(unstored, 0), (stored, 7)] {
        let topic = changed(&topic, &[("delete.retention.ms", Some("5"))]);
        assert!(topic.config.as_ref().is_some_and(compaction::awaits_policy), "{lag_ms}");
        assert!(own(&topic).contains(&"cleanup.policy=compact".to_owned()));
        let config = changed(&topic, &[("cleanup.policy", Some("compact"))]).config.expect("complete");
        assert_eq!((config.cleanup_policy(), config.min_compaction_lag_ms), (CleanupPolicy::Compact, lag_ms));
        assert_eq!(config.delete_retention_ms, Some(5));
    }
}

#[test]
fn what_other_clients_configured_is_reported_and_stays() {
    let on_pressure = OnPressure::Trim.into();
    let topic = native(TopicConfig {
        on_pressure,
        min_retention_ms: 5,
        retention_ms: 9,
        min_in_sync: 3,
        ..Default::default()
    });
    assert_eq!(own(&topic), ["min.insync.replicas=3", "retention.ms=9"]);
    assert_eq!(changed(&topic, &[("cleanup.policy", Some("delete"))]).config, topic.config);
    let limited =
        TopicConfig { needs_keys: true, min_retention_ms: u64::MAX, retention_ms: 9, ..Default::default() };
    assert_eq!(own(&native(limited)), ["cleanup.policy=compact,delete", "retention.ms=9"]);
}

#[test]
fn lists_grow_and_shrink() {
    let mut settings = Settings::default();
    for (values, adds, expected) in [
        ("compact", true, "delete,compact"),
        ("delete", true, "delete,compact"),
        ("compact, delete", false, ""),
    ] {
        settings.edit_list("cleanup.policy", values, adds).expect("a list");
        assert_eq!(settings.get("cleanup.policy"), Some(expected));
    }
    assert!(settings.edit_list("retention.ms", "1", true).is_err());
}

#[test]
fn the_settings_of_tiered_storage_take_effect() {
    let local = [("local.retention.bytes", "5000"), ("local.retention.ms", "1000")];
    let limits = |it: TopicConfig| (it.remote_storage, it.local_retention_bytes, it.local_retention_ms);
    assert_eq!(limits(config(&local)), (false, 0, 0));
    let tiered = changed(&created(&local), &[("remote.storage.enable", Some("true"))]);
    assert_eq!(tiered.config.map(limits), Some((true, 5000, 1000)));
    assert_eq!(own(&native(tiered.config.expect("complete"))), own(&tiered));
    assert!(try_create(&[("cleanup.policy", "compact"), ("remote.storage.enable", "true")]).is_err());
}

#[test]
fn uploads_pause_and_remote_storage_ends_only_with_the_setting_that_allows_it() {
    let paused = created(&[("remote.storage.enable", "true"), ("remote.log.copy.disable", "true")]);
    assert!(paused.config.is_some_and(|it| it.remote_storage && it.uploads_paused));
    let mut settings = Settings::of(&paused);
    settings.remove("remote.storage.enable");
    assert!(settings.change(&paused).is_err_and(|it| it.message.contains("delete.on.disable")));
    let off = [("remote.storage.enable", Some("false")), ("remote.log.delete.on.disable", Some("true"))];
    assert_eq!(changed(&paused, &off).config, created(&[]).config);
}

/// A topic that was created while the cluster had a retention of 7 s and synced each batch.
fn inheriting(given: &[(&str, &str)]) -> TopicInfo {
    let values = [("retention_ms", 7000), ("flush", FlushPolicy::Ack as u64)];
    let defaults = TopicDefaults { values: values.map(|(field, value)| (field.to_owned(), value)).into() };
    let mut settings = Settings::default();
    given.iter().for_each(|(name, value)| settings.set(name, value).expect(name));
    let mut config = settings.for_creation(&defaults).expect("good settings");
    let inherited = Some(defaults.fill(&mut config));
    TopicInfo { inherited, kafka_settings: settings.given, ..native(config) }
}

fn retention_ms(topic: &TopicInfo) -> u64 {
    topic.config.expect("complete").retention_ms
}

#[test]
fn a_default_of_the_cluster_acts_but_is_no_setting_of_the_topic() {
    let plain = inheriting(&[]);
    assert_eq!((own(&plain), retention_ms(&plain)), (Vec::new(), 7000));
    assert_eq!(plain.config.map(|config| config.flush()), Some(FlushPolicy::Ack));
    let for_ever = inheriting(&[("retention.ms", "-1")]);
    assert_eq!(retention_ms(&for_ever), 0);
    assert_eq!(changed(&for_ever, &[("retention.ms", None)]), plain);
    assert_eq!(retention_ms(&inheriting(&[("cleanup.policy", "compact")])), 0);
}

#[test]
fn the_limit_for_future_times_is_a_default_unless_the_cluster_has_its_own() {
    for (limit_ms, source) in [(3_600_000, Source::Default), (5000, Source::Cluster)] {
        let defaults = TopicDefaults { values: [(TIMESTAMP_AFTER_MAX.field.to_owned(), limit_ms)].into() };
        let mut config = config(&[]);
        let topic = TopicInfo { inherited: Some(defaults.fill(&mut config)), ..native(config) };
        let shown = describe(&topic).into_iter().find(|it| it.name == "message.timestamp.after.max.ms");
        assert_eq!(shown.map(|it| (it.value, it.source)), Some((limit_ms.to_string(), source)));
    }
}

#[test]
fn a_default_that_another_client_turned_off_does_not_come_back() {
    let mut topic = inheriting(&[]);
    topic.config.as_mut().expect("complete").retention_ms = 0;
    let shown = describe(&topic).into_iter().find(|setting| setting.name == "retention.ms");
    assert_eq!(shown.map(|setting| setting.value).as_deref(), Some("-1"));
    let request = Settings::of(&topic).without_own().change(&topic).expect("a good change");
    assert_eq!(request.retention_ms, None);
}

#[test]
fn a_minimum_above_the_replicas_reads_back_and_asks_for_all_of_them() {
    let topic = changed(&created(&[]), &[("min.insync.replicas", Some("4"))]);
    assert_eq!(own(&topic), ["min.insync.replicas=4"]);
    assert_eq!(topic.config.map(|config| config.min_in_sync), Some(3));
}

#[test]
fn a_client_lifts_the_protection_of_a_topic_as_the_controllers_describe_it() {
    let stored = created(&[("plimsoll.protected", "true")]);
    let described = TopicInfo { config: stored.shown_config(), ..stored };
    let lifted = changed(&described, &[("plimsoll.protected", Some("false"))]);
    assert_eq!(lifted.config, Some(config(&[])));
}

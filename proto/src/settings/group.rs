//! The settings of a group. Those that begin with `consumer.` act on members with `group.protocol=consumer`,
//! [`EXPECTED`] on all groups, and the others on share groups.

use super::kafka::{KafkaSetting, Values};
use crate::v1::ClusterSettings;

/// Pause between two heartbeats of a member, which learns of changes with them.
pub const HEARTBEAT_INTERVAL: &KafkaSetting = &KafkaSetting {
    name: "consumer.heartbeat.interval.ms",
    default: Some("1000"),
    values: Values::Int(100, 600_000),
};
/// Silence after which a group removes a member.
pub const SESSION_TIMEOUT: &KafkaSetting = &KafkaSetting {
    name: "consumer.session.timeout.ms",
    default: Some("45000"),
    values: Values::Int(1000, 1_800_000),
};
/// True if a dead letter has the key and the value of its record.
pub const LETTER_COPIES: &KafkaSetting = &KafkaSetting {
    name: "errors.deadletterqueue.copy.record.enable",
    default: Some("false"),
    values: Values::Boolean,
};
/// The topic for records that are rejected, or were delivered too often.
pub const LETTER_TOPIC: &KafkaSetting =
    &KafkaSetting { name: "errors.deadletterqueue.topic.name", default: Some(""), values: Values::Topic };
/// The setting with which a topic takes dead letters. Nodes write them without the permissions of a user.
pub const LETTER_CONSENT: &str = "errors.deadletterqueue.group.enable";
/// With `lag`, health does not report that the group is behind. With `loss`, it does not report its lost records either.
pub const EXPECTED: &KafkaSetting = &KafkaSetting {
    name: "health.expected",
    default: Some("nothing"),
    values: Values::OneOf(&["nothing", "lag", "loss"]),
};
/// The first record of a partition that the group has not used before.
pub const SHARE_START: &KafkaSetting =
    &KafkaSetting { name: "share.auto.offset.reset", default: Some("latest"), values: Values::Start };
/// Most deliveries of a record.
pub const SHARE_DELIVERIES: &KafkaSetting =
    &KafkaSetting { name: "share.delivery.count.limit", default: Some("5"), values: Values::Int(2, 10) };
/// Pause between two heartbeats of a worker.
pub const SHARE_HEARTBEAT: &KafkaSetting = &KafkaSetting {
    name: "share.heartbeat.interval.ms",
    default: Some("5000"),
    values: Values::Int(100, 600_000),
};
/// Tells whether workers get the records of open and aborted transactions.
pub const SHARE_ISOLATION: &KafkaSetting = &KafkaSetting {
    name: "share.isolation.level",
    default: Some("read_uncommitted"),
    values: Values::OneOf(&["read_committed", "read_uncommitted"]),
};
/// Most offsets from the first record that is not done to the last one that is delivered.
pub const SHARE_WINDOW: &KafkaSetting = &KafkaSetting {
    name: "share.partition.max.record.locks",
    default: Some("2000"),
    values: Values::Int(100, 4000),
};
/// Time that a worker has for a record.
pub const SHARE_LOCK: &KafkaSetting = &KafkaSetting {
    name: "share.record.lock.duration.ms",
    default: Some("30000"),
    values: Values::Int(1000, 3_600_000),
};
/// True if workers may renew their locks.
pub const SHARE_RENEWAL: &KafkaSetting =
    &KafkaSetting { name: "share.renew.acknowledge.enable", default: Some("true"), values: Values::Boolean };
/// Silence after which the group removes a worker.
pub const SHARE_SESSION: &KafkaSetting = &KafkaSetting {
    name: "share.session.timeout.ms",
    default: Some("45000"),
    values: Values::Int(1000, 1_800_000),
};
/// Every setting, in order of names.
pub const ALL: &[&KafkaSetting] = &[
    HEARTBEAT_INTERVAL,
    SESSION_TIMEOUT,
    LETTER_COPIES,
    LETTER_TOPIC,
    EXPECTED,
    SHARE_START,
    SHARE_DELIVERIES,
    SHARE_HEARTBEAT,
    SHARE_ISOLATION,
    SHARE_WINDOW,
    SHARE_LOCK,
    SHARE_RENEWAL,
    SHARE_SESSION,
];

/// The settings that may have a default for the whole cluster. Those of dead letters may not, because they need permissions.
pub fn with_cluster_default() -> impl Iterator<Item = &'static KafkaSetting> {
    ALL.iter().copied().filter(|setting| setting.name.starts_with("share."))
}

/// The milliseconds of a value such as `by_duration:P1DT2H0.5S`.
///
/// Clusters store the text, so all releases must accept the same forms. The crates for ISO 8601 accept others.
pub fn start_age_ms(value: &str) -> Option<u64> {
    let text = value.strip_prefix("by_duration:")?.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let (mut parts, mut sum) = ([days, time], 0_u64);
    for (part, letter, seconds) in [(0, 'D', 86_400), (1, 'H', 3600), (1, 'M', 60), (1, 'S', 1)] {
        if let Some((number, rest)) = parts[part].split_once(letter) {
            let time =
                std::time::Duration::try_from_secs_f64(number.parse().ok()?).ok()?.checked_mul(seconds)?;
            (parts[part], sum) = (rest, sum.checked_add(time.as_millis().try_into().ok()?)?);
        }
    }
    (parts == ["", ""]).then_some(sum)
}

impl ClusterSettings {
    /// The value that a group has of its own.
    pub fn of_group(&self, group: &str, setting: &KafkaSetting) -> Option<&str> {
        self.groups.get(group)?.values.get(setting.name).map(String::as_str)
    }

    /// The value that is set for a group: its own, or the default of the cluster.
    pub fn for_group(&self, group: &str, setting: &KafkaSetting) -> Option<&str> {
        self.of_group(group, setting).or_else(|| self.group_defaults.get(setting.name).map(String::as_str))
    }

    /// The number that acts for a group, also if none is set.
    pub fn number_of_group(&self, group: &str, setting: &KafkaSetting) -> u32 {
        self.for_group(group, setting).or(setting.default).and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn durations_are_those_of_iso_8601() {
        let ms = |text| super::start_age_ms(&format!("by_duration:{text}"));
        assert_eq!(["P1D", "PT1H1M", "pt0.5s"].map(ms), [86_400_000, 3_660_000, 500].map(Some));
        assert_eq!(["", "P", "PT", "1h", "P1H", "PT-1S", "PT1S1M"].map(ms), [None; 7]);
    }
}

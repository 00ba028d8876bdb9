//! The settings of a group. They act on members with `group.protocol=consumer`.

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
/// Every setting, in order of names.
pub const ALL: &[&KafkaSetting] = &[HEARTBEAT_INTERVAL, SESSION_TIMEOUT];

impl ClusterSettings {
    /// The value that a group has of its own.
    pub fn of_group(&self, group: &str, setting: &KafkaSetting) -> Option<&str> {
        self.groups.get(group)?.values.get(setting.name).map(String::as_str)
    }

    /// The number that acts for a group: its own, or the default.
    pub fn number_of_group(&self, group: &str, setting: &KafkaSetting) -> u32 {
        self.of_group(group, setting).or(setting.default).and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

//! The groups for which a topic keeps its unread records (`docs/design/retention.md#a-limit-that-keeps-unread-records`). Pure.
//!
//! A row of the [table](super::table) holds a number. So this list is among the Kafka settings of the topic.

use super::kafka::{KafkaSetting, Values, items};
use crate::topic::KafkaSettings;
use crate::v1::{ErrorDetail, Reason, TopicInfo};

/// The flag of `topic create` and `topic alter`, without its dashes.
pub const FLAG: &str = "wait-for-groups";
/// The setting as Kafka clients know it.
pub const SETTING: KafkaSetting =
    KafkaSetting { name: "plimsoll.retention.wait.for.groups", default: None, values: Values::Groups };

/// The names, between commas. Empty if there are none.
pub fn list(settings: &KafkaSettings) -> &str {
    settings.get(SETTING.name).map_or("", String::as_str)
}

/// Replaces the names.
pub fn note(settings: &mut KafkaSettings, names: &str) {
    match names {
        "" => settings.remove(SETTING.name),
        _ => settings.insert(SETTING.name.to_owned(), names.to_owned()),
    };
}

/// True if a group holds records in a topic with this list. Without names, every group does.
pub fn counts(list: &str, group: &str) -> bool {
    list.is_empty() || items(list).any(|name| name == group)
}

/// True if some group may hold records with the list `before` and not with `after`.
pub fn releases(before: &str, after: &str) -> bool {
    before.is_empty() != after.is_empty() || items(before).any(|group| !counts(after, group))
}

impl TopicInfo {
    /// The groups that the topic names, between commas.
    pub fn named_groups(&self) -> &str {
        list(&self.kafka_settings)
    }

    /// True if the topic names this group.
    pub fn waits_for(&self, group: &str) -> bool {
        items(self.named_groups()).any(|name| name == group)
    }

    /// Checks that the offsets of a group in this topic may be deleted. A named group would then hold all records.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`.
    pub fn allow_forgetting(&self, group: &str) -> Result<(), Box<ErrorDetail>> {
        if !self.waits_for(group) {
            return Ok(());
        }
        let why =
            format!("topic {} waits for group {group}; first take the group out of its --{FLAG}", self.name);
        Err(Box::new(ErrorDetail::not_written(Reason::InvalidArgument, why)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_further_names_release_nothing() {
        for (before, after, expected) in
            [("", "", false), ("a", "b,a", false), ("", "a", true), ("a", "", true), ("a,b", "a,c", true)]
        {
            assert_eq!(releases(before, after), expected, "{before} -> {after}");
        }
        assert_eq!(SETTING.values.normal(" b, a,,b ").as_deref(), Some("a,b"));
        assert_eq!(SETTING.values.normal("a\nb"), None);
    }
}

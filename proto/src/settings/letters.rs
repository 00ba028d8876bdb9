//! The permissions for dead letters. Pure.
//!
//! A letter carries a record from one topic to another. The user who sets that up must be allowed to do both halves. A group
//! may begin to read a topic at any time, so the cluster remembers that user, and the leader checks each letter.

use std::sync::Arc;

use super::group::{LETTER_COPIES, LETTER_TOPIC};
use crate::access::{Access, Caller, Identity, Resource};
use crate::v1::{ClusterSettings, Operation, SettingAuthor};

/// Stands for a topic for letters that the caller may not see. No topic can have this name.
pub const HIDDEN_TOPIC: &str = "(hidden)";

/// True if the cluster remembers the user who gives this setting a value.
pub fn has_author(setting: &str) -> bool {
    [LETTER_TOPIC.name, LETTER_COPIES.name].contains(&setting)
}

/// The permission that a new value needs, beside the one for the settings of its group.
pub fn needs<'a>(setting: &str, value: &'a str) -> Option<(Operation, Resource<'a>)> {
    let value = value.trim();
    (setting == LETTER_TOPIC.name && !value.is_empty())
        .then_some((Operation::Produce, Resource::Topic(value)))
}

/// The value of a setting of a group, for a caller who `sees` only some topics.
pub fn shown<'a>(setting: &str, value: &'a str, sees: impl FnOnce(&str) -> bool) -> &'a str {
    if setting == LETTER_TOPIC.name && !value.is_empty() && !sees(value) { HIDDEN_TOPIC } else { value }
}

impl SettingAuthor {
    /// `None` unless the caller is a user.
    pub fn of(caller: &Caller) -> Option<Self> {
        let Caller::User(user) = caller else { return None };
        let Identity { name, groups, address } = Identity::clone(user);
        let address = address.map(|address| address.to_string()).unwrap_or_default();
        Some(Self { user: name, user_groups: groups, address })
    }

    fn caller(&self) -> Caller {
        Caller::User(Arc::new(Identity {
            name: self.user.clone(),
            groups: self.user_groups.clone(),
            address: self.address.parse().ok(),
        }))
    }
}

impl ClusterSettings {
    /// True if the users who set up the letters of a group may read `source` and write to `target` now.
    pub fn allows_letters(&self, access: &Access, group: &str, source: &str, target: &str) -> bool {
        let authors = self.groups.get(group).into_iter().flat_map(|own| own.authors.values());
        authors.map(SettingAuthor::caller).all(|author| {
            access.allows(&author, Operation::Consume, Resource::Topic(source))
                && access.allows(&author, Operation::Produce, Resource::Topic(target))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_for_letters_needs_a_writer() {
        assert_eq!(needs(LETTER_TOPIC.name, "t"), Some((Operation::Produce, Resource::Topic("t"))));
        assert_eq!(needs(LETTER_COPIES.name, "true"), None);
        assert_eq!(needs(LETTER_TOPIC.name, " "), None);
        assert_eq!(needs("share.delivery.count.limit", "3"), None);
    }
}

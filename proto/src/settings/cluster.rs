//! Changes of the settings that a cluster keeps for new topics and for groups. Pure.

use prost::Message as _;

use super::kafka::KafkaSetting;
use super::table::KEEPS_UNREAD;
use super::{ALL, FOR_CREATION, KAFKA_PARTITIONS, Kind, TopicSetting, group, letters};
use crate::invalid::Invalid;
use crate::topic::{ConfigError, REPLICAS_MAX, with_defaults};
use crate::v1::{
    ClusterSettings, GroupDefaultChange, GroupSettingChange, SettingChanges, TopicConfig, TopicDefaultChange,
    TopicDefaults,
};

/// Largest size of all settings, and of one list of changes. Every storage node gets all settings with each change.
const BYTES_MAX: usize = 256 << 10;

/// A change breaks a rule. The caller must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// No such setting exists, or it can't have a default.
    #[error("{0:.100} can't be set here")]
    Unknown(String),
    /// `--at-limit keep-unread` was asked for.
    #[error(
        "keeping unread records can't be a default: a topic without a group, such as a changelog, would refuse its \
         producers for ever; set it for each topic"
    )]
    KeepsUnread,
    /// The value does not fit its setting.
    #[error("the value of {0} is not valid; give {1}")]
    Value(&'static str, String),
    /// No topic could have all the defaults.
    #[error("no topic could have these defaults: {0}")]
    Defaults(#[from] ConfigError),
    /// The name of a group is not valid.
    #[error(transparent)]
    Group(#[from] Invalid),
    /// Members would be removed between their heartbeats.
    #[error("the heartbeat.interval.ms of a group must be less than its session.timeout.ms")]
    Heartbeat,
    /// The settings are too large.
    #[error("the settings of all groups may take {BYTES_MAX} bytes; remove those of groups that are gone")]
    Full,
}

impl ClusterSettings {
    /// The defaults for new topics.
    pub fn defaults(&self) -> TopicDefaults {
        self.topic_defaults.clone().unwrap_or_default()
    }

    /// The default for one setting.
    pub fn default_of(&self, setting: &TopicSetting) -> Option<u64> {
        self.topic_defaults.as_ref()?.get(setting)
    }

    /// Returns the settings after these changes.
    ///
    /// # Errors
    /// [`SettingsError`] names the rule that is broken.
    pub fn changed(&self, changes: &SettingChanges) -> Result<Self, SettingsError> {
        if changes.encoded_len() > BYTES_MAX {
            return Err(SettingsError::Full);
        }
        let (mut next, mut defaults) = (self.clone(), self.defaults());
        changes.topic_defaults.iter().try_for_each(|change| change_default(&mut defaults, change))?;
        let config = defaults.to_config();
        // A local retention waits for topics with remote storage.
        with_defaults(TopicConfig { replicas: REPLICAS_MAX, remote_storage: true, ..config }, 0)?;
        next.topic_defaults = (!defaults.values.is_empty()).then_some(defaults);
        changes.groups.iter().try_for_each(|change| next.change_group(change))?;
        changes.group_defaults.iter().try_for_each(|change| next.change_group_default(change))?;
        // No group has the empty name, so it stands for those with only the defaults.
        for name in next.groups.keys().map(String::as_str).chain([""]) {
            let number = |setting| next.number_of_group(name, setting);
            if number(group::HEARTBEAT_INTERVAL) >= number(group::SESSION_TIMEOUT)
                || number(group::SHARE_HEARTBEAT) >= number(group::SHARE_SESSION)
            {
                return Err(SettingsError::Heartbeat);
            }
        }
        next.groups.retain(|_, settings| !settings.values.is_empty());
        if next.encoded_len() > BYTES_MAX { Err(SettingsError::Full) } else { Ok(next) }
    }

    fn change_group(&mut self, change: &GroupSettingChange) -> Result<(), SettingsError> {
        crate::group::check_name(&change.group)?;
        let own = self.groups.entry(change.group.clone()).or_default();
        own.authors.remove(&change.name);
        let Some(value) = &change.value else {
            own.values.remove(&change.name);
            return Ok(());
        };
        own.values.insert(change.name.clone(), checked(group::ALL.iter().copied(), &change.name, value)?);
        if let Some(author) = change.author.clone().filter(|_| letters::has_author(&change.name)) {
            own.authors.insert(change.name.clone(), author);
        }
        Ok(())
    }

    fn change_group_default(&mut self, change: &GroupDefaultChange) -> Result<(), SettingsError> {
        let Some(value) = &change.value else {
            self.group_defaults.remove(&change.name);
            return Ok(());
        };
        let value = checked(group::with_cluster_default(), &change.name, value)?;
        self.group_defaults.insert(change.name.clone(), value);
        Ok(())
    }
}

/// The normal form of a value for one of these settings.
fn checked(
    mut settings: impl Iterator<Item = &'static KafkaSetting>,
    name: &str,
    value: &str,
) -> Result<String, SettingsError> {
    let known = settings.find(|known| known.name == name);
    let known = known.ok_or_else(|| SettingsError::Unknown(name.to_owned()))?;
    known.values.normal(value).ok_or_else(|| SettingsError::Value(known.name, known.values.in_words()))
}

fn change_default(defaults: &mut TopicDefaults, change: &TopicDefaultChange) -> Result<(), SettingsError> {
    let mut known = ALL.iter().copied().chain(FOR_CREATION);
    let setting = known.find(|setting| setting.field == change.field && setting.has_cluster_default());
    let setting = setting.ok_or_else(|| SettingsError::Unknown(change.field.clone()))?;
    let fits = |value: u64| match setting.kind {
        Kind::Choice(choices) => choices.iter().any(|choice| choice.value == value),
        _ if setting == KAFKA_PARTITIONS && value == 0 => false,
        _ => value <= setting.largest(),
    };
    match change.value {
        Some(1) if setting == KEEPS_UNREAD => return Err(SettingsError::KeepsUnread),
        Some(value) if fits(value) => defaults.values.insert(change.field.clone(), value),
        Some(_) => return Err(SettingsError::Value(setting.field, "one that a topic can have".to_owned())),
        None => defaults.values.remove(&change.field),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn default(field: &str, value: Option<u64>) -> SettingChanges {
        SettingChanges {
            topic_defaults: vec![TopicDefaultChange { field: field.to_owned(), value }],
            ..Default::default()
        }
    }

    fn session(group: &str, value: Option<&str>) -> SettingChanges {
        let (group, name) = (group.to_owned(), group::SESSION_TIMEOUT.name.to_owned());
        let groups = vec![GroupSettingChange { group, name, value: value.map(str::to_owned), author: None }];
        SettingChanges { groups, ..Default::default() }
    }

    fn group_default(setting: &KafkaSetting, value: Option<&str>) -> SettingChanges {
        let change = GroupDefaultChange { name: setting.name.to_owned(), value: value.map(str::to_owned) };
        SettingChanges { group_defaults: vec![change], ..Default::default() }
    }

    #[test]
    fn a_default_acts_on_the_groups_without_a_value_of_their_own() {
        let own = GroupSettingChange {
            group: "own".to_owned(),
            name: group::SHARE_HEARTBEAT.name.to_owned(),
            value: Some("20000".to_owned()),
            author: None,
        };
        let changes =
            SettingChanges { groups: vec![own], ..group_default(group::SHARE_HEARTBEAT, Some("200")) };
        let settings = ClusterSettings::default().changed(&changes).unwrap();
        assert_eq!(
            ["own", "other"].map(|name| settings.number_of_group(name, group::SHARE_HEARTBEAT)),
            [20_000, 200]
        );
        let too_short = settings.changed(&group_default(group::SHARE_SESSION, Some("10000")));
        assert_eq!(too_short, Err(SettingsError::Heartbeat));
        let removed = settings.changed(&group_default(group::SHARE_HEARTBEAT, None)).unwrap();
        assert_eq!(removed.number_of_group("other", group::SHARE_HEARTBEAT), 5000);
    }

    #[test]
    fn a_wrong_change_names_its_cause() {
        for (changes, cause) in [
            (default("cleanup_policy", Some(1)), "can't be set"),
            (default("keeps_unread", Some(1)), "changelog"),
            (default("flush", Some(77)), "not valid"),
            (default("kafka_partitions", Some(0)), "not valid"),
            (default("kafka_partitions", Some(10_001)), "not valid"),
            (default("min_in_sync", Some(17)), "min_in_sync"),
            (default("segment_bytes", Some(64 << 10)), "must not exceed segment_bytes"),
            (group_default(group::LETTER_TOPIC, Some("letters")), "can't be set"),
            (group_default(group::SHARE_DELIVERIES, Some("1")), "not valid"),
            (group_default(group::SHARE_SESSION, Some("5000")), "must be less"),
            (session("", Some("5000")), "is empty"),
            (session("g", Some("soon")), "from 1000"),
            (session("g", Some("1000")), "must be less"),
        ] {
            let error = ClusterSettings::default().changed(&changes).expect_err(cause).to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn settings_have_a_bound_and_leave_nothing_behind() {
        let name = |number: u8| number.to_string().repeat(30_000);
        let change = |all: ClusterSettings, number, value| all.changed(&session(&name(number), value));
        let full =
            (0..8).try_fold(ClusterSettings::default(), |all, n| change(all, n, Some("5000"))).unwrap();
        assert_eq!(full.number_of_group(&name(3), group::SESSION_TIMEOUT), 5000);
        assert_eq!(change(full.clone(), 8, Some("5000")), Err(SettingsError::Full));
        assert_eq!((0..8).try_fold(full, |all, n| change(all, n, None)), Ok(ClusterSettings::default()));
    }
}

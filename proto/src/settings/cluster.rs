//! Changes of the settings that a cluster keeps for new topics and for groups. Pure.

use prost::Message as _;

use super::{ALL, Kind, group};
use crate::invalid::Invalid;
use crate::topic::{ConfigError, REPLICAS_MAX, with_defaults};
use crate::v1::{
    ClusterSettings, GroupSettingChange, SettingChanges, TopicConfig, TopicDefaultChange, TopicDefaults,
};

/// Largest size of all settings, and of one list of changes. Every storage node gets all settings with each change.
const BYTES_MAX: usize = 256 << 10;

/// A change breaks a rule. The caller must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// No such setting exists, or it can't have a default.
    #[error("{0:.100} can't be set here")]
    Unknown(String),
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
        for change in &changes.groups {
            let number = |setting| next.number_of_group(&change.group, setting);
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
        let values = &mut self.groups.entry(change.group.clone()).or_default().values;
        let Some(value) = &change.value else {
            values.remove(&change.name);
            return Ok(());
        };
        let known = group::ALL.iter().find(|known| known.name == change.name);
        let known = known.ok_or_else(|| SettingsError::Unknown(change.name.clone()))?;
        let wrong = || SettingsError::Value(known.name, known.values.in_words());
        values.insert(change.name.clone(), known.values.normal(value).ok_or_else(wrong)?);
        Ok(())
    }
}

fn change_default(defaults: &mut TopicDefaults, change: &TopicDefaultChange) -> Result<(), SettingsError> {
    let setting = ALL.iter().find(|setting| setting.field == change.field && setting.has_cluster_default());
    let setting = setting.ok_or_else(|| SettingsError::Unknown(change.field.clone()))?;
    let fits = |value: u64| match setting.kind {
        Kind::Choice(choices) => choices.iter().any(|choice| choice.value == value),
        _ => value <= setting.largest(),
    };
    match change.value {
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
            groups: Vec::new(),
        }
    }

    fn session(group: &str, value: Option<&str>) -> SettingChanges {
        let (group, name) = (group.to_owned(), group::SESSION_TIMEOUT.name.to_owned());
        let groups = vec![GroupSettingChange { group, name, value: value.map(str::to_owned) }];
        SettingChanges { topic_defaults: Vec::new(), groups }
    }

    #[test]
    fn a_wrong_change_names_its_cause() {
        for (changes, cause) in [
            (default("cleanup_policy", Some(1)), "can't be set"),
            (default("flush", Some(77)), "not valid"),
            (default("min_in_sync", Some(17)), "min_in_sync"),
            (default("segment_bytes", Some(64 << 10)), "must not exceed segment_bytes"),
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

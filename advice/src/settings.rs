//! Values of [topic settings](plimsoll_proto::settings) as people type and read them.

use std::time::Duration;

use plimsoll_client::TopicConfig;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_proto::compaction::{self, MILLION};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::settings::{self, Kind, TopicSetting, Zero, named_groups};
use serde::{Serialize, Serializer};

use crate::given;
use crate::words::milliseconds;

/// The settings that have a flag, each with that flag.
pub fn with_flags() -> impl Iterator<Item = (&'static str, &'static TopicSetting)> {
    settings::ALL.iter().filter_map(|setting| Some((setting.flag?, *setting)))
}

/// Parses the value of a flag or of a form's field.
pub fn parse(setting: &TopicSetting, text: &str) -> Result<u64, String> {
    let value = match setting.kind {
        Kind::Count => {
            let count = text.parse().ok().filter(|count| *count > 0);
            count.ok_or_else(|| format!("'{text}' is not a whole number from 1"))?
        }
        Kind::Time(Zero::NoLimit) => given::or_forever(text, given::time)?.map_or(0, milliseconds),
        Kind::Time(Zero::Default) => milliseconds(given::time(text)?),
        Kind::Time(_) => milliseconds(text.parse()?),
        Kind::Size(Zero::NoLimit) => given::or_forever(text, given::size)?.map_or(0, |size| size.0),
        Kind::Size(Zero::Default) => given::size(text)?.0,
        Kind::Size(_) => text.parse::<ByteSize>()?.0,
        Kind::Ratio => compaction::parse_ratio(text)
            .ok_or_else(|| format!("'{text}' is not a number from 0 to 1"))?
            .into(),
        Kind::Switch => text.parse::<bool>().map_err(|_| format!("'{text}' is not true or false"))?.into(),
        Kind::Choice(choices) => {
            let choice =
                choices.iter().find(|choice| choice.name == text || other_order(choice.name) == text);
            let names = || choices.iter().map(|choice| choice.name).collect::<Vec<_>>().join("; ");
            choice.ok_or_else(|| format!("'{text}' is not one of: {}", names()))?.value
        }
    };
    if value > setting.largest() { Err(format!("'{text}' is too large")) } else { Ok(value) }
}

/// A list such as `compact,delete` means the same from right to left.
pub fn other_order(list: &str) -> String {
    list.rsplit(',').collect::<Vec<_>>().join(",")
}

/// The text that [`parse`] turns into exactly this value.
pub fn exact(setting: &TopicSetting, value: u64) -> String {
    match setting.kind {
        Kind::Time(Zero::NoLimit) | Kind::Size(Zero::NoLimit) if value == 0 => "forever".to_owned(),
        Kind::Time(_) => Span(Duration::from_millis(value)).to_string(),
        Kind::Count | Kind::Size(_) => value.to_string(),
        Kind::Ratio => share(value).to_string(),
        Kind::Switch => (value > 0).to_string(),
        Kind::Choice(_) => setting.name_of(value).unwrap_or_default().to_owned(),
    }
}

/// As [`exact`], but a size has a unit if that loses nothing.
pub fn typed(setting: &TopicSetting, value: u64) -> String {
    Some(readable(setting, value))
        .filter(|text| parse(setting, text) == Ok(value))
        .unwrap_or_else(|| exact(setting, value))
}

/// As [`exact`], but with rounded sizes.
pub fn readable(setting: &TopicSetting, value: u64) -> String {
    match setting.kind {
        Kind::Size(_) if value > 0 => ByteSize(value).to_string(),
        Kind::Size(Zero::NodeChooses | Zero::Default) => "default".to_owned(),
        Kind::Time(Zero::NodeChooses) if value == 0 => "default".to_owned(),
        _ => exact(setting, value),
    }
}

/// The value of a new topic, for help texts and the manual.
pub fn default(setting: &TopicSetting) -> String {
    setting.default_in_words.map_or_else(|| readable(setting, setting.default), str::to_owned)
}

/// The value of a topic as users see it.
pub fn value(setting: &TopicSetting, config: &TopicConfig) -> u64 {
    setting.value(&compaction::as_users_see(config))
}

/// Every setting of a topic that names these groups: its flag, and its value for people.
pub fn all(config: &TopicConfig, groups: &str) -> Vec<(&'static str, String)> {
    let groups = if groups.is_empty() { "none named" } else { groups };
    let rows = with_flags().map(|(flag, setting)| (flag, readable(setting, value(setting, config))));
    rows.chain([(named_groups::FLAG, groups.to_owned())]).collect()
}

fn share(millionths: u64) -> f64 {
    f64::from(saturate::<u32>(millionths)) / f64::from(MILLION)
}

/// The settings of a topic as fields of a document. A limit or size that the topic does not have is null.
pub struct SettingFields(pub TopicConfig);

#[derive(Serialize)]
#[serde(untagged)]
enum FieldValue {
    Number(Option<u64>),
    Share(f64),
    Switch(bool),
    Name(String),
}

impl Serialize for SettingFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(with_flags().map(|(flag, setting)| {
            let value = value(setting, &self.0);
            // The name of the field ends with the unit, which names and shares do not have in a document.
            let (field, flag) = (setting.field.to_owned(), flag.replace('-', "_"));
            match setting.kind {
                Kind::Count | Kind::Time(Zero::Plain) | Kind::Size(Zero::Plain) => {
                    (field, FieldValue::Number(Some(value)))
                }
                Kind::Time(_) | Kind::Size(_) => (field, FieldValue::Number((value > 0).then_some(value))),
                Kind::Switch => (field, FieldValue::Switch(value > 0)),
                Kind::Ratio => (flag, FieldValue::Share(share(value))),
                Kind::Choice(_) => (flag, FieldValue::Name(exact(setting, value))),
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::settings::table::{
        BATCH_BYTES_MAX, CLEANUP_POLICY, MIN_IN_SYNC, ON_PRESSURE, RETENTION,
    };

    use super::*;

    #[test]
    fn every_value_is_printed_so_that_it_can_be_typed_again() {
        for (_, setting) in with_flags() {
            let values = match setting.kind {
                Kind::Choice(choices) => choices.iter().map(|choice| choice.value).collect(),
                Kind::Switch => vec![0, 1],
                Kind::Count | Kind::Time(Zero::Default) | Kind::Size(Zero::Default) => vec![1, 123_457],
                Kind::Time(_) | Kind::Size(_) | Kind::Ratio => vec![0, 1, 123_457],
            };
            for value in values {
                assert_eq!(parse(setting, &exact(setting, value)), Ok(value), "{}", setting.field);
            }
        }
        assert_eq!(parse(CLEANUP_POLICY, "delete,compact"), parse(CLEANUP_POLICY, "compact,delete"));
    }

    #[test]
    fn a_value_that_would_mean_something_else_is_refused() {
        for (setting, text, why) in [
            (RETENTION, "0s", "or forever"),
            (MIN_IN_SYNC, "0", "from 1"),
            (BATCH_BYTES_MAX, "0", "too small"),
            (BATCH_BYTES_MAX, "4GiB", "too large"),
            (ON_PRESSURE, "past-groups", "trim-past-groups"),
        ] {
            let said = parse(setting, text).expect_err(text);
            assert!(said.contains(why), "{said}");
        }
    }
}

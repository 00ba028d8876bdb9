//! The settings of a topic. Each has one row in [`table`], which gives it its flag, Kafka's name, default, range,
//! field in the console, method of [`TopicSettings`] and row in the manual.
//!
//! To add a setting:
//! 1. Add its field to `TopicConfig` in `common.proto`, and to `AlterTopicRequest` in `admin.proto`.
//! 2. Add its row at the end of `table.rs`.
//! 3. Use the field where it acts.
//! 4. Run the tests with `PLIMSOLL_WRITE_DOCS=1`, which writes the generated files.
//!
//! Rules that tie several settings together are in [`crate::topic`].

mod builder;
mod cluster;
mod defaults;
mod field;
pub mod flush;
pub mod group;
pub mod kafka;
pub mod letters;
pub mod minimum;
pub mod named_groups;
pub mod table;

use std::ops::RangeInclusive;

pub use builder::TopicSettings;
pub use cluster::SettingsError;
pub use defaults::{AUTO_CREATE, FOR_CREATION, KAFKA_PARTITIONS, new_config};
pub use table::ALL;

use self::kafka::{KafkaSetting, Values};
use crate::v1::{AlterTopicRequest, TopicConfig};

/// One setting. Every value is a number here: milliseconds, bytes, millionths, 1 for true, or the number of an enum's value.
#[derive(Debug)]
pub struct TopicSetting {
    /// Name of the field in [`TopicConfig`] and [`AlterTopicRequest`].
    pub field: &'static str,
    /// The meaning, in one line.
    pub about: &'static str,
    /// Type of the value.
    pub kind: Kind,
    /// The flag of `topic create` and `topic alter`, without its dashes.
    pub flag: Option<&'static str>,
    /// The setting of Apache Kafka that stands for it.
    pub kafka: Option<KafkaSetting>,
    /// Kafka's name for the default of the cluster.
    pub kafka_default: Option<&'static str>,
    /// The value that acts if a topic gives none.
    pub default: u64,
    /// Describes the default, if it depends on something else.
    pub default_in_words: Option<&'static str>,
    /// The values that a topic may give, and the same for people.
    pub range: Option<(RangeInclusive<u64>, &'static str)>,
    /// Label in the console's forms, which show such settings first.
    pub label: Option<&'static str>,
    /// The page of the manual that tells more.
    pub page: Option<&'static str>,
    access: field::Access,
}

/// Type of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A number from 1.
    Count,
    /// Milliseconds.
    Time(Zero),
    /// Bytes.
    Size(Zero),
    /// A share from 0 to 1, in millionths.
    Ratio,
    /// True or false.
    Switch,
    /// One of several named values.
    Choice(&'static [Choice]),
}

/// The meaning of 0 for a time or a size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Zero {
    /// There is no limit. People write `forever`.
    NoLimit,
    /// The setting does not act.
    Off,
    /// The storage node chooses.
    NodeChooses,
    /// The controllers fill in the default. People can't write 0.
    Default,
    /// It is a value like any other.
    Plain,
}

/// A named value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its number.
    pub value: u64,
    /// Its meaning, in one line.
    pub about: &'static str,
}

impl TopicSetting {
    /// The value in a configuration.
    pub fn value(&self, config: &TopicConfig) -> u64 {
        self.own_value(config).unwrap_or(if self.access.is_optional { self.default } else { 0 })
    }

    /// The value, unless the configuration leaves its field empty.
    pub fn own_value(&self, config: &TopicConfig) -> Option<u64> {
        (self.access.read)(config)
    }

    /// Puts a value into a configuration. A value that is too large for the field becomes the largest that fits.
    pub fn set(&self, config: &mut TopicConfig, value: u64) {
        let is_left_out = self.access.is_optional && value == self.default;
        (self.access.write)(config, (!is_left_out).then_some(value));
    }

    /// Empties the field.
    pub fn clear(&self, config: &mut TopicConfig) {
        (self.access.write)(config, None);
    }

    /// The value that a request asks for.
    pub fn requested(&self, request: &AlterTopicRequest) -> Option<u64> {
        (self.access.read_request)(request)
    }

    /// Makes a request ask for a value.
    pub fn request(&self, request: &mut AlterTopicRequest, value: u64) {
        (self.access.write_request)(request, value);
    }

    /// The largest value that the field can hold.
    pub fn largest(&self) -> u64 {
        self.access.largest
    }

    /// The name of a value of a [`Kind::Choice`]. A field that is empty has the name of the default.
    pub fn name_of(&self, value: u64) -> Option<&'static str> {
        let Kind::Choice(choices) = self.kind else { return None };
        let name = |value| choices.iter().find(|choice| choice.value == value).map(|choice| choice.name);
        name(value).or_else(|| name(self.default))
    }

    /// The value as the `.proto` file has it, for events.
    pub fn wire_text(&self, config: &TopicConfig) -> String {
        let value = self.value(config);
        if self.largest() == 1 {
            return (value == 1).to_string();
        }
        self.name_of(value).map_or_else(|| value.to_string(), |name| name.replace('-', "_"))
    }

    /// True unless the configuration gives a value outside the range.
    pub(crate) fn is_in_range(&self, config: &TopicConfig) -> bool {
        let given = self.own_value(config).zip(self.range.as_ref());
        given.is_none_or(|(value, (range, _))| range.contains(&value))
    }
}

impl PartialEq for TopicSetting {
    fn eq(&self, other: &Self) -> bool {
        self.field == other.field
    }
}

impl Eq for TopicSetting {}

/// The columns of a row.
impl TopicSetting {
    const fn new(field: &'static str, about: &'static str, kind: Kind, access: field::Access) -> Self {
        Self {
            field,
            about,
            kind,
            flag: None,
            kafka: None,
            kafka_default: None,
            default: 0,
            default_in_words: None,
            range: None,
            label: None,
            page: None,
            access,
        }
    }

    const fn flag(self, flag: &'static str) -> Self {
        Self { flag: Some(flag), ..self }
    }

    const fn kafka(self, name: &'static str, default: &'static str, values: Values) -> Self {
        Self { kafka: Some(KafkaSetting { name, default: Some(default), values }), ..self }
    }

    const fn kafka_default(self, name: &'static str) -> Self {
        Self { kafka_default: Some(name), ..self }
    }

    const fn default(self, default: u64) -> Self {
        Self { default, ..self }
    }

    const fn default_in_words(self, words: &'static str) -> Self {
        Self { default_in_words: Some(words), ..self }
    }

    const fn range(self, range: RangeInclusive<u64>, words: &'static str) -> Self {
        Self { range: Some((range, words)), ..self }
    }

    const fn label(self, label: &'static str) -> Self {
        Self { label: Some(label), ..self }
    }

    const fn page(self, page: &'static str) -> Self {
        Self { page: Some(page), ..self }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::topic::with_defaults;
    use crate::v1;

    fn fields_of(message: &str) -> Vec<String> {
        let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("descriptors");
        let messages = files.file.into_iter().flat_map(|file| file.message_type);
        let fields = messages.filter(|it| it.name() == message).flat_map(|it| it.field);
        fields.map(|field| field.name().to_owned()).collect()
    }

    #[test]
    fn every_field_that_a_user_can_change_has_a_row() {
        for (message, others) in [
            ("TopicConfig", &["partitions", "replicas", "offsets_area_bytes", "kept_empty"][..]),
            (
                "AlterTopicRequest",
                &["name", "expected", "kafka_settings", "deletes_evicted", "wait_for_groups"],
            ),
        ] {
            let mut fields = fields_of(message);
            fields.retain(|field| ALL.iter().all(|setting| setting.field != field));
            assert_eq!(fields, others, "{message}");
        }
    }

    #[test]
    fn a_row_changes_its_own_field_only() {
        for setting in ALL {
            let (mut config, mut request) = Default::default();
            setting.set(&mut config, 1);
            setting.request(&mut request, 1);
            for other in ALL {
                let expected = (other == setting).then_some(1);
                assert_eq!((other.own_value(&config), other.requested(&request)), (expected, expected));
            }
            setting.clear(&mut config);
            assert_eq!(config, TopicConfig::default());
        }
    }

    #[test]
    fn the_controllers_fill_in_the_defaults_of_the_table() {
        let config = with_defaults(TopicConfig::default(), 3).expect("the defaults");
        for setting in ALL.iter().filter(|setting| setting.default_in_words.is_none()) {
            assert_eq!(setting.own_value(&config).unwrap_or(setting.default), setting.default, "{setting:?}");
        }
    }

    #[test]
    fn kafka_reports_the_defaults_of_the_table() {
        for setting in ALL.iter().filter(|setting| setting.default_in_words.is_none()) {
            let Some(KafkaSetting { default: Some(text), .. }) = setting.kafka else { continue };
            assert_eq!(setting.parse_kafka(text), Some(setting.default), "{}", setting.field);
        }
    }
}

//! Settings as Kafka clients write them.

use std::collections::BTreeSet;

use super::{ALL, Kind, TopicSetting, Zero};
use crate::compaction::{MILLION, parse_ratio};
use crate::ids::TopicName;
use crate::numbers::saturate;

/// Value of many settings for "never".
pub const NEVER: &str = "9223372036854775807";
/// Largest value of an `int`.
pub const INT_MAX: i64 = i32::MAX as i64;
/// Longest value in bytes, as in Apache Kafka.
const VALUE_BYTES_MAX: usize = 32_767;
/// Longest value of a number with a fraction.
const RATIO_BYTES_MAX: usize = 64;

/// A topic setting that Kafka clients know.
#[derive(Clone, Copy, Debug)]
pub struct KafkaSetting {
    /// Its name.
    pub name: &'static str,
    /// `None` for a setting that Kafka 4 has retired or hides. It is reported only if a topic has it.
    pub default: Option<&'static str>,
    /// Its valid values.
    pub values: Values,
}

/// The valid values of a setting.
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// `true` or `false`.
    Boolean,
    /// From the first number to the second.
    Int(i64, i64),
    /// From this number on.
    Long(i64),
    /// From 0 to 1.
    Ratio,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A list of these words.
    SomeOf(&'static [&'static str]),
    /// A list of `PARTITION:NODE`, or `*` for all.
    Replicas,
    /// A version of Kafka, such as `3.0-IV1`.
    Version,
    /// `earliest`, `latest`, or `by_duration:` with an age.
    Start,
    /// The name of a topic, or nothing.
    Topic,
    /// A list of names of groups.
    Groups,
}

/// The setting with this Kafka name.
pub fn named(name: &str) -> Option<&'static TopicSetting> {
    ALL.iter().copied().find(|setting| setting.kafka.is_some_and(|kafka| kafka.name == name))
}

/// The items of a list.
pub fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Reads a limit. Kafka writes "no limit" as a negative number or as the largest one. Here that is 0, so Kafka's 0 becomes 1.
pub fn parse_limit(text: &str) -> Option<u64> {
    let limit: i64 = text.parse().ok()?;
    Some(if (0..i64::MAX).contains(&limit) { limit.unsigned_abs().max(1) } else { 0 })
}

impl TopicSetting {
    /// The value that Kafka clients gave this setting.
    pub fn given_in(&self, settings: &crate::topic::KafkaSettings) -> Option<u64> {
        self.parse_kafka(settings.get(self.kafka?.name)?)
    }

    /// Reads a valid value as Kafka clients write it.
    pub fn parse_kafka(&self, text: &str) -> Option<u64> {
        match (self.kafka?.values, self.kind) {
            (Values::Boolean, _) => Some((text == "true").into()),
            (Values::OneOf(words), _) => {
                words.iter().zip(0..).find(|(word, _)| **word == text).map(|(_, at)| at)
            }
            (Values::SomeOf(_), Kind::Choice(choices)) => {
                let mut words: Vec<&str> = items(text).collect();
                words.sort_unstable();
                choices.iter().find(|choice| choice.name == words.join(",")).map(|choice| choice.value)
            }
            (Values::Ratio, _) => parse_ratio(text).map(u64::from),
            (_, Kind::Time(Zero::NoLimit) | Kind::Size(Zero::NoLimit)) => parse_limit(text),
            _ => text.parse().ok(),
        }
    }

    /// A value as Kafka clients read it. `None` if the setting has no Kafka name.
    pub fn kafka_text(&self, value: u64) -> Option<String> {
        Some(match self.kafka?.values {
            Values::Boolean => (value > 0).to_string(),
            Values::OneOf(words) => (*words.get(usize::try_from(value).ok()?)?).to_owned(),
            Values::SomeOf(_) => self.name_of(value)?.to_owned(),
            Values::Ratio => format!("{:?}", f64::from(u32::try_from(value).ok()?) / f64::from(MILLION)),
            _ => saturate::<i64>(value).to_string(),
        })
    }
}

impl Values {
    /// A valid value as Kafka reports it, for example without spaces. `None` for any other text.
    pub fn normal(self, value: &str) -> Option<String> {
        self.parse(value.trim()).filter(|value| value.len() <= VALUE_BYTES_MAX)
    }

    fn parse(self, value: &str) -> Option<String> {
        let between = |min, max| value.parse::<i64>().ok().filter(|number| (min..=max).contains(number));
        let as_given = |is_valid: bool| is_valid.then(|| value.to_owned());
        match self {
            Self::Boolean => value.to_ascii_lowercase().parse::<bool>().ok().map(|it| it.to_string()),
            Self::Int(min, max) => between(min, max).map(|number| number.to_string()),
            Self::Long(min) => between(min, i64::MAX).map(|number| number.to_string()),
            Self::Ratio => as_given(
                value.len() <= RATIO_BYTES_MAX
                    && value.parse::<f64>().is_ok_and(|it| (0.0..=1.0).contains(&it)),
            ),
            Self::OneOf(all) => as_given(all.contains(&value)),
            Self::SomeOf(all) => {
                let mut chosen: Vec<&str> = Vec::new();
                for item in items(value) {
                    let item = *all.iter().find(|known| **known == item)?;
                    if !chosen.contains(&item) {
                        chosen.push(item);
                    }
                }
                Some(chosen.join(","))
            }
            Self::Replicas if value == "*" => as_given(true),
            Self::Replicas => {
                let replica = |item: &str| {
                    let (partition, node) = item.split_once(':')?;
                    Some(format!("{}:{}", partition.parse::<u32>().ok()?, node.parse::<u32>().ok()?))
                };
                Some(items(value).map(replica).collect::<Option<Vec<_>>>()?.join(","))
            }
            Self::Start => as_given(
                matches!(value, "earliest" | "latest") || super::group::start_age_ms(value).is_some(),
            ),
            Self::Topic => {
                as_given(value.is_empty() || (TopicName::new(value).is_ok() && !value.starts_with("__")))
            }
            Self::Groups => {
                let names = Vec::from_iter(items(value).collect::<BTreeSet<_>>());
                names.iter().all(|name| crate::group::check_name(name).is_ok()).then(|| names.join(","))
            }
            Self::Version => as_given(
                (3..=16).contains(&value.len())
                    && value.bytes().all(|byte| b"0123456789.-IV".contains(&byte)),
            ),
        }
    }

    /// Describes the valid values.
    pub fn in_words(self) -> String {
        match self {
            Self::Boolean => "true or false".to_owned(),
            Self::Int(min, max) => format!("a whole number from {min} to {max}"),
            Self::Long(i64::MIN) => "a whole number".to_owned(),
            Self::Long(min) => format!("a whole number of at least {min}"),
            Self::Ratio => "a number from 0 to 1".to_owned(),
            Self::OneOf(all) => format!("one of {}", all.join(", ")),
            Self::SomeOf(all) => format!("a list of {}", all.join(", ")),
            Self::Replicas => {
                format!("* or a list of PARTITION:NODE with at most {VALUE_BYTES_MAX} characters")
            }
            Self::Start => "earliest, latest, or an age such as by_duration:PT1H".to_owned(),
            Self::Topic => "the name of a topic that does not begin with '__'".to_owned(),
            Self::Groups => "names of groups, between commas".to_owned(),
            Self::Version => "a version such as 3.0".to_owned(),
        }
    }
}

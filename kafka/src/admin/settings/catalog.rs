//! The topic settings that Apache Kafka knows, and two of Plimsoll: their names, defaults and valid values.

use kafka_protocol::ResponseError as Code;

use crate::admin::Refused;

/// Longest value in bytes, as in Apache Kafka.
const VALUE_BYTES_MAX: usize = 32_767;
/// Longest value of a number with a fraction.
const RATIO_BYTES_MAX: usize = 64;
/// Value of many settings for "never".
const NEVER: &str = "9223372036854775807";
const INT_MAX: i64 = i32::MAX as i64;

/// Kind of a value, as the protocol numbers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Boolean = 1,
    Text = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

/// The valid values of a setting.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Values {
    Boolean,
    /// From the first number to the second.
    Int(i64, i64),
    /// From this number on.
    Long(i64),
    /// From 0 to 1.
    Ratio,
    OneOf(&'static [&'static str]),
    SomeOf(&'static [&'static str]),
    /// A list of `PARTITION:NODE`, or `*` for all.
    Replicas,
    /// A version of Kafka, such as `3.0-IV1`.
    Version,
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub(super) struct Known {
    pub(super) name: &'static str,
    /// `None` for a setting that Kafka 4 has retired or hides. It is reported only if a topic has it.
    pub(super) default: Option<&'static str>,
    pub(super) values: Values,
}

const fn known(name: &'static str, default: &'static str, values: Values) -> Known {
    Known { name, default: Some(default), values }
}

const fn hidden(name: &'static str, values: Values) -> Known {
    Known { name, default: None, values }
}

#[rustfmt::skip]
pub(super) const ALL: &[Known] = &[
    known("cleanup.policy", "delete", Values::SomeOf(&["compact", "delete"])),
    known("compression.gzip.level", "-1", Values::Int(-1, 9)),
    known("compression.lz4.level", "9", Values::Int(1, 17)),
    known("compression.type", "producer", Values::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])),
    known("compression.zstd.level", "3", Values::Int(-131_072, 22)),
    known("delete.retention.ms", "86400000", Values::Long(0)),
    known("errors.deadletterqueue.group.enable", "false", Values::Boolean),
    known("file.delete.delay.ms", "60000", Values::Long(0)),
    known("flush.messages", NEVER, Values::Long(1)),
    known("flush.ms", NEVER, Values::Long(0)),
    known("follower.replication.throttled.replicas", "", Values::Replicas),
    known("index.interval.bytes", "4096", Values::Int(0, INT_MAX)),
    hidden("internal.segment.bytes", Values::Int(0, INT_MAX)),
    known("leader.replication.throttled.replicas", "", Values::Replicas),
    known("local.retention.bytes", "-2", Values::Long(-2)),
    known("local.retention.ms", "-2", Values::Long(-2)),
    known("max.compaction.lag.ms", NEVER, Values::Long(1)),
    known("max.decompressed.message.bytes", "2147483639", Values::Int(1, 2_147_483_639)),
    // `describe` fills in the defaults of this one, of min.insync.replicas and of segment.bytes.
    known("max.message.bytes", "", Values::Int(0, INT_MAX)),
    hidden("message.downconversion.enable", Values::Boolean),
    hidden("message.format.version", Values::Version),
    known("message.timestamp.after.max.ms", NEVER, Values::Long(0)),
    known("message.timestamp.before.max.ms", NEVER, Values::Long(0)),
    hidden("message.timestamp.difference.max.ms", Values::Long(0)),
    known("message.timestamp.type", "CreateTime", Values::OneOf(&["CreateTime", "LogAppendTime"])),
    known("min.cleanable.dirty.ratio", "0.5", Values::Ratio),
    known("min.compaction.lag.ms", "0", Values::Long(0)),
    known("min.insync.replicas", "", Values::Int(1, INT_MAX)),
    known("plimsoll.disk.full.policy", "wait", Values::OneOf(&["wait", "fail"])),
    known("plimsoll.retention.topic.bytes", "-1", Values::Long(i64::MIN)),
    known("preallocate", "true", Values::Boolean),
    known("remote.copy.lag.bytes", "-1", Values::Long(-1)),
    known("remote.copy.lag.ms", "0", Values::Long(-1)),
    known("remote.log.copy.disable", "false", Values::Boolean),
    known("remote.log.delete.on.disable", "false", Values::Boolean),
    known("remote.storage.enable", "false", Values::Boolean),
    known("retention.bytes", "-1", Values::Long(i64::MIN)),
    known("retention.ms", "-1", Values::Long(-1)),
    known("segment.bytes", "", Values::Int(64 << 10, INT_MAX)),
    known("segment.index.bytes", "10485760", Values::Int(4, INT_MAX)),
    known("segment.jitter.ms", "0", Values::Long(0)),
    known("segment.ms", "604800000", Values::Long(1)),
    known("unclean.leader.election.enable", "false", Values::Boolean),
];

/// Finds a setting.
///
/// # Errors
/// INVALID_CONFIG if there is none with this name.
pub(super) fn find(name: &str) -> Result<&'static Known, Refused> {
    let unknown = || Refused::new(Code::InvalidConfig, format!("there is no topic setting {}", shown(name)));
    ALL.iter().find(|known| known.name == name).ok_or_else(unknown)
}

/// The beginning of a client's text. An answer has no room for a long one.
pub(crate) fn shown(text: &str) -> &str {
    text.char_indices().nth(100).map_or(text, |(end, _)| &text[..end])
}

/// The items of a list.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

impl Values {
    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Boolean => Kind::Boolean,
            Self::Int(..) => Kind::Int,
            Self::Long(_) => Kind::Long,
            Self::Ratio => Kind::Double,
            Self::OneOf(_) | Self::Version => Kind::Text,
            Self::SomeOf(_) | Self::Replicas => Kind::List,
        }
    }

    /// Checks the value of the setting `name`. Returns it as Kafka reports it, for example without spaces.
    ///
    /// # Errors
    /// INVALID_CONFIG, with the valid values.
    pub(crate) fn check(self, name: &str, value: &str) -> Result<String, Refused> {
        let checked = self.normal(value.trim()).filter(|value| value.len() <= VALUE_BYTES_MAX);
        let why = || format!("{name}={} is not valid; give {}", shown(value), self.in_words());
        checked.ok_or_else(|| Refused::new(Code::InvalidConfig, why()))
    }

    fn normal(self, value: &str) -> Option<String> {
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
            Self::Version => as_given(
                (3..=16).contains(&value.len())
                    && value.bytes().all(|byte| b"0123456789.-IV".contains(&byte)),
            ),
        }
    }

    fn in_words(self) -> String {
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
            Self::Version => "a version such as 3.0".to_owned(),
        }
    }
}

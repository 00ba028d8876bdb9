//! The topic settings that Kafka clients can give: those of the [table](plimsoll_proto::settings), and Apache Kafka's others.

use std::sync::LazyLock;

use kafka_protocol::ResponseError as Code;
use plimsoll_proto::settings;
use plimsoll_proto::settings::kafka::{INT_MAX, KafkaSetting, NEVER, Values};

use crate::Refused;

/// Kind of a value, as the protocol numbers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Boolean = 1,
    Text = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

impl From<Values> for Kind {
    fn from(values: Values) -> Self {
        match values {
            Values::Boolean => Self::Boolean,
            Values::Int(..) => Self::Int,
            Values::Long(_) => Self::Long,
            Values::Ratio => Self::Double,
            Values::OneOf(_) | Values::Version | Values::Start | Values::Topic => Self::Text,
            Values::SomeOf(_) | Values::Replicas | Values::Groups => Self::List,
        }
    }
}

const fn known(name: &'static str, default: &'static str, values: Values) -> KafkaSetting {
    KafkaSetting { name, default: Some(default), values }
}

const fn hidden(name: &'static str, values: Values) -> KafkaSetting {
    KafkaSetting { name, default: None, values }
}

/// The settings that stand for no single setting of Plimsoll. Most of them are only stored.
#[rustfmt::skip]
const OTHERS: &[KafkaSetting] = &[
    known("compression.gzip.level", "-1", Values::Int(-1, 9)),
    known("compression.lz4.level", "9", Values::Int(1, 17)),
    known("compression.zstd.level", "3", Values::Int(-131_072, 22)),
    known("errors.deadletterqueue.group.enable", "false", Values::Boolean),
    known("file.delete.delay.ms", "60000", Values::Long(0)),
    known("flush.messages", NEVER, Values::Long(1)),
    known("flush.ms", NEVER, Values::Long(0)),
    known("follower.replication.throttled.replicas", "", Values::Replicas),
    known("index.interval.bytes", "4096", Values::Int(0, INT_MAX)),
    hidden("internal.segment.bytes", Values::Int(0, INT_MAX)),
    known("leader.replication.throttled.replicas", "", Values::Replicas),
    known("max.decompressed.message.bytes", "2147483639", Values::Int(1, 2_147_483_639)),
    hidden("message.downconversion.enable", Values::Boolean),
    hidden("message.format.version", Values::Version),
    hidden("message.timestamp.difference.max.ms", Values::Long(0)),
    settings::named_groups::SETTING,
    known("preallocate", "true", Values::Boolean),
    known("remote.copy.lag.bytes", "-1", Values::Long(-1)),
    known("remote.copy.lag.ms", "0", Values::Long(-1)),
    known("remote.log.delete.on.disable", "false", Values::Boolean),
    known("segment.index.bytes", "10485760", Values::Int(4, INT_MAX)),
    known("segment.jitter.ms", "0", Values::Long(0)),
    known("unclean.leader.election.enable", "false", Values::Boolean),
];

/// All settings, ordered by name.
pub(super) static ALL: LazyLock<Vec<KafkaSetting>> = LazyLock::new(|| {
    let own = settings::ALL.iter().filter_map(|setting| setting.kafka);
    let mut all: Vec<KafkaSetting> = own.chain(OTHERS.iter().copied()).collect();
    all.sort_by_key(|known| known.name);
    all
});

/// Finds a setting.
///
/// # Errors
/// INVALID_CONFIG if there is none with this name.
pub(super) fn find(name: &str) -> Result<&'static KafkaSetting, Refused> {
    let unknown = || Refused::new(Code::InvalidConfig, format!("there is no topic setting {}", shown(name)));
    ALL.iter().find(|known| known.name == name).ok_or_else(unknown)
}

/// The beginning of a client's text. An answer has no room for a long one.
pub fn shown(text: &str) -> &str {
    text.char_indices().nth(100).map_or(text, |(end, _)| &text[..end])
}

/// Checks the value of the setting `name`. Returns it as Kafka reports it, for example without spaces.
///
/// # Errors
/// INVALID_CONFIG, with the valid values.
pub fn check(values: Values, name: &str, value: &str) -> Result<String, Refused> {
    let why = || format!("{name}={} is not valid; give {}", shown(value), values.in_words());
    values.normal(value).ok_or_else(|| Refused::new(Code::InvalidConfig, why()))
}

//! Requests of Kafka's admin tools. Changes go to the leading controller, whichever node gets them.

pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod disks;
pub(crate) mod moves;
pub(crate) mod partitions;
pub(crate) mod producers;
pub(crate) mod settings;
pub(crate) mod topics;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::v1::ErrorDetail;

use crate::wire::codes;
use crate::wire::text::text;

/// A change that was refused: the code and a sentence for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) code: i16,
    pub(crate) message: String,
}

impl Refused {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code: code.code(), message: message.into() }
    }

    pub(crate) fn text(self) -> Option<StrBytes> {
        Some(text(self.message))
    }
}

impl From<ErrorDetail> for Refused {
    fn from(detail: ErrorDetail) -> Self {
        Self { code: codes::admin(&detail), message: detail.message }
    }
}

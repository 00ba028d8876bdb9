//! The answer to a change that is not made.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::v1::ErrorDetail;

use crate::codes::codes;

/// A change that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The code for the client.
    pub code: i16,
    /// A sentence for people.
    pub message: String,
}

impl Refused {
    /// A refusal with this code.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code: code.code(), message: message.into() }
    }

    /// The message as a field of an answer.
    pub fn text(self) -> Option<StrBytes> {
        Some(StrBytes::from_string(self.message))
    }
}

impl From<ErrorDetail> for Refused {
    fn from(detail: ErrorDetail) -> Self {
        Self::new(codes(detail.reason()).admin, detail.message)
    }
}

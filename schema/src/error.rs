//! The reasons why a record stays as it is.

use crate::SchemaId;

const WARNINGS_MAX: usize = 10;
/// Libraries quote schemas and data in their messages.
const REASON_CHARS_MAX: usize = 200;

/// A key or value seems to name a schema, but can't be decoded. Show its bytes, and go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The registry does not answer, or refuses.
    #[error("schema registry: {0}")]
    Registry(String),
    /// The bytes may also be plain data that begins with a zero.
    #[error("the schema registry has no schema {0}")]
    Unknown(SchemaId),
    /// The schema or one of its references is invalid, or of a kind that the libraries do not know.
    #[error("schema {0} can't be used: {1}")]
    Schema(SchemaId, String),
    /// The data is cut, too large, or was written with another schema.
    #[error("a record does not fit schema {0}: {1}")]
    Data(SchemaId, String),
}

pub(crate) fn reason(error: impl ToString) -> String {
    error.to_string().chars().take(REASON_CHARS_MAX).collect()
}

/// The errors that a person should see: one of each kind and schema, and ten at most.
#[derive(Clone, Debug, Default)]
pub struct Warnings(Vec<DecodeError>);

impl Warnings {
    /// Returns true if the error is worth a new warning.
    pub fn add(&mut self, error: DecodeError) -> bool {
        let is_alike = |known: &DecodeError| match (known, &error) {
            (DecodeError::Data(known, _), DecodeError::Data(id, _)) => known == id,
            (DecodeError::Unknown(_), DecodeError::Unknown(_)) => true,
            _ => *known == error,
        };
        let is_new = self.0.len() < WARNINGS_MAX && !self.0.iter().any(is_alike);
        self.0.extend(is_new.then_some(error));
        is_new
    }

    /// The warnings so far.
    pub fn all(&self) -> &[DecodeError] {
        &self.0
    }
}

//! Keys, values and headers in JSON and YAML: UTF-8 is a string, and other bytes are `{"base64": "..."}`.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};

/// A key, a value, or the name or value of a header.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "expected a string, or an object with the field base64")]
pub(crate) enum RecordPart {
    Text(String),
    Binary { base64: String },
}

impl RecordPart {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Binary { base64: BASE64_STANDARD.encode(bytes) },
        }
    }

    /// The error says why the text is no base64.
    pub(crate) fn into_bytes(self) -> Result<Vec<u8>, String> {
        match self {
            Self::Text(text) => Ok(text.into_bytes()),
            Self::Binary { base64 } => {
                BASE64_STANDARD.decode(base64).map_err(|error| format!("wrong base64: {error}"))
            }
        }
    }
}

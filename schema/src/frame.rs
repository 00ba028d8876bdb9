//! Finds the schema that a key or value names, in the forms of Confluent's serializers. Pure.
//!
//! ```text
//!   prefix:  0 | id, 4 bytes | path | data          only Protobuf has a path
//!   header:  1 | GUID, 16 bytes | path              the key or value has only the data
//! ```

use std::fmt;

use apache_avro::Uuid;
use bytes::Bytes;

/// The name of a schema in its registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// From a prefix.
    Number(i32),
    /// From a header.
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Guid(bytes) => Uuid::from_bytes(*bytes).fmt(f),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Key,
    Value,
}

/// The schema, and the path and data. `None` for plain bytes.
pub(crate) fn split(
    part: Part,
    bytes: &Bytes,
    headers: &[(Bytes, Option<Bytes>)],
) -> Option<(SchemaId, Bytes)> {
    let name = if part == Part::Key { "__key_schema_id" } else { "__value_schema_id" };
    let header = headers.iter().rev().find(|(key, _)| key == name).and_then(|(_, value)| value.as_deref());
    if let Some((guid, path)) = header.and_then(|value| value.strip_prefix(&[1])?.split_first_chunk()) {
        return Some((SchemaId::Guid(*guid), [path, bytes].concat().into()));
    }
    let id = i32::from_be_bytes(*bytes.strip_prefix(&[0])?.first_chunk()?);
    (id > 0).then(|| (SchemaId::Number(id), bytes.slice(5..)))
}

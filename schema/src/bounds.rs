//! The limits that keep the memory and the time for a schema and a record small (`docs/reference/limits.md`). Pure.

use std::io;

/// Levels of messages, records and other containers.
pub(crate) const DEPTH_MAX: usize = 32;
/// The libraries copy a full name for each declaration below it, and search it part by part.
const NAME_BYTES_MAX: usize = 512;
const NAME_PARTS_MAX: usize = 64;
const DECLARATIONS_MAX: usize = 50_000;
/// The libraries compare the members of one type with each other.
const MEMBERS_MAX: usize = 10_000;
/// For each value of a `oneof`, the library visits all choices.
const CHOICES_MAX: usize = 1000;
/// A name of the schema is repeated for each value, so the JSON can be far larger than the data.
const JSON_BYTES_MAX: usize = 64 << 20;

/// Counts the declarations of a schema and its references: types, fields, symbols and the like.
#[derive(Debug, Default)]
pub(crate) struct Declarations(usize);

impl Declarations {
    pub(crate) fn add(&mut self, count: usize) -> Result<(), String> {
        self.0 = self.0.saturating_add(count);
        at_most(self.0, DECLARATIONS_MAX, "it has more than 50,000 declarations")
    }

    /// As [`Self::add`], for the members of one type.
    pub(crate) fn add_members(&mut self, count: usize) -> Result<(), String> {
        at_most(count, MEMBERS_MAX, "a type has more than 10,000 members")?;
        self.add(count)
    }

    pub(crate) fn count(&self) -> usize {
        self.0
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), String> {
    at_most(name.len(), NAME_BYTES_MAX, "a name is longer than 512 bytes")?;
    at_most(name.split('.').count(), NAME_PARTS_MAX, "a name has more than 64 parts")
}

pub(crate) fn check_choices(count: usize) -> Result<(), String> {
    at_most(count, CHOICES_MAX, "a union or oneof has more than 1,000 choices")
}

pub(crate) fn check_depth(depth: usize) -> Result<(), String> {
    at_most(depth, DEPTH_MAX, "its types are nested more than 32 levels deep")
}

fn at_most(count: usize, limit: usize, why: &str) -> Result<(), String> {
    if count > limit { Err(why.to_owned()) } else { Ok(()) }
}

/// The JSON of one key or value. A write beyond the limit fails.
#[derive(Default)]
pub(crate) struct JsonText(pub(crate) Vec<u8>);

impl io::Write for JsonText {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > JSON_BYTES_MAX {
            return Err(io::Error::other("its JSON is larger than 64MiB"));
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

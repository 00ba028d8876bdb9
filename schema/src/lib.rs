//! Shows Avro, Protobuf and JSON Schema records as JSON, through a schema registry (`docs/tasks/schemas.md`).
//!
//! ```text
//!   key or value --> frame: the id of its schema --> cache <-- registry --> { avro | protobuf } --> JSON
//! ```
//!
//! This crate is no registry, registers nothing, and knows no cluster. It trusts neither records nor schemas.
//!
//! Start at [`Decoder`].

mod avro;
mod avro_outline;
mod bounds;
mod cache;
mod decoder;
mod error;
mod frame;
mod protobuf;
mod protobuf_outline;
mod registry;
#[cfg(test)]
mod tests;

pub use decoder::Decoder;
pub use error::{DecodeError, Warnings};
pub use frame::SchemaId;
pub use registry::{RegistrySettings, SettingsError};

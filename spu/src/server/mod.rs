//! The whole storage node: its settings, its start and its stop.
//!
//! This module parses neither a command line nor a file. The binary passes in [`SpuSettings`].
//!
//! Start at [`Spu::start`].

mod adoption;
mod error;
mod identity;
mod named_listener;
mod places;
mod port;
mod remembered;
mod settings;
mod spu;
mod stopped;
mod unopened;

pub use error::StartError;
pub use named_listener::{NamedListener, Security};
pub use settings::{SpuSettings, check_addresses};
pub use spu::Spu;
pub use stopped::StoppedVolume;

//! The storage node: replicas, sessions, peers and the link to the controllers.
//!
//! A node decides nothing about the cluster. It knows its own disks and the metadata image that the
//! controllers send.
//!
//! Start at [`Spu::start`], which connects the modules, and at [`runtime::NodeHandle`], through which they
//! reach the replicas.
//!
//! ```text
//! { replica | room <- forecast } (pure) <- runtime <- { session | peer | control <- tiering | group <- { transaction | queue } } <- server
//! ```

mod calls;
pub mod control;
pub mod forecast;
pub mod group;
pub mod markers;
pub mod migration;
pub mod offline;
pub mod peer;
pub mod queue;
mod rate;
pub mod replica;
pub mod room;
pub mod runtime;
mod series;
pub mod server;
pub mod session;
mod tiering;
pub mod transaction;

pub use server::{Spu, SpuSettings, StartError, StoppedVolume};

//! Metrics of a storage node.
//!
//! ```text
//!   sessions, workers --> meter (atomics, each request) ---------------+
//!   worker, every 5 s --> survey (one pass over the replicas) --> view +--> node: families of a scrape
//!   worker, every 50 ms --> facts of the volume -----------------> view +
//! ```
//!
//! Nothing here waits: a scrape reads what the workers have published, even while a disk hangs.

mod commits;
mod history;
mod lags;
mod memory;
mod meter;
mod next;
mod node;
mod ready;
mod survey;
#[cfg(test)]
mod tests;
mod topics;
mod volumes;

pub(super) use meter::{Meter, NodeMeter, Stopwatch};
pub(super) use ready::Readiness;
pub(super) use survey::{Survey, Surveyor, Tracked};
pub(super) use topics::{Topics, Traffic};

pub use commits::{Commits, lag_counter};
pub use next::{Next, Step, upcoming};
pub use node::NodeMetrics;
pub use volumes::VolumeMetrics;

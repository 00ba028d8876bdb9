//! The link to the controllers: registration, heartbeats, the metadata watch, and the node's own requests.
//!
//! The link decides nothing. A node that reaches no controller still manages its disks and serves reads. Only
//! requests that need a committed entry wait.
//!
//! ```text
//!  task "registration"  Register, again after STALE_INCARNATION      -> incarnation
//!  thread "heartbeat"     Heartbeat every 500 ms, own thread and connections -> lease, cluster time
//!  task "metadata"      Watch at any controller                      -> image
//!  task "requests"      ChangeInSync once, ChangeVolume until applied
//! ```
//!
//! Start at [`ControlLink`].

mod actions;
mod controllers;
mod discover;
mod endpoints;
mod heartbeat;
mod link;
mod log_sizes;
#[cfg(test)]
mod lost_event_tests;
mod metadata;
mod registration;
mod requests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub(crate) use actions::report_actions;
pub use controllers::Controllers;
pub use discover::{Discovered, discover};
pub use endpoints::controller_authority;
pub use heartbeat::HeartbeatTimings;
pub use link::{ControlLink, ControlSettings, Fatal};

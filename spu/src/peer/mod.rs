//! Replication between storage nodes: the follower's fetchers, the repairers that repair damaged copies, and
//! the service that answers both.
//!
//! This module holds no log and decides nothing. The replicas behind [`crate::runtime::NodeHandle`] do that.
//!
//! ```text
//!   follower's SPU                                   leader's SPU
//!   worker <- positions, batches -> Fetcher  --Replicate stream-->  PeerService -> workers
//! ```
//!
//! Each pair of a leader and a local volume has its own fetcher. So a stuck volume does not delay the copies
//! on other volumes.

mod fetcher;
mod fetchers;
mod repairer;
mod service;
#[cfg(test)]
pub(crate) mod tests;

pub use service::PeerService;

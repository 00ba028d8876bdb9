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

use std::time::Duration;

use plimsoll_host::Elapsed;
use plimsoll_proto::topic::USUAL_BATCH_BYTES_MAX;
pub use service::PeerService;

use crate::runtime::NodeHandle;

/// Waits for records from another node. They get `wait` for each 16 MiB of the largest batch that a topic allows, because a
/// batch that never arrives in time would be fetched for ever.
async fn await_records<F: Future>(
    node: &NodeHandle,
    wait: Duration,
    answer: F,
) -> Result<F::Output, Elapsed> {
    let mut answer = std::pin::pin!(answer);
    if let Ok(answer) = node.clock().timeout(wait, &mut answer).await {
        return Ok(answer);
    }
    let largest =
        node.metadata().topics.values().filter_map(|topic| Some(topic.config?.batch_bytes_max)).max();
    node.clock()
        .timeout(wait * (largest.unwrap_or(0).saturating_sub(1) / USUAL_BATCH_BYTES_MAX), answer)
        .await
}

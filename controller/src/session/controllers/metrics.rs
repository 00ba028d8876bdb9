//! Counters and alerts, for people and monitoring.

use plimsoll_proto::v1::{self, ErrorDetail};

use crate::metrics::ClusterMetrics;
use crate::session::shared::Shared;

/// Reads the applied state after a majority has confirmed that it is current.
pub(crate) async fn metrics(shared: &Shared) -> Result<v1::MetricsResponse, ErrorDetail> {
    let view = shared.read().await?;
    Ok(ClusterMetrics::of(&view.state).0)
}

//! Requests of `plimsoll mirror`.

use plimsoll_proto::access::Scope;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::mirror::CLUSTER_BYTES_MAX;
use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};
use prost::Message as _;

use super::{Shared, answer, cluster_time};
use crate::cluster::{ClusterState, mirrors};

/// A promotion of 10,000 topics fits.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// Checks the origin of a new topic.
pub(super) fn check(state: &ClusterState, mirror: &v1::TopicMirror) -> Result<(), ErrorDetail> {
    state.feature_level().require(Feature::Mirrors).map_err(|detail| *detail)?;
    if mirror.source_cluster.len() > CLUSTER_BYTES_MAX || mirror.source_topic_id.len() != 16 {
        return Err(answer::invalid("a source has a cluster id of at most 200 bytes, and a topic id of 16"));
    }
    Ok(())
}

pub(super) async fn list(shared: &Shared, scope: &Scope) -> Result<v1::ListMirrorsResponse, ErrorDetail> {
    // Only the leader keeps the cluster time.
    shared.leading()?;
    let state = &shared.read().await?.state;
    let topics =
        mirrors::progress(state).filter(|(name, _)| scope.sees(name)).map(|(_, it)| it.clone()).collect();
    Ok(v1::ListMirrorsResponse { topics, version: state.version().0, now_ms: cluster_time::date_ms(shared) })
}

pub(super) async fn change(
    shared: &Shared,
    request: v1::ChangeMirrorsRequest,
) -> Result<v1::ChangeMirrorsResponse, ErrorDetail> {
    shared.current().await?.state.feature_level().require(Feature::Mirrors).map_err(|detail| *detail)?;
    if request.encoded_len() > REQUEST_BYTES_MAX {
        return Err(answer::invalid("the request is larger than 256 KiB; choose fewer topics"));
    }
    Ok(v1::ChangeMirrorsResponse { version: shared.change(Change::ChangeMirrors(request)).await?.0 })
}

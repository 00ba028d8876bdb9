//! Raises the feature level, and keeps out the servers that do not support it.

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};

use crate::cluster::ClusterState;
use crate::decisions::heard::Heard;
use crate::raft_runtime::{View, status_of};
use crate::session::shared::Shared;

/// Raises the cluster to the newest level of this build.
pub(crate) async fn raise(
    shared: &Shared,
    request: v1::RaiseFeatureLevelRequest,
) -> Result<v1::RaiseFeatureLevelResponse, ErrorDetail> {
    let view = shared.current().await?;
    let (before, level) = (view.state.feature_level(), FeatureLevel::NEWEST);
    let mut version = view.state.version().0;
    if before < level {
        let mut obstacles = controllers_below(shared, &view, level).await;
        obstacles.extend(nodes_below(&view.state, level, |spu| shared.facts.get(spu)));
        if !obstacles.is_empty() {
            let text = format!("the cluster stays at feature level {before}: {}", obstacles.join("; "));
            return Err(ErrorDetail::not_written(Reason::UnsupportedProtocol, text));
        }
        if !request.dry_run {
            (version, _) = shared.change(Change::RaiseFeatureLevel(entry(&view, level))).await?;
        }
    }
    Ok(v1::RaiseFeatureLevelResponse { before: before.to_wire(), level: level.to_wire(), version })
}

fn entry(view: &View, level: FeatureLevel) -> v1::RaiseFeatureLevel {
    let controllers = view.peers.iter().map(|peer| peer.id.0).collect();
    v1::RaiseFeatureLevel { controllers, ..view.state.raise_to(level) }
}

/// Describes each storage node that is not known to support the level. Silence is no consent: a node that is away may
/// return with an older build.
fn nodes_below(
    state: &ClusterState,
    level: FeatureLevel,
    heard: impl Fn(SpuId) -> Option<Heard>,
) -> Vec<String> {
    let obstacles = state.spus().iter().filter_map(|(id, spu)| {
        let current = heard(*id).filter(|heard| spu.state.is_live() && heard.incarnation == spu.incarnation);
        let Some(heard) = current else {
            return Some(format!(
                "storage node {id} does not answer: start it, or run `plimsoll spu remove {id}`"
            ));
        };
        let highest = FeatureLevel::from_wire(heard.process.map_or(0, |process| process.feature_level_max));
        (highest < level).then(|| format!("storage node {id} supports only level {highest}: upgrade it"))
    });
    obstacles.collect()
}

/// Describes each other controller that is not known to support the level.
async fn controllers_below(shared: &Shared, view: &View, level: FeatureLevel) -> Vec<String> {
    let asked = view.peers.iter().filter(|peer| peer.id != shared.id).map(|peer| async move {
        match highest_of_controller(shared, &peer.address).await {
            Some(highest) if highest >= level => None,
            Some(highest) => {
                Some(format!("controller {} supports only level {highest}: upgrade it", peer.id))
            }
            None => Some(format!("controller {} does not answer: start it, or remove it", peer.id)),
        }
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}

async fn highest_of_controller(shared: &Shared, address: &str) -> Option<FeatureLevel> {
    Some(FeatureLevel::from_wire(status_of(&shared.host, address).await?.feature_level_max))
}

/// Refuses a storage node that does not support the level of the cluster.
pub(crate) fn admit_node(level: FeatureLevel, request: &v1::RegisterRequest) -> Result<(), ErrorDetail> {
    let (lowest, highest) = (request.protocol_min, request.protocol_max);
    if (lowest..=highest).contains(&level.to_wire()) {
        return Ok(());
    }
    let text = format!(
        "the cluster is at feature level {level}, but this storage node supports the levels {lowest} to {highest}; install a version that supports level {level}"
    );
    Err(ErrorDetail::not_written(Reason::UnsupportedProtocol, text))
}

/// Refuses a new controller that does not support the level of the cluster. It would count for the majority, but never vote.
pub(crate) async fn admit_controller(
    shared: &Shared,
    level: FeatureLevel,
    address: &str,
) -> Result<(), ErrorDetail> {
    let Some(highest) = highest_of_controller(shared, address).await.filter(|highest| *highest < level)
    else {
        return Ok(());
    };
    let text = format!(
        "the cluster is at feature level {level}, but the controller at {address} supports only level {highest}; upgrade it"
    );
    Err(ErrorDetail::not_written(Reason::UnsupportedProtocol, text))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use plimsoll_proto::ids::Incarnation;

    use super::*;
    use crate::cluster::testing::Cluster;
    use crate::decisions::cluster_time::ClockHeard;

    #[test]
    fn only_the_current_run_of_a_node_can_say_that_it_supports_a_level() {
        let cluster = Cluster::of(4);
        let heard = |spu: SpuId| {
            let incarnation = cluster.incarnation(spu.0) - u64::from(spu.0 == 3);
            let feature_level_max = if spu.0 == 2 { 15 } else { FeatureLevel::NEWEST.to_wire() };
            (spu.0 != 4).then(|| Heard {
                incarnation: Incarnation(incarnation),
                at: Duration::ZERO,
                volumes: Vec::new(),
                clock: ClockHeard::default(),
                process: Some(v1::ProcessFacts { feature_level_max, ..Default::default() }),
                is_open: true,
                encrypted: false,
            })
        };
        let obstacles = nodes_below(&cluster.state, FeatureLevel::NEWEST, heard);
        let expected = ["node 2 supports only level 15", "node 3 does not answer", "node 4 does not answer"];
        assert_eq!(obstacles.len(), expected.len(), "{obstacles:?}");
        assert!(obstacles.iter().zip(expected).all(|(found, words)| found.contains(words)), "{obstacles:?}");
    }

    #[test]
    fn a_node_registers_only_if_it_supports_the_level() {
        for (level, protocol_min, protocol_max, admitted) in [
            (15, 1, 15, true),
            (15, 15, 16, true),
            (16, 15, 16, true),
            (16, 1, 15, false),
            (15, 1, 14, false),
            (15, 16, 17, false),
        ] {
            let request = v1::RegisterRequest { protocol_min, protocol_max, ..Default::default() };
            let refused = admit_node(FeatureLevel::from_wire(level), &request).err();
            let expected = (!admitted).then_some(Reason::UnsupportedProtocol);
            assert_eq!(refused.map(|detail| detail.reason()), expected, "{level} {request:?}");
        }
    }
}

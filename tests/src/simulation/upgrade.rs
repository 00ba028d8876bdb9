//! Runs that begin at the feature level of the last release, as an upgraded cluster does. An operator finalises during the faults.

use std::time::Duration;

use plimsoll_host::{Host, Random};
use plimsoll_proto::feature::FeatureLevel;

use super::faults::{FIRST, LAST, Node};
use super::observer::{Observer, Problem};
use super::told::Shared;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x7570_6772_6164_652e;
const CALL_MAX: Duration = Duration::from_secs(3);
const AGAIN: Duration = Duration::from_millis(250);
/// Longest time after the faults until every server answers.
const FINALISED_MAX: Duration = Duration::from_secs(30);

/// Raises the level at some moment of the faults, or as soon as every server answers.
pub(super) async fn finalise(observer: &Observer) -> Result<(), Problem> {
    let Observer { host, client, told, .. } = observer;
    let first = told.borrow().plan.features.first_level();
    if first == FeatureLevel::NEWEST {
        return Ok(());
    }
    let at = FIRST + Random::seeded(told.borrow().seed ^ APART).jitter(LAST - FIRST);
    host.clock.sleep_until(at).await;
    let levels: Vec<_> =
        told.borrow().machines.nodes.values().map(|node| node.metadata().feature_level).collect();
    if levels.iter().any(|level| *level > first) {
        return Err(format!("the nodes have the levels {levels:?} before the cluster is finalised").into());
    }
    while let Err(error) = client.admin().timeout(CALL_MAX).raise_feature_level(false).await {
        if host.clock.now() > LAST + FINALISED_MAX {
            return Err(format!("the cluster can't be finalised: {error}").into());
        }
        host.clock.sleep(AGAIN).await;
    }
    observer.line(format!("finalised from level {first}"));
    Ok(())
}

/// Waits until all storage nodes know that the cluster has the level. Returns at once if the run begins with it.
pub(super) async fn await_level(host: &Host, told: &Shared, level: FeatureLevel) {
    let knows = |node: &Node| {
        told.borrow().machines.nodes.get(node).is_some_and(|node| node.metadata().feature_level >= level)
    };
    while told.borrow().plan.features.first_level() < level && !Node::SPUS.iter().all(knows) {
        host.clock.sleep(AGAIN).await;
    }
}

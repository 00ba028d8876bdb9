//! Runs that begin at the feature level of an earlier release, as an upgraded cluster does. An operator finalises during the faults.

use std::time::Duration;

use plimsoll_client::AlterTopicRequest;
use plimsoll_host::{Host, Random};
use plimsoll_proto::feature::{Feature, FeatureLevel};

use super::copies;
use super::faults::{FIRST, LAST, Node};
use super::mirrors::INBOUND;
use super::observer::{COMPARED, MIN_IN_SYNC, Observer, Problem};
use super::told::Shared;

/// The highest level of each release. A run that begins at the newest level has nothing to finalise.
pub(super) const RELEASED_LEVELS: [FeatureLevel; 4] =
    [FeatureLevel::FIRST, FeatureLevel::from_wire(6), FeatureLevel::from_wire(14), FeatureLevel::RELEASED];
/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x7570_6772_6164_652e;
const CALL_MAX: Duration = Duration::from_secs(3);
const AGAIN: Duration = Duration::from_millis(250);
/// Longest time after the faults until every server answers.
const FINALISED_MAX: Duration = Duration::from_secs(30);

/// The leading controller logs the finalisation, and the change of each topic after it.
pub(super) fn log_lines(first: FeatureLevel) -> u64 {
    let altered = if first.has(Feature::FollowingMinimum) { 0 } else { COMPARED.len() as u64 };
    u64::from(first < FeatureLevel::NEWEST) + altered
}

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
    if first.has(Feature::FollowingMinimum) { Ok(()) } else { keep_minimums(observer).await }
}

/// As the upgrade notes advise: an older topic does not know that its minimum was given, and would raise it with a fourth replica.
async fn keep_minimums(observer: &Observer) -> Result<(), Problem> {
    let exists = |name: &&str| *name != INBOUND && observer.client.topic_id(name).is_some();
    for name in COMPARED.into_iter().filter(exists) {
        let min_in_sync = Some(MIN_IN_SYNC.try_into()?);
        let request = AlterTopicRequest { name: name.to_owned(), min_in_sync, ..Default::default() };
        let alter = async || Ok(observer.client.admin().alter_topic(request.clone()).await?);
        copies::retry(observer, &format!("keep the minimum of {name}"), alter).await?;
    }
    Ok(())
}

/// Waits until all storage nodes know that the cluster has the feature.
pub(super) async fn await_feature(host: &Host, told: &Shared, feature: Feature) {
    await_level(host, told, feature.level()).await;
}

/// The same for a level. Returns at once if the run begins with it.
pub(super) async fn await_level(host: &Host, told: &Shared, level: FeatureLevel) {
    let knows = |node: &Node| {
        told.borrow().machines.nodes.get(node).is_some_and(|node| node.metadata().feature_level >= level)
    };
    while told.borrow().plan.features.first_level() < level && !Node::SPUS.iter().all(knows) {
        host.clock.sleep(AGAIN).await;
    }
}

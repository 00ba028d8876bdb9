//! The changes that would free room on a volume now, each with its amount. The node or the planner has confirmed each one.

use std::collections::BTreeMap;

use bytes::Bytes;
use plimsoll_client::{Client, NodeError, OnPressure, TopicConfig, TopicId, TopicInfo};
use plimsoll_host::config::ByteSize;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::settings::TopicSetting;
use plimsoll_proto::settings::table::{ON_PRESSURE, RETENTION_BYTES};
use plimsoll_proto::v1::{HeldSpace, PlanReclaimResponse, PlanRetentionRequest, SpaceHold};
use serde::Serialize;

use crate::reclaim::Chosen;
use crate::settings;
use crate::typed::Typed;

const TOPICS_MAX: usize = 2;
/// A change must free one part in this many of the room that is missing.
const HELPFUL_PART: u64 = 10;
/// If none is missing: of the room that other programs leave on the volume.
const WORTH_PART: u64 = 200;
/// The offered reclaim frees at most one part in this many.
const RECLAIM_PART: u64 = 5;
const MIB: u64 = 1 << 20;
/// The advice does not wait longer for the controllers.
const PLANNER_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(1);

/// A change.
#[derive(Clone, Debug)]
pub enum Measure {
    Reclaim { target_free: String },
    Drain,
    Alter { topic: String, flag: &'static str, value: String },
    Delete { topic: String },
}

/// A change that frees room.
#[derive(Clone, Debug, Serialize)]
pub struct Remedy {
    /// An instruction, such as "delete topic orders".
    pub what: String,
    /// Estimate of the room that the volume gains.
    pub frees_bytes: u64,
    pub command: Typed,
    #[serde(skip)]
    pub measure: Measure,
}

impl Remedy {
    fn new(what: impl Into<String>, frees_bytes: u64, measure: Measure, volume: &Chosen) -> Self {
        let command = match &measure {
            Measure::Reclaim { target_free } => Typed::new("disk reclaim", &[])
                .flag("--spu", volume.spu)
                .flag("--volume", &volume.path)
                .flag("--target-free", target_free),
            Measure::Drain => Typed::new("spu drain", &[&volume.spu.to_string()]),
            Measure::Alter { topic, flag, value } => {
                Typed::new("topic alter", &[topic]).flag(&format!("--{flag}"), value)
            }
            Measure::Delete { topic } => Typed::new("topic delete", &[topic]),
        };
        Self { what: what.into(), frees_bytes, command, measure }
    }
}

/// Advice that frees less than this is not given.
pub fn worthwhile_bytes(state: &PlanReclaimResponse) -> u64 {
    let bytes = match (state.recovery_missing_bytes, state.missing_bytes) {
        (0, 0) => state.used_bytes.saturating_add(state.free_bytes) / WORTH_PART,
        // A partial deletion would cost records, and the volume would still refuse.
        (missing, _) if missing > state.holds.iter().map(|held| held.bytes).sum::<u64>() + state.bytes => {
            missing
        }
        (0, missing) | (missing, _) => missing / HELPFUL_PART,
    };
    bytes.max(1)
}

/// The remedies for a volume. Those that change no topic come first.
pub async fn find(client: &Client, volume: &Chosen) -> Result<Vec<Remedy>, NodeError> {
    let node = client.node(volume.spu);
    let state = node.plan_reclaim(volume.volume_id.clone(), 0).await?;
    let worth = worthwhile_bytes(&state);

    let target_mib = state.free_bytes.saturating_add(state.capacity_bytes / RECLAIM_PART).div_ceil(MIB);
    let plan = node.plan_reclaim(volume.volume_id.clone(), target_mib.saturating_mul(MIB)).await?;
    let cleanings =
        plan.cleanings.iter().map(|log| crate::cleaning::LogCleaning::from(log.cleaning.unwrap_or_default()));
    let reclaimed = plan.bytes + cleanings.map(|log| log.cleanable_bytes).sum::<u64>();
    let reclaim = Measure::Reclaim { target_free: format!("{target_mib}MiB") };
    let mut remedies = vec![
        Remedy::new("reclaim the records that their topics allow to delete", reclaimed, reclaim, volume),
        Remedy::new("drain the node", drained_bytes(client, volume).await, Measure::Drain, volume),
    ];

    let image = client.metadata();
    let listed =
        |(id, hold): (Bytes, SpaceHold)| Some((image.topics.get(&TopicId::from_slice(&id).ok()?)?, hold));
    let grower = grower(client, volume).await;
    let mut topics: Vec<_> =
        by_urgency(&state.holds, grower.as_ref()).into_iter().filter_map(listed).collect();
    topics.retain(|(topic, _)| !is_internal(&topic.name) && !topic.config.unwrap_or_default().is_protected);
    for (topic, hold) in topics.into_iter().take(TOPICS_MAX) {
        remedies.extend(for_topic(client, volume, topic, hold, worth).await?);
    }
    remedies.retain(|remedy| remedy.frees_bytes >= worth);
    Ok(remedies)
}

/// The command that lets a read-only volume take records for a while, if there is one. It frees nothing itself.
pub fn borrow(volume: &Chosen, plan: &PlanReclaimResponse) -> Option<Typed> {
    let command = Typed::new("disk borrow", &[]).flag("--spu", volume.spu).flag("--volume", &volume.path);
    (plan.recovery_borrow_bytes > 0).then(|| command.flag("--bytes", plan.recovery_borrow_bytes))
}

/// Each topic with its largest hold. The growing topic is first, because only its limit ends the growth. Then come the largest.
pub(crate) fn by_urgency(holds: &[HeldSpace], grower: Option<&Bytes>) -> Vec<(Bytes, SpaceHold)> {
    let mut sums = BTreeMap::new();
    for held in holds {
        sums.entry(&held.topic_id).or_insert((0, held.hold())).0 += held.bytes;
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(id, (bytes, _))| std::cmp::Reverse((Some(*id) == grower, *bytes)));
    sums.into_iter().map(|(id, (_, hold))| (id.clone(), hold)).collect()
}

async fn grower(client: &Client, volume: &Chosen) -> Option<Bytes> {
    let status = client.admin().timeout_at_most(PLANNER_WAIT_MAX).cluster_status().await.ok()?;
    let mut volumes = status.spus.into_iter().flat_map(|spu| spu.volumes);
    Some(volumes.find(|facts| facts.volume_id == volume.volume_id)?.grower?.topic_id)
}

async fn drained_bytes(client: &Client, volume: &Chosen) -> u64 {
    let plan = client
        .admin()
        .timeout_at_most(PLANNER_WAIT_MAX)
        .moves()
        .plan_drain(volume.spu)
        .await
        .unwrap_or_default();
    let leaving =
        plan.moves.iter().filter(|it| it.leaving.iter().any(|replica| replica.volume_id == volume.volume_id));
    leaving.filter(|it| !it.is_running).filter_map(|it| it.bytes.checked_div(it.arriving.len() as u64)).sum()
}

async fn for_topic(
    client: &Client,
    volume: &Chosen,
    topic: &TopicInfo,
    hold: SpaceHold,
    worth: u64,
) -> Result<Vec<Remedy>, NodeError> {
    let name = &topic.name;
    let logs = client
        .node(volume.spu)
        .logs(volume.volume_id.clone(), TopicId::from_slice(&topic.topic_id).ok())
        .await?;
    let sizes: Vec<u64> = logs.iter().flat_map(|topic| &topic.logs).map(|log| log.bytes).collect();
    let mut remedies = Vec::new();
    // The limits of a mirrored topic free nothing before its promotion.
    if hold != SpaceHold::Uncommitted && !topic.is_mirrored() {
        for (policy, which) in [
            (OnPressure::Trim, " that no group waits for"),
            (OnPressure::TrimPastGroups, ", even unread ones"),
        ] {
            let what = format!("let the disk trim old records of {name}{which}");
            if remedies.is_empty() && policy > topic.config.unwrap_or_default().on_pressure() {
                let remedy = alteration(client, volume, topic, what, ON_PRESSURE, policy as u64).await;
                remedies.extend(remedy.filter(|it| it.frees_bytes >= worth));
            }
        }
        // Half of the largest log, as a size that is easy to read.
        let half = ByteSize(sizes.iter().max().map_or(0, |bytes| bytes / 2).max(MIB));
        let limit = half.to_string().parse().unwrap_or(half);
        let what = format!("limit each partition of {name} to {limit}");
        remedies.extend(alteration(client, volume, topic, what, RETENTION_BYTES, limit.0).await);
    }
    let delete = Measure::Delete { topic: name.clone() };
    remedies.push(Remedy::new(format!("delete topic {name}"), sizes.iter().sum(), delete, volume));
    Ok(remedies)
}

/// `None` if the topic can't have this value, or if the node is too old for dry runs.
async fn alteration(
    client: &Client,
    volume: &Chosen,
    topic: &TopicInfo,
    what: String,
    setting: &TopicSetting,
    value: u64,
) -> Option<Remedy> {
    let mut config: TopicConfig = topic.config?;
    setting.set(&mut config, value);
    plimsoll_proto::topic::check(&config).ok()?;
    let request = PlanRetentionRequest {
        volume_id: volume.volume_id.clone(),
        topic_id: topic.topic_id.clone(),
        config: Some(config),
    };
    let plan = client.node(volume.spu).plan_retention(request).await.ok()?;
    let measure = Measure::Alter {
        topic: topic.name.clone(),
        flag: setting.flag?,
        value: settings::typed(setting, value),
    };
    Some(Remedy::new(what, plan.logs.iter().map(|log| log.freed_bytes).sum(), measure, volume))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_topic_that_grows_comes_before_large_idle_ones() {
        let held = |id, bytes| HeldSpace { topic_id: Bytes::from(vec![id]), bytes, ..Default::default() };
        let holds = [held(1, 50), held(2, 90), held(3, 10)];
        let order = |grower| by_urgency(&holds, grower).iter().map(|(id, _)| id[0]).collect::<Vec<_>>();
        assert_eq!(order(None), [2, 1, 3]);
        assert_eq!(order(Some(&holds[2].topic_id)), [3, 2, 1]);
    }
}

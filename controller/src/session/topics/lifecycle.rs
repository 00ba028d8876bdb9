//! Creating and deleting topics.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::access::Scope;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};
use plimsoll_proto::ids::{SpuId, TopicId, TopicName, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::parts;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};
use prost::Message as _;

use super::copies;
use super::settings::NewSettings;
use crate::cluster::{ClusterState, Mismatch, Outcome, SpuState, with_defaults};
use crate::decisions::{first_nodes, kafka_settings};
use crate::placement;
use crate::raft_runtime::View;
use crate::session::clocks;
use crate::session::shared::Shared;
use crate::session::{answer, request};

/// Creates a topic. While nodes are still joining it waits for them for a while, so that a topic can be
/// created right after the cluster starts.
pub(crate) async fn create(
    shared: &Shared,
    request: v1::CreateTopicRequest,
) -> Result<v1::CreateTopicResponse, ErrorDetail> {
    let name = name(&request.name)?;
    let internal = is_internal(name.as_str());
    if internal && name.as_str() != OFFSETS_TOPIC {
        return Err(reserved(&name));
    }
    // Every user may ask for the internal topic, so the controllers choose everything about it.
    let request = if internal { v1::CreateTopicRequest::default() } else { request };
    let wanted = if internal { offsets_config(0) } else { request.config.unwrap_or_default() };
    if wanted.offsets_area_bytes > 0 && !internal {
        return Err(answer::invalid("only the internal topic can have offsets_area_bytes"));
    }
    // Refuse an invalid configuration before waiting for nodes.
    with_defaults(wanted, 3).map_err(|error| answer::invalid(error.to_string()))?;
    request.mirror.iter().try_for_each(|mirror| super::mirrors::check(mirror))?;
    kafka_settings::check(&request.kafka_settings)?;
    shared.room_to_grow()?;
    let topic_id = TopicId(shared.host.random.id16());
    let deadline = shared.host.clock.now().saturating_add(shared.settings.placement_wait);
    loop {
        let view = shared.current().await?;
        let mut new = NewSettings { config: wanted, kafka: request.kafka_settings.clone(), inherited: None };
        if !internal {
            new.inherit(&view.state, request.mirror.is_some());
            crate::session::store::remote::allow(shared, &new.config).await?;
            kafka_settings::check_groups(&new.kafka, &new.config, view.state.feature_level())?;
            // The request may have waited for the first node, which awaits a recovery.
            crate::session::store::recovery::allow_change(shared)?;
        }
        if view.state.topic_by_name(name.as_str()).is_some() {
            return Err(exists(&name));
        }
        super::settings::allow_batches(
            shared,
            &view.state,
            new.config.batch_bytes_max,
            request.mirror.is_some(),
        )?;
        let late = shared.host.clock.now() >= deadline;
        match plan(shared, &view, new.config, &request.nodes, internal, late) {
            Ok(Some((mut config, partitions))) => {
                if internal {
                    config = offsets_config_for(shared, config, &partitions);
                }
                let entry = v1::CreateTopicEntry {
                    topic_id: topic_id.to_bytes(),
                    name: name.as_str().to_owned(),
                    config: Some(config),
                    partitions,
                    kafka_settings: new.kafka,
                    inherited: new.inherited,
                    recovered: Vec::new(),
                    best_logs: Vec::new(),
                    mirror: request.mirror.clone(),
                };
                match shared.change(Change::CreateTopic(entry)).await {
                    Ok((version, _)) => {
                        return Ok(v1::CreateTopicResponse { topic_id: topic_id.to_bytes(), version });
                    }
                    Err(detail) if detail.reason() == Reason::TopicExists => return Err(exists(&name)),
                    // The state has changed since the plan was made, so plan again.
                    Err(detail) if detail.reason() == Reason::NoPlacement && !late => {}
                    Err(detail) => return Err(detail),
                }
            }
            Ok(None) => {}
            Err(refused) if late => return Err(refused),
            Err(refused) if refused.reason() != Reason::NoPlacement => return Err(refused),
            // More nodes may still register or join. If there are enough nodes but they have no room, waiting
            // does not help.
            Err(refused) if !may_grow(shared, &view, copies::or_default(&view.state, wanted.replicas)) => {
                return Err(refused);
            }
            Err(_) => {}
        }
        let mut views = shared.raft.watch();
        let changed = views.wait_for(|next| next.applied_index > view.applied_index);
        // Reports of nodes change no state, so look again after a while anyway.
        let _ = shared.host.clock.timeout(shared.settings.tick, changed).await;
    }
}

type Plan = (v1::TopicConfig, Vec<v1::PartitionPlacement>);

/// Plans the topic from the present state; `None` while nodes that should take part are still joining.
fn plan(
    shared: &Shared,
    view: &Arc<View>,
    wanted: v1::TopicConfig,
    chosen: &[v1::PartitionNodes],
    internal: bool,
    late: bool,
) -> Result<Option<Plan>, ErrorDetail> {
    let since = shared.host.clock.now().saturating_sub(shared.settings.facts_fresh);
    let (state, facts) = (&view.state, shared.facts.volumes(since));
    // The first topic of a starting cluster is spread over all nodes, not only over those that started first.
    let waits = wanted.replicas == 0 || state.topics().is_empty();
    if waits && !late && (state.spus().is_empty() || is_joining(state)) {
        return Ok(None);
    }
    if !late
        && first_nodes::are_awaited(
            state,
            &shared.settings.spus,
            shared.settings.liveness.join_age,
            &wanted,
            clocks::date_ms(shared),
        )
    {
        return Ok(None);
    }
    if !late && copies::awaits_reports(state, &facts, wanted.replicas) {
        return Ok(None);
    }
    // Without the internal topic no group could work, so it begins with the copies that it can get.
    let nodes = if internal { placement::assignable(state, &facts) } else { state.members() };
    let config = with_defaults(wanted, nodes).map_err(|error| answer::invalid(error.to_string()))?;
    Ok(Some((config, place(shared, state, &config, config.partitions, chosen)?)))
}

/// Places new partitions: on the nodes that the request has chosen, if it names any.
pub(crate) fn place(
    shared: &Shared,
    state: &ClusterState,
    config: &v1::TopicConfig,
    partitions: u32,
    chosen: &[v1::PartitionNodes],
) -> Result<Vec<v1::PartitionPlacement>, ErrorDetail> {
    let (layout, replicas) = (shared.layout(state), config.replicas);
    if chosen.is_empty() {
        let placed = placement::assign(layout, config, partitions);
        return placed.map_err(|error| copies::no_placement(shared, &error));
    }
    let is_whole = |nodes: &v1::PartitionNodes| {
        let different: BTreeSet<_> = nodes.spu_ids.iter().collect();
        different.len() == nodes.spu_ids.len() && u32::try_from(different.len()) == Ok(replicas)
    };
    if u32::try_from(chosen.len()) != Ok(partitions) || !chosen.iter().all(is_whole) {
        let why = format!("name {replicas} different storage nodes for each of {partitions} new partitions");
        return Err(answer::invalid(why));
    }
    placement::assign_to(layout, config, chosen).map_err(|error| copies::no_placement(shared, &error))
}

/// True if more volumes may become available soon. That is so if nodes are joining, if fewer nodes than
/// wanted are online and some came or went lately, if this leader has not heard all online nodes yet, or if a
/// volume has a raised level that may fall again, or a late sample of its free space.
fn may_grow(shared: &Shared, view: &View, wanted: u32) -> bool {
    let online: Vec<SpuId> = view
        .state
        .spus()
        .iter()
        .filter(|(_, spu)| spu.state == SpuState::Online)
        .map(|(id, _)| *id)
        .collect();
    let few = saturate::<u32>(online.len()) < wanted;
    let led_for =
        view.leader_since.map_or(Duration::ZERO, |since| shared.host.clock.now().saturating_sub(since));
    is_joining(&view.state)
        || few && is_starting(&view.state, clocks::date_ms(shared), led_for, shared.settings.placement_wait)
        || online.iter().any(|id| shared.facts.get(*id).is_none_or(|heard| may_recover(&heard.volumes)))
}

/// True if a node has come or gone within `wait`, or none has registered yet. Otherwise no further nodes are
/// expected. While a cluster forms, its date can jump, because few clocks are known. So a new leader always waits.
fn is_starting(state: &ClusterState, now_ms: u64, led_for: Duration, wait: Duration) -> bool {
    let lately = |since_ms: u64| u128::from(now_ms.saturating_sub(since_ms)) < wait.as_millis();
    led_for < wait || state.spus().is_empty() || state.spus().values().any(|spu| lately(spu.since_ms))
}

fn may_recover(volumes: &[v1::VolumeFacts]) -> bool {
    let is_passing = |facts: &v1::VolumeFacts| {
        facts.unknown || matches!(facts.level().known(), Some(DiskLevel::Reclaim | DiskLevel::Throttle))
    };
    volumes.iter().any(is_passing)
}

fn is_joining(state: &ClusterState) -> bool {
    state.spus().values().any(|spu| spu.state == SpuState::Joining)
}

/// Partitions of the internal topic. At most this many nodes share the coordination of groups.
const OFFSETS_PARTITIONS: u32 = 4;
/// Size of an area: this fraction of the smallest volume that holds one.
const AREA_SHARE: u64 = 512;
pub(crate) const AREA_BYTES: std::ops::RangeInclusive<u64> = (256 << 10)..=(16 << 20);

/// Configuration of the internal topic: on up to three nodes, synced before each acknowledgement.
pub(crate) fn offsets_config(offsets_area_bytes: u64) -> v1::TopicConfig {
    v1::TopicConfig {
        partitions: OFFSETS_PARTITIONS,
        flush: v1::FlushPolicy::Ack.into(),
        batch_bytes_max: 16 << 20,
        offsets_area_bytes,
        ..v1::TopicConfig::default()
    }
}

/// Sets the size of the areas. All replicas of a partition have the same size, so the smallest volume
/// decides.
fn offsets_config_for(
    shared: &Shared,
    config: v1::TopicConfig,
    placed: &[v1::PartitionPlacement],
) -> v1::TopicConfig {
    let since = shared.host.clock.now().saturating_sub(shared.settings.facts_fresh);
    let facts = shared.facts.volumes(since);
    let capacity = |replica: &v1::ReplicaAssignment| {
        let volume = VolumeId::from_slice(&replica.volume_id).ok()?;
        Some(facts.get(&(SpuId(replica.spu_id), volume))?.capacity_bytes)
    };
    let smallest = placed.iter().flat_map(|p| &p.replicas).filter_map(capacity).min().unwrap_or(0);
    let bytes = (smallest / AREA_SHARE).clamp(*AREA_BYTES.start(), *AREA_BYTES.end()).next_multiple_of(4096);
    v1::TopicConfig { offsets_area_bytes: bytes, ..config }
}

/// Refuses requests to change a topic that only the system itself may change.
pub(crate) fn not_reserved(name: &TopicName) -> Result<(), ErrorDetail> {
    if is_internal(name.as_str()) { Err(reserved(name)) } else { Ok(()) }
}

fn reserved(name: &TopicName) -> ErrorDetail {
    ErrorDetail::not_written(
        Reason::InvalidTopic,
        format!("the name {name} is reserved for an internal topic"),
    )
}

/// Lists the topics that the caller may see, or with `in_parts` the next part of them in order of ids.
pub(crate) fn list(
    state: &ClusterState,
    scope: &Scope,
    request: &v1::ListTopicsRequest,
) -> Result<v1::ListTopicsResponse, ErrorDetail> {
    let after = match &request.after_topic_id[..] {
        [] => Bound::Unbounded,
        id => Bound::Excluded(request::topic_id(id)?),
    };
    let mut answer = v1::ListTopicsResponse { version: state.version().0, ..Default::default() };
    let mut bytes = 0;
    let listed = state.topics().range((after, Bound::Unbounded));
    for (id, topic) in listed.filter(|(_, topic)| scope.sees(&topic.name)) {
        if request.in_parts && bytes >= parts::PART_BYTES {
            answer.more = true;
            break;
        }
        let info = topic.describe(*id);
        bytes += info.encoded_len();
        answer.topics.push(info);
    }
    Ok(answer)
}

/// Deletes a topic by name.
pub(crate) async fn delete(
    shared: &Shared,
    request: v1::DeleteTopicRequest,
) -> Result<v1::DeleteTopicResponse, ErrorDetail> {
    let name = name(&request.name)?;
    not_reserved(&name)?;
    let view = shared.current().await?;
    let (id, topic) = view.state.topic_by_name(name.as_str()).ok_or_else(|| unknown(&name))?;
    plimsoll_proto::protection::allow_deletion(&topic.name, &topic.config).map_err(|detail| *detail)?;
    let proposed =
        shared.propose(Change::DeleteTopic(v1::DeleteTopicEntry { topic_id: id.to_bytes() })).await?;
    match proposed.applied {
        Outcome::Changed(_) => Ok(v1::DeleteTopicResponse { version: proposed.index }),
        // Another request has deleted the topic since, or has protected it.
        Outcome::NoOp(Mismatch::UnknownPartition) => Err(unknown(&name)),
        Outcome::NoOp(Mismatch::OtherConfig) => Err(super::alter::busy()),
        Outcome::NoOp(mismatch) => Err(answer::mismatch(mismatch)),
    }
}

pub(crate) fn name(name: &str) -> Result<TopicName, ErrorDetail> {
    TopicName::new(name).map_err(|error| ErrorDetail::not_written(Reason::InvalidTopic, error.to_string()))
}

pub(crate) fn unknown(name: &TopicName) -> ErrorDetail {
    ErrorDetail::not_written(Reason::UnknownTopic, format!("topic '{name}' does not exist"))
}

fn exists(name: &TopicName) -> ErrorDetail {
    ErrorDetail::not_written(Reason::TopicExists, format!("topic '{name}' already exists"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::Cluster;

    #[test]
    fn nodes_are_waited_for_only_while_some_come_or_go() {
        let wait = Duration::from_secs(8);
        assert!(is_starting(&ClusterState::empty(), 1_000_000, wait, wait), "the first is on its way");
        let cluster = Cluster::of(3);
        let last = cluster.state.spus().values().map(|spu| spu.since_ms).max().expect("three nodes");
        assert!(is_starting(&cluster.state, last + 7_999, wait, wait));
        assert!(!is_starting(&cluster.state, last + 8_000, wait, wait));
        assert!(is_starting(&cluster.state, last + 60_000, wait / 8, wait), "the clock has jumped");
    }

    #[test]
    fn a_new_topic_waits_for_a_late_sample_but_not_for_a_full_volume() {
        let volume = |level: v1::DiskLevel, unknown| {
            [v1::VolumeFacts { level: level.into(), unknown, ..Default::default() }]
        };
        assert!(may_recover(&volume(v1::DiskLevel::Normal, true)));
        assert!(!may_recover(&volume(v1::DiskLevel::ReadOnly, false)));
    }
}

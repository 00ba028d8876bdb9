//! The lowest committed offsets of active groups. This node asks the coordinators for them, so that reclaim
//! can spare unread records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::v1;
use plimsoll_proto::v1::group_client::GroupClient;
use tonic::transport::Channel;

use crate::runtime::{GroupFloors, NodeHandle};

/// Floors only rise, except after a reset. So an old floor is too low, which is safe.
const INTERVAL: Duration = Duration::from_secs(10);
/// A topic whose policy has just changed waits this long for its floors.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const DRY_RUN_ASK_MAX: Duration = Duration::from_secs(1);
const ASK_MAX: Duration = Duration::from_secs(3);
/// A group without a commit and without members for this long holds nothing back.
const ACTIVE_WITHIN: Duration = Duration::from_secs(24 * 60 * 60);

/// Keeps the floors of this node up to date while it has topics that disk pressure may trim.
pub(super) async fn keep(host: Host, node: NodeHandle) {
    let mut stopping = node.stopping();
    let mut channels: BTreeMap<String, GroupClient<Channel>> = BTreeMap::new();
    let (mut answered, mut due) = (Vec::new(), host.clock.now());
    loop {
        tokio::select! {
            () = host.clock.sleep(LOOK_EVERY) => {}
            _ = stopping.wait_for(|stopping| *stopping) => return,
        }
        let topics = node.offsets().trimmed_topics();
        let has_groups = node.metadata().topic_by_name(OFFSETS_TOPIC).is_some();
        if topics.is_empty() || !has_groups || (topics == answered && host.clock.now() < due) {
            continue;
        }
        // Unless every coordinator answers, the floors stay as they were.
        if let Some(floors) = ask_all(&host, &node, &topics, &mut channels).await {
            node.offsets().set_group_floors(GroupFloors { floors, topics: topics.iter().copied().collect() });
            (answered, due) = (topics, host.clock.now() + INTERVAL);
        }
    }
}

/// The present floors of a topic, for a dry run. `None` unless every coordinator answers soon.
pub(crate) async fn floors_of(node: &NodeHandle, topic: TopicId) -> Option<BTreeMap<PartitionId, Offset>> {
    if node.metadata().topic_by_name(OFFSETS_TOPIC).is_none() {
        return Some(BTreeMap::new());
    }
    let host = node.host();
    host.clock
        .timeout(DRY_RUN_ASK_MAX, Box::pin(ask_all(host, node, &[topic], &mut BTreeMap::new())))
        .await
        .ok()?
}

async fn ask_all(
    host: &Host,
    node: &NodeHandle,
    topics: &[TopicId],
    channels: &mut BTreeMap<String, GroupClient<Channel>>,
) -> Option<BTreeMap<PartitionId, Offset>> {
    let image = node.metadata();
    let offsets = image.topic_by_name(OFFSETS_TOPIC)?;
    let mut missing: BTreeSet<u32> = offsets.partitions.iter().map(|info| info.index).collect();
    let leaders: BTreeSet<u32> = offsets.partitions.iter().map(|info| info.leader).collect();
    let mut floors = BTreeMap::new();
    for leader in leaders {
        let address = image.address(SpuId(leader))?.to_owned();
        if !channels.contains_key(&address) {
            let channel = host.network.channel(&address, &ChannelOptions::default()).ok()?;
            channels.insert(address.clone(), GroupClient::new(channel));
        }
        let client = channels.get_mut(&address)?;
        let request = v1::GroupFloorsRequest {
            cluster_id: node.cluster_id().to_bytes(),
            active_within_ms: u64::try_from(ACTIVE_WITHIN.as_millis()).unwrap_or(u64::MAX),
            topic_ids: topics.iter().map(|id| id.to_bytes()).collect(),
        };
        let answer = host.clock.timeout(ASK_MAX, client.group_floors(request)).await.ok()?.ok()?.into_inner();
        for index in &answer.partitions {
            missing.remove(index);
        }
        for floor in answer.floors {
            let topic_id = TopicId::from_slice(&floor.topic_id).ok()?;
            let offset = Offset::new(floor.offset).ok()?;
            let lowest = floors.entry(PartitionId { topic_id, index: floor.partition }).or_insert(offset);
            *lowest = offset.min(*lowest);
        }
    }
    missing.is_empty().then_some(floors)
}

//! The lowest committed offsets of active groups. This node asks the coordinators for them, so that reclaim
//! and size limits can spare unread records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_proto::v1::group_client::GroupClient;
use plimsoll_storage::offsets::Change;
use tonic::transport::Channel;

use super::aborted::AbortedSearch;
use super::named::holds_records;
use crate::calls::Peers;
use crate::runtime::LedOffsets;
use crate::runtime::{GroupFloors, NodeHandle};

/// An old floor is too low, which is safe. A coordinator [announces](announce) each floor that falls.
const INTERVAL: Duration = Duration::from_secs(10);
/// A topic whose policy has just changed waits this long for its floors.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const ANNOUNCE_MAX: Duration = Duration::from_secs(1);
const DRY_RUN_ASK_MAX: Duration = Duration::from_secs(1);
const ASK_MAX: Duration = Duration::from_secs(3);
/// A group without a commit and without members for this long holds nothing back.
const ACTIVE_WITHIN: Duration = Duration::from_secs(24 * 60 * 60);

/// The reason why the floors of some groups are missing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Incomplete {
    /// Their coordinator is gone or refuses. It takes no commits either, so the old floors hold.
    NoCoordinator,
    /// Their coordinator is silent, and its announcements may be lost. That ends when the controllers replace it.
    CutOff,
}

/// The topics of one question.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Asked {
    /// Only active groups count in these.
    trimmed: Vec<TopicId>,
    /// Silent groups count in these, too. Each has the groups that it names.
    kept: BTreeMap<TopicId, String>,
}

/// Keeps the floors of this node up to date while it has topics that disk pressure may trim, or that keep unread records.
pub(super) async fn keep(host: Host, node: NodeHandle) {
    let mut stopping = node.stopping();
    let mut channels: BTreeMap<String, GroupClient<Channel>> = BTreeMap::new();
    let (mut answered, mut due) = (Asked::default(), host.clock.now());
    let mut search = AbortedSearch::default();
    let mut aborted = Vec::new();
    loop {
        tokio::select! {
            () = host.clock.sleep(LOOK_EVERY) => {}
            _ = stopping.wait_for(|stopping| *stopping) => return,
        }
        let topics = Asked { trimmed: node.offsets().trimmed_topics(), kept: node.offsets().kept_topics() };
        let is_near_limit = node.offsets().take_wish_for_floors();
        let is_due = is_near_limit || host.clock.now() >= due;
        let has_groups = node.metadata().topic_by_name(OFFSETS_TOPIC).is_some();
        if topics == Asked::default() || !has_groups || (topics == answered && !is_due) {
            continue;
        }
        node.offsets().expect_group_floors();
        match ask_all(&host, &node, &topics, std::mem::take(&mut aborted), &mut channels).await {
            Ok(floors) => {
                node.offsets().set_group_floors(floors.clone());
                if is_near_limit {
                    aborted = Box::pin(search.run(&node, &floors)).await;
                }
                (answered, due) = (topics, host.clock.now() + INTERVAL);
            }
            Err(why) => node.offsets().doubt_group_floors(why == Incomplete::CutOff),
        }
    }
}

/// Commits changes of a group. If it begins to need records that a full disk or a limit would spare for it, their replicas know that before the
/// client does.
pub(super) async fn store(
    node: &NodeHandle,
    led: LedOffsets,
    changes: Vec<Change>,
    timeout: Duration,
) -> Result<(), ErrorDetail> {
    let (image, mut lower) = (node.metadata(), Vec::new());
    for change in &changes {
        if let Change::Offset { partition, value: Some(value), .. } = change {
            lower.push((*partition, value.offset));
        } else if let Change::Pending { offsets, .. } = change {
            lower.extend(offsets.iter().map(|(partition, value)| (*partition, value.offset)));
        }
    }
    let group = changes.first().map_or("", Change::group).to_owned();
    lower.retain(|(partition, _)| is_spared(&image, &group, partition));
    if !lower.is_empty() {
        let kept = node
            .offsets()
            .read_offsets(led, Some(group.clone()), timeout)
            .await?
            .remove(&group)
            .unwrap_or_default();
        let is_old = |ms: u64| Duration::from_millis(node.noted_ms().saturating_sub(ms)) >= ACTIVE_WITHIN;
        lower.retain(|(partition, offset)| {
            kept.offsets.get(partition).is_none_or(|it| *offset < it.offset || is_old(it.committed_ms))
        });
    }
    let stored = node.offsets().store_offsets(led, changes, timeout).await;
    if !lower.is_empty() {
        Box::pin(announce(node, &group, &lower)).await;
    }
    stored
}

/// True if a full disk or a limit spares the records that the group needs.
fn is_spared(image: &MetadataImage, group: &str, partition: &PartitionId) -> bool {
    let config = image.topics.get(&partition.topic_id).and_then(|topic| topic.config);
    holds_records(image, group, partition)
        || config.is_some_and(|config| !config.keeps_unread && config.on_pressure() == v1::OnPressure::Trim)
}

/// Tells the replicas of floors that are stored. A node that does not answer learns them when it next asks, or
/// finds itself cut off then.
pub(super) async fn announce(node: &NodeHandle, group: &str, floors: &[(PartitionId, Offset)]) {
    let (image, mut by_node) = (node.metadata(), BTreeMap::<SpuId, Vec<v1::GroupFloor>>::new());
    for (partition, offset) in floors.iter().filter(|(partition, _)| is_spared(&image, group, partition)) {
        let floor = v1::GroupFloor {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            offset: offset.get(),
            group: None,
        };
        for replica in image.partition(partition).iter().flat_map(|info| &info.replicas) {
            by_node.entry(SpuId(replica.spu_id)).or_default().push(floor.clone());
        }
    }
    let peers = Peers::new(node.host().clone(), node.clone());
    let calls = by_node.into_iter().map(|(spu, floors)| {
        let request = v1::LowerFloorsRequest { cluster_id: node.cluster_id().to_bytes(), floors };
        peers.call(spu, |channel| async move { GroupClient::new(channel).lower_floors(request).await })
    });
    drop(node.clock().timeout(ANNOUNCE_MAX, futures::future::join_all(calls)).await);
}

/// The present floors of a topic. `None` unless every coordinator answers soon. With `keeps_unread`, silent groups count, too,
/// and either no partition has a floor or all have: 0 where no group has committed.
pub(crate) async fn floors_of(
    node: &NodeHandle,
    topic: TopicId,
    keeps_unread: bool,
) -> Option<BTreeMap<PartitionId, Offset>> {
    let image = node.metadata();
    if image.topic_by_name(OFFSETS_TOPIC).is_none() {
        return Some(BTreeMap::new());
    }
    let info = image.topics.get(&topic)?;
    let mut asked = Asked::default();
    if keeps_unread {
        asked.kept.insert(topic, info.named_groups().to_owned());
    } else {
        asked.trimmed.push(topic);
    }
    let mut channels = BTreeMap::new();
    let answers = Box::pin(ask_all(node.host(), node, &asked, Vec::new(), &mut channels));
    let mut floors = node.clock().timeout(DRY_RUN_ASK_MAX, answers).await.ok()?.ok()?.floors;
    if keeps_unread && !floors.is_empty() {
        for info in &info.partitions {
            floors.entry(PartitionId { topic_id: topic, index: info.index }).or_insert(Offset::ZERO);
        }
    }
    Some(floors)
}

async fn ask_all(
    host: &Host,
    node: &NodeHandle,
    topics: &Asked,
    aborted: Vec<v1::AbortedRange>,
    channels: &mut BTreeMap<String, GroupClient<Channel>>,
) -> Result<GroupFloors, Incomplete> {
    let image = node.metadata();
    let offsets = image.topic_by_name(OFFSETS_TOPIC).ok_or(Incomplete::NoCoordinator)?;
    let mut missing: BTreeSet<u32> = offsets.partitions.iter().map(|info| info.index).collect();
    let leaders: BTreeSet<u32> = offsets.partitions.iter().map(|info| info.leader).collect();
    let mut floors = GroupFloors {
        topics: topics.trimmed.iter().chain(topics.kept.keys()).copied().collect(),
        kept: topics.kept.clone(),
        ..GroupFloors::default()
    };
    for leader in leaders {
        let Some(address) = image.address(SpuId(leader)).map(str::to_owned) else { continue };
        if !channels.contains_key(&address) {
            let channel =
                host.network.channel(&address, &ChannelOptions::default()).or(Err(Incomplete::CutOff))?;
            channels.insert(address.clone(), GroupClient::new(channel));
        }
        let client = channels.get_mut(&address).expect("it was just added");
        let request = v1::GroupFloorsRequest {
            cluster_id: node.cluster_id().to_bytes(),
            active_within_ms: millis(ACTIVE_WITHIN),
            topic_ids: topics.trimmed.iter().map(|id| id.to_bytes()).collect(),
            kept_topic_ids: topics.kept.keys().map(|id| id.to_bytes()).collect(),
            named_groups: topics.kept.values().cloned().collect(),
            aborted: aborted.clone(),
        };
        let answer = match host.clock.timeout(ASK_MAX, client.group_floors(request)).await {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) if ErrorDetail::from_status(&status).is_some() => continue,
            Ok(Err(_)) | Err(_) => return Err(Incomplete::CutOff),
        };
        for index in &answer.partitions {
            missing.remove(index);
        }
        add_answer(&mut floors, &answer, &image).ok_or(Incomplete::CutOff)?;
    }
    missing.is_empty().then_some(floors).ok_or(Incomplete::NoCoordinator)
}

/// Adds the floors of one coordinator. `None` if its answer is malformed.
fn add_answer(all: &mut GroupFloors, answer: &v1::GroupFloorsResponse, image: &MetadataImage) -> Option<()> {
    let names: Vec<Arc<str>> = answer.groups.iter().map(|name| name.as_str().into()).collect();
    let mut told = BTreeMap::new();
    for floor in &answer.floors {
        let partition =
            PartitionId { topic_id: TopicId::from_slice(&floor.topic_id).ok()?, index: floor.partition };
        let group = floor.group.and_then(|place| names.get(usize::try_from(place).ok()?));
        told.insert(partition, (Offset::new(floor.offset).ok()?, group));
    }
    // The coordinator may not know new partitions yet. Named groups have read nothing there.
    let read_topics: BTreeSet<TopicId> = told.keys().map(|partition| partition.topic_id).collect();
    for topic_id in
        read_topics.into_iter().filter(|id| all.kept.get(id).is_some_and(|named| !named.is_empty()))
    {
        for info in image.topics.get(&topic_id).into_iter().flat_map(|topic| &topic.partitions) {
            told.entry(PartitionId { topic_id, index: info.index }).or_insert((Offset::ZERO, None));
        }
    }
    for (partition, (offset, group)) in told {
        if all.floors.get(&partition).is_none_or(|lowest| offset < *lowest) {
            all.floors.insert(partition, offset);
            all.holders.remove(&partition);
            all.holders.extend(group.map(|group| (partition, group.clone())));
        }
    }
    Some(())
}

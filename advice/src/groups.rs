//! A consumer group: its members, and how far it has read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_client::{
    AdminError, Client, GroupError, ListOffsetsResponse, MetadataImage, PartitionId, Refusal, SpuId, TopicId,
};
use plimsoll_host::Host;
use plimsoll_proto::access::Resource;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::queue::{OffsetMetadata as _, QueueState};
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use crate::jobs::{self, Jobs};
use crate::lags::Unread;
use crate::sizes::{self, Sizes};
use crate::words::counted;
use crate::{ChangeSummary, PlanError, stops};

/// Number of partitions that are asked at the same time.
pub(crate) const AT_ONCE: usize = 32;
/// Timeout for one partition. A live leader answers in milliseconds; do not wait for a dead one.
const ANSWER_MAX: Duration = Duration::from_secs(2);

#[derive(Serialize)]
pub struct Described {
    pub group: String,
    pub coordinator: u32,
    /// True for a share group. Its lag is its backlog.
    pub is_queue: bool,
    /// Records whose dead letters are not written yet.
    pub letters_waiting: usize,
    /// Absent for a group of consumers, and in lists of groups.
    pub jobs: Option<Jobs>,
    /// True if it has rebalanced at least four times in the last two minutes.
    pub keeps_rebalancing: bool,
    pub members: Vec<Member>,
    pub offsets: Vec<Read>,
    pub lag: u64,
    /// Number of partitions whose leader did not answer. `lag` leaves them out.
    pub partitions_unknown: usize,
    /// Records between the committed offsets and the oldest records that still exist.
    pub deleted_unread: u64,
}

impl Described {
    pub fn unread(&self) -> Unread {
        Unread::new(self.lag, self.partitions_unknown > 0)
    }
}

#[derive(Serialize)]
pub struct Member {
    pub member: String,
    pub name: String,
    pub topics: Vec<String>,
    pub partitions: Vec<String>,
    pub rebalancing: bool,
    pub heartbeat_age_ms: u64,
}

#[derive(Serialize)]
pub struct Read {
    pub topic: String,
    pub partition: u32,
    pub member: Option<String>,
    pub committed: Option<u64>,
    pub committed_ms: Option<u64>,
    /// These are absent if the leader did not answer.
    pub end: Option<u64>,
    pub lag: Option<u64>,
    pub deleted_unread: Option<u64>,
}

pub(crate) fn name_of(client: &Client, topic_id: TopicId) -> String {
    let image = client.metadata();
    image.topics.get(&topic_id).map_or_else(|| topic_id.to_string(), |topic| topic.name.clone())
}

/// `None` if the partition is down, or its leader does not answer soon.
pub(crate) async fn ends(
    client: &Client,
    host: &Host,
    partition: PartitionId,
) -> Option<ListOffsetsResponse> {
    let image = client.metadata();
    image.partition(&partition).filter(|info| !image.is_down(info))?;
    host.clock.timeout(ANSWER_MAX, client.partition_ends(partition, None)).await.ok()?.ok()
}

/// A warning, if lists of groups and transactions leave some out.
pub fn unserved(image: &MetadataImage) -> Option<String> {
    let all = &image.topic_by_name(OFFSETS_TOPIC)?.partitions;
    let down = all.iter().filter(|partition| image.is_down(partition)).count();
    (down > 0).then(|| format!("{down} of {} partitions of {OFFSETS_TOPIC} are down, so their groups and transactions are not listed", all.len()))
}

/// Deletes a group without members, and its offsets. With `topic`, deletes only the offsets there, unless a member reads it.
pub async fn delete(
    client: &Client,
    host: &Host,
    name: &str,
    topic: Option<&str>,
    dry_run: bool,
) -> Result<ChangeSummary, PlanError> {
    let group = client.group(name);
    let described = group.describe().await?;
    let unknown = |topic| PlanError::NotFound(format!("topic '{topic}' does not exist"));
    let only = topic.map(|topic| client.topic_id(topic).ok_or_else(|| unknown(topic))).transpose()?;
    let is_meant = |id: &TopicId| only.is_none_or(|only| only == *id);
    for (_, info) in client.metadata().topics.iter().filter(|(id, _)| is_meant(id)) {
        info.allow_forgetting(name).map_err(|detail| AdminError::Refused(Refusal::new(*detail)))?;
    }
    let reads = |topics: &[String]| topic.is_none_or(|topic| topics.iter().any(|read| read == topic));
    let members = described.members.iter().filter(|member| reads(&member.topics)).count();
    if dry_run && members > 0 {
        return Err(PlanError::Refused(format!(
            "group {name} has {}; stop them first",
            counted(members, "member")
        )));
    }
    let before = group.committed().await?;
    let mut after = before.clone();
    after.retain(|partition, _| !is_meant(&partition.topic_id));
    let partitions = counted(before.len() - after.len(), "partition");
    let mut what = match topic {
        Some(topic) => format!("the offsets of group {name} in {partitions} of topic {topic}"),
        None => {
            // The list also counts the offsets in topics that the caller may not see.
            let listed = client.list_served_groups().await?.into_iter().find(|info| info.group == name);
            let all = before.len().max(listed.map_or(0, |info| saturate::<usize>(info.offsets)));
            format!("group {name} with offsets of {}", counted(all, "partition"))
        }
    };
    what += crate::mirrors::return_of_group(client, &described);
    what += &Box::pin(stops::after_offsets(client, host, name, &before, after)).await;
    match only {
        _ if dry_run => {
            crate::allowed(client, Operation::Delete, Resource::Group(name)).await?;
            if let Some(topic) = topic {
                crate::allowed(client, Operation::Consume, Resource::Topic(topic)).await?;
            }
        }
        Some(topic_id) => group.delete_offsets(topic_id).await?,
        None => group.delete().await?,
    }
    Ok(ChangeSummary {
        would: format!("delete {what}"),
        done: format!("deleted {what}"),
        deletes: None,
        undo: Vec::new(),
    })
}

/// The groups that read a topic, or have offsets in it. Leaves out those that do not answer.
pub async fn of_topic(client: &Client, host: &Host, topic: TopicId) -> Result<Vec<Described>, GroupError> {
    let names: Vec<String> = client.list_served_groups().await?.into_iter().map(|info| info.group).collect();
    let known = &sizes::ask(client, host, Some(topic)).await;
    let ask = |name: String| async move { describe_in(client, host, &name, Some(topic), known).await.ok() };
    let groups: Vec<_> = stream::iter(names).map(ask).buffered(AT_ONCE).collect().await;
    Ok(groups.into_iter().flatten().filter(|group| !group.offsets.is_empty()).collect())
}

pub async fn describe(client: &Client, host: &Host, group: &str) -> Result<Described, GroupError> {
    describe_in(client, host, group, None, &Sizes::default()).await
}

/// As [`describe`]. For a share group, it also asks every node for its counts.
pub async fn describe_with_jobs(client: &Client, host: &Host, group: &str) -> Result<Described, GroupError> {
    let mut described = describe(client, host, group).await?;
    if described.is_queue {
        let jobs = jobs::of_group(client, host, group).await;
        let blocked = saturate::<usize>(jobs.letters_blocked);
        described.letters_waiting = described.letters_waiting.max(blocked);
        described.jobs = Some(jobs);
    }
    Ok(described)
}

/// Describes a group in one topic or all. Asks only for the ends of those partitions that `known` lacks.
pub async fn describe_in(
    client: &Client,
    host: &Host,
    group: &str,
    only: Option<TopicId>,
    known: &Sizes,
) -> Result<Described, GroupError> {
    let described = client.group(group).describe().await?;
    let mut owners: BTreeMap<PartitionId, String> = BTreeMap::new();
    let mut members = Vec::new();
    for member in described.members {
        let mut partitions = Vec::new();
        for topic in &member.assigned {
            let Ok(topic_id) = TopicId::from_slice(&topic.topic_id) else { continue };
            for index in &topic.partitions {
                owners.insert(PartitionId { topic_id, index: *index }, member.member_id.clone());
                partitions.push(format!("{}/{index}", name_of(client, topic_id)));
            }
        }
        members.push(Member {
            member: member.member_id,
            name: member.client,
            topics: member.topics,
            partitions,
            rebalancing: member.rebalancing,
            heartbeat_age_ms: member.heartbeat_age_ms,
        });
    }
    let (mut committed, mut queues) = (BTreeMap::new(), BTreeMap::new());
    for offset in &described.offsets {
        let Ok(topic_id) = TopicId::from_slice(&offset.topic_id) else { continue };
        queues.extend(
            offset.queue_state().map(|state| (PartitionId { topic_id, index: offset.partition }, state)),
        );
        committed
            .insert(PartitionId { topic_id, index: offset.partition }, (offset.offset, offset.committed_ms));
    }
    let mut offsets = Vec::new();
    let mut all: BTreeSet<PartitionId> = owners.keys().chain(committed.keys()).copied().collect();
    // The nodes count the same partitions.
    let used: BTreeSet<TopicId> = all.iter().map(|partition| partition.topic_id).collect();
    for (&topic_id, topic) in &client.metadata().topics {
        let is_read = used.contains(&topic_id) || members.iter().any(|it| it.topics.contains(&topic.name));
        if (is_read && !described.is_queue) || topic.waits_for(group) {
            all.extend(topic.partitions.iter().map(|info| PartitionId { topic_id, index: info.index }));
        }
    }
    // A deleted topic has no end offset.
    all.retain(|it| {
        only.is_none_or(|topic| it.topic_id == topic) && client.metadata().partition(it).is_some()
    });
    let ask = |partition| async move {
        let leader = client.metadata().partition(&partition).map(|info| SpuId(info.leader));
        match leader.and_then(|leader| known.ends_at(partition, leader)) {
            None => (partition, ends(client, host, partition).await),
            found => (partition, found),
        }
    };
    for (partition, ends) in stream::iter(all).map(ask).buffer_unordered(AT_ONCE).collect::<Vec<_>>().await {
        let at = committed.get(&partition).copied();
        let next = |ends: ListOffsetsResponse| at.map_or(ends.log_start, |(offset, _)| offset);
        let last = |ends: ListOffsetsResponse| ends.records_end.unwrap_or(ends.high_watermark);
        let done = queues.get(&partition).map_or(0, QueueState::done);
        offsets.push(Read {
            topic: name_of(client, partition.topic_id),
            partition: partition.index,
            member: owners.get(&partition).cloned(),
            committed: at.map(|(offset, _)| offset),
            committed_ms: at.map(|(_, ms)| ms),
            end: ends.map(|ends| ends.high_watermark),
            lag: ends.map(|ends| last(ends).saturating_sub((next(ends) + done).max(ends.log_start))),
            deleted_unread: ends.map(|ends| ends.log_start.min(last(ends)).saturating_sub(next(ends))),
        });
    }
    offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(Described {
        group: group.to_owned(),
        coordinator: described.coordinator,
        is_queue: described.is_queue,
        // Only the leaders know the limit of deliveries.
        letters_waiting: queues.values().map(|state| state.letters_waiting(u8::MAX)).sum(),
        jobs: None,
        keeps_rebalancing: described.keeps_rebalancing,
        members,
        lag: offsets.iter().filter_map(|read| read.lag).sum(),
        partitions_unknown: offsets.iter().filter(|read| read.end.is_none()).count(),
        deleted_unread: offsets.iter().filter_map(|read| read.deleted_unread).sum(),
        offsets,
    })
}

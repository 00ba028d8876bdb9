//! A consumer group: its members, and how far it has read.

use std::collections::BTreeMap;

use plimsoll_client::{Client, GroupError, PartitionId, TopicId};
use serde::Serialize;

#[derive(Serialize)]
pub struct Described {
    pub group: String,
    pub coordinator: u32,
    pub members: Vec<Member>,
    pub offsets: Vec<Read>,
    pub lag: u64,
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
    pub end: u64,
    pub lag: u64,
}

pub(crate) fn name_of(client: &Client, topic_id: TopicId) -> String {
    let image = client.metadata();
    image.topics.get(&topic_id).map_or_else(|| topic_id.to_string(), |topic| topic.name.clone())
}

pub async fn describe(client: &Client, group: &str) -> Result<Described, GroupError> {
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
    let mut committed = BTreeMap::new();
    for offset in &described.offsets {
        let Ok(topic_id) = TopicId::from_slice(&offset.topic_id) else { continue };
        committed
            .insert(PartitionId { topic_id, index: offset.partition }, (offset.offset, offset.committed_ms));
    }
    let mut offsets = Vec::new();
    let mut all: Vec<PartitionId> = owners.keys().chain(committed.keys()).copied().collect();
    all.sort_unstable();
    all.dedup();
    for partition in all {
        // A deleted topic has no end offset.
        if client.metadata().partition(&partition).is_none() {
            continue;
        }
        let ends = client.partition_ends(partition, None).await?;
        let at = committed.get(&partition).copied();
        let from = at.map_or(ends.log_start, |(offset, _)| offset.max(ends.log_start));
        offsets.push(Read {
            topic: name_of(client, partition.topic_id),
            partition: partition.index,
            member: owners.get(&partition).cloned(),
            committed: at.map(|(offset, _)| offset),
            committed_ms: at.map(|(_, ms)| ms),
            end: ends.high_watermark,
            lag: ends.records_end.unwrap_or(ends.high_watermark).saturating_sub(from),
        });
    }
    offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    let lag = offsets.iter().map(|read| read.lag).sum();
    Ok(Described { group: group.to_owned(), coordinator: described.coordinator, members, offsets, lag })
}

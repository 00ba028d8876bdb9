//! Tells before a change whether a topic that keeps unread records will refuse its producers afterwards.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use plimsoll_client::{Client, ListOffsetsResponse, Offset, PartitionId, TopicId, TopicInfo};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::settings::kafka::items;

use crate::groups::{AT_ONCE, ends};
use crate::loss::Readers;
use crate::reclaim::Committed;

/// Sizes are estimates, so the warning begins one part in this many below a limit.
const MARGIN_PARTS: u64 = 16;

/// A line for each topic that stops when the offsets of a group become `after`, in those where they change.
pub(crate) async fn after_offsets(
    client: &Client,
    host: &Host,
    group: &str,
    before: &BTreeMap<PartitionId, Offset>,
    after: BTreeMap<PartitionId, Offset>,
) -> String {
    let image = client.metadata();
    let mut lines = String::new();
    for (id, topic) in &image.topics {
        if before
            .keys()
            .chain(after.keys())
            .any(|key| key.topic_id == *id && before.get(key) != after.get(key))
        {
            lines += &warning(client, host, topic, Some((group, &after))).await;
        }
    }
    lines
}

/// A line if the topic stops with these settings, and with the `changed` offsets of one group. Otherwise empty.
pub(crate) async fn warning(
    client: &Client,
    host: &Host,
    topic: &TopicInfo,
    changed: Option<(&str, &BTreeMap<PartitionId, Offset>)>,
) -> String {
    let config = topic.config.unwrap_or_default();
    let has_limit = config.keeps_unread && config.retention_bytes.max(config.retention_topic_bytes) > 0;
    let Some(topic_id) = TopicId::from_slice(&topic.topic_id).ok().filter(|_| has_limit) else {
        return String::new();
    };
    let name = &topic.name;
    let unknown = format!("\n  topic {name} may then refuse its producers: some nodes do not answer");
    let Some(Readers { mut groups, hidden }) = Readers::ask(client, host, topic_id).await else {
        return unknown;
    };
    groups.insert(String::new(), hidden);
    groups.extend(changed.map(|(group, offsets)| (group.to_owned(), offsets.clone())));
    let groups = &groups;
    let unread = |index| async move {
        let partition = PartitionId { topic_id, index };
        let (offset, group) = furthest_behind(topic, groups, &partition).unzip();
        Some((bytes_from(&ends(client, host, partition).await?, offset.unwrap_or(0)), group))
    };
    let indexes = 0..saturate::<u32>(topic.partitions.len());
    let unread: Vec<_> = stream::iter(indexes).map(unread).buffered(AT_ONCE).collect().await;
    let Some(unread) = unread.into_iter().collect::<Option<Vec<_>>>() else { return unknown };
    let (most, group) = unread.iter().copied().max().unwrap_or_default();
    let all = unread.iter().map(|(bytes, _)| bytes).sum();
    let is_full = |(bytes, limit): &(u64, u64)| *limit > 0 && *bytes >= limit - limit / MARGIN_PARTS;
    let full =
        [(most, config.retention_bytes), (all, config.retention_topic_bytes)].into_iter().find(is_full);
    match (full, group) {
        (Some((_, limit)), Some("")) => format!(
            "\n  topic {name} may then refuse its producers: groups that you may not see have not read the records that fill its limit of {}",
            ByteSize(limit)
        ),
        (Some((_, limit)), Some(group)) => format!(
            "\n  topic {name} then refuses its producers: the records that group {group} has not read fill its limit of {}",
            ByteSize(limit)
        ),
        (Some((_, limit)), None) => format!(
            "\n  topic {name} then refuses its producers: it is at its limit of {}, and no group has committed an offset there",
            ByteSize(limit)
        ),
        (None, None) => format!(
            "\n  topic {name} will refuse its producers at its size limit, unless a group commits offsets there"
        ),
        (None, Some(_)) => String::new(),
    }
}

/// The lowest offset that holds records in a partition, with its group.
fn furthest_behind<'a>(
    topic: &'a TopicInfo,
    groups: &'a Committed,
    partition: &PartitionId,
) -> Option<(u64, &'a str)> {
    let offset = |group: &str| Some(groups.get(group)?.get(partition)?.get());
    let named = items(topic.named_groups()).map(|group| (offset(group).unwrap_or(0), group)).min();
    named.or_else(|| groups.keys().filter_map(|group| Some((offset(group)?, group.as_str()))).min())
}

/// Records count as equally large.
fn bytes_from(ends: &ListOffsetsResponse, offset: u64) -> u64 {
    let records = ends.high_watermark.saturating_sub(ends.log_start);
    let unread = ends.high_watermark.saturating_sub(offset).min(records);
    saturate::<u64>(u128::from(ends.bytes) * u128::from(unread) / u128::from(records.max(1)))
}

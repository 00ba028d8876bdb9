//! Lags of consumer groups, as the storage nodes count them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_client::{Client, GroupLag, MetadataImage, OnPressure, TopicConfig, TopicId};
use plimsoll_host::Host;
use plimsoll_proto::v1::SpuState;
use serde::Serialize;

/// Timeout for each node. Groups of a node that does not answer in time are left out.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A group that has not read all records of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Lag {
    pub group: String,
    pub topic: String,
    /// Age of the oldest record that the group has not read, within 10 %.
    pub lag_ms: u64,
    pub unread_records: u64,
    /// Time until retention may delete an unread record. Absent if the topic does not limit the age of records, and does
    /// not grow towards a size limit.
    pub expires_in_ms: Option<u64>,
    /// True if the next deletion takes records that the group has not read.
    pub next_to_go: bool,
}

/// Asks every node at the same time. Returns the groups that are the furthest behind first.
pub async fn ask(client: &Client, host: &Host) -> Vec<Lag> {
    ask_with_losses(client, host).await.0
}

/// As [`ask`]. Also returns the unread records that the nodes have deleted since they started, by group.
pub async fn ask_with_losses(client: &Client, host: &Host) -> (Vec<Lag>, BTreeMap<String, u64>) {
    let image = client.metadata();
    let live = image.spus.iter().filter(|(_, info)| info.state() != SpuState::Offline);
    let volumes =
        live.flat_map(|(spu, info)| info.volumes.iter().map(|volume| (*spu, volume.volume_id.clone())));
    let asked = volumes.map(|(spu, volume_id)| async move {
        let node = client.node(spu);
        Some((spu, host.clock.timeout(ANSWER_MAX, node.group_lags_and_losses(volume_id)).await.ok()?.ok()?))
    });
    let (mut lags, mut by_node, mut losses) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    for (spu, answer) in futures::future::join_all(asked).await.into_iter().flatten() {
        lags.extend(answer.lags);
        by_node.insert(spu, answer.deleted_unread);
    }
    for (group, records) in by_node.into_values().flatten() {
        *losses.entry(group).or_default() += records;
    }
    (summed(lags.into_iter(), &image), losses)
}

fn ever_deletes(config: TopicConfig) -> bool {
    let has_limit = [config.retention_ms, config.retention_bytes, config.retention_topic_bytes] != [0; 3];
    has_limit || matches!(config.on_pressure(), OnPressure::Trim | OnPressure::TrimPastGroups)
}

/// Adds up the answers of all volumes.
fn summed(lags: impl Iterator<Item = GroupLag>, image: &MetadataImage) -> Vec<Lag> {
    let mut sums: BTreeMap<(String, TopicId), Lag> = BTreeMap::new();
    for lag in lags {
        let Ok(topic_id) = TopicId::from_slice(&lag.topic_id) else { continue };
        // A deleted topic can't be read any more.
        let Some(topic) = image.topics.get(&topic_id) else { continue };
        let retention_ms = topic.config.as_ref().map_or(0, |config| config.retention_ms);
        let sum = sums.entry((lag.group.clone(), topic_id)).or_default();
        (sum.group, sum.topic) = (lag.group, topic.name.clone());
        sum.lag_ms = sum.lag_ms.max(lag.lag_ms);
        sum.unread_records = sum.unread_records.saturating_add(lag.unread_records);
        sum.next_to_go |= lag.next_to_go && topic.config.is_some_and(ever_deletes);
        // Nodes of older versions tell no time.
        let by_age = (retention_ms > 0).then(|| retention_ms.saturating_sub(sum.lag_ms));
        sum.expires_in_ms = [sum.expires_in_ms, lag.expires_in_ms, by_age].into_iter().flatten().min();
    }
    let mut lags: Vec<Lag> = sums.into_values().collect();
    lags.sort_by_key(|lag| Reverse((lag.lag_ms, lag.unread_records)));
    lags
}

#[cfg(test)]
mod tests {
    use plimsoll_client::TopicInfo;

    use super::*;

    #[test]
    fn the_volumes_of_a_node_are_one_lag_with_the_time_that_is_left() {
        let topic_id = TopicId([7; 16]);
        let config = TopicConfig { retention_ms: 10_000, ..TopicConfig::default() };
        let topic = TopicInfo { name: "orders".to_owned(), config: Some(config), ..TopicInfo::default() };
        let mut image = MetadataImage::empty();
        image.topics.insert(topic_id, topic);
        let lag = |group: &str, topic_id: TopicId, lag_ms, next_to_go| GroupLag {
            group: group.to_owned(),
            topic_id: topic_id.to_bytes(),
            lag_ms,
            unread_records: 5,
            next_to_go,
            expires_in_ms: None,
        };
        let lags = [
            lag("near", topic_id, 100, false),
            lag("far", topic_id, 3_000, false),
            lag("far", topic_id, 12_000, true),
            lag("far", TopicId([8; 16]), 50_000, true),
        ];
        let summed = summed(lags.into_iter(), &image);
        let far = Lag {
            group: "far".to_owned(),
            topic: "orders".to_owned(),
            lag_ms: 12_000,
            unread_records: 10,
            expires_in_ms: Some(0),
            next_to_go: true,
        };
        assert_eq!(summed[0], far);
        assert_eq!((summed.len(), summed[1].expires_in_ms, summed[1].next_to_go), (2, Some(9_900), false));

        image
            .topics
            .insert(topic_id, TopicInfo { config: Some(TopicConfig::default()), ..TopicInfo::default() });
        assert!(
            !super::summed([lag("far", topic_id, 1, true)].into_iter(), &image)[0].next_to_go,
            "it never deletes"
        );
    }

    #[test]
    fn the_earliest_deletion_by_size_or_age_counts() {
        let topic_id = TopicId([7; 16]);
        for (retention_ms, expected) in [(0, 400), (10_000, 400), (300, 300)] {
            let config = TopicConfig { retention_ms, ..TopicConfig::default() };
            let mut image = MetadataImage::empty();
            image.topics.insert(topic_id, TopicInfo { config: Some(config), ..TopicInfo::default() });
            let lag = |expires_in_ms| GroupLag {
                topic_id: topic_id.to_bytes(),
                expires_in_ms,
                ..GroupLag::default()
            };
            let lags = [Some(900), Some(400), None].map(lag);
            assert_eq!(summed(lags.into_iter(), &image)[0].expires_in_ms, Some(expected));
        }
    }
}

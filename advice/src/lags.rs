//! Lags of consumer groups, as the storage nodes count them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use plimsoll_client::{
    Client, GroupLag, MetadataImage, OnPressure, PartitionInfo, SpuId, TopicConfig, TopicId,
};
use plimsoll_host::Host;
use plimsoll_proto::group::{OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::SpuState;
use serde::Serialize;

/// Timeout for each node.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A number of unread records, of which some nodes may not have told their part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unread {
    Exactly(u64),
    AtLeast(u64),
    Unknown,
}

impl Unread {
    pub(crate) fn new(records: u64, is_partial: bool) -> Self {
        match (is_partial, records) {
            (false, _) => Self::Exactly(records),
            (true, 0) => Self::Unknown,
            (true, _) => Self::AtLeast(records),
        }
    }

    /// The text for people. `count` writes the number.
    pub fn worded(self, count: impl Fn(u64) -> String) -> String {
        match self {
            Self::Exactly(records) => count(records),
            Self::AtLeast(records) => format!("at least {}", count(records)),
            Self::Unknown => "unknown".to_owned(),
        }
    }
}

impl fmt::Display for Unread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.worded(|records| records.to_string()))
    }
}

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
    /// True if a node that may count a part of the lag has not answered.
    pub is_partial: bool,
}

impl Lag {
    pub fn unread(&self) -> Unread {
        Unread::new(self.unread_records, self.is_partial)
    }

    fn add(&mut self, other: &Self) {
        self.lag_ms = self.lag_ms.max(other.lag_ms);
        self.unread_records = self.unread_records.saturating_add(other.unread_records);
        self.expires_in_ms = self.expires_in_ms.into_iter().chain(other.expires_in_ms).min();
        self.next_to_go |= other.next_to_go;
    }
}

/// The answers of all nodes.
#[derive(Clone, Debug, Default)]
pub struct Lags {
    /// Each group with each topic in which it is behind, the furthest behind first.
    pub each: Vec<Lag>,
    /// Unread records that the nodes have deleted since they started, by group.
    pub deleted_unread: BTreeMap<String, u64>,
    /// True if the leader of some partition has not answered. Any group may be behind there.
    lacks_a_leader: bool,
    /// For each partition of the offsets topic, true if its coordinator has not answered.
    silent_coordinators: Vec<bool>,
}

impl Lags {
    /// The lag of a group in all topics: the sum of the records, and the worst of the times. Its `topic` is empty.
    pub fn of_group(&self, group: &str) -> Lag {
        let store = coordinator_partition(group, saturate::<u32>(self.silent_coordinators.len()));
        let lacks_coordinator = self.silent_coordinators.get(saturate::<usize>(store)) == Some(&true);
        let is_partial = self.lacks_a_leader || lacks_coordinator;
        let mut sum = Lag { group: group.to_owned(), is_partial, ..Lag::default() };
        self.each.iter().filter(|lag| lag.group == group).for_each(|lag| sum.add(lag));
        sum
    }

    /// Adds up the answers of all volumes. `silent` has the nodes that have not answered for each of theirs.
    fn of(lags: impl IntoIterator<Item = GroupLag>, image: &MetadataImage, silent: &BTreeSet<SpuId>) -> Self {
        let is_silent = |info: &PartitionInfo| image.is_down(info) || silent.contains(&SpuId(info.leader));
        let mut sums: BTreeMap<(String, TopicId), Lag> = BTreeMap::new();
        for lag in lags {
            let Ok(topic_id) = TopicId::from_slice(&lag.topic_id) else { continue };
            // A deleted topic can't be read any more.
            let Some(topic) = image.topics.get(&topic_id) else { continue };
            let new = || Lag {
                group: lag.group.clone(),
                topic: topic.name.clone(),
                is_partial: topic.partitions.iter().any(is_silent),
                ..Lag::default()
            };
            sums.entry((lag.group.clone(), topic_id)).or_insert_with(new).add(&Lag {
                lag_ms: lag.lag_ms,
                unread_records: lag.unread_records,
                expires_in_ms: lag.expires_in_ms,
                next_to_go: lag.next_to_go && topic.config.is_some_and(ever_deletes),
                ..Lag::default()
            });
        }
        let mut each: Vec<Lag> = sums.into_values().collect();
        each.sort_by_key(|lag| Reverse((lag.lag_ms, lag.unread_records)));
        let read = image.topics.values().filter(|topic| topic.name != OFFSETS_TOPIC);
        let stores = image.topic_by_name(OFFSETS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
        Self {
            each,
            deleted_unread: BTreeMap::new(),
            lacks_a_leader: read.flat_map(|topic| &topic.partitions).any(is_silent),
            silent_coordinators: stores.map(is_silent).collect(),
        }
    }
}

/// Asks every node at the same time.
pub async fn ask(client: &Client, host: &Host) -> Lags {
    let image = client.metadata();
    let live = image.spus.iter().filter(|(_, info)| info.state() != SpuState::Offline);
    let volumes =
        live.flat_map(|(spu, info)| info.volumes.iter().map(|volume| (*spu, volume.volume_id.clone())));
    let asked = volumes.map(|(spu, volume_id)| async move {
        let node = client.node(spu);
        (spu, host.clock.timeout(ANSWER_MAX, node.group_lags_and_losses(volume_id)).await)
    });
    let (mut found, mut losses, mut silent) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
    for (spu, answer) in futures::future::join_all(asked).await {
        if let Ok(Ok(answer)) = answer {
            found.extend(answer.lags);
            losses.insert(spu, answer.deleted_unread);
        } else {
            silent.insert(spu);
        }
    }
    let mut lags = Lags::of(found, &image, &silent);
    for (group, records) in losses.into_values().flatten() {
        *lags.deleted_unread.entry(group).or_default() += records;
    }
    lags
}

fn ever_deletes(config: TopicConfig) -> bool {
    let has_limit = [config.retention_ms, config.retention_bytes, config.retention_topic_bytes] != [0; 3];
    has_limit || matches!(config.on_pressure(), OnPressure::Trim | OnPressure::TrimPastGroups)
}

#[cfg(test)]
mod tests {
    use plimsoll_client::TopicInfo;
    use plimsoll_proto::v1::SpuInfo;

    use super::*;

    const ORDERS: TopicId = TopicId([7; 16]);
    const CLICKS: TopicId = TopicId([8; 16]);

    /// Node 1 leads `orders`, node 2 `clicks`, which never deletes, and node 3 coordinates all groups.
    fn summed(silent: &[u32]) -> Lags {
        let mut image = MetadataImage::empty();
        for (leader, id, name, retention_ms) in
            [(1, ORDERS, "orders", 10_000), (2, CLICKS, "clicks", 0), (3, TopicId([9; 16]), OFFSETS_TOPIC, 0)]
        {
            let config = Some(TopicConfig { retention_ms, ..TopicConfig::default() });
            let partitions = vec![PartitionInfo { leader, ..PartitionInfo::default() }];
            image
                .topics
                .insert(id, TopicInfo { name: name.to_owned(), config, partitions, ..TopicInfo::default() });
            image
                .spus
                .insert(SpuId(leader), SpuInfo { state: SpuState::Online.into(), ..SpuInfo::default() });
        }
        let lag = |group: &str, topic_id: TopicId, lag_ms, expires_in_ms| GroupLag {
            group: group.to_owned(),
            topic_id: topic_id.to_bytes(),
            lag_ms,
            unread_records: 5,
            next_to_go: true,
            expires_in_ms,
        };
        let lags = [
            lag("near", CLICKS, 100, None),
            lag("far", ORDERS, 3_000, Some(900)),
            lag("far", ORDERS, 9_000, Some(400)),
            lag("far", CLICKS, 200, None),
            lag("far", TopicId([0; 16]), 50_000, Some(0)),
        ];
        Lags::of(lags, &image, &silent.iter().copied().map(SpuId).collect())
    }

    #[test]
    fn the_volumes_give_one_lag_for_each_topic_and_one_for_the_group() {
        let lags = summed(&[]);
        let far = Lag {
            group: "far".to_owned(),
            topic: "orders".to_owned(),
            lag_ms: 9_000,
            unread_records: 10,
            expires_in_ms: Some(400),
            next_to_go: true,
            is_partial: false,
        };
        assert_eq!((lags.each.len(), &lags.each[0]), (3, &far));
        assert_eq!(lags.of_group("far"), Lag { topic: String::new(), unread_records: 15, ..far });
        assert!(!lags.of_group("near").next_to_go, "its topic never deletes");
    }

    #[test]
    fn a_silent_node_makes_a_lag_a_lower_bound() {
        for (silent, expected) in [
            (&[][..], ["10", "15", "0"]),
            (&[1], ["at least 10", "at least 15", "unknown"]),
            (&[2], ["10", "at least 15", "unknown"]),
            (&[3], ["10", "at least 15", "unknown"]),
        ] {
            let lags = summed(silent);
            let shown = [&lags.each[0], &lags.of_group("far"), &lags.of_group("idle")];
            assert_eq!(shown.map(|lag| lag.unread().to_string()), expected, "{silent:?}");
        }
    }
}

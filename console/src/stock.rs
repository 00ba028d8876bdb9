//! All topics that a user may see, with their sizes.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_advice::limits::bytes_max;
use plimsoll_advice::sizes::{self, Sizes};
use plimsoll_client::{Client, MetadataImage, PartitionId, SpuId, TopicConfig, TopicId, TopicInfo};
use plimsoll_host::Host;

pub(crate) struct Stock {
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) sizes: Sizes,
    /// Ordered by name.
    pub(crate) topics: Vec<Stocked>,
    /// Names the nodes whose replicas are not counted.
    pub(crate) missing: String,
}

#[derive(Default)]
pub(crate) struct Stocked {
    pub(crate) name: String,
    pub(crate) config: TopicConfig,
    pub(crate) partitions: u64,
    /// Number of partitions that no node serves.
    pub(crate) down: u64,
    /// Number of the others that lack a copy.
    pub(crate) faulty: u64,
    /// False if no node has told a size.
    pub(crate) is_known: bool,
    /// At least the number of its records. Absent unless every partition is known.
    pub(crate) offsets: Option<u64>,
    /// Size and rate of one copy.
    pub(crate) bytes: u64,
    pub(crate) fill_bytes_per_s: u64,
    /// Size of all copies.
    pub(crate) disk_bytes: u64,
    /// Absent unless the topic has remote storage.
    pub(crate) remote_bytes: Option<u64>,
    /// Everything since this time can be read, in milliseconds since 1970.
    pub(crate) readable_since_ms: Option<u64>,
}

impl Stock {
    pub(crate) async fn ask(client: Client, host: Host) -> Self {
        let sizes = sizes::ask(&client, &host, None).await;
        let image = client.metadata();
        let stocked = image.topics.iter().map(|(id, topic)| (*id, Stocked::new(*id, topic, &sizes, &image)));
        let mut topics: BTreeMap<TopicId, Stocked> = stocked.collect();
        for (partition, copy) in sizes.copies() {
            if let Some(topic) = topics.get_mut(&partition.topic_id) {
                topic.readable_since_ms = topic.readable_since_ms.max(copy.oldest_ms());
            }
        }
        let mut topics: Vec<Stocked> = topics.into_values().collect();
        topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Self { image, missing: sizes.missing(|_| true), sizes, topics }
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&Stocked> {
        self.topics.get(self.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok()?)
    }
}

impl Stocked {
    fn new(topic_id: TopicId, info: &TopicInfo, sizes: &Sizes, image: &MetadataImage) -> Self {
        let mut topic = Self {
            name: info.name.clone(),
            config: info.shown_config().unwrap_or_default(),
            offsets: Some(0),
            ..Self::default()
        };
        for partition in &info.partitions {
            topic.partitions += 1;
            let is_down = image.is_down(partition);
            topic.down += u64::from(is_down);
            topic.faulty += u64::from(!is_down && partition.lacks_copy());
            let id = PartitionId { topic_id, index: partition.index };
            let Some(size) = sizes.of(id, Some(SpuId(partition.leader))) else {
                topic.offsets = None;
                continue;
            };
            topic.is_known = true;
            let offsets = size.high_watermark.saturating_sub(size.log_start);
            topic.offsets = topic.offsets.map(|sum| sum.saturating_add(offsets));
            topic.bytes = topic.bytes.saturating_add(size.bytes);
            topic.fill_bytes_per_s = topic.fill_bytes_per_s.saturating_add(size.fill_bytes_per_s);
            topic.disk_bytes = topic.disk_bytes.saturating_add(size.disk_bytes);
            if let Some(remote) = size.remote {
                topic.remote_bytes = Some(topic.remote_bytes.unwrap_or(0).saturating_add(remote.bytes));
            }
        }
        topic
    }

    /// The most that one copy may keep.
    pub(crate) fn limit_bytes(&self) -> Option<u64> {
        bytes_max(&self.config, self.partitions)
    }
}

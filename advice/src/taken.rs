//! Topics by the space that they use on volumes.

use std::collections::BTreeMap;

use plimsoll_client::{MetadataImage, TopicId};
use serde::Serialize;

use crate::sizes::Sizes;
use crate::volume::Volume;
use crate::words;

/// Space that one topic uses on the shown volumes.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Taken {
    pub topic: String,
    /// False if the user may not see the topic, or if it is deleted. `topic` then has its id.
    #[serde(skip)]
    pub is_listed: bool,
    /// Number of its replicas on these volumes.
    pub replicas: u32,
    pub disk_bytes: u64,
    /// True if one of these volumes refuses the topic because of its growth.
    pub refused: bool,
    /// Rate at which producers and leaders write to these volumes.
    pub fill_bytes_per_s: u64,
    /// Everything since this time can be read, in milliseconds since 1970. Absent if not known.
    pub readable_since_ms: Option<u64>,
}

/// Adds up the space of each topic, the largest first.
pub fn taken(sizes: &Sizes, volumes: &[Volume], image: &MetadataImage) -> Vec<Taken> {
    let mut topics: BTreeMap<TopicId, Taken> = BTreeMap::new();
    let mut ids = BTreeMap::new();
    for (partition, copy) in sizes.copies() {
        let volume_id = &*ids.entry(&copy.volume_id).or_insert_with(|| words::hex(&copy.volume_id));
        let is_here = |volume: &&Volume| volume.spu == copy.spu.0 && volume.volume_id == *volume_id;
        let Some(volume) = volumes.iter().find(is_here) else { continue };
        let listed = image.topics.get(&partition.topic_id);
        let topic = topics.entry(partition.topic_id).or_insert_with(|| Taken {
            topic: match listed {
                Some(topic) => topic.name.clone(),
                // Its files are still being removed.
                None if image.deleted.contains(&partition.topic_id) => {
                    format!("deleted topic {}", partition.topic_id)
                }
                None => words::unlisted(&partition.topic_id.0),
            },
            is_listed: listed.is_some(),
            ..Taken::default()
        });
        topic.refused |= volume.refused_topic_ids.contains(&words::hex(&partition.topic_id.0));
        topic.replicas = topic.replicas.saturating_add(1);
        topic.disk_bytes = topic.disk_bytes.saturating_add(copy.disk_bytes());
        topic.fill_bytes_per_s = topic.fill_bytes_per_s.saturating_add(copy.fill_bytes_per_s());
        topic.readable_since_ms = topic.readable_since_ms.max(copy.oldest_ms());
    }
    let mut topics: Vec<Taken> = topics.into_values().collect();
    topics.sort_by(|a, b| (b.disk_bytes, &a.topic).cmp(&(a.disk_bytes, &b.topic)));
    topics
}

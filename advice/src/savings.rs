//! The room that compression would save on a volume, from a sample of its largest topics.

use plimsoll_client::{Client, TopicCompression, TopicId, TopicInfo};
use plimsoll_host::config::ByteSize;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::mirror::is_mirrored;
use plimsoll_proto::v1::{HeldSpace, SampleCompressionResponse};
use serde::Serialize;

use crate::reclaim::Chosen;
use crate::remedies::by_urgency;
use crate::typed::Typed;

const TOPICS_MAX: usize = 3;
/// Compression costs processor time, so it must save at least this part of a topic.
const WORTH_PERCENT: u64 = 20;

/// A topic that would be smaller with compression. Only new records get it, so it frees no room at once.
#[derive(Clone, Debug, Serialize)]
pub struct Saving {
    pub topic: String,
    /// Size of the topic on the volume.
    pub bytes: u64,
    /// Estimate of the size that the same records would have with gzip.
    pub compressed_bytes: u64,
    pub sampled_bytes: u64,
    pub command: Typed,
}

impl Saving {
    fn of(topic: &str, sample: SampleCompressionResponse) -> Option<Self> {
        let SampleCompressionResponse { sampled_bytes, compressed_bytes, topic_bytes } = sample;
        let estimate =
            (u128::from(topic_bytes) * u128::from(compressed_bytes)).checked_div(sampled_bytes.into())?;
        let is_worth =
            compressed_bytes.saturating_mul(100) <= sampled_bytes.saturating_mul(100 - WORTH_PERCENT);
        is_worth.then_some(Self {
            topic: topic.to_owned(),
            bytes: topic_bytes,
            compressed_bytes: u64::try_from(estimate).ok()?,
            sampled_bytes,
            command: Typed::new("topic alter", &[topic]).flag("--compression", "gzip"),
        })
    }

    pub fn in_words(&self) -> String {
        format!(
            "with compression, the {} of {} would take about {}; only new records get it, and consumers must know the codec",
            ByteSize(self.bytes),
            self.topic,
            ByteSize(self.compressed_bytes)
        )
    }
}

/// Samples the topics with the most `holds`. Leaves out those that a node does not sample.
pub async fn find(client: &Client, volume: &Chosen, holds: &[HeldSpace]) -> Vec<Saving> {
    let image = client.metadata();
    let can_compress = |(id, topic): &(TopicId, &TopicInfo)| {
        let config = topic.config.unwrap_or_default();
        config.compression() == TopicCompression::Producer
            && !is_internal(&topic.name)
            && !is_mirrored(&image, *id)
    };
    let ids = by_urgency(holds, None).into_iter().filter_map(|(id, _)| TopicId::from_slice(&id).ok());
    let topics = ids.filter_map(|id| Some((id, image.topics.get(&id)?))).filter(can_compress);
    let topics: Vec<_> = topics.take(TOPICS_MAX).collect();
    let mut savings = Vec::new();
    for (id, topic) in topics {
        let sample = client.node(volume.spu).sample_compression(volume.volume_id.clone(), id).await;
        savings.extend(sample.ok().and_then(|sample| Saving::of(&topic.name, sample)));
    }
    savings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_gain_is_advised() {
        let estimate = |sampled_bytes, compressed_bytes| {
            let sample = SampleCompressionResponse { sampled_bytes, compressed_bytes, topic_bytes: 1 << 40 };
            Saving::of("t", sample).map(|saving| saving.compressed_bytes)
        };
        assert_eq!(estimate(1000, 250), Some(1 << 38));
        assert_eq!([estimate(1000, 801), estimate(1000, 1200), estimate(0, 0)], [None; 3]);
    }
}

//! Turns remote storage on for the topics that fill a disk (`docs/design/object-store.md#spilling`). Pure.

use std::time::Duration;

use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::remote::{SPILLING_TOPICS_MAX, may_spill};
use plimsoll_proto::v1;

use super::heard::Heard;
use crate::cluster::{ClusterState, object_store};

/// The change for one of the topics that volumes have named since `since`.
pub(crate) fn next(
    state: &ClusterState,
    heard: impl Fn(SpuId) -> Option<Heard>,
    since: Duration,
) -> Option<v1::AlterTopicEntry> {
    object_store(state).filter(|store| store.spills)?;
    let fresh = state.spus().keys().filter_map(|spu| heard(*spu)).filter(|heard| heard.at >= since);
    let reports = fresh.flat_map(|heard| heard.volumes).filter_map(|volume| volume.remote);
    let mut named =
        reports.flat_map(|report| report.spilling_topic_ids.into_iter().take(SPILLING_TOPICS_MAX));
    named.find_map(|topic_id| {
        let topic = state.topic(TopicId::from_slice(&topic_id).ok()?)?;
        let kafka = &topic.kafka_settings;
        may_spill(&topic.config, kafka).then(|| v1::AlterTopicEntry {
            topic_id,
            expected: Some(topic.config),
            config: Some(v1::TopicConfig { remote_storage: true, ..topic.config }),
            kafka_settings: Some(v1::KafkaSettingsChange { expected: kafka.clone(), wanted: kafka.clone() }),
            is_spill: true,
        })
    })
}

//! The minimum of in-sync replicas follows the number of replicas, unless a user chose it (`docs/design/topic-settings.md#defaults`).

use std::sync::Arc;

use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::settings::minimum;
use plimsoll_proto::v1;

use super::apply::Applying;
use super::partition::{Partition, Topic};
use super::state::ClusterState;

impl Topic {
    fn has_own_minimum(&self) -> bool {
        minimum::is_own(&self.config, &self.kafka_settings, self.inherited.as_ref())
    }

    /// The minimum that the topic should get now. A higher one waits until each partition reaches it, so that it stops no producer.
    pub fn due_minimum(&self) -> Option<u32> {
        let chosen = minimum::chosen(&self.kafka_settings, self.inherited.as_ref()?);
        let (wanted, present) = (minimum::acting(chosen, self.config.replicas), self.config.min_in_sync);
        let reaches = |partition: &Partition| {
            partition.lacks(wanted) == 0
                && u32::try_from(partition.in_sync.len()).is_ok_and(|it| it >= wanted)
        };
        (wanted < present || (wanted > present && self.partitions.iter().all(reaches))).then_some(wanted)
    }
}

impl ClusterState {
    /// The fewest replicas that a move may leave to a partition of this topic.
    pub fn fewest_replicas(&self, topic: &Topic) -> u32 {
        if !is_internal(&topic.name) && !topic.has_own_minimum() {
            1
        } else {
            topic.config.min_in_sync.max(1)
        }
    }
}

impl Applying<'_> {
    /// Must be called when a partition is to get this number of replicas, before the number of its topic changes.
    pub(super) fn prepare_minimum(&mut self, id: TopicId, replicas: u32) {
        let is_news = |topic: &Topic| !is_internal(&topic.name) && replicas != topic.config.replicas;
        if !self.state.topic(id).is_some_and(is_news) {
            return;
        }
        let Some(topic) = self.state.topics.get_mut(&id).map(Arc::make_mut) else { return };
        let before = topic.config;
        if topic.has_own_minimum() {
            minimum::note(&mut topic.kafka_settings, before.min_in_sync);
        }
        topic.inherited.get_or_insert_default();
        self.touched.topics.insert(id);
        if replicas < before.min_in_sync {
            self.store_config(id, v1::TopicConfig { min_in_sync: replicas, ..before });
        }
    }
}

//! Lets a connection with small requests run on the thread of its volume (`docs/design/runtime.md#sessions-on-the-thread-of-their-volume`).

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ResponseKind};
use plimsoll_host::TaskGroup;
use plimsoll_proto::batch::{BatchError, CheckedBatch, TopicRules};
use plimsoll_spu::migration;
use plimsoll_spu::runtime::NodeHandle;

use crate::broker::Broker;
use crate::records;

/// The thread of one connection. The default never moves.
#[derive(Clone, Default)]
pub(crate) struct Seat(pub(crate) TaskGroup);

impl Seat {
    /// Call it before these bytes are read or written.
    pub(crate) async fn before_bytes(&self, bytes: usize) {
        self.leave_unless(migration::is_small(bytes)).await;
    }

    /// Other requests may compute for long, for example to check a password.
    pub(crate) async fn before_request(&self, api: ApiKey) {
        self.leave_unless(matches!(api, ApiKey::Produce | ApiKey::Fetch)).await;
    }

    /// Checks the batch of a producer, on a thread that has the time for it.
    pub(crate) async fn check(
        &self,
        node: &NodeHandle,
        batch: &Bytes,
        rules: TopicRules,
    ) -> Result<CheckedBatch, BatchError> {
        let checked = migration::check_if_quick(batch, rules);
        self.leave_unless(checked.is_some()).await;
        match checked {
            Some(checked) => checked,
            None => node.check(batch, rules).await,
        }
    }

    /// Counts an answer as a step towards the volume of its first partition.
    pub(crate) fn answered(&self, broker: &Broker, response: &ResponseKind) {
        if let Some((topic, index)) = first_partition(response)
            && let Ok((partition, ..)) = records::find(&broker.image(), topic, index)
        {
            migration::step(&self.0, &broker.node, &partition);
        }
    }

    async fn leave_unless(&self, is_light: bool) {
        if !is_light {
            self.0.migrate_back().await;
        }
    }
}

fn first_partition(response: &ResponseKind) -> Option<(&str, i32)> {
    if let ResponseKind::Produce(answer) = response {
        let topic = answer.responses.first()?;
        return Some((&topic.name, topic.partition_responses.first()?.index));
    }
    let ResponseKind::Fetch(answer) = response else { return None };
    let topic = answer.responses.first()?;
    Some((&topic.topic, topic.partitions.first()?.partition_index))
}

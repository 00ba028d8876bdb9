//! Decides when a connection runs on the thread of its volume (`docs/design/runtime.md#sessions-on-the-thread-of-their-volume`).

use bytes::Bytes;
use plimsoll_host::TaskGroup;
use plimsoll_proto::batch::{BatchError, BatchHeader, CheckedBatch, TopicRules};
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::ReplicateResponse;

use crate::runtime::NodeHandle;

/// Largest message that a session handles on a thread. That takes about as long as waking another thread.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// Usual records shrink less than this. A ratio, unlike a size, also bounds the work for a request with many batches.
const QUICK_RATIO_MAX: usize = 16;

/// True if the thread of a volume may handle a message of this size.
pub fn is_small(bytes: usize) -> bool {
    bytes <= SMALL_BYTES_MAX
}

/// Checks a batch, unless that takes too long for the thread of a volume: the batch is large, grows much when it is
/// decompressed, or must be compressed anew.
pub fn check_if_quick(batch: &Bytes, rules: TopicRules) -> Option<Result<CheckedBatch, BatchError>> {
    let has_compression = |wanted| BatchHeader::parse(batch).is_ok_and(|header| header.compression == wanted);
    if !is_small(batch.len()) || !rules.compression.is_none_or(has_compression) {
        return None;
    }
    match CheckedBatch::for_topic_within(batch.clone(), rules, batch.len() * QUICK_RATIO_MAX) {
        Err(BatchError::TooLarge { .. }) => None,
        checked => Some(checked),
    }
}

/// Notes a small message of this partition.
pub fn step(task_group: &TaskGroup, node: &NodeHandle, partition: &PartitionId) {
    if let Some(target) = node.migration_target_of(partition) {
        task_group.step(target);
    }
}

/// Notes the answer of a leader, on either side.
pub(crate) async fn replicated(task_group: &TaskGroup, node: &NodeHandle, answer: &ReplicateResponse) {
    if !is_small(prost::Message::encoded_len(answer)) {
        return task_group.migrate_back().await;
    }
    if let Some(first) = answer.partitions.first()
        && let Ok(topic_id) = TopicId::from_slice(&first.topic_id)
    {
        step(task_group, node, &PartitionId { topic_id, index: first.partition });
    }
}

//! Converts times, offsets and ids between messages and the types of the node.

use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId};

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Converts an offset from a message. A value beyond the last possible offset becomes that offset.
pub(crate) fn offset(value: u64) -> Offset {
    Offset::new(value).unwrap_or(Offset::MAX)
}

/// Returns the partition that a message names. `None` if the topic id has the wrong length.
pub(crate) fn partition_of(topic_id: &[u8], index: u32) -> Option<PartitionId> {
    let topic_id = plimsoll_proto::ids::TopicId::from_slice(topic_id).ok()?;
    Some(PartitionId { topic_id, index })
}

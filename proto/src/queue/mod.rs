//! Share groups, as servers and tools know them (`docs/design/groups.md#queues`).
//!
//! [`QueueState`] is the state of a group in one partition. Only the module `state` knows its stored bytes; all others reach it
//! through [`OffsetMetadata`].

mod facts;
mod state;

pub use state::{DeadRecord, Mark, OffsetMetadata, PostponedLetters, QueueState, WINDOW};

use crate::ids::{PartitionId, TopicId};

/// The key under which a share group stores how many partitions a topic had when the group began it. No partition has this
/// index, and clients never see the key.
pub const fn first_partitions_key(topic_id: TopicId) -> PartitionId {
    PartitionId { topic_id, index: u32::MAX }
}

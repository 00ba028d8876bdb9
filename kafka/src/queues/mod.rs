//! Share groups (KIP-932) onto the queues of the node.

pub(crate) mod members;
pub(crate) mod offsets;
pub(crate) mod records;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod samples;
mod sessions;

use plimsoll_proto::ids::PartitionId;
pub(crate) use sessions::{SessionsOf, ShareSessions};
use uuid::Uuid;

/// Groups values by topic. They must come in the order of their partitions.
fn by_topic<T>(values: impl IntoIterator<Item = (PartitionId, T)>) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics = Vec::<(Uuid, Vec<T>)>::new();
    for (partition, value) in values {
        match topics.last_mut() {
            Some((id, some)) if *id.as_bytes() == partition.topic_id.0 => some.push(value),
            Some(_) | None => topics.push((Uuid::from_bytes(partition.topic_id.0), vec![value])),
        }
    }
    topics.into_iter()
}

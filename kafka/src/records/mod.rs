//! Records: Produce, Fetch, DeleteRecords and the offsets of partitions.
//!
//! Batches pass in both directions as the bytes that they are.

pub(crate) mod deletes;
pub(crate) mod ends;
pub(crate) mod epochs;
pub(crate) mod fetch;
mod outlook;
pub(crate) mod produce;
mod times;

use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

/// Finds a partition by the name of its topic.
///
/// # Errors
/// UNKNOWN_TOPIC, also for topics of the system, and UNKNOWN_PARTITION.
pub(crate) fn find<'a>(
    image: &'a MetadataImage,
    topic: &str,
    index: i32,
) -> Result<(PartitionId, &'a v1::TopicInfo, &'a v1::PartitionInfo), ErrorDetail> {
    let unknown = |reason, what| ErrorDetail::not_written(reason, format!("there is no {what}"));
    let info = image.topic_by_name(topic).filter(|info| !is_internal(&info.name));
    let info = info.ok_or_else(|| unknown(Reason::UnknownTopic, format!("topic {topic}")))?;
    let partition =
        u32::try_from(index).ok().and_then(|index| info.partitions.iter().find(|p| p.index == index));
    let (Some(partition), Ok(topic_id)) = (partition, TopicId::from_slice(&info.topic_id)) else {
        return Err(unknown(Reason::UnknownPartition, format!("partition {index} of topic {topic}")));
    };
    Ok((PartitionId { topic_id, index: partition.index }, info, partition))
}

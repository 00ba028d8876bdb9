//! Records: Produce, Fetch, DeleteRecords and the offsets of partitions.
//!
//! Batches pass in both directions as the bytes that they are.

mod cleaned;
pub(crate) mod deletes;
pub(crate) mod ends;
pub(crate) mod epochs;
pub(crate) mod fetch;
pub(crate) mod open;
mod outlook;
pub(crate) mod produce;
mod reading;
pub(crate) mod sequences;
pub(crate) mod session;
mod times;

use std::cmp::Ordering;

use kafka_protocol::ResponseError as Code;
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use crate::visible::{self, CONSUMER_OFFSETS};
use crate::wire::codes;

/// The isolation level of readers that stop at the last stable offset.
pub(crate) const READ_COMMITTED: i8 = 1;

/// A partition with its topic.
type Located<'a> = (PartitionId, &'a v1::TopicInfo, &'a v1::PartitionInfo);

/// Finds a partition that a request may change.
///
/// # Errors
/// As [`find_readable`], and INVALID_TOPIC for the view of offsets.
pub(crate) fn find<'a>(
    image: &'a MetadataImage,
    topic: &str,
    index: i32,
) -> Result<Located<'a>, ErrorDetail> {
    if topic == CONSUMER_OFFSETS {
        return Err(ErrorDetail::not_written(Reason::InvalidTopic, format!("{topic} can only be read")));
    }
    find_readable(image, topic, index)
}

/// Finds a partition by the name of its topic.
///
/// # Errors
/// UNKNOWN_TOPIC, also for topics that Kafka clients do not see, and UNKNOWN_PARTITION.
pub(crate) fn find_readable<'a>(
    image: &'a MetadataImage,
    topic: &str,
    index: i32,
) -> Result<Located<'a>, ErrorDetail> {
    let unknown = |reason, what| ErrorDetail::not_written(reason, format!("there is no {what}"));
    let info = visible::by_name(image, topic);
    let info = info.ok_or_else(|| unknown(Reason::UnknownTopic, format!("topic {topic}")))?;
    let id = u32::try_from(index).ok().zip(TopicId::from_slice(&info.topic_id).ok());
    let id = id.map(|(index, topic_id)| PartitionId { topic_id, index });
    let Some((id, partition)) = id.and_then(|id| Some((id, image.partition(&id)?))) else {
        return Err(unknown(Reason::UnknownPartition, format!("partition {index} of topic {topic}")));
    };
    Ok((id, info, partition))
}

/// As [`find_readable`], and compares the leader epoch that the client knows with that of this node. A negative one is not compared.
///
/// # Errors
/// The code for the client. After FENCED_LEADER_EPOCH it refreshes its metadata and checks its position. After
/// UNKNOWN_LEADER_EPOCH it waits for this node.
pub(crate) fn find_in_epoch<'a>(
    image: &'a MetadataImage,
    me: SpuId,
    topic: &str,
    index: i32,
    epoch: i32,
) -> Result<(PartitionId, &'a v1::PartitionInfo), i16> {
    let (id, _, known) = find_readable(image, topic, index).map_err(|detail| codes::data(&detail, me))?;
    let has_replica = known.replicas.iter().any(|replica| replica.spu_id == me.0);
    match u32::try_from(epoch).ok().filter(|_| has_replica).map(|epoch| epoch.cmp(&known.leader_epoch)) {
        Some(Ordering::Less) => Err(Code::FencedLeaderEpoch.code()),
        Some(Ordering::Greater) => Err(Code::UnknownLeaderEpoch.code()),
        Some(Ordering::Equal) | None => Ok((id, known)),
    }
}

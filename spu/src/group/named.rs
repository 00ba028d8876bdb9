//! The groups that a topic names (`docs/design/retention.md#a-limit-that-keeps-unread-records`).
//!
//! Where such a group has no commit, it counts as committed at the start of the log. Nothing is stored for that. So it also
//! holds for added partitions, and the name can still become that of a share group.

use futures::{StreamExt as _, stream};
use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::settings::named_groups;
use plimsoll_proto::v1;
use plimsoll_proto::v1::spu_client::SpuClient;

use crate::calls::Peers;
use crate::runtime::{ListOffsetsJob, NodeHandle};

/// Number of leaders that are asked at the same time.
const AT_ONCE: usize = 32;

pub(super) fn is_named(image: &MetadataImage, group: &str, partition: &PartitionId) -> bool {
    image.topics.get(&partition.topic_id).is_some_and(|topic| topic.waits_for(group))
}

/// True if a commit of the group keeps a size limit from deleting records in this partition.
pub(super) fn holds_records(image: &MetadataImage, group: &str, partition: &PartitionId) -> bool {
    image.topics.get(&partition.topic_id).is_some_and(|topic| {
        topic.config.is_some_and(|config| config.keeps_unread)
            && named_groups::counts(topic.named_groups(), group)
    })
}

/// All partitions of the topics that name the group.
pub(super) fn partitions_of(image: &MetadataImage, group: &str) -> Vec<PartitionId> {
    let topics = image.topics.iter().filter(|(_, topic)| topic.waits_for(group));
    topics
        .flat_map(|(&topic_id, topic)| {
            topic.partitions.iter().map(move |info| PartitionId { topic_id, index: info.index })
        })
        .collect()
}

/// The start of each partition as a commit. `None` where the leader does not answer.
pub(crate) async fn starts(
    node: &NodeHandle,
    peers: &Peers,
    partitions: Vec<PartitionId>,
) -> Vec<Option<v1::CommittedOffset>> {
    let start = |partition: PartitionId| async move {
        Some(v1::CommittedOffset {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            offset: ends_of(node, peers, partition).await?.log_start,
            ..Default::default()
        })
    };
    stream::iter(partitions).map(start).buffered(AT_ONCE).collect().await
}

/// Asks the leader of a partition for its offsets.
pub(super) async fn ends_of(
    node: &NodeHandle,
    peers: &Peers,
    partition: PartitionId,
) -> Option<v1::ListOffsetsResponse> {
    let image = node.metadata();
    let leader = SpuId(image.partition(&partition).filter(|info| !image.is_down(info))?.leader);
    if leader == node.identity().0 {
        return node
            .list_offsets(ListOffsetsJob { partition, any_replica: false, timestamp_ms: None })
            .await
            .ok();
    }
    let request = v1::ListOffsetsRequest {
        topic_id: partition.topic_id.to_bytes(),
        partition: partition.index,
        ..Default::default()
    };
    peers
        .call(leader, |channel| async move { SpuClient::new(channel).list_offsets(request).await })
        .await
        .ok()
}

//! Commits that a mirror has read at its source (`docs/design/mirror.md`).
//!
//! Their owner epoch is a version of the metadata, below all epochs of members. So the store lets a copy replace only an older copy.
//! A group may have members here meanwhile, because its topics move one by one.

use plimsoll_proto::mirror::is_mirrored;
use plimsoll_proto::queue::OffsetMetadata;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::Change;

use super::{Groups, ShareGroup, floors, request};

pub(super) async fn commit(groups: &Groups, asked: v1::CommitOffsetsRequest) -> Result<(), ErrorDetail> {
    let (node, group, epoch) = (&groups.node, &asked.group, asked.copied_at_version.min(u32::MAX.into()));
    let mut commits = request::commits_of_any_kind(&asked.offsets)?;
    let (led, kept) = groups.kept(group).await?;
    let kept = kept.unwrap_or_default();
    let (image, queue) = (node.metadata(), ShareGroup::new(groups, group));
    if commits.keys().any(|partition| image.partition(partition).is_none()) {
        return Err(ErrorDetail::not_written(
            Reason::UnknownPartition,
            "the coordinator does not know a partition yet",
        ));
    }
    let is_queue = queue.exists().await? || (!kept.has_offsets() && asked.offsets[0].is_queue());
    commits.retain(|partition, commit| {
        is_mirrored(&image, partition.topic_id)
            && commit.is_queue() == is_queue
            && kept.offsets.get(partition).is_none_or(|kept| kept.owner_epoch <= epoch)
    });
    if commits.is_empty() {
        return Ok(());
    }
    if is_queue {
        queue.declare().await?;
    }
    let changes = commits.into_iter().map(|(partition, commit)| Change::Offset {
        group: group.clone(),
        partition,
        value: Some(commit.stored(epoch, node.noted_ms())),
    });
    floors::store(node, led, changes.collect(), request::timeout(asked.timeout_ms)).await
}

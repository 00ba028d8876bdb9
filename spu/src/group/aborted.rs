//! Moves commits past the aborted records that directly follow them, while these fill a topic that keeps unread records.
//!
//! A consumer that commits only what it has processed would hold them for ever. The commit itself must move: a consumer whose
//! commit lies before the start of the log may jump to the end.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, TopicId};
use plimsoll_proto::mirror::is_mirrored;
use plimsoll_proto::queue::OffsetMetadata as _;
use plimsoll_proto::v1::{self, ErrorDetail};
use plimsoll_storage::offsets::{Change, GroupOffsets, OffsetValue};

use super::{Groups, ShareGroup, named, request};
use crate::runtime::{Condition, FetchFrom, FetchJob, GroupFloors, ListOffsetsJob, NodeHandle};

/// Most floors have a readable record next. So the first read takes one batch, and only later ones take this much.
const READ_BYTES: usize = 1 << 20;
/// The search ends after this time, and goes on in the next round.
const SEARCH_MAX: Duration = Duration::from_millis(500);

/// Finds the aborted records at the floors of the partitions that this node leads.
#[derive(Debug, Default)]
pub(super) struct AbortedSearch {
    /// The first unread offset of each partition in which a readable record comes next.
    readable: BTreeMap<PartitionId, Offset>,
}

impl AbortedSearch {
    pub(super) async fn run(&mut self, node: &NodeHandle, known: &GroupFloors) -> Vec<v1::AbortedRange> {
        let image = node.metadata();
        let until = node.clock().now() + SEARCH_MAX;
        self.readable.retain(|partition, _| known.floors.contains_key(partition));
        let mut ranges = Vec::new();
        for (&partition, &floor) in &known.floors {
            if known.kept.contains_key(&partition.topic_id) && !is_mirrored(&image, partition.topic_id) {
                ranges.extend(self.range_at(node, partition, floor, until).await);
            }
        }
        ranges
    }

    /// The aborted records that follow `floor`, if any do and this node leads.
    async fn range_at(
        &mut self,
        node: &NodeHandle,
        partition: PartitionId,
        floor: Offset,
        until: Duration,
    ) -> Option<v1::AbortedRange> {
        let ends = node.list_offsets(ListOffsetsJob { partition, any_replica: false, timestamp_ms: None });
        // A consumer may repeat an old commit, and a named group without one has the floor 0.
        let first = floor.max(Offset::new(ends.await.ok()?.log_start).ok()?);
        let mut job = FetchJob {
            partition,
            from: FetchFrom::Offset(first),
            bytes_max: 1,
            any_replica: false,
            leader_epoch: None,
            read_committed: true,
            wait_max: Duration::ZERO,
        };
        let mut end = first;
        'search: while self.readable.get(&partition) != Some(&first) && node.clock().now() < until {
            let Some(fetched) = node.peek(job).await.ok().filter(|read| !read.batches.is_empty()) else {
                break;
            };
            for batch in iter_batches(&fetched.batches) {
                let (header, _) = batch.ok()?;
                let is_aborted = fetched.aborted.iter().any(|aborted| {
                    header.producer.is_some_and(|producer| producer.id == aborted.producer)
                        && (aborted.first_offset..=aborted.marker_offset).contains(&header.base_offset)
                });
                if is_aborted {
                    end = header.end_offset();
                } else if !header.control && header.record_count > 0 {
                    self.readable.extend((end == first).then_some((partition, first)));
                    break 'search;
                }
            }
            job.from = FetchFrom::Offset(fetched.next_offset);
            job.bytes_max = READ_BYTES;
        }
        (end > first).then(|| v1::AbortedRange {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            start: floor.get(),
            end: end.get(),
        })
    }
}

/// Moves each commit of this coordinator that holds records in the range to its end. Queues skip such records themselves.
pub(super) async fn skip(groups: &Groups, range: &v1::AbortedRange) -> Result<(), ErrorDetail> {
    let (Ok(topic_id), Ok(end)) = (TopicId::from_slice(&range.topic_id), Offset::new(range.end)) else {
        return Ok(());
    };
    let partition = PartitionId { topic_id, index: range.partition };
    let image = groups.node.metadata();
    for (group, stored) in groups.all().await?.into_iter().flat_map(|store| store.kept) {
        let seen = stored.offsets.get(&partition).cloned();
        let Some(value) = seen.clone().or_else(|| named::is_named(&image, &group, &partition).then(unused))
        else {
            continue;
        };
        let waits = (range.start..range.end).contains(&value.offset.get()) && !value.is_queue();
        if !waits
            || !named::holds_records(&image, &group, &partition)
            || ShareGroup::new(groups, &group).exists().await?
        {
            continue;
        }
        let led = groups.led(&group).await?;
        let value = Some(OffsetValue { offset: end, leader_epoch: LeaderEpoch(0), ..value });
        let change = Change::Offset { group: group.clone(), partition, value };
        let is_same = move |now: Option<&GroupOffsets>| {
            now.and_then(|now| now.offsets.get(&partition)) == seen.as_ref()
        };
        let condition = Condition { group, holds: Box::new(is_same) };
        groups.node.offsets().store_if(led, vec![change], Some(condition), request::timeout(0)).await?;
    }
    Ok(())
}

/// Stands for the commit of a named group that has none.
fn unused() -> OffsetValue {
    OffsetValue {
        offset: Offset::ZERO,
        leader_epoch: LeaderEpoch(0),
        owner_epoch: 0,
        committed_ms: 0,
        metadata: String::new(),
    }
}

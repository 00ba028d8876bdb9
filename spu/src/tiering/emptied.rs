//! Gives the offset stores that this node leads the groups of the back-up, after a recovery or a loss of their disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_host::retry::Backoff;
use plimsoll_proto::backup::groups_time_ms;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{ClusterId, LeaderEpoch, Offset, PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::queue::OffsetMetadata as _;
use plimsoll_proto::remote::{NOTHING, own_folder};
use plimsoll_proto::v1::{self, ErrorDetail, change_backup_request::Step};
use plimsoll_storage::offsets::{Change, GroupOffsets, OffsetValue};
use plimsoll_tier::Tier;

use super::reports::Reports;
use crate::calls::Peers;
use crate::group::{QUEUE_OWNER_EPOCH, starts};
use crate::runtime::{LedOffsets, lowered_to};

const STORE_MAX: Duration = Duration::from_secs(10);
/// Pauses between the attempts after a failure.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const GROUPS_AT_ONCE: usize = 16;
/// So that a commit fits the smallest offset store.
const OFFSETS_A_COMMIT: usize = 16;

pub(super) async fn run(reports: Reports, tier: Arc<Tier>) {
    let mut images = reports.images.clone();
    loop {
        let present = emptied(&reports, &images.borrow_and_update());
        let changed = async { images.wait_for(|image| emptied(&reports, image) != present).await.is_ok() };
        let work = async {
            join_all(present.iter().map(|led| refill_until_done(&reports, &tier, *led))).await;
            std::future::pending().await
        };
        let goes_on = tokio::select! {
            biased;
            goes_on = changed => goes_on,
            never = Box::pin(work) => never,
        };
        if !goes_on {
            return;
        }
    }
}

fn emptied(reports: &Reports, image: &MetadataImage) -> Vec<LedOffsets> {
    let (me, incarnation) = reports.node.identity();
    let led = |index: &u32| {
        let topic_id = TopicId::from_slice(&image.topic_by_name(OFFSETS_TOPIC)?.topic_id).ok()?;
        let partition = PartitionId { topic_id, index: *index };
        let info = image
            .partition(&partition)
            .filter(|info| info.leader == me.0 && info.leader_incarnation == incarnation.0)?;
        Some(LedOffsets { partition, leader_epoch: LeaderEpoch(info.leader_epoch) })
    };
    let store = image.object_store.iter().filter(|store| !store.is_recovering());
    store.flat_map(|store| &store.emptied_stores).filter_map(led).collect()
}

async fn refill_until_done(reports: &Reports, tier: &Tier, led: LedOffsets) {
    let image = reports.image();
    let Some(store) = &image.object_store else { return };
    let rehearsed = ClusterId::from_slice(&store.recovered_from).ok().filter(|_| store.is_read_only);
    let folder = rehearsed.unwrap_or_else(|| own_folder(&image));
    let backup = store.backup.unwrap_or_default();
    let records_ms = groups_time_ms(backup.complete_ms, backup.records_ms);
    let saved = tier.store.persist(|| tier.backups.groups(folder, led.partition.index, records_ms)).await;
    let groups = saved.unwrap_or_default().0.groups;
    let obstacle = reports.node.remote().recovery_obstacle();
    let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX, &reports.host.random);
    while let Err(detail) = refill(reports, led, &groups).await {
        // Other errors pass, or have findings of their own.
        if detail.reason() == v1::Reason::OffsetsFull {
            obstacle.send_replace(Some(detail));
        }
        reports.host.clock.sleep(backoff.next_pause()).await;
    }
}

/// Adds the offsets that the store lacks. Safe to repeat.
async fn refill(
    reports: &Reports,
    led: LedOffsets,
    groups: &[v1::CommitOffsetsRequest],
) -> Result<(), ErrorDetail> {
    let (node, image) = (&reports.node, reports.image());
    let stored = node.offsets().share_offsets(led, STORE_MAX).await?;
    let partitions: BTreeSet<_> =
        groups.iter().flat_map(|group| &group.offsets).filter_map(partition_of).collect();
    // A log that has survived may start behind its copy. A log that does not answer starts with its copy, after its refill.
    let answers =
        starts(node, &Peers::new(reports.host.clone(), node.clone()), Vec::from_iter(partitions)).await;
    let starts: BTreeMap<_, _> =
        answers.iter().flatten().filter_map(|start| Some((partition_of(start)?, start.offset))).collect();
    let mut commits: Vec<Vec<Change>> = Vec::new();
    for group in groups {
        let changes =
            missing(&image, &starts, group, stored.get(&group.group).map(Arc::as_ref), node.noted_ms());
        commits.extend(changes.chunks(OFFSETS_A_COMMIT).map(<[Change]>::to_vec));
    }
    let commit = |changes| node.offsets().store_offsets(led, changes, STORE_MAX);
    stream::iter(commits).map(Ok).try_for_each_concurrent(GROUPS_AT_ONCE, commit).await?;
    let obstacle = node.remote().recovery_obstacle();
    obstacle.send_if_modified(|known| {
        known.take_if(|detail| detail.reason() == v1::Reason::OffsetsFull).is_some()
    });
    let refilled = v1::RefilledStore { partition: led.partition.index, leader_epoch: led.leader_epoch.0 };
    reports.change_backup(Step::Refilled(refilled)).await.map(drop)
}

fn partition_of(offset: &v1::CommittedOffset) -> Option<PartitionId> {
    Some(PartitionId { topic_id: TopicId::from_slice(&offset.topic_id).ok()?, index: offset.partition })
}

/// The offsets of the back-up that a group lacks, each within its log. Outside of it, a consumer may jump to the end.
fn missing(
    image: &MetadataImage,
    starts: &BTreeMap<PartitionId, u64>,
    saved: &v1::CommitOffsetsRequest,
    stored: Option<&GroupOffsets>,
    now_ms: u64,
) -> Vec<Change> {
    let change = |offset: &v1::CommittedOffset| {
        let partition = partition_of(offset)?;
        let log = image.partition(&partition)?.remote.as_deref().unwrap_or(&NOTHING);
        let is_queue = offset.is_queue();
        // The state of a queue counts from its offset, and its leader skips deleted records by itself.
        let start = if is_queue { 0 } else { log.start.max(starts.get(&partition).copied().unwrap_or(0)) };
        let value = OffsetValue {
            offset: Offset::new(offset.offset.max(start)).ok()?,
            leader_epoch: LeaderEpoch(0),
            owner_epoch: if is_queue { QUEUE_OWNER_EPOCH } else { 0 },
            committed_ms: now_ms,
            metadata: offset.metadata.clone(),
        };
        let is_taken = |stored: &GroupOffsets| {
            stored.offsets.contains_key(&partition) || (stored.has_offsets() && stored.is_queue() != is_queue)
        };
        let value = Some(lowered_to(&value, log.covered_to().max(Offset::new(start).ok()?)).unwrap_or(value));
        (!stored.is_some_and(is_taken)).then(|| Change::Offset {
            group: saved.group.clone(),
            partition,
            value,
        })
    };
    saved.offsets.iter().filter_map(change).collect()
}

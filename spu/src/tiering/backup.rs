//! Brings one led partition into the back-up, three times an interval (`docs/rfcs/0058-recovery.md`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_proto::backup::add_leadership;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId};
use plimsoll_proto::remote::own_folder;
use plimsoll_proto::v1;
use plimsoll_storage::offsets::{GroupOffsets, OffsetValue};
use plimsoll_tier::{Led as _, Tier};

use crate::runtime::{LedOffsets, LedPartition, ListOffsetsJob};

const ROUNDS_AN_INTERVAL: u32 = 3;
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// Longest sleep, so that a shorter interval counts soon.
pub(super) const SLEEP_MAX: Duration = Duration::from_secs(5);
const READ_MAX: Duration = Duration::from_secs(5);

/// For each led partition, the cluster time up to which the store has it. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Ages(Arc<Mutex<BTreeMap<PartitionId, u64>>>);

impl Ages {
    pub(super) fn retain(&self, is_kept: impl Fn(&PartitionId) -> bool) {
        self.lock().retain(|partition, _| is_kept(partition));
    }

    /// The report about these partitions. One without a time counts as 0.
    pub(super) fn progress(
        &self,
        led: &BTreeMap<PartitionId, LeaderEpoch>,
        now_ms: u64,
    ) -> v1::BackupProgress {
        let times = self.lock();
        v1::BackupProgress {
            complete_ms: led
                .keys()
                .map(|partition| times.get(partition).copied().unwrap_or(0))
                .fold(now_ms, u64::min),
            leaderships: led
                .iter()
                .fold(0, |sum, (partition, epoch)| add_leadership(sum, *partition, *epoch)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Never returns. Drop it when the epoch or the back-up ends.
pub(super) async fn run(tier: Arc<Tier>, led: Arc<LedPartition>, ages: Ages) {
    let clock = led.node.clock();
    let period = || Some(led.node.metadata().object_store.as_ref()?.backs_up_within()? / ROUNDS_AN_INTERVAL);
    loop {
        let began = clock.now();
        let Some(complete_ms) = Box::pin(round(&tier, &led)).await else {
            clock.sleep(LOOK_AGAIN).await;
            continue;
        };
        ages.lock().insert(led.partition, complete_ms);
        while let Some(due) = period().map(|period| began + period).filter(|due| clock.now() < *due) {
            clock.sleep_until(due.min(clock.now() + SLEEP_MAX)).await;
        }
    }
}

/// Returns the time of its start, when the store has all that was committed then. `None` if the replica can't tell that now.
async fn round(tier: &Tier, led: &LedPartition) -> Option<u64> {
    let (node, partition, now_ms) = (&led.node, led.partition, led.node.cluster_ms()?);
    let (folder, config) = {
        let image = node.metadata();
        image.object_store.as_ref()?.backs_up_within()?;
        (own_folder(&image), image.topics.get(&partition.topic_id)?.config?)
    };
    if config.offsets_area_bytes > 0 {
        let stored = node
            .offsets()
            .share_offsets(LedOffsets { partition, leader_epoch: led.epoch }, READ_MAX)
            .await
            .ok()?;
        let groups = stored.into_iter().filter(|(_, it)| !it.offsets.is_empty()).map(commit).collect();
        tier.backups.save_groups(folder, partition.index, &v1::BackupGroups { groups }, now_ms).await;
        return Some(now_ms);
    }
    let ends =
        node.list_offsets(ListOffsetsJob { partition, any_replica: false, timestamp_ms: None }).await.ok()?;
    loop {
        let local = led.state().await?;
        let end = ends.high_watermark.max(local.copy.map_or(0, |copy| copy.replaced_to));
        led.back_up(ends.log_start..end);
        if local.remote.covered_to().get().max(local.start) >= end {
            return Some(now_ms);
        }
        node.clock().sleep(LOOK_AGAIN).await;
    }
}

/// The commit that gives a group its offsets again.
fn commit((group, stored): (String, Arc<GroupOffsets>)) -> v1::CommitOffsetsRequest {
    let offset = |(partition, value): (&PartitionId, &OffsetValue)| v1::CommittedOffset {
        topic_id: partition.topic_id.to_bytes(),
        partition: partition.index,
        offset: value.offset.get(),
        metadata: value.metadata.clone(),
        ..Default::default()
    };
    v1::CommitOffsetsRequest {
        group,
        offsets: stored.offsets.iter().map(offset).collect(),
        ..Default::default()
    }
}

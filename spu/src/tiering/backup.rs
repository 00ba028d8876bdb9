//! Brings one led partition into the back-up, three times an interval (`docs/design/recovery.md`).
//!
//! All logs of a cluster begin their rounds at the same cluster times, and the offset stores a little earlier. So the offsets of
//! each round are no newer than its records.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::remote::own_folder;
use plimsoll_proto::v1;
use plimsoll_storage::offsets::{GroupOffsets, OffsetValue};
use plimsoll_tier::{Led as _, Tier};

use super::ages::{Ages, GroupsVersion};
use crate::runtime::{LedOffsets, LedPartition, ListOffsetsJob};

const ROUNDS_AN_INTERVAL: u64 = 3;
/// Offset stores begin earlier by one part in this many of a period, and at most by [`LEAD_MS_MAX`].
const LEAD_PARTS: u64 = 6;
const LEAD_MS_MAX: u64 = 3000;
/// One part in this many of that lead allows for the difference between the cluster times of two nodes.
const CLOCK_ERROR_PARTS: u64 = 4;
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// Longest sleep, so that a shorter interval counts soon.
pub(super) const SLEEP_MAX: Duration = Duration::from_secs(5);
const READ_MAX: Duration = Duration::from_secs(5);

/// Never returns. Drop it when the epoch or the back-up ends.
pub(super) async fn run(tier: Arc<Tier>, led: Arc<LedPartition>, ages: Ages) {
    let clock = led.node.clock();
    let config = led.node.metadata().topics.get(&led.partition.topic_id).and_then(|topic| topic.config);
    let is_offset_store = config.is_some_and(|config| config.offsets_area_bytes > 0);
    let mut has_begun = false;
    loop {
        let began = clock.now();
        let saved = match is_offset_store {
            true => Box::pin(save_groups(&tier, &led, &ages, &mut has_begun)).await,
            false => Box::pin(save_log(&led, &ages)).await,
        };
        let Some(began_ms) = saved else {
            clock.sleep(LOOK_AGAIN).await;
            continue;
        };
        let pause =
            |period_ms| pause_ms(began_ms + if is_offset_store { lead_ms(period_ms) } else { 0 }, period_ms);
        let due = || Some(began + Duration::from_millis(pause(period_ms(&led)?)));
        while let Some(due) = due().filter(|due| clock.now() < *due) {
            clock.sleep_until(due.min(clock.now() + SLEEP_MAX)).await;
        }
    }
}

/// Time between two rounds. `None` if the cluster writes no back-up now.
fn period_ms(led: &LedPartition) -> Option<u64> {
    let interval = led.node.metadata().object_store.as_ref()?.backs_up_within()?;
    Some(u64::try_from(interval.as_millis()).ok()? / ROUNDS_AN_INTERVAL).filter(|ms| *ms > 0)
}

fn lead_ms(period_ms: u64) -> u64 {
    (period_ms / LEAD_PARTS).min(LEAD_MS_MAX)
}

/// Time until the next multiple of the period. A round that began a moment too early counts as on time.
fn pause_ms(began_ms: u64, period_ms: u64) -> u64 {
    let tolerance_ms = lead_ms(period_ms) / CLOCK_ERROR_PARTS;
    tolerance_ms + period_ms - (began_ms + tolerance_ms) % period_ms
}

/// Returns the time of its start, when the store has all that was committed then. `None` if the replica can't tell that now.
async fn save_log(led: &LedPartition, ages: &Ages) -> Option<u64> {
    let (node, partition, now_ms) = (&led.node, led.partition, led.node.cluster_ms()?);
    period_ms(led)?;
    let ends =
        node.list_offsets(ListOffsetsJob { partition, any_replica: false, timestamp_ms: None }).await.ok()?;
    loop {
        let local = led.state().await?;
        let copy_end = local.remote.covered_to().get();
        let end = ends.high_watermark.max(led.whole_at(copy_end));
        led.upload_to(end);
        if copy_end < end && local.start > copy_end.max(ends.log_start) && !deletes_unread(led) {
            ages.note_overtaken(partition, node.cluster_ms()?);
        }
        if copy_end.max(local.start) >= end {
            ages.note_log(partition, now_ms);
            return Some(now_ms);
        }
        node.clock().sleep(LOOK_AGAIN).await;
    }
}

/// True if the topic deletes records without regard to its groups. A flood of it must not hold up the back-up of all others.
fn deletes_unread(led: &LedPartition) -> bool {
    let config = led.node.metadata().topics.get(&led.partition.topic_id).and_then(|topic| topic.config);
    config.is_some_and(|config| {
        let has_size_limit = config.retention_bytes > 0 || config.retention_topic_bytes > 0;
        (has_size_limit && !config.keeps_unread) || config.on_pressure() == v1::OnPressure::TrimPastGroups
    })
}

/// As [`save_log`], for an offset store. `has_begun` is true once the store is known to have a version.
async fn save_groups(tier: &Tier, led: &LedPartition, ages: &Ages, has_begun: &mut bool) -> Option<u64> {
    let (node, partition, now_ms) = (&led.node, led.partition, led.node.cluster_ms()?);
    let image = node.metadata();
    let store = image.object_store.as_ref().filter(|store| !store.lacks_groups(partition.index))?;
    let saved_ms = store.backup?.complete_ms;
    if ages.awaits_catalog(&partition, saved_ms) {
        return None;
    }
    let clock_error_ms = lead_ms(period_ms(led)?) / CLOCK_ERROR_PARTS;
    if !*has_begun {
        tier.backups.begin_groups(own_folder(&image), partition.index).await;
        *has_begun = true;
    }
    let stored = node
        .offsets()
        .share_offsets(LedOffsets { partition, leader_epoch: led.epoch }, READ_MAX)
        .await
        .ok()?;
    let newest_ms = node.cluster_ms()? + clock_error_ms;
    let groups = stored.into_iter().filter(|(_, group)| !group.offsets.is_empty()).map(commit).collect();
    tier.backups
        .save_groups(own_folder(&image), partition.index, &v1::BackupGroups { groups }, newest_ms, saved_ms)
        .await;
    ages.note_groups(partition, GroupsVersion { complete_ms: now_ms, newest_ms });
    Some(now_ms)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_meet_at_the_multiples_of_the_period() {
        let next = |began_ms| began_ms + pause_ms(began_ms, 6000);
        assert_eq!([60_000, 60_040, 59_990, 57_000].map(next), [66_000, 66_000, 66_000, 60_000]);
    }
}

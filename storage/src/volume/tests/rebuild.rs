//! A failed volume that recovers without a restart of the process.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{LeaderEpoch, TopicId};

use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::log::AppendError;
use crate::volume::{Driver, RebuildError, ReplicaGuards};

const NOW: Duration = Duration::from_secs(1);
const LATER: Duration = Duration::from_secs(100);

/// Ten synced records, five unsynced ones, and a failed sync.
fn failed() -> (MemoryDisk, Driver, Promises) {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (mut volume, _) = open(shared(&disk), NOW);
    volume.create_partition(partition(0), small_segments(), NOW).unwrap();
    let mut promises = Promises::default();
    for _ in 0..10 {
        promises.produce(&mut volume, &partition(0), 1000, NOW).unwrap();
    }
    volume.sync(&partition(0)).unwrap();
    for _ in 0..5 {
        promises.produce(&mut volume, &partition(0), 1000, NOW).unwrap();
    }
    disk.set_sync_fails(true);
    volume.sync(&partition(0)).unwrap_err();
    assert_eq!(volume.level().level, DiskLevel::Failed);
    (disk, volume, promises)
}

#[test]
fn while_the_device_fails_the_volume_stays_failed_and_can_be_read() {
    let (_, mut volume, promises) = failed();
    assert_eq!(volume.rebuild(LATER, WALL_MS), Err(RebuildError::NotNoted));
    assert_eq!(volume.level().level, DiskLevel::Failed);
    promises.check(&mut volume, "read");
    let refused =
        volume.append_as_leader(&partition(0), batch(&[b"v"], None), LeaderEpoch(1), LATER, WALL_MS);
    assert!(matches!(refused, Err(AppendError::VolumeFailed { written: false, .. })));
}

#[test]
fn a_device_that_works_again_is_one_whose_page_cache_was_lost() {
    let (disk, mut volume, promises) = failed();
    disk.set_sync_fails(false);
    let report = volume.rebuild(LATER, WALL_MS).unwrap();
    assert!(report.device_failed && report.page_cache_lost && report.loss_untold, "{report:?}");
    let view = volume.log(&partition(0)).unwrap();
    assert!(view.durable_end <= offset(10) && !view.sync_failed, "as the last checkpoint says: {view:?}");
    assert_eq!(volume.level().level, DiskLevel::Normal);
    promises.check(&mut volume, "what the cache had is there until it is cut by its leader");
    // A power loss before the next sync removes the unsynced records, and only those.
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    drop(volume);
    let (volume, report) = open(shared(&disk), LATER);
    assert!(report.loss_untold, "nobody was told yet");
    assert_eq!(volume.log(&partition(0)).unwrap().log_end, offset(10));
}

#[test]
fn what_was_uncertain_is_durable_after_the_next_sync() {
    let (disk, mut volume, mut promises) = failed();
    disk.set_sync_fails(false);
    volume.rebuild(LATER, WALL_MS).unwrap();
    promises.produce(&mut volume, &partition(0), 1000, LATER).unwrap();
    assert_eq!(volume.sync(&partition(0)), Ok(offset(16)));
    volume.run_notes().loss_told();
    volume.tick(LATER, WALL_MS, &ReplicaGuards::new());
    drop(volume);
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    let (mut volume, _) = open(shared(&disk), LATER);
    assert_eq!(volume.log(&partition(0)).unwrap().log_end, offset(16));
    promises.check(&mut volume, "after a power loss");
}

#[test]
fn an_idle_log_with_uncertain_records_keeps_neither_the_feature_level_nor_a_stop_from_the_disk() {
    let (disk, mut volume, _) = failed();
    disk.set_sync_fails(false);
    volume.raise_feature_level(FeatureLevel::NEWEST).unwrap();
    assert_eq!(volume.feature_level(), FeatureLevel::OLDEST, "a failed volume stores nothing");
    volume.rebuild(LATER, WALL_MS).unwrap();
    volume.tick(LATER, WALL_MS, &ReplicaGuards::new());

    let sizes = BTreeMap::from([(TopicId([7; 16]), 1000)]);
    volume.raise_feature_level(FeatureLevel::NEWEST).unwrap();
    volume.store_smallest_sizes(&sizes).unwrap();
    drop(volume);

    let (volume, report) = open(shared(&disk), LATER);
    assert_eq!(volume.feature_level(), FeatureLevel::NEWEST);
    assert_eq!(volume.smallest_sizes(), &sizes);
    assert!(report.device_failed, "the records are still uncertain");
}

#[test]
fn it_fails_again_and_comes_back_again_and_a_sampler_goes_on() {
    let (disk, mut volume, mut promises) = failed();
    let sampler = volume.sampler();
    let before = sampler.sample();
    for round in 1..4u32 {
        disk.set_sync_fails(false);
        let now = LATER * round;
        volume.rebuild(now, WALL_MS).unwrap();
        volume.observe_measured(before.clone(), now);
        promises.produce(&mut volume, &partition(0), 1000, now).unwrap();
        volume.observe_measured(sampler.sample(), now);
        assert_eq!(volume.level().level, DiskLevel::Normal, "round {round}");
        disk.set_sync_fails(true);
        volume.sync(&partition(0)).unwrap_err();
        assert_eq!(volume.level().level, DiskLevel::Failed, "round {round}");
    }
    promises.check(&mut volume, "read");
}

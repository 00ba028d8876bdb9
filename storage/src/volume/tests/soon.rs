//! Syncs, new logs and reads that jobs do.

use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;

use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::log::{AppendError, LogSettings};
use crate::offsets::{Change, GroupValue, OffsetsError};
use crate::volume::{Driver, Finished, JobDone, JobKind, JobOrder, LogChange, ReplicaGuards};

pub(super) const S: Duration = Duration::from_secs(1);
pub(super) const LOG: u32 = 0;
pub(super) const AREA: u32 = 1;
const BUSY: u32 = 2;

fn settings_of(index: u32) -> LogSettings {
    LogSettings { offsets_area_bytes: (index == AREA).then_some(64 << 10), ..small_segments() }
}

/// A volume with a log that has just got a record, and with these further logs.
pub(super) fn busy(logs: impl IntoIterator<Item = u32>) -> (MemoryDisk, Driver) {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (mut volume, _) = open(shared(&disk), S);
    volume.set_order(JobOrder::ByOwner);
    for index in logs.into_iter().chain([BUSY]) {
        volume.create_partition(partition(index), settings_of(index), S).unwrap();
    }
    end_first_clean(&mut volume);
    append(&mut volume, BUSY, 1);
    (disk, volume)
}

/// Runs the job with which a volume looks for the files of an earlier cleaning, so that tests see only their own jobs.
pub(super) fn end_first_clean(volume: &mut Driver) {
    volume.call(|volume| volume.cleaner.go_on(&mut volume.partitions.logs, &mut volume.cx));
    finish(volume);
}

/// Returns the new end of the log.
pub(super) fn append(volume: &mut Driver, index: u32, batches: u64) -> u64 {
    for changed_ms in 0..batches {
        if index == AREA {
            let value = Some(GroupValue { has_members: true, changed_ms, session_ms: 0 });
            let change = Change::Group { group: "g".to_owned(), value };
            volume
                .offset_stores_mut()
                .commit(&partition(index), &[change], LeaderEpoch(1), S, WALL_MS)
                .unwrap();
        } else {
            let one = batch(&[&[b'v'; 1500]], None);
            volume.append_as_leader(&partition(index), one, LeaderEpoch(1), S, WALL_MS).unwrap();
        }
    }
    volume.log(&partition(index)).unwrap().log_end.get()
}

/// Runs the waiting jobs. The volume does not know their results yet.
pub(super) fn run(volume: &mut Driver) -> Vec<JobDone> {
    volume.take_jobs().into_iter().map(|job| job.run().unwrap()).collect()
}

pub(super) fn tell(volume: &mut Driver, done: Vec<JobDone>) -> Vec<Finished> {
    done.into_iter().for_each(|done| volume.job_done(done));
    volume.take_finished()
}

pub(super) fn finish(volume: &mut Driver) -> Vec<Finished> {
    let done = run(volume);
    tell(volume, done)
}

pub(super) fn durable(volume: &Driver, index: u32) -> u64 {
    volume.log(&partition(index)).unwrap().durable_end.get()
}

pub(super) fn after_power_loss(disk: &MemoryDisk, volume: Driver) -> Driver {
    drop(volume);
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    open(shared(disk), S).0
}

#[test]
fn one_job_syncs_many_logs_and_what_it_covers_survives_a_power_loss() {
    let (disk, mut volume) = busy([LOG, AREA]);
    let mut ends = [0, 0];
    // The last round begins new segments.
    for batches in [1, 1, 100] {
        let before = ends;
        ends = [LOG, AREA].map(|index| append(&mut volume, index, batches));
        assert!(volume.begin_sync(&partition(LOG)) && volume.begin_sync(&partition(AREA)));
        let done = run(&mut volume);
        assert_eq!((done.len(), [LOG, AREA].map(|index| durable(&volume, index))), (1, before));
        append(&mut volume, LOG, 1);
        append(&mut volume, AREA, 1);
        assert_eq!(tell(&mut volume, done), [LOG, AREA].map(|index| Finished::Synced(partition(index))));
        assert_eq!([LOG, AREA].map(|index| durable(&volume, index)), ends);
    }
    let mut volume = after_power_loss(&disk, volume);
    assert_eq!([LOG, AREA].map(|index| append(&mut volume, index, 0)), ends);
}

#[test]
fn a_record_behind_a_job_without_work_waits_for_the_next_job_and_not_for_the_owner() {
    for index in [LOG, AREA] {
        let (_disk, mut volume) = busy([index]);
        assert!(volume.begin_sync(&partition(index)));
        let done = run(&mut volume);
        let end = append(&mut volume, index, 1);
        assert!(volume.begin_sync(&partition(index)));
        assert_eq!(tell(&mut volume, done), [Finished::Synced(partition(index))]);
        assert_eq!(durable(&volume, index), 0);
        assert_eq!(finish(&mut volume), [Finished::Synced(partition(index))]);
        assert_eq!(durable(&volume, index), end);
    }
}

#[test]
fn a_late_sync_does_not_count_for_other_records_at_the_same_offsets() {
    for (index, deletes) in [(LOG, false), (LOG, true), (AREA, false), (AREA, true)] {
        let (_disk, mut volume) = busy([index]);
        append(&mut volume, index, 3);
        assert!(volume.begin_sync(&partition(index)));
        let done = run(&mut volume);
        if deletes {
            volume.delete_partition(&partition(index)).unwrap();
            volume.create_partition(partition(index), settings_of(index), S).unwrap();
        } else {
            volume.truncate_tail(&partition(index), offset(0)).unwrap();
        }
        append(&mut volume, index, 3);
        tell(&mut volume, done);
        assert_eq!(durable(&volume, index), 0, "{index} {deletes}");
    }
}

#[test]
fn a_failed_sync_is_final() {
    for index in [LOG, AREA] {
        let (disk, mut volume) = busy([index]);
        append(&mut volume, index, 3);
        assert!(volume.begin_sync(&partition(index)));
        disk.set_sync_fails(true);
        assert_eq!(finish(&mut volume), [Finished::NotSynced(partition(index))]);
        disk.set_sync_fails(false);
        assert!(volume.facts().failure.is_some());
        assert!(!volume.begin_sync(&partition(index)) && volume.sync(&partition(index)).is_err());
        assert_eq!(durable(&volume, index), 0);

        volume.rebuild(2 * S, WALL_MS).unwrap();
        append(&mut volume, BUSY, 1);
        assert!(volume.unwritten_bytes() > 0, "a volume that is back in service has jobs again");
    }
}

#[test]
fn no_second_job_syncs_a_log_before_the_error_of_the_first_is_known() {
    let (disk, mut volume) = busy([LOG]);
    append(&mut volume, LOG, 200);
    volume.tick(20 * S, WALL_MS + 19_000, &ReplicaGuards::new());
    disk.set_sync_fails(true);
    let upkeep = run(&mut volume);
    disk.set_sync_fails(false);
    append(&mut volume, BUSY, 1);
    assert!(volume.begin_sync(&partition(LOG)));
    assert_eq!(finish(&mut volume), []);
    tell(&mut volume, upkeep);
    assert_eq!((finish(&mut volume), durable(&volume, LOG)), (vec![Finished::NotSynced(partition(LOG))], 0));
}

#[test]
fn each_of_many_busy_logs_gets_its_turn() {
    let (_disk, mut volume) = busy(10..80);
    for _ in 0..3 {
        for index in 10..80 {
            append(&mut volume, index, 1);
            assert!(volume.begin_sync(&partition(index)));
        }
        finish(&mut volume);
    }
    assert!((10..80).all(|index| durable(&volume, index) > 0));
}

#[test]
fn a_job_creates_a_log_once_and_durably() {
    for index in [LOG, AREA] {
        let ((disk, mut volume), new) = (busy([]), partition(index));
        assert!(
            volume.begin_creation(new, &settings_of(index))
                && volume.begin_creation(new, &settings_of(index))
        );
        let done = run(&mut volume);
        assert!(done.len() == 1 && volume.log(&new).is_none());
        assert!(matches!(
            volume.create_partition(new, settings_of(index), S),
            Err(AppendError::Later { .. })
        ));
        assert_eq!(tell(&mut volume, done), [Finished::Created]);
        assert_eq!(volume.is_offset_store(&new), index == AREA);
        assert!(!volume.begin_creation(new, &settings_of(index)), "it would replace the files");
        assert!(after_power_loss(&disk, volume).log(&new).is_some());
    }
}

#[test]
fn jobs_also_work_for_the_first_log_of_a_volume() {
    let (mut volume, _) = open(shared(&MemoryDisk::new(MemoryDiskSettings::plain(64 << 20))), S);
    volume.set_order(JobOrder::ByOwner);
    assert!(volume.begin_creation(partition(LOG), &settings_of(LOG)));
    assert_eq!(finish(&mut volume), [Finished::Created]);
    append(&mut volume, LOG, 2);
    assert!(volume.begin_sync(&partition(LOG)));
    assert_eq!((finish(&mut volume), durable(&volume, LOG)), (vec![Finished::Synced(partition(LOG))], 2));
    assert!(volume.begin_change(&partition(LOG), LogChange::Truncate(offset(1))));
}

#[test]
fn a_job_removes_a_deleted_log_before_another_creates_it_again() {
    for (index, comes_back) in [(LOG, false), (LOG, true), (AREA, false), (AREA, true)] {
        let ((disk, mut volume), log) = (busy([index]), partition(index));
        append(&mut volume, index, 3);
        volume.sync(&log).unwrap();
        // Any sync of the owner would fail.
        disk.set_sync_fails(true);
        assert!(volume.delete_partition(&log).unwrap() > 0);
        assert!(!comes_back || volume.begin_creation(log, &settings_of(index)));
        disk.set_sync_fails(false);
        let finished = finish(&mut volume);
        assert_eq!((volume.log(&log), volume.facts().pending_bytes), (None, 0));
        if comes_back {
            assert_eq!(finished, [Finished::Created]);
            assert!(volume.begin_creation(log, &settings_of(index)));
            assert_eq!(finish(&mut volume), [Finished::Created]);
        }
        let end = after_power_loss(&disk, volume).log(&log).map(|log| log.log_end);
        assert_eq!(end, comes_back.then(|| offset(0)));
    }
}

#[test]
fn the_owner_gets_the_error_if_a_job_finds_no_room_for_a_log() {
    let ((disk, mut volume), new) = (busy([]), partition(LOG));
    assert!(volume.begin_creation(new, &small_segments()));
    disk.take_all_bytes();
    assert_eq!(finish(&mut volume), [Finished::Created]);
    assert!(!volume.begin_creation(new, &small_segments()));
    assert!(matches!(volume.create_partition(new, small_segments(), S), Err(AppendError::OutOfSpace(_))));
}

#[test]
fn only_a_read_of_cold_records_waits_for_a_job_and_only_once() {
    let ((disk, mut volume), log) = (busy([LOG]), partition(LOG));
    append(&mut volume, LOG, 200);
    assert!(!volume.read_soon(&log, offset(0), 1));
    disk.set_cold();
    assert!(!volume.read_soon(&log, offset(199), 1), "it was just written");
    for from in [offset(0), offset(100)] {
        assert!(volume.read_soon(&log, from, 1) && volume.read_soon(&log, from, 1));
        let [job] = volume.take_jobs().try_into().unwrap();
        assert_eq!(job.kind(), JobKind::Read);
        assert_eq!(tell(&mut volume, vec![job.run().unwrap()]), [Finished::Read(log)]);
        assert!(!volume.read_soon(&log, from, 1));
    }
}

#[test]
fn a_read_that_finds_all_places_taken_waits_for_one() {
    let ((disk, mut volume), other) = (busy([LOG]), partition(BUSY));
    append(&mut volume, LOG, 700);
    append(&mut volume, BUSY, 200);
    finish(&mut volume);
    disk.set_cold();
    assert!((0..512).all(|from| volume.read_soon(&partition(LOG), offset(from), 1)));
    assert!(volume.read_soon(&other, offset(0), 1) && volume.search_soon(&other, 0));
    let done = run(&mut volume);
    assert_eq!(done.len(), 512);
    assert!(tell(&mut volume, done).contains(&Finished::Read(other)));
    assert!(volume.read_soon(&other, offset(0), 1));
    assert_eq!(finish(&mut volume), [Finished::Read(other)]);
}

#[test]
fn a_new_leader_leaves_the_trim_of_a_full_area_to_a_job() {
    let (area, (_, mut former), (disk, mut volume)) = (partition(AREA), busy([AREA]), busy([AREA]));
    // The follower copies all commits, but none of the trims.
    loop {
        let (from, end) = (append(&mut former, AREA, 0), offset(append(&mut former, AREA, 1)));
        let batches = former.read(&area, offset(from), end, usize::MAX).unwrap();
        if volume.append_as_follower(&area, batches, S, WALL_MS).is_err() {
            break;
        }
        former.sync(&area).unwrap();
        former.set_high_watermark(&area, end);
        former.settle_offsets(&area).unwrap();
        finish(&mut former);
    }
    let end = volume.sync(&area).unwrap();
    volume.set_high_watermark(&area, end);
    disk.set_sync_fails(true);
    assert_eq!(volume.settle_offsets(&area), Ok(true));
    disk.set_sync_fails(false);
    let change = [Change::Group { group: "g".repeat(200), value: None }];
    let refused = volume.offset_stores_mut().commit(&area, &change, LeaderEpoch(2), S, WALL_MS);
    assert_eq!(refused, Err(OffsetsError::Busy), "the old start is still the durable one");
    finish(&mut volume);
    volume.offset_stores_mut().commit(&area, &change, LeaderEpoch(2), S, WALL_MS).unwrap();
}

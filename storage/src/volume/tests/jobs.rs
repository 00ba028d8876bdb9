//! Work that other threads do for a volume.

use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;

use super::world::*;
use crate::fs::Disk as _;
use crate::fs::classify::Operation;
use crate::fs::faulty::FaultyDisk;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::log::{FlushPolicy, LogSettings};
use crate::volume::{Driver, Job, JobKind, JobOrder, ReplicaGuards, VolumeSettings};

const S: Duration = Duration::from_secs(1);

fn helped(settings: LogSettings) -> (MemoryDisk, Driver) {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (mut volume, _) = open(shared(&disk), S);
    volume.set_order(JobOrder::ByOwner);
    volume.create_partition(partition(0), settings, S).unwrap();
    super::soon::end_first_clean(&mut volume);
    (disk, volume)
}

fn append(volume: &mut Driver, records: u32, now: Duration) {
    for _ in 0..records {
        let one = batch(&[&[b'v'; 1500]], None);
        volume.append_as_leader(&partition(0), one, LeaderEpoch(1), now, WALL_MS).unwrap();
    }
}

/// Does the upkeep and returns the new jobs.
fn tick(volume: &mut Driver, now: Duration) -> Vec<Job> {
    volume.tick(now, WALL_MS, &ReplicaGuards::new());
    volume.take_jobs()
}

/// Does the upkeep and runs all new jobs. Returns true if there were any.
fn run_all(volume: &mut Driver, now: Duration) -> bool {
    let jobs = tick(volume, now);
    let some = !jobs.is_empty();
    jobs.into_iter().for_each(|job| volume.job_done(job.run().unwrap()));
    some
}

fn durable(volume: &Driver) -> u64 {
    volume.log(&partition(0)).unwrap().durable_end.get()
}

/// Number of files in each directory for segments that are made in advance.
fn pooled_files(disk: &MemoryDisk) -> Vec<usize> {
    let files = |name: &str| disk.list(&format!("ahead/{name}")).unwrap().len();
    disk.list("ahead").unwrap().iter().map(|dir| files(&dir.name)).collect()
}

#[test]
fn logs_sync_side_by_side_and_one_sync_covers_all_records_that_waited() {
    let settings = LogSettings { flush: FlushPolicy::Ack, ..LogSettings::default() };
    let (_disk, mut volume) = helped(settings.clone());
    volume.create_partition(partition(1), settings, S).unwrap();
    let flushes = |volume: &mut Driver, index| {
        let one = batch(&[b"v"], None);
        volume.append_as_leader(&partition(index), one, LeaderEpoch(1), S, WALL_MS).unwrap();
        let _ = volume.flush(&partition(index)).unwrap();
        volume.take_jobs().into_iter().filter(|job| job.kind() == JobKind::Flush).collect::<Vec<_>>()
    };
    let slow = flushes(&mut volume, 0).remove(0);
    let other = flushes(&mut volume, 1).remove(0);
    assert_ne!(slow.lane(), other.lane());
    volume.job_done(other.run().unwrap());
    assert_eq!((durable(&volume), volume.log(&partition(1)).unwrap().durable_end.get()), (0, 1));

    assert!(flushes(&mut volume, 0).is_empty() && flushes(&mut volume, 0).is_empty());
    volume.job_done(slow.run().unwrap());
    let next = volume.take_jobs().remove(0);
    volume.job_done(next.run().unwrap());
    assert_eq!(durable(&volume), 3);
}

#[test]
fn nothing_counts_as_durable_before_the_volume_has_heard_that_it_is() {
    let (disk, mut volume) =
        helped(LogSettings { flush: FlushPolicy::Interval(S), ..LogSettings::default() });
    append(&mut volume, 3, S);
    let mut jobs = tick(&mut volume, 3 * S);
    assert_eq!((jobs.len(), durable(&volume)), (1, 0));
    let done = jobs.remove(0).run().unwrap();
    // Appends continue in the meantime. Each log has only one job at a time.
    append(&mut volume, 2, 3 * S);
    assert!(tick(&mut volume, 5 * S).is_empty());
    assert_eq!(durable(&volume), 0);
    volume.job_done(done);
    assert_eq!(durable(&volume), 3);
    drop(volume);
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    let (mut volume, _) = open(shared(&disk), S);
    assert_eq!(read_all(&mut volume, &partition(0), None).len(), 3);
}

#[test]
fn a_cut_overtakes_a_sync() {
    let (_disk, mut volume) =
        helped(LogSettings { flush: FlushPolicy::Interval(S), ..LogSettings::default() });
    append(&mut volume, 9, S);
    let mut jobs = tick(&mut volume, 3 * S);
    let done = jobs.remove(0).run().unwrap();
    volume.truncate_tail(&partition(0), offset(2)).unwrap();
    append(&mut volume, 9, 3 * S);
    let before = durable(&volume);
    volume.job_done(done);
    assert_eq!(durable(&volume), before, "those are other records");
}

#[test]
fn sealed_segments_are_synced_as_they_come_and_keep_no_spare_blocks() {
    let (disk, mut volume) = helped(small_segments());
    append(&mut volume, 200, S);
    let segments = volume.log(&partition(0)).unwrap().segments;
    assert!(segments > 2, "{segments}");
    while run_all(&mut volume, 2 * S) {}
    assert_eq!(durable(&volume), 0, "not at once");
    while run_all(&mut volume, 20 * S) {}
    assert!(durable(&volume) > 100, "{}", durable(&volume));
    let taken = (64 << 20) - disk.available_bytes();
    let facts = volume.facts();
    let preallocated = facts.preallocated_bytes;
    assert!(taken <= facts.used_bytes + facts.reserve_bytes + preallocated + (1 << 20), "{taken} {facts:?}");
}

#[test]
fn a_log_that_fills_segments_quickly_finds_the_next_ones_made() {
    let (disk, mut volume) = helped(small_segments());
    append(&mut volume, 200, S);
    while run_all(&mut volume, 2 * S) {}
    let pooled = || pooled_files(&disk).iter().sum::<usize>();
    let before = volume.log(&partition(0)).unwrap().segments;
    let made = (before - 1).min(16);
    assert_eq!(pooled(), made * 4, "four files for each segment");
    assert!(pooled_files(&disk).iter().all(|files| *files == 4), "a directory for each");
    while volume.log(&partition(0)).unwrap().segments < before + 2 {
        append(&mut volume, 1, 2 * S);
    }
    volume.take_jobs().into_iter().for_each(|job| volume.job_done(job.run().unwrap()));
    assert_eq!(pooled(), (made - 2) * 4);
    let free = disk.available_bytes() + volume.facts().preallocated_bytes;
    volume.sync(&partition(0)).unwrap();
    let synced = volume.log(&partition(0)).unwrap().log_end;
    // The log no longer needs segments in advance. While they are removed, the disk never seems to be fuller.
    loop {
        let jobs = tick(&mut volume, 9 * S);
        assert!(disk.available_bytes() + volume.facts().preallocated_bytes >= free);
        if jobs.is_empty() {
            break;
        }
        for job in jobs {
            volume.job_done(job.run().unwrap());
        }
    }
    assert_eq!(pooled(), 0);
    assert!(disk.available_bytes() + volume.facts().preallocated_bytes >= free);
    drop(volume);
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    let (volume, report) = open(shared(&disk), S);
    assert!(report.damaged.is_empty());
    assert_eq!(volume.log(&partition(0)).unwrap().log_end, synced);
}

#[test]
fn the_next_run_removes_segments_that_were_made_in_advance() {
    let (disk, mut volume) = helped(small_segments());
    append(&mut volume, 200, S);
    while run_all(&mut volume, 2 * S) {}
    assert!(pooled_files(&disk).contains(&4));
    drop(volume);
    drop(open(shared(&disk), S));
    assert!(pooled_files(&disk).iter().all(|files| *files == 0));
}

#[test]
fn one_sync_of_a_directory_serves_all_its_sealed_segments() {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (watched, calls) = FaultyDisk::new(shared(&disk));
    let (mut volume, _) = open(std::sync::Arc::new(watched), S);
    volume.set_order(JobOrder::ByOwner);
    volume.create_partition(partition(0), small_segments(), S).unwrap();
    for round in 1..=2 {
        append(&mut volume, 200, round * 20 * S);
        calls.reset();
        while run_all(&mut volume, (round + 1) * 20 * S) {}
        let is_of_log = |(call, path): &&(Operation, String)| {
            *call == Operation::SyncDir && path.starts_with("partitions/")
        };
        // The last sealed segment needs one of its own, for the name of the active segment.
        assert_eq!(calls.trace().iter().filter(is_of_log).count(), 2);
    }
    let synced = durable(&volume);
    assert!(synced > 300, "{synced}");
    drop(volume);
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    let (mut volume, report) = open(shared(&disk), S);
    assert!(report.damaged.is_empty());
    assert!(read_all(&mut volume, &partition(0), None).len() as u64 >= synced);
}

#[test]
fn a_log_that_grows_fast_gets_its_checkpoints_early() {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let settings = VolumeSettings { checkpoint_bytes: 100_000, ..settings() };
    let (mut volume, _) = Driver::open(shared(&disk), settings, S, WALL_MS).unwrap();
    volume.set_order(JobOrder::ByOwner);
    volume.create_partition(partition(0), LogSettings::default(), S).unwrap();
    let checkpoints = [40, 40, 40, 40].map(|records| {
        append(&mut volume, records, S);
        let jobs = tick(&mut volume, S);
        let count = jobs.iter().filter(|job| job.kind() == JobKind::Sync).count();
        jobs.into_iter().for_each(|job| volume.job_done(job.run().unwrap()));
        count
    });
    assert_eq!((checkpoints, durable(&volume)), ([0, 1, 0, 1], 0));
}

#[test]
fn a_failed_sync_fails_the_volume() {
    let (disk, mut volume) =
        helped(LogSettings { flush: FlushPolicy::Interval(S), ..LogSettings::default() });
    append(&mut volume, 3, S);
    let mut jobs = tick(&mut volume, 3 * S);
    disk.set_sync_fails(true);
    let done = jobs.remove(0).run().unwrap();
    volume.job_done(done);
    assert!(volume.facts().failure.is_some());
    disk.set_sync_fails(false);
    assert!(volume.sync(&partition(0)).is_err(), "a sync is never tried again");
    assert_eq!(durable(&volume), 0);
}

#[test]
fn a_checkpoint_that_comes_late_writes_nothing() {
    let (disk, mut volume) = helped(LogSettings::default());
    append(&mut volume, 9, S);
    let mut jobs = tick(&mut volume, 20 * S);
    assert_eq!(jobs.len(), 1);
    volume.trim_head(&partition(0), offset(5)).unwrap();
    let done = jobs.remove(0).run().unwrap();
    volume.job_done(done);
    drop(volume);
    let (volume, _) = open(shared(&disk), S);
    assert_eq!(volume.log(&partition(0)).unwrap().log_start, offset(5));
}

#[test]
fn a_deleted_log_stays_deleted_and_its_blocks_are_freed_by_others() {
    let (disk, mut volume) = helped(LogSettings::default());
    append(&mut volume, 1000, S);
    let late = tick(&mut volume, 20 * S);
    let before = disk.available_bytes();
    volume.delete_partition(&partition(0)).unwrap();
    let pending = volume.facts().pending_bytes;
    assert!(pending > 1_000_000, "{pending}");
    for job in late.into_iter().chain(volume.take_jobs()) {
        volume.job_done(job.run().unwrap());
    }
    assert!(disk.available_bytes() >= before + pending);
    assert_eq!(volume.facts().pending_bytes, 0);
    drop(volume);
    assert_eq!(open(shared(&disk), S).0.partitions(), []);
}

#[test]
fn a_closed_volume_has_no_jobs() {
    let (_disk, mut volume) = helped(LogSettings::default());
    append(&mut volume, 9, S);
    let jobs = tick(&mut volume, 20 * S);
    assert_eq!(jobs.len(), 1);
    volume.close(WALL_MS).unwrap();
    assert!(jobs.into_iter().all(|job| job.run().is_none()));
}

#[test]
fn segments_go_after_the_disk_has_the_decision() {
    let (disk, mut volume) = helped(small_segments());
    append(&mut volume, 200, S);
    volume.sync(&partition(0)).unwrap();
    volume.trim_head(&partition(0), offset(150)).unwrap();
    for job in volume.take_jobs() {
        volume.job_done(job.run().unwrap());
    }
    // This makes the removal of the files durable.
    append(&mut volume, 1, S);
    volume.sync(&partition(0)).unwrap();
    drop(volume);
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    let (volume, report) = open(shared(&disk), S);
    assert!(report.damaged.is_empty(), "{report:?}");
    assert_eq!(volume.log(&partition(0)).unwrap().log_start, offset(150));
}

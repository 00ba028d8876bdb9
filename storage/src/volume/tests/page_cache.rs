//! Advice to the page cache: new records are written soon, and old ones forgotten.

use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;

use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::log::LogSettings;
use crate::volume::{Backlog, Driver, JobKind, JobOrder};

const S: Duration = Duration::from_secs(1);
const MIB: u64 = 1 << 20;

fn helped(logs: u32) -> (MemoryDisk, Driver) {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(256 * MIB));
    let (mut volume, _) = open(shared(&disk), S);
    volume.set_order(JobOrder::ByOwner);
    let settings = LogSettings { segment_bytes_max: 4 * MIB, ..LogSettings::default() };
    (0..logs).for_each(|index| volume.create_partition(partition(index), settings.clone(), S).unwrap());
    (disk, volume)
}

/// Appends a little more than so many KiB.
fn append(volume: &mut Driver, index: u32, kib: usize) {
    let one = batch(&[&vec![b'v'; kib << 10]], None);
    volume.append_as_leader(&partition(index), one, LeaderEpoch(1), S, WALL_MS).unwrap();
}

/// Runs the waiting advice, as another thread does. Returns the number of such jobs.
fn advise(volume: &mut Driver) -> usize {
    let jobs = volume.take_jobs();
    let (advice, others): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| job.kind() == JobKind::Advise);
    let count = advice.len();
    for job in advice.into_iter().chain(others) {
        volume.job_done(job.run().unwrap());
    }
    count
}

#[test]
fn the_device_gets_new_records_every_8_mib_and_each_once() {
    let (disk, mut volume) = helped(1);
    let mut most = 0;
    for _ in 0..64 {
        append(&mut volume, 0, 512);
        most = most.max(volume.unwritten_bytes());
        advise(&mut volume);
    }
    assert!((8 * MIB..9 * MIB).contains(&most), "{most}");
    let started = disk.advised_bytes().0;
    assert!((24 * MIB..33 * MIB).contains(&started), "{started}");
    assert_eq!(volume.log(&partition(0)).unwrap().durable_end.get(), 0, "advice makes nothing durable");
}

#[test]
fn many_quiet_logs_are_written_too_but_less_often() {
    const LOGS: u32 = 500;
    let (disk, mut volume) = helped(LOGS);
    let mut rounds = Vec::new();
    // A round comes after four appends to each log, which are 20 KiB.
    for _ in 0..16 {
        (0..LOGS).for_each(|index| append(&mut volume, index, 5));
        let before = disk.advised_bytes().0;
        if advise(&mut volume) > 0 {
            rounds.push((disk.advised_bytes().0 - before) / MIB);
        }
    }
    assert!(matches!(rounds[..], [0, 0, 0, last] if last >= 36), "MiB in each round: {rounds:?}");
}

#[test]
fn only_durable_records_are_forgotten() {
    let (disk, mut volume) = helped(1);
    (0..24).for_each(|_| append(&mut volume, 0, 512));
    advise(&mut volume);
    volume.forget_cold();
    assert_eq!((advise(&mut volume), disk.advised_bytes().1), (0, 0), "nothing is durable yet");
    volume.sync(&partition(0)).unwrap();
    (0..24).for_each(|_| append(&mut volume, 0, 512));
    disk.set_sync_fails(true);
    let written = read_all(&mut volume, &partition(0), None);
    // Segments that were just read are kept, so ask twice.
    volume.forget_cold();
    volume.forget_cold();
    // The sync fails while the advice is on its way. Now only the page cache has the later records.
    let jobs = volume.take_jobs();
    volume.sync(&partition(0)).unwrap_err();
    jobs.into_iter().for_each(|job| volume.job_done(job.run().unwrap()));
    assert!(disk.advised_bytes().1 > 4 * MIB, "{:?}", disk.advised_bytes());
    assert!(read_all(&mut volume, &partition(0), None) == written, "records are gone");
}

#[test]
fn records_that_are_being_read_are_kept() {
    let (disk, mut volume) = helped(1);
    (0..24).for_each(|_| append(&mut volume, 0, 512));
    volume.sync(&partition(0)).unwrap();
    advise(&mut volume);
    let mut forgotten = || {
        let before = disk.advised_bytes().1;
        volume.forget_cold();
        advise(&mut volume);
        let forgotten = disk.advised_bytes().1 - before;
        volume.read(&partition(0), offset(0), offset(24), 1024).unwrap();
        forgotten
    };
    let (all, without_the_first) = (forgotten(), forgotten());
    assert!(all > 7 * MIB && without_the_first + 3 * MIB < all, "{all} {without_the_first}");
}

#[test]
fn producers_slow_down_and_then_wait_before_64_mib_wait_for_the_device() {
    const LOGS: u32 = 500;
    let (disk, mut volume) = helped(LOGS);
    // Rounds leave these bytes out, but they count.
    for _ in 0..8 {
        (0..LOGS).for_each(|index| append(&mut volume, index, 5));
        advise(&mut volume);
    }
    assert_eq!(disk.advised_bytes().0, 0);
    let mut seen = vec![volume.backlog()];
    while volume.backlog() != Backlog::Full {
        append(&mut volume, 0, 512);
        seen.push(volume.backlog());
        assert!(volume.cx.space.written_total() < 60 * MIB);
    }
    advise(&mut volume);
    seen.push(volume.backlog());
    seen.dedup_by_key(|backlog| std::mem::discriminant(backlog));
    let expected = matches!(seen[..], [Backlog::Small, Backlog::Large { .. }, Backlog::Full, Backlog::Small]);
    assert!(expected, "{seen:?}");
}

#[test]
fn each_step_of_a_long_round_makes_room_for_as_much_as_the_device_has_taken() {
    for logs in [1, 100] {
        let (disk, mut volume) = helped(logs);
        for index in (0..logs).cycle() {
            if volume.backlog() == Backlog::Full {
                break;
            }
            append(&mut volume, index, 256);
        }
        let (mut jobs, written) = (volume.take_jobs(), volume.cx.space.written_total());
        jobs.retain(|job| job.kind() == JobKind::Advise);
        assert!(jobs.len() >= 14, "{logs} logs: {} steps", jobs.len());
        for job in jobs {
            let given_before = disk.advised_bytes().0;
            volume.job_done(job.run().unwrap());
            let given = disk.advised_bytes().0;
            assert!(given - given_before <= 4 * MIB, "{logs} logs: from {given_before} to {given}");
            // No round takes the last block of a log.
            let unwritten = volume.unwritten_bytes();
            assert!(unwritten.abs_diff(written - given) <= u64::from(logs) * 4096, "{unwritten} {given}");
            assert_ne!(volume.backlog(), Backlog::Full);
        }
        assert_eq!(volume.backlog(), Backlog::Small);
    }
}

#[test]
fn the_device_has_enough_to_do_but_no_long_queue() {
    // On a disk of this size, one segment holds all records.
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(4096 * MIB));
    let (mut volume, _) = open(shared(&disk), S);
    volume.set_order(JobOrder::ByOwner);
    volume.create_partition(partition(0), LogSettings::default(), S).unwrap();
    let mut most = 0;
    // Short rounds, then a long one.
    for mib in [9, 9, 9, 50] {
        (0..2 * mib).for_each(|_| append(&mut volume, 0, 512));
        for job in volume.take_jobs() {
            volume.job_done(job.run().unwrap());
            most = most.max(disk.advised_bytes().0 - disk.awaited_end());
        }
    }
    assert!((8 * MIB..=16 * MIB).contains(&most), "{most}");
}

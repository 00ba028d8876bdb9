//! With jobs, the owner reads nothing from the device and creates no segment.

use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;

use super::soon::{AREA, LOG, S, after_power_loss, append, busy, finish, run, tell};
use super::world::*;
use crate::fs::Disk;
use crate::fs::memory::MemoryDisk;
use crate::volume::{Driver, Finished, JobKind, ReplicaGuards};

const BUSY: u32 = 2;
const BYTES: u64 = 1600;

/// Does work of the owner after the page cache has dropped everything.
fn cold<T>(disk: &MemoryDisk, volume: &mut Driver, work: impl FnOnce(&mut Driver) -> T) -> T {
    disk.drop_pages();
    without_reads(disk, volume, work)
}

fn without_reads<T>(disk: &MemoryDisk, volume: &mut Driver, work: impl FnOnce(&mut Driver) -> T) -> T {
    let before = disk.device_reads();
    let result = work(volume);
    assert_eq!(disk.device_reads(), before, "the owner has waited for the device");
    result
}

fn append_at(volume: &mut Driver, index: u32, now: Duration) {
    let one = batch(&[&[b'v'; 1500]], None);
    volume.append_as_leader(&partition(index), one, LeaderEpoch(1), now, WALL_MS).unwrap();
}

fn segments(volume: &Driver) -> usize {
    volume.log(&partition(LOG)).unwrap().segments
}

#[test]
fn jobs_do_all_reads_of_appends_rolls_upkeep_trims_and_commits() {
    let ((disk, mut volume), log) = (busy([LOG, AREA]), partition(LOG));
    let (mut now, mut prepared) = (S, 0);
    for round in 1..=200 {
        // After the long pauses the log is at rest.
        now += if round % 7 == 0 { 40 * S } else { 2 * S };
        append_at(&mut volume, BUSY, now);
        for _ in 0..3 {
            cold(&disk, &mut volume, |volume| volume.tick(now, WALL_MS, &ReplicaGuards::new()));
            finish(&mut volume);
        }
        assert!(round % 7 > 0 || !volume.partitions.logs.get(&log).unwrap().log().is_open());
        if cold(&disk, &mut volume, |volume| volume.prepare_soon(&log, BYTES, now, WALL_MS)) {
            assert_eq!(finish(&mut volume), [Finished::Prepared(log)]);
            prepared += 1;
        }
        assert!(!volume.prepare_soon(&log, BYTES, now, WALL_MS));
        without_reads(&disk, &mut volume, |volume| append_at(volume, LOG, now));
        volume.set_high_watermark(&log, offset(round));
        cold(&disk, &mut volume, |volume| volume.keep_high_watermark(&log));
        cold(&disk, &mut volume, |volume| volume.trim_head(&log, offset(round / 2)).unwrap());
        finish(&mut volume);
        volume.sync(&log).unwrap();
    }
    assert!(prepared > 150 && segments(&volume) > 1, "{prepared}");
    assert_eq!(read_all(&mut volume, &log, None).len(), 100);
    cold(&disk, &mut volume, |volume| volume.delete_partition(&log).unwrap());
}

#[test]
fn commits_of_offsets_read_nothing_while_they_go_round_the_ring() {
    let ((disk, mut volume), area) = (busy([AREA]), partition(AREA));
    for _ in 0..2000 {
        let end = cold(&disk, &mut volume, |volume| append(volume, AREA, 1));
        volume.sync(&area).unwrap();
        volume.set_high_watermark(&area, offset(end));
        volume.settle_offsets(&area).unwrap();
        finish(&mut volume);
    }
    let before = volume.log(&area).unwrap();
    let after = after_power_loss(&disk, volume).log(&area).unwrap();
    assert!(
        before.log_start > offset(1000) && !after.damaged && after.log_end == before.log_end,
        "{after:?}"
    );
}

#[test]
fn a_job_reads_old_commits_for_a_follower() {
    let ((disk, mut volume), area) = (busy([AREA]), partition(AREA));
    let end = offset(append(&mut volume, AREA, 100));
    assert!(!volume.read_soon(&area, offset(0), 1 << 20));
    assert!(cold(&disk, &mut volume, |volume| volume.read_soon(&area, offset(0), 1 << 20)));
    assert_eq!(finish(&mut volume), [Finished::Read(area)]);
    assert!(!volume.read_soon(&area, offset(0), 1 << 20));
    let commits =
        without_reads(&disk, &mut volume, |volume| volume.read(&area, offset(0), end, 1 << 20).unwrap());
    assert_eq!(plimsoll_proto::batch::iter_batches(&commits).count(), 100);
}

#[test]
fn a_job_creates_the_segment_that_is_not_ready() {
    let ((disk, mut volume), log) = (busy([LOG]), partition(LOG));
    let files = || disk.list(&format!("partitions/{log}")).unwrap().len();
    let mut records = 0;
    while !volume.prepare_soon(&log, BYTES, S, WALL_MS) {
        records = append(&mut volume, LOG, 1);
        assert_eq!((segments(&volume), files()), (1, 4));
    }
    let [job] = volume.take_jobs().try_into().unwrap();
    assert_eq!((job.kind(), files()), (JobKind::Prepare, 4));
    assert_eq!(tell(&mut volume, vec![job.run().unwrap()]), [Finished::Prepared(log)]);
    assert_eq!((segments(&volume), files()), (2, 7));
    append(&mut volume, LOG, 1);
    volume.sync(&log).unwrap();
    assert_eq!(read_all(&mut after_power_loss(&disk, volume), &log, None).len() as u64, records + 1);
}

#[test]
fn an_append_waits_only_once_for_a_segment_that_the_job_could_not_create() {
    let ((disk, mut volume), log) = (busy([LOG]), partition(LOG));
    while !volume.prepare_soon(&log, BYTES, S, WALL_MS) {
        append(&mut volume, LOG, 1);
    }
    disk.take_all_bytes();
    assert_eq!((finish(&mut volume), segments(&volume)), (vec![Finished::Prepared(log)], 1));
    disk.release();
    assert!(!volume.prepare_soon(&log, BYTES, S, WALL_MS));
    append(&mut volume, LOG, 1);
    assert_eq!(segments(&volume), 2);
}

#[test]
fn a_log_that_is_alone_gets_a_job_too() {
    let (disk, mut volume) = busy([]);
    disk.drop_pages();
    assert!(volume.prepare_soon(&partition(BUSY), 1 << 30, 5 * S, WALL_MS));
}

#[test]
fn the_job_of_a_checkpoint_writes_the_index_unless_a_cut_has_come_first() {
    for (is_cut, has_run) in [(false, true), (true, true), (true, false)] {
        let ((disk, mut volume), log) = (busy([LOG]), partition(LOG));
        append(&mut volume, LOG, 20);
        let entries = || {
            let index = format!("partitions/{log}/{:020}.index", 0);
            let file = disk.open(&index, crate::fs::OpenMode::Read).unwrap();
            crate::segment::IndexFile::new(file, crate::segment::IndexKind::Offsets, offset(0))
                .contents()
                .unwrap()
                .entries
        };
        volume.tick(12 * S, WALL_MS, &ReplicaGuards::new());
        assert_eq!(entries(), []);
        let done = if has_run { run(&mut volume) } else { Vec::new() };
        assert_eq!(entries().len(), if has_run { 6 } else { 0 });
        if is_cut {
            volume.truncate_tail(&log, offset(1)).unwrap();
            for _ in 0..8 {
                let large = batch(&[&[b'v'; 5000]], None);
                volume.append_as_leader(&log, large, LeaderEpoch(1), 12 * S, WALL_MS).unwrap();
            }
        }
        tell(&mut volume, done);
        finish(&mut volume);
        volume.tick(24 * S, WALL_MS, &ReplicaGuards::new());
        finish(&mut volume);
        let offsets: Vec<u64> = entries().into_iter().map(|(offset, _)| offset).collect();
        let expected = if is_cut { vec![2, 3, 4, 5, 6, 7, 8] } else { vec![3, 6, 9, 12, 15, 18] };
        assert_eq!(offsets, expected, "{is_cut} {has_run}");
    }
}

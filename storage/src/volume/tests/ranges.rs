//! Reads that the volume leaves to another thread.

use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, Offset};

use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::fs::{Disk as _, OpenMode};
use crate::log::{BatchesOrRange, LogSettings, ReadError, ReadRange};
use crate::volume::{Driver, ReplicaGuards};

const S: Duration = Duration::from_secs(1);
const MIB: usize = 1 << 20;

/// A log with five batches of 40 KiB.
fn written() -> (MemoryDisk, Driver) {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (mut volume, _) = open(shared(&disk), S);
    volume.create_partition(partition(0), LogSettings::default(), S).unwrap();
    append(&mut volume, 5, 1);
    (disk, volume)
}

fn append(volume: &mut Driver, batches: u32, epoch: u8) {
    for _ in 0..batches {
        let one = batch(&[&vec![epoch; 40 << 10]], None);
        volume.append_as_leader(&partition(0), one, LeaderEpoch(epoch.into()), S, WALL_MS).unwrap();
    }
}

fn range(volume: &mut Driver, from: u64, limit: u64, max_bytes: usize) -> Box<ReadRange> {
    match volume.read_or_range(&partition(0), offset(from), offset(limit), max_bytes).unwrap() {
        BatchesOrRange::Range(range) => range,
        BatchesOrRange::Batches(_) => panic!("the read is large"),
    }
}

fn segment_path() -> String {
    format!("partitions/{}/{:020}.log", partition(0), 0)
}

#[test]
fn a_range_has_the_batches_of_the_same_read() {
    let (_disk, mut volume) = written();
    for (from, limit, max_bytes, end) in
        [(0, 5, MIB, 5), (1, 3, MIB, 3), (1, 5, 100 << 10, 3), (2, 5, 32 << 10, 3)]
    {
        let expected = volume.read(&partition(0), offset(from), offset(limit), max_bytes).unwrap();
        assert_eq!(range(&mut volume, from, limit, max_bytes).read(|_| true), Some((expected, offset(end))));
    }
    let small = volume.read_or_range(&partition(0), offset(0), offset(5), 1000).unwrap();
    assert!(matches!(small, BatchesOrRange::Batches(batches) if batches.len() > 40 << 10));
}

#[test]
fn a_range_gives_nothing_once_other_batches_have_taken_its_place() {
    let (_disk, mut volume) = written();
    let before = range(&mut volume, 2, 5, MIB);
    volume.truncate_tail(&partition(0), offset(1)).unwrap();
    append(&mut volume, 4, 2);
    assert_eq!(before.read(|_| true), None);
}

#[test]
fn a_range_ends_before_damage_and_only_the_volume_declares_it() {
    let (disk, mut volume) = written();
    disk.open(&segment_path(), OpenMode::Write).unwrap().write_at(b"damage", 100 << 10).unwrap();
    assert_eq!(range(&mut volume, 0, 5, MIB).read(|_| true).map(|(_, end)| end), Some(offset(2)));
    assert_eq!(range(&mut volume, 2, 5, MIB).read(|_| true), None);
    assert_eq!(volume.damaged(&partition(0)).count(), 0);
    let read = volume.read(&partition(0), offset(2), offset(5), MIB);
    assert_eq!(read, Err(ReadError::Damaged { from: offset(2), to: offset(3) }));
}

#[test]
fn a_range_waits_for_no_device_and_takes_no_memory_without_asking() {
    let (disk, mut volume) = written();
    assert_eq!(
        range(&mut volume, 0, 5, 32 << 10).read(|bytes| bytes <= 32 << 10),
        None,
        "the batch is larger"
    );
    let cold = range(&mut volume, 0, 5, MIB);
    volume.sync(&partition(0)).unwrap();
    disk.drop_pages();
    let device_reads = disk.device_reads();
    assert_eq!((cold.read(|_| true), disk.device_reads()), (None, device_reads));
}

#[test]
fn a_range_that_nobody_reads_holds_no_space() {
    let (disk, mut volume) = written();
    let unread = range(&mut volume, 0, 5, MIB);
    volume.delete_partition(&partition(0)).unwrap();
    assert!(disk.open(&segment_path(), OpenMode::Read).is_err());
    assert_eq!((disk.unlinked_open_bytes(), unread.read(|_| true)), (0, None));
}

#[test]
fn a_log_without_appends_stays_open_while_it_is_read() {
    let (_disk, mut volume) = written();
    let mut open_after = |seconds: std::ops::Range<u32>, is_read: bool| {
        let mut open_files = Vec::new();
        for second in seconds {
            volume.tick(S * second, WALL_MS, &ReplicaGuards::new());
            open_files.push(volume.partitions.logs.open_files());
            if is_read {
                volume.read(&partition(0), Offset::ZERO, offset(5), MIB).unwrap();
            }
        }
        open_files
    };
    open_after(1..60, true);
    assert_eq!(open_after(60..120, true), [1; 60]);
    assert_eq!(open_after(120..200, false).last(), Some(&0));
}

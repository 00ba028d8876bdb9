//! No append is refused while the volume holds blocks that it does not use.

use std::time::Duration;

use super::worker::*;
use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::log::{LogSettings, OnPressure};
use crate::space::Want;
use crate::volume::ReplicaGuard;

const CAPACITY: u64 = 96 * MIB;

fn start(logs: u32) -> Worker {
    Worker::start(&MemoryDisk::new(MemoryDiskSettings::plain(CAPACITY)), TICK, logs, &LogSettings::default())
}

/// Bytes that the volume reports as free, less those that no record and no small file takes.
fn misjudged(worker: &mut Worker) -> u64 {
    worker.ticks(1);
    worker.volume.facts().free_bytes.abs_diff(CAPACITY - worker.log(0).bytes)
}

/// Three of these records fill 86 % of a segment.
#[test]
fn large_records_fill_the_volume_up_to_the_mark() {
    let (mut worker, batch) = (start(1), batch_of(1, 900_000));
    while worker.produce(0, &batch).is_ok() {
        worker.ticks(1);
    }
    assert!(worker.log(0).bytes > CAPACITY / 100 * 93, "{:?}", worker.log(0));
}

#[test]
fn unused_blocks_of_sealed_segments_count_as_free_until_a_sync_frees_them_and_after_a_crash() {
    let (mut worker, batch) = (start(1), batch_of(1, 900_000));
    for _ in 0..30 {
        worker.produce(0, &batch).unwrap();
        assert!(misjudged(&mut worker) < MIB);
    }
    assert!(worker.log(0).preallocated_bytes > 2 * MIB);
    drop(worker.volume);
    let mut worker = Worker::start(&worker.disk, worker.now, 1, &LogSettings::default());
    assert!(worker.log(0).preallocated_bytes > 2 * MIB);
    for _ in 0..25 {
        assert!(misjudged(&mut worker) < MIB);
        worker.tick_after(Duration::from_secs(1));
    }
    assert_eq!(worker.log(0).preallocated_bytes, 0);
}

#[test]
fn an_append_gets_the_unused_blocks_of_other_logs_when_another_program_has_taken_the_rest() {
    let (mut worker, batch) = (start(33), batch_of(1, 60_000));
    for _ in 0..12 {
        (1..33).for_each(|index| worker.produce(index, &batch).unwrap());
    }
    assert!(worker.volume.facts().preallocated_bytes > CAPACITY / 100 * 7, "{:?}", worker.volume.facts());
    worker.disk.take_all_bytes();
    assert_eq!(worker.produce(0, &batch), Ok(()));
    assert!(worker.volume.level().level < plimsoll_proto::disk::DiskLevel::ReadOnly);
    assert_eq!(read_all(&mut worker.volume, &partition(0), None).len(), 1);
}

#[test]
fn a_plan_does_not_count_unused_blocks_as_gained() {
    let (mut worker, batch) = (start(1), batch_of(1, 900_000));
    (0..29).for_each(|_| worker.produce(0, &batch).unwrap());
    worker.configure(&LogSettings {
        on_pressure: OnPressure::Trim,
        min_retention: Duration::ZERO,
        ..LogSettings::default()
    });
    let log = worker.log(0);
    assert!(log.preallocated_bytes > 2 * MIB, "{log:?}");
    let guards = [(partition(0), ReplicaGuard { leads: true, ..ReplicaGuard::default() })].into();
    let plan = worker.volume.reclaim_plan(Want { bytes: CAPACITY, inodes: 0 }, &guards);
    assert!((log.bytes..log.bytes + MIB / 4).contains(&plan.bytes), "{} of {log:?}", plan.bytes);
}

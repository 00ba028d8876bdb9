//! The pool keeps only segments that a log will take.

use std::collections::BTreeSet;
use std::time::Duration;

use super::worker::{MIB, Worker, batch_of};
use super::world::partition;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::log::{CleaningPolicy, LogSettings};

const SMALL: u64 = 64 << 10;
const LARGE: u64 = 128 << 10;

fn with_segments(bytes: u64) -> LogSettings {
    LogSettings { segment_bytes_max: bytes, ..LogSettings::default() }
}

fn two_logs(settings: &LogSettings) -> Worker {
    Worker::start(
        &MemoryDisk::new(MemoryDiskSettings::plain(256 * MIB)),
        Duration::from_secs(10),
        2,
        settings,
    )
}

/// Appends `bytes` to a log before each tick. Returns the sizes of the segments that are ready then.
fn write(worker: &mut Worker, log: u32, bytes: usize, ticks: u32) -> BTreeSet<u64> {
    for _ in 0..ticks {
        worker.produce(log, &batch_of(1, bytes)).unwrap();
        worker.ticks(1);
    }
    worker.volume.partitions.logs.pool().ready.iter().map(|segment| segment.bytes).collect()
}

#[test]
fn the_segments_of_a_past_burst_make_way_for_those_of_another_log() {
    let mut worker = two_logs(&with_segments(SMALL));
    worker.volume.configure(&partition(1), with_segments(LARGE));
    assert_eq!(write(&mut worker, 1, 40_000, 60), [LARGE].into());
    assert!(write(&mut worker, 0, 40_000, 40).contains(&LARGE), "the burst may go on after two seconds");
    assert_eq!(write(&mut worker, 0, 4000, 120), [SMALL].into());
}

#[test]
fn the_rolls_of_the_cleaner_ask_for_no_segments() {
    let policy = CleaningPolicy { lag_max: Some(Duration::from_millis(500)), ..CleaningPolicy::default() };
    let mut worker = two_logs(&LogSettings { cleaning: Some(policy), ..with_segments(LARGE) });
    assert_eq!(write(&mut worker, 0, 100, 200), [].into());
    assert!(worker.volume.cleaning(&partition(0)).unwrap().passes >= 5);
    assert_eq!(write(&mut worker, 0, 40_000, 30), [LARGE].into(), "now appends fill the segments");
}

#[test]
fn small_segments_from_the_pool_take_no_more_room_than_the_volume_counts() {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(256 * MIB));
    let mut worker = Worker::start(&disk, Duration::from_secs(10), 1, &with_segments(SMALL));
    let uncounted_bytes = |worker: &Worker| {
        let facts = worker.volume.facts();
        (256 * MIB - disk.available_bytes()).saturating_sub(facts.used_bytes + facts.preallocated_bytes)
    };
    assert_eq!(write(&mut worker, 0, 40_000, 60), [SMALL].into());
    let before = uncounted_bytes(&worker);
    write(&mut worker, 0, 40_000, 100);
    let after = uncounted_bytes(&worker);
    assert!(after < before + SMALL, "{before} bytes were not counted, and 100 segments later {after}");
}

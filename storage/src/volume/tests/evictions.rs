//! Uploaded records leave a volume, and no others.

use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;

use super::world::*;
use crate::fs::Disk;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::inspect::find_logs;
use crate::log::{LogSettings, OnPressure, Tiering, TrimmedBy};
use crate::space::Observation;
use crate::volume::{Driver, ReplicaGuard, ReplicaGuards};

const APPENDED: Duration = Duration::from_secs(1);
const LATER: Duration = Duration::from_secs(100);
const RECORDS: u64 = 4000;

/// Log 0 has tiering, and pressure may trim log 1. Each has 4 MB.
fn filled(tiering: Tiering) -> (MemoryDisk, Driver) {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(32 << 20));
    let (mut volume, _) = open(shared(&disk), APPENDED);
    let trims =
        LogSettings { on_pressure: OnPressure::Trim, min_retention: Duration::ZERO, ..small_segments() };
    for (index, settings) in [(0, small_segments()), (1, trims)] {
        volume.create_partition(partition(index), settings, APPENDED).unwrap();
        for _ in 0..RECORDS / 10 {
            let batch = batch(&[&[b'v'; 1000][..]; 10], None);
            let appended =
                volume.append_as_leader(&partition(index), batch, LeaderEpoch(1), APPENDED, WALL_MS);
            volume.set_high_watermark(&partition(index), appended.unwrap().log_end);
        }
    }
    volume.configure(&partition(0), LogSettings { tiering: Some(tiering), ..small_segments() });
    (disk, volume)
}

/// Returns the starts of both logs after some ticks.
fn starts(disk: &MemoryDisk, volume: &mut Driver) -> [u64; 2] {
    let leads = ReplicaGuard { leads: true, ..ReplicaGuard::default() };
    let guards = ReplicaGuards::from([(partition(0), leads), (partition(1), leads)]);
    for now in (0..5).map(|tick| LATER + Duration::from_millis(100) * tick) {
        volume.observe(Observation::Sample(disk.space().unwrap()), now);
        volume.tick(now, WALL_MS + u64::try_from((now - APPENDED).as_millis()).unwrap(), &guards);
    }
    [0, 1].map(|index| volume.log(&partition(index)).unwrap().log_start.get())
}

#[test]
fn local_limits_evict_only_uploaded_records() {
    let uploaded = |to| Tiering { uploaded_to: offset(to), ..Tiering::default() };
    for (tiering, expected) in [
        (uploaded(RECORDS), 0..=0),
        (Tiering { age_max: Some(2 * LATER), ..uploaded(RECORDS) }, 0..=0),
        (Tiering { age_max: Some(APPENDED), ..uploaded(0) }, 0..=0),
        (Tiering { age_max: Some(APPENDED), ..uploaded(1000) }, 900..=1000),
        (Tiering { age_max: Some(APPENDED), ..uploaded(RECORDS) }, RECORDS..=RECORDS),
        (Tiering { bytes_max: Some(1_000_000), ..uploaded(RECORDS) }, 2900..=3020),
    ] {
        let (disk, mut volume) = filled(tiering);
        let [start, _] = starts(&disk, &mut volume);
        assert!(expected.contains(&start), "{start} with {tiering:?}");
    }
}

#[test]
fn eviction_comes_before_trimming() {
    let (disk, mut volume) = filled(Tiering { uploaded_to: offset(RECORDS), ..Tiering::default() });
    disk.take_bytes(disk.available_bytes() - (4 << 20));
    assert_eq!(starts(&disk, &mut volume), [RECORDS, 0]);
    assert_eq!(find_logs(&disk).unwrap()[0].verify(&disk).unwrap().trimmed_by, Some(TrimmedBy::Evicted));
}

#[test]
fn a_disk_without_a_free_byte_evicts_the_uploaded_records() {
    let (disk, mut volume) = filled(Tiering { uploaded_to: offset(2000), ..Tiering::default() });
    disk.take_bytes(disk.available_bytes());
    let [start, _] = starts(&disk, &mut volume);
    assert!((1900..=2000).contains(&start), "{start}");
}

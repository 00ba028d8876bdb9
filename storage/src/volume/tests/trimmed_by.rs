//! The decision that moved a log start is recorded together with it, for `plimsoll log verify`.

use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, Offset};

use super::world::*;
use crate::fs::Disk;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::inspect::find_logs;
use crate::log::{LogSettings, OnPressure, TrimmedBy};
use crate::space::{Observation, Want};
use crate::volume::{Driver, ReplicaGuard, ReplicaGuards};

const APPENDED: Duration = Duration::from_secs(1);
const LATER: Duration = Duration::from_secs(100_000);

fn produce(volume: &mut Driver) {
    let batch = batch(&[&[b'v'; 1000]], None);
    let appended = volume.append_as_leader(&partition(0), batch, LeaderEpoch(1), APPENDED, WALL_MS).unwrap();
    volume.set_high_watermark(&partition(0), appended.log_end);
}

fn shown(disk: &MemoryDisk) -> (Offset, Option<TrimmedBy>) {
    let found = find_logs(disk).unwrap()[0].verify(disk).unwrap();
    (found.log_start, found.trimmed_by)
}

fn tick(volume: &mut Driver, _: &MemoryDisk) {
    let leads = ReplicaGuard { leads: true, ..ReplicaGuard::default() };
    let wall_ms = WALL_MS + u64::try_from((LATER - APPENDED).as_millis()).unwrap();
    volume.tick(LATER, wall_ms, &ReplicaGuards::from([(partition(0), leads)]));
}

#[test]
fn every_decision_is_known_afterwards() {
    let kept = small_segments();
    let pressed =
        LogSettings { on_pressure: OnPressure::Trim, min_retention: Duration::ZERO, ..kept.clone() };
    type Decide = fn(&mut Driver, &MemoryDisk);
    let cases: [(TrimmedBy, LogSettings, Decide); 6] = [
        (TrimmedBy::Age, LogSettings { retention_age_max: Some(LATER / 2), ..kept.clone() }, tick),
        (TrimmedBy::Size, LogSettings { retention_bytes_max: Some(100_000), ..kept.clone() }, tick),
        (TrimmedBy::Pressure, pressed.clone(), |volume, disk| {
            disk.take_bytes(disk.available_bytes() - (1 << 20));
            volume.observe(Observation::Sample(disk.space().unwrap()), LATER);
            tick(volume, disk);
        }),
        (TrimmedBy::Operator, pressed, |volume, disk| {
            volume.reclaim_now(Want { bytes: 100_000, inodes: 0 });
            tick(volume, disk);
        }),
        (TrimmedBy::Operator, kept.clone(), |volume, _| {
            volume.delete_records(&partition(0), offset(100)).unwrap();
        }),
        (TrimmedBy::OtherCopy, kept, |volume, _| {
            volume.trim_head(&partition(0), offset(100)).unwrap();
        }),
    ];
    for (by, settings, decide) in cases {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(16 << 20));
        let (mut volume, _) = open(shared(&disk), APPENDED);
        volume.create_partition(partition(0), settings, APPENDED).unwrap();
        for _ in 0..300 {
            produce(&mut volume);
        }
        assert_eq!(shown(&disk), (Offset::ZERO, None), "{by:?}");
        decide(&mut volume, &disk);
        let start = volume.log(&partition(0)).unwrap().log_start;
        assert!(start > Offset::ZERO, "{by:?}: it has trimmed");
        assert_eq!(shown(&disk), (start, Some(by)));
        // The recorded decision survives a crash and later checkpoints.
        drop(volume);
        let (volume, _) = open(shared(&disk), LATER);
        volume.close(WALL_MS).unwrap();
        assert_eq!(shown(&disk), (start, Some(by)), "after two starts");
    }
}

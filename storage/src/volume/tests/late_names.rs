//! A log appends to a segment whose files do not have their names yet.

use std::sync::Arc;

use super::soon::{LOG, S, append, finish};
use super::world::*;
use crate::fs::classify::Operation;
use crate::fs::faulty::{Fault, FaultKind, Faults, FaultyDisk, Then};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::fs::{Disk, DiskError, SharedDisk};
use crate::inspect;
use crate::log::LogSettings;
use crate::volume::{Driver, JobOrder, ReplicaGuards};

const NO_SPACE: Fault = Fault { kind: FaultKind::NoSpace, call: 1, then: Then::StaysSo };

struct Rolled {
    memory: MemoryDisk,
    disk: SharedDisk,
    faults: Faults,
    /// Number of records.
    end: u64,
}

fn upkeep(volume: &mut Driver) {
    for _ in 0..5 {
        volume.tick(S, WALL_MS, &ReplicaGuards::new());
        finish(volume);
    }
}

/// A log has taken two segments, and no job has run since.
fn rolled() -> (Rolled, Driver) {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (disk, faults) = FaultyDisk::new(shared(&memory));
    let disk: SharedDisk = Arc::new(disk);
    let (mut volume, _) = open(Arc::clone(&disk), S);
    volume.set_order(JobOrder::ByOwner);
    volume.create_partition(partition(LOG), small_segments(), S).unwrap();
    append(&mut volume, LOG, 170);
    upkeep(&mut volume);
    faults.reset();
    let ready = volume.partitions.logs.pool().ready.len();
    let end = append(&mut volume, LOG, 90);
    assert_eq!(volume.partitions.logs.pool().ready.len() + 2, ready);
    (Rolled { memory, disk, faults, end }, volume)
}

impl Rolled {
    fn opened(&self, what: &str) -> Driver {
        let (volume, report) = open(Arc::clone(&self.disk), S);
        assert!(report.damaged.is_empty() && report.failed.is_empty(), "{what}: {report:?}");
        volume
    }

    fn has_all(&self, volume: &mut Driver, what: &str) {
        assert_eq!(read_all(volume, &partition(LOG), None).len() as u64, self.end, "{what}");
    }

    fn pooled_files(&self) -> usize {
        let files = |name: &str| self.memory.list(&format!("ahead/{name}")).unwrap().len();
        self.memory.list("ahead").unwrap().iter().map(|dir| files(&dir.name)).sum()
    }
}

#[test]
fn a_roll_changes_no_directory_and_closes_no_segment() {
    let (rolled, mut volume) = rolled();
    rolled.has_all(&mut volume, "at once");
    let changes = |(call, _): &&(Operation, String)| {
        matches!(call, Operation::Rename | Operation::Create | Operation::RemoveFile | Operation::SyncDir)
    };
    assert_eq!(rolled.faults.trace().iter().find(changes), None);
    let (files, handles) = (rolled.pooled_files(), rolled.memory.open_handles());
    finish(&mut volume);
    assert_eq!((rolled.pooled_files(), rolled.memory.open_handles()), (files - 8, handles - 2));
    rolled.has_all(&mut volume, "with the names");
}

#[test]
fn a_kill_at_any_call_of_the_job_or_of_the_next_start_loses_nothing() {
    for in_start in [false, true] {
        for call in 1.. {
            let (rolled, mut volume) = rolled();
            rolled.faults.arm(Fault { kind: FaultKind::Dead, call, then: Then::StaysSo });
            if in_start {
                drop(volume);
                drop(Driver::open(Arc::clone(&rolled.disk), settings(), S, WALL_MS));
            } else {
                finish(&mut volume);
                drop(volume);
            }
            let has_died = !rolled.faults.fired().is_empty();
            rolled.faults.disarm();
            let what = format!("call {call}, in the start: {in_start}");
            rolled.has_all(&mut rolled.opened(&what), &what);
            assert_eq!(rolled.pooled_files(), 0, "{what}");
            if !has_died {
                assert!(call > 8, "{what}");
                break;
            }
        }
    }
}

#[test]
fn the_offline_tools_see_all_records_after_a_kill_and_change_nothing() {
    let (rolled, volume) = rolled();
    drop(volume);
    let before = rolled.pooled_files();
    let disk = inspect::with_newest_segments(shared(&rolled.memory)).unwrap();
    let found = inspect::find_logs(disk.as_ref()).unwrap()[0].verify(disk.as_ref()).unwrap();
    assert_eq!((found.records, found.is_damaged(), rolled.pooled_files()), (rolled.end, false, before));
}

#[test]
fn a_sync_gives_the_names_first() {
    let (rolled, mut volume) = rolled();
    volume.sync(&partition(LOG)).unwrap();
    drop(volume);
    rolled.memory.power_loss(PowerLoss::LosesAllUnsynced);
    rolled.has_all(&mut rolled.opened("power loss"), "power loss");
}

#[test]
fn without_room_for_the_names_the_records_stay_readable_and_are_not_called_durable() {
    let (mut rolled, mut volume) = rolled();
    rolled.faults.arm(NO_SPACE);
    upkeep(&mut volume);
    assert!(matches!(volume.sync(&partition(LOG)), Err(DiskError::OutOfSpace { .. })));
    assert_eq!((volume.log(&partition(LOG)).unwrap().durable_end, volume.facts().failure), (offset(0), None));
    drop(volume);
    let mut volume = rolled.opened("full");
    rolled.has_all(&mut volume, "full");
    rolled.faults.disarm();
    volume.set_order(JobOrder::ByOwner);
    volume.configure(&partition(LOG), small_segments());
    upkeep(&mut volume);
    assert_eq!(rolled.pooled_files(), 0);
    rolled.end = volume.sync(&partition(LOG)).unwrap().get();
    drop(volume);
    rolled.memory.power_loss(PowerLoss::LosesAllUnsynced);
    rolled.has_all(&mut rolled.opened("room again"), "room again");
    assert_eq!(rolled.end, 260);
}

#[test]
fn records_that_were_cut_or_deleted_do_not_come_back() {
    let (rolled, mut volume) = rolled();
    volume.truncate_tail(&partition(LOG), offset(100)).unwrap();
    drop(volume);
    assert_eq!(rolled.opened("cut").log(&partition(LOG)).unwrap().log_end, offset(100));

    let (rolled, mut volume) = self::rolled();
    rolled.faults.arm(NO_SPACE);
    volume.delete_partition(&partition(LOG)).unwrap();
    finish(&mut volume);
    drop(volume);
    rolled.faults.disarm();
    assert_eq!((rolled.opened("deleted").partitions(), rolled.pooled_files()), (vec![], 0));
}

#[test]
fn on_a_busy_disk_a_slow_log_finds_its_next_segment_made() {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(1 << 30));
    let (mut volume, _) = open(shared(&memory), S);
    volume.set_order(JobOrder::ByOwner);
    let large = LogSettings { segment_bytes_max: 16 << 20, ..small_segments() };
    volume.create_partition(partition(LOG), large, S).unwrap();
    for (records, ready) in [(8000, 0), (2000, 1)] {
        append(&mut volume, LOG, records);
        upkeep(&mut volume);
        assert_eq!(volume.partitions.logs.pool().ready.len(), ready);
    }
}

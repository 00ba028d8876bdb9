//! While a volume is short of room and still takes records, jobs do its slow work.

use std::ops::Range;
use std::sync::Arc;

use plimsoll_proto::disk::DiskLevel;

use super::soon::{S, append, finish, run, tell};
use super::world::*;
use crate::fs::classify::Operation;
use crate::fs::faulty::{Faults, FaultyDisk};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::fs::{Disk, OpenMode};
use crate::log::LogSettings;
use crate::space::spare::SpareKind;
use crate::space::{Observation, Want};
use crate::volume::{Driver, JobOrder, ReplicaGuards};

const CAPACITY: u64 = 1 << 30;
const LOGS: Range<u32> = 10..20;

/// Logs that all have records and unused blocks, and the old bytes of a damaged log.
fn busy() -> (MemoryDisk, Faults, Driver) {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(CAPACITY));
    memory.create_dir("damaged").unwrap();
    memory.open(&aside(), OpenMode::CreateNew).unwrap();
    let (disk, faults) = FaultyDisk::new(shared(&memory));
    let (mut volume, _) = open(Arc::new(disk), S);
    volume.set_order(JobOrder::ByOwner);
    for index in LOGS {
        volume.create_partition(partition(index), LogSettings::default(), S).unwrap();
        append(&mut volume, index, 20);
    }
    assert!(volume.partitions.logs.entries().all(|entry| entry.log().preallocated() > 0));
    (memory, faults, volume)
}

fn aside() -> String {
    format!("damaged/{}.0.whole", partition(0))
}

/// Another program leaves `percent` of the disk free.
fn fill(memory: &MemoryDisk, volume: &mut Driver, percent: u64) -> DiskLevel {
    let free = memory.available_bytes() + volume.facts().preallocated_bytes;
    memory.take_bytes(free - CAPACITY * percent / 100);
    for _ in 0..3 {
        volume.observe(Observation::Sample(memory.space().unwrap()), 5 * S);
    }
    volume.level().level
}

/// Does work of the owner, which must not wait for the device.
fn quickly<T>(faults: &Faults, work: impl FnOnce() -> T) -> T {
    use Operation as Op;
    faults.reset();
    let result = work();
    let mut slow = faults.trace();
    slow.retain(|(call, _)| {
        matches!(call, Op::Sync | Op::SyncDir | Op::SetLen | Op::RemoveFile | Op::Create)
    });
    assert_eq!(slow, []);
    result
}

fn tick(faults: &Faults, volume: &mut Driver) {
    quickly(faults, || volume.tick(5 * S, WALL_MS + 4000, &ReplicaGuards::new()));
}

#[test]
fn jobs_free_unused_blocks_of_few_logs_at_a_time() {
    let (memory, faults, mut volume) = busy();
    assert_eq!(quickly(&faults, || fill(&memory, &mut volume, 8)), DiskLevel::Throttle);
    tick(&faults, &mut volume);
    for away in [4, 4, 2, 0] {
        let jobs = quickly(&faults, || volume.take_jobs());
        assert_eq!(LOGS.filter(|index| volume.is_lent(&partition(*index))).count(), away);
        let done = jobs.into_iter().map(|job| job.run().unwrap()).collect();
        quickly(&faults, || tell(&mut volume, done));
    }
    assert_eq!(volume.facts().preallocated_bytes, 0);
    assert!(memory.available_bytes().abs_diff(CAPACITY * 8 / 100) < 64 << 10);
    assert!(memory.open(&aside(), OpenMode::Read).is_err());
    assert!(LOGS.clone().all(|index| read_all(&mut volume, &partition(index), None).len() == 20));
}

#[test]
fn a_volume_that_refuses_records_frees_the_rest_without_jobs() {
    let (memory, _, mut volume) = busy();
    assert_eq!(fill(&memory, &mut volume, 8), DiskLevel::Throttle);
    assert_eq!(fill(&memory, &mut volume, 3), DiskLevel::ReadOnly);
    assert_eq!(volume.facts().preallocated_bytes, 0);
}

#[test]
fn one_job_refills_the_reserve() {
    let (memory, faults, mut volume) = busy();
    let spares = volume.cx.space.reserve().spares().unwrap();
    spares.take(&memory, SpareKind::Segment, "taken").unwrap().unwrap();
    tick(&faults, &mut volume);
    let done = run(&mut volume);
    tick(&faults, &mut volume);
    assert!(volume.take_jobs().is_empty() && !volume.cx.space.reserve().is_complete());
    assert!(
        volume.cx.space.reserve().spares().is_none(),
        "the copy would still count a file that is taken now"
    );
    tell(&mut volume, done);
    assert!(volume.cx.space.reserve().is_complete() && volume.cx.space.reserve().spares().is_some());
    tick(&faults, &mut volume);
    finish(&mut volume);
    assert_eq!(memory.list("reserve").unwrap().len(), 12);
}

/// Otherwise pressure would trim records of other logs that retention keeps.
#[test]
fn reclaim_counts_on_the_expired_records_of_logs_that_jobs_have() {
    let (memory, faults, mut volume) = busy();
    for index in LOGS {
        volume.configure(
            &partition(index),
            LogSettings { retention_age_max: Some(S), ..LogSettings::default() },
        );
        volume.set_high_watermark(&partition(index), offset(20));
    }
    assert_eq!(fill(&memory, &mut volume, 8), DiskLevel::Throttle);
    assert!(volume.is_lent(&partition(LOGS.start)));
    assert_eq!(volume.reclaim_plan(Want::default(), &ReplicaGuards::new()).deletions().count(), LOGS.len());
    for _ in 0..3 {
        tick(&faults, &mut volume);
        finish(&mut volume);
    }
    assert!(LOGS.clone().all(|index| read_all(&mut volume, &partition(index), None).is_empty()));
}

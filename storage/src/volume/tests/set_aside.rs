//! A log copies its end to a safe place before it is truncated.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use plimsoll_proto::disk::DiskLevel;

use super::soon::{LOG, S, append, finish};
use super::world::*;
use crate::fs::faulty::{Fault, FaultKind, Faults, FaultyDisk, Then};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::fs::{Disk, OpenMode};
use crate::inspect::{LogFiles, Seen};
use crate::space::Observation;
use crate::volume::logs::exclusive::LogTask;
use crate::volume::logs::set_aside::CopyAndTruncate;
use crate::volume::{Driver, JobOrder, ReplicaGuards};

/// A log of 100 synced records in three segments.
fn filled() -> (MemoryDisk, Faults, Driver) {
    let memory = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (disk, faults) = FaultyDisk::new(shared(&memory));
    let (mut volume, _) = open(Arc::new(disk), S);
    volume.create_partition(partition(LOG), small_segments(), S).unwrap();
    append(&mut volume, LOG, 100);
    volume.sync(&partition(LOG)).unwrap();
    (memory, faults, volume)
}

fn end(volume: &Driver) -> u64 {
    volume.log(&partition(LOG)).unwrap().log_end.get()
}

/// Offsets of the sound batches that are set aside, as `plimsoll log dump` finds them.
fn kept(disk: &MemoryDisk, volume: &Driver) -> BTreeSet<u64> {
    let mut offsets = BTreeSet::new();
    for records in volume.records_set_aside() {
        let files = LogFiles {
            partition: None,
            dir: records.dir(),
            base_offsets: vec![records.from],
            is_store: false,
        };
        let walked = files.walk(disk, |seen| {
            if let Seen::Batch(batch) = seen {
                offsets.extend(batch.sound.is_ok().then_some(batch.header.base_offset.get()));
            }
            ControlFlow::Continue(())
        });
        walked.unwrap();
    }
    offsets
}

#[test]
fn whatever_fails_each_record_is_in_the_log_or_set_aside() {
    for kind in [FaultKind::Dead, FaultKind::NoSpace, FaultKind::ReadIo, FaultKind::OutOfHandles] {
        for call in 1.. {
            let (memory, faults, mut volume) = filled();
            faults.arm(Fault { kind, call, then: Then::StaysSo });
            let result = volume.set_aside(&partition(LOG), offset(30));
            drop(volume);
            memory.power_loss(PowerLoss::LosesAllUnsynced);
            let (mut volume, _) = open(shared(&memory), S);
            let in_log = read_all(&mut volume, &partition(LOG), None).into_iter().map(|(offset, _)| offset);
            let all: BTreeSet<u64> = in_log.chain(kept(&memory, &volume)).collect();
            assert_eq!(all, (0..100).collect(), "{kind:?} {call} {result:?}");
            volume.set_aside(&partition(LOG), offset(30)).unwrap();
            assert_eq!((end(&volume), kept(&memory, &volume)), (30, (30..100).collect()), "{kind:?} {call}");
            if faults.fired().is_empty() {
                assert!(result.is_ok() && call > 1, "{kind:?} {call}");
                break;
            }
        }
    }
}

#[test]
fn without_room_the_log_keeps_its_records() {
    let (memory, _, mut volume) = filled();
    // Two batches need 3,140 bytes.
    for (room_bytes, expected) in [(3000, 100), (3200, 98)] {
        let mut task = CopyAndTruncate::new(offset(98), room_bytes);
        volume
            .on_logs(|logs, cx| logs.change(&partition(LOG), cx, "test", |log, env| task.run(log, env)))
            .unwrap();
        assert_eq!(end(&volume), expected);
    }
    memory.take_bytes(memory.available_bytes() - (1 << 20));
    volume.observe(Observation::Sample(memory.space().unwrap()), S);
    volume.set_aside(&partition(LOG), offset(97)).unwrap();
    assert_eq!((volume.facts().level, end(&volume)), (DiskLevel::ReadOnly, 98));
}

#[test]
fn a_damaged_batch_does_not_cost_the_others() {
    let (memory, _, mut volume) = filled();
    let first = format!("partitions/{}/{:020}.log", partition(LOG), 0);
    let batch_bytes = batch(&[&[b'v'; 1500]], None).len() as u64;
    memory.open(&first, OpenMode::Write).unwrap().write_at(b"rot", 35 * batch_bytes + 200).unwrap();
    volume.set_aside(&partition(LOG), offset(30)).unwrap();
    assert_eq!((end(&volume), kept(&memory, &volume)), (30, (30..35).chain(36..100).collect()));
}

#[test]
fn only_an_operator_removes_the_records() {
    let (memory, _, mut volume) = filled();
    volume.set_order(JobOrder::ByOwner);
    volume.set_aside(&partition(LOG), offset(30)).unwrap();
    volume.delete_partition(&partition(LOG)).unwrap();
    let look = |volume: &mut Driver, now| {
        volume.tick(now, WALL_MS, &ReplicaGuards::new());
        finish(volume);
        volume.records_set_aside().map(|records| records.dir()).collect::<Vec<_>>()
    };
    let dir = format!("set-aside/{}.30-100.epoch-1", partition(LOG));
    assert_eq!(look(&mut volume, 10 * S), [dir.as_str()]);
    memory.remove_file(&format!("{dir}/{:020}.log", 30)).unwrap();
    assert!(look(&mut volume, 20 * S).is_empty());
    drop(volume);
    assert_eq!(open(shared(&memory), S).0.records_set_aside().count(), 0);
}

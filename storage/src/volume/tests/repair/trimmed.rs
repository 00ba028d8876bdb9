//! A trim moves the log start into the bad bytes of a file.

use super::*;
use crate::fs::memory::PowerLoss;

/// A copy whose log starts within bad bytes in the middle of its file number `at`.
fn trimmed_into_damage(at: usize) -> MemoryDisk {
    let (disk, _) = copy();
    let file = disk.open(&files(&disk, ".log")[at], OpenMode::Write).unwrap();
    file.write_at(&[0; 10_000], 5000).unwrap();
    file.sync_data().unwrap();
    let (mut volume, _) = open(shared(&disk), NOW);
    find_damage(&mut volume);
    let range = first_damaged(&volume).unwrap();
    volume.trim_head(&partition(0), offset(range.from.get() + 3)).unwrap();
    volume.close(WALL_MS).unwrap();
    disk
}

fn whole_from_start_of(volume: &Driver) -> Driver {
    let (mut whole, _) = open(shared(&copy().0), NOW);
    whole.trim_head(&partition(0), volume.log(&partition(0)).unwrap().log_start).unwrap();
    whole
}

#[test]
fn the_records_behind_the_repaired_ones_are_there_after_a_restart() {
    for at in 0..files(&copy().0, ".log").len() {
        let disk = trimmed_into_damage(at);
        let (mut volume, _) = open(shared(&disk), NOW);
        let mut whole = whole_from_start_of(&volume);
        find_damage(&mut volume);
        assert!(repair(&mut volume, &mut whole, 3000) > 1, "file {at}");
        assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "file {at}");
        assert_eq!(damaged(&volume), [], "file {at}");
        volume.close(WALL_MS).unwrap();
        let (mut volume, report) = open(shared(&disk), NOW);
        assert_eq!(report.damaged, [], "file {at}");
        assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "file {at}");
    }
}

#[test]
fn a_repair_that_breaks_off_at_any_call_harms_no_good_record() {
    let last = files(&copy().0, ".log").len() - 1;
    for (at, loses_power) in [(1, false), (1, true), (last, false), (last, true)] {
        for call in 1.. {
            let what = format!("file {at}, call {call}, power loss: {loses_power}");
            let disk = trimmed_into_damage(at);
            let (faulty, faults) = FaultyDisk::new(shared(&disk));
            let (mut volume, _) = open(std::sync::Arc::new(faulty), NOW);
            let mut whole = whole_from_start_of(&volume);
            find_damage(&mut volume);
            let range = first_damaged(&volume).unwrap();
            faults.arm(Fault { kind: FaultKind::Dead, call, then: Then::StaysSo });
            let repaired = volume.repair(&partition(0), fetch(&mut whole, range.from, 3000), NOW);
            if faults.fired().is_empty() {
                assert!(repaired.is_ok() && call > 5, "{what}: {repaired:?}");
                break;
            }
            drop(volume);
            if loses_power {
                disk.power_loss(PowerLoss::LosesAllUnsynced);
            }
            let (mut volume, report) = open(shared(&disk), NOW);
            assert_eq!(report.unknown_entries, 0, "{what}");
            find_damage(&mut volume);
            assert!(damaged(&volume).iter().all(|now| now.to <= range.to), "{what}: {:?}", damaged(&volume));
            repair(&mut volume, &mut whole, 3000);
            assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "{what}");
        }
    }
}

//! A repair changes only bad bytes, and keeps them aside until the log is whole.

use super::*;
use crate::fs::memory::PowerLoss;
use crate::space::Observation;

#[test]
fn a_bad_spot_is_written_over_in_place() {
    let count = files(&copy().0, ".log").len();
    for at in 0..count {
        for place in [0, 4096, 20_000] {
            survives(&format!("{place} of segment {at}"), |disk| {
                let file = disk.open(&files(disk, ".log")[at], OpenMode::Write).unwrap();
                let place = place.min(file.len().unwrap() - 4096);
                file.write_at(&[0; 4096], place).unwrap();
            });
        }
    }
}

/// The file of before stays until verified records replace its bad bytes, and the rest of it stays for good.
#[test]
fn a_repair_changes_only_bad_bytes() {
    let content = |disk: &MemoryDisk| bytes_of(disk, &files(disk, ".log")[1]);
    let (mut whole, _) = open(shared(&copy().0), NOW);
    for call in 1.. {
        let (disk, _) = copy();
        let good = content(&disk);
        let file = disk.open(&files(&disk, ".log")[1], OpenMode::Write).unwrap();
        file.write_at(&[0xff; 4096], 8192).unwrap();
        drop(file);
        let bad = content(&disk);
        let (faulty, faults) = FaultyDisk::new(shared(&disk));
        let (mut volume, _) = open(std::sync::Arc::new(faulty), NOW);
        let mut from = offset(0);
        while from < offset(RECORDS) {
            from = match volume.read(&partition(0), from, offset(RECORDS), 64 * 1024) {
                Ok(batches) => iter_batches(&batches).last().unwrap().unwrap().0.end_offset(),
                Err(ReadError::Damaged { to, .. }) => to,
                Err(other) => panic!("{other}"),
            };
        }
        assert_eq!(content(&disk), bad, "finding damage changes nothing");
        let range = first_damaged(&volume).unwrap();
        faults.arm(Fault { kind: FaultKind::Dead, call, then: Then::StaysSo });
        let mended = volume.repair(&partition(0), fetch(&mut whole, range.from, 64 * 1024), NOW);
        let now = content(&disk);
        assert_eq!(now.len(), good.len(), "call {call}");
        let differs = (0..good.len()).find(|at| now[*at] != bad[*at] && now[*at] != good[*at]);
        assert_eq!(differs, None, "call {call}: each byte is the old one or the repaired one");
        if faults.fired().is_empty() {
            assert!(mended.is_ok() && now == good && call > 2, "call {call}: {mended:?}");
            return;
        }
    }
}

fn bytes_of(disk: &MemoryDisk, path: &str) -> Vec<u8> {
    let file = disk.open(path, OpenMode::Read).unwrap();
    let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    file.read_at(&mut bytes, 0).unwrap();
    bytes
}

/// Names and contents of the files that are kept aside.
fn aside(disk: &MemoryDisk) -> Vec<(String, Vec<u8>)> {
    let names = disk.list("damaged").unwrap_or_default().into_iter().map(|entry| entry.name);
    names.map(|name| (name.clone(), bytes_of(disk, &format!("damaged/{name}")))).collect()
}

fn tick(volume: &mut Driver) {
    volume.tick(NOW, WALL_MS, &ReplicaGuards::new());
}

/// A copy whose first segment has no good batch left.
fn with_a_ruined_file() -> MemoryDisk {
    let (disk, _) = copy();
    let file = disk.open(&files(&disk, ".log")[0], OpenMode::Write).unwrap();
    file.set_len(0).unwrap();
    file.write_at(&RUINED, 0).unwrap();
    file.sync_data().unwrap();
    disk
}

const RUINED: [u8; 10_000] = [0xa5; 10_000];

#[test]
fn overwritten_bytes_are_kept_until_the_log_is_whole() {
    let ((disk, _), (mut whole, _)) = (copy(), open(shared(&copy().0), NOW));
    let path = &files(&disk, ".log")[0];
    disk.open(path, OpenMode::Write).unwrap().write_at(&RUINED, 20_000).unwrap();
    let before = bytes_of(&disk, path);
    let (mut volume, _) = open(shared(&disk), NOW);
    assert!(volume.read(&partition(0), offset(22), offset(RECORDS), 5000).is_err());
    let from = first_damaged(&volume).unwrap().from;
    volume.repair(&partition(0), fetch(&mut whole, from, 5000), NOW).unwrap();
    tick(&mut volume);

    let mut restored = bytes_of(&disk, path);
    assert_ne!(restored, before);
    for (name, old) in aside(&disk) {
        let at: usize = name.rsplit_once(".at-").unwrap().1.parse().unwrap();
        restored[at..at + old.len()].copy_from_slice(&old);
    }
    assert!(restored == before, "an operator can restore the file");

    repair(&mut volume, &mut whole, 5000);
    tick(&mut volume);
    assert_eq!(aside(&disk), []);
}

#[test]
fn a_replaced_file_is_kept_over_a_power_loss_until_it_is_not_needed() {
    type End = fn(&MemoryDisk, &mut Driver, &mut Driver);
    let ends: [(&str, End); 3] = [
        ("the log is whole", |_, volume, whole| assert!(repair(volume, whole, 5000) > 0)),
        ("the log is deleted", |_, volume, _| assert!(volume.delete_partition(&partition(0)).is_ok())),
        ("the disk is full", |disk, volume, _| {
            disk.take_all_bytes();
            volume.observe(Observation::Sample(disk.space().unwrap()), NOW);
        }),
    ];
    for (what, end) in ends {
        let (disk, (mut whole, _)) = (with_a_ruined_file(), open(shared(&copy().0), NOW));
        let (mut volume, _) = open(shared(&disk), NOW);
        volume.repair(&partition(0), fetch(&mut whole, offset(0), 5000), NOW).unwrap();
        drop(volume);
        disk.power_loss(PowerLoss::LosesAllUnsynced);
        let kept = (format!("{}.{:020}.whole", partition(0), 0), RUINED.to_vec());
        let foreign = (format!("{}.copy", kept.0), Vec::new());
        disk.open(&format!("damaged/{}", foreign.0), OpenMode::CreateNew).unwrap();
        let (mut volume, _) = open(shared(&disk), NOW);
        tick(&mut volume);
        assert!(aside(&disk) == [kept, foreign.clone()], "{what}");
        end(&disk, &mut volume, &mut whole);
        tick(&mut volume);
        assert!(aside(&disk) == [foreign], "{what}");
    }
}

#[test]
fn a_repair_that_breaks_off_at_any_call_leaves_the_old_file() {
    let (mut whole, _) = open(shared(&copy().0), NOW);
    for call in 1.. {
        let disk = with_a_ruined_file();
        let (faulty, faults) = FaultyDisk::new(shared(&disk));
        let (mut volume, _) = open(std::sync::Arc::new(faulty), NOW);
        faults.arm(Fault { kind: FaultKind::Dead, call, then: Then::StaysSo });
        let mended = volume.repair(&partition(0), fetch(&mut whole, offset(0), 5000), NOW);
        if faults.fired().is_empty() {
            return assert!(mended.is_ok() && call > 10, "call {call}: {mended:?}");
        }
        drop(volume);
        disk.power_loss(PowerLoss::LosesAllUnsynced);
        let in_place = bytes_of(&disk, &files(&disk, ".log")[0]) == RUINED;
        assert!(in_place || aside(&disk).iter().any(|(_, old)| *old == RUINED), "call {call}");
        let (mut volume, _) = open(shared(&disk), NOW);
        repair(&mut volume, &mut whole, 64 * 1024);
        tick(&mut volume);
        assert!(all_bytes(&mut volume) == all_bytes(&mut whole), "call {call}");
    }
}

#[test]
fn a_cut_at_a_bad_header_removes_it() {
    // The first cut leaves the bad batch at the end of the log.
    for cuts in [&[RECORDS - 3][..], &[RECORDS - 2, RECORDS - 3]] {
        let (disk, _) = copy();
        let (mut volume, _) = open(shared(&disk), NOW);
        let rest = fetch(&mut volume, offset(RECORDS - 3), 1 << 20);
        let file = disk.open(files(&disk, ".log").last().unwrap(), OpenMode::Write).unwrap();
        file.write_at(&[0xff; 30], file.len().unwrap() - u64::try_from(rest.len()).unwrap()).unwrap();
        volume.read(&partition(0), offset(RECORDS - 3), offset(RECORDS), 1).unwrap_err();
        for to in cuts.iter().copied().map(offset) {
            volume.truncate_tail(&partition(0), to).unwrap();
            assert_eq!(volume.log(&partition(0)).unwrap().log_end, to, "{cuts:?}");
        }
        volume.append_as_follower(&partition(0), rest.clone(), NOW, WALL_MS).unwrap();
        assert_eq!((damaged(&volume), fetch(&mut volume, offset(RECORDS - 3), 1 << 20)), (vec![], rest));
    }
}

/// A start takes each file for a segment, and would end the one before it at its name.
#[test]
fn a_truncation_removes_a_file_that_has_no_good_batch() {
    let (disk, _) = copy();
    let mut logs = files(&disk, ".log");
    let last = disk.open(&logs.pop().unwrap(), OpenMode::Write).unwrap();
    last.write_at(&vec![0xa5; last.len().unwrap().try_into().unwrap()], 0).unwrap();
    disk.remove_file(&logs.pop().unwrap()).unwrap();
    let (mut volume, _) = open(shared(&disk), NOW);
    let missing_from = first_damaged(&volume).unwrap().from;
    volume.truncate_tail(&partition(0), missing_from).unwrap();
    // Smaller records take the offsets of both files, and fit into one.
    for _ in missing_from.get()..RECORDS {
        volume.append_as_leader(&partition(0), batch(&[b"new"], None), LeaderEpoch(2), NOW, WALL_MS).unwrap();
    }
    let written = all_bytes(&mut volume);
    volume.close(WALL_MS).unwrap();
    let (mut volume, report) = open(shared(&disk), NOW);
    assert_eq!(report.damaged, []);
    assert_eq!(all_bytes(&mut volume), written);
}

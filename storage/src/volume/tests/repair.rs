//! Damage on one copy, filled from another copy. Nothing is lost or invented, and both copies are equal in
//! the end.

mod file_end;
mod old_bytes;
mod traces;
mod trimmed;

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::ids::{LeaderEpoch, Offset};
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::world::*;
use crate::fs::faulty::{Fault, FaultKind, FaultyDisk, Then};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::fs::{Disk, OpenMode};
use crate::log::{AppendError, ReadError};
use crate::volume::{DamagedRange, Driver, ReplicaGuards};

const NOW: Duration = Duration::from_secs(1);
const RECORDS: u64 = 300;

fn dir() -> String {
    format!("partitions/{}", partition(0))
}

/// A copy of [`RECORDS`] records in a handful of segments.
fn copy() -> (MemoryDisk, Promises) {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (mut volume, _) = open(shared(&disk), NOW);
    volume.create_partition(partition(0), small_segments(), NOW).unwrap();
    let mut promises = Promises::default();
    for _ in 0..RECORDS {
        promises.produce(&mut volume, &partition(0), 1000, NOW).unwrap();
    }
    volume.set_high_watermark(&partition(0), offset(RECORDS));
    volume.close(WALL_MS).unwrap();
    (disk, promises)
}

fn files(disk: &MemoryDisk, extension: &str) -> Vec<String> {
    let names = disk.list(&dir()).unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| name.ends_with(extension)).map(|name| format!("{}/{name}", dir())).collect()
}

fn damaged(volume: &Driver) -> Vec<DamagedRange> {
    volume.damaged(&partition(0)).collect()
}

fn first_damaged(volume: &Driver) -> Option<DamagedRange> {
    damaged(volume).first().copied()
}

/// Reading finds damage that opening did not notice.
fn find_damage(volume: &mut Driver) {
    let log = volume.log(&partition(0)).unwrap();
    let mut from = log.log_start;
    while from < log.log_end {
        from = match volume.read(&partition(0), from, log.log_end, 64 * 1024) {
            Ok(batches) => iter_batches(&batches).last().unwrap().unwrap().0.end_offset(),
            Err(ReadError::Damaged { to, .. }) => to,
            Err(other) => panic!("{other}"),
        };
    }
}

/// The answer of another copy for the first offset that this copy lacks.
fn fetch(whole: &mut Driver, from: Offset, bytes: usize) -> Bytes {
    let end = whole.log(&partition(0)).unwrap().log_end;
    whole.read(&partition(0), from, end, bytes).unwrap()
}

/// Fills all holes from `whole`. Returns the number of pieces.
fn repair(volume: &mut Driver, whole: &mut Driver, bytes: usize) -> usize {
    let mut pieces = 0;
    while let Some(range) = first_damaged(volume) {
        let batches = fetch(whole, range.from, bytes);
        volume.repair(&partition(0), &batches, NOW).unwrap();
        pieces += 1;
        assert!(pieces <= usize::try_from(RECORDS).unwrap(), "every piece fills something: {range:?}");
    }
    pieces
}

fn all_bytes(volume: &mut Driver) -> Vec<u8> {
    let log = volume.log(&partition(0)).unwrap();
    let (mut from, mut all) = (log.log_start, Vec::new());
    while from < log.log_end {
        let batches = volume.read(&partition(0), from, log.log_end, 64 * 1024).unwrap();
        from = iter_batches(&batches).last().unwrap().unwrap().0.end_offset();
        all.extend_from_slice(&batches);
    }
    all
}

/// Damages a copy, opens it, reads all of it, repairs it, and opens it again.
fn survives(what: &str, damage: impl Fn(&MemoryDisk)) {
    let (disk, promises) = copy();
    let (other, _) = copy();
    let (mut whole, _) = open(shared(&other), NOW);
    damage(&disk);
    let (mut volume, report) = open(shared(&disk), NOW);
    assert!(report.failed.is_empty() && report.cut.is_empty(), "{what}: {report:?}");
    let log = volume.log(&partition(0)).unwrap();
    assert_eq!((log.log_start, log.log_end), (offset(0), offset(RECORDS)), "{what}: both ends stay");
    // Each read returns the bytes that were written, or reports damage.
    let mut from = offset(0);
    while from < offset(RECORDS) {
        from = match volume.read(&partition(0), from, offset(RECORDS), 64 * 1024) {
            Ok(batches) => {
                assert_eq!(
                    batches,
                    fetch(&mut whole, from, batches.len())[..batches.len()],
                    "{what}: at {from}"
                );
                iter_batches(&batches).last().unwrap().unwrap().0.end_offset()
            }
            Err(ReadError::Damaged { from: first, to }) => {
                assert!(first <= from && from < to, "{what}: {first} to {to} at {from}");
                to
            }
            Err(other) => panic!("{what}: {other}"),
        };
    }
    assert!(volume.damaged(&partition(0)).next().is_some(), "{what}: the damage is known by now");
    repair(&mut volume, &mut whole, 5000);
    promises.check(&mut volume, what);
    assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "{what}: alike, byte for byte");
    // Behind the damage, the log works as before.
    for copy in [&mut volume, &mut whole] {
        let value = batch(&[b"next"], None);
        let appended = copy.append_as_leader(&partition(0), value, LeaderEpoch(1), NOW, WALL_MS).unwrap();
        assert_eq!(appended.base_offset, offset(RECORDS), "{what}");
    }
    drop(volume);
    let (mut volume, report) = open(shared(&disk), NOW);
    assert!(report.damaged.is_empty() && report.cut.is_empty(), "{what}: {report:?}");
    assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "{what}: and after another start");
}

#[test]
fn a_file_that_is_gone_is_fetched_again() {
    let count = files(&copy().0, ".log").len();
    assert!(count >= 4, "there are segments in between");
    for at in 0..count {
        survives(&format!("segment {at} of {count}"), |disk| {
            disk.remove_file(&files(disk, ".log")[at]).unwrap();
        });
    }
    survives("two in a row", |disk| {
        for file in &files(disk, ".log")[1..3] {
            disk.remove_file(file).unwrap();
        }
    });
    survives("all of them", |disk| {
        for file in files(disk, ".log") {
            disk.remove_file(&file).unwrap();
        }
    });
}

/// The files of a broken repair must not look as if a decision had removed the records.
#[test]
fn a_repair_that_breaks_off_at_any_call_moves_no_log_start() {
    let (mut whole, _) = open(shared(&copy().0), NOW);
    for call in 1.. {
        let (disk, _) = copy();
        disk.remove_file(&files(&disk, ".log")[0]).unwrap();
        let (faulty, faults) = FaultyDisk::new(shared(&disk));
        let (mut volume, _) = open(std::sync::Arc::new(faulty), NOW);
        faults.arm(Fault { kind: FaultKind::Dead, call, then: Then::StaysSo });
        let mended = volume.repair(&partition(0), fetch(&mut whole, offset(0), 5000), NOW);
        if faults.fired().is_empty() {
            return assert!(mended.is_ok() && call > 5, "call {call}: {mended:?}");
        }
        drop(volume);
        let (mut volume, _) = open(shared(&disk), NOW);
        let log = volume.log(&partition(0)).unwrap();
        assert_eq!((log.log_start, log.log_end), (offset(0), offset(RECORDS)), "call {call}");
        repair(&mut volume, &mut whole, 64 * 1024);
        assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "call {call}");
    }
}

#[test]
fn a_file_that_goes_while_the_log_is_open_is_fetched_again() {
    let count = files(&copy().0, ".log").len();
    for at in 0..count - 1 {
        let ((disk, promises), (other, _)) = (copy(), copy());
        let (mut volume, _) = open(shared(&disk), NOW);
        let (mut whole, _) = open(shared(&other), NOW);
        disk.remove_file(&files(&disk, ".log")[at]).unwrap();
        let mut from = offset(0);
        while from < offset(RECORDS) {
            from = match volume.read(&partition(0), from, offset(RECORDS), 64 * 1024) {
                Ok(batches) => iter_batches(&batches).last().unwrap().unwrap().0.end_offset(),
                Err(ReadError::Damaged { to, .. }) => to,
                Err(other) => panic!("segment {at}: {other}"),
            };
        }
        assert_eq!(damaged(&volume).len(), 1, "segment {at}");
        repair(&mut volume, &mut whole, 5000);
        promises.check(&mut volume, "a file that went");
        assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "segment {at}");
    }
}

#[test]
fn a_file_that_was_cut_or_emptied_is_filled_again() {
    for share in [0, 2, 3] {
        survives(&format!("to a share of {share}"), |disk| {
            let file = disk.open(&files(disk, ".log")[1], OpenMode::Write).unwrap();
            file.set_len(file.len().unwrap().checked_div(share).unwrap_or(0)).unwrap();
        });
    }
}

#[test]
fn a_lost_checkpoint_moves_no_log_start() {
    let (disk, promises) = copy();
    let first = files(&disk, ".log")[0].clone();
    disk.remove_file(&first).unwrap();
    disk.remove_file(&format!("{}/checkpoint", dir())).unwrap();
    let (mut volume, report) = open(shared(&disk), NOW);
    assert_eq!((report.damaged.len(), report.damaged[0].from), (1, offset(0)));
    let (mut whole, _) = open(shared(&copy().0), NOW);
    repair(&mut volume, &mut whole, 5000);
    promises.check(&mut volume, "without a checkpoint");
}

/// Mending within a file needs no space. Mending a missing file needs no more space than there is.
#[test]
fn a_full_disk_is_mended_too() {
    let (disk, promises) = copy();
    let file = disk.open(&files(&disk, ".log")[1], OpenMode::Write).unwrap();
    file.write_at(&[0xff; 4096], 8192).unwrap();
    drop(file);
    let (mut volume, _) = open(shared(&disk), NOW);
    disk.take_all_bytes();
    assert!(volume.read(&partition(0), offset(0), offset(RECORDS), 1 << 20).is_ok());
    let from = offset(files(&disk, ".log")[1][dir().len() + 1..].trim_end_matches(".log").parse().unwrap());
    let mut at = from;
    while let Ok(batches) = volume.read(&partition(0), at, offset(RECORDS), 1000) {
        at = iter_batches(&batches).last().unwrap().unwrap().0.end_offset();
    }
    let (mut whole, _) = open(shared(&copy().0), NOW);
    repair(&mut volume, &mut whole, 1000);
    promises.check(&mut volume, "on a full disk");
}

#[test]
fn another_history_is_not_taken() {
    let (disk, _) = copy();
    disk.remove_file(&files(&disk, ".log")[1]).unwrap();
    let (mut volume, _) = open(shared(&disk), NOW);
    let range = volume.damaged(&partition(0)).next().unwrap();
    let other = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
    let (mut stranger, _) = open(shared(&other), NOW);
    stranger.create_partition(partition(0), small_segments(), NOW).unwrap();
    for _ in 0..RECORDS {
        let value = batch(&[&[b'x'; 1000]], None);
        stranger.append_as_leader(&partition(0), value, LeaderEpoch(9), NOW, WALL_MS).unwrap();
    }
    let theirs = fetch(&mut stranger, range.from, 5000);
    let refused = volume.repair(&partition(0), &theirs, NOW);
    assert!(matches!(refused, Err(AppendError::StaleEpoch { .. })), "{refused:?}");
    let (mut whole, _) = open(shared(&copy().0), NOW);
    let elsewhere = fetch(&mut whole, offset(0), 5000);
    let refused = volume.repair(&partition(0), &elsewhere, NOW);
    assert!(matches!(refused, Err(AppendError::NotContiguous { .. })), "{refused:?}");
    assert_eq!(volume.damaged(&partition(0)).next(), Some(range), "nothing was written");
}

/// Only the missing file shows where an epoch begins. No checkpoint has recorded it yet.
#[test]
fn a_new_epoch_in_a_file_that_is_gone_comes_back_with_it() {
    let written = || {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
        let (mut volume, _) = open(shared(&disk), NOW);
        volume.create_partition(partition(0), small_segments(), NOW).unwrap();
        for at in 0..RECORDS {
            let epoch = LeaderEpoch(if at < 100 { 1 } else { 2 });
            let value = batch(&[&[b'x'; 1000]], None);
            volume.append_as_leader(&partition(0), value, epoch, NOW, WALL_MS).unwrap();
        }
        // The process is killed.
        drop(volume);
        disk
    };
    let (disk, other) = (written(), written());
    let boundary = format!("{}/{:020}.log", dir(), 100);
    let gone = files(&disk, ".log").into_iter().rfind(|file| *file < boundary);
    disk.remove_file(&gone.unwrap()).unwrap();
    let ((mut volume, _), (mut whole, _)) = (open(shared(&disk), NOW), open(shared(&other), NOW));
    assert_eq!(damaged(&volume).len(), 1);
    repair(&mut volume, &mut whole, 5000);
    assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole));
    for copy in [&volume, &whole] {
        assert_eq!(copy.epoch_end(&partition(0), LeaderEpoch(1)), Some((LeaderEpoch(1), offset(100))));
    }
}

/// No copy has a certain range. Readers continue behind it, and only the records behind it come from the
/// other copy.
#[test]
fn what_no_copy_has_is_left_out_and_no_more() {
    for in_file in [true, false] {
        let (disk, _) = copy();
        let second = files(&disk, ".log")[1].clone();
        if in_file {
            disk.open(&second, OpenMode::Write).unwrap().write_at(&[0; 10_000], 0).unwrap();
        } else {
            disk.remove_file(&second).unwrap();
        }
        let (mut volume, _) = open(shared(&disk), NOW);
        let base = offset(second[dir().len() + 1..].trim_end_matches(".log").parse().unwrap());
        let read = volume.read(&partition(0), base, offset(RECORDS), 1000);
        assert!(matches!(read, Err(ReadError::Damaged { .. })), "{read:?}");
        let range = volume.damaged(&partition(0)).next().unwrap();
        // The other copy lacks the first three records of the range.
        let next = offset(range.from.get() + 3);
        let (mut whole, _) = open(shared(&copy().0), NOW);
        if !volume.repairs().give_up(&partition(0), range.from, next, true) {
            assert!(in_file);
            let end = fetch(&mut whole, next, 1 << 20);
            volume.repair(&partition(0), &end, NOW).unwrap();
            assert!(volume.repairs().give_up(&partition(0), range.from, next, true));
        }
        let read = volume.read(&partition(0), range.from, offset(RECORDS), 1000);
        assert_eq!(read, Err(ReadError::Lost { from: range.from, to: next }));
        while let Some(range) = damaged(&volume).into_iter().find(|range| range.from != base) {
            volume.repair(&partition(0), fetch(&mut whole, range.from, 5000), NOW).unwrap();
        }
        let mut from = next;
        while from < offset(RECORDS) {
            let batches = volume.read(&partition(0), from, offset(RECORDS), 64 * 1024).unwrap();
            assert_eq!(batches, fetch(&mut whole, from, batches.len())[..batches.len()]);
            from = iter_batches(&batches).last().unwrap().unwrap().0.end_offset();
        }
        // A disk with these records comes back.
        volume.repairs().give_up(&partition(0), range.from, next, false);
        repair(&mut volume, &mut whole, 1000);
        assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "in a file: {in_file}");
    }
}

#[test]
fn what_was_trimmed_of_a_range_that_no_copy_has_is_not_lost() {
    let (disk, _) = copy();
    disk.remove_file(&files(&disk, ".log")[1]).unwrap();
    let (mut volume, _) = open(shared(&disk), NOW);
    let range = first_damaged(&volume).unwrap();
    assert!(volume.repairs().give_up(&partition(0), range.from, range.to, true));
    let start = offset(range.from.get() + 1);
    volume.trim_head(&partition(0), start).unwrap();
    let read = volume.read(&partition(0), start, offset(RECORDS), 1000);
    assert_eq!(read, Err(ReadError::Lost { from: start, to: range.to }));
}

/// Damage, trims, cuts, appends and repairing in any order. The log never panics, and reads return only records
/// that were written.
#[test]
fn damage_amid_other_work() {
    let cases = if in_full() { 2000 } else { 60 };
    let seed = seed().unwrap_or(7);
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &bytes));
    let steps = proptest::collection::vec((0u8..9, any::<u16>()), 1..25);
    let outcome = runner.run(&steps, |steps| {
        damaged_life(&steps);
        Ok(())
    });
    assert!(outcome.is_ok(), "PLIMSOLL_SEED={seed}\n{}", outcome.unwrap_err());
}

fn catch_up(volume: &mut Driver, whole: &mut Driver) {
    if volume.log(&partition(0)).is_none() {
        // The only file of the log is gone, and no checkpoint knew of records. A node creates such a copy
        // again.
        volume.create_partition(partition(0), small_segments(), NOW).unwrap();
        let start = whole.log(&partition(0)).unwrap().log_start;
        volume.trim_head(&partition(0), start).unwrap();
    }
    let end = whole.log(&partition(0)).unwrap().log_end;
    loop {
        let from = volume.log(&partition(0)).unwrap().log_end;
        if from >= end {
            return;
        }
        let batches = fetch(whole, from, 64 * 1024);
        volume.append_as_follower(&partition(0), batches, NOW, WALL_MS).unwrap();
    }
}

fn damage_some_file(disk: &MemoryDisk, n: u16) {
    let logs = files(disk, ".log");
    let Some(file) = logs.get(usize::from(n) % logs.len().max(1)) else { return };
    if n.is_multiple_of(3) {
        disk.remove_file(file).unwrap();
        return;
    }
    let file = disk.open(file, OpenMode::Write).unwrap();
    let at = file.len().unwrap() * u64::from(n) / 65_536;
    let bytes = usize::from(n % 5000).min(usize::try_from(file.len().unwrap() - at).unwrap());
    file.write_at(&vec![0xa5; bytes], at).unwrap();
}

fn damage_last_byte(disk: &MemoryDisk) {
    let Some(path) = files(disk, ".log").pop() else { return };
    let file = disk.open(&path, OpenMode::Write).unwrap();
    if let Some(last) = file.len().unwrap().checked_sub(1) {
        file.write_at(&[0xa5], last).unwrap();
    }
}

/// On its way to the hole, a repair may find bad bytes below the log start, and the hole grows over them. Then
/// the second attempt succeeds.
fn repair_a_piece(volume: &mut Driver, whole: &mut Driver, bytes: usize) {
    let mut attempt = || {
        let Some(range) = first_damaged(volume) else { return Ok(()) };
        volume.repair(&partition(0), fetch(whole, range.from, bytes), NOW).map(drop)
    };
    match attempt() {
        Err(AppendError::NotContiguous { .. }) => attempt().unwrap(),
        first => first.unwrap(),
    }
}

fn damaged_life(steps: &[(u8, u16)]) {
    let ((disk, _), (other, _)) = (copy(), copy());
    let (mut volume, _) = open(shared(&disk), NOW);
    let (mut whole, _) = open(shared(&other), NOW);
    for &(step, n) in steps {
        let log = volume.log(&partition(0)).unwrap();
        let span = log.log_end.get() - log.log_start.get();
        let place = offset(log.log_start.get() + span * u64::from(n) / 65_536);
        match step {
            0 => {
                drop(volume);
                damage_some_file(&disk, n);
                volume = open(shared(&disk), NOW).0;
                // Records of a lost file that no checkpoint covered do not count as damage. The copy fetches
                // them like any follower.
                catch_up(&mut volume, &mut whole);
            }
            1 => {
                drop(volume.read(&partition(0), place, log.log_end, 5000));
            }
            2 => {
                volume.trim_head(&partition(0), place).unwrap();
                whole.trim_head(&partition(0), place).unwrap();
            }
            3 => {
                // A follower cuts its log back to the leader's end and fetches from there.
                volume.truncate_tail(&partition(0), place).unwrap();
                assert!(volume.log(&partition(0)).unwrap().log_end <= place);
                catch_up(&mut volume, &mut whole);
            }
            4 => {
                let end = whole.log(&partition(0)).unwrap().log_end;
                let value = batch(&[&vec![b'v'; usize::from(n % 3000)]], None);
                whole.append_as_leader(&partition(0), value, LeaderEpoch(1), NOW, WALL_MS).unwrap();
                let batches = fetch(&mut whole, end, 1);
                volume.append_as_follower(&partition(0), batches, NOW, WALL_MS).unwrap();
            }
            5 => repair_a_piece(&mut volume, &mut whole, usize::from(n)),
            6 if span > 0 => {
                // The newest batch rots while the log is open, and a reader meets it.
                damage_last_byte(&disk);
                drop(volume.read(&partition(0), offset(log.log_end.get() - 1), log.log_end, 1));
            }
            7 if !n.is_multiple_of(3) => {
                // Any bytes rot while the log is open. No file goes.
                damage_some_file(&disk, n);
                find_damage(&mut volume);
            }
            _ => {
                volume.tick(NOW, WALL_MS, &ReplicaGuards::new());
                volume.sync(&partition(0)).unwrap();
            }
        }
    }
    find_damage(&mut volume);
    for _ in 0..RECORDS {
        repair_a_piece(&mut volume, &mut whole, 64 * 1024);
    }
    assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole));
    drop(volume);
    let (mut volume, _) = open(shared(&disk), NOW);
    let ends = |copy: &Driver| copy.log(&partition(0)).map(|log| (log.log_start, log.log_end));
    assert_eq!(ends(&volume), ends(&whole), "after another start");
    assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole), "after another start");
}

#[test]
fn a_log_that_ended_later_before_says_so_and_one_whose_write_was_broken_off_does_not() {
    let ends = |damage: &dyn Fn(&MemoryDisk, &str)| {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
        let (mut volume, _) = open(shared(&disk), NOW);
        volume.create_partition(partition(0), small_segments(), NOW).unwrap();
        let mut promises = Promises::default();
        for _ in 0..RECORDS {
            promises.produce(&mut volume, &partition(0), 1000, NOW).unwrap();
        }
        // The process is killed.
        drop(volume);
        damage(&disk, files(&disk, ".log").last().unwrap());
        open(shared(&disk), NOW).1.lost_ends
    };
    let last_bytes = |disk: &MemoryDisk, path: &str, bytes: &[u8]| {
        let file = disk.open(path, OpenMode::Write).unwrap();
        file.write_at(bytes, file.len().unwrap() - bytes.len() as u64).unwrap();
    };
    assert_eq!(ends(&|_, _| {}), []);
    let shorter = |disk: &MemoryDisk, path: &str| {
        let file = disk.open(path, OpenMode::Write).unwrap();
        file.set_len(file.len().unwrap() - 7).unwrap();
    };
    assert_eq!(ends(&shorter), [], "what a broken write leaves was never acknowledged");
    assert_eq!(ends(&|disk, path| last_bytes(disk, path, &[0xa5; 100])), [partition(0)]);
    assert_eq!(ends(&|disk, path| last_bytes(disk, path, &[0; 1500])), [partition(0)]);
    assert_eq!(ends(&|disk, path| disk.remove_file(path).unwrap()), [partition(0)]);
}

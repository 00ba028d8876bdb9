//! The last batch of a file is found damaged, and the file grows before the repair.

use super::*;

/// Changes the last byte of the file of an open log, and reads the record that it belongs to.
fn damage_end(volume: &mut Driver, disk: &MemoryDisk, path: &str, last: Offset) {
    let file = disk.open(path, OpenMode::Write).unwrap();
    file.write_at(&[0xa5], file.len().unwrap() - 1).unwrap();
    let to = offset(last.get() + 1);
    assert_eq!(volume.read(&partition(0), last, to, 1), Err(ReadError::Damaged { from: last, to }));
}

fn base_of(path: &str) -> u64 {
    path[dir().len() + 1..].trim_end_matches(".log").parse().unwrap()
}

#[test]
fn a_damaged_last_batch_is_repaired_after_more_appends() {
    let (disk, _) = copy();
    let (mut volume, _) = open(shared(&disk), NOW);
    let (mut whole, _) = open(shared(&copy().0), NOW);
    let before = files(&disk, ".log");
    damage_end(&mut volume, &disk, before.last().unwrap(), offset(RECORDS - 1));
    whole.append_as_leader(&partition(0), batch(&[b"next"], None), LeaderEpoch(1), NOW, WALL_MS).unwrap();
    catch_up(&mut volume, &mut whole);
    assert_eq!(files(&disk, ".log"), before, "the same file took the record");
    repair(&mut volume, &mut whole, 5000);
    assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole));
}

#[test]
fn a_damaged_last_batch_of_a_half_repaired_file_is_repaired_after_the_rest() {
    let (disk, _) = copy();
    let second = files(&disk, ".log")[1].clone();
    disk.remove_file(&second).unwrap();
    let (mut volume, _) = open(shared(&disk), NOW);
    let (mut whole, _) = open(shared(&copy().0), NOW);
    volume.repair(&partition(0), fetch(&mut whole, offset(base_of(&second)), 5000), NOW).unwrap();
    let next = first_damaged(&volume).unwrap().from;
    let next_piece = fetch(&mut whole, next, 5000);
    damage_end(&mut volume, &disk, &second, offset(next.get() - 1));
    volume.repair(&partition(0), next_piece, NOW).unwrap();
    repair(&mut volume, &mut whole, 5000);
    assert_eq!(all_bytes(&mut volume), all_bytes(&mut whole));
}

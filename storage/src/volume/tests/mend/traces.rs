//! A trace tells of a trim that no checkpoint had room for. Nothing else may look like one.

use super::*;
use crate::fs::memory::PowerLoss;
use crate::log::{CHECKPOINT_MAGIC, Checkpoint};
use crate::slots::SlotFile;

/// The first segment loses its files, but for the time index.
fn lose_first(disk: &MemoryDisk) {
    for extension in [".log", ".index"] {
        disk.remove_file(&files(disk, extension)[0]).unwrap();
    }
    disk.sync_dir(&dir()).unwrap();
}

/// A killed copy whose first segment has left only an empty time index.
fn with_empty_index(copy_on_write: bool) -> (MemoryDisk, Promises) {
    let (disk, promises) = copy();
    disk.resize(|settings| settings.copy_on_write = copy_on_write);
    drop(open(shared(&disk), NOW));
    lose_first(&disk);
    let index = disk.open(&files(&disk, ".timeindex")[0], OpenMode::Write).unwrap();
    index.set_len(0).unwrap();
    index.sync_data().unwrap();
    (disk, promises)
}

/// A copy that was killed after it trimmed its first segment without room for a checkpoint. Returns its log start.
fn trimmed_while_full() -> (MemoryDisk, Offset) {
    let (disk, _) = copy();
    disk.resize(|settings| settings.copy_on_write = true);
    let (mut volume, _) = open(shared(&disk), NOW);
    let second =
        files(&disk, ".log")[1].rsplit('/').next().unwrap().trim_end_matches(".log").parse().unwrap();
    disk.set_greedy(true);
    volume.trim_head(&partition(0), offset(second)).unwrap();
    drop(volume);
    disk.set_greedy(false);
    disk.release();
    assert_eq!(files(&disk, ".timeindex").len(), files(&disk, ".log").len() + 1, "it left a trace");
    (disk, offset(second))
}

/// Makes the checkpoint one of an earlier build.
fn as_before(disk: &MemoryDisk) {
    let (mut file, bytes) = SlotFile::open(disk, format!("{}/checkpoint", dir()), CHECKPOINT_MAGIC).unwrap();
    let known = Checkpoint::decode(&bytes.unwrap(), 10).unwrap();
    file.write(disk, &Checkpoint { marks_traces: false, ..known }.encode()).unwrap();
}

/// The log start after a restart, and the first offset that the copy lacks.
fn start_and_hole(disk: &MemoryDisk) -> (Offset, Option<Offset>) {
    let (volume, _) = open(shared(disk), NOW);
    (volume.log(&partition(0)).unwrap().log_start, first_damaged(&volume).map(|range| range.from))
}

#[test]
fn an_index_that_a_power_loss_may_have_emptied_moves_no_log_start() {
    for (copy_on_write, loses_power) in [(false, false), (false, true), (true, false), (true, true)] {
        let (disk, promises) = with_empty_index(copy_on_write);
        if loses_power {
            disk.power_loss(PowerLoss::LosesAllUnsynced);
        }
        for _ in 0..2 {
            assert_eq!(start_and_hole(&disk), (offset(0), Some(offset(0))), "{copy_on_write} {loses_power}");
        }
        let (mut volume, _) = open(shared(&disk), NOW);
        let (mut whole, _) = open(shared(&copy().0), NOW);
        mend(&mut volume, &mut whole, 5000);
        promises.check(&mut volume, "after the repair");
    }
}

#[test]
fn a_trace_counts_after_a_kill() {
    let (disk, second) = trimmed_while_full();
    assert_eq!(start_and_hole(&disk), (second, None));
}

#[test]
fn a_trace_does_not_stay_to_hide_a_later_loss() {
    let (disk, second) = trimmed_while_full();
    open(shared(&disk), NOW).0.close(WALL_MS).unwrap();
    lose_first(&disk);
    assert_eq!(start_and_hole(&disk), (second, Some(second)));
}

#[test]
fn the_empty_trace_of_an_earlier_build_counts_where_checkpoints_need_room() {
    for copy_on_write in [false, true] {
        let (disk, _) = with_empty_index(copy_on_write);
        as_before(&disk);
        let (start, hole) = start_and_hole(&disk);
        assert_eq!((start > offset(0), hole.is_none()), (copy_on_write, copy_on_write));
    }
}

#[test]
fn an_empty_index_beside_another_one_is_left_from_a_repair() {
    let (disk, _) = with_empty_index(true);
    as_before(&disk);
    disk.open(&files(&disk, ".timeindex")[0].replace(".timeindex", ".index"), OpenMode::CreateNew).unwrap();
    assert_eq!(start_and_hole(&disk), (offset(0), Some(offset(0))));
}

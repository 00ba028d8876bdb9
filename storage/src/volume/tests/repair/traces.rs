//! A trace tells of a trim that no checkpoint had room for. Nothing else may look like one.

use super::*;
use crate::fs::memory::PowerLoss;
use crate::log::{CHECKPOINT_MAGIC, Checkpoint};
use crate::segment::parse_name;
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

/// A copy on a filesystem that copies on write, and the first offsets of its segments.
fn copy_and_bases() -> (MemoryDisk, Vec<Offset>) {
    let (disk, _) = copy();
    disk.resize(|settings| settings.copy_on_write = true);
    let base = |path: &String| parse_name(path.rsplit('/').next().unwrap()).unwrap().0;
    let bases = files(&disk, ".log").iter().map(base).collect();
    (disk, bases)
}

/// Trims to each offset without room for a checkpoint. Then the process is killed, and there is room again.
fn trim_while_full(disk: &MemoryDisk, starts: &[Offset]) {
    let (mut volume, _) = open(shared(disk), NOW);
    disk.set_greedy(true);
    for start in starts {
        volume.trim_head(&partition(0), *start).unwrap();
    }
    drop(volume);
    disk.set_greedy(false);
    disk.release();
}

/// A copy that was killed after it trimmed its first segment without room for a checkpoint. Returns its log start.
fn trimmed_while_full() -> (MemoryDisk, Offset) {
    let (disk, bases) = copy_and_bases();
    trim_while_full(&disk, &[bases[1]]);
    assert_eq!(files(&disk, ".timeindex").len(), files(&disk, ".log").len() + 1, "it left a trace");
    (disk, bases[1])
}

/// The same, by a build whose traces do not say where they end.
fn trimmed_by_earlier_build() -> (MemoryDisk, Offset) {
    let (disk, second) = trimmed_while_full();
    disk.open(&files(&disk, ".timeindex")[0], OpenMode::Write).unwrap().set_len(65_537).unwrap();
    (disk, second)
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
        repair(&mut volume, &mut whole, 5000);
        promises.check(&mut volume, "after the repair");
    }
}

#[test]
fn a_trace_counts_after_a_kill() {
    for (disk, second) in [trimmed_while_full(), trimmed_by_earlier_build()] {
        assert_eq!(start_and_hole(&disk), (second, None));
    }
}

#[test]
fn a_trace_counts_after_a_power_loss_that_has_kept_the_removal() {
    let (disk, second) = trimmed_while_full();
    disk.sync_dir(&dir()).unwrap();
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    assert_eq!(start_and_hole(&disk), (second, None));
}

#[test]
fn a_start_without_a_checkpoint_is_not_durable_until_there_is_room() {
    let (disk, bases) = copy_and_bases();
    let (mut volume, _) = open(shared(&disk), NOW);
    disk.set_greedy(true);
    volume.trim_head(&partition(0), bases[1]).unwrap();
    assert_eq!(volume.durable_start(&partition(0)), Some(offset(0)));
    disk.set_greedy(false);
    disk.release();
    volume.tick(NOW + Duration::from_secs(60), WALL_MS, &Default::default());
    assert_eq!(volume.durable_start(&partition(0)), Some(bases[1]));
}

#[test]
fn a_trace_does_not_stay_to_hide_a_later_loss() {
    for (disk, second) in [trimmed_while_full(), trimmed_by_earlier_build()] {
        open(shared(&disk), NOW).0.close(WALL_MS).unwrap();
        lose_first(&disk);
        assert_eq!(start_and_hole(&disk), (second, Some(second)));
    }
}

#[test]
fn a_segment_that_is_lost_behind_a_trace_is_fetched_again() {
    let (disk, second) = trimmed_while_full();
    lose_first(&disk);
    assert_eq!(start_and_hole(&disk), (second, Some(second)));
    let (mut volume, _) = open(shared(&disk), NOW);
    let (mut whole, _) = open(shared(&copy().0), NOW);
    repair(&mut volume, &mut whole, 5000);
    whole.trim_head(&partition(0), second).unwrap();
    assert!(all_bytes(&mut volume) == all_bytes(&mut whole));
}

#[test]
fn a_trace_also_covers_a_segment_without_a_time_index() {
    let (disk, bases) = copy_and_bases();
    disk.remove_file(&files(&disk, ".timeindex")[1]).unwrap();
    trim_while_full(&disk, &[bases[2]]);
    assert_eq!(start_and_hole(&disk), (bases[2], None));
}

#[test]
fn a_log_that_was_emptied_on_a_full_disk_lacks_nothing() {
    let starts = [RECORDS, RECORDS + 10, RECORDS + 20].map(offset);
    for (has_one_segment, trims) in [(false, 1), (false, 3), (true, 1), (true, 3)] {
        let (disk, bases) = copy_and_bases();
        if has_one_segment {
            let (mut volume, _) = open(shared(&disk), NOW);
            volume.trim_head(&partition(0), *bases.last().unwrap()).unwrap();
            volume.close(WALL_MS).unwrap();
        }
        trim_while_full(&disk, &starts[..trims]);
        assert!(files(&disk, ".timeindex").len() <= 2, "traces do not pile up");
        assert_eq!(start_and_hole(&disk), (starts[trims - 1], None), "{has_one_segment} {trims}");
        let (mut volume, _) = open(shared(&disk), NOW);
        let mut promises = Promises::default();
        promises.produce(&mut volume, &partition(0), 1000, NOW).unwrap();
        volume.close(WALL_MS).unwrap();
        assert_eq!(start_and_hole(&disk), (starts[trims - 1], None));
        promises.check(&mut open(shared(&disk), NOW).0, "with room again");
    }
}

#[test]
fn a_log_that_was_emptied_on_a_full_disk_keeps_its_end_through_a_power_loss() {
    let losses = (0..40).map(|seed| PowerLoss::Tears { seed }).chain([PowerLoss::LosesAllUnsynced]);
    for (loss, end) in losses.flat_map(|loss| [RECORDS, RECORDS + 10].map(|end| (loss, offset(end)))) {
        let (disk, _) = copy_and_bases();
        trim_while_full(&disk, &[end]);
        disk.power_loss(loss);
        let (volume, _) = open(shared(&disk), NOW);
        let log = volume.log(&partition(0)).unwrap();
        assert_eq!((log.log_start, log.log_end), (end, end), "{loss:?}");
        assert_eq!(damaged(&volume), [], "{loss:?}");
    }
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

//! An empty time index without its segment tells of a trim that no checkpoint had room for.

use super::*;
use crate::fs::memory::PowerLoss;

/// A killed copy whose first segment has left only an empty time index.
fn with_trace() -> (MemoryDisk, Promises) {
    let (disk, promises) = copy();
    drop(open(shared(&disk), NOW));
    for extension in [".log", ".index"] {
        disk.remove_file(&files(&disk, extension)[0]).unwrap();
    }
    let trace = disk.open(&files(&disk, ".timeindex")[0], OpenMode::Write).unwrap();
    trace.set_len(0).unwrap();
    trace.sync_data().unwrap();
    disk.sync_dir(&dir()).unwrap();
    (disk, promises)
}

fn log_start(disk: &MemoryDisk) -> Offset {
    open(shared(disk), NOW).0.log(&partition(0)).unwrap().log_start
}

#[test]
fn an_index_that_a_power_loss_may_have_emptied_moves_no_log_start() {
    let (disk, promises) = with_trace();
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    assert_eq!(log_start(&disk), offset(0));
    let (mut volume, _) = open(shared(&disk), NOW);
    assert_eq!(first_damaged(&volume).map(|range| range.from), Some(offset(0)), "nor at the next start");
    let (mut whole, _) = open(shared(&copy().0), NOW);
    mend(&mut volume, &mut whole, 5000);
    promises.check(&mut volume, "after a power loss");
}

#[test]
fn a_trace_counts_after_a_kill_and_where_checkpoints_need_room() {
    assert!(log_start(&with_trace().0) > offset(0));
    let (disk, _) = with_trace();
    disk.resize(|settings| settings.copy_on_write = true);
    disk.power_loss(PowerLoss::LosesAllUnsynced);
    assert!(log_start(&disk) > offset(0));
}

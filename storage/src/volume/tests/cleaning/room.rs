//! Cleaning on a disk that is short of room, or has none.

use plimsoll_proto::disk::DiskLevel;

use super::*;
use crate::fs::faulty::{Fault, FaultKind, Then};
use crate::log::{CleaningHold, OnPressure};
use crate::space::{ReclaimReason, Want};
use crate::volume::cleaner::schedule;
use crate::volume::tests::world::{batch, partition};

/// Segments of 1 MiB, of which half stays, on a disk without a free byte or inode.
pub(super) fn full(records: u32, has_workspace: bool) -> (Replica, History) {
    let of_log = LogSettings { segment_bytes_max: MIB, ..lazy() };
    let before = LogSettings { cleaning: of_log.cleaning.filter(|_| has_workspace), ..of_log.clone() };
    let mut log = Replica::on(MemoryDiskSettings::plain(32 * MIB), settings(), before);
    let mut history = History::default();
    log.wait(SECOND);
    log.write(&mut history, half_live(records));
    let mut log = log.restart(None, "before");
    log.commit();
    log.memory.take_all_bytes();
    log.configure(of_log);
    assert_eq!(
        log.memory.list("reserve").unwrap().iter().any(|entry| entry.name.ends_with(".log")),
        has_workspace
    );
    (log, history)
}

#[test]
fn a_pass_finishes_without_a_free_byte() {
    for (has_workspace, takes_inodes) in [(true, false), (false, false), (true, true)] {
        let what = format!("workspace: {has_workspace}, no inodes: {takes_inodes}");
        let (mut log, history) = full(if takes_inodes { 1500 } else { 7000 }, has_workspace);
        if takes_inodes {
            log.memory.take_all_inodes();
        }
        let before = log.bytes();
        log.wait(SECOND);
        assert!(log.view().only_live_keys, "{what}: {:?}", log.view());
        assert!(log.bytes() < before * 52 / 100, "{what}");
        history.check(&mut log, &what);
        log.check_files(&what);
        history.check(&mut log.restart(Some(PowerLoss::LosesAllUnsynced), &what), &what);
    }
}

#[test]
fn without_any_room_the_cleaner_says_so_and_goes_on_by_itself() {
    let (mut log, mut history) = (Replica::new(LogSettings::default()), History::default());
    let writes: Vec<Write> = half_live(1000).collect();
    log.append(&mut history, batch_of(&writes, 0, Compression::None, None)).unwrap();
    log.commit();
    log.memory.set_greedy(true);
    log.configure(lazy());
    (0..3).for_each(|_| drop(log.wait(2 * SECOND)));
    assert_eq!(log.view().hold, Some(CleaningHold::NoRoom));
    let plan = log.volume.reclaim_plan(Want { bytes: 1000, inodes: 0 }, &ReplicaGuards::new());
    assert_eq!(plan.missing_bytes, 1000);
    history.check(&mut log, "waiting");
    log.memory.set_greedy(false);
    log.memory.release_bytes(MIB);
    log.wait(2 * SECOND);
    assert!(log.view().only_live_keys, "{:?}", log.view());
    history.check(&mut log, "cleaned");
}

#[test]
fn cleaning_comes_before_a_trim() {
    for (is_live, trims) in [(false, false), (true, true)] {
        let mut log = Replica::on(MemoryDiskSettings::plain(32 * MIB), settings(), lazy());
        let trimmed = LogSettings {
            on_pressure: OnPressure::Trim,
            min_retention: Duration::ZERO,
            ..Default::default()
        };
        log.volume.create_partition(partition(1), trimmed, log.now).unwrap();
        for _ in 0..40 {
            log.volume
                .append_as_leader(&partition(1), batch(&[&[0; 100_000]], None), log.epoch, log.now, WALL_MS)
                .unwrap();
        }
        log.volume.set_high_watermark(&partition(1), offset(40));
        let mut history = History::default();
        log.write(&mut history, (0..400).map(|n| (if is_live { n } else { n % 10 }, Some(10_000))));
        log.wait(SECOND);
        let plan = log.volume.reclaim_plan(Want { bytes: 3 * MIB, inodes: 0 }, &ReplicaGuards::new());
        assert_eq!((log.view().freeable_bytes, plan.missing_bytes, plan.steps.len()), (log.bytes(), 0, 0));
        log.memory.take_bytes(log.memory.available_bytes() + log.volume.facts().preallocated_bytes - 4 * MIB);
        let events: Vec<_> = (0..5).flat_map(|_| log.wait(1000 * SECOND)).collect();
        let is_trim = |event: &VolumeEvent| {
            matches!(event, VolumeEvent::Reclaimed { reason: ReclaimReason::Pressure, .. })
        };
        assert_eq!((events.iter().any(is_trim), log.view().only_live_keys), (trims, true));
        history.check(&mut log, "pressed");
    }
}

#[test]
fn a_swap_that_fails_holds_no_trim_back() {
    let mut failed_swaps = 0;
    for call in 1..100 {
        let (mut log, mut history) = (Replica::new(lazy()), History::default());
        log.write(&mut history, few_keys(40));
        log.faults.arm(Fault { kind: FaultKind::NoSpace, call, then: Then::StaysSo });
        log.clean(Offset::MAX);
        if log.view().is_running {
            failed_swaps += 1;
            assert_eq!((log.view().hold, log.volume.facts().pending_bytes), (Some(CleaningHold::NoRoom), 0));
            assert_eq!(schedule::coming_bytes(&log.volume.partitions.logs, &log.volume.cx), 0);
            history.check(&mut log, "waiting");
            log.faults.disarm();
            log.wait(SECOND);
            assert!(log.view().only_live_keys);
        }
    }
    assert!(failed_swaps > 0);
}

#[test]
fn an_operator_can_order_a_pass() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    log.write(&mut history, few_keys(20));
    log.volume.reclaim_now(Want::default());
    log.wait(SECOND);
    assert_eq!(log.records().len(), 10);
}

mod long_proof {
    use super::*;

    #[test]
    fn ten_times_the_volume_is_written_without_a_refusal() {
        for live_keys in [10, 10_000] {
            let of_log = LogSettings { cleaning: Some(policy()), ..LogSettings::default() };
            let mut log = Replica::on(MemoryDiskSettings::plain(16 * MIB), settings(), of_log);
            let (mut history, mut writes) = (History::default(), (0..).map(|n| (n % live_keys, Some(1000))));
            // The second run has too many live keys for the dirty ratio to be reached.
            for round in 0..if live_keys == 10 { 1600 } else { 300 } {
                let batch =
                    batch_of(&writes.by_ref().take(105).collect::<Vec<_>>(), round, Compression::None, None);
                log.append(&mut history, batch).unwrap();
                log.commit();
                log.wait(SECOND);
                assert!(log.volume.level().level < DiskLevel::ReadOnly);
                while history.0.len() > 12_000.min(1000 * usize::try_from(live_keys).unwrap()) {
                    history.0.pop_first();
                }
            }
            history.check(&mut log, "ten times");
        }
    }
}

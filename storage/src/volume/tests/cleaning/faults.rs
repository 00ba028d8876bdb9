//! Each call to the disk fails in turn: during a pass, and during the repair of a cleaned log.
//!
//! The old files count or the new ones. None is left over, and cleaning then goes on by itself.

use super::*;
use crate::fs::faulty::{Fault, FaultKind, Then};
use crate::volume::tests::world::in_full;

/// A log with segments to merge, a tombstone to drop, and one that gets its deadline.
fn with_room() -> (Replica, History) {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    log.write(&mut history, half_live(20).chain([(100, None)]));
    log.clean(Offset::ZERO);
    log.wait(RETENTION);
    log.write(&mut history, few_keys(130).chain(half_live(260).skip(20)).chain([(102, None)]));
    (log, history)
}

/// A segment that can be cleaned only piece by piece.
fn without_room() -> (Replica, History) {
    room::full(500, false)
}

/// A first segment with a cut, whose new file has another name.
fn with_cut() -> (Replica, History) {
    let of_log = LogSettings {
        segment_bytes_max: MIB,
        ..compacted(CleaningPolicy { deletes: true, dirty_ratio_ppm: 1_000_000, ..policy() })
    };
    let (mut log, mut history) = (Replica::new(of_log.clone()), History::default());
    log.write(&mut history, half_live(120).map(|(key, _)| (key, Some(3000))));
    log.configure(LogSettings { retention_bytes_max: Some(50_000), ..of_log });
    log.wait(SECOND);
    assert!(log.volume.log(&LOG).unwrap().log_start > Offset::ZERO);
    (log, history)
}

/// The ways in which a call fails, and in which the process then ends. The quick run takes some of them for each call.
fn failures(call: u64) -> Vec<(Fault, Option<PowerLoss>)> {
    let fault = |kind, then| Fault { kind, call, then };
    let tears = |seed| Some(PowerLoss::Tears { seed: call * 31 + seed });
    let mut all = vec![
        (fault(FaultKind::NoSpace, Then::StaysSo), tears(0)),
        (fault(FaultKind::Dead, Then::StaysSo), tears(1)),
        (fault(FaultKind::Dead, Then::StaysSo), None),
    ];
    let losses = [Some(PowerLoss::LosesAllUnsynced)].into_iter().chain((2..6).map(tears));
    let mut more: Vec<_> = losses.map(|loss| (fault(FaultKind::Dead, Then::StaysSo), loss)).collect();
    let kinds = FaultKind::ALL.into_iter().filter(|kind| *kind != FaultKind::Dead);
    more.extend(
        kinds.flat_map(|kind| [(fault(kind, Then::Works), None), (fault(kind, Then::StaysSo), None)]),
    );
    let (skip, step) =
        if in_full() { (0, 1) } else { (usize::try_from(call).unwrap() % more.len(), more.len()) };
    all.extend(more.into_iter().skip(skip).step_by(step));
    all
}

/// Runs `work` on a log from `prepare` once for each failure of each call. `heal` runs when the disk works again.
fn prove<T>(
    name: &str,
    prepare: impl Fn() -> (Replica, History, T),
    work: impl Fn(&mut Replica, &mut T),
    heal: impl Fn(&mut Replica, &mut T),
) {
    let run = |fault: Option<Fault>| {
        let (mut log, history, mut other) = prepare();
        log.volume.sync(&LOG).unwrap();
        log.faults.reset();
        fault.into_iter().for_each(|fault| log.faults.arm(fault));
        work(&mut log, &mut other);
        (log, history, other)
    };
    let (calls, mut cases) = (run(None).0.faults.calls(), 0);
    for (fault, loss) in (1..=calls).flat_map(failures) {
        let what = format!("{name} {fault:?} {loss:?}");
        let (mut log, history, mut other) = run(Some(fault));
        if log.faults.fired().is_empty() {
            continue;
        }
        cases += 1;
        log.faults.disarm();
        let is_full = matches!(
            fault.kind,
            FaultKind::NoSpace | FaultKind::Quota | FaultKind::FileTooBig | FaultKind::ShortWrite
        );
        if is_full {
            assert_eq!(log.volume.facts().failure, None, "{what}: full is not failed");
        }
        if is_full && loss.is_none() {
            heal(&mut log, &mut other);
            history.check(&mut log, &what);
        }
        let (shown, is_whole) = (log.volume.cleaned(&LOG), name != "repair");
        let (mut log, report) = log.reopen(loss, |disk| {
            if is_whole {
                verify(disk, matches!(loss, Some(PowerLoss::Tears { .. })), &what);
            }
        });
        assert!(report.failed.is_empty() && report.unknown_entries == 0, "{what}: {report:?}");
        if is_whole {
            assert!(report.damaged.is_empty(), "{what}: {report:?}");
            assert!(log.volume.cleaned(&LOG).cleaned_to >= shown.cleaned_to, "{what}");
            let is_dropped = name == "pass" && !log.has_key(100);
            assert!(!is_dropped || log.volume.cleaned(&LOG).dropped_to == offset(21), "{what}");
            history.check(&mut log, &what);
            log.check_files(&what);
        }
        log.memory.release();
        log.commit();
        heal(&mut log, &mut other);
        history.check(&mut log, &what);
        log.check_files(&what);
    }
    assert!(cases > 40, "{name}: only {cases} calls failed");
    println!("CASES cleaning {name} calls={calls} cases={cases}");
}

fn prove_pass(name: &str, prepare: fn() -> (Replica, History)) {
    let prepare = || {
        let (log, history) = prepare();
        (log, history, ())
    };
    prove(
        name,
        prepare,
        |log, ()| log.clean(Offset::MAX),
        |log, ()| {
            (0..3).for_each(|_| log.clean(Offset::MAX));
            assert!(log.view().only_live_keys, "{name}: {:?} {:?}", log.view(), log.faults.fired());
            assert_eq!(log.volume.cleaned(&LOG).cleaned_to, log.end());
        },
    );
}

mod long_proof {
    use super::*;

    #[test]
    fn an_empty_file_of_an_undone_roll_shortens_no_segment() {
        let (mut log, mut history) = with_room();
        log.clean(Offset::ZERO);
        log.write(&mut history, few_keys(1));
        let within = log.end();
        log.write(&mut history, few_keys(2));
        log.volume.sync(&LOG).unwrap();
        let (end, path) = (log.end(), path_of(&crate::recovery::dir_of(LOG), within, FileKind::Log));
        let (mut log, report) = log.reopen(None, |disk| drop(disk.open(&path, OpenMode::CreateNew).unwrap()));
        assert_eq!((log.end(), report.damaged), (end, Vec::new()));
        history.check(&mut log, "after the restart");
    }

    /// Redpanda 15143.
    #[test]
    fn every_call_of_a_pass_may_fail() {
        prove_pass("pass", with_room);
    }

    #[test]
    fn every_call_of_a_pass_on_a_full_disk_may_fail() {
        prove_pass("pass-without-room", without_room);
    }

    #[test]
    fn every_call_of_a_pass_over_a_cut_may_fail() {
        prove_pass("pass-over-a-cut", with_cut);
    }

    #[test]
    fn every_call_of_a_repair_from_a_different_copy_may_fail() {
        let prepare = || {
            let (mut log, mut other, mut history) =
                (Replica::new(lazy()), Replica::new(lazy()), History::default());
            log.write(&mut history, half_live(100).chain([(150, None)]));
            other.catch_up(&mut log);
            log.clean(Offset::ZERO);
            spoil(&log.memory, &log_files(&log.memory)[0], 50);
            (log, history, other)
        };
        prove(
            "repair",
            prepare,
            |log, other| drop(log.repair(other, 1000)),
            |log, other| {
                (0..3).for_each(|_| drop(log.wait(SECOND)));
                log.repair(other, 1000).unwrap();
                log.wait(RETENTION);
                log.clean(Offset::MAX);
            },
        );
    }

    #[test]
    fn a_restart_brings_back_no_index_entry_of_truncated_batches() {
        let (mut log, mut history) = (Replica::new(lazy()), History::default());
        log.write(&mut history, few_keys(100));
        log.wait(RETENTION);
        log.volume.truncate_tail(&LOG, offset(4)).unwrap();
        log.write(&mut history, (0..80).map(|key| (key, Some(600))));
        let mut log = log.restart(None, "truncated");
        log.write(&mut history, few_keys(100));
        log.wait(RETENTION);
        log.check_files("sealed");
    }
}

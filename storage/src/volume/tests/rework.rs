//! Cuts, repairs and trims that errands do.

use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;

use super::soon::{AREA, LOG, S, after_power_loss, append, busy, durable, finish, run, tell};
use super::world::*;
use crate::fs::memory::MemoryDisk;
use crate::fs::{Disk, OpenMode};
use crate::log::{AppendError, LogSettings, OnPressure};
use crate::offsets::{Change, GroupValue};
use crate::space::Want;
use crate::volume::{ErrandKind, Finished, ReplicaGuard, ReplicaGuards, Rework, Volume, VolumeEvent};

fn ends(volume: &Volume) -> (u64, u64) {
    let log = volume.log(&partition(LOG)).unwrap();
    (log.log_start.get(), log.log_end.get())
}

/// A log of 100 synced records in several segments.
fn filled() -> (MemoryDisk, Volume) {
    let (disk, mut volume) = busy([LOG]);
    append(&mut volume, LOG, 100);
    volume.sync(&partition(LOG)).unwrap();
    (disk, volume)
}

fn reworked() -> Vec<Finished> {
    vec![Finished::Reworked(partition(LOG), Ok(()))]
}

#[test]
fn an_errand_gets_the_same_result_as_the_owner() {
    let log = partition(LOG);
    for rework in [
        Rework::Truncate(offset(10)),
        Rework::SetAside(offset(10)),
        Rework::Trim(offset(100)),
        Rework::Trim(offset(150)),
        Rework::Skip(offset(150)),
    ] {
        let (_disk, mut alone) = filled();
        match rework {
            Rework::Truncate(to) => alone.truncate_tail(&log, to).unwrap(),
            Rework::SetAside(to) => alone.set_aside(&log, to).unwrap(),
            Rework::Trim(to) => drop(alone.trim_head(&log, to).unwrap()),
            Rework::Skip(to) => alone.skip(&log, to).unwrap(),
            Rework::Sync => unreachable!("only for areas"),
        }
        append(&mut alone, LOG, 1);
        finish(&mut alone);
        // The owner needs the log before the errand begins, before its result comes, or afterwards.
        for steps in 0..3 {
            let (_disk, mut volume) = filled();
            assert!(volume.rework_soon(&log, rework));
            let done = if steps > 0 { run(&mut volume) } else { Vec::new() };
            assert_eq!((ends(&volume), volume.is_reworked(&log)), ((0, 100), true));
            if steps < 2 {
                append(&mut volume, LOG, 1);
            }
            assert_eq!(tell(&mut volume, done), reworked());
            if steps == 2 {
                append(&mut volume, LOG, 1);
            }
            assert_eq!(finish(&mut volume), []);
            assert_eq!(volume.log(&log), alone.log(&log), "{rework:?} {steps}");
            assert_eq!(volume.accounts.used_bytes, alone.accounts.used_bytes, "{rework:?} {steps}");
            assert!(volume.records_set_aside().eq(alone.records_set_aside()), "{rework:?} {steps}");
            assert_eq!(volume.open_logs, alone.open_logs, "{rework:?} {steps}");
        }
    }
}

#[test]
fn upkeep_leaves_the_log_to_its_errand_and_the_cut_is_durable() {
    let (disk, mut volume) = filled();
    assert!(volume.rework_soon(&partition(LOG), Rework::Truncate(offset(10))));
    let errands = volume.take_errands();
    volume.tick(100 * S, WALL_MS + 99_000, &ReplicaGuards::new());
    assert!(volume.read_soon(&partition(LOG), offset(0), 1) && volume.is_locked(&partition(LOG)));
    assert!(volume.is_reworked(&partition(LOG)));
    assert_eq!(
        tell(&mut volume, errands.into_iter().map(|errand| errand.run().unwrap()).collect()),
        reworked()
    );
    assert_eq!(ends(&after_power_loss(&disk, volume)), (0, 10));
}

#[test]
fn a_sync_that_ends_meanwhile_counts_only_for_records_that_stay() {
    for (rework, expected) in [(Rework::Truncate(offset(1)), 0), (Rework::Skip(offset(3)), 3)] {
        let (_disk, mut volume) = busy([LOG]);
        append(&mut volume, LOG, 3);
        assert!(volume.sync_soon(&partition(LOG)));
        let synced = run(&mut volume);
        assert!(volume.rework_soon(&partition(LOG), rework));
        tell(&mut volume, synced);
        volume.set_high_watermark(&partition(LOG), offset(1));
        assert_eq!(finish(&mut volume), reworked());
        assert_eq!(durable(&volume, LOG), expected, "{rework:?}");
        assert_eq!(volume.log(&partition(LOG)).unwrap().high_watermark, offset(1));
    }
}

#[test]
fn a_failed_sync_of_the_errand_fails_the_volume() {
    let (disk, mut volume) = filled();
    assert!(volume.rework_soon(&partition(LOG), Rework::Truncate(offset(10))));
    disk.set_sync_fails(true);
    assert!(matches!(finish(&mut volume)[..], [Finished::Reworked(_, Err(AppendError::Temporary(_)))]));
    assert!(volume.facts().failure.is_some() && volume.log(&partition(LOG)).unwrap().sync_failed);
}

#[test]
fn an_errand_repairs_a_log_and_another_removes_the_old_bytes() {
    let ((disk, mut volume), log) = (filled(), partition(LOG));
    let good = volume.read(&log, offset(0), offset(1), 1).unwrap();
    let first = format!("partitions/{log}/{:020}.log", 0);
    disk.open(&first, OpenMode::Write).unwrap().write_at(b"rot", 200).unwrap();
    volume.read(&log, offset(0), offset(1), 1).unwrap_err();
    assert!(volume.mend_soon(&log, &good));
    let done = run(&mut volume);
    assert_eq!(volume.damaged(&log).count(), 1, "the volume has no result yet");
    assert_eq!(tell(&mut volume, done), reworked());
    assert_eq!(volume.read(&log, offset(0), offset(1), 1).unwrap(), good);
    volume.tick(S, WALL_MS, &ReplicaGuards::new());
    assert_eq!(disk.list("damaged").unwrap().len(), 1);
    finish(&mut volume);
    assert_eq!(disk.list("damaged").unwrap(), []);
    assert_eq!(read_all(&mut after_power_loss(&disk, volume), &log, None).len(), 100);
}

#[test]
fn retention_lets_an_errand_empty_a_log() {
    let ((_disk, mut volume), log) = (filled(), partition(LOG));
    volume.configure(&log, LogSettings { retention_age_max: Some(S), ..small_segments() });
    volume.set_high_watermark(&log, offset(100));
    let guards = ReplicaGuards::from([(
        log,
        ReplicaGuard { leads: true, replicated_to: Some(offset(100)), ..Default::default() },
    )]);
    let is_reclaimed = |event: &VolumeEvent| matches!(event, VolumeEvent::Reclaimed { .. });
    assert!(!volume.tick(5 * S, WALL_MS + 4000, &guards).iter().any(is_reclaimed));
    assert_eq!(ends(&volume), (0, 100));
    assert_eq!((finish(&mut volume), ends(&volume)), (reworked(), (100, 100)));
    assert!(volume.tick(5 * S + Duration::from_millis(50), WALL_MS + 4050, &guards).iter().any(is_reclaimed));
}

#[test]
fn reclaim_counts_on_a_log_that_an_errand_empties() {
    let ((_disk, mut volume), log) = (filled(), partition(LOG));
    volume.configure(
        &log,
        LogSettings { retention_age_max: Some(S), on_pressure: OnPressure::Trim, ..small_segments() },
    );
    volume.set_high_watermark(&log, offset(100));
    let guard = ReplicaGuard { leads: true, replicated_to: Some(offset(100)), ..Default::default() };
    let bytes = volume.log(&log).unwrap().bytes;
    volume.reclaim_now(Want { bytes, inodes: 0 });
    volume.tick(5 * S, WALL_MS + 4000, &ReplicaGuards::from([(log, guard)]));
    assert!(volume.is_reworked(&log) && volume.facts().pending_bytes >= bytes);
    assert_eq!((finish(&mut volume), ends(&volume)), (reworked(), (100, 100)));
    finish(&mut volume);
    assert_eq!((volume.facts().pending_bytes, volume.running_reclaim.bytes_to_come), (0, 0));
}

#[test]
fn an_errand_gets_the_same_area_as_the_owner() {
    let area = partition(AREA);
    let written = || {
        let (disk, mut volume) = busy([AREA]);
        append(&mut volume, AREA, 20);
        (disk, volume)
    };
    let state = |volume: &Volume| (volume.log(&area), volume.offsets(&area).cloned());
    for rework in [Rework::Truncate(offset(10)), Rework::Trim(offset(30)), Rework::Sync] {
        let (alone_disk, mut alone) = written();
        match rework {
            Rework::Truncate(to) => alone.truncate_tail(&area, to).unwrap(),
            Rework::Trim(to) => drop(alone.trim_head(&area, to).unwrap()),
            Rework::Sync | Rework::Skip(_) | Rework::SetAside(_) => drop(alone.sync(&area).unwrap()),
        }
        alone.set_high_watermark(&area, offset(5));
        append(&mut alone, AREA, 1);
        let (expected, durable) = (state(&alone), state(&after_power_loss(&alone_disk, alone)));
        // The owner needs the area before the errand begins, before its result comes, or afterwards.
        for steps in 0..3 {
            let (disk, mut volume) = written();
            let before = state(&volume);
            assert!(volume.rework_soon(&area, rework));
            let done = if steps > 0 { run(&mut volume) } else { Vec::new() };
            assert_eq!((state(&volume), volume.is_reworked(&area)), (before, true));
            volume.set_high_watermark(&area, offset(5));
            if steps < 2 {
                append(&mut volume, AREA, 1);
            }
            assert_eq!(tell(&mut volume, done), [Finished::Reworked(area, Ok(()))]);
            if steps == 2 {
                append(&mut volume, AREA, 1);
            }
            assert_eq!(
                (finish(&mut volume), state(&volume)),
                (Vec::new(), expected.clone()),
                "{rework:?} {steps}"
            );
            assert_eq!(state(&after_power_loss(&disk, volume)), durable, "{rework:?} {steps}");
        }
    }
}

#[test]
fn errands_write_notes_one_after_the_other() {
    let (disk, mut volume) = busy([]);
    volume.run_announced([1; 16]).unwrap();
    volume.run_announced([2; 16]).unwrap();
    volume.note_clock(S, 90_000);
    assert_eq!((volume.is_noting_runs(), volume.clock_ahead_ms()), (true, 0));
    finish(&mut volume);
    assert_eq!((volume.is_noting_runs(), volume.clock_ahead_ms()), (true, 90_000));
    finish(&mut volume);
    assert!(!volume.is_noting_runs());
    let volume = after_power_loss(&disk, volume);
    assert_eq!((volume.known_runs(), volume.clock_ahead_ms()), (&[[1; 16], [2; 16]][..], 90_000));
}

#[test]
fn an_area_overwrites_nothing_before_an_errand_has_saved_its_new_start() {
    for runs_errands in [true, false] {
        let ((disk, mut volume), area) = (busy([AREA]), partition(AREA));
        let (mut committed, mut trims, mut held) = (0, 0, Vec::new());
        for changed_ms in 1..2000 {
            let change = Change::Group {
                group: "g".to_owned(),
                value: Some(GroupValue { has_members: true, changed_ms, session_ms: 0 }),
            };
            if volume.commit_offsets(&area, &[change], LeaderEpoch(1), S, WALL_MS).is_err() {
                break;
            }
            let end = volume.sync(&area).unwrap();
            committed = changed_ms;
            volume.set_high_watermark(&area, end);
            // Without the second trim, the owner writes no checkpoint itself.
            if runs_errands || trims == 0 {
                volume.settle_offsets(&area).unwrap();
            }
            held.extend(volume.take_errands().into_iter().inspect(|_| trims += 1));
            assert!(held.iter().all(|errand| errand.kind() == ErrandKind::Flush));
            if runs_errands {
                tell(&mut volume, held.drain(..).map(|errand| errand.run().unwrap()).collect());
            }
        }
        assert_eq!((committed == 1999, trims > 3), (runs_errands, runs_errands), "{committed} {trims}");
        let volume = after_power_loss(&disk, volume);
        assert_eq!(volume.offsets(&area).unwrap().group("g").unwrap().group.unwrap().changed_ms, committed);
    }
}

#[test]
fn new_settings_and_a_new_cluster_time_wait_for_no_rework_and_count_afterwards() {
    let ((_disk, mut volume), log) = (filled(), partition(LOG));
    assert!(volume.rework_soon(&log, Rework::Truncate(offset(90))));
    let settings = LogSettings { retention_age_max: Some(S), ..small_segments() };
    volume.configure(&log, settings.clone());
    volume.synchronise(S, WALL_MS - 5000);
    assert!(volume.is_reworked(&log));
    assert_eq!(finish(&mut volume), reworked());
    let log = &volume.logs[&log].log;
    assert_eq!((log.settings(), log.active().last_append_ms), (&settings, WALL_MS - 5000));
}

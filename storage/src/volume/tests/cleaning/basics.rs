//! The records that stay in one log, and the reasons for a pass.

use super::*;
use crate::log::{CleaningHold, OnPressure};
use crate::scrub::{Scrubbed, SegmentScrub};
use crate::volume::{JobKind, JobOrder};

#[test]
fn a_pass_leaves_the_last_record_of_each_key_in_few_files() {
    for name in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let (mut log, mut history) = (Replica::new(lazy()), History::default());
        for writes in half_live(1000).collect::<Vec<_>>().chunks(7) {
            let batch = batch_of(writes, log.end().get(), Compression::from_name(name).unwrap(), None);
            log.append(&mut history, batch).unwrap();
        }
        log.write(&mut history, [(1, Some(0))]);
        let before = log.view();
        assert!(!before.only_live_keys && before.dirty_bytes == log.bytes());
        log.clean(Offset::MAX);
        history.check(&mut log, name);
        assert_eq!(log.records().len(), 505, "{name}: an empty value is a value");
        let after = log.view();
        assert!(after.only_live_keys && after.passes == 1 && !after.is_running, "{name}: {after:?}");
        assert_eq!(log.volume.cleaned(&LOG).cleaned_to, log.end());
        log.check_files(name);
        let mut log = log.restart(Some(PowerLoss::LosesAllUnsynced), name);
        assert_eq!(log.volume.cleaned(&LOG).cleaned_to, log.end(), "that was durable");
        history.check(&mut log, name);
        for segment in log.volume.scrub().segments() {
            let scrubbed = SegmentScrub::new(shared(&log.memory), segment).step(u64::MAX).unwrap();
            assert!(matches!(scrubbed, Scrubbed::Good(None)), "{name}: {scrubbed:?}");
        }
    }
}

#[test]
fn reads_and_searches_go_on_behind_removed_records() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    log.write(&mut history, [(50, Some(9)), (1, Some(9)), (2, Some(9)), (3, Some(9))]);
    log.write(&mut history, few_keys(1000));
    log.clean(Offset::MAX);
    let (kept, end) = (log.records(), log.end());
    assert_eq!((kept.len(), log.volume.log(&LOG).unwrap().segments), (11, 2));
    for from in (0..end.get()).step_by(7).map(offset) {
        let one = log.volume.read(&LOG, from, end, 1).unwrap();
        let header = BatchHeader::parse(&one).unwrap();
        assert!(header.base_offset <= from && from < header.end_offset() && header.size_bytes == one.len());
        let found = log.volume.offset_at(&LOG, history.0[&from].timestamp_ms).unwrap();
        assert_eq!(found, kept.iter().map(|record| record.offset).find(|at| *at >= from));
    }
}

#[test]
fn a_log_keeps_its_bytes_without_the_policy() {
    let (mut log, mut history) = (Replica::new(LogSettings { cleaning: None, ..lazy() }), History::default());
    log.write(&mut history, few_keys(400));
    log.clean(Offset::MAX);
    assert_eq!((log.records().len(), log.volume.cleaning(&LOG).and_then(|view| view.hold)), (400, None));
    assert!(log.volume.partitions.logs.get(&LOG).unwrap().log().cleaning().progress() == Default::default());
    assert!(log.memory.list("reserve").unwrap().iter().all(|entry| entry.name.starts_with("spare-")));
}

#[test]
fn the_workspace_goes_with_the_last_compacted_log() {
    let mut log = Replica::new(lazy());
    let has_workspace =
        |log: &Replica| log.memory.list("reserve").unwrap().iter().any(|e| e.name.ends_with(".log"));
    log.wait(SECOND);
    assert!(has_workspace(&log));
    log.volume.delete_partition(&LOG).unwrap();
    log.wait(2 * SECOND);
    assert!(!has_workspace(&log) && log.volume.facts().used_bytes == 0);
}

#[test]
fn a_pass_is_due_by_the_dirty_ratio_or_the_lag() {
    let (mut log, mut history) = (Replica::new(compacted(policy())), History::default());
    log.write(&mut history, (1000..1500).map(|key| (key, Some(500))));
    log.wait(2 * SECOND);
    log.write(&mut history, few_keys(250));
    log.wait(2 * SECOND);
    assert_eq!(log.view().passes, 1, "less than half is dirty");
    log.write(&mut history, few_keys(400));
    log.wait(2 * SECOND);
    assert_eq!(log.view().passes, 2);

    log.clean(Offset::MAX);
    log.configure(compacted(CleaningPolicy { lag_min: 20 * SECOND, lag_max: Some(60 * SECOND), ..policy() }));
    log.write(&mut history, [(7, Some(1)), (7, Some(2))]);
    for (seconds, hold, is_clean) in
        [(19, Some(CleaningHold::MinLag), false), (40, None, false), (1, None, true)]
    {
        log.wait(seconds * SECOND);
        assert_eq!((log.view().hold, log.view().only_live_keys), (hold, is_clean), "{:?}", log.now);
    }
    log.write(&mut history, few_keys(2000));
    let bytes = log.bytes();
    log.clean(Offset::MAX);
    assert_eq!(log.bytes(), bytes, "not even an order cleans young records");
    history.check(&mut log, "lags");
}

#[test]
fn a_tombstone_goes_only_after_its_time_and_below_the_bound() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    log.write(&mut history, few_keys(200).chain([(3, None), (4, None)]));
    log.wait(10 * RETENTION);
    log.clean(Offset::MAX);
    log.wait(RETENTION - SECOND);
    assert!(log.has_key(3), "its time counts from its first cleaning");
    let mut log = log.restart(None, "tombstones");
    log.wait(2 * SECOND);
    assert!(log.has_key(3), "no tombstone goes before the node has set a bound");
    assert_eq!(
        (log.view().hold, log.volume.cleaned(&LOG).held_to),
        (Some(CleaningHold::Replicas), offset(201))
    );
    log.clean(offset(201));
    assert!(!log.has_key(3) && log.has_key(4));
    let mut log = log.restart(Some(PowerLoss::LosesAllUnsynced), "tombstones");
    assert_eq!(log.volume.cleaned(&LOG).dropped_to, offset(201));
    log.clean(Offset::MAX);
    assert!(!log.has_key(4) && log.view().only_live_keys);
    history.check(&mut log, "tombstones");
}

/// KAFKA-13194.
#[test]
fn an_uncommitted_record_replaces_nothing() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    log.write(&mut history, few_keys(300));
    let committed = log.end();
    for writes in few_keys(400).collect::<Vec<_>>().chunks(4) {
        log.append(&mut history, batch_of(writes, 7, Compression::None, None)).unwrap();
    }
    log.clean(Offset::MAX);
    assert!(log.view().freed_bytes > 0 && log.view().hold == Some(CleaningHold::Uncommitted));
    log.volume.truncate_tail(&LOG, committed).unwrap();
    history.truncate(committed);
    assert_eq!(log.end(), committed);
    history.check(&mut log, "truncated");
}

#[test]
fn a_truncation_of_records_that_have_replaced_others_empties_the_log() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    log.write(&mut history, half_live(400));
    log.clean(Offset::MAX);
    log.volume.truncate_tail(&LOG, offset(300)).unwrap();
    assert_eq!((log.end(), log.volume.cleaned(&LOG)), (Offset::ZERO, Default::default()));
    log.restart(None, "emptied").check_files("emptied");
}

/// KAFKA-3894.
#[test]
fn a_segment_or_a_batch_may_have_more_keys_than_the_map() {
    let of_volume = VolumeSettings { key_map_bytes_max: 2000, ..settings() };
    let (mut log, mut history) =
        (Replica::on(MemoryDiskSettings::plain(64 * MIB), of_volume, lazy()), History::default());
    let writes: Vec<Write> = (0..600).map(|n| (n % 200, (n % 7 > 0).then_some(20))).collect();
    log.append(&mut history, batch_of(&writes, 0, Compression::None, None)).unwrap();
    log.write(&mut history, writes.into_iter().take(100));
    while !log.view().only_live_keys {
        log.clean(Offset::MAX);
        history.check(&mut log, "small map");
        assert!(log.view().passes < 40);
    }
    assert!(log.view().passes > 10 && log.records().len() == 200);
}

#[test]
fn records_without_a_key_stay_and_control_batches_replace_nothing() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    for _ in 0..2 {
        log.append(&mut history, crate::volume::tests::world::batch(&[b"no key"], None)).unwrap();
    }
    log.write(&mut history, [(1, Some(5))]);
    let mut control = batch_of(&[(1, Some(6))], 0, Compression::None, None);
    control[22] |= 1 << 5;
    let crc = crc32c::crc32c(&control[21..]);
    control[17..21].copy_from_slice(&crc.to_be_bytes());
    for is_last in [false, true] {
        plimsoll_proto::batch::stamp(&mut control, log.end(), log.epoch).unwrap();
        log.volume.append_as_follower(&LOG, control.clone().freeze(), log.now, WALL_MS).unwrap();
        log.write(&mut history, is_last.then_some((2, Some(5))));
    }
    log.clean(Offset::MAX);
    // They have no producer, like mirrored markers. So they become one gap.
    assert_eq!((log.records().len(), log.batches().len(), log.view().passes), (4, 5, 1));
}

/// KAFKA-5316 and KAFKA-6834.
#[test]
fn a_batch_may_grow_and_may_exceed_the_limit_of_its_topic() {
    let (mut log, mut history) = (Replica::new(lazy()), History::default());
    let tombstones: Vec<Write> = (0..4000).map(|key| (key, None)).collect();
    log.append(&mut history, batch_of(&tombstones, 0, Compression::None, None)).unwrap();
    log.commit();
    log.configure(LogSettings { batch_bytes_max: 100, ..lazy() });
    let before = log.bytes();
    log.clean(Offset::MAX);
    assert!(log.bytes() > before && log.records().len() == 4000);
    history.check(&mut log, "grown");
    log.wait(RETENTION);
    assert_eq!(log.bytes(), 61);
}

#[test]
fn retention_and_pressure_delete_no_last_value() {
    for deletes in [false, true] {
        let of_log = LogSettings {
            retention_age_max: Some(1000 * SECOND),
            retention_bytes_max: (!deletes).then_some(1),
            min_retention: Duration::ZERO,
            on_pressure: OnPressure::TrimPastActiveGroups,
            ..compacted(CleaningPolicy { deletes, ..policy() })
        };
        let (mut log, mut history) = (Replica::new(of_log), History::default());
        log.write(&mut history, half_live(800));
        log.memory.take_all_bytes();
        (0..5).for_each(|_| drop(log.wait(SECOND)));
        log.volume.trim_for_follower(
            &LOG,
            (offset(400), RETENTION),
            ReplicaGuard { leads: true, ..Default::default() },
        );
        assert_eq!(log.records().len(), 405);
        log.memory.release();
        log.wait(1000 * SECOND);
        assert_eq!(log.records().len(), if deletes { 0 } else { 405 });
    }
}

#[test]
fn a_size_limit_and_cleaning_work_on_one_log() {
    let limited = |bytes| LogSettings {
        segment_bytes_max: MIB,
        retention_bytes_max: bytes,
        ..compacted(CleaningPolicy { deletes: true, dirty_ratio_ppm: 1_000_000, ..policy() })
    };
    let (mut log, mut history) = (Replica::new(limited(None)), History::default());
    log.write(&mut history, half_live(3000));
    log.configure(limited(Some(MIB)));
    log.wait(SECOND);
    let start = log.volume.log(&LOG).unwrap().log_start;
    assert!(
        start > Offset::ZERO && log_files(&log.memory)[0].ends_with("0000000.log"),
        "the first segment has a cut"
    );
    log.clean(Offset::MAX);
    assert!(log.bytes() < MIB * 6 / 10);
    let mut log = log.restart(Some(PowerLoss::LosesAllUnsynced), "cut");
    assert_eq!(log.volume.log(&LOG).unwrap().log_start, start);
    history.check(&mut log, "cut");
    log.check_files("cut");
}

mod long_proof {
    use super::*;

    /// KAFKA-3330, KAFKA-1819 and KAFKA-7322. Appends and reads go on between any two jobs of the pass.
    #[test]
    fn a_log_may_change_at_any_moment_of_a_pass() {
        type Change = fn(&mut Replica, &mut History);
        let changes: [(&str, Change); 5] = [
            ("truncate", |log, history| {
                log.volume.truncate_tail(&LOG, offset(200)).unwrap();
                history.truncate(log.end());
            }),
            ("trim", |log, _| assert!(log.volume.trim_head(&LOG, offset(250)).is_ok())),
            ("afresh", |log, history| {
                log.volume.start_afresh(&LOG, offset(9), offset(5)).unwrap();
                *history = History::default();
            }),
            ("recreate", |log, history| {
                log.volume.delete_partition(&LOG).unwrap();
                log.volume.create_partition(LOG, lazy(), log.now).unwrap();
                *history = History::default();
            }),
            ("no policy", |log, _| log.configure(LogSettings { cleaning: None, ..lazy() })),
        ];
        for ((name, change), has_run) in
            changes.into_iter().flat_map(|change| [(change, false), (change, true)])
        {
            for jobs in 0.. {
                let what = format!("{name} at job {jobs}, {has_run}");
                let (mut log, mut history) = (Replica::new(lazy()), History::default());
                log.write(&mut history, half_live(260));
                log.volume.set_order(JobOrder::ByOwner);
                log.ask(Offset::MAX);
                log.wait(SECOND);
                let (mut waiting, mut left) =
                    (std::collections::VecDeque::from(log.volume.take_jobs()), jobs);
                while let Some(job) = waiting.pop_front_if(|job| left > 0 || job.kind() != JobKind::Clean) {
                    left -= usize::from(job.kind() == JobKind::Clean);
                    log.volume.job_done(job.run().unwrap());
                    waiting.extend(log.volume.take_jobs());
                }
                let Some(job) = waiting.pop_front() else {
                    assert!(jobs > 6, "{what}");
                    break;
                };
                assert!(!log.volume.is_lent(&LOG), "{what}");
                history.check(&mut log, &what);
                log.write(&mut history, [(1, Some(3))]);
                let (done, job) = if has_run { (job.run(), None) } else { (None, Some(job)) };
                change(&mut log, &mut history);
                let (bytes, is_plain) = (log.bytes(), log.volume.cleaning(&LOG).is_none());
                for done in done.into_iter().chain(job.into_iter().chain(waiting).filter_map(|job| job.run()))
                {
                    log.volume.job_done(done);
                }
                log.volume.set_order(JobOrder::AtOnce);
                log.volume.run_jobs();
                assert!(!is_plain || log.bytes() == bytes, "{what}: nothing is cleaned without the policy");
                log.write(&mut history, half_live(150));
                log.clean(Offset::MAX);
                history.check(&mut log, &what);
                log.check_files(&what);
                history.check(&mut log.restart(None, &what), &what);
            }
        }
    }
}

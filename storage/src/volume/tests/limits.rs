//! Size limits: how soon they act, and how they reach into a segment.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::LeaderEpoch;

use super::worker::*;
use super::world::*;
use crate::fs::faulty::{Fault, FaultKind, FaultyDisk, Then};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::inspect::find_logs;
use crate::log::LogSettings;
use crate::scrub::{Scrubbed, SegmentScrub};
use crate::volume::{Driver, JobKind, JobOrder, ReplicaGuard, ReplicaGuards};

const LIMIT: u64 = 100_000;
const RECORD: usize = 10_000;

fn disk() -> MemoryDisk {
    MemoryDisk::new(MemoryDiskSettings::plain(32 * MIB))
}

/// Logs without a limit. Their segments hold a little over 100 records.
fn filled(logs: u32, records: u32) -> Worker {
    let mut worker = Worker::start(&disk(), TICK, logs, &LogSettings::default());
    let batch = batch_of(1, RECORD);
    for _ in 0..records {
        (0..logs).for_each(|index| worker.produce(index, &batch).unwrap());
    }
    worker
}

/// Checks that readers, a scrub and the offline check find the logs whole.
fn assert_whole(disk: &MemoryDisk, volume: &mut Driver, what: &str) {
    for log in volume.partitions() {
        let view = volume.log(&log).unwrap();
        let records = read_all(volume, &log, None).len() as u64;
        assert_eq!(records, view.log_end.get() - view.log_start.get(), "{what}");
        assert_eq!(volume.offset_at(&log, 0), Ok((records > 0).then_some(view.log_start)), "{what}");
    }
    for segment in volume.scrub().segments() {
        match SegmentScrub::new(shared(disk), segment).step(u64::MAX).unwrap() {
            Scrubbed::Good(None) => {}
            // A power loss may take the indexes.
            Scrubbed::Good(Some(indexes)) => {
                assert_eq!(volume.scrub().reindex(&segment, *indexes), Ok(true), "{what}")
            }
            other => panic!("{what}: {other:?}"),
        }
    }
    for log in find_logs(disk).unwrap() {
        assert_eq!(log.verify(disk).unwrap().findings, [], "{what}");
    }
}

#[test]
fn a_log_keeps_its_limit_and_a_sixteenth_more() {
    let limit = 5 * MIB;
    let mut worker = Worker::start(&disk(), TICK, 1, &limited(limit));
    let batch = batch_of(1, 50_000);
    for count in 1..200 {
        worker.produce(0, &batch).unwrap();
        worker.ticks(1);
        let (bytes, least) = (worker.log(0).bytes, limit.min(count * batch.size()));
        assert!((least..=limit + limit / 16).contains(&bytes), "{bytes} after {count} batches");
    }
}

#[test]
fn a_lowered_limit_frees_parts_of_segments_at_no_bytes_and_no_inodes() {
    // The limit ends in the active segment, in a sealed one, and in the only one.
    for records in [180, 107, 90] {
        let mut worker = filled(8, records);
        worker.ticks(1);
        worker.disk.set_greedy(true);
        worker.ticks(5);
        assert_eq!(worker.volume.level().level, DiskLevel::ReadOnly);
        worker.configure(&limited(LIMIT));
        worker.ticks(3);
        for index in 0..8 {
            assert_eq!(worker.log(index).log_start, offset(u64::from(records) - 9), "of {records}");
        }
        let Worker { disk, volume, now, .. } = worker;
        let used = volume.facts().used_bytes;
        assert!(used < 8 * (LIMIT + 40 * 1024), "{used}");
        volume.close(ms_at(now)).unwrap();
        disk.set_greedy(false);
        disk.release();
        assert!(32 * MIB - disk.available_bytes() < used + MIB / 2, "the blocks are free");
        let mut worker = Worker::start(&disk, now, 8, &limited(LIMIT));
        assert_eq!(worker.volume.facts().used_bytes, used);
        assert_whole(&disk, &mut worker.volume, "after a restart");
    }
}

#[test]
fn a_cut_segment_takes_appends_truncations_and_further_cuts() {
    let mut worker = filled(1, 60);
    worker.configure(&limited(LIMIT));
    worker.ticks(1);
    assert_eq!((worker.log(0).log_start, worker.log(0).segments), (offset(50), 1));
    worker.configure(&LogSettings::default());
    worker.volume.truncate_tail(&partition(0), offset(55)).unwrap();
    (0..40).for_each(|_| worker.produce(0, &batch_of(1, RECORD)).unwrap());
    assert_whole(&worker.disk, &mut worker.volume, "after appends");
    worker.configure(&limited(LIMIT));
    worker.ticks(1);
    assert_eq!((worker.log(0).log_start, worker.log(0).segments), (offset(85), 1));
    worker.volume.truncate_tail(&partition(0), offset(0)).unwrap();
    worker.produce(0, &batch_of(1, RECORD)).unwrap();
    assert_eq!(read_all(&mut worker.volume, &partition(0), None).len(), 1);
}

#[test]
fn a_cut_leaves_records_that_are_not_committed_or_not_replicated() {
    for (high_watermark, replicated_to) in [(30, None), (90, Some(offset(30)))] {
        let mut worker = Worker::start(&disk(), TICK, 1, &LogSettings::default());
        for _ in 0..90 {
            let one = batch(&[&[b'v'; RECORD]], None);
            worker.volume.append_as_leader(&partition(0), one, LeaderEpoch(1), TICK, WALL_MS).unwrap();
        }
        worker.volume.set_high_watermark(&partition(0), offset(high_watermark));
        worker.configure(&limited(LIMIT));
        let guard = ReplicaGuard { leads: true, replicated_to, ..ReplicaGuard::default() };
        for _ in 0..4 {
            worker.volume.tick(TICK, WALL_MS, &ReplicaGuards::from([(partition(0), guard)]));
            let jobs = worker.volume.take_jobs();
            jobs.into_iter().for_each(|job| worker.volume.job_done(job.run().unwrap()));
        }
        assert_eq!(worker.log(0).log_start, offset(30));
        assert_eq!(
            worker.volume.reclaims_at(TICK),
            Some(&[].into()),
            "a search that found nothing is not repeated"
        );
    }
}

#[test]
fn the_less_room_a_volume_has_the_closer_a_log_keeps_to_its_limit() {
    for (free_percent, kept) in [(27, 20), (23, 10), (13, 9)] {
        let mut worker = filled(1, 20);
        worker.configure(&limited(LIMIT));
        worker.disk.take_bytes(worker.disk.available_bytes() - 32 * MIB / 100 * free_percent);
        worker.ticks(5);
        assert_eq!(worker.log(0).log_start, offset(20 - kept), "{free_percent} % free");
    }
}

#[test]
fn a_drill_deletes_no_batch_that_would_stay_without_it() {
    let mut worker = Worker::start(&disk(), TICK, 1, &limited(LIMIT));
    (0..20).for_each(|_| worker.produce(0, &batch_of(1, RECORD)).unwrap());
    worker
        .volume
        .space_mut()
        .drill(Some(crate::space::Drill { free_bytes: 0, until: Duration::from_secs(60) }));
    worker.ticks(5);
    assert_eq!((worker.volume.level().level, worker.log(0).log_start), (DiskLevel::ReadOnly, offset(0)));
}

#[test]
fn a_log_that_is_with_a_job_at_every_tick_is_trimmed() {
    let mut worker = Worker::start(&disk(), TICK, 1, &limited(MIB));
    let (log, batch) = (partition(0), batch_of(1, 200_000));
    worker.produce(0, &batch).unwrap();
    for _ in 0..30 {
        worker.volume.prepare_soon(&log, batch.size(), worker.now, ms_at(worker.now));
        // No segment is made in advance for a log that rolls so seldom.
        worker.tick_after(Duration::from_secs(6));
        worker.produce(0, &batch).unwrap();
    }
    assert!(worker.log(0).bytes < 2 * MIB, "{:?}", worker.log(0));
}

#[test]
fn a_crash_at_any_call_of_a_cut_leaves_the_records_within_the_limit() {
    let losses = [None, Some(PowerLoss::LosesAllUnsynced), Some(PowerLoss::Tears { seed: 1 })];
    for (records, loss) in [90, 107].into_iter().flat_map(|records| losses.map(|loss| (records, loss))) {
        for call in 1.. {
            let what = format!("{records} records, call {call}, {loss:?}");
            let Worker { disk, volume, now, .. } = filled(1, records);
            volume.close(ms_at(now)).unwrap();
            let (faulty, faults) = FaultyDisk::new(shared(&disk));
            let (mut volume, _) = open(Arc::new(faulty), now);
            volume.set_order(JobOrder::ByOwner);
            volume.tick(now, WALL_MS, &ReplicaGuards::new());
            volume.configure(&partition(0), limited(LIMIT));
            faults.arm(Fault { kind: FaultKind::Unclassified, call, then: Then::StaysSo });
            for _ in 0..3 {
                volume.tick(now, WALL_MS, &ReplicaGuards::new());
                volume.take_jobs().into_iter().for_each(|job| volume.job_done(job.run().unwrap()));
            }
            drop(volume);
            loss.into_iter().for_each(|loss| disk.power_loss(loss));
            let mut worker = Worker::start(&disk, now, 1, &limited(LIMIT));
            assert_eq!(worker.report.damaged, [], "{what}");
            worker.ticks(3);
            assert_eq!(worker.log(0).log_start, offset(u64::from(records) - 10), "{what}");
            assert!(32 * MIB - disk.available_bytes() < 600_000, "{what}: the blocks are free");
            assert_whole(&disk, &mut worker.volume, &what);
            if faults.fired().is_empty() {
                assert!(call > 5, "{what}");
                break;
            }
        }
    }
}

#[test]
fn a_power_loss_may_take_the_unsynced_rest_of_a_cut_segment() {
    for seed in 0..20 {
        let mut worker = filled(1, 90);
        worker.configure(&limited(LIMIT));
        worker.ticks(1);
        let Worker { disk, volume, .. } = worker;
        drop(volume);
        disk.power_loss(if seed == 0 { PowerLoss::LosesAllUnsynced } else { PowerLoss::Tears { seed } });
        for start in 0..2 {
            let mut worker = Worker::start(&disk, TICK, 1, &limited(LIMIT));
            assert_eq!((worker.log(0).log_start, worker.log(0).damaged), (offset(80), false), "seed {seed}");
            worker.produce(0, &batch_of(1, 10)).unwrap();
            let records = read_all(&mut worker.volume, &partition(0), None).len();
            assert!(records > start, "seed {seed}");
        }
    }
}

#[test]
fn a_trim_into_a_segment_frees_its_blocks_at_no_bytes_and_no_inodes() {
    // The trim ends in the active segment, in a sealed one, and in the only one.
    for (records, to) in [(180, 170), (180, 95), (90, 80)] {
        let mut worker = filled(2, records);
        let kept_bytes = (u64::from(records) - to) * batch_of(1, RECORD).size();
        worker.ticks(1);
        worker.disk.set_greedy(true);
        worker.ticks(5);
        worker.volume.delete_records(&partition(0), offset(to)).unwrap();
        // A follower learns the new start from its leader.
        worker.volume.trim_head(&partition(1), offset(to)).unwrap();
        worker.ticks(4);
        assert_eq!([worker.log(0).bytes, worker.log(1).bytes], [kept_bytes; 2], "{to} of {records}");
        let Worker { disk, volume, now, .. } = worker;
        volume.close(ms_at(now)).unwrap();
        disk.set_greedy(false);
        disk.release();
        assert!(32 * MIB - disk.available_bytes() < 2 * kept_bytes + 600_000, "the blocks are free");
        let mut worker = Worker::start(&disk, now, 2, &LogSettings::default());
        assert_eq!(worker.log(0).log_start, offset(to));
        assert_whole(&disk, &mut worker.volume, "after a restart");
    }
}

#[test]
fn a_trim_into_a_batch_keeps_that_batch_and_is_not_searched_for_ever() {
    let mut worker = Worker::start(&disk(), TICK, 1, &LogSettings::default());
    let batch = batch_of(10, 1000);
    (0..20).for_each(|_| worker.produce(0, &batch).unwrap());
    worker.volume.delete_records(&partition(0), offset(155)).unwrap();
    worker.ticks(6);
    assert_eq!((worker.log(0).log_start, worker.log(0).bytes), (offset(155), 5 * batch.size()));
    worker.now += Duration::from_secs(600);
    worker.volume.tick(worker.now, ms_at(worker.now), &ReplicaGuards::new());
    assert!(worker.volume.take_jobs().iter().all(|job| job.kind() != JobKind::Remove));
}

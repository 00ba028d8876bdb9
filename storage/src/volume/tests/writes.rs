//! Large batches that jobs write.

use std::time::Duration;

use plimsoll_proto::batch::CheckedBatch;
use plimsoll_proto::ids::LeaderEpoch;
use proptest::prelude::*;

use super::world::*;
use crate::fs::SharedDisk;
use crate::fs::faulty::{Fault, FaultKind, FaultyDisk, Then};
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::log::{AppendError, LogSettings};
use crate::volume::{Driver, Job, JobKind, JobOrder, ReplicaGuards};

const S: Duration = Duration::from_secs(1);
const EPOCH: LeaderEpoch = LeaderEpoch(1);
const LARGE: usize = 100 << 10;
/// Number of batches after which a log allocates far ahead.
const FIRST: u64 = 40;

fn busy_logs(disk: SharedDisk, logs: u32, settings: &LogSettings) -> Driver {
    let (mut volume, _) = open(disk, S);
    for log in (0..logs).map(partition) {
        volume.create_partition(log, settings.clone(), S).unwrap();
        for _ in 0..FIRST {
            volume.append_as_leader(&log, batch(&[&vec![0; 60 << 10]], None), EPOCH, S, WALL_MS).unwrap();
        }
    }
    volume.set_order(JobOrder::ByOwner);
    volume
}

fn large_disk() -> MemoryDisk {
    MemoryDisk::new(MemoryDiskSettings::plain(1 << 30))
}

fn checked(value: &[u8], producer: Option<(i64, i16, i32)>) -> CheckedBatch {
    CheckedBatch::new(batch(&[value], producer).freeze(), 1 << 20).unwrap()
}

fn queue(volume: &mut Driver, log: u32, producer: Option<(i64, i16, i32)>) -> bool {
    volume.queue_append(&partition(log), &checked(&vec![1; LARGE], producer), EPOCH, S, WALL_MS)
}

fn writes(volume: &mut Driver) -> Vec<Job> {
    volume.take_jobs().into_iter().filter(|job| job.kind() == JobKind::Write).collect()
}

/// The offsets that the queued batches got, counted from the first one.
fn results(volume: &mut Driver) -> Vec<Result<u64, AppendError>> {
    let results = volume.take_queued_results().into_iter();
    results.map(|(_, result)| result.map(|at| at.base_offset.get() - FIRST)).collect()
}

fn added(volume: &Driver, log: u32) -> u64 {
    volume.log(&partition(log)).unwrap().log_end.get() - FIRST
}

#[test]
fn logs_are_written_side_by_side_and_each_ends_behind_its_write_only_afterwards() {
    let mut volume = busy_logs(shared(&large_disk()), 2, &LogSettings::default());
    assert!((0..12).all(|number| queue(&mut volume, number % 2, None)));
    let jobs = writes(&mut volume);
    assert!(jobs.len() == 2 && jobs[0].lane() != jobs[1].lane(), "{jobs:?}");
    assert!(queue(&mut volume, 0, None));
    assert!(writes(&mut volume).is_empty(), "a log has one write at a time");

    let done: Vec<_> = jobs.into_iter().map(|job| job.run().unwrap()).collect();
    assert_eq!(read_all(&mut volume, &partition(0), None).len() as u64, FIRST, "a read waits for no write");
    assert_eq!((added(&volume, 0), results(&mut volume), volume.acks_wait_since()), (0, vec![], Some(S)));
    done.into_iter().for_each(|done| volume.job_done(done));
    assert_eq!((added(&volume, 0), added(&volume, 1), results(&mut volume).len()), (6, 6, 12));
    assert_eq!(writes(&mut volume).len(), 1);
}

#[test]
fn small_batches_and_short_queues_need_no_other_thread() {
    let mut volume = busy_logs(shared(&large_disk()), 1, &LogSettings::default());
    assert!(!volume.queue_append(&partition(0), &checked(&[1; 4000], None), EPOCH, S, WALL_MS));
    assert!(volume.queue_append(&partition(0), &checked(&[1; 16_000], None), EPOCH, S, WALL_MS));
    assert_eq!(results(&mut volume), [Ok(0)]);
    assert!(writes(&mut volume).is_empty());
}

#[test]
fn near_the_marks_of_the_disk_nothing_is_queued() {
    let disk = large_disk();
    let mut volume = busy_logs(shared(&disk), 1, &LogSettings::default());
    disk.take_bytes(disk.available_bytes() - (100 << 20));
    volume.cx.sample_now();
    assert!(!queue(&mut volume, 0, None));
}

#[test]
fn a_failed_write_refuses_the_whole_queue_and_leaves_no_byte() {
    let memory = large_disk();
    let (disk, faults) = FaultyDisk::new(shared(&memory));
    let mut volume = busy_logs(std::sync::Arc::new(disk), 1, &LogSettings::default());
    assert!((0..2).all(|sequence| queue(&mut volume, 0, Some((7, 0, sequence)))));
    let job = writes(&mut volume).remove(0);
    assert!(queue(&mut volume, 0, Some((7, 0, 2))));
    // The first batch is whole in the file by then.
    faults.arm(Fault { kind: FaultKind::ShortWrite, call: 4, then: Then::Works });
    volume.job_done(job.run().unwrap());
    let refused = results(&mut volume);
    assert_eq!(refused.len(), 3);
    for result in refused {
        assert!(matches!(result, Err(AppendError::OutOfSpace(_))), "{result:?}");
    }
    drop(volume);
    assert_eq!(added(&open(shared(&memory), S).0, 0), 0);
}

#[test]
fn nothing_is_acknowledged_or_written_after_a_failed_sync() {
    let disk = large_disk();
    let mut volume = busy_logs(shared(&disk), 2, &LogSettings::default());
    assert!(queue(&mut volume, 0, None));
    let job = writes(&mut volume).remove(0);
    assert!(queue(&mut volume, 0, None));
    disk.set_sync_fails(true);
    volume.sync(&partition(1)).unwrap_err();
    volume.job_done(job.run().unwrap());
    let refused = results(&mut volume);
    assert!(
        matches!(refused[..], [Err(AppendError::VolumeFailed { written: true, .. }), Err(_)]),
        "{refused:?}"
    );
}

#[test]
fn a_trim_of_all_records_keeps_the_queued_ones() {
    let mut volume = busy_logs(shared(&large_disk()), 1, &LogSettings::default());
    volume.set_high_watermark(&partition(0), offset(FIRST));
    assert!(queue(&mut volume, 0, None));
    volume.delete_records(&partition(0), offset(FIRST)).unwrap();
    volume.run_jobs();
    assert_eq!(read_all(&mut volume, &partition(0), None), [(FIRST, vec![1; LARGE].into())]);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The sequence lies `off` beside the next one of the producer.
    Append {
        log: u32,
        producer: Option<usize>,
        off: i32,
        bytes: usize,
    },
    RunJob,
    EndJob,
    Sync(u32),
    Tick,
}

fn step() -> impl Strategy<Value = Step> {
    let off = prop_oneof![8 => Just(0), 1 => -2..2];
    let bytes = prop_oneof![1 => Just(100), 6 => 9_000..LARGE];
    let append = (0..2u32, proptest::option::of(0..2usize), off, bytes);
    prop_oneof![
        12 => append.prop_map(|(log, producer, off, bytes)| Step::Append { log, producer, off, bytes }),
        4 => Just(Step::RunJob),
        4 => Just(Step::EndJob),
        1 => (0..2u32).prop_map(Step::Sync),
        1 => Just(Step::Tick),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn queued_batches_get_the_results_and_make_the_log_of_plain_appends(
        steps in proptest::collection::vec(step(), 50..150),
    ) {
        let settings = LogSettings { segment_bytes_max: 4 << 20, ..LogSettings::default() };
        let disk = large_disk();
        let mut volume = busy_logs(shared(&disk), 2, &settings);
        let mut plain = busy_logs(shared(&large_disk()), 2, &settings);
        let mut sequences = [[0; 2]; 2];
        let mut expected = [Vec::new(), Vec::new()];
        let mut jobs = std::collections::VecDeque::new();
        let mut done = std::collections::VecDeque::new();
        for (step, number) in steps.into_iter().zip(0u8..) {
            match step {
                Step::Append { log, producer, off, bytes } => {
                    let next = &mut sequences[log as usize];
                    let sequence = producer.map(|id| (i64::from(id == 1), 0, (next[id] + off).max(0)));
                    let batch = checked(&vec![number; bytes], sequence);
                    let append = |it: &mut Driver| it.append_checked(&partition(log), &batch, EPOCH, S, S, WALL_MS);
                    let right = append(&mut plain);
                    if let Some(id) = producer.filter(|_| right.as_ref().is_ok_and(|at| !at.duplicate)) {
                        next[id] += 1;
                    }
                    if volume.queue_append(&partition(log), &batch, EPOCH, S, WALL_MS) {
                        expected[log as usize].push(right.map(|at| (at.base_offset, at.duplicate)));
                    } else {
                        prop_assert_eq!(append(&mut volume), right);
                    }
                }
                Step::RunJob => {
                    jobs.extend(volume.take_jobs());
                    done.extend(jobs.pop_front().and_then(Job::run));
                }
                Step::EndJob => done.pop_front().into_iter().for_each(|done| volume.job_done(done)),
                Step::Sync(log) => drop(volume.flush(&partition(log)).unwrap()),
                Step::Tick => drop(volume.tick(S, WALL_MS, &ReplicaGuards::new())),
            }
        }
        volume.finish_queues();
        let mut found = [Vec::new(), Vec::new()];
        for (log, result) in volume.take_queued_results() {
            found[log.index as usize].push(result.map(|at| (at.base_offset, at.duplicate)));
        }
        prop_assert!(expected.iter().any(|results| !results.is_empty()), "no batch was queued");
        prop_assert_eq!(found, expected);
        drop((jobs, done, volume));
        let (mut volume, _) = open(shared(&disk), S);
        for log in [0, 1].map(partition) {
            prop_assert!(read_all(&mut volume, &log, None) == read_all(&mut plain, &log, None));
        }
    }
}

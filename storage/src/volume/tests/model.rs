//! Random operations against a plain model.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};
use crate::inspect::{Finding, FindingKind};
use crate::log::AppendError;
use crate::volume::{Driver, Finished, Job, JobDone, JobOrder, ReplicaGuards};

#[derive(Clone, Debug)]
enum Op {
    /// Append this many records of this many bytes.
    Append(u8, u16),
    /// Send the producer's last batch again.
    Again,
    Sync,
    /// Ask for a sync by a job.
    SyncSoon,
    TrimTo(u8),
    TruncateTo(u8),
    Reopen {
        in_order: bool,
    },
    PowerLoss(u64),
    Tick(u16),
    ForeignFill,
    ForeignRelease,
    /// Another thread runs the oldest job.
    RunJob,
    /// The volume gets the oldest result of a job.
    TellJob,
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let op = prop_oneof![
        8 => (1u8..4, 1u16..4000).prop_map(|(n, bytes)| Op::Append(n, bytes)),
        2 => Just(Op::Again),
        2 => Just(Op::Sync),
        2 => Just(Op::SyncSoon),
        1 => any::<u8>().prop_map(Op::TrimTo),
        1 => any::<u8>().prop_map(Op::TruncateTo),
        1 => any::<bool>().prop_map(|in_order| Op::Reopen { in_order }),
        1 => any::<u64>().prop_map(Op::PowerLoss),
        1 => (0u16..20_000).prop_map(Op::Tick),
        1 => Just(Op::ForeignFill),
        1 => Just(Op::ForeignRelease),
        2 => Just(Op::RunJob),
        2 => Just(Op::TellJob),
    ];
    proptest::collection::vec(op, 1..120)
}

/// The expected log: values from offset 0 on. Those below `start` are trimmed.
#[derive(Default)]
struct Model {
    values: Vec<Vec<u8>>,
    /// First record, producer epoch, sequence and number of records of each batch.
    batches: Vec<(usize, i16, i32, i32)>,
    start: usize,
    synced: usize,
    epoch: i16,
    epochs_made: i16,
    sequence: i32,
    made: u32,
    now: u64,
    /// Jobs may run long after the call that has started them.
    is_late: bool,
    jobs: VecDeque<Job>,
    done: VecDeque<JobDone>,
}

fn play(ops: &[Op]) {
    let seeded = JobOrder::Seeded(u64::try_from(ops.len()).unwrap());
    [JobOrder::AtOnce, seeded, JobOrder::ByOwner].into_iter().for_each(|order| play_with(ops, order));
}

/// With `ByOwner`, the operations run the jobs.
fn play_with(ops: &[Op], order: JobOrder) {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(32 << 20));
    let (mut volume, _) = open(shared(&disk), Duration::ZERO);
    volume.create_partition(partition(0), small_segments(), Duration::ZERO).unwrap();
    volume.sync(&partition(0)).unwrap();
    let mut model = Model { is_late: order != JobOrder::AtOnce, ..Model::default() };
    for op in ops {
        model.now += 1;
        let has_reopened = volume.order() == JobOrder::AtOnce;
        if has_reopened {
            volume.set_order(order);
        }
        volume = step(volume, &disk, &mut model, op);
        if matches!(op, Op::Reopen { .. } | Op::PowerLoss(_)) {
            // Results end with their process.
            model.done.clear();
        }
        if order == JobOrder::ByOwner {
            model.jobs.extend(volume.take_jobs());
        }
        compare(&mut volume, &model);
    }
}

fn send(
    volume: &mut Driver,
    values: &[&[u8]],
    (epoch, sequence): (i16, i32),
    now: u64,
) -> Result<crate::log::Appended, AppendError> {
    let batch = batch(values, Some((9, epoch, sequence)));
    volume.append_as_leader(&partition(0), batch, LeaderEpoch(1), Duration::from_millis(now), WALL_MS + now)
}

fn step(mut volume: Driver, disk: &MemoryDisk, model: &mut Model, op: &Op) -> Driver {
    let end = model.values.len();
    let between = |share: u8| model.start + (end - model.start) * usize::from(share) / 256;
    match op {
        Op::Append(count, bytes) => {
            let values: Vec<Vec<u8>> = (0..*count)
                .map(|_| {
                    model.made += 1;
                    let mut value = model.made.to_be_bytes().to_vec();
                    value.resize(usize::from(*bytes).max(4), 7);
                    value
                })
                .collect();
            let parts: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
            match send(&mut volume, &parts, (model.epoch, model.sequence), model.now) {
                Ok(appended) => {
                    assert_eq!(appended.base_offset.get(), u64::try_from(end).unwrap());
                    model.batches.push((end, model.epoch, model.sequence, i32::from(*count)));
                    model.sequence += i32::from(*count);
                    model.values.extend(values);
                }
                // The producer's older records were trimmed, and its later ones were cut. It has to begin a
                // new epoch.
                Err(AppendError::UnknownProducer) if model.start > 0 => {
                    model.epochs_made += 1;
                    (model.epoch, model.sequence) = (model.epochs_made, 0);
                }
                Err(AppendError::OutOfSpace { .. }) => {}
                Err(other) => panic!("{other}"),
            }
        }
        Op::Again => {
            // A duplicate of a trimmed batch is detected only while its producer is remembered.
            let last = model.batches.last().filter(|(first, ..)| *first >= model.start);
            if let Some(&(first, epoch, sequence, count)) = last {
                let last = first + usize::try_from(count).unwrap();
                let parts: Vec<&[u8]> = model.values[first..last].iter().map(Vec::as_slice).collect();
                match send(&mut volume, &parts, (epoch, sequence), model.now) {
                    Ok(again) => {
                        assert!(again.duplicate && again.base_offset.get() == u64::try_from(first).unwrap())
                    }
                    Err(AppendError::OutOfSpace { .. }) => {}
                    Err(other) => panic!("{other}"),
                }
            }
        }
        Op::Sync => {
            assert_eq!(volume.sync(&partition(0)).unwrap().get(), u64::try_from(end).unwrap());
            model.synced = end;
        }
        Op::SyncSoon => {
            volume.begin_sync(&partition(0));
        }
        Op::TrimTo(share) => {
            let to = between(*share);
            volume.trim_head(&partition(0), offset(u64::try_from(to).unwrap())).unwrap();
            // While another thread still removes the segments of the last trim, this trim may have to be
            // repeated.
            let waits = model.is_late
                && volume.log(&partition(0)).unwrap().log_start.get() == u64::try_from(model.start).unwrap();
            if !waits {
                model.start = to;
            }
        }
        Op::TruncateTo(share) => {
            let to = between(*share);
            volume.truncate_tail(&partition(0), offset(u64::try_from(to).unwrap())).unwrap();
            let start = model.start;
            cut(model, to);
            // If a batch contains the log start, the whole batch is cut, and the log continues at its start.
            model.values.resize(model.values.len().max(start), Vec::new());
            model.start = start;
            // The model does not cover a cut tail that comes back after a power loss. So make the cut
            // durable.
            volume.sync(&partition(0)).unwrap();
            model.synced = model.values.len();
        }
        Op::Reopen { in_order } => {
            if *in_order {
                volume.close(WALL_MS).unwrap();
                model.synced = end;
            } else {
                drop(volume);
            }
            sound(disk);
            return open(shared(disk), Duration::from_millis(model.now)).0;
        }
        Op::PowerLoss(seed) => {
            let durable = volume.log(&partition(0)).unwrap().durable_end;
            model.synced = model.synced.max(usize::try_from(durable.get()).unwrap());
            drop(volume);
            disk.power_loss(PowerLoss::Tears { seed: *seed });
            let (mut volume, report) = open(shared(disk), Duration::from_millis(model.now));
            assert!(report.damaged.is_empty() && report.failed.is_empty(), "{report:?}");
            let view = volume.log(&partition(0)).unwrap();
            let found = usize::try_from(view.log_end.get()).unwrap();
            assert!(found >= model.synced && found <= end, "{found} of {}..{end}", model.synced);
            cut(model, found);
            // If the unsynced end of a log is lost down to below its log start, the log restarts at its log
            // start.
            assert!(found == model.values.len() || view.log_start == view.log_end);
            model.values.resize(found, Vec::new());
            // Once synced, a log start that a trim has recorded never moves back.
            let log_start = usize::try_from(view.log_start.get()).unwrap();
            assert!(log_start <= model.start.max(found));
            assert!(model.is_late || log_start >= model.start.min(found));
            model.start = usize::try_from(view.log_start.get()).unwrap();
            volume.sync(&partition(0)).unwrap();
            model.synced = found;
            return volume;
        }
        Op::Tick(by) => {
            model.now += u64::from(*by);
            volume.tick(Duration::from_millis(model.now), WALL_MS + model.now, &ReplicaGuards::new());
        }
        Op::RunJob => model.done.extend(model.jobs.pop_front().and_then(Job::run)),
        Op::TellJob => {
            if let Some(done) = model.done.pop_front() {
                volume.job_done(done);
            }
            if volume.take_finished().contains(&Finished::Synced(partition(0))) {
                let durable_end = volume.log(&partition(0)).unwrap().durable_end;
                model.synced = model.synced.max(usize::try_from(durable_end.get()).unwrap());
            }
        }
        Op::ForeignFill => {
            disk.take_all_bytes();
        }
        Op::ForeignRelease => {
            disk.release();
            for _ in 0..40 {
                model.now += 50;
                let sample = crate::fs::Disk::space(disk).unwrap();
                volume.observe(crate::space::Observation::Sample(sample), Duration::from_millis(model.now));
            }
        }
    }
    volume
}

/// The offline inspection finds no damage in the files after any sequence of steps.
fn sound(disk: &MemoryDisk) {
    for log in crate::inspect::find_logs(disk).unwrap() {
        let found = log.verify(disk).unwrap();
        // Indexes are hints and are never synced. A power loss may leave any mixture of old and new entries.
        let damage = |finding: &&Finding| finding.kind.is_damage() && finding.kind != FindingKind::Index;
        assert_eq!(found.findings.iter().find(damage), None);
    }
}

fn cut(model: &mut Model, to: usize) {
    while let Some(&(first, epoch, sequence, count)) = model.batches.last() {
        let end = first + usize::try_from(count).unwrap();
        if end <= to {
            break;
        }
        model.batches.pop();
        (model.epoch, model.sequence) = (epoch, sequence);
        model.values.truncate(first);
    }
    model.synced = model.synced.min(model.values.len());
    model.start = model.start.min(model.values.len());
}

fn compare(volume: &mut Driver, model: &Model) {
    let view = volume.log(&partition(0)).unwrap();
    assert_eq!(view.log_end.get(), u64::try_from(model.values.len()).unwrap());
    assert_eq!(view.log_start.get(), u64::try_from(model.start).unwrap());
    assert!(view.log_start <= view.high_watermark && view.high_watermark <= view.log_end);
    assert!(view.durable_end <= view.log_end);
    let found: Vec<Vec<u8>> =
        read_all(volume, &partition(0), None).into_iter().map(|(_, v)| v.to_vec()).collect();
    assert!(found == model.values[model.start..], "contents differ");
}

#[test]
fn random_operations_agree_with_the_model() {
    let cases = if in_full() { 4000 } else { 120 };
    let seed = seed().unwrap_or(42);
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &bytes));
    let outcome = runner.run(&ops(), |ops| {
        play(&ops);
        Ok(())
    });
    // The message contains the shortest list of operations that fails.
    assert!(outcome.is_ok(), "PLIMSOLL_SEED={seed} scripts/prove model\n{}", outcome.unwrap_err());
    println!("CASES model random cases={cases} seed={seed}");
}

/// Found by the model: a power loss brought back a deleted file with bad bytes, and the inspection called its
/// deleted records damaged.
#[test]
fn deleted_records_that_come_back_damaged_are_no_damage() {
    let mut ops = vec![Op::Append(2, 217), Op::Append(1, 1), Op::Append(3, 1), Op::Append(2, 1)];
    ops.extend([Op::Append(1, 1), Op::Append(3, 1), Op::Append(1, 1), Op::Append(1, 1), Op::Append(2, 1)]);
    ops.extend([Op::TruncateTo(224), Op::TrimTo(55), Op::TruncateTo(0), Op::TrimTo(0), Op::Append(1, 444)]);
    ops.extend([Op::PowerLoss(15_330_081_904_807_210_282), Op::Reopen { in_order: false }]);
    ops.extend([Op::Append(1, 20), Op::Sync, Op::Reopen { in_order: false }]);
    play(&ops);
}

/// Found by the model: if a batch contained the log start, a loss of the page cache also lost its producer's
/// state.
#[test]
fn a_batch_that_straddles_the_log_start_keeps_its_producer() {
    play(&[
        Op::Append(1, 1),
        Op::Append(2, 1),
        Op::TrimTo(171),
        Op::Append(1, 1),
        Op::TruncateTo(128),
        Op::PowerLoss(0),
        Op::Append(1, 1),
    ]);
}

/// Found by the model: a power loss removed the batches just below the log start. Older batches of the same
/// producer were then taken for its latest ones.
#[test]
fn what_was_lost_below_the_log_start_is_not_made_up_from_older_batches() {
    let mut ops = vec![Op::Append(2, 1), Op::Reopen { in_order: true }, Op::Append(3, 1), Op::Append(3, 1)];
    ops.extend([Op::Append(1, 1), Op::Append(1, 1), Op::Append(1, 1), Op::Append(1, 1), Op::TrimTo(107)]);
    ops.extend([Op::PowerLoss(9_727_667_541_986_399_751), Op::Append(1, 1)]);
    play(&ops);
}

/// Found by the model: an old index entry from before a cut named the exact offset of the log end, but a
/// position within the torn tail. It was taken for the log end, and later appends were written behind
/// garbage.
#[test]
fn an_index_from_before_a_cut_does_not_tell_where_the_log_ends() {
    let mut ops = vec![Op::Append(1, 1), Op::Append(1, 1), Op::Append(1, 1), Op::Tick(0)];
    ops.extend([Op::Append(1, 1), Op::Append(1, 1), Op::TrimTo(52), Op::TruncateTo(0), Op::ForeignRelease]);
    ops.extend([Op::Append(2, 1829), Op::Append(1, 1), Op::Tick(7988)]);
    ops.extend([Op::PowerLoss(7_903_483_252_955_185_623), Op::Append(1, 1), Op::Append(1, 1)]);
    ops.extend([Op::Append(1, 1), Op::Append(2, 1), Op::Sync, Op::TruncateTo(103), Op::Append(2, 1758)]);
    ops.extend([Op::PowerLoss(5_693_345_572_170_661_437), Op::Append(1, 1)]);
    play(&ops);
}

/// Found by the model: a log was cut to its trimmed log start, and then the power was lost. A producer that
/// had written there looked as if it had never written. It was told to begin at sequence 0, forever.
#[test]
fn a_producer_of_which_nothing_is_left_is_not_taken_for_a_new_one() {
    let mut ops = vec![Op::Append(1, 1), Op::Append(2, 1), Op::Append(1, 1), Op::Tick(0), Op::Append(2, 1)];
    ops.extend([Op::Reopen { in_order: false }, Op::TrimTo(86), Op::TruncateTo(128), Op::ForeignRelease]);
    ops.extend([Op::Append(1, 2645), Op::Append(1, 1085), Op::Tick(0), Op::Append(1, 1), Op::Tick(7992)]);
    ops.extend([
        Op::PowerLoss(7488),
        Op::TruncateTo(0),
        Op::PowerLoss(0),
        Op::Append(1, 1),
        Op::Append(1, 1),
    ]);
    play(&ops);
}

/// Found by the model: a power loss removed the batch just below the log start. A later cut rebuilt the
/// producers' state from a segment that ends before the log start, and took an older batch for the latest
/// one.
#[test]
fn a_cut_does_not_believe_what_ends_before_the_log_start() {
    let mut ops = vec![Op::Append(1, 1), Op::Sync, Op::Append(1, 1), Op::Append(1, 1), Op::TrimTo(171)];
    ops.push(Op::PowerLoss(547_752_190_942_317_309));
    ops.extend([Op::Append(1, 1), Op::Append(1, 1), Op::Append(1, 1), Op::Append(1, 1), Op::Append(1, 1)]);
    ops.extend([Op::TruncateTo(0), Op::Append(1, 1)]);
    play(&ops);
}

/// Found by the model: an index entry that was torn to position 0 was trusted, and good records were reported
/// as damaged.
#[test]
fn an_index_that_lies_about_the_first_position_is_doubted_too() {
    let mut ops =
        vec![Op::Append(2, 2009), Op::Append(2, 2009), Op::Append(1, 1), Op::Reopen { in_order: true }];
    ops.extend([Op::PowerLoss(1_187_485_766_754_261_014), Op::Append(2, 2009), Op::Append(1, 1)]);
    ops.extend([Op::Tick(9997), Op::PowerLoss(8_575_064_892_497_134_384), Op::TrimTo(103)]);
    play(&ops);
}

/// Found by the model: a tail that recovery had cut came back after the next power loss, in place of records
/// appended in the meantime.
#[test]
fn a_tail_that_recovery_cut_does_not_come_back() {
    let mut ops = vec![Op::Append(1, 1), Op::Append(1, 1), Op::TruncateTo(128), Op::Append(2, 1)];
    ops.extend([
        Op::TrimTo(171),
        Op::PowerLoss(106_456_933_394_927_368),
        Op::Append(1, 1),
        Op::TruncateTo(0),
    ]);
    ops.extend([Op::Append(1, 2494), Op::Append(2, 917), Op::PowerLoss(985_588_510_576_926_715)]);
    ops.extend([Op::TrimTo(0), Op::Append(1, 2491), Op::PowerLoss(10_549_392_428_734_620_047)]);
    play(&ops);
}

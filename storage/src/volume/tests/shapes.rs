//! Draws the shape of a load at random, and leaves all settings but the size limits at their defaults. If the limits
//! add up to at most 70 % of the volume, no append is refused and nothing within a limit is deleted.

use std::time::Duration;

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::worker::*;
use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};

/// Small batches would take too long to fill a volume.
const APPENDS_MAX: u32 = 12_000;

struct Dice(TestRng);

impl Dice {
    fn new(seed: u64) -> Self {
        Self(TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_be_bytes().repeat(4)))
    }

    fn below(&mut self, end: u64) -> u64 {
        self.0.next_u64() % end
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[usize::try_from(self.below(from.len() as u64)).unwrap()]
    }
}

#[derive(Clone, Copy, Debug)]
struct Shape {
    capacity: u64,
    partitions: u32,
    record_bytes: usize,
    /// Producers fill batches up to this size.
    batch_bytes: usize,
    /// Bytes that arrive between two ticks, but at least one batch.
    burst: u64,
    pause: Duration,
    /// With 0, all partitions get the same. Each step favours the first ones more.
    skew: u32,
    removals_a_tick: usize,
}

impl Shape {
    fn draw(dice: &mut Dice) -> Self {
        let most = dice.pick(&[1, 8, 64, 500, 500]);
        let partitions = most - dice.below(most).min(dice.below(most));
        // Each partition needs some room beside its records.
        let capacity = (dice.pick(&[32, 64, 96]) * MIB).max(partitions * 256 * 1024);
        let (burst, pause) = dice.pick(&[
            (capacity / 4, TICK),
            (capacity / 20, TICK),
            (capacity / 100, Duration::from_secs(1)),
            (0, Duration::from_secs(60)),
        ]);
        Self {
            capacity,
            partitions: u32::try_from(partitions).unwrap(),
            record_bytes: dice.pick(&[50, 1000, 20_000, 300_000, 900_000, 1_000_000]),
            batch_bytes: dice.pick(&[0, 16_000, 100_000, 800_000]),
            burst,
            pause,
            skew: dice.pick(&[0, 0, 1, 4]),
            removals_a_tick: dice.pick(&[5, 50, 500]),
        }
    }

    fn live(self, dice: &mut Dice, what: &str) {
        let inodes = self.capacity / (16 * 1024);
        let disk = MemoryDisk::new(MemoryDiskSettings {
            capacity_inodes: inodes,
            ..MemoryDiskSettings::plain(self.capacity)
        });
        let limit = self.capacity * 70 / 100 / u64::from(self.partitions);
        let mut worker = Worker::start(&disk, TICK, self.partitions, &limited(limit));
        worker.removals_a_tick = self.removals_a_tick;
        let batch = batch_of((self.batch_bytes / self.record_bytes).max(1), self.record_bytes);
        let appends = u32::try_from(2 * self.capacity / batch.size()).unwrap().min(APPENDS_MAX);
        // One batch a minute, for a day at most.
        let appends = if self.burst == 0 { appends.min(1440) } else { appends };
        let mut since_tick = 0;
        for _ in 0..appends {
            let draws = (0..=self.skew).map(|_| dice.below(u64::from(self.partitions)));
            let index = u32::try_from(draws.min().unwrap()).unwrap();
            let produced = worker.produce(index, &batch);
            assert_eq!(produced, Ok(()), "{what}: {self:?}");
            since_tick += batch.size();
            if since_tick >= self.burst {
                since_tick = 0;
                worker.tick_after(self.pause);
                self.check(&worker, |bytes| bytes + batch.size() > limit, what);
            }
        }
        worker.removals_a_tick = usize::MAX;
        worker.ticks(20);
        let most = limit + limited(limit).overshoot_bytes().unwrap().max(batch.size());
        self.check(&worker, |bytes| bytes + batch.size() > limit, what);
        for index in 0..self.partitions {
            assert!(worker.log(index).bytes <= most, "{what}: {:?} of {limit}, {self:?}", worker.log(index));
        }
    }

    /// Checks the size of all logs that have lost records.
    fn check(self, worker: &Worker, is_enough: impl Fn(u64) -> bool, what: &str) {
        for log in (0..self.partitions).map(|index| worker.log(index)) {
            assert!(
                log.log_start == offset(0) || is_enough(log.bytes),
                "{what}: too little in {log:?}, {self:?}"
            );
        }
    }
}

#[test]
fn limits_that_fit_the_volume_hold_for_any_shape_of_load() {
    let seeds = seed().map_or(0..if in_full() { 100 } else { 4 }, |seed| seed..seed + 1);
    for seed in seeds.clone() {
        let mut dice = Dice::new(seed);
        Shape::draw(&mut dice).live(&mut dice, &format!("replay with PLIMSOLL_SEED={seed}"));
    }
    println!("CASES shapes random cases={} seed={}", seeds.end - seeds.start, seeds.start);
}

/// The batches that reach beyond the limits would fill the volume, and so would one burst.
#[test]
fn limits_hold_for_batches_nearly_as_large_as_they_are_and_a_slow_disk() {
    let shape = Shape {
        capacity: 32 * MIB,
        partitions: 20,
        record_bytes: 1_000_000,
        batch_bytes: 0,
        burst: 64 * MIB,
        pause: TICK,
        skew: 0,
        removals_a_tick: 2,
    };
    shape.live(&mut Dice::new(0), "large batches");
}

/// A search for a cut frees nothing itself, and the job that does waits behind the searches of all other logs.
#[test]
fn limits_hold_while_the_searches_of_many_logs_keep_a_slow_disk_busy() {
    let shape = Shape {
        capacity: 96 * MIB,
        partitions: 365,
        record_bytes: 300_000,
        batch_bytes: 0,
        burst: 5 * MIB,
        pause: TICK,
        skew: 0,
        removals_a_tick: 3,
    };
    shape.live(&mut Dice::new(0), "many searches");
}

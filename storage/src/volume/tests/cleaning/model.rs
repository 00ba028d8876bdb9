//! Two copies under random work and faults. Each folds into the map of the writes.
//!
//! `PLIMSOLL_SEED=N` replays one seed.

use super::*;
use crate::volume::JobOrder;
use crate::volume::tests::world::{in_full, seed};

struct Random(u64);

impl Random {
    /// SplitMix64.
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn pick<T: TryFrom<u64, Error: std::fmt::Debug>>(&mut self, bound: u64) -> T {
        self.below(bound).try_into().unwrap()
    }

    fn writes(&mut self) -> Vec<Write> {
        let keys = [12, 300][self.pick::<usize>(2)];
        (0..=self.below(12))
            .map(|_| (self.pick(keys), (self.below(6) > 0).then(|| self.pick(1500))))
            .collect()
    }

    fn loss(&mut self) -> Option<PowerLoss> {
        [None, Some(PowerLoss::LosesAllUnsynced), Some(PowerLoss::Tears { seed: self.0 })]
            [self.pick::<usize>(3)]
    }
}

struct World {
    leader: Replica,
    follower: Replica,
    history: History,
    /// Offset and next sequence behind each batch of the idempotent producer.
    sequences: BTreeMap<Offset, i32>,
    /// The highest high watermark, as far as the leader still has the records.
    committed: Offset,
    random: Random,
    what: String,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let mut copy = || {
            let of_volume =
                VolumeSettings { key_map_bytes_max: [1500, 1 << 20][random.pick::<usize>(2)], ..settings() };
            let of_log = LogSettings {
                segment_bytes_max: [64 << 10, 256 << 10][random.pick::<usize>(2)],
                ..compacted(CleaningPolicy { dirty_ratio_ppm: random.pick(1_000_000), ..policy() })
            };
            let mut copy = Replica::on(MemoryDiskSettings::plain(32 * MIB), of_volume, of_log);
            copy.volume.set_order(JobOrder::Seeded(random.below(1 << 60)));
            copy
        };
        let (leader, follower, what) = (copy(), copy(), format!("PLIMSOLL_SEED={seed}"));
        Self {
            leader,
            follower,
            history: History::default(),
            sequences: BTreeMap::new(),
            committed: Offset::ZERO,
            random,
            what,
        }
    }

    fn produce(&mut self) {
        let random = &mut self.random;
        let writes = random.writes();
        let compression = [Compression::None, Compression::None, Compression::Lz4][random.pick::<usize>(3)];
        let next = self.sequences.last_key_value().map_or(0, |(_, next)| *next);
        let producer = (random.below(3) == 0).then_some((8, next));
        match self
            .leader
            .append(&mut self.history, batch_of(&writes, random.below(1 << 30), compression, producer))
        {
            Ok(appended) if producer.is_some() => {
                assert!(!appended.duplicate, "{}", self.what);
                self.sequences.insert(appended.end_offset, next + i32::try_from(writes.len()).unwrap());
            }
            Ok(_) | Err(AppendError::OutOfSpace(_)) => {}
            Err(error) => panic!("{}: {error}", self.what),
        }
    }

    /// A truncation may take a marker, and the next one must repeat its decision. So each producer always decides the same.
    fn transact(&mut self) {
        let mut aborted = History::default();
        let (id, decision, history) = match self.random.below(2) {
            0 => (TRANSACTIONAL, Decision::Commit, &mut self.history),
            _ => (ABORTING, Decision::Abort, &mut aborted),
        };
        let sent = self.leader.send(history, id, &self.random.writes());
        assert!(matches!(sent, Ok(_) | Err(AppendError::OutOfSpace(_))), "{}: {sent:?}", self.what);
        if self.random.below(5) > 0 {
            let decided = self.leader.decide(id, decision);
            assert!(matches!(decided, Ok(_) | Err(AppendError::OutOfSpace(_))), "{}: {decided:?}", self.what);
        }
    }

    /// The leader's log has lost its end. A new epoch begins.
    fn follow_loss(&mut self) {
        let end = self.leader.end();
        self.history.truncate(end);
        self.committed = self.committed.min(end);
        self.sequences.retain(|behind, _| *behind <= end);
        self.follower.volume.truncate_tail(&LOG, end).unwrap();
        self.leader.epoch.0 += 1;
    }

    fn exchange_bounds(&mut self) {
        let cleaned = [&self.leader, &self.follower].map(|copy| copy.volume.cleaned(&LOG));
        let bounds = CleaningBounds {
            drop_below: cleaned[0].cleaned_to.min(cleaned[1].cleaned_to),
            clean_to: cleaned[0].held_to.max(cleaned[1].held_to),
        };
        self.leader.volume.set_cleaning_bounds(&LOG, bounds);
        self.follower.volume.set_cleaning_bounds(&LOG, bounds);
    }

    /// Lets both copies have all records durably.
    fn settle(&mut self) {
        for copy in [&mut self.leader, &mut self.follower] {
            copy.memory.release();
            copy.wait(SECOND);
        }
        self.leader.commit();
        self.follower.catch_up(&mut self.leader);
        for copy in [&mut self.leader, &mut self.follower] {
            copy.volume.sync(&LOG).unwrap();
            self.history.check(copy, &self.what);
        }
    }

    fn step(mut self) -> Self {
        self.committed = self.committed.max(self.leader.volume.log(&LOG).unwrap().high_watermark);
        let is_leader = self.random.below(2) == 0;
        let copy = if is_leader { &mut self.leader } else { &mut self.follower };
        match self.random.below(100) {
            0..8 => self.transact(),
            8..30 => (0..=self.random.below(6)).for_each(|_| self.produce()),
            30..42 => self.leader.commit(),
            42..52 => {
                let fetched = self.follower.fetch(&mut self.leader, self.random.pick(100_000));
                assert!(
                    matches!(fetched, Ok(_) | Err(AppendError::OutOfSpace(_))),
                    "{}: {fetched:?}",
                    self.what
                );
            }
            52..76 => {
                let time = [SECOND / 5, 2 * SECOND, RETENTION][self.random.pick::<usize>(3)];
                self.leader.wait(time);
                self.follower.wait(time);
            }
            76..83 => self.exchange_bounds(),
            83..85 => copy.volume.reclaim_now(Default::default()),
            85..87 => drop(copy.memory.take_all_bytes()),
            87..90 => copy.memory.release(),
            90..92 => copy.volume.run_jobs(),
            92..94 if is_leader => {
                let durable_end = self.leader.volume.log(&LOG).unwrap().durable_end;
                self.leader = self.leader.restart(self.random.loss(), &self.what);
                assert!(self.leader.end() >= durable_end, "{}", self.what);
                self.follow_loss();
            }
            92..94 => self.follower = self.follower.restart(self.random.loss(), &self.what),
            94 => {
                // A restart may have lowered the high watermark. No leader truncates committed records.
                self.leader.volume.set_high_watermark(&LOG, self.committed);
                let committed = self.leader.volume.log(&LOG).unwrap().high_watermark;
                self.leader.volume.truncate_tail(&LOG, committed).unwrap();
                assert_eq!(self.leader.end(), committed, "{}", self.what);
                self.follow_loss();
            }
            95 => {
                self.settle();
                std::mem::swap(&mut self.leader, &mut self.follower);
                self.leader.epoch.0 = self.follower.epoch.0 + 1;
            }
            96 => {
                self.settle();
                let (hurt, other) = if is_leader {
                    (&mut self.leader, &mut self.follower)
                } else {
                    (&mut self.follower, &mut self.leader)
                };
                hurt.volume.run_jobs();
                let files = log_files(&hurt.memory);
                if files.len() > 1 {
                    spoil(
                        &hurt.memory,
                        &files[self.random.pick::<usize>(99) % (files.len() - 1)],
                        self.random.below(100),
                    );
                    hurt.repair(other, self.random.pick(20_000)).expect(&self.what);
                    hurt.wait(SECOND);
                    hurt.volume.run_jobs();
                }
            }
            _ => self.history.check(&mut self.leader, &self.what),
        }
        self
    }
}

#[test]
fn each_copy_folds_into_the_map_of_the_writes() {
    // In seed 23 the key map becomes full at the first record of a segment.
    let seeds = seed().map_or(if in_full() { 0..500 } else { 20..24 }, |seed| seed..seed + 1);
    let (mut freed_bytes, mut drops) = (0, 0);
    for seed in seeds.clone() {
        println!("PLIMSOLL_SEED={seed}");
        let mut world = (0..400).fold(World::new(seed), |world, _| world.step());
        world.settle();
        for copy in [&mut world.leader, &mut world.follower] {
            copy.volume.run_jobs();
            world.history.check(copy, &world.what);
            copy.check_files(&world.what);
            freed_bytes += copy.view().freed_bytes;
            drops += u64::from(copy.volume.cleaned(&LOG).dropped_to > Offset::ZERO);
        }
    }
    let count = seeds.end - seeds.start;
    assert!(
        count == 1 || (freed_bytes > count * 100_000 && drops > count / 2),
        "{freed_bytes} bytes, {drops} drops"
    );
    println!("CASES cleaning model cases={count}");
}

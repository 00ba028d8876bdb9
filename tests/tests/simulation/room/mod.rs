//! The rules for room, the forecast and the planner together, over three simulated weeks, on disks from 1 GiB to 16 TB.
//!
//! The model counts bytes and stores none. Its oracle works out the rule as the manual states it. `PLIMSOLL_SEED` repeats one run.

#![allow(clippy::unwrap_used, reason = "a test stops where something is not as it must be")]

mod node;
mod oracle;
mod story;

use std::collections::BTreeMap;

use plimsoll_controller::placement::testing::World;
use plimsoll_proto::ids::PartitionId;

use self::node::{LOOK_EVERY_HOURS, VolumeRules};
use self::oracle::{Ledger, check_rebuilt};
use self::story::{END_AT, Event, QUIET_AT, Story};

/// These reach from the smallest disk to the largest.
const SEEDS: u64 = 5;
/// A node reviews its topics about this often while its last room goes.
const STEPS_IN_LAST_ROOM: u64 = 32;
/// In three weeks with one dead node and one foreign file, a partition has no reason for more moves.
const MOVES_MAX: usize = 12;

struct Volume {
    rules: VolumeRules,
    ledger: Ledger,
}

struct Run {
    story: Story,
    world: World,
    /// Only those of live nodes.
    volumes: BTreeMap<u32, Volume>,
    hour: u64,
}

/// The situations that the runs have reached.
#[derive(Debug, Default)]
struct Reached {
    refusals: usize,
    judged_forecasts: usize,
    moves: usize,
}

impl Run {
    fn of(seed: u64) -> Self {
        let (story, world) = Story::draw(seed);
        let mut run = Self { story, world, volumes: BTreeMap::new(), hour: 0 };
        let numbers: Vec<u32> = run.world.disks.keys().copied().collect();
        numbers.into_iter().for_each(|number| run.start(number));
        run
    }

    fn start(&mut self, number: u32) {
        let rules = VolumeRules::start(&self.world, &self.story, number);
        self.volumes.insert(number, Volume { rules, ledger: Ledger::default() });
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Restart(number) => {
                if let Some(volume) = self.volumes.get_mut(&number) {
                    volume.rules.restart(&self.world, &self.story);
                    volume.ledger.restart(&self.world, number);
                }
            }
            Event::Dies(number) => {
                self.world.cluster.offline(number);
                self.volumes.remove(&number);
            }
            Event::Returns(number) => {
                self.world.start(number, "");
                self.start(number);
            }
            Event::ForeignFile { number, percent_left } => {
                let disk = &self.world.disks[&number];
                let left = disk.read_only_mark()
                    + (disk.throttle_mark() - disk.read_only_mark()) * percent_left / 100;
                self.world.disk(number).foreign += self.world.free(number).saturating_sub(left);
                self.volumes.values_mut().for_each(|volume| volume.ledger.end_forecasts());
            }
            Event::ForeignFileGoes(number) => self.world.disk(number).foreign = 0,
        }
    }

    /// The bytes that producers offer in this hour, to the partitions whose volumes all take them.
    fn admitted(&self) -> BTreeMap<PartitionId, u64> {
        let mut offered = self.story.offered(&self.world, self.hour);
        for (number, volume) in &self.volumes {
            let is_full = self.world.free(*number) < self.world.disks[number].read_only_mark();
            for (log, _) in self
                .world
                .logs(*number)
                .filter(|(log, _)| is_full || volume.rules.refused().contains(&log.topic_id))
            {
                offered.remove(&log);
            }
        }
        offered
    }

    /// Writes for an hour, in steps that no mark can hide in.
    fn write(&mut self) {
        const PARTS: u64 = 1 << 24;
        let mut parts_left = PARTS;
        while parts_left > 0 {
            let admitted = self.admitted();
            let parts_of = |number: &u32| {
                let disk = &self.world.disks[number];
                let free = self.world.free(*number) + self.world.freeable_on(*number);
                let step_min = (disk.throttle_mark() - disk.read_only_mark()) / STEPS_IN_LAST_ROOM;
                let step = free.saturating_sub(disk.throttle_mark()).max(step_min);
                // The records of a trimmed topic are gone again before the review.
                let kept = self.world.logs(*number).filter(|(log, _)| !self.story.is_trimmed(log.topic_id));
                let hourly: u64 = kept.filter_map(|(log, _)| admitted.get(&log)).sum();
                u64::try_from(u128::from(step) * u128::from(PARTS) / u128::from(hourly.max(1)))
                    .unwrap_or(PARTS)
            };
            let parts = self.volumes.keys().map(parts_of).fold(parts_left, u64::min).max(1);
            let part_of = |bytes: u64| {
                u64::try_from(u128::from(bytes) * u128::from(parts) / u128::from(PARTS)).unwrap()
            };
            let written: BTreeMap<_, _> =
                admitted.into_iter().map(|(log, bytes)| (log, part_of(bytes))).collect();
            self.story.append(&mut self.world, &written);
            self.world.trim();
            parts_left -= parts;
            self.review(self.hour as f64 + 1.0 - parts_left as f64 / PARTS as f64);
        }
    }

    fn review(&mut self, hour: f64) {
        for (number, volume) in &mut self.volumes {
            volume.rules.review(&self.world, &self.story);
            self.world.disk(*number).runaways = volume.rules.refused().clone();
            volume.ledger.note(&self.world, &self.story, *number);
            volume.ledger.judge(&self.world, *number, hour);
        }
    }

    fn forecast(&mut self) {
        for (number, volume) in &mut self.volumes {
            let outlook = volume.rules.look(&self.world, &self.story);
            self.world.disk(*number).growth = node::growth_of(&outlook);
            if self.story.is_foreseeable(self.hour) {
                volume.ledger.note_forecast(self.hour + 1, outlook.forecast);
            }
        }
    }

    /// Lets the planner work until it has no more to do. Returns the number of its moves.
    fn plan(&mut self) -> usize {
        let before = self.world.started.len();
        let mut pause_s = 3480;
        // Moves that wait for a reason to last begin within this many minutes.
        for _ in 0..MOVES_MAX * self.world.bytes.len() {
            let decisions = self.world.review_after(pause_s);
            self.world.catch_up();
            self.world.trim();
            self.review(self.hour as f64 + 1.0);
            for moved in &decisions.start {
                let moves = self.world.started.iter().filter(|earlier| earlier.partition == moved.partition);
                assert!(moves.count() <= MOVES_MAX, "a partition goes in circles: {moved:?}");
            }
            if decisions.outlook.moves.is_empty() {
                break;
            }
            pause_s = 60;
        }
        self.world.started.len() - before
    }

    fn run(mut self, reached: &mut Reached) {
        for hour in 0..END_AT {
            self.hour = hour;
            self.story.events_at(hour).into_iter().for_each(|event| self.happen(event));
            self.story.expire(&mut self.world, hour);
            self.write();
            if (hour + 1).is_multiple_of(LOOK_EVERY_HOURS) {
                self.forecast();
            }
            let moves = self.plan();
            assert!(
                moves == 0 || hour < QUIET_AT + 24,
                "no rest in hour {hour}: {:?}",
                self.world.started.last()
            );
            if let Some(dead) = self.story.long_dead_at(hour) {
                check_rebuilt(&self.world, dead);
            }
        }
        for volume in self.volumes.values() {
            reached.refusals += volume.ledger.refusals;
            reached.judged_forecasts += volume.ledger.judged_forecasts;
        }
        reached.moves += self.world.started.len();
    }
}

/// `PLIMSOLL_PROVE_FULL` runs twenty times as many seeds.
#[test]
fn topics_are_refused_by_the_rule_and_the_planner_rests_on_disks_of_all_sizes() {
    let seeds = match std::env::var("PLIMSOLL_SEED").map(|seed| seed.parse::<u64>().unwrap()) {
        Ok(seed) => return Run::of(seed).run(&mut Reached::default()),
        Err(_) if std::env::var_os("PLIMSOLL_PROVE_FULL").is_some() => 0..20 * SEEDS,
        Err(_) => 0..SEEDS,
    };
    let mut reached = Reached::default();
    let fails = |seed: &u64| {
        eprintln!("seed {seed}");
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| Run::of(*seed).run(&mut reached))).is_err()
    };
    assert_eq!(seeds.filter(fails).collect::<Vec<_>>(), [0; 0], "these seeds fail");
    eprintln!("{reached:?}");
    assert!(reached.refusals.min(reached.judged_forecasts).min(reached.moves) > 0, "{reached:?}");
}

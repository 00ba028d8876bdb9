//! Compares the rule with the sentence in the manual, on a model of one volume.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_host::Random;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_storage::space::marks::Band;

use super::{Exceptions, ExpectedGrowth, GrowthAccount, LastRoom, LogSize, VolumeSpace};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// The marks of a disk of 1 TB.
const READ_ONLY: Band = Band { enter: 20 * GIB, exit: 20 * GIB + MARGIN };
const THROTTLE: Band = Band { enter: 50 * GIB, exit: 70 * GIB };
const MARGIN: u64 = 30 * GIB / 16;
const BATCH: u64 = 16 * MIB;

fn log(topic: u8) -> PartitionId {
    PartitionId { topic_id: TopicId([topic; 16]), index: 0 }
}

#[derive(Default)]
struct Spared {
    at_limit: BTreeSet<PartitionId>,
    freeable_bytes: u64,
}

impl Exceptions for Spared {
    fn is_at_limit(&self, log: PartitionId) -> bool {
        self.at_limit.contains(&log)
    }

    fn freeable_bytes(&self) -> u64 {
        self.freeable_bytes
    }
}

/// Feeds the rule as a worker does: a write causes a review only if one is due.
#[derive(Default)]
struct Disk {
    free_bytes: u64,
    sizes: BTreeMap<u8, u64>,
    account: GrowthAccount,
    rule: LastRoom,
    spared: Spared,
}

impl Disk {
    /// Has the topics 0 to 9, of 10 GiB each.
    fn with_room(room_bytes: u64) -> Self {
        let sizes = (0..10).map(|topic| (topic, 10 * GIB)).collect();
        let mut disk = Self { free_bytes: READ_ONLY.enter + room_bytes, sizes, ..Self::default() };
        disk.restart();
        disk
    }

    fn restart(&mut self) {
        self.rule = LastRoom::with_sizes(self.rule.smallest_sizes(&self.account, 150));
        self.account = GrowthAccount::default();
        for (topic, bytes) in &self.sizes {
            self.account.set_log(log(*topic), LogSize { bytes: *bytes, is_arriving: false });
        }
        self.review();
    }

    fn space(&self) -> VolumeSpace {
        let is_read_only = self.free_bytes < READ_ONLY.enter;
        VolumeSpace { free_bytes: self.free_bytes, throttle: THROTTLE, read_only: READ_ONLY, is_read_only }
    }

    fn review(&mut self) {
        let space = self.space();
        self.rule.review(&mut self.account, space, &self.spared);
    }

    fn resize(&mut self, topic: u8, bytes: u64) {
        self.free_bytes = self.free_bytes + self.sizes.insert(topic, bytes).unwrap() - bytes;
        self.account.set_log(log(topic), LogSize { bytes, is_arriving: false });
        if self.rule.is_due(&self.account) {
            self.review();
        }
    }

    fn set_free(&mut self, free_bytes: u64) {
        self.free_bytes = free_bytes;
        self.review();
    }

    fn refuses(&self, topic: u8) -> bool {
        self.rule.refused().contains(&log(topic).topic_id)
    }

    fn write(&mut self, topic: u8) -> bool {
        let is_taken = !self.refuses(topic) && !self.space().is_read_only;
        if is_taken {
            self.resize(topic, self.sizes[&topic] + BATCH);
        }
        is_taken
    }

    /// Writes these topics in turn until all are refused. Returns the GiB that they took.
    fn flood(&mut self, topics: &[u8]) -> f64 {
        let before = self.free_bytes;
        while topics.iter().filter(|topic| self.write(**topic)).count() > 0 {}
        ((before - self.free_bytes) as f64 / GIB as f64 * 10.0).round() / 10.0
    }
}

#[test]
fn a_flood_gets_three_quarters_of_the_room_and_a_second_one_three_quarters_of_the_rest() {
    let mut disk = Disk::with_room(100 * GIB);
    assert_eq!([disk.flood(&[0]), disk.flood(&[1])], [70.0 + 22.5, 5.6]);
    assert!(disk.write(2));
    assert_eq!(Disk::with_room(4 * GIB).flood(&[0]), 3.0, "a late flood");
}

#[test]
fn a_flood_is_refused_in_time_although_its_indexes_take_room() {
    let mut disk = Disk::with_room(500 * GIB);
    while disk.write(0) {
        disk.free_bytes -= BATCH / 8;
    }
    // Of the last 30 GiB, the records take 20.6, and their indexes 2.6.
    assert_eq!(disk.space().room() * 10 / GIB, 68);
}

#[test]
fn equal_topics_use_nearly_all_the_room() {
    assert_eq!(Disk::with_room(30 * GIB - 1).flood(&[0, 1, 2, 3, 4, 5]), 28.4);
}

#[test]
fn a_refusal_ends_with_the_missing_bytes_and_not_with_fewer() {
    for is_full in [false, true] {
        let mut disk = Disk::with_room(20 * GIB);
        disk.flood(&[0]);
        disk.set_free(if is_full { 0 } else { disk.free_bytes });
        let missing_bytes = disk.rule.missing_bytes(&disk.account, disk.space(), log(0).topic_id);
        assert!(is_full || (MARGIN..MARGIN + 2 * BATCH).contains(&missing_bytes));
        disk.set_free(disk.free_bytes + missing_bytes - 1);
        assert!(disk.refuses(0));
        disk.set_free(disk.free_bytes + 1);
        assert!(!disk.refuses(0));
    }
}

#[test]
fn a_full_volume_names_no_topic_that_will_go_on_with_it() {
    for free_bytes in [0, READ_ONLY.enter] {
        let mut disk = Disk::with_room(20 * GIB);
        disk.resize(0, 10 * GIB + 3 * MARGIN);
        disk.resize(1, 10 * GIB + 3 * MARGIN + 1);
        disk.set_free(free_bytes);
        assert_eq!([disk.refuses(0), disk.refuses(1)], [false, true], "{free_bytes}");
    }
}

#[test]
fn a_move_is_no_growth_whether_it_ends_or_is_cancelled() {
    for is_cancelled in [false, true] {
        let mut disk = Disk::with_room(20 * GIB);
        disk.resize(0, 11 * GIB);
        let moved = PartitionId { index: 1, ..log(0) };
        for bytes in [0, 18 * GIB] {
            disk.account.set_log(moved, LogSize { bytes, is_arriving: true });
        }
        if is_cancelled {
            disk.account.remove_log(moved);
        } else {
            disk.account.set_log(moved, LogSize { bytes: 18 * GIB, is_arriving: false });
        }
        assert_eq!(disk.rule.growth_of(&disk.account, moved.topic_id), GIB);
    }
}

#[test]
fn only_a_size_limit_and_a_reclaim_spare_a_topic() {
    let mut disk = Disk::with_room(20 * GIB);
    disk.spared.freeable_bytes = 4 * GIB;
    // It goes on until its refusal would outlast the reclaim.
    assert!((16.5..18.5).contains(&disk.flood(&[0])));
    disk.spared.at_limit.insert(log(0));
    disk.review();
    assert!(!disk.refuses(0));
}

#[test]
fn the_forecast_tells_the_bytes_until_the_next_refusal() {
    for (room_bytes, topics) in [(100 * GIB, &[0][..]), (20 * GIB, &[0, 1, 2])] {
        let mut disk = Disk::with_room(room_bytes);
        disk.resize(0, 11 * GIB);
        let each = topics.iter().map(|topic| (log(*topic).topic_id, 1.0));
        let expected = ExpectedGrowth { topics: each.collect(), total: topics.len() as f64 };
        let told = disk.rule.bytes_until_refusal(&disk.account, disk.space(), &expected).unwrap();
        let before = disk.free_bytes;
        while topics.iter().all(|topic| disk.write(*topic)) {}
        assert!(((before - disk.free_bytes) as f64 - told).abs() < 5.0 * BATCH as f64, "{told}");
    }
}

/// The ways in which a topic is used. A step is a quarter of an hour.
#[derive(Clone, Copy, Debug)]
enum Use {
    Steady,
    /// Its reader deletes it every few hours.
    Purged,
    /// Each day, cleaning removes a tenth.
    Compacted,
    /// Is written from Monday to Friday, and expires all week.
    Weekdays,
    /// Gets the records of a day at once.
    CatchingUp,
}

impl Use {
    /// The batches that it writes in a step, and the size that is left before them.
    fn step(self, step: u64, rate: u64, size: u64) -> (u64, u64) {
        const DAY: u64 = 96;
        match self {
            Self::Purged if step.is_multiple_of(20) => (rate, 0),
            Self::Compacted if step.is_multiple_of(DAY) => (rate, size / 10 * 9),
            Self::Weekdays if step / DAY % 7 >= 5 => (0, size.saturating_sub(rate * BATCH * 5 / 2)),
            Self::CatchingUp => (if step.is_multiple_of(DAY) { rate * DAY } else { 0 }, size),
            Self::Steady | Self::Purged | Self::Compacted | Self::Weekdays => (rate, size),
        }
    }
}

/// The rule as an operator works it out.
#[derive(Default)]
struct Paper {
    /// Empty above the level throttle.
    smallest: BTreeMap<u8, u64>,
    refused: BTreeSet<u8>,
    refusals: usize,
    recoveries: usize,
}

impl Paper {
    fn check(&mut self, disk: &Disk, what: &str) {
        if disk.free_bytes >= if self.smallest.is_empty() { THROTTLE.enter } else { THROTTLE.exit } {
            self.smallest.clear();
            self.refused.clear();
            return assert_eq!(disk.rule.refused().len(), 0, "{what}");
        }
        let room = i128::from(disk.free_bytes) - i128::from(READ_ONLY.enter);
        for (topic, size) in &disk.sizes {
            let smallest = self.smallest.entry(*topic).or_insert(*size);
            *smallest = (*smallest).min(*size);
            let growth = i128::from(*size - *smallest);
            let was_refused = self.refused.remove(topic);
            let counted_room = if was_refused { room - i128::from(MARGIN) } else { room };
            let is_refused = growth > 3 * counted_room && (room > 0 || growth > 3 * i128::from(MARGIN));
            assert_eq!(
                disk.refuses(*topic),
                is_refused,
                "{what}: topic {topic} grew {growth}, with {room} left"
            );
            self.refused.extend(is_refused.then_some(*topic));
            self.refusals += usize::from(is_refused && !was_refused);
            self.recoveries += usize::from(was_refused && !is_refused);
        }
    }
}

#[test]
fn no_topic_is_refused_earlier_or_later_than_the_rule_says() {
    let uses = [Use::Steady, Use::Purged, Use::Compacted, Use::Weekdays, Use::CatchingUp];
    let mut reached = (0, 0);
    for seed in 0..20 {
        let random = Random::seeded(seed);
        let draw = |topic| (topic, uses[usize::try_from(random.below(5)).unwrap()], 1 << random.below(3));
        let topics: Vec<(u8, Use, u64)> = (0..=u8::try_from(random.below(6)).unwrap()).map(draw).collect();
        let mut disk = Disk::with_room((1 + random.below(40)) * GIB);
        let mut paper = Paper::default();
        for step in 0..1400 {
            let what = format!("seed {seed}, step {step}");
            paper.check(&disk, &what);
            match random.below(200) {
                0 => disk.set_free(disk.free_bytes.saturating_sub(random.below(10 * GIB))),
                1 => disk.set_free(disk.free_bytes + random.below(10 * GIB)),
                // A restart forgets only the distance between the beginning and the end of a level or a refusal.
                2 if disk.free_bytes < THROTTLE.enter => {
                    disk.restart();
                    paper.refused.clear();
                }
                _ => {}
            }
            paper.check(&disk, &what);
            for (topic, used, rate) in topics.iter().copied() {
                let (batches, size) = used.step(step, rate, disk.sizes[&topic]);
                if size < disk.sizes[&topic] {
                    disk.resize(topic, size);
                    disk.review();
                    paper.check(&disk, &what);
                }
                for _ in 0..batches {
                    disk.write(topic);
                    paper.check(&disk, &what);
                }
            }
        }
        reached = (reached.0 + paper.refusals, reached.1 + paper.recoveries);
    }
    assert!(reached.0.min(reached.1) > 20, "{reached:?}");
}

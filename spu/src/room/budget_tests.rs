//! Writers on a volume of 1,000 GiB with default marks. Time advances in steps of a worker's tick.

use std::time::Duration;

use plimsoll_proto::ids::TopicId;

use super::{GrowthAccount, SLOWING_MAX, VolumeSpace, WriteBudget};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TICKS_A_SECOND: u64 = 20;
const TICK: Duration = Duration::from_millis(1000 / TICKS_A_SECOND);

/// A producer that offers bytes at a fixed rate, and keeps those that are delayed.
#[derive(Clone, Copy, Default)]
struct Writer {
    bytes_per_s: u64,
    batch_bytes: u64,
    backlog_bytes: u64,
    written_bytes: u64,
    delayed_ticks: u64,
}

struct Volume {
    budget: WriteBudget,
    writers: Vec<Writer>,
    free_bytes: u64,
    /// False if a reclaim frees as much as is written.
    fills: bool,
    helps: bool,
    now: Duration,
}

impl Volume {
    /// Each writer has its own topic, a rate and a size of batches.
    fn with(free_bytes: u64, writers: &[(u64, u64)]) -> Self {
        let writer = |&(bytes_per_s, batch_bytes)| Writer { bytes_per_s, batch_bytes, ..Writer::default() };
        let writers = writers.iter().map(writer).collect();
        Self { budget: WriteBudget::default(), writers, free_bytes, fills: true, helps: true, now: TICK }
    }

    fn space(&self) -> VolumeSpace {
        VolumeSpace {
            free_bytes: self.free_bytes,
            slow_below: 70 * GIB,
            stop_below: 50 * GIB,
            read_only_below: 20 * GIB,
        }
    }

    fn review(&mut self) {
        self.budget.review(&GrowthAccount::default(), self.space(), self.now, |_| self.helps);
    }

    /// Returns true if the writer has appended a batch.
    fn append(&mut self, index: usize) -> bool {
        let topic = TopicId([u8::try_from(index).expect("few topics"); 16]);
        let writer = &mut self.writers[index];
        if writer.backlog_bytes < writer.batch_bytes || self.budget.delays(topic, self.now) {
            return false;
        }
        let bytes = writer.batch_bytes;
        writer.backlog_bytes -= bytes;
        writer.written_bytes += bytes;
        self.free_bytes -= if self.fills { bytes } else { 0 };
        if self.budget.charge(topic, bytes, self.space(), self.now) {
            self.review();
        }
        true
    }

    /// Returns the bytes that were written in this time.
    fn run(&mut self, seconds: u64) -> u64 {
        let written = |volume: &Self| volume.writers.iter().map(|writer| writer.written_bytes).sum::<u64>();
        let before = written(self);
        for _ in 0..seconds * TICKS_A_SECOND {
            self.writers
                .iter_mut()
                .for_each(|writer| writer.backlog_bytes += writer.bytes_per_s / TICKS_A_SECOND);
            while (0..self.writers.len()).filter(|index| self.append(*index)).count() > 0 {}
            for writer in &mut self.writers {
                writer.delayed_ticks += u64::from(writer.backlog_bytes >= writer.batch_bytes);
            }
            self.now += TICK;
            self.review();
        }
        written(self) - before
    }
}

#[test]
fn writers_whose_room_lasts_for_minutes_are_never_delayed() {
    for (free_bytes, writer, seconds) in
        [(35 * GIB, (MIB, 16 << 10), 1800), (35 * GIB, (50 * MIB, MIB), 120), (900 * GIB, (GIB, MIB), 60)]
    {
        let mut volume = Volume::with(free_bytes, &[writer]);
        volume.run(seconds);
        assert_eq!(volume.writers[0].delayed_ticks, 0, "{writer:?}");
    }
}

#[test]
fn the_budget_follows_from_the_room_and_not_from_batches_or_topics() {
    for free_bytes in [25 * GIB, 65 * GIB] {
        for (topics, batch_bytes) in [(1, 16 << 10), (1, 4 * MIB), (50, 256 << 10)] {
            let writers = vec![(GIB / topics, batch_bytes); usize::try_from(topics).unwrap()];
            let mut volume = Volume { fills: false, ..Volume::with(free_bytes, &writers) };
            volume.run(5);
            let budget = (free_bytes - 20 * GIB) / 120;
            let slowing = volume.budget.slowing().unwrap().clone();
            assert_eq!((slowing.bytes_per_s, slowing.topics.len()), (budget, writers.len()));
            assert!(slowing.before_bytes_per_s > budget);
            let rate = volume.run(10) / 10;
            assert!(rate.abs_diff(budget) < budget / 20, "{rate} for {budget}: {topics} x {batch_bytes}");
        }
    }
}

#[test]
fn a_small_topic_is_not_slowed_with_a_flood() {
    let mut volume = Volume::with(35 * GIB, &[(GIB, MIB), (MIB, 1000)]);
    volume.run(15);
    assert!(volume.writers[0].delayed_ticks > 10 * TICKS_A_SECOND);
    assert_eq!(volume.writers[1].delayed_ticks, 0);
}

#[test]
fn nobody_is_slowed_unless_that_helps() {
    let mut volume = Volume { helps: false, ..Volume::with(60 * GIB, &[(GIB, MIB)]) };
    volume.run(15);
    assert_eq!((volume.writers[0].delayed_ticks, volume.budget.slowing()), (0, None));
    volume.helps = true;
    volume.run(1);
    assert!(volume.writers[0].delayed_ticks > 0);
}

#[test]
fn slowing_takes_at_most_a_sixth_of_the_time_however_often_the_room_comes_back() {
    for seconds_in_turn in [3, 120] {
        let mut volume = Volume { fills: false, ..Volume::with(0, &[(GIB, 4 * MIB)]) };
        for _ in 0..120 / seconds_in_turn {
            volume.free_bytes = 25 * GIB;
            volume.run(seconds_in_turn - 1);
            volume.free_bytes = 80 * GIB;
            volume.run(1);
        }
        let delayed_s = volume.writers[0].delayed_ticks / TICKS_A_SECOND;
        assert!(
            (19..=SLOWING_MAX.as_secs()).contains(&delayed_s),
            "{delayed_s} s in turns of {seconds_in_turn} s"
        );
        volume.free_bytes = 25 * GIB;
        volume.run(15);
        assert!(volume.budget.slowing().is_some(), "after a rest it slows again");
    }
}

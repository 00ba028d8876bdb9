//! Somebody sets the wall clock between two calls. Nothing may be deleted too early, and nothing may be kept
//! forever.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::LeaderEpoch;

use super::world::*;
use crate::fs::Disk;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::log::LogSettings;
use crate::space::Observation;
use crate::volume::{Driver, ReplicaGuards};

const CAPACITY: u64 = 64 << 20;
const MINUTE: Duration = Duration::from_secs(60);
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Every test opens the volume at this time.
const START: Duration = Duration::from_secs(1000);

/// Keeps records for an hour.
fn hourly() -> LogSettings {
    LogSettings { retention_age_max: Some(60 * MINUTE), ..small_segments() }
}

/// A wall clock that is wrong by `step_ms` after `from_call` calls.
struct WallClock {
    step_ms: i64,
    from_call: u32,
    calls: u32,
}

impl WallClock {
    /// The time that the clock shows at a call of the volume.
    fn ms(&mut self, now: Duration) -> u64 {
        self.calls += 1;
        let right_ms = WALL_MS + u64::try_from((now - START).as_millis()).unwrap();
        if self.calls > self.from_call { right_ms.saturating_add_signed(self.step_ms) } else { right_ms }
    }
}

fn append(volume: &mut Driver, index: u32, now: Duration, wall_ms: u64) {
    let batch = batch(&[&[b'v'; 1000]], None);
    // Even an append that a full disk refuses has told the volume the time.
    if let Ok(appended) = volume.append_as_leader(&partition(index), batch, LeaderEpoch(1), now, wall_ms) {
        volume.set_high_watermark(&partition(index), appended.log_end);
    }
}

/// Start and end of the first log.
fn offsets(volume: &Driver) -> (u64, u64) {
    let log = volume.log(&partition(0)).unwrap();
    (log.log_start.get(), log.log_end.get())
}

/// Writes the records of the first log at once. Then writes to the second log for as long as the first log
/// keeps its records.
fn live_an_hour(level: DiskLevel, free_percent: u64, mut clock: WallClock) {
    let what = format!("{level}, {} ms from call {} on", clock.step_ms, clock.from_call);
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(CAPACITY));
    let (mut volume, _) = open(shared(&disk), START);
    for index in 0..2 {
        volume.create_partition(partition(index), hourly(), START).unwrap();
    }
    for _ in 0..200 {
        append(&mut volume, 0, START, clock.ms(START));
    }
    disk.take_bytes(disk.available_bytes().saturating_sub(CAPACITY / 100 * free_percent));
    for minute in 0..=66 {
        let now = START + MINUTE * minute;
        volume.observe(Observation::Sample(disk.space().unwrap()), now);
        append(&mut volume, 1, now, clock.ms(now));
        volume.tick(now, clock.ms(now), &ReplicaGuards::new());
        if minute == 30 {
            assert!(volume.level().level >= level, "{what}: {:?}", volume.level());
        }
        // Retention runs every five minutes.
        let gone = match minute {
            0..=59 => 0,
            66 => 200,
            _ => continue,
        };
        assert_eq!(offsets(&volume), (gone, 200), "{what}, after {minute} minutes");
    }
}

#[test]
fn a_step_between_any_two_calls_at_any_level_makes_nothing_older_or_younger() {
    for (level, free_percent) in [
        (DiskLevel::Normal, 90),
        (DiskLevel::Reclaim, 12),
        (DiskLevel::Throttle, 8),
        (DiskLevel::ReadOnly, 3),
    ] {
        for step_ms in [DAY_MS.cast_signed() * 400, HOUR_MS.cast_signed() * 2] {
            // The clock is set before the first record, among the first records, and before each call of the
            // first minutes.
            for from_call in [0, 100, 199, 200, 201, 202, 203, 204, 250] {
                for step_ms in [step_ms, -step_ms] {
                    live_an_hour(level, free_percent, WallClock { step_ms, from_call, calls: 0 });
                }
            }
        }
    }
}

/// Records that were appended at an unknown time count from the moment when the time is known, even after a
/// restart in between.
#[test]
fn records_of_an_unknown_time_are_kept_from_when_it_is_known() {
    for (restarted, known_ms) in
        [(false, WALL_MS + DAY_MS), (true, WALL_MS - DAY_MS), (true, WALL_MS + DAY_MS)]
    {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(CAPACITY));
        let open_blind = || {
            let (mut volume, _) = Driver::open(shared(&disk), settings(), START, None).unwrap();
            volume.create_partition(partition(0), hourly(), START).unwrap();
            volume
        };
        let mut volume = open_blind();
        for _ in 0..200 {
            append(&mut volume, 0, START, WALL_MS);
        }
        let segments = volume.log(&partition(0)).unwrap().segments;
        assert!(segments < 100, "{segments} segments: no time is no age to roll by");
        volume.tick(START + 600 * MINUTE, WALL_MS + 10 * HOUR_MS, &ReplicaGuards::new());
        assert_eq!(offsets(&volume), (0, 200), "no age counts yet");
        if restarted {
            volume.close(WALL_MS).unwrap();
            volume = open_blind();
        }
        let known_at = START + 700 * MINUTE;
        volume.synchronise(known_at, known_ms);
        for (minutes, gone) in [(0, 0), (59, 0), (65, 200)] {
            let wall_ms = known_ms + u64::from(minutes) * 60_000;
            volume.tick(known_at + MINUTE * minutes, wall_ms, &ReplicaGuards::new());
            assert_eq!(offsets(&volume), (gone, 200), "{minutes} minutes after the time was known");
        }
    }
}

#[test]
fn records_of_a_known_time_are_kept_while_the_time_of_now_is_not() {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(CAPACITY));
    let (mut volume, _) = open(shared(&disk), START);
    volume.create_partition(partition(0), hourly(), START).unwrap();
    for _ in 0..200 {
        append(&mut volume, 0, START, WALL_MS);
    }
    volume.close(WALL_MS).unwrap();
    let (mut volume, _) = Driver::open(shared(&disk), settings(), START, None).unwrap();
    volume.configure(&partition(0), hourly());
    volume.tick(START + 600 * MINUTE, WALL_MS + 10 * HOUR_MS, &ReplicaGuards::new());
    assert_eq!(offsets(&volume), (0, 200));
}

#[test]
fn a_volume_remembers_the_latest_time_that_it_has_saved_or_appended_at() {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(CAPACITY));
    let reopened = |volume: Driver| {
        volume.close(WALL_MS).unwrap();
        Driver::open(shared(&disk), settings(), START, None).unwrap().0
    };
    let (mut volume, _) = open(shared(&disk), START);
    assert_eq!(volume.reached_ms(), None);
    volume.create_partition(partition(0), hourly(), START).unwrap();
    append(&mut volume, 0, START, WALL_MS);
    let mut volume = reopened(volume);
    assert_eq!(volume.reached_ms(), Some(WALL_MS), "earlier versions have saved no time");
    volume.note_time(WALL_MS + DAY_MS);
    volume.run_jobs();
    assert_eq!(reopened(volume).reached_ms(), Some(WALL_MS + DAY_MS));
}

/// The records were written by a version that trusted a clock one year ahead.
#[test]
fn records_from_the_future_are_kept_no_longer_than_others() {
    let disk = MemoryDisk::new(MemoryDiskSettings::plain(CAPACITY));
    let (mut volume, _) = Driver::open(shared(&disk), settings(), START, WALL_MS + 365 * DAY_MS).unwrap();
    volume.create_partition(partition(0), hourly(), START).unwrap();
    for _ in 0..200 {
        append(&mut volume, 0, START, WALL_MS + 365 * DAY_MS);
    }
    volume.close(WALL_MS).unwrap();
    let (mut volume, _) = open(shared(&disk), START);
    volume.configure(&partition(0), hourly());
    for (minutes, gone) in [(0, 0), (59, 0), (65, 200)] {
        let wall_ms = WALL_MS + u64::from(minutes) * 60_000;
        volume.tick(START + MINUTE * minutes, wall_ms, &ReplicaGuards::new());
        assert_eq!(offsets(&volume), (gone, 200), "after {minutes} minutes");
    }
}

//! Upkeep looks at the logs that are in use, and at a few others in each tick.

use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;

use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::log::{FlushPolicy, LogSettings};
use crate::volume::{Driver, ReplicaGuards};

const LOGS: u32 = 1000;
const TICK: Duration = Duration::from_millis(100);
const MINUTE: Duration = Duration::from_secs(60);

/// A volume with many logs, and its time.
struct Crowded {
    volume: Driver,
    now: Duration,
}

impl Crowded {
    fn new(settings: &LogSettings) -> Self {
        let (mut volume, _) = open(shared(&MemoryDisk::new(MemoryDiskSettings::plain(8 << 30))), TICK);
        for index in 0..LOGS {
            volume.create_partition(partition(index), settings.clone(), TICK).unwrap();
        }
        let mut crowded = Self { volume, now: TICK };
        crowded.pass(MINUTE);
        crowded.volume.watchlist().take_changed();
        crowded
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS + u64::try_from(self.now.as_millis()).unwrap()
    }

    fn append(&mut self, index: u32) {
        let (now, wall_ms) = (self.now, self.wall_ms());
        self.volume
            .append_as_leader(&partition(index), batch(&[b"v"], None), LeaderEpoch(1), now, wall_ms)
            .unwrap();
        self.volume.set_high_watermark(&partition(index), offset(1));
    }

    /// Returns the largest number of logs that a tick has looked at.
    fn pass(&mut self, time: Duration) -> usize {
        let (end, mut most) = (self.now + time, 0);
        while self.now < end {
            self.now += TICK;
            let wall_ms = self.wall_ms();
            self.volume.tick(self.now, wall_ms, &ReplicaGuards::new());
            most = most.max(self.volume.watchlist().partitions().count());
        }
        most
    }
}

#[test]
fn a_tick_looks_at_few_idle_logs_and_still_closes_and_expires_each() {
    let mut crowded =
        Crowded::new(&LogSettings { retention_age_max: Some(2 * MINUTE), ..LogSettings::default() });
    assert_eq!(crowded.pass(MINUTE), 128);
    assert!(crowded.volume.watchlist().take_changed().is_empty());
    crowded.append(777);
    assert_eq!(crowded.volume.watchlist().take_changed(), [partition(777)].into());
    assert!(crowded.volume.facts().preallocated_bytes > 0);
    assert_eq!(crowded.pass(MINUTE), 129);
    assert_eq!(crowded.volume.facts().preallocated_bytes, 0);
    assert_eq!(crowded.volume.log(&partition(777)).unwrap().log_start, offset(0));
    // The run over all logs comes only after five minutes.
    crowded.pass(MINUTE + 20 * TICK);
    assert_eq!(crowded.volume.log(&partition(777)).unwrap().log_start, offset(1));
}

#[test]
fn a_flush_interval_does_not_wait_for_the_sweep() {
    let interval = 200 * TICK;
    let mut crowded =
        Crowded::new(&LogSettings { flush: FlushPolicy::Interval(interval), ..LogSettings::default() });
    let logs = [1, 300, 600, 900];
    logs.into_iter().for_each(|index| crowded.append(index));
    crowded.pass(interval);
    assert_eq!(logs.map(|index| crowded.volume.log(&partition(index)).unwrap().durable_end), [offset(1); 4]);
}

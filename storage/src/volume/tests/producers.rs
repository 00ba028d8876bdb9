//! The producers of all logs share the memory of their volume.

use std::time::Duration;

use plimsoll_proto::ids::LeaderEpoch;
use plimsoll_proto::numbers::millis;

use super::world::*;
use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
use crate::log::{AppendError, LogSettings, PRODUCER_MEMORY_BYTES};
use crate::volume::{Driver, ReplicaGuards, VolumeSettings};

const LOGS: u32 = 4;
const MINUTE: Duration = Duration::from_secs(60);

struct Node {
    disk: MemoryDisk,
    volume: Driver,
    now: Duration,
}

impl Node {
    fn new(producers_max: usize) -> Self {
        Self::open(MemoryDisk::new(MemoryDiskSettings::plain(256 << 20)), producers_max, Duration::ZERO)
    }

    fn open(disk: MemoryDisk, producers_max: usize, now: Duration) -> Self {
        let settings = VolumeSettings { producers_max, ..settings() };
        let (mut volume, _) = Driver::open(shared(&disk), settings, now, WALL_MS + millis(now)).unwrap();
        for log in 0..LOGS {
            let settings = LogSettings { segment_bytes_max: 64 << 10, ..LogSettings::default() };
            volume.create_partition(partition(log), settings, now).unwrap();
        }
        Self { disk, volume, now }
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS + millis(self.now)
    }

    fn restart(self, producers_max: usize) -> Self {
        let wall_ms = self.wall_ms();
        self.volume.close(wall_ms).unwrap();
        Self::open(self.disk, producers_max, self.now)
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        let wall_ms = self.wall_ms();
        self.volume.tick(self.now, wall_ms, &ReplicaGuards::new());
    }

    /// Returns true if the log had the batch already.
    fn send(&mut self, log: u32, id: i64, sequence: i32) -> Result<bool, AppendError> {
        let batch = batch(&[b"v"], Some((id, 0, sequence)));
        let wall_ms = self.wall_ms();
        Ok(self.volume.append_as_leader(&partition(log), batch, LeaderEpoch(1), self.now, wall_ms)?.duplicate)
    }

    fn copy(&mut self, leader: &mut Self, log: u32) {
        let log = partition(log);
        let end = leader.volume.log(&log).unwrap().log_end;
        let wall_ms = self.wall_ms();
        while let Some(from) = Some(self.volume.log(&log).unwrap().log_end).filter(|from| *from < end) {
            let batches = leader.volume.read(&log, from, end, 4096).unwrap();
            self.volume.append_as_follower(&log, batches, self.now, wall_ms).unwrap();
        }
    }

    fn known(&self, log: u32) -> Vec<i64> {
        self.volume.transactions(&partition(log)).unwrap().producers().map(|known| known.id.0).collect()
    }

    fn assert_within(&self, producers_max: usize) {
        let known: usize = (0..LOGS).map(|log| self.known(log).len()).sum();
        assert_eq!(self.volume.producer_bytes(), known * PRODUCER_MEMORY_BYTES);
        assert!(known <= producers_max, "{known}");
    }
}

#[test]
fn a_retry_is_recognised_behind_more_producers_than_a_checkpoint_holds() {
    let mut node = Node::new(100_000);
    for id in 1..=3000 {
        (0..5).for_each(|sequence| assert_eq!(node.send(0, id, sequence), Ok(false)));
    }
    assert_eq!(node.send(0, 1, 0), Ok(true));
    let mut node = node.restart(100_000);
    assert_eq!(node.send(0, 1, 0), Ok(true));
    assert_eq!(node.known(0).len(), 3000);
}

#[test]
fn new_producers_of_a_crowded_log_wait_until_others_have_been_idle_for_ten_minutes() {
    let mut node = Node::new(800);
    for id in 1..=600 {
        assert_eq!(node.send(u32::from(id > 300), id, 0), Ok(false));
        node.pass(Duration::from_millis(100));
    }
    assert!(!node.volume.refuses_producers());
    assert_eq!(node.send(0, 601, 0), Err(AppendError::TooManyProducers));
    assert!(node.volume.refuses_producers());
    assert_eq!(node.send(0, 2, 1), Ok(false), "a known producer goes on");
    let beside = (700..800).take_while(|id| node.send(2, *id, 0).is_ok()).count();
    assert_eq!(beside, 800 / 8 / 4, "another log has its share");

    node.pass(8 * MINUTE);
    assert_eq!(node.send(0, 601, 0), Err(AppendError::TooManyProducers));
    node.assert_within(800);
    assert_eq!(node.send(0, 1, 0), Ok(true));

    node.pass(3 * MINUTE);
    assert!(!node.volume.refuses_producers());
    assert!(node.volume.producer_bytes() <= 400 * PRODUCER_MEMORY_BYTES);
    assert_eq!(node.known(0)[0], 2, "its last batch is later than the first ones of the others");
    assert!((100..130).contains(&node.known(0)[1]), "the longest idle go first: {:?}", node.known(0));
    assert_eq!(node.known(1).len(), 300);
    assert_eq!(node.send(0, 2, 1), Ok(true), "an idle producer keeps its last batch");
    assert!(matches!(node.send(0, 2, 0), Err(AppendError::OutOfOrderSequence { .. })));
    assert_eq!(node.send(0, 601, 0), Ok(false));

    let known = node.known(0);
    assert_eq!(node.restart(800).known(0), known, "a restart brings no forgotten producer back");
}

#[test]
fn producers_that_were_idle_before_a_restart_give_way_at_once() {
    let mut node = Node::new(800);
    (1..=600).for_each(|id| assert_eq!(node.send(0, id, 0), Ok(false)));
    node.now += 11 * MINUTE;
    let mut node = node.restart(800);
    node.pass(Duration::ZERO);
    assert_eq!(node.send(0, 601, 0), Ok(false));
}

#[test]
fn the_limit_holds_on_a_follower_and_after_a_restart_with_less_memory() {
    let mut leader = Node::new(100_000);
    for (log, count) in [(0, 700), (1, 700), (2, 20)] {
        (1..=count).for_each(|id| assert_eq!(leader.send(log, id, 0), Ok(false)));
    }
    let mut follower = Node::new(800);
    (1..=400).for_each(|id| assert_eq!(follower.send(3, id, 0), Ok(false)));
    for log in 0..3 {
        follower.copy(&mut leader, log);
        follower.assert_within(800);
    }
    assert_eq!(follower.known(3).len(), 400, "a log that it leads forgets none");
    for node in [follower, leader.restart(800)] {
        node.assert_within(800);
        assert_eq!(node.known(2).len(), 20);
        assert!([0, 1].iter().all(|log| node.known(*log).ends_with(&Vec::from_iter(600..=700))));
    }
}

#[test]
fn a_deleted_log_gives_the_memory_of_its_producers_back() {
    let mut node = Node::new(800);
    assert_eq!(node.send(0, 1, 0), Ok(false));
    node.volume.delete_partition(&partition(0)).unwrap();
    assert_eq!(node.volume.producer_bytes(), 0);
}

//! A small real disk that fills up: expired records are deleted within a few turns, not more is deleted than
//! needed, and all logs are treated equally.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{ClusterId, PartitionId, SpuId, VolumeId};
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::log::{AppendError, LogSettings, OnPressure};
use plimsoll_storage::space::Observation;
use plimsoll_storage::volume::{Driver, ReplicaGuard, ReplicaGuards, VolumeSettings};

use super::lab::{BATCH_BYTES, Batches, EPOCH, WALL_MS, partition, wide};
use super::rig::Rig;

const SEGMENT_BYTES: u64 = 1 << 20;
/// Time between two ticks that the node's worker gives a volume.
const TICK: Duration = Duration::from_millis(50);
const HOUR: Duration = Duration::from_secs(3600);

fn disk(name: &str) -> Option<Rig> {
    match Rig::image(256, &["mkfs.ext4", "-qF", "-N", "8192"], "loop") {
        Ok(rig) => Some(rig),
        Err(reason) => {
            println!("SKIPPED pressure-{name}: {reason}");
            None
        }
    }
}

#[test]
fn expired_records_of_many_logs_go_within_a_few_turns() {
    let Some(rig) = disk("expired") else { return };
    // Turns of 50 ms each. One turn can't trim all 160 logs.
    let turns = turns_to_free_expired(&rig.path(), 160);
    assert!((2..=10).contains(&turns), "{turns} turns");
}

#[test]
fn pressure_deletes_little_more_than_was_short() {
    // In the second case, more logs must be trimmed than one turn can trim.
    for (partitions, segment_bytes) in [(20, 1 << 20), (100, 128 << 10)] {
        let Some(rig) = disk("over-reclaim") else { return };
        let found = over_reclaimed(&rig.path(), partitions, segment_bytes);
        assert!(found.freed >= found.wanted, "room was made");
        let freed = found.freed;
        let wanted = found.wanted;
        assert!(
            found.share_of_allowed() <= 1.0,
            "{freed} bytes went, {wanted} were short, {partitions} logs"
        );
    }
}

#[test]
fn a_hot_log_takes_no_more_than_its_share() {
    let Some(rig) = disk("fairness") else { return };
    let retained = retained_with_one_hot(&rig.path());
    assert!(jain(&retained) >= 0.95, "{retained:?}");
}

/// A volume on a disk of its own and with a clock of its own. It is driven as by the node's worker.
struct Scene {
    volume: Driver,
    disk: SharedDisk,
    logs: Vec<PartitionId>,
    now: Duration,
    batch: BytesMut,
}

impl Scene {
    fn new(dir: &Path, partitions: u32, settings: &LogSettings) -> Self {
        let disk: SharedDisk = Arc::new(RealDisk::open(&dir.join("volume")).expect("the folder opens"));
        let mut volume_settings = VolumeSettings::new(ClusterId([1; 16]), SpuId(1), VolumeId([2; 16]));
        // Retention without pressure is not measured here.
        volume_settings.retention_interval = HOUR * 1000;
        let now = Duration::from_secs(1000);
        let (volume, _) =
            Driver::open(Arc::clone(&disk), volume_settings, now, WALL_MS).expect("the volume opens");
        let batch = Batches::of_64_kib().anonymous().next();
        let mut scene = Self { volume, disk, logs: Vec::new(), now, batch };
        scene.tick();
        for index in 0..partitions {
            scene.volume.create_partition(partition(index), settings.clone(), now).expect("room for a log");
            scene.logs.push(partition(index));
        }
        scene
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS + u64::try_from(self.now.as_millis()).expect("small") - 1_000_000
    }

    /// Appends to a log. Returns true if there was room.
    fn append(&mut self, log: PartitionId) -> bool {
        let wall_ms = self.wall_ms();
        match self.volume.append_as_leader(&log, self.batch.clone(), EPOCH, self.now, wall_ms) {
            Ok(appended) => {
                self.volume.set_high_watermark(&log, appended.end_offset);
                true
            }
            Err(AppendError::OutOfSpace { .. }) => false,
            Err(other) => panic!("{other}"),
        }
    }

    fn sample(&mut self) -> DiskLevel {
        let sample = self.disk.space().expect("a filesystem");
        self.volume.observe(Observation::Sample(sample), self.now);
        self.volume.level().level
    }

    fn tick(&mut self) {
        let wall_ms = self.wall_ms();
        let guard = |volume: &Driver, log: &PartitionId| ReplicaGuard {
            leads: true,
            asks_leader: false,
            replicated_to: volume.log(log).map(|view| view.log_end),
            group_floor: None,
        };
        let guards: ReplicaGuards = self.logs.iter().map(|log| (*log, guard(&self.volume, log))).collect();
        self.volume.tick(self.now, wall_ms, &guards);
    }

    fn available(&self) -> u64 {
        self.disk.space().expect("a filesystem").available_bytes
    }

    /// Fills all logs equally until the mark of Reclaim is crossed. The volume has not seen that yet.
    fn fill(&mut self) {
        let mark = self.volume.space().marks().bytes(DiskLevel::Reclaim).enter;
        loop {
            for log in self.logs.clone() {
                assert!(self.append(log), "there is room above the mark");
                if self.available() + self.volume.facts().preallocated_bytes < mark {
                    return;
                }
            }
        }
    }

    /// Lets time pass.
    fn pass(&mut self, time: Duration) {
        self.now += time;
    }
}

/// Number of upkeep turns from entering the level until `statvfs` shows the space of the expired records.
fn turns_to_free_expired(dir: &Path, partitions: u32) -> u32 {
    let settings = LogSettings {
        segment_bytes_max: SEGMENT_BYTES,
        retention_age_max: Some(HOUR),
        ..LogSettings::default()
    };
    let mut scene = Scene::new(dir, partitions, &settings);
    scene.fill();
    scene.pass(HOUR * 2);
    scene.tick();
    let before = scene.available();
    let used: u64 = scene.logs.iter().filter_map(|log| scene.volume.log(log)).map(|log| log.bytes).sum();
    assert!(scene.sample() >= DiskLevel::Reclaim, "the mark is crossed");
    let mut turns = 0;
    while scene.available() < before + used {
        assert!(turns < 1000, "it never ends");
        turns += 1;
        scene.pass(TICK);
        scene.tick();
    }
    turns
}

/// Unexpired data deleted under pressure, compared with the missing space.
struct OverReclaimed {
    wanted: u64,
    freed: u64,
    segment_bytes: u64,
}

impl OverReclaimed {
    /// Bytes deleted beyond the need, divided by the allowed excess: one segment plus 5 % of the need.
    fn share_of_allowed(&self) -> f64 {
        let over = self.freed.saturating_sub(self.wanted) as f64;
        over / (self.segment_bytes as f64 + self.wanted as f64 * 0.05)
    }
}

fn over_reclaimed(dir: &Path, partitions: u32, segment_bytes: u64) -> OverReclaimed {
    let settings = LogSettings { segment_bytes_max: segment_bytes, ..trimmed() };
    let mut scene = Scene::new(dir, partitions, &settings);
    scene.fill();
    scene.pass(HOUR * 2);
    scene.tick();
    assert!(scene.sample() >= DiskLevel::Reclaim, "the mark is crossed");
    let free = scene.volume.facts().free_bytes;
    let wanted = scene.volume.space().marks().bytes(DiskLevel::Reclaim).exit - free;
    for _ in 0..200 {
        scene.pass(TICK);
        scene.tick();
        scene.sample();
    }
    assert!(scene.volume.level().level == DiskLevel::Normal, "room was made: {:?}", scene.volume.level());
    OverReclaimed { wanted, freed: scene.volume.facts().free_bytes - free, segment_bytes }
}

/// Bytes kept by each of 20 logs, after one of them was written 20 times as fast as each of the others. The
/// writing lasts until all have written more than their share.
fn retained_with_one_hot(dir: &Path) -> Vec<u64> {
    let mut scene = Scene::new(dir, 20, &trimmed());
    let logs = scene.logs.clone();
    let share = scene.volume.facts().capacity_bytes / 20;
    let rounds = share * 2 / wide(BATCH_BYTES);
    for round in 0..rounds {
        for (i, log) in logs.iter().enumerate() {
            for _ in 0..if i == 0 { 20 } else { 1 } {
                let appended = (0..400).any(|_| {
                    let appended = scene.append(*log);
                    if !appended {
                        upkeep(&mut scene);
                    }
                    appended
                });
                assert!(appended, "room comes back: {:?}", scene.volume.level());
            }
        }
        if round.is_multiple_of(2) {
            upkeep(&mut scene);
        }
    }
    logs.iter().filter_map(|log| scene.volume.log(log)).map(|view| view.bytes).collect()
}

fn upkeep(scene: &mut Scene) {
    scene.pass(TICK);
    scene.sample();
    scene.tick();
}

/// Settings for logs that pressure may trim at any age.
fn trimmed() -> LogSettings {
    LogSettings {
        segment_bytes_max: SEGMENT_BYTES,
        on_pressure: OnPressure::Trim,
        min_retention: Duration::ZERO,
        ..LogSettings::default()
    }
}

/// Jain's index: 1 if all values are equal, 1 / n if one has everything.
fn jain(values: &[u64]) -> f64 {
    let sum: f64 = values.iter().map(|value| *value as f64).sum();
    let squares: f64 = values.iter().map(|value| (*value as f64).powi(2)).sum();
    sum * sum / (values.len() as f64 * squares)
}

//! Impossible samples of the free space have no effect, and a lack of space among them counts at once.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::metrics::{Format, Page};
use plimsoll_host::{Clock, Host, Memory, Tasks};
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{ClusterId, SpuId};
use plimsoll_spu::runtime::{Node, NodeMetrics, NodeSettings, VolumeTuning};
use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings, StatvfsFault};
use plimsoll_storage::fs::{Disk, SharedDisk, SpaceSample};
use plimsoll_storage::space::{Observation, OwnUse, Sensor, SensorSettings};

const GB: u64 = 1_000_000_000;
const SAMPLES: u64 = 1000;
/// One sample of so many is absurd.
const ABSURD: u64 = 10;

fn sample(available_bytes: u64) -> SpaceSample {
    SpaceSample { total_bytes: 100 * GB, available_bytes, total_inodes: 0, available_inodes: 0 }
}

/// The volume has written 1 MB in each second.
fn own(second: u64) -> OwnUse {
    OwnUse { written_total: second * 1_000_000, active_replicas: 1, reserves: true, ..OwnUse::default() }
}

/// Free bytes above the size of the disk, a disk without size, a counter that runs backwards, and 10^15 bytes
/// written within a second.
fn absurd(second: u64) -> (SpaceSample, OwnUse) {
    let (good, honest) = (sample(50 * GB), own(second));
    match second / ABSURD % 4 {
        0 => (sample(101 * GB), honest),
        1 => (SpaceSample { total_bytes: 0, ..good }, honest),
        2 => (good, OwnUse { written_total: 0, ..honest }),
        _ => (good, OwnUse { written_total: honest.written_total + 1_000_000_000_000_000, ..honest }),
    }
}

#[test]
fn absurd_samples_change_nothing_and_hide_no_full_disk() {
    let at = Duration::from_secs;
    let first = sample(50 * GB);
    let mut sensor = Sensor::open(SensorSettings::default(), first, own(0), at(0)).expect("good settings");
    let (mut transitions, mut caught) = (0, 0);
    for second in 1..=SAMPLES {
        let is_absurd = second % ABSURD == 0;
        let (sample_now, own_now) = if is_absurd { absurd(second) } else { (sample(50 * GB), own(second)) };
        transitions += sensor.observe(Observation::Sample(sample_now), own_now, at(second)).len();
        if is_absurd {
            // The disk fills right after it.
            let mut fills = sensor.clone();
            fills.observe(Observation::Sample(sample(GB / 10)), own(second + 1), at(second + 1));
            caught += u64::from(fills.view().level == DiskLevel::ReadOnly);
        }
    }
    let dropped = sensor.dropped_samples();
    assert_eq!((transitions, sensor.view().level), (0, DiskLevel::Normal));
    assert_eq!((dropped, caught), (SAMPLES / ABSURD, SAMPLES / ABSURD));
    println!(
        "CASES alerts absurd-samples cases=1 failed=0 counted={dropped} transitions=0 fills_caught={caught}"
    );
}

const REJECTED: &str = "plimsoll_sensor_samples_rejected_total";
const LEVEL: &str = "plimsoll_volume_level";
const LEVEL_SECONDS: &str = "plimsoll_volume_level_seconds";

/// Value of a metric of which there is one sample.
fn shown(page: &Page, name: &str) -> f64 {
    let text = page.text(Format::Prometheus);
    let sample = text.lines().find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with('{')));
    let value = sample.and_then(|sample| sample.rsplit(' ').next()?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in\n{text}"))
}

/// Waits until a metric has this value.
async fn wait_for(clock: &Clock, page: &Page, name: &str, value: f64) {
    let waiting = async {
        while shown(page, name) != value {
            clock.sleep(Duration::from_millis(100)).await;
        }
    };
    let in_time = clock.timeout(Duration::from_secs(10), waiting).await;
    assert!(in_time.is_ok(), "{name} is {}, not {value}", shown(page, name));
}

/// The disk itself gives the absurd answers, and a scrape shows the result. Time is simulated.
#[tokio::test(start_paused = true)]
async fn a_node_counts_absurd_samples_and_sees_a_full_disk_at_once() {
    const LIES: u32 = 100;
    let test = async {
        let host = Host {
            clock: Clock::simulated(1_767_225_600_000),
            tasks: Tasks::one_thread(),
            memory: Memory::untold(),
            ..Host::real()
        };
        let clock = host.clock.clone();
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(1 << 40));
        let settings = NodeSettings {
            cluster_id: ClusterId([7; 16]),
            spu_id: SpuId(1),
            disks: vec![Arc::new(disk.clone()) as SharedDisk],
            missing: Vec::new(),
            byte_limit: None,
            tuning: VolumeTuning::default(),
        };
        let (node, _) = Node::open(host, settings).await.expect("the node opens");
        let page = Page::new(vec![NodeMetrics::of(&node)]);
        let good = disk.space().expect("it answers");
        let absurd = [
            SpaceSample { available_bytes: good.total_bytes + 1, ..good },
            SpaceSample { total_bytes: 0, ..good },
            SpaceSample { total_inodes: 10, available_inodes: 11, ..good },
            // 10^15 bytes became free within a second.
            SpaceSample { total_bytes: 1 << 50, available_bytes: 1_000_000_000_000_000, ..good },
        ];
        for (count, lie) in (1..=LIES).zip(absurd.into_iter().cycle()) {
            // There is a sample in each second.
            clock.sleep(Duration::from_secs(ABSURD - 1)).await;
            disk.set_statvfs(StatvfsFault::Lies(lie));
            wait_for(&clock, &page, REJECTED, f64::from(count)).await;
            disk.set_statvfs(StatvfsFault::Honest);
        }
        assert_eq!(shown(&page, LEVEL), 0.0);
        let unchanged = shown(&page, LEVEL_SECONDS);
        assert!(unchanged > 900.0, "the level has changed {unchanged} s ago");

        disk.take_all_bytes();
        let full_at = clock.now();
        wait_for(&clock, &page, LEVEL, 3.0).await;
        let caught = clock.now() - full_at;
        assert!(caught < Duration::from_millis(1200), "the next sample shows it: {caught:?}");
        assert_eq!(shown(&page, REJECTED), f64::from(LIES));
        println!("CASES alerts absurd-answers cases=1 failed=0 node_counted={LIES}");
        node.shut_down().await;
    };
    tokio::task::LocalSet::new().run_until(Box::pin(test)).await;
}

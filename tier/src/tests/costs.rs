//! Requests and downloads follow the bytes, not the time or the partitions.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join, join_all};
use plimsoll_proto::ids::PartitionId;

use super::rig::{PARTITION, World};
use super::{OBJECT, SETTLED, keeping, log_of};
use crate::manifest::Manifest;
use crate::{Wanted, names, size};

const SECOND: Duration = Duration::from_secs(1);
/// Two records make a block of 1 MiB.
const HALF_MIB: usize = 512 << 10;

#[tokio::test(start_paused = true)]
async fn a_gib_at_its_size_limit_takes_at_most_300_puts() {
    const SEGMENT_MIB: u64 = 16;
    let world = World::new();
    world.state().padding = HALF_MIB;
    world.state().retention.bytes_max = Some(128 << 20);
    let producer = async {
        for mib in 1..=1024 {
            world.state().end = mib / SEGMENT_MIB * SEGMENT_MIB * 2;
            world.state().retention.waiting_bytes = (mib % SEGMENT_MIB) << 20;
            world.host.clock.sleep(SECOND).await;
        }
    };
    join(world.node(1).await.lead_for(1030 * SECOND), producer).await;
    let log = log_of(&world);
    let puts = world.state().puts;
    println!("{puts} PUTs");
    assert!(puts <= 300 && log.end == 2048 && log.bytes < 140 << 20);
}

#[tokio::test(start_paused = true)]
async fn a_slow_consumer_of_many_partitions_downloads_its_records_once() {
    const RECORDS: u64 = 16;
    for partitions in [24, 100] {
        let world = World::new();
        world.state().padding = HALF_MIB;
        world.state().end = RECORDS;
        let node = world.node(1).await;
        node.lead_for(SETTLED).await;
        let (log, mut next) = (log_of(&world), vec![0; partitions]);
        while next.iter().any(|from| *from < RECORDS) {
            // As a fetch of Kafka: it takes what is there, and begins the other downloads.
            for (index, from) in (0..).zip(&mut next).filter(|(_, from)| **from < RECORDS) {
                let wanted = Wanted { from: *from, limit: RECORDS, bytes_max: HALF_MIB };
                let read =
                    node.tier.reader.read(PartitionId { index, ..PARTITION }, &log, wanted).now_or_never();
                *from = read.map_or(*from, |read| read.expect("the store works").next_offset);
            }
            world.host.clock.sleep(3 * SECOND).await;
        }
        let percent = world.state().downloads.iter().sum::<u64>() * 100 / (log.bytes * size(partitions));
        println!("{partitions} partitions: {percent} %");
        assert!(percent <= 130);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_backs_off_as_a_whole_and_returns_at_once() {
    let world = World::new();
    let (node, clock) = (world.node(1).await, &world.host.clock);
    let store = &node.tier.store;
    world.state().is_down = true;
    let mut partitions = join_all((0..600).map(|_| store.persist(|| store.verify())));
    clock.timeout(SECOND, &mut partitions).await.expect_err("the store is down");
    world.state().requests = 0;
    clock.timeout(10 * SECOND, &mut partitions).await.expect_err("the store is down");
    assert!((1..=60).contains(&world.state().requests));
    world.state().requests = 0;
    let mut later = join_all((0..600).map(|_| store.persist(|| store.verify())));
    clock.timeout(SECOND, &mut later).await.expect_err("the store is down");
    assert!(world.state().requests <= 80, "new work waits, too");
    world.state().is_down = false;
    clock.timeout(3 * SECOND, futures::future::join(partitions, later)).await.expect("all go on");
}

#[tokio::test(start_paused = true)]
async fn pages_of_pages_keep_the_manifest_small() {
    let (world, end) = (World::new(), 4170 * OBJECT);
    world.state().end = end;
    let node = world.node(1).await;
    node.lead_for(SETTLED).await;
    let log = log_of(&world);
    let manifest = Manifest::from_bytes(&world.state().objects[&log.manifest]).expect("it is whole");
    assert_eq!((manifest.entries.len(), world.names()), (64 + 1 + 10, world.needed()));
    assert_eq!(node.tier.reader.search(PARTITION, &log, (1_000_005, end)).await, Ok(Some(100_001)));
    world.state().retention = keeping(200 * OBJECT);
    assert_eq!(node.report_after(SETTLED, node.elected()).await, None);
    assert_eq!((node.read_all(&log_of(&world)).await, world.names()), (Ok(Vec::new()), world.needed()));
}

#[tokio::test(start_paused = true)]
async fn an_expired_page_leaves_the_memory() {
    let world = World::new();
    world.state().end = 300 * OBJECT;
    let node = world.node(1).await;
    node.lead_for(SETTLED).await;
    assert_eq!(node.read_all(&log_of(&world)).await, Ok(Vec::new()));
    let pages = Vec::from_iter(world.names().into_iter().filter(|name| name.ends_with(names::PAGE)));
    let in_memory = || pages.iter().filter_map(|name| node.tier.uploader.manifests.remembered(name)).count();
    assert_eq!(in_memory(), 3);
    world.state().retention = keeping(150 * OBJECT);
    node.lead_for(SETTLED).await;
    assert_eq!(in_memory(), 1);
}

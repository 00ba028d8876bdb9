//! A lost object costs only its own records, and none that a disk has.

use std::sync::Arc;

use plimsoll_proto::v1::AbortedTransaction;

use super::rig::{PARTITION, World};
use super::{OBJECT, SETTLED, keeping, log_of};
use crate::{Wanted, names};

async fn evicted(objects: u64) -> Arc<World> {
    let world = World::new();
    world.state().end = objects * OBJECT;
    world.state().aborted = vec![AbortedTransaction { producer_id: 9, first_offset: 1, marker_offset: 2 }];
    world.node(1).await.lead_for(SETTLED).await;
    world.state().start = objects * OBJECT;
    world
}

fn object_at(world: &World, offset: u64) -> String {
    let has_it =
        |name: &String| name.ends_with(names::RECORDS) && names::overlaps(name, &(offset..offset + 1));
    world.names().into_iter().find(has_it).expect("an object")
}

/// The offsets that a consumer on a new node does not get.
async fn missing(world: &Arc<World>) -> Vec<u64> {
    let gaps = world.node(1).await.read_all(&log_of(world)).await.expect("no read fails");
    gaps.into_iter().flatten().collect()
}

#[tokio::test(start_paused = true)]
async fn lost_lists_are_rebuilt_and_uploads_go_on() {
    for kinds in [&[names::MANIFEST][..], &[names::PAGE], &[names::MANIFEST, names::PAGE]] {
        let world = evicted(200).await;
        world.state().objects.retain(|name, _| !kinds.iter().any(|kind| name.ends_with(kind)));
        world.state().end = 201 * OBJECT;
        let node = world.node(1).await;
        assert_eq!(node.report_after(SETTLED, node.elected()).await, None, "{kinds:?}");
        let log = log_of(&world);
        assert_eq!((log.start, log.end, missing(&world).await), (0, 201 * OBJECT, Vec::new()));
        assert_eq!(world.names(), world.needed());
        let first = node.tier.reader.read(PARTITION, &log, Wanted { from: 1, limit: 9, bytes_max: 1 }).await;
        assert_eq!(first.map(|read| read.aborted.len()), Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_sweep_finds_a_missing_object_and_the_disk_gives_what_it_has() {
    let from = 100 * OBJECT;
    for (lost, with_lists) in [0, 5, OBJECT].into_iter().flat_map(|lost| [(lost, false), (lost, true)]) {
        let world = evicted(200).await;
        let gone = object_at(&world, from);
        let is_list = |name: &String| name.ends_with(names::MANIFEST) || name.ends_with(names::PAGE);
        world.state().objects.retain(|name, _| *name != gone && !(with_lists && is_list(name)));
        world.state().start = from + lost;
        let node = world.node(1).await;
        node.lead_for(SETTLED).await;
        assert_eq!(
            (log_of(&world).lost_records, missing(&world).await),
            (lost, Vec::from_iter(from..from + lost))
        );

        world.state().retention = keeping(OBJECT);
        assert_eq!(node.report_after(SETTLED, node.elected()).await, None);
        assert_eq!((log_of(&world).lost_records, world.names()), (0, world.needed()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_finds_damage_and_only_that_block_is_lost() {
    let world = evicted(2).await;
    let (name, node) = (object_at(&world, 0), world.node(1).await);
    let mut bytes = world.state().objects[&name].to_vec();
    bytes[70] ^= 1;
    world.state().objects.insert(name, bytes.into());
    let log = log_of(&world);
    assert!(futures::join!(node.lead_for(SETTLED), node.read_all(&log)).1.is_err());
    assert_eq!(missing(&world).await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn objects_that_are_put_back_count_again() {
    for with_manifest in [false, true] {
        let world = evicted(3).await;
        let whole = world.state().objects.clone();
        let goes = |name: &String| {
            name.ends_with(names::RECORDS) || (with_manifest && name.ends_with(names::MANIFEST))
        };
        world.state().objects.retain(|name, _| !goes(name));
        world.node(1).await.lead_for(SETTLED).await;
        assert_eq!(log_of(&world).lost_records, 3 * OBJECT);
        world.state().objects.extend(whole);
        world.node(1).await.lead_for(SETTLED).await;
        assert_eq!((log_of(&world).lost_records, missing(&world).await), (0, Vec::new()));
        assert_eq!(world.names(), world.needed());
    }
}

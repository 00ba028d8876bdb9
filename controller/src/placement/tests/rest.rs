//! Clusters in which replicas could go in circles.

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, DiskLevel, entry::Change};

use crate::placement::relocate;
use crate::placement::testing::{World, place};

#[test]
fn nothing_makes_room_for_a_partition_that_will_fit_nowhere() {
    for (bytes, volumes) in [(905, [4, 5, 6]), (960, [4, 5, 6]), (960, [4, 104, 204])] {
        let mut world = World::of(&[1000; 3]);
        world.set(|settings| settings.balances = false);
        volumes.into_iter().for_each(|volume| world.add(volume, 1000, ""));
        world.topic(&[&[1, 2, 3]], bytes);
        world.topic_with(&[&[4]], 0, |entry| entry.config.as_mut().unwrap().offsets_area_bytes = 16);
        world.topic(&volumes.each_ref().map(std::slice::from_ref), 30);
        world.topic(&[&[4][..]; 2], if bytes == 905 { 0 } else { 30 });
        world.settle();
        assert_eq!(world.started, [], "{volumes:?}");
    }
}

#[test]
fn others_make_room_if_a_stopped_partition_then_fits() {
    let mut world = World::of(&[1000, 1000, 500]);
    world.set(|settings| settings.balances = false);
    world.topic(&[&[1]], 600);
    world.topic(&[&[2], &[2], &[2]], 150);
    world.fill(1);
    world.settle();
    assert_eq!((world.stopped(), world.started.len()), (0, 3), "{:?}", world.places());
}

#[test]
fn nothing_moves_for_room_or_bytes_within_one_filesystem() {
    // In the second case the filesystem has not left its level yet, and is between the reclaim mark and the floor.
    for (foreign, level) in [(100, None), (320, Some(DiskLevel::Throttle))] {
        let mut world = World::of(&[1000; 4]);
        for disk in world.disks.values_mut() {
            disk.filesystem = "one".to_owned();
            disk.level = level;
        }
        world.disk(1).foreign = foreign;
        world.topic(&[&[1], &[1]], 250);
        world.topic(&[&[2], &[2], &[3], &[3], &[4], &[4]], 0);
        for _ in 0..10 {
            world.review_after(61);
            world.catch_up();
        }
        assert_eq!(world.started, [], "{level:?}");
    }
}

#[test]
fn a_disk_that_an_operator_has_emptied_stays_empty_until_the_partitions_are_released() {
    let mut world = World::of(&[1000; 2]);
    let topic_id = world.topic(&[&[1], &[2], &[2], &[2], &[2]], 150);
    world.add(101, 1000, "");
    let layout = world.layout();
    let moved = relocate(&world.cluster.state, layout, PartitionId { topic_id, index: 0 }, place(101));
    world.begin(&moved.unwrap().unwrap());
    world.review_after(0);
    world.catch_up();
    world.settle();
    assert_eq!(world.replicas_on(1), 0);
    world.set(|_| {});
    world.settle();
    assert_eq!(world.replicas_on(1), 0, "a new leading controller");
    let release = v1::ReleasePartition { topic_id: topic_id.to_bytes(), partition: 0 };
    world.cluster.done(Change::ReleasePartition(release));
    world.settle();
    assert_eq!(world.replicas_on(1), 1, "{:?}", world.places());
}

#[test]
fn a_disk_that_is_added_beside_a_partition_placed_by_hand_is_used() {
    let mut world = World::of(&[1000]);
    world.topic_with(&[&[1][..]; 4], 150, |entry| entry.partitions[0].is_by_hand = true);
    world.review_after(0);
    world.add(101, 1000, "");
    world.settle();
    assert_eq!(world.replicas_on(101), 2);
}

//! Volumes that are short of room, or will be.

use plimsoll_proto::v1::{self, entry::Change};

use crate::cluster::MoveCause;
use crate::placement::additions_with_room;
use crate::placement::testing::World;

/// Three full nodes with twelve partitions.
fn full() -> World {
    let mut world = World::of(&[1000; 3]);
    world.set(|settings| settings.balances = false);
    world.topic(&[&[1, 2, 3][..]; 12], 80);
    world.settle();
    assert_eq!((world.stopped(), world.started.len()), (12, 0));
    world
}

#[test]
fn added_nodes_or_volumes_end_an_outage_at_once_and_with_few_bytes() {
    for added in [&[4][..], &[4, 5, 6], &[101, 102, 103], &[101, 102]] {
        let mut world = full();
        // A new planner waits a minute before it adds relief.
        world.set(|settings| settings.balances = false);
        world.review_after(0);
        added.iter().for_each(|volume| world.add(*volume, 4000, ""));
        while world.stopped() > 0 {
            assert_ne!(world.review_after(3).start, [], "{added:?}: {:?}", world.places());
            world.catch_up();
            world.layout();
        }
        // Two volumes must each lose one replica to take writes again.
        assert_eq!(world.moved_bytes(), 160, "{added:?}");
        world.settle();
        let relieved = if added.len() == 2 { 1..=2 } else { 1..=3 };
        assert!(
            relieved.into_iter().all(|volume| world.free(volume) == 200),
            "{added:?}: {:?}",
            world.places()
        );
    }
}

#[test]
fn the_cheapest_partitions_come_back_first() {
    let mut world = World::of(&[1000; 2]);
    let [_, small, _] = [300, 20, 100].map(|bytes| world.topic(&[&[1]], bytes));
    world.fill(1);
    world.review_after(0);
    assert_eq!(world.review_after(2).start, [], "the volume may get room by itself");
    let first = world.review_after(1).start;
    assert_eq!((first.len(), first[0].partition.topic_id), (2, small), "{first:?}");
}

#[test]
fn a_partition_that_fits_nowhere_comes_back_when_its_neighbours_leave() {
    let mut world = World::of(&[1000, 400, 1000]);
    world.topic(&[&[1]], 840);
    world.topic(&[&[1, 3], &[1, 3]], 60);
    world.settle();
    assert_eq!((world.stopped(), world.replicas_on(1)), (0, 1));
}

#[test]
fn relief_fills_no_healthy_volume() {
    let mut world = World::of(&[1280, 1280, 640, 640]);
    world.topic(&[&[2, 1, 3], &[4, 1, 2]], 350);
    world.fill(1);
    world.settle();
    assert_eq!((world.stopped(), world.started.len()), (0, 0));
}

#[test]
fn relief_waits_a_minute_and_rests_while_it_is_held_or_paused() {
    let short = || {
        let mut world = World::of(&[1000; 4]);
        world.topic(&[&[1, 2, 3], &[2, 1, 3]], 100);
        world.disks.get_mut(&1).unwrap().foreign = 680;
        assert_eq!(world.review_after(0).outlook.moves.len(), 1, "it is planned at once");
        assert_eq!(world.review_after(59).start, []);
        world
    };
    let started = short().review_after(1).start;
    assert_eq!(
        (started.len(), started[0].partition.index, started[0].cause),
        (1, 1, MoveCause::Relief),
        "a follower"
    );
    let mut held = short();
    held.is_held = true;
    assert_eq!(held.review_after(1).start, []);
    let mut paused = short();
    for (is_paused, starts) in [(true, 0), (false, 1)] {
        paused.cluster.done(Change::PauseMoves(v1::PauseMovesRequest { is_paused }));
        assert_eq!(paused.review_after(1).start.len(), starts);
    }
}

#[test]
fn racks_give_way_to_an_outage_but_not_to_relief_and_are_repaired() {
    let mut world = World::in_racks("abca");
    world.set(|settings| settings.balances = false);
    world.topic(&[&[1, 2, 3]], 150);
    world.fill(2);
    world.settle();
    assert_eq!(world.started, []);
    world.fill(3);
    world.settle();
    assert_eq!((world.stopped(), world.replicas_on(4)), (0, 1));
    world.disks.values_mut().for_each(|disk| disk.foreign = 0);
    world.settle();
    assert_eq!((world.replicas_on(2), world.replicas_on(3)), (1, 1), "{:?}", world.places());
    assert_eq!(world.started.last().map(|moved| moved.cause), Some(MoveCause::Racks));
}

#[test]
fn replicas_placed_by_hand_move_only_to_end_an_outage() {
    let mut world = World::in_racks("aabcd");
    let topic_id =
        world.topic_with(&[&[1, 2, 3]], 150, |entry| entry.partitions[0].is_by_hand = true).to_bytes();
    world.fill(1);
    world.settle();
    assert_eq!(world.started, []);
    world.fill(3);
    world.settle();
    assert_eq!((world.stopped(), world.started.len()), (0, 1));
    world.cluster.done(Change::ReleasePartition(v1::ReleasePartition { topic_id, partition: 0 }));
    world.settle();
    assert_eq!(world.replicas_on(1) + world.replicas_on(3), 0);
}

#[test]
fn replicas_leave_before_their_limits_or_their_growth_fill_a_volume() {
    let mut world = World::of(&[1000; 2]);
    world.set(|settings| settings.balances = false);
    world.topic_with(&[&[1], &[1]], 10, |entry| entry.config.as_mut().unwrap().retention_bytes = 500);
    world.settle();
    assert_eq!((world.replicas_on(1), world.replicas_on(2)), (1, 1));

    // Only the node's account tells of growth. The sizes here grow alike in both cases.
    for (bytes_in_hour, moves) in [(960, 1), (0, 0)] {
        let mut world = World::of(&[1000; 2]);
        world.set(|settings| settings.balances = false);
        let topic = world.topic(&[&[1], &[1]], 10);
        world.disk(1).growth.insert(topic, bytes_in_hour);
        world.review_after(0);
        for _ in 0..3 {
            world.bytes.values_mut().for_each(|size| *size += 40);
            world.review_after(300);
        }
        assert_eq!(world.started.len(), moves, "{bytes_in_hour} bytes in an hour");
    }
}

#[test]
fn a_topic_grows_only_if_all_its_new_replicas_have_room() {
    let mut world = World::of(&[1000, 1000, 300]);
    let [small, large] = [20, 150].map(|bytes| world.topic(&[&[1], &[1]], bytes));
    let added = |world: &mut World, id| {
        let layout = world.layout();
        let topic = world.cluster.state.topic(id).unwrap();
        additions_with_room(layout, id, topic, 3).map(|placed| placed[1].replicas.len())
    };
    assert_eq!([added(&mut world, small), added(&mut world, large)], [Some(2), None]);
    world.cluster.offline(2);
    assert_eq!(added(&mut world, small), None);
}

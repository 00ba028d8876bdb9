//! Even use of the volumes.

use plimsoll_proto::v1::{self, SpuDuty};

use crate::placement::testing::World;

#[test]
fn a_new_node_gets_its_share_of_the_bytes_one_replica_at_a_time() {
    let mut world = World::of(&[1000; 3]);
    world.topic(&[&[1, 2, 3][..]; 12], 50);
    world.settle();
    assert_eq!(world.started, [], "a balanced cluster moves nothing");
    world.add(4, 1000, "");
    assert_eq!(world.review_after(0).start, [], "the node may not stay");
    assert_eq!((world.review_after(60).start.len(), world.review_after(1).start.len()), (1, 0));
    world.settle();
    assert!(
        (8..=9).contains(&world.replicas_on(4)) && world.started.len() == world.replicas_on(4),
        "{:?}",
        world.places()
    );
}

#[test]
fn a_new_node_gets_a_replica_of_the_topic_of_which_it_lacks_most() {
    let mut world = World::of(&[1000; 4]);
    world.topic(&[&[1, 2, 3]], 1);
    let wide = world.topic(&[&[2, 1, 3], &[3, 2, 1]], 1);
    world.settle();
    assert_eq!(world.started[0].partition.topic_id, wide);
    assert_eq!((world.started.len(), world.replicas_on(4)), (2, 2));
}

#[test]
fn nothing_moves_to_a_volume_that_is_cordoned_or_has_little_room_or_while_balancing_is_off() {
    type Obstacle = fn(&mut World);
    let obstacles: [(Obstacle, usize); 5] = [
        (|_| {}, 2),
        (|world| world.disks.get_mut(&4).unwrap().foreign = 700, 0),
        (|world| world.cluster.done(world.cluster.duty(4, SpuDuty::Serving, SpuDuty::Cordoned)), 0),
        (|world| world.set(|settings| settings.balances = false), 0),
        (|world| world.set(|settings| settings.moves_max = 0), 0),
    ];
    for (number, (obstacle, moved)) in obstacles.into_iter().enumerate() {
        let mut world = World::of(&[1000; 4]);
        world.topic(&[&[1, 2, 3][..]; 3], 1);
        obstacle(&mut world);
        world.settle();
        assert_eq!(world.replicas_on(4), moved, "obstacle {number}");
    }
}

#[test]
fn small_differences_and_partitions_that_lack_a_copy_are_left_alone() {
    let mut world = World::of(&[1000; 5]);
    world.topic(&[&[1, 2, 3], &[4, 5, 1]], 1);
    world.settle();
    assert_eq!(world.started, []);
    world.topic(&[&[1, 2, 3][..]; 4], 1);
    world.cluster.offline(3);
    world.review_after(0);
    assert!(world.review_after(60).outlook.moves.is_empty());
}

#[test]
fn balancing_keeps_racks_apart() {
    let mut world = World::in_racks("abb");
    world.topic(&[&[1, 2], &[1, 2]], 1);
    world.settle();
    assert_eq!(world.places(), [[1, 3], [1, 2]]);
}

/// Lets each partition of a new topic keep this many bytes.
fn limit(bytes: u64) -> impl FnOnce(&mut v1::CreateTopicEntry) {
    move |entry| entry.config.as_mut().unwrap().retention_bytes = bytes
}

#[test]
fn real_bytes_are_evened_out_beside_empty_topics_with_limits() {
    let mut world = World::of(&[1000; 3]);
    world.topic(&[&[1, 2, 3][..]; 6], 110);
    world.topic_with(&[&[1, 2, 3][..]; 24], 0, limit(500));
    (4..=6).for_each(|volume| world.add(volume, 1000, ""));
    // Within the hour for which a moved replica rests.
    for _ in 0..50 {
        world.review_after(61);
        world.catch_up();
    }
    assert_eq!([1, 2, 3, 4, 5, 6].map(|volume| world.used(volume)), [330; 6]);
    let moves = world.started.len();
    world.settle();
    assert_eq!(world.started.len(), moves);
}

#[test]
fn even_use_takes_no_room_that_a_size_limit_will_need() {
    let mut world = World::of(&[1000; 2]);
    world.topic(&[&[1][..]; 4], 150);
    world.topic_with(&[&[2]], 0, limit(750));
    world.settle();
    assert_eq!(world.started, []);
}

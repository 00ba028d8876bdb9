//! Topics that a volume has stopped, because they fill it.

use plimsoll_proto::ids::TopicId;

use crate::placement::testing::{World, place};

pub(super) fn stop(world: &mut World, topic: TopicId, volumes: &[u32]) {
    for volume in volumes {
        world.disk(*volume).runaways.insert(topic);
    }
}

#[test]
fn a_stopped_flood_is_not_carried_to_the_next_disks() {
    let mut world = World::of(&[1000, 1000, 1000, 1200, 1200, 1200]);
    let flood = world.topic(&[&[1, 2, 3]], 905);
    stop(&mut world, flood, &[1, 2, 3]);
    world.settle();
    assert_eq!(world.started, []);
}

#[test]
fn a_stopped_topic_with_a_limit_moves_at_once_to_a_volume_with_room_for_that_limit() {
    // The foreign bytes bring the volume to the level throttle, or fill it.
    for foreign in [820, 900] {
        for (limit, places) in [(400, [1, 2, 4]), (900, [1, 2, 3]), (0, [1, 2, 3]), (40, [1, 2, 3])] {
            let mut world = World::of(&[2000, 2000, 1000, 1000]);
            let limited = world.topic_with(&[&[1, 2, 3]], 100, |entry| {
                entry.config.as_mut().unwrap().retention_bytes = limit;
            });
            world.cluster.offline(2);
            world.disk(3).foreign = foreign;
            stop(&mut world, limited, &[3]);
            world.review_after(1);
            world.review_after(3);
            let moved_to: Vec<_> = world.started.iter().map(|moved| moved.to.clone()).collect();
            let expected = places.contains(&4).then(|| places.map(place).to_vec());
            assert_eq!(moved_to, Vec::from_iter(expected), "limit {limit}, foreign {foreign}");
        }
    }
}

#[test]
fn a_stopped_topic_with_a_limit_does_not_hurry_while_enough_replicas_take_it() {
    let mut world = World::of(&[1000; 4]);
    let limited =
        world.topic_with(&[&[1, 2, 3]], 100, |entry| entry.config.as_mut().unwrap().retention_bytes = 400);
    world.disk(3).foreign = 820;
    stop(&mut world, limited, &[3]);
    world.review_after(1);
    world.review_after(3);
    assert_eq!(world.started, []);
}

#[test]
fn added_nodes_get_their_share_of_a_stopped_topic_unless_it_was_placed_by_hand() {
    for is_by_hand in [false, true] {
        let mut world = World::of(&[1000; 3]);
        let flood = world.topic_with(&[&[1, 2, 3][..]; 6], 151, |entry| {
            entry.partitions.iter_mut().for_each(|partition| partition.is_by_hand = is_by_hand);
        });
        stop(&mut world, flood, &[1, 2, 3]);
        world.add(4, 1000, "");
        world.settle();
        let are_relieved = [1, 2, 3].map(|volume| world.free(volume) >= 200);
        assert_eq!(are_relieved, [!is_by_hand; 3], "{:?}", world.places());
    }
}

#[test]
fn no_neighbour_that_was_placed_by_hand_gives_way_to_a_flood() {
    let mut world = World::of(&[1000, 400]);
    let flood = world.topic(&[&[1]], 755);
    world.topic_with(&[&[1]], 150, |entry| entry.partitions[0].is_by_hand = true);
    stop(&mut world, flood, &[1]);
    world.settle();
    assert_eq!(world.started, []);
}

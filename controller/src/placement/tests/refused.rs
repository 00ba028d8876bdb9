//! A replica that its volume refuses moves like any other.

use crate::placement::testing::World;

#[test]
fn a_refused_replica_moves_to_a_disk_that_has_room_for_it() {
    for (capacity, moves) in [(2000, 1), (1000, 0)] {
        let mut world = World::of(&[1000]);
        let topic = world.topic(&[&[1]], 937);
        world.disk(1).runaways.insert(topic);
        world.add(101, capacity, "");
        world.settle();
        assert_eq!(world.replicas_on(101), moves, "{capacity}");
    }
}

#[test]
fn nothing_is_trimmed_for_a_refused_replica() {
    let mut world = World::of(&[1000, 2000]);
    let topic = world.topic(&[&[1]], 937);
    world.disk(1).runaways.insert(topic);
    let trimmed = world.topic(&[&[2]], 1500);
    world.freeable.insert(plimsoll_proto::ids::PartitionId { topic_id: trimmed, index: 0 }, 1400);
    world.settle();
    assert_eq!(world.started, []);
}

#[test]
fn added_nodes_get_their_share_of_a_refused_topic_unless_it_was_placed_by_hand() {
    for is_by_hand in [false, true] {
        let mut world = World::of(&[1000; 3]);
        let topic = world.topic_with(&[&[1, 2, 3][..]; 6], 151, |entry| {
            entry.partitions.iter_mut().for_each(|partition| partition.is_by_hand = is_by_hand);
        });
        for volume in 1..=3 {
            world.disk(volume).runaways.insert(topic);
        }
        world.add(4, 1000, "");
        world.settle();
        let are_relieved = [1, 2, 3].map(|volume| world.free(volume) >= 200);
        assert_eq!(are_relieved, [!is_by_hand; 3], "{:?}", world.places());
    }
}

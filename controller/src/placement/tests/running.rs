//! Moves that run: their limit, their progress, and their targets' troubles.

use plimsoll_proto::ids::{PartitionId, SpuId};

use super::drains::drain;
use crate::placement::reassign;
use crate::placement::testing::World;

/// Node 1 is drained to node 4, where nothing arrives. Node 5 comes later.
fn stuck(moves_max: u32) -> World {
    let mut world = World::of(&[1000; 4]);
    world.set(|settings| (settings.moves_max, settings.balances) = (moves_max, false));
    world.topic(&[&[1, 2, 3][..]; 4], 50);
    world.slow.insert(4);
    drain(&mut world, 1);
    world.review_after(0);
    world.add(5, 1000, "");
    world
}

#[test]
fn running_moves_count_for_the_limit() {
    for moves_max in [0, 1, 2] {
        let mut world = stuck(moves_max);
        assert_eq!(world.review_after(1).start, []);
        assert_eq!(world.started.len(), moves_max as usize);
    }
}

#[test]
fn a_move_whose_target_dies_fills_leaves_or_takes_nothing_blocks_no_other_and_gets_another_target() {
    type Trouble = fn(&mut World);
    let troubles: [(Trouble, u64, &str); 4] = [
        (|world| world.cluster.offline(4), 0, "is offline"),
        (|world| world.disks.get_mut(&4).unwrap().foreign = 820, 0, "has no room"),
        (|world| drain(world, 4), 0, "is drained"),
        (|_| {}, 30, "do not get in sync"),
    ];
    for (trouble, noticed_after, reason) in troubles {
        let mut world = stuck(2);
        world.review_after(0);
        trouble(&mut world);
        assert_eq!(world.review_after(noticed_after).start.len(), 2, "{reason}");
        world.settle();
        assert_eq!(world.places(), [[5, 2, 3]; 4], "{reason}");
        assert!(world.cancelled.iter().all(|it| it.contains(reason)), "{:?}", world.cancelled);
    }
}

#[test]
fn a_short_absence_of_the_target_cancels_nothing_and_a_stall_is_reported() {
    let mut world = stuck(4);
    world.cluster.offline(4);
    world.review_after(1);
    assert_eq!(world.review_after(9).cancel, []);
    world.start(4, "");
    let summary = world.review_after(19).outlook.summary.unwrap();
    assert_eq!((summary.running, summary.left_bytes, summary.stalled.len()), (4, 200, 0));
    assert_eq!(world.review_after(2).outlook.summary.unwrap().stalled.len(), 4);
}

#[test]
fn the_move_of_an_operator_waits_for_its_target_as_long_as_a_rebuild_would() {
    let mut world = World::of(&[1000; 4]);
    let id = PartitionId { topic_id: world.topic(&[&[1, 2, 3]], 50), index: 0 };
    let layout = world.layout();
    world.begin(&reassign(&world.cluster.state, layout, id, &[2, 3, 4].map(SpuId)).unwrap().unwrap());
    world.cluster.offline(4);
    world.review_after(0);
    assert_eq!(world.review_after(899).cancel, []);
    assert_eq!(world.review_after(1).cancel.len(), 1);
}

#[test]
fn a_relief_that_has_hardly_begun_ends_when_the_volume_has_room_again() {
    let mut world = World::of(&[1000; 4]);
    world.topic(&[&[1, 2, 3]], 200);
    world.fill(1);
    world.review_after(0);
    assert_eq!(world.review_after(60).start.len(), 1);
    world.disks.get_mut(&1).unwrap().foreign = 0;
    world.review_after(1);
    assert_eq!(world.cancelled, ["its volume has room again"]);
}

#[test]
fn a_replica_that_has_left_the_in_sync_set_goes_in_place_of_one_that_is_needed_there() {
    let mut world = World::of(&[1000; 4]);
    let id = PartitionId { topic_id: world.topic(&[&[1, 2, 3]], 50), index: 0 };
    drain(&mut world, 3);
    world.review_after(0);
    world.cluster.offline(1);
    world.cluster.offline(2);
    world.catch_up();
    assert_eq!(world.places(), [[1, 2, 3, 4]], "without node 3 only one replica would be in sync");
    world.review_after(1);
    world.catch_up();
    assert_eq!(world.places(), [[3, 2, 4]]);
    assert_eq!(world.cluster.state.partition(id).unwrap().in_sync.len(), 2);
}

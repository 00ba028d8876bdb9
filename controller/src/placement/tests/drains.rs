//! Nodes that an operator empties.

use plimsoll_proto::v1::{self, SpuDuty};

use crate::cluster::MoveCause;
use crate::placement::testing::World;

pub(super) fn drain(world: &mut World, spu: u32) {
    world.cluster.done(world.cluster.duty(spu, SpuDuty::Serving, SpuDuty::Draining));
}

#[test]
fn a_drained_node_is_replaced_one_for_one_and_evenly() {
    let mut world = World::of(&[1000; 5]);
    world.set(|settings| settings.balances = Some(false));
    world.topic(&[&[1, 2, 3], &[2, 1, 3], &[2, 3, 4]], 10);
    assert_eq!(world.review_after(0).start, []);
    drain(&mut world, 1);
    world.settle();
    assert_eq!(world.places(), [[5, 2, 3], [2, 4, 3], [2, 3, 4]]);
    assert!(world.started.iter().all(|moved| moved.cause == MoveCause::Drain));
}

#[test]
fn a_replica_without_a_target_stays() {
    let mut world = World::of(&[1000; 5]);
    world.topic(&[&[1, 2, 3]], 10);
    drain(&mut world, 1);
    world.cluster.done(world.cluster.duty(4, SpuDuty::Serving, SpuDuty::Cordoned));
    world.disks.get_mut(&5).unwrap().foreign = 860;
    assert_eq!(world.review_after(0).start, [], "neither cordoned nodes nor volumes above Normal");
    world.disks.get_mut(&5).unwrap().foreign = 0;
    world.settle();
    assert_eq!(world.places(), [[5, 2, 3]]);
}

#[test]
fn a_drain_keeps_racks_apart() {
    let mut world = World::in_racks("abbc");
    world.topic(&[&[1, 2]], 10);
    // Node 3 has more room than node 4, but it is on the rack of the replica that stays.
    world.disks.get_mut(&4).unwrap().foreign = 700;
    drain(&mut world, 1);
    world.settle();
    assert_eq!(world.places(), [[4, 2]]);
}

#[test]
fn a_drain_that_does_not_fit_moves_what_fits_and_tells_the_rest() {
    let mut world = World::of(&[1000, 500]);
    for bytes in [250, 200, 100] {
        world.topic(&[&[1]], bytes);
    }
    drain(&mut world, 1);
    let missing =
        v1::Shortfall { spu_id: 1, cause: v1::MoveCause::Drain.into(), replicas: 1, missing_bytes: 200 };
    assert_eq!(world.review_after(0).outlook.summary.unwrap().shortfalls, [missing]);
    world.settle();
    assert_eq!(world.places(), [[2], [1], [2]]);
    assert_eq!(world.review_after(0).outlook.summary.unwrap().shortfalls, [missing]);
}

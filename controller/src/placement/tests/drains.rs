//! Nodes that an operator empties.

use plimsoll_proto::v1::{self, SpuDuty};

use crate::cluster::MoveCause;
use crate::placement::testing::{World, place};
use crate::placement::{PlannerSettings, preview_drain};
use crate::session::SessionSettings;

pub(super) fn drain(world: &mut World, spu: u32) {
    world.cluster.done(world.cluster.duty(spu, SpuDuty::Serving, SpuDuty::Draining));
}

#[test]
fn a_drained_node_is_replaced_one_for_one_and_evenly() {
    let mut world = World::of(&[1000; 5]);
    world.set(|settings| settings.balances = false);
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
    let missing = v1::Shortfall {
        spu_id: 1,
        cause: v1::MoveCause::Drain.into(),
        replicas: 1,
        missing_bytes: 150,
        missing_where: "1MiB on spu 2 /d2".to_owned(),
        replicas_without_node: 0,
    };
    assert_eq!(world.review_after(0).outlook.summary.unwrap().shortfalls, std::slice::from_ref(&missing));
    world.settle();
    assert_eq!(world.places(), [[2], [1], [2]]);
    assert_eq!(world.review_after(0).outlook.summary.unwrap().shortfalls, [missing]);
}

#[test]
fn a_drain_that_lacks_a_node_lacks_no_room() {
    let mut world = World::of(&[1000; 3]);
    world.topic(&[&[1, 2, 3]], 100);
    drain(&mut world, 1);
    let shortfall = world.review_after(0).outlook.summary.unwrap().shortfalls.remove(0);
    assert_eq!((shortfall.replicas, shortfall.replicas_without_node, shortfall.missing_bytes), (1, 1, 0));
}

#[test]
fn the_preview_of_a_drain_tells_moves_bytes_and_time_and_uses_the_other_disks_of_the_node() {
    let mut world = World::of(&[1000; 3]);
    world.topic(&[&[1, 2, 3][..]; 3], 100);
    world.add(101, 1000, "");
    let settings = PlannerSettings { bytes_per_second: 10, ..SessionSettings::default().moves };
    let layout = world.layout();
    let preview = preview_drain(&world.cluster.state, layout, &settings, |drained| drained == place(1));
    assert!(preview.moves.iter().all(|planned| planned.arriving[0].volume_id == place(101).1.to_bytes()));
    let summary = preview.summary.unwrap();
    assert_eq!((summary.planned, summary.left_bytes, summary.left_ms), (3, 300, 30_000));
    assert_eq!(summary.shortfalls, []);
}

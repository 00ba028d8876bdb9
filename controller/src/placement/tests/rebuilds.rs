//! Replicas on dead nodes and failed volumes.

use plimsoll_proto::v1::{self, SpuDuty, VolumeState, entry::Change};

use crate::placement::testing::World;

/// Six nodes with replicas. Node 1 has just died.
fn without_first() -> World {
    let mut world = World::of(&[1000; 6]);
    world.set(|settings| settings.balances = false);
    world.topic(&[&[1, 2, 3], &[4, 5, 6], &[2, 3, 1]], 100);
    world.cluster.offline(1);
    world.review_after(0);
    world
}

#[test]
fn the_replicas_of_a_dead_node_are_rebuilt_after_a_quarter_of_an_hour() {
    let mut world = without_first();
    assert_eq!(world.review_after(899).start, []);
    assert_eq!(world.review_after(1).start.len(), 2);
    world.catch_up();
    assert_eq!(world.replicas_on(1), 0);
}

#[test]
fn nothing_is_rebuilt_during_maintenance_or_while_the_network_is_suspected() {
    let window = |spu_id| {
        let windows = vec![v1::MaintenanceWindow { spu_id, until_ms: 1_000_000, ..Default::default() }];
        move |_: &World| {
            Change::SetMaintenance(v1::SetMaintenance { since_index: 0, windows: windows.clone() })
        }
    };
    type Excuse<'a> = &'a dyn Fn(&World) -> Change;
    let excuses: [(Excuse<'_>, bool); 6] = [
        (&window(0), true),
        (&window(1), true),
        (&window(2), false),
        (&|world| world.cluster.duty(1, SpuDuty::Serving, SpuDuty::Cordoned), true),
        (&|world| world.cluster.duty(1, SpuDuty::Serving, SpuDuty::Offline), true),
        (&|world| world.cluster.spu_state(4, v1::SpuState::Online, v1::SpuState::Offline), true),
    ];
    for (number, (excuse, waits)) in excuses.into_iter().enumerate() {
        let mut world = without_first();
        world.cluster.done(excuse(&world));
        assert_eq!(world.review_after(950).start.is_empty(), waits, "excuse {number}");
    }
    let mut world = without_first();
    world.cluster.done(window(1)(&world));
    world.review_after(950);
    assert_eq!(world.review_after(100).start, [], "the wait begins anew after the window");
    assert_eq!(world.review_after(900).start.len(), 2);
}

#[test]
fn a_node_that_returns_and_catches_up_ends_its_rebuilds() {
    let mut world = without_first();
    let before = world.places();
    world.slow = (4..=6).collect();
    world.review_after(900);
    world.start(1, "");
    assert_eq!(world.review_after(1).cancel, [], "it may have come back with an empty disk");
    world.catch_up();
    world.settle();
    assert_eq!(world.cancelled, ["the old replica is in sync again"; 2]);
    assert_eq!(world.places(), before);
}

#[test]
fn the_replicas_of_a_failed_volume_are_rebuilt_on_its_own_node_if_they_fit() {
    for (capacity, rebuilt) in [(1000, 1), (100, 0)] {
        let mut world = World::of(&[1000; 3]);
        world.topic(&[&[1, 2, 3]], 100);
        world.add(102, capacity, "");
        world.cluster.done(world.cluster.volume_state(2, VolumeState::Writable, VolumeState::Failed));
        world.settle();
        assert_eq!(world.replicas_on(102), rebuilt);
        assert_eq!(world.review_after(0).outlook.summary.unwrap().shortfalls.len(), 1 - rebuilt);
    }
}

#[test]
fn a_second_dead_node_is_rebuilt_although_the_first_still_has_a_replica() {
    for has_new_controller in [false, true] {
        let mut world = World::of(&[1000; 5]);
        world.topic(&[&[1, 2, 4], &[2, 3, 5]], 100);
        world.topic(&[&[5]], 10);
        world.cluster.offline(5);
        world.settle();
        assert_eq!(world.replicas_on(5), 1);
        world.cluster.offline(4);
        if has_new_controller {
            world.set(|_| {});
        }
        world.settle();
        assert_eq!(world.replicas_on(4), 0, "{:?}", world.places());
    }
}

#[test]
fn a_node_that_returns_after_its_rebuild_is_used_again_within_minutes() {
    for (racks, replicas) in [("abca", 4), ("abcd", 3)] {
        let mut world = World::in_racks(racks);
        world.topic(&[&[1, 2, 3], &[2, 3, 4], &[3, 1, 2], &[3, 4, 2]], 150);
        world.cluster.offline(3);
        world.review_after(0);
        world.review_after(900);
        world.catch_up();
        assert_eq!(world.replicas_on(3), 0);
        world.start(3, "c");
        for _ in 0..5 {
            world.review_after(60);
            world.catch_up();
        }
        assert_eq!(world.replicas_on(3), replicas, "{racks}: {:?}", world.places());
    }
}

#[test]
fn a_withheld_rebuild_needs_exactly_the_room_that_it_names() {
    let mut world = World::of(&[1000; 4]);
    world.set(|settings| settings.balances = false);
    world.topic(&[&[1, 2, 4], &[1, 2, 4], &[2, 3, 4]], 5);
    // The floor is at 200.
    (1..=3).for_each(|volume| world.disk(volume).foreign = world.free(volume) - 160);
    world.cluster.offline(4);
    world.settle();
    let shortfall = world.review_after(0).outlook.summary.unwrap().shortfalls.remove(0);
    assert_eq!(shortfall.missing_bytes, 95);
    assert_eq!(shortfall.missing_where, "1MiB on spu 1 /d1, 1MiB on spu 3 /d3");

    world.disk(1).foreign -= 44;
    world.disk(3).foreign -= 49;
    world.settle();
    let shortfall = world.review_after(0).outlook.summary.unwrap().shortfalls.remove(0);
    assert_eq!((world.replicas_on(4), shortfall.missing_bytes), (2, 2));
    world.disk(1).foreign -= 1;
    world.disk(3).foreign -= 1;
    world.settle();
    assert_eq!(world.replicas_on(4), 0);
}

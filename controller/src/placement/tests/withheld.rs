//! The reasons that a plan gives for the moves that do not happen.

use plimsoll_proto::v1::{self, SpuDuty, entry::Change};

use super::drains::drain;
use crate::placement::testing::World;

fn by_hand(entry: &mut v1::CreateTopicEntry) {
    entry.partitions.iter_mut().for_each(|partition| partition.is_by_hand = true);
}

/// Makes a cluster in which a move is withheld.
type Setting = fn(&mut World);

const SETTINGS: [(Setting, &str); 10] = [
    (
        |world| {
            world.topic(&[&[1, 2, 3]], 10);
            world.cluster.offline(1);
        },
        "begins in 15 min",
    ),
    (
        |world| {
            world.topic(&[&[1, 2, 3, 4]], 10);
            world.cluster.offline(1);
        },
        "waits for its own",
    ),
    (
        |world| {
            world.topic(&[&[1, 2, 3]], 10);
            world.cluster.done(world.cluster.duty(1, SpuDuty::Serving, SpuDuty::Cordoned));
            world.cluster.offline(1);
        },
        "is planned",
    ),
    (
        |world| {
            world.topic(&[&[1, 2, 3]], 10);
            world.cluster.offline(1);
            world.cluster.offline(2);
        },
        "fell silent together",
    ),
    (
        |world| {
            world.topic(&[&[1]], 10);
            world.cluster.offline(1);
        },
        "can be copied",
    ),
    (
        |world| {
            world.topic(&[&[1, 2, 3, 4]], 10);
            drain(world, 1);
        },
        "no other node",
    ),
    (
        |world| {
            world.topic(&[&[1, 2, 3]], 500);
            world.disk(4).foreign = 500;
            drain(world, 1);
        },
        "has room",
    ),
    (
        |world| {
            world.topic_with(&[&[1]], 100, by_hand);
            world.disk(1).foreign = 800;
        },
        "placed by hand",
    ),
    (|world| _ = world.topic_with(&[&[1], &[1], &[1]], 200, by_hand), "placed by hand"),
    (
        |world| {
            world.start(2, "a");
            world.start(3, "a");
            world.start(4, "a");
            world.topic(&[&[1, 2]], 100);
            world.disk(1).foreign = 800;
        },
        "share a rack",
    ),
];

#[test]
fn each_withheld_move_tells_why() {
    for (setting, why) in SETTINGS {
        let mut world = World::of(&[1000; 4]);
        setting(&mut world);
        let outlook = world.review_after(0).outlook;
        assert_eq!(outlook.moves, [], "{why}");
        assert_eq!(outlook.summary.unwrap().withheld as usize, outlook.withheld.len());
        let first = outlook.withheld.first().unwrap_or_else(|| panic!("nothing is withheld: {why}"));
        assert!(first.obstacle.contains(why) && first.leaving[0].spu_id == 1, "{why}: {first:?}");
    }
}

#[test]
fn a_planned_move_tells_what_it_waits_for() {
    let mut world = World::of(&[1000; 2]);
    world.topic(&[&[1]], 100);
    world.disk(1).foreign = 800;
    let waits_for = |world: &mut World| world.review_after(0).outlook.moves.remove(0).obstacle;
    assert_eq!(waits_for(&mut world), "it begins in 60 s if its reason lasts");
    world.is_held = true;
    assert!(waits_for(&mut world).contains("cancelled a move"));
    world.cluster.done(Change::PauseMoves(v1::PauseMovesRequest { is_paused: true }));
    assert!(waits_for(&mut world).contains("paused"));
}

#[test]
fn a_calm_cluster_withholds_nothing() {
    let mut world = World::in_racks("aab");
    world.topic_with(&[&[1, 2, 3]], 100, by_hand);
    assert_eq!(world.review_after(0).outlook.withheld, []);
}

//! The planner on random clusters. [`World::settle`] checks that the moves end, that each leaves its target above the floor,
//! and that none shrinks an in-sync set. The cluster state checks that each is a valid entry.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::cluster::MoveCause;
use crate::placement::testing::{World, number};

#[derive(Clone, Debug)]
struct Drawn {
    /// For each node: its capacity, its rack, and the capacity of a second volume.
    nodes: Vec<(u64, u8, Option<u64>)>,
    /// For each partition: its nodes, its size, its limit, and whether it is placed by hand.
    partitions: Vec<(Vec<u32>, u64, u64, bool)>,
    /// For each node: the percentage of its first volume that another program takes, if that much is free.
    foreign: Vec<u64>,
}

fn clusters(nodes_max: usize, partitions_max: usize, bytes_max: u64) -> impl Strategy<Value = Drawn> {
    let node = (5..=20_u64, 0..4_u8, proptest::option::weighted(0.2, 5..=20_u64));
    let nodes = proptest::collection::vec(
        node.prop_map(|(first, rack, second)| (first * 100, rack, second.map(|it| it * 100))),
        2..=nodes_max,
    );
    nodes.prop_flat_map(move |nodes| {
        let ids: Vec<u32> = (1..).take(nodes.len()).collect();
        let replicas = proptest::sample::subsequence(ids, 1..=nodes.len().min(3)).prop_shuffle();
        let limit = prop_oneof![4 => Just(0), 1 => 1..400_u64];
        let partitions = proptest::collection::vec(
            (replicas, 0..=bytes_max, limit, proptest::bool::weighted(0.1)),
            1..=partitions_max,
        );
        let foreign = proptest::collection::vec(prop_oneof![Just(0), 0..100_u64, 55..100_u64], nodes.len());
        (Just(nodes), partitions, foreign).prop_map(|(nodes, partitions, foreign)| Drawn {
            nodes,
            partitions,
            foreign,
        })
    })
}

fn world_of(drawn: &Drawn) -> World {
    let mut world = World::of(&[]);
    for (spu, (first, rack, second)) in (1..).zip(&drawn.nodes) {
        let rack = if *rack == 0 { String::new() } else { rack.to_string() };
        world.add(spu, *first, &rack);
        second.iter().for_each(|capacity| world.add(100 + spu, *capacity, &rack));
    }
    for (nodes, bytes, limit, is_by_hand) in &drawn.partitions {
        let bytes = nodes.iter().map(|spu| world.free(*spu)).fold(*bytes, u64::min);
        world.topic_with(&[nodes], bytes, |entry| {
            entry.config.as_mut().unwrap().retention_bytes = *limit;
            entry.partitions[0].is_by_hand = *is_by_hand;
        });
    }
    for (spu, percent) in (1..).zip(&drawn.foreign) {
        let free = world.free(spu);
        world.disks.entry(spu).and_modify(|disk| disk.foreign = free.min(disk.capacity * percent / 100));
    }
    world.layout();
    world
}

/// `PLIMSOLL_PROVE_FULL` runs a hundred times as many cases.
fn check(cases: u32, clusters: impl Strategy<Value = Drawn>, test: impl Fn(&Drawn)) {
    let cases = if std::env::var_os("PLIMSOLL_PROVE_FULL").is_some() { cases * 100 } else { cases };
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 50, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&clusters, |drawn| {
        test(&drawn);
        Ok(())
    });
    result.unwrap();
}

#[test]
fn the_moves_end_and_break_no_rule() {
    check(150, clusters(7, 20, 150), |drawn| {
        let mut world = world_of(drawn);
        let (stopped, by_hand) =
            (world.stopped(), world.bytes.keys().zip(&drawn.partitions).filter(|(_, it)| it.3));
        let by_hand: BTreeSet<_> = by_hand.map(|(id, _)| *id).collect();
        world.settle();
        assert!(world.stopped() <= stopped);
        let racks = |places: &[_]| {
            let rack = |spu: u32| {
                (drawn.nodes[spu as usize - 1].1, if drawn.nodes[spu as usize - 1].1 == 0 { spu } else { 0 })
            };
            places.iter().map(|place| rack(number(*place) % 100)).collect::<BTreeSet<_>>().len()
        };
        let mut steps = BTreeSet::new();
        for moved in &world.started {
            assert_eq!(
                moved.from.iter().zip(&moved.to).filter(|(from, to)| from != to).count(),
                1,
                "{moved:?}"
            );
            assert!(stopped > 0 || !by_hand.contains(&moved.partition), "{moved:?}");
            assert!(stopped > 0 || racks(&moved.to) >= racks(&moved.from), "{moved:?}");
            assert!(moved.cause != MoveCause::Racks || racks(&moved.to) > racks(&moved.from), "{moved:?}");
            assert!(steps.insert((moved.partition, &moved.from, &moved.to)), "back and forth: {moved:?}");
        }
    });
}

/// True if all replicas of the partitions from `at` on fit into the `room` of the volumes, on different nodes.
fn search(partitions: &[(Vec<u32>, u64)], room: &mut [(u32, i64)], at: usize) -> bool {
    let Some((present, bytes)) = partitions.get(at) else { return true };
    let bytes = i64::try_from(*bytes).unwrap();
    (0..1_u32 << room.len()).filter(|set| set.count_ones() as usize == present.len()).any(|set| {
        let chosen: Vec<usize> = (0..room.len()).filter(|index| set & (1 << index) != 0).collect();
        let nodes: BTreeSet<u32> = chosen.iter().map(|index| room[*index].0 % 100).collect();
        if nodes.len() < chosen.len() || chosen.iter().any(|index| room[*index].1 < bytes) {
            return false;
        }
        chosen.iter().for_each(|index| room[*index].1 -= bytes);
        let is_found = search(partitions, room, at + 1);
        chosen.iter().for_each(|index| room[*index].1 += bytes);
        is_found
    })
}

/// The slack: each volume that gets a replica keeps room for the largest one above its floor.
#[test]
fn every_partition_takes_records_if_exhaustive_search_finds_a_placement_with_the_slack() {
    let decided = std::cell::Cell::new(0);
    check(1500, clusters(4, 6, 250), |drawn| {
        let mut world = world_of(drawn);
        let slack = world.bytes.values().copied().max().unwrap_or(0);
        let signed = |bytes: u64| i64::try_from(bytes).unwrap();
        let room = world
            .disks
            .iter()
            .map(|(volume, disk)| (*volume, signed(disk.capacity * 4 / 5) - signed(disk.foreign + slack)));
        let partitions: Vec<_> = world.places().into_iter().zip(world.bytes.values().copied()).collect();
        if world.stopped() > 0 && search(&partitions, &mut room.collect::<Vec<_>>(), 0) {
            world.settle();
            assert_eq!(world.stopped(), 0, "{:?}", world.places());
            decided.set(decided.get() + 1);
        }
    });
    assert!(decided.get() >= 50, "only {} clusters were stopped, and could be healed", decided.get());
}

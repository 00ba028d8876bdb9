//! The places of new partitions.

use std::collections::BTreeSet;

use plimsoll_proto::v1;

use crate::cluster::testing::Cluster;
use crate::cluster::{Duty, SpuState};
use crate::placement::targets::why_not;
use crate::placement::testing::{World, layout, place};
use crate::placement::{Facts, Layout, NoPlacement, assign, assign_sized};

fn placed(layout: Layout, partitions: u32, replicas: u32) -> Result<Vec<Vec<u32>>, NoPlacement> {
    let placed = assign(layout, &v1::TopicConfig { replicas, ..Default::default() }, partitions)?;
    Ok(placed
        .iter()
        .map(|it| it.replicas.iter().map(|replica| replica.volume_id[0].into()).collect())
        .collect())
}

/// Number of partitions that each of the first three nodes leads.
fn led(placed: &[Vec<u32>]) -> [usize; 3] {
    [1, 2, 3].map(|spu| placed.iter().filter(|volumes| volumes[0] == spu).count())
}

#[test]
fn partitions_that_begin_with_records_go_where_they_fit() {
    let config = v1::TopicConfig { replicas: 1, ..Default::default() };
    let place = |sizes: &[u64]| {
        let partitions: Vec<_> = sizes.iter().map(|bytes| (config, *bytes)).collect();
        assign_sized(World::of(&[1000, 1000]).layout(), &partitions).unwrap()
    };
    let uneven = place(&[600, 0, 600, 0]);
    assert!(uneven.fits);
    assert_ne!(uneven.partitions[0], uneven.partitions[2]);
    assert!(place(&[200, 200, 200, 600]).fits, "the largest one comes first");
    assert!(!place(&[600, 600, 600]).fits);
}

#[test]
fn leaders_spread_whatever_is_free() {
    // The last case is a short burst of writes on two of the nodes.
    for capacities in [[1000, 1000, 1000], [1000, 1010, 990], [20, 1000, 1000], [250, 1000, 250]] {
        let placed = placed(World::of(&capacities).layout(), 6, 3).unwrap();
        assert_eq!(led(&placed), [2, 2, 2], "{capacities:?}");
        assert!(placed.iter().all(|volumes| BTreeSet::from_iter(volumes).len() == 3));
    }
}

#[test]
fn a_node_with_more_replicas_leads_more() {
    assert_eq!(led(&placed(World::of(&[1000, 1000, 4000]).layout(), 12, 2).unwrap()), [3, 3, 6]);
}

#[test]
fn leaders_of_former_topics_count() {
    let mut world = World::of(&[1000; 3]);
    world.topic(&[&[1, 2, 3][..]; 6], 0);
    assert_eq!(led(&placed(world.layout(), 4, 3).unwrap()), [0, 2, 2]);
}

#[test]
fn racks_are_kept_apart_while_there_are_any() {
    let mut world = World::in_racks("aabb");
    world.disks.values_mut().skip(2).for_each(|disk| disk.foreign = 700);
    for volumes in placed(world.layout(), 8, 2).unwrap() {
        assert_ne!(volumes[0] <= 2, volumes[1] <= 2, "{volumes:?}");
    }
}

#[test]
fn more_room_takes_more_replicas() {
    assert_eq!(led(&placed(World::of(&[1000, 3000]).layout(), 8, 1).unwrap()), [2, 6, 0]);
}

#[test]
fn two_volumes_of_a_node_never_hold_the_same_partition() {
    let mut world = World::of(&[1000]);
    world.add(101, 1000, "");
    let refused = placed(world.layout(), 1, 2).unwrap_err();
    assert_eq!((refused.wanted, refused.available), (2, 1));
    assert_eq!(placed(world.layout(), 4, 1).unwrap().concat(), [1, 101, 1, 101]);
}

#[test]
fn size_limits_count_before_the_records_come() {
    let mut world = World::of(&[128_000; 6]);
    let mut promised = [0; 6];
    for retention_bytes in [42_000, 1000].repeat(4) {
        let config = v1::TopicConfig { replicas: 3, retention_bytes, ..Default::default() };
        let placed = assign(world.layout(), &config, 1).unwrap();
        let nodes: Vec<u32> = placed[0].replicas.iter().map(|replica| replica.spu_id).collect();
        nodes.iter().for_each(|spu| promised[*spu as usize - 1] += retention_bytes);
        world.topic_with(&[&nodes], 0, |entry| {
            entry.config.as_mut().unwrap().retention_bytes = retention_bytes
        });
    }
    assert!(promised.iter().all(|bytes| *bytes <= 88_000), "{promised:?}");
}

#[test]
fn equal_nodes_get_equal_numbers_of_replicas_in_many_different_sets() {
    let placed = placed(World::of(&[1_000_000; 6]).layout(), 12, 3).unwrap();
    assert!(
        (1..=6).all(|spu| placed.iter().filter(|volumes| volumes.contains(&spu)).count() == 6),
        "{placed:?}"
    );
    let sets: BTreeSet<BTreeSet<&u32>> = placed.iter().map(BTreeSet::from_iter).collect();
    assert!(sets.len() >= 8, "{placed:?}");
}

#[test]
fn only_volumes_with_room_of_online_nodes_are_targets() {
    let facts = |level: v1::DiskLevel, unknown| v1::VolumeFacts {
        level: level.into(),
        free_bytes: 1,
        unknown,
        ..Default::default()
    };
    let normal = facts(v1::DiskLevel::Normal, false);
    // Facts with the given free bytes; the threshold of level Reclaim is 100.
    let at = |level, free_bytes, cause: v1::DiskCause| v1::VolumeFacts {
        free_bytes,
        cause: cause.into(),
        reclaim_enter_bytes: 100,
        ..facts(level, false)
    };
    let (reclaim, throttle) = (v1::DiskLevel::Reclaim, v1::DiskLevel::Throttle);
    let cases = [
        (SpuState::Online, "writable", Some(normal.clone()), true),
        (SpuState::Joining, "writable", Some(normal.clone()), false),
        (SpuState::Suspect, "writable", Some(normal.clone()), false),
        (SpuState::Draining, "writable", Some(normal.clone()), false),
        (SpuState::Offline, "writable", Some(normal.clone()), false),
        (SpuState::Online, "write_offline", Some(normal.clone()), false),
        (SpuState::Online, "stalled", Some(normal), false),
        (SpuState::Online, "writable", None, false),
        (SpuState::Online, "writable", Some(facts(v1::DiskLevel::Normal, true)), false),
        (SpuState::Online, "writable", Some(facts(v1::DiskLevel::Reclaim, false)), false),
        (SpuState::Online, "writable", Some(at(reclaim, 101, v1::DiskCause::Bytes)), true),
        (SpuState::Online, "writable", Some(at(reclaim, 100, v1::DiskCause::Bytes)), false),
        (SpuState::Online, "writable", Some(at(reclaim, 101, v1::DiskCause::Inodes)), false),
        (SpuState::Online, "writable", Some(at(throttle, 101, v1::DiskCause::Limit)), true),
        (SpuState::Online, "writable", Some(at(throttle, 99, v1::DiskCause::Limit)), false),
        (SpuState::Online, "writable", Some(facts(v1::DiskLevel::Throttle, false)), false),
        (SpuState::Online, "writable", Some(facts(v1::DiskLevel::Unspecified, false)), false),
    ];
    for (node, volume, facts, is_target) in cases {
        for duty in [Duty::Cordoned, Duty::Draining, Duty::Offline] {
            assert!(why_not(node, duty, false, volume, facts.as_ref()).is_some(), "{duty}");
        }
        assert!(why_not(node, Duty::Serving, true, volume, facts.as_ref()).is_some(), "a drained volume");
        assert_eq!(
            why_not(node, Duty::Serving, false, volume, facts.as_ref()).is_none(),
            is_target,
            "{node} {volume} {facts:?}"
        );
    }
}

#[test]
fn a_volume_that_is_full_within_the_hour_counts_for_a_quarter() {
    for (time_to_full_ms, expected) in
        [(0, [5, 5, 0]), (1, [2, 8, 0]), (3_599_999, [2, 8, 0]), (3_600_000, [5, 5, 0])]
    {
        let normal = v1::VolumeFacts {
            level: v1::DiskLevel::Normal.into(),
            free_bytes: 1 << 30,
            ..Default::default()
        };
        let facts = Facts::from([
            (place(1), v1::VolumeFacts { time_to_full_ms, ..normal.clone() }),
            (place(2), normal),
        ]);
        assert_eq!(
            led(&placed(layout(&Cluster::of(2), &facts), 10, 1).unwrap()),
            expected,
            "{time_to_full_ms} ms"
        );
    }
}

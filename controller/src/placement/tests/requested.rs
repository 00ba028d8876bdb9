//! Moves that operators ask for.

use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::v1::VolumeState;

use crate::cluster::MoveCause;
use crate::placement::testing::{World, number, place};
use crate::placement::{self, Move, NoPlacement};

fn reassign(world: &mut World, id: PartitionId, to: &[u32]) -> Result<Option<Vec<u32>>, NoPlacement> {
    let (layout, to) = (world.layout(), to.iter().copied().map(SpuId).collect::<Vec<_>>());
    let planned = placement::reassign(&world.cluster.state, layout, id, &to)?;
    Ok(planned.map(|planned| planned.to.into_iter().map(number).collect()))
}

fn reliefs(world: &mut World) -> Vec<Move> {
    let layout = world.layout();
    placement::reliefs(&world.cluster.state, layout)
}

#[test]
fn somebody_says_where_and_a_volume_with_room_is_chosen() {
    let mut world = World::of(&[1000; 5]);
    let id = PartitionId { topic_id: world.topic(&[&[1, 2, 3]], 100), index: 0 };
    assert_eq!(reassign(&mut world, id, &[4, 1]), Ok(Some(vec![4, 1])));
    assert_eq!(reassign(&mut world, id, &[1, 2, 3]), Ok(None));
    for (foreign, why) in [(860, "level is reclaim"), (774, "lacks 30 bytes")] {
        world.disks.get_mut(&4).unwrap().foreign = foreign;
        let refused = reassign(&mut world, id, &[4, 1]).unwrap_err();
        assert!(refused.excluded.len() == 1 && refused.to_string().contains(why), "{refused}");
    }
    world.add(104, 200, "");
    assert_eq!(reassign(&mut world, id, &[4, 1]), Ok(Some(vec![104, 1])));
    let unknown = reassign(&mut world, id, &[9]).unwrap_err();
    assert!(unknown.to_string().contains("is not registered"), "{unknown}");
    assert_eq!(reassign(&mut world, PartitionId { topic_id: TopicId([9; 16]), index: 0 }, &[1]), Ok(None));
}

#[test]
fn several_nodes_move_their_replicas_of_one_partition_at_the_same_time() {
    let mut world = World::of(&[1000; 3]);
    let id = PartitionId { topic_id: world.topic(&[&[1, 2, 3]], 100), index: 0 };
    for (volume, capacity) in [(101, 1000), (102, 1000), (103, 100)] {
        world.add(volume, capacity, "");
    }
    let mut relocate = |volume| {
        let layout = world.layout();
        let planned = placement::relocate(&world.cluster.state, layout, id, place(volume))?;
        Ok::<_, NoPlacement>(planned.inspect(|planned| world.begin(planned)).is_some())
    };
    assert_eq!([1, 101, 102, 102].map(&mut relocate), [false, true, true, false].map(Ok));
    assert!(relocate(103).is_err());
    world.catch_up();
    assert_eq!(world.places(), [[101, 102, 3]]);
}

#[test]
fn relief_takes_one_follower_of_each_short_volume_that_nothing_leaves_yet() {
    let mut world = World::of(&[1000; 5]);
    world.topic(&[&[1, 2, 3], &[2, 1, 3], &[3, 2, 1]], 10);
    world.disks.values_mut().take(2).for_each(|disk| disk.foreign = 900);
    let planned = reliefs(&mut world);
    assert!(!planned.is_empty() && planned.iter().all(|planned| planned.cause == MoveCause::Relief));
    let left = |it: &Move| {
        it.from.iter().filter(|place| !it.to.contains(place)).map(|place| number(*place)).collect::<Vec<_>>()
    };
    assert_eq!(planned.iter().map(left).collect::<Vec<_>>(), [[1], [2]]);
    assert!(planned.iter().all(|it| it.from[0] == it.to[0]), "leaders stay: {planned:?}");
    planned.iter().for_each(|planned| world.begin(planned));
    assert_eq!(reliefs(&mut world), []);
}

#[test]
fn failed_is_not_short_of_room() {
    let mut world = World::of(&[1000; 4]);
    world.topic(&[&[1, 2, 3]], 10);
    world.cluster.done(world.cluster.volume_state(1, VolumeState::Writable, VolumeState::Failed));
    world.fill(1);
    assert_eq!(reliefs(&mut world), []);
}

#[test]
fn an_operator_may_use_the_room_between_the_floor_and_the_mark() {
    for (bytes, fits) in [(40, true), (50, false)] {
        let mut world = World::of(&[1000; 2]);
        let id = PartitionId { topic_id: world.topic(&[&[1]], bytes), index: 0 };
        world.disks.get_mut(&2).unwrap().foreign = 800;
        assert_eq!(reassign(&mut world, id, &[2]).is_ok(), fits, "{bytes} bytes");
    }
}

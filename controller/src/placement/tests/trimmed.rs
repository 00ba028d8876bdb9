//! Records that pressure may trim or evict.

use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1;

use super::drains::drain;
use crate::cluster::MoveCause;
use crate::placement::testing::World;

fn freeable_topic(
    world: &mut World,
    partitions: &[&[u32]],
    bytes: u64,
    change: fn(&mut v1::TopicConfig),
) -> TopicId {
    let topic = world.topic_with(partitions, bytes, |entry| change(entry.config.as_mut().unwrap()));
    let ids = world.bytes.keys().filter(|id| id.topic_id == topic);
    world.freeable.extend(ids.map(|id| (*id, bytes * 9 / 10)));
    topic
}

fn trimmed_topic(world: &mut World, partitions: &[&[u32]], bytes: u64) -> TopicId {
    freeable_topic(world, partitions, bytes, |config| config.set_on_pressure(v1::OnPressure::Trim))
}

/// Four disks that a trimmed topic keeps between their reclaim mark and their floor.
fn kept_full() -> World {
    let mut world = World::of(&[1000; 4]);
    let all: [&[u32]; 4] = [&[1, 2, 3], &[2, 3, 4], &[3, 4, 1], &[4, 1, 2]];
    world.topic(&all, 90);
    trimmed_topic(&mut world, &all, 185);
    world
}

#[test]
fn a_rebuild_and_a_drain_use_the_room_of_trimmed_records() {
    let reasons: [fn(&mut World); 2] = [|world| world.cluster.offline(4), |world| drain(world, 4)];
    for reason in reasons {
        let mut world = kept_full();
        reason(&mut world);
        world.settle();
        assert_eq!((world.replicas_on(4), world.cancelled.len()), (0, 0), "{:?}", world.places());
    }
}

#[test]
fn a_move_that_waits_for_trims_is_not_cancelled_for_lack_of_room() {
    let mut world = kept_full();
    drain(&mut world, 4);
    assert_ne!(world.review_after(0).start, []);
    world.review_after(1);
    assert_eq!(world.review_after(10).cancel, []);
}

#[test]
fn an_outage_ends_in_the_room_of_trimmed_records() {
    let mut world = World::of(&[1000; 2]);
    world.topic(&[&[1]], 200);
    trimmed_topic(&mut world, &[&[2]], 800);
    world.fill(1);
    world.settle();
    assert_eq!(world.stopped(), 0);
}

#[test]
fn a_rebuild_trims_only_if_no_volume_has_plain_room_and_takes_at_most_half_of_its_partition() {
    for (capacities, place) in
        [([1000, 1000, 4000, 700], 4), ([1000, 1000, 4000, 600], 3), ([1000, 1000, 200, 200], 1)]
    {
        let mut world = World::of(&capacities);
        world.set(|settings| settings.balances = false);
        trimmed_topic(&mut world, &[&[1, 2]], 500);
        trimmed_topic(&mut world, &[&[3]], (capacities[2] * 8 / 10).saturating_sub(400));
        world.cluster.offline(1);
        world.review_after(0);
        world.review_after(900);
        world.catch_up();
        assert_eq!(world.places()[0], [place, 2], "{capacities:?}");
    }
}

#[test]
fn moves_that_can_wait_use_the_room_of_uploaded_records_but_trim_nothing() {
    for (is_uploaded, moves) in [(false, 0), (true, 1)] {
        let mut world = World::in_racks("aab");
        world.topic(&[&[1, 2]], 200);
        match is_uploaded {
            true => freeable_topic(&mut world, &[&[3]], 700, |config| config.remote_storage = true),
            false => trimmed_topic(&mut world, &[&[3]], 700),
        };
        world.review_after(0);
        assert_eq!(world.review_after(60).start.len(), moves);
        world.review_after(1);
        assert_eq!(world.review_after(10).cancel, []);
    }
}

#[test]
fn a_volume_that_would_trim_is_relieved_at_once() {
    for foreign in [450, 520, 600] {
        let mut world = World::of(&[1000; 4]);
        trimmed_topic(&mut world, &[&[1, 2, 3]], 410);
        world.disk(2).foreign = foreign;
        let started = world.review_after(0).start;
        assert_eq!(started.iter().map(|moved| moved.cause).collect::<Vec<_>>(), [MoveCause::Relief]);
        world.catch_up();
        assert_eq!(world.settle(), 0, "nothing is trimmed");
    }
}

#[test]
fn a_trimmed_partition_does_not_move_to_a_volume_that_would_soon_trim_it_too() {
    let mut world = World::of(&[1000, 1100]);
    trimmed_topic(&mut world, &[&[1]], 860);
    world.settle();
    assert_eq!(world.started, []);
}

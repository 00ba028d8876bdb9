//! Kafka clients of both protocols, a log, and coordinators that come and go.

mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use plimsoll_proto::access::{Access, Caller};
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::{GroupOffsets, GroupValue};
use proptest::prelude::*;

use super::classic::{Answer, assigned, write_assignment};
use super::coordinator::{Command, Coordinator};
use super::group::Heartbeat;
use super::membership_log::Written;
use super::*;
use world::*;

#[test]
fn a_classic_group_does_not_notice_a_move_and_is_empty_when_its_members_have_left() {
    let mut world = World::new();
    world.two_classic();
    let (before, writes) = (world.commit("a", 1, &of_t(0..2)).expect("a member"), world.writes);
    world.move_coordinator();
    assert!(world.commit("a", 1, &of_t(0..2)).expect("still a member") > before);
    world.pass(Duration::from_secs(5));
    assert_eq!((world.classic_beat("a", 1), world.classic_beat("b", 1)), (Ok(()), Ok(())));
    assert_eq!((world.sync("b", 1, &[]), world.writes), (of_t(2..4), writes));
    assert_eq!(world.commit("fenced", 1, &of_t(0..2)), Err(Refusal::UnknownMember));
    assert_eq!(world.commit("a", 0, &of_t(0..2)), Err(Refusal::IllegalGeneration));
    world.leave("a");
    world.move_coordinator();
    assert_eq!(world.classic_beat("a", 1), Err(Refusal::UnknownMember));
    assert_eq!(world.classic_beat("b", 1), Err(Refusal::RebalanceInProgress), "the rebalance goes on");
    world.leave("b");
    assert!(world.commit("", -1, &of_t(0..4)).is_ok(), "a reset needs no wait");
    world.move_coordinator();
    assert_eq!((world.coordinator.check_idle("g"), world.shown()), (Ok(()), ("classic", "Empty")));
}

#[test]
fn no_member_hears_of_a_generation_or_an_assignment_before_the_log_has_it() {
    let mut world = World::new();
    world.two_classic();
    world.is_slow = true;
    world.join("a", &of_t([]));
    world.join("b", &of_t([]));
    world.finish_write();
    assert_eq!(world.answers, [], "that write began before the generation was complete");
    world.finish_write();
    assert_eq!(world.joined(), 2);
    world.send_sync("a", 2, &[("a", of_t(2..4)), ("b", of_t(0..2))]);
    world.move_coordinator();
    assert_eq!(std::mem::take(&mut world.answers), [Answer::Synced(0, Err(Refusal::Elsewhere))]);
    assert_eq!(world.shown(), ("classic", "CompletingRebalance"));
    world.send_sync("a", 2, &[("a", of_t(0..4))]);
    world.writing = None;
    world.report(Err(ErrorDetail::unknown(Reason::NotEnoughInSync, "")));
    assert_eq!(world.answers, [Answer::Synced(0, Err(Refusal::Elsewhere))]);
    world.is_slow = false;
    world.pass(STEP);
    world.move_coordinator();
    assert_eq!(world.sync("a", 2, &[]), of_t(0..4), "the write was repeated");
}

#[test]
fn members_of_the_new_protocol_do_not_notice_a_move() {
    let mut world = World::new();
    let (a, b) = world.two(joins("a"), joins("b"));
    let writes = world.writes;
    for _ in 0..3 {
        world.move_coordinator();
        assert!(world.commit("a", a.epoch, &a.assigned).is_ok(), "the commit comes before any heartbeat");
        world.pass(Duration::from_secs(40));
        assert_eq!(world.beat(stays("a", a.epoch)), Ok(a.clone()));
        assert_eq!(world.beat(stays("b", b.epoch)), Ok(b.clone()));
    }
    assert_eq!((world.shown(), world.writes), (("consumer", "Stable"), writes));
    assert!(world.beat(stays("a", -1)).is_ok() && world.beat(stays("b", -1)).is_ok());
    world.move_coordinator();
    assert_eq!((world.coordinator.check_idle("g"), world.shown()), (Ok(()), ("consumer", "Empty")));
}

#[test]
fn epochs_are_checked_in_heartbeats_commits_and_fetches() {
    let mut world = World::new();
    let (a, b) = world.two(joins("a"), joins("b"));
    let earlier = a.epoch - 1;
    assert_eq!(world.beat(stays("a", a.epoch + 1)), Err(Refusal::FencedEpoch));
    assert_eq!(world.beat(stays("a", earlier - 1)), Err(Refusal::FencedEpoch));
    assert_eq!(world.beat(full("a", earlier, &of_t(0..4))), Err(Refusal::FencedEpoch));
    assert_eq!(world.beat(full("a", earlier, &a.assigned)), Ok(a.clone()), "it lost an answer");
    assert_eq!(world.beat(stays("c", a.epoch)), Err(Refusal::UnknownMember));
    assert!(world.commit("a", earlier, &a.assigned).is_ok());
    assert_eq!(world.commit("a", earlier, &b.assigned), Err(Refusal::StaleEpoch));
    assert_eq!(world.commit("b", earlier, &b.assigned), Err(Refusal::StaleEpoch));
    assert_eq!(world.commit("a", a.epoch + 1, &a.assigned), Err(Refusal::StaleEpoch));
    assert_eq!(world.commit("", -1, &a.assigned), Err(Refusal::UnknownMember));
    let fetch = |id, epoch| world.coordinator.may_fetch("g", &member(id, epoch));
    let fetched = [fetch("a", a.epoch), fetch("a", earlier), fetch("c", a.epoch)];
    assert_eq!(fetched, [Ok(()), Err(Refusal::StaleEpoch), Err(Refusal::UnknownMember)]);
}

#[test]
fn a_member_that_keeps_partitions_beyond_its_rebalance_timeout_is_fenced() {
    let mut world = World::new();
    let a = world.beat(joins("a")).expect("a joins");
    let b = world.beat(joins("b")).expect("b joins");
    assert!(world.beat(stays("a", a.epoch)).is_ok());
    world.pass(REBALANCE);
    assert!(world.beat(stays("a", a.epoch)).is_ok());
    world.pass(STEP);
    assert_eq!(world.beat(stays("b", b.epoch)).map(|told| told.assigned), Ok(of_t(0..4)));
    world.move_coordinator();
    assert_eq!(world.commit("a", a.epoch, &a.assigned), Err(Refusal::UnknownMember));
    assert_eq!(world.beat(full("a", a.epoch, &a.assigned)), Err(Refusal::UnknownMember));
}

#[test]
fn a_static_member_gets_its_partitions_back_and_disturbs_nobody() {
    for assignor in [Assignor::Uniform, Assignor::Range] {
        let mut world = World::new();
        let joins =
            |instance, id| permanent(instance, ConsumerBeat { assignor: Some(assignor), ..joins(id) });
        let (a, b) = world.two(joins("one", "a"), joins("two", "b"));
        assert_eq!(world.beat(joins("one", "z")), Err(Refusal::UnreleasedInstance));
        assert!(world.beat(permanent("one", stays("a", ConsumerBeat::RESTARTS))).is_ok());
        assert_eq!(world.commit("a", a.epoch, &a.assigned), Err(Refusal::StaleEpoch));
        world.pass(Duration::from_secs(30));
        assert_eq!(world.beat(joins("one", "z")), Ok(a.clone()));
        world.move_coordinator();
        assert_eq!(world.beat(stays("b", b.epoch)), Ok(b.clone()));
        assert_eq!(world.beat(permanent("one", stays("a", a.epoch))), Err(Refusal::Fenced));
        assert!(world.beat(permanent("one", stays("z", ConsumerBeat::RESTARTS))).is_ok());
        world.pass(Duration::from_secs(30));
        assert_eq!(world.beat(stays("b", b.epoch)), Ok(b.clone()));
        world.pass(Duration::from_secs(16));
        assert_eq!(world.beat(stays("b", b.epoch)).map(|told| told.assigned), Ok(of_t(0..4)));
    }
}

#[test]
fn ranges_give_a_member_the_same_partitions_of_each_topic() {
    let mut world = World::new();
    world.create("u", 4);
    let topics = Some(["t".to_owned(), "u".to_owned()].into());
    let both = |id| ConsumerBeat { topics: topics.clone(), assignor: Some(Assignor::Range), ..joins(id) };
    ["a", "b", "c"].into_iter().for_each(|id| drop(world.beat(both(id))));
    let Some(KafkaGroup::Consumer(group)) = world.coordinator.describe_kafka("g", &world.image) else {
        panic!()
    };
    let indexes =
        |member: &ConsumerGroupMember| member.target.iter().map(|partition| partition.index).collect();
    let targets: Vec<Vec<u32>> = group.members.iter().map(indexes).collect();
    assert_eq!(targets, [vec![0, 1, 0, 1], vec![2, 2], vec![3, 3]]);
}

#[test]
fn a_pattern_follows_new_topics_also_after_a_move() {
    let mut world = World::new();
    let first = ConsumerBeat { topics: None, pattern: Some("[tu]".to_owned()), ..joins("a") };
    let first = world.beat(first).expect("it joins");
    assert_eq!(first.assigned, of_t(0..4));
    world.move_coordinator();
    world.pass(STEP);
    assert_eq!(world.beat(stays("a", first.epoch)), Ok(first.clone()));
    world.create("u", 2);
    world.create("v", 1);
    let more = world.beat(stays("a", first.epoch)).expect("it stays");
    assert_eq!(more.assigned.len(), 6);
    let none = world.beat(ConsumerBeat { pattern: Some(String::new()), ..stays("a", more.epoch) });
    assert_eq!(none.map(|told| told.assigned), Ok(of_t([])));
}

#[test]
fn a_group_changes_its_protocol_member_by_member_and_back() {
    let mut world = World::new();
    world.two_classic();
    let classic = world.commit("b", 1, &of_t(2..4)).expect("a member");
    let new = world.beat(joins("new")).expect("it joins");
    assert_eq!((world.shown(), new.assigned.len()), (("consumer", "Reconciling"), 0));
    world.leave("a");
    let upgraded = world.commit("b", 1, &of_t(2..4)).expect("its generation still counts");
    assert_eq!(world.classic_beat("b", 1), Err(Refusal::RebalanceInProgress));
    world.join("b", &of_t(2..4));
    let generation = world.joined();
    assert_eq!(world.sync("b", generation, &[]), of_t(2..4));
    let new = world.beat(stays("new", new.epoch)).expect("it stays");
    world.move_coordinator();
    world.pass(STEP);
    assert_eq!((new.assigned, world.classic_beat("b", generation)), (of_t(0..2), Ok(())));
    assert_eq!(world.shown(), ("consumer", "Stable"));

    let moved = world.commit("b", generation, &of_t(2..4)).expect("a member");
    assert!(world.beat(stays("new", -1)).is_ok());
    assert_eq!(world.shown(), ("classic", "PreparingRebalance"));
    let downgraded = world.commit("b", generation, &of_t(2..4)).expect("its epoch still counts");
    assert!([classic, upgraded, moved, downgraded].is_sorted(), "the log would refuse a commit");
    assert_eq!(world.classic_beat("b", generation), Err(Refusal::RebalanceInProgress));
    world.join("b", &of_t(2..4));
    let generation = world.joined();
    assert_eq!(world.sync("b", generation, &[("b", of_t(0..4))]), of_t(0..4));
}

#[test]
fn a_cooperative_classic_member_keeps_a_partition_until_it_has_joined_without_it() {
    let mut world = World::new();
    world.join("a", &of_t(0..4));
    world.pass(Duration::from_secs(1));
    let generation = world.joined();
    // This assignment takes a partition from it, and gives that to nobody yet.
    world.sync("a", generation, &[("a", of_t(0..3))]);
    let new = world.beat(joins("new")).expect("it joins");
    for (owned, free) in [(of_t(0..4), of_t([])), (of_t(0..3), of_t([3])), (of_t(0..2), of_t(2..4))] {
        world.join("a", &owned);
        let generation = world.joined();
        assert_eq!(world.sync("a", generation, &[]), of_t(0..2));
        assert_eq!(world.beat(stays("new", new.epoch)).map(|told| told.assigned), Ok(free));
    }
}

#[test]
fn a_group_whose_assignments_have_more_than_partitions_stays_classic() {
    let mut world = World::new();
    world.join("a", &of_t([]));
    world.pass(Duration::from_secs(1));
    let assignments = [("a".to_owned(), Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x05tasks"))].into();
    let asked =
        SyncRequest { member_id: "a".to_owned(), generation: 1, assignments, ..SyncRequest::default() };
    let commands = world.coordinator.sync("g", asked, 0, world.now, &world.image);
    world.obey(commands);
    assert_eq!(world.beat(joins("new")), Err(Refusal::NoConsumers));
    assert_eq!((world.classic_beat("a", 1), world.shown()), (Ok(()), ("classic", "Stable")));
}

#[test]
fn members_that_the_log_does_not_list_come_back_and_nobody_else_gets_their_partitions() {
    let mut world = World::new();
    world.has_room = false;
    let (a, b) = world.two(joins("a"), joins("b"));
    assert_eq!((&world.kept.members, world.writes), (&None, 1));
    world.move_coordinator();
    assert_eq!(world.commit("a", a.epoch, &a.assigned), Err(Refusal::NotHeardYet));
    assert_eq!(world.beat(stays("a", a.epoch)), Err(Refusal::Elsewhere), "it has to name its topics");
    assert_eq!(world.beat(joins("c")).map(|told| told.assigned), Ok(of_t([])));
    let back = world.beat(full("a", a.epoch, &a.assigned)).expect("it comes back");
    assert!(back.assigned == a.assigned && world.commit("a", a.epoch, &a.assigned).is_ok());
    assert_eq!(world.beat(full("zombie", a.epoch - 1, &of_t(0..4))), Err(Refusal::FencedEpoch));
    assert_eq!(world.beat(full("b", b.epoch, &b.assigned)).map(|told| told.assigned), Ok(b.assigned));
    assert_eq!(world.kept.members, None, "the list may still lack members");
}

#[test]
fn members_are_stored_once_there_is_room() {
    let mut world = World::new();
    world.has_room = false;
    world.two_classic();
    world.has_room = true;
    for _ in 0..3 {
        world.pass(Duration::from_secs(25));
        assert_eq!((world.classic_beat("a", 1), world.classic_beat("b", 1)), (Ok(()), Ok(())));
    }
    world.move_coordinator();
    assert_eq!(world.classic_beat("a", 1), Ok(()));
}

#[test]
fn a_member_of_the_sdk_gets_partitions_only_when_the_log_no_longer_lists_the_others() {
    let mut world = World::new();
    world.create("u", 1);
    assert!(world.beat(joins("a")).is_ok() && world.kept.members.is_some());
    world.is_slow = true;
    let beat = Heartbeat {
        member_id: "sdk".to_owned(),
        member_epoch: 0,
        sequence: 1,
        heard_sequence: None,
        leave: false,
        topics: ["u".to_owned()].into(),
        owned: of_t([]),
        session: Duration::from_secs(10),
        wait_max: Duration::from_secs(1),
        client: String::new(),
    };
    let commands = world.coordinator.heartbeat("g", beat, 1, world.now, &world.image);
    world.obey(commands);
    assert_eq!(world.told_sdk.len(), 0);
    world.finish_write();
    assert_eq!((world.told_sdk.len(), &world.kept.members), (1, &None));
}

/// A client of the new protocol. It has one heartbeat in flight, and gives up partitions in a step of its own.
#[derive(Clone, Debug, Default)]
struct Client {
    epoch: i32,
    owned: Partitions,
    assigned: Partitions,
    waits: bool,
}

fn deliver(world: &mut World, clients: &mut [Client], is_lost: bool) {
    for answer in std::mem::take(&mut world.answers) {
        let Answer::Told(ticket, told) = answer else { panic!("{answer:?}") };
        let client = &mut clients[usize::try_from(ticket).expect("an index")];
        client.waits = false;
        match told {
            Ok(told) if told.epoch < 0 || is_lost => {}
            Ok(told) => {
                client.owned.extend(&told.assigned);
                (client.epoch, client.assigned) = (told.epoch, told.assigned);
            }
            Err(Refusal::Elsewhere) => {}
            // Only a client that leaves may be unknown.
            Err(refusal) => {
                assert_eq!((refusal, client.epoch), (Refusal::UnknownMember, 0), "a member was fenced")
            }
        }
    }
}

fn heartbeat(world: &mut World, clients: &mut [Client], index: usize, leaves: bool) {
    let client = &mut clients[index];
    if std::mem::replace(&mut client.waits, true) {
        return;
    }
    if leaves {
        *client = Client { waits: true, ..Client::default() };
    }
    let epoch = if leaves { -1 } else { client.epoch };
    world.send(&full(&format!("m{index}"), epoch, &client.owned), u64::try_from(index).expect("small"));
}

proptest! {
    #[test]
    fn through_moves_and_lost_writes_no_partition_has_two_owners_and_no_member_is_fenced(
        steps in proptest::collection::vec((0..16u8, 0..3usize), 0..150),
    ) {
        let (mut world, mut clients) = (World::new(), vec![Client::default(); 3]);
        world.is_slow = true;
        for (step, index) in steps {
            match step {
                0..=5 => heartbeat(&mut world, &mut clients, index, step == 0),
                6..=8 => clients[index].owned = clients[index].assigned.clone(),
                9..=12 => world.finish_write(),
                13 => {
                    let _ = (index == 0).then(|| world.store());
                    world.move_coordinator();
                }
                14 if world.writing.is_some() => {
                    let _ = (index == 0).then(|| world.store());
                    world.writing = None;
                    world.report(Err(ErrorDetail::unknown(Reason::TimedOut, "")));
                }
                _ => world.pass(STEP),
            }
            deliver(&mut world, &mut clients, matches!(step, 5 | 12));
            let owned: Vec<&PartitionId> = clients.iter().flat_map(|client| &client.owned).collect();
            prop_assert_eq!(owned.iter().collect::<BTreeSet<_>>().len(), owned.len(), "{:?}", clients);
        }
        world.is_slow = false;
        for index in (0..3).cycle().take(18) {
            world.pass(STEP);
            clients[index].owned = clients[index].assigned.clone();
            heartbeat(&mut world, &mut clients, index, false);
            deliver(&mut world, &mut clients, false);
        }
        let mut counts: Vec<usize> = clients.iter().map(|client| client.owned.len()).collect();
        counts.sort_unstable();
        prop_assert_eq!((counts, world.shown()), (vec![1, 1, 2], ("consumer", "Stable")));
    }
}

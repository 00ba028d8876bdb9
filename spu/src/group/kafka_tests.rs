//! Kafka clients of both protocols, a log, and coordinators that come and go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use plimsoll_proto::access::{Access, Caller};
use plimsoll_proto::feature::FeatureLevel;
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

const REBALANCE: Duration = Duration::from_secs(20);
const STEP: Duration = Duration::from_millis(250);

type Partitions = BTreeSet<PartitionId>;

fn of_t(indexes: impl IntoIterator<Item = u32>) -> Partitions {
    indexes.into_iter().map(|index| PartitionId { topic_id: TopicId([b't'; 16]), index }).collect()
}

/// One group `g`, its coordinator and its log.
struct World {
    coordinator: Coordinator,
    leader_epoch: u32,
    image: MetadataImage,
    now: Duration,
    kept: GroupOffsets,
    has_room: bool,
    /// Writes end only with [`World::finish_write`].
    is_slow: bool,
    writing: Option<(GroupValue, Option<Bytes>)>,
    writes: usize,
    answers: Vec<Answer>,
    /// Partitions in the last answer to a member of the SDK.
    told_sdk: Partitions,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            coordinator: Coordinator::new(1, &BTreeMap::new(), Duration::ZERO),
            leader_epoch: 1,
            image: MetadataImage { feature_level: FeatureLevel::NEWEST, ..MetadataImage::empty() },
            now: Duration::ZERO,
            kept: GroupOffsets::default(),
            has_room: true,
            is_slow: false,
            writing: None,
            writes: 0,
            answers: Vec::new(),
            told_sdk: Partitions::new(),
        };
        world.create("t", 4);
        world
    }

    fn create(&mut self, name: &str, partitions: u32) {
        let id = TopicId([name.as_bytes()[0]; 16]);
        let partitions =
            (0..partitions).map(|index| v1::PartitionInfo { index, ..Default::default() }).collect();
        let topic = v1::TopicInfo {
            topic_id: id.to_bytes(),
            name: name.to_owned(),
            partitions,
            ..Default::default()
        };
        self.image.topics.insert(id, topic);
    }

    fn obey(&mut self, commands: Vec<Command>) {
        for command in commands {
            match command {
                Command::Kafka(answer) => self.answers.push(answer),
                Command::Answer(_, told) => {
                    self.told_sdk = told.map(|told| told.assigned).unwrap_or_default()
                }
                Command::Note(_, value, members) => {
                    assert!(self.writing.replace((value, members)).is_none(), "two writes at once");
                    self.writes += 1;
                }
            }
        }
        if !self.is_slow {
            self.finish_write();
        }
    }

    /// Puts the write in flight into the log, without telling the coordinator.
    fn store(&mut self) -> Option<Written> {
        let (value, members) = self.writing.take()?;
        let written =
            if members.is_some() && !self.has_room { Written::WithoutMembers } else { Written::All };
        (self.kept.group, self.kept.members) = (Some(value), members.filter(|_| self.has_room));
        Some(written)
    }

    fn finish_write(&mut self) {
        if let Some(written) = self.store() {
            self.report(Ok(written));
        }
    }

    fn report(&mut self, result: Result<Written, ErrorDetail>) {
        let commands = self.coordinator.noted("g", result, self.now, &self.image);
        self.obey(commands);
    }

    fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now += STEP;
            let commands = self.coordinator.tick(self.now, &self.image);
            self.obey(commands);
        }
    }

    /// A write that is still in flight is lost.
    fn move_coordinator(&mut self) {
        (self.leader_epoch, self.writing) = (self.leader_epoch + 1, None);
        let next =
            Coordinator::new(self.leader_epoch, &[("g".to_owned(), self.kept.clone())].into(), self.now);
        self.answers.extend(std::mem::replace(&mut self.coordinator, next).let_go().1);
    }

    fn send(&mut self, beat: &ConsumerBeat, ticket: u64) {
        let commands = self.coordinator.consumer_beat("g", beat, ticket, self.now, &self.image);
        self.obey(commands);
    }

    fn beat(&mut self, beat: ConsumerBeat) -> Result<ConsumerTold, Refusal> {
        self.send(&beat, 0);
        match self.answers.pop() {
            Some(Answer::Told(_, told)) => told,
            other => panic!("{other:?}"),
        }
    }

    /// Two members of the new protocol, with two partitions each.
    fn two(&mut self, a: ConsumerBeat, b: ConsumerBeat) -> (ConsumerTold, ConsumerTold) {
        let first = self.beat(a).expect("a joins");
        let second = self.beat(b).expect("b joins");
        assert_eq!((first.assigned.len(), second.assigned.len()), (4, 0));
        let less = self.beat(stays("a", first.epoch)).expect("a stays");
        assert_eq!(
            (less.epoch, less.assigned.len()),
            (first.epoch, 2),
            "it keeps its epoch until it has let go"
        );
        assert_eq!(self.beat(stays("b", second.epoch)), Ok(second.clone()), "a still reads them");
        let a = self
            .beat(ConsumerBeat { owned: Some(less.assigned), ..stays("a", first.epoch) })
            .expect("a stays");
        let b = self.beat(stays("b", second.epoch)).expect("b stays");
        assert_eq!((a.epoch, &a.assigned | &b.assigned), (b.epoch, of_t(0..4)));
        (a, b)
    }

    fn join(&mut self, id: &str, owned: &Partitions) {
        let mut subscription = BytesMut::from(&b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff"[..]);
        let partitions = write_assignment(0, owned.iter(), &self.image);
        subscription.put_slice(&partitions[2..partitions.len() - 4]);
        let is_known = self.coordinator.describe("g", self.now, &self.image);
        let is_known =
            is_known.is_some_and(|(_, members)| members.iter().any(|member| member.member_id == id));
        let asked = JoinRequest {
            member_id: if is_known { id } else { "" }.to_owned(),
            new_id: id.to_owned(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![("range".to_owned(), subscription.freeze())],
            session: Duration::from_secs(30),
            rebalance: REBALANCE,
            ..JoinRequest::default()
        };
        let commands = self.coordinator.join("g", asked, 0, self.now, &self.image);
        self.obey(commands);
    }

    /// The generation in the answers to joins.
    fn joined(&mut self) -> i32 {
        match std::mem::take(&mut self.answers).pop() {
            Some(Answer::Joined(_, Ok(joined))) => joined.generation,
            other => panic!("{other:?}"),
        }
    }

    fn send_sync(&mut self, id: &str, generation: i32, parts: &[(&str, Partitions)]) {
        let part = |(id, part): &(&str, Partitions)| {
            ((*id).to_owned(), write_assignment(0, part.iter(), &self.image))
        };
        let assignments = parts.iter().map(part).collect();
        let asked =
            SyncRequest { member_id: id.to_owned(), generation, assignments, ..SyncRequest::default() };
        let commands = self.coordinator.sync("g", asked, 0, self.now, &self.image);
        self.obey(commands);
    }

    fn sync(&mut self, id: &str, generation: i32, parts: &[(&str, Partitions)]) -> Partitions {
        self.send_sync(id, generation, parts);
        match self.answers.pop() {
            Some(Answer::Synced(_, Ok(bytes))) => assigned(bytes, &self.image),
            other => panic!("{other:?}"),
        }
    }

    /// A classic group in its first generation, in which `a` and `b` have two partitions each.
    fn two_classic(&mut self) {
        self.join("a", &of_t([]));
        self.join("b", &of_t([]));
        self.pass(Duration::from_secs(1));
        assert_eq!(self.joined(), 1);
        assert_eq!(self.sync("a", 1, &[("a", of_t(0..2)), ("b", of_t(2..4))]), of_t(0..2));
    }

    fn classic_beat(&mut self, id: &str, generation: i32) -> Result<(), Refusal> {
        self.coordinator.beat("g", &member(id, generation), self.now)
    }

    fn leave(&mut self, id: &str) {
        let commands = self.coordinator.leave("g", &member(id, -1), 0, self.now, &self.image);
        self.obey(commands);
    }

    /// The lowest epoch with which the offsets would be stored.
    fn commit(&mut self, id: &str, epoch: i32, partitions: &Partitions) -> Result<u64, Refusal> {
        let epochs = self.coordinator.may_commit_of("g", &member(id, epoch), partitions, self.now)?;
        Ok(epochs.into_values().min().unwrap_or(0))
    }

    /// Type and state.
    fn shown(&self) -> (&'static str, &'static str) {
        match self
            .coordinator
            .describe_kafka("g", &self.image)
            .or_else(|| KafkaGroup::of_stored(&self.kept, 0))
        {
            Some(KafkaGroup::Classic(group)) => ("classic", group.state),
            Some(KafkaGroup::Consumer(group)) => ("consumer", group.state),
            None => ("none", "Dead"),
        }
    }
}

fn member(id: &str, generation: i32) -> KafkaMember {
    KafkaMember { id: id.to_owned(), instance_id: None, generation }
}

/// A heartbeat in which nothing has changed.
fn stays(id: &str, epoch: i32) -> ConsumerBeat {
    ConsumerBeat {
        member_id: id.to_owned(),
        epoch,
        instance_id: None,
        rack: None,
        rebalance: None,
        topics: None,
        pattern: None,
        assignor: None,
        owned: None,
        client: String::new(),
        host: String::new(),
        scope: Access::default().scope(&Caller::Trusted),
    }
}

/// A heartbeat with all fields.
fn full(id: &str, epoch: i32, owned: &Partitions) -> ConsumerBeat {
    let topics = Some(["t".to_owned()].into());
    ConsumerBeat { topics, owned: Some(owned.clone()), rebalance: Some(REBALANCE), ..stays(id, epoch) }
}

fn joins(id: &str) -> ConsumerBeat {
    full(id, 0, &of_t([]))
}

fn permanent(instance: &str, beat: ConsumerBeat) -> ConsumerBeat {
    ConsumerBeat { instance_id: Some(instance.to_owned()), ..beat }
}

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
    for (level, has_room) in [(FeatureLevel::from_wire(2), true), (FeatureLevel::NEWEST, false)] {
        let mut world = World::new();
        (world.image.feature_level, world.has_room) = (level, has_room);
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
}

#[test]
fn members_are_stored_once_there_is_room_or_the_level_allows_it() {
    for lacks_room in [true, false] {
        let mut world = World::new();
        world.has_room = !lacks_room;
        world.image.feature_level = FeatureLevel::from_wire(if lacks_room { 3 } else { 2 });
        world.two_classic();
        (world.has_room, world.image.feature_level) = (true, FeatureLevel::NEWEST);
        for _ in 0..3 {
            world.pass(Duration::from_secs(25));
            assert_eq!((world.classic_beat("a", 1), world.classic_beat("b", 1)), (Ok(()), Ok(())));
        }
        world.move_coordinator();
        assert_eq!(world.classic_beat("a", 1), Ok(()));
    }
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

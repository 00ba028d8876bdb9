//! A coordinator with its log, and the requests of Kafka clients.

use super::*;

pub(super) const REBALANCE: Duration = Duration::from_secs(20);
pub(super) const STEP: Duration = Duration::from_millis(250);

pub(super) type Partitions = BTreeSet<PartitionId>;

pub(super) fn of_t(indexes: impl IntoIterator<Item = u32>) -> Partitions {
    indexes.into_iter().map(|index| PartitionId { topic_id: TopicId([b't'; 16]), index }).collect()
}

/// One group `g`, its coordinator and its log.
pub(super) struct World {
    pub(super) coordinator: Coordinator,
    pub(super) leader_epoch: u32,
    pub(super) image: MetadataImage,
    pub(super) now: Duration,
    pub(super) kept: GroupOffsets,
    pub(super) has_room: bool,
    /// Writes end only with [`World::finish_write`].
    pub(super) is_slow: bool,
    pub(super) writing: Option<(GroupValue, Option<Bytes>)>,
    pub(super) writes: usize,
    pub(super) answers: Vec<Answer>,
    /// Partitions in the last answer to a member of the SDK.
    pub(super) told_sdk: Partitions,
}

impl World {
    pub(super) fn new() -> Self {
        let mut world = Self {
            coordinator: Coordinator::new(1, &BTreeMap::new(), Duration::ZERO),
            leader_epoch: 1,
            image: MetadataImage::empty(),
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

    pub(super) fn create(&mut self, name: &str, partitions: u32) {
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

    pub(super) fn obey(&mut self, commands: Vec<Command>) {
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
    pub(super) fn store(&mut self) -> Option<Written> {
        let (value, members) = self.writing.take()?;
        let written =
            if members.is_some() && !self.has_room { Written::WithoutMembers } else { Written::All };
        (self.kept.group, self.kept.members) = (Some(value), members.filter(|_| self.has_room));
        Some(written)
    }

    pub(super) fn finish_write(&mut self) {
        if let Some(written) = self.store() {
            self.report(Ok(written));
        }
    }

    pub(super) fn report(&mut self, result: Result<Written, ErrorDetail>) {
        let commands = self.coordinator.noted("g", result, self.now, &self.image);
        self.obey(commands);
    }

    pub(super) fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now += STEP;
            let commands = self.coordinator.tick(self.now, &self.image);
            self.obey(commands);
        }
    }

    /// A write that is still in flight is lost.
    pub(super) fn move_coordinator(&mut self) {
        (self.leader_epoch, self.writing) = (self.leader_epoch + 1, None);
        let next =
            Coordinator::new(self.leader_epoch, &[("g".to_owned(), self.kept.clone())].into(), self.now);
        self.answers.extend(std::mem::replace(&mut self.coordinator, next).let_go().1);
    }

    pub(super) fn send(&mut self, beat: &ConsumerBeat, ticket: u64) {
        let commands = self.coordinator.consumer_beat("g", beat, ticket, self.now, &self.image);
        self.obey(commands);
    }

    pub(super) fn beat(&mut self, beat: ConsumerBeat) -> Result<ConsumerTold, Refusal> {
        self.send(&beat, 0);
        match self.answers.pop() {
            Some(Answer::Told(_, told)) => told,
            other => panic!("{other:?}"),
        }
    }

    /// Two members of the new protocol, with two partitions each.
    pub(super) fn two(&mut self, a: ConsumerBeat, b: ConsumerBeat) -> (ConsumerTold, ConsumerTold) {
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

    pub(super) fn join(&mut self, id: &str, owned: &Partitions) {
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
    pub(super) fn joined(&mut self) -> i32 {
        match std::mem::take(&mut self.answers).pop() {
            Some(Answer::Joined(_, Ok(joined))) => joined.generation,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn send_sync(&mut self, id: &str, generation: i32, parts: &[(&str, Partitions)]) {
        let part = |(id, part): &(&str, Partitions)| {
            ((*id).to_owned(), write_assignment(0, part.iter(), &self.image))
        };
        let assignments = parts.iter().map(part).collect();
        let asked =
            SyncRequest { member_id: id.to_owned(), generation, assignments, ..SyncRequest::default() };
        let commands = self.coordinator.sync("g", asked, 0, self.now, &self.image);
        self.obey(commands);
    }

    pub(super) fn sync(&mut self, id: &str, generation: i32, parts: &[(&str, Partitions)]) -> Partitions {
        self.send_sync(id, generation, parts);
        match self.answers.pop() {
            Some(Answer::Synced(_, Ok(bytes))) => assigned(bytes, &self.image),
            other => panic!("{other:?}"),
        }
    }

    /// A classic group in its first generation, in which `a` and `b` have two partitions each.
    pub(super) fn two_classic(&mut self) {
        self.join("a", &of_t([]));
        self.join("b", &of_t([]));
        self.pass(Duration::from_secs(1));
        assert_eq!(self.joined(), 1);
        assert_eq!(self.sync("a", 1, &[("a", of_t(0..2)), ("b", of_t(2..4))]), of_t(0..2));
    }

    pub(super) fn classic_beat(&mut self, id: &str, generation: i32) -> Result<(), Refusal> {
        self.coordinator.beat("g", &member(id, generation), self.now)
    }

    pub(super) fn leave(&mut self, id: &str) {
        let commands = self.coordinator.leave("g", &member(id, -1), 0, self.now, &self.image);
        self.obey(commands);
    }

    /// The lowest epoch with which the offsets would be stored.
    pub(super) fn commit(&mut self, id: &str, epoch: i32, partitions: &Partitions) -> Result<u64, Refusal> {
        let epochs = self.coordinator.may_commit_of("g", &member(id, epoch), partitions, self.now)?;
        Ok(epochs.into_values().min().unwrap_or(0))
    }

    /// Type and state.
    pub(super) fn shown(&self) -> (&'static str, &'static str) {
        match self
            .coordinator
            .describe_kafka("g", &self.image)
            .or_else(|| KafkaGroup::of_stored(&self.kept, 0))
        {
            Some(KafkaGroup::Classic(group)) => ("classic", group.state),
            Some(KafkaGroup::Consumer(group)) => ("consumer", group.state),
            Some(KafkaGroup::Share(group)) => ("share", group.state),
            None => ("none", "Dead"),
        }
    }
}

pub(super) fn member(id: &str, generation: i32) -> KafkaMember {
    KafkaMember { id: id.to_owned(), instance_id: None, generation }
}

/// A heartbeat in which nothing has changed.
pub(super) fn stays(id: &str, epoch: i32) -> ConsumerBeat {
    ConsumerBeat {
        member_id: id.to_owned(),
        epoch,
        instance_id: None,
        rack: None,
        session: Duration::from_secs(45),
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
pub(super) fn full(id: &str, epoch: i32, owned: &Partitions) -> ConsumerBeat {
    let topics = Some(["t".to_owned()].into());
    ConsumerBeat { topics, owned: Some(owned.clone()), rebalance: Some(REBALANCE), ..stays(id, epoch) }
}

pub(super) fn joins(id: &str) -> ConsumerBeat {
    full(id, 0, &of_t([]))
}

pub(super) fn permanent(instance: &str, beat: ConsumerBeat) -> ConsumerBeat {
    ConsumerBeat { instance_id: Some(instance.to_owned()), ..beat }
}

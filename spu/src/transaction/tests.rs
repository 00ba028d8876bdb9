//! The coordinator with a store and participants that answer at once.

use std::collections::{BTreeMap, VecDeque};

use plimsoll_proto::batch::Decision::{self, Abort, Commit};
use plimsoll_proto::ids::{PartitionId, ProducerEpoch, ProducerId, TopicId};
use plimsoll_proto::transaction::Producer;
use plimsoll_proto::v1::ErrorDetail;
use plimsoll_proto::v1::Reason::{self, InvalidTransactionState, ProducerFenced, UnknownTransactionalId};

use super::coordinator::{Command, Coordinator, IDLE_MS_MAX};
use super::entry::{Entry, Participant, State};
use super::rules::{ConnectionNumber, EARLY_COMMIT_MS, EPOCH_LAST, End, PARTICIPANTS_MAX, Request};

const TIMEOUT_MS: u32 = 3_600_000;
const LAST: i16 = EPOCH_LAST.0;

fn producer((id, epoch): (i64, i16)) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

pub(super) fn partition(index: u32) -> Participant {
    Participant::Partition(PartitionId { topic_id: TopicId([u8::from(index.is_multiple_of(2)); 16]), index })
}

#[derive(Default)]
struct Node {
    coordinator: Coordinator,
    store: BTreeMap<String, Entry>,
    /// Producer id, epoch and decision of each marker.
    markers: Vec<(i64, i16, Decision)>,
    last_id: i64,
    now_ms: u64,
    /// The store refuses a new id if it has this many.
    ids_max: Option<usize>,
    /// Bytes that all keys of the store may take.
    limit_bytes: u64,
}

type Answered = Result<(i64, i16), Reason>;

impl Node {
    /// A node whose id has this producer.
    fn with(epoch: i16) -> Self {
        let mut node = Self::default();
        assert_eq!(node.init(None), Ok((1, 0)));
        node.store.get_mut("id").expect("it is stored").producer.epoch = ProducerEpoch(epoch);
        node.restart();
        node
    }

    fn restart(&mut self) {
        let (coordinator, commands) = Coordinator::new(self.store.clone(), self.now_ms);
        self.coordinator = coordinator;
        self.obey(commands);
    }

    fn obey(&mut self, commands: Vec<Command>) -> Option<Answered> {
        let (mut commands, mut answer) = (VecDeque::from(commands), None);
        while let Some(command) = commands.pop_front() {
            match command {
                Command::Answer(_, given) => {
                    let given = given.map(|given| (given.producer.id.0, given.producer.epoch.0));
                    answer = Some(given.map_err(|detail| detail.reason()));
                }
                Command::Store(id, _)
                    if !self.store.contains_key(&id) && Some(self.store.len()) == self.ids_max =>
                {
                    let full = ErrorDetail {
                        limit: self.limit_bytes,
                        ..ErrorDetail::not_written(Reason::OffsetsFull, "")
                    };
                    commands.extend(self.coordinator.stored(&id, Err(full), self.now_ms));
                }
                Command::Store(id, value) => {
                    self.store.remove(&id);
                    self.store
                        .extend(value.map(|bytes| (id.clone(), Entry::decode(&bytes).expect("an entry"))));
                    commands.extend(self.coordinator.stored(&id, Ok(()), self.now_ms));
                }
                Command::Tell(id, ending, _) => {
                    self.markers.push((ending.producer.id.0, ending.producer.epoch.0, ending.decision));
                    commands.extend(self.coordinator.told(&id, self.now_ms));
                }
                Command::FetchId(id) => {
                    self.last_id += 1;
                    commands.extend(self.coordinator.fetched_id(
                        &id,
                        Ok(ProducerId(self.last_id)),
                        self.now_ms,
                    ));
                }
            }
        }
        answer
    }

    fn ask(&mut self, request: Request) -> Answered {
        let commands = self.coordinator.request("id", request, 1, self.now_ms);
        self.obey(commands).expect("an answer")
    }

    fn init_named(&mut self, id: &str) -> Answered {
        let request = Request::Init { timeout_ms: TIMEOUT_MS, current: None };
        let commands = self.coordinator.request(id, request, 1, self.now_ms);
        self.obey(commands).expect("an answer")
    }

    fn init(&mut self, current: Option<(i64, i16)>) -> Answered {
        self.ask(Request::Init { timeout_ms: TIMEOUT_MS, current: current.map(producer) })
    }

    fn add(&mut self, by: (i64, i16)) -> Answered {
        self.ask(Request::Add {
            producer: producer(by),
            participants: [partition(0)].into(),
            connection: None,
        })
    }

    fn end(&mut self, by: (i64, i16), decision: Decision) -> Answered {
        self.ask(Request::End(End { producer: producer(by), decision, keeps_epoch_on: None }))
    }

    fn end_in_epoch(&mut self, by: (i64, i16), decision: Decision) -> Answered {
        self.ask(Request::End(End {
            producer: producer(by),
            decision,
            keeps_epoch_on: Some(ConnectionNumber(0)),
        }))
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        let commands = self.coordinator.tick(self.now_ms);
        self.obey(commands);
    }
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_the_former_one_can_not_come_back() {
    let mut node = Node::with(0);
    assert_eq!(node.add((1, 0)), Ok((1, 0)));
    assert_eq!(node.init(None), Ok((1, 2)));
    assert_eq!(node.markers, [(1, 1, Abort)]);
    let answers = [
        node.add((1, 0)),
        node.end((1, 0), Abort),
        node.end_in_epoch((1, 0), Commit),
        node.init(Some((1, 0))),
    ];
    assert_eq!(answers, [Err(ProducerFenced); 4]);
    assert_eq!(node.add((9, 2)), Err(UnknownTransactionalId));
}

/// Flink takes a new id for each checkpoint.
#[test]
fn a_year_of_new_ids_fits_because_the_oldest_finished_ones_give_way() {
    let mut node = Node { ids_max: Some(500), limit_bytes: 75_000, ..Node::default() };
    for checkpoint in 0..365 * 24 * 12 {
        assert!(node.init_named(&format!("job-{checkpoint:06}")).is_ok(), "checkpoint {checkpoint}");
        node.pass(300_000);
    }
    let newest = (0..490).map(|back| format!("job-{:06}", 365 * 24 * 12 - 1 - back));
    assert!(newest.into_iter().all(|id| node.store.contains_key(&id)));
}

#[test]
fn no_id_gives_way_if_its_transaction_is_open_or_if_offsets_fill_the_store() {
    let mut open = Node { ids_max: Some(1), limit_bytes: 100, ..Node::with(0) };
    assert_eq!(open.add((1, 0)), Ok((1, 0)));
    assert_eq!(open.init_named("new"), Err(Reason::OffsetsFull));
    assert_eq!(open.end((1, 0), Commit), Ok((1, 1)));
    open.pass(60_000);
    assert!(open.init_named("new").is_ok());

    let mut offsets = Node { ids_max: Some(1), limit_bytes: 1 << 20, ..Node::with(0) };
    assert_eq!(offsets.init_named("new"), Err(Reason::OffsetsFull));
}

/// KIP-360.
#[test]
fn a_producer_may_ask_for_its_next_epoch_and_repeat_that() {
    let mut node = Node::with(4);
    assert_eq!([node.init(Some((1, 4))), node.init(Some((1, 4)))], [Ok((1, 5)); 2]);
    assert_eq!(node.add((1, 5)), Ok((1, 5)));
    assert_eq!(node.init(Some((1, 4))), Err(ProducerFenced), "a late request aborts nothing");
    assert_eq!([node.init(Some((1, 5))), node.init(Some((1, 5)))], [Ok((1, 6)); 2]);
    assert_eq!(node.markers, [(1, 6, Abort)]);
}

#[test]
fn a_transaction_times_out_under_any_coordinator_and_its_producer_can_go_on() {
    let mut node = Node::with(0);
    assert_eq!(node.add((1, 0)), Ok((1, 0)));
    node.pass(u64::from(TIMEOUT_MS) - 1);
    node.restart();
    node.pass(0);
    assert_eq!(node.markers, []);
    node.pass(1);
    assert_eq!(node.markers, [(1, 1, Abort)]);
    assert_eq!([node.add((1, 0)), node.end_in_epoch((1, 0), Commit)], [Err(ProducerFenced); 2]);
    assert_eq!(node.end((1, 0), Commit), Err(InvalidTransactionState));
    assert_eq!([node.end((1, 0), Abort), node.init(Some((1, 0)))], [Ok((1, 1)); 2]);
}

#[test]
fn a_commit_that_overtakes_its_records_may_be_repeated() {
    for before in [Commit, Abort] {
        let mut node = Node::with(0);
        assert_eq!(node.add((1, 0)).and(node.end((1, 0), before)), Ok((1, 1)));
        assert_eq!(node.end((1, 1), Commit), Err(Reason::CoordinatorBusy));
        assert_eq!(node.add((1, 1)).and(node.end((1, 1), Commit)), Ok((1, 2)));
        assert_eq!(node.markers, [(1, 1, before), (1, 2, Commit)]);
        node.pass(EARLY_COMMIT_MS);
        assert_eq!(node.end((1, 2), Commit), Err(InvalidTransactionState), "no records have come");
    }
    // The markers of the transaction before take long.
    let mut node = Node::with(0);
    assert_eq!(node.add((1, 0)), Ok((1, 0)));
    let commit = End { producer: producer((1, 0)), decision: Commit, keeps_epoch_on: None };
    node.coordinator.request("id", Request::End(commit), 0, 0);
    node.coordinator.stored("id", Ok(()), 0);
    node.pass(EARLY_COMMIT_MS);
    assert_eq!(node.end((1, 1), Commit), Err(Reason::CoordinatorBusy));
}

#[test]
fn a_wrong_clock_at_a_takeover_neither_shortens_a_timeout_nor_stops_it() {
    let year_ms = 52 * IDLE_MS_MAX;
    for (began_ms, now_ms, is_cluster_time) in [(0, year_ms, false), (year_ms, 0, true)] {
        let mut node = Node { now_ms: began_ms, ..Node::default() };
        assert_eq!(node.init(None).and(node.add((1, 0))), Ok((1, 0)));
        node.now_ms = now_ms;
        node.store.values_mut().for_each(|entry| entry.take_over(now_ms, is_cluster_time));
        node.restart();
        assert_eq!(node.coordinator.next_tick_ms(), Some(now_ms + u64::from(TIMEOUT_MS)));
    }
}

#[test]
fn a_wrong_clock_before_cluster_time_neither_shortens_a_timeout_nor_stops_it() {
    let year_ms = 52 * IDLE_MS_MAX;
    for (own_ms, cluster_ms) in [(0, year_ms), (year_ms, 0)] {
        let mut node = Node { now_ms: own_ms, ..Node::default() };
        assert_eq!(node.init(None).and(node.add((1, 0))).and(node.init_named("idle")), Ok((2, 0)));
        node.now_ms = cluster_ms;
        let commands = node.coordinator.on_cluster_time(cluster_ms);
        node.obey(commands);
        node.pass(u64::from(TIMEOUT_MS) - 1);
        assert_eq!((node.store.len(), node.markers.len()), (2, 0));
        node.pass(1);
        assert_eq!(node.markers, [(1, 1, Abort)]);
    }
}

#[test]
fn an_operator_aborts_only_an_open_transaction_and_its_producer_stays_fenced() {
    let mut node = Node::with(0);
    assert_eq!([node.ask(Request::Abort), node.add((1, 0))], [Ok((1, 0)); 2]);
    assert_eq!(node.ask(Request::Abort), Ok((1, 1)));
    assert_eq!([node.end((1, 0), Abort), node.init(Some((1, 0)))], [Err(ProducerFenced); 2]);
    assert_eq!(node.markers, [(1, 1, Abort)]);
}

/// KAFKA-19367 and KAFKA-20090.
#[test]
fn a_new_producer_id_follows_the_last_epoch() {
    type Way = fn(&mut Node) -> Answered;
    let ways: [(Way, Decision); 5] = [
        (|node| node.end((1, LAST), Commit).and(node.end((1, LAST), Commit)), Commit),
        (|node| node.init(None), Abort),
        (|node| node.init(Some((1, LAST))).and(node.init(Some((1, LAST)))), Abort),
        (
            |node| {
                node.pass(TIMEOUT_MS.into());
                assert_eq!(node.last_id, 1, "a timeout needs no controller");
                assert_eq!(node.add((1, i16::MAX)), Err(ProducerFenced));
                node.init(None)
            },
            Abort,
        ),
        (
            |node| {
                node.pass(TIMEOUT_MS.into());
                node.end((1, LAST), Abort)
            },
            Abort,
        ),
    ];
    for (way, decision) in ways {
        let mut node = Node::with(LAST);
        assert_eq!(node.add((1, LAST)), Ok((1, LAST)));
        assert_eq!(way(&mut node), Ok((2, 0)));
        assert_eq!(node.markers, [(1, i16::MAX, decision)]);
        assert_eq!(node.add((2, 0)), Ok((2, 0)));
    }
    assert_eq!(Node::with(LAST - 1).init(None), Ok((1, LAST)));
    assert_eq!(Node::with(LAST).init(None), Ok((2, 0)));
    assert_eq!(Node::with(LAST).end((1, LAST), Abort), Ok((2, 0)));
}

#[test]
fn the_end_of_a_transaction_is_stored_later_and_an_idle_id_expires() {
    let mut node = Node::with(0);
    assert_eq!(node.add((1, 0)).and(node.end((1, 0), Commit)), Ok((1, 1)));
    assert_eq!(node.store["id"].state, State::Ending(Commit));
    node.pass(IDLE_MS_MAX - 1);
    assert_eq!((node.store["id"].state, node.store["id"].participants.len()), (State::Ended(Commit), 0));
    node.pass(0);
    assert_eq!(node.store.len(), 1);
    node.pass(1);
    assert_eq!((node.store.len(), node.coordinator.next_tick_ms()), (0, None));
    assert_eq!([node.add((1, 1)), node.init(None)], [Err(UnknownTransactionalId), Ok((2, 0))]);
}

#[test]
fn participants_are_limited_and_survive_the_store() {
    let mut node = Node::with(0);
    let most = u32::try_from(PARTICIPANTS_MAX).expect("small");
    let add = |participants| Request::Add { producer: producer((1, 0)), participants, connection: None };
    let all = (1..most).map(partition).chain([Participant::Group("gr\u{fc}n".to_owned())]).collect();
    assert_eq!([node.ask(add(all)), node.add((1, 0))], [Ok((1, 0)), Err(Reason::RecordTooLarge)]);
    assert!(node.coordinator.entry("id") == node.store.get("id"));
    let bytes = node.store["id"].encode();
    assert_eq!(
        [&bytes[..bytes.len() - 1], &bytes[..60], &bytes[..48], &[9; 49]].map(Entry::decode),
        [None, None, None, None]
    );
}

#[test]
fn partitions_that_are_added_during_a_write_share_the_next_one() {
    let mut node = Node::with(0);
    let add = |index, epoch| Request::Add {
        producer: producer((1, epoch)),
        participants: [partition(index)].into(),
        connection: None,
    };
    let mut commands = Vec::new();
    for (ticket, request) in (0..).zip([add(0, 0), add(1, 0), add(2, 0), add(3, 0), add(4, 9)]) {
        commands.extend(node.coordinator.request("id", request, ticket, 0));
    }
    for _ in 0..2 {
        commands.extend(node.coordinator.stored("id", Ok(()), 0));
    }
    let is_added = |command: &&Command| matches!(command, Command::Answer(_, Ok(_)));
    assert_eq!(commands.iter().filter(is_added).count(), 4);
    assert_eq!(node.coordinator.entry("id").map(|entry| entry.participants.len()), Some(4));
}

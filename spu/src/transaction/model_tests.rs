//! Seeded runs of the coordinator. Clients compete for two ids and repeat their requests. Requests come late, the store
//! refuses writes, and the coordinator is replaced between any two steps. `PLIMSOLL_SEED=N` replays one run.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use plimsoll_host::Random;
use plimsoll_proto::batch::Decision;
use plimsoll_proto::ids::{ProducerEpoch, ProducerId};
use plimsoll_proto::transaction::Producer;
use plimsoll_proto::v1::{ErrorDetail, Reason};

use super::coordinator::{Command, Coordinator, IDLE_MS_MAX, Ticket};
use super::entry::{Entry, Participant, State};
use super::rules::{Answer, ConnectionNumber, EPOCH_LAST, End, Request};
use super::tests::partition;

const IDS: [&str; 2] = ["a", "b"];
const TIMEOUT_MS: u32 = 20_000;

/// Producer id and serial number.
type Key = (ProducerId, u64);

#[derive(Default)]
struct Transaction {
    /// The participants that a client has heard of.
    added: BTreeSet<Participant>,
    /// The decision that the client has sent.
    asked: Option<Decision>,
    /// The decision that the client has heard, or that a participant has got.
    decided: Option<Decision>,
    told: BTreeSet<Participant>,
}

#[derive(Default)]
struct Client {
    id: &'static str,
    keeps_epoch: bool,
    connection: u64,
    producer: Option<Producer>,
    open: Option<Key>,
    /// The request that it repeats until it has a final answer.
    request: Option<Request>,
    /// Its latest attempt.
    ticket: Option<Ticket>,
}

struct World {
    random: Random,
    now_ms: u64,
    coordinator: Coordinator,
    store: BTreeMap<String, Bytes>,
    is_store_full: bool,
    commands: Vec<Command>,
    network: Vec<(&'static str, Request, Ticket)>,
    unanswered: BTreeSet<Ticket>,
    clients: Vec<Client>,
    transactions: BTreeMap<Key, Transaction>,
    /// The client to which each producer was given.
    owners: BTreeMap<Producer, usize>,
    /// Source of tickets, connections and producer ids.
    counter: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let client = |n: usize| Client {
            id: IDS[n % 2],
            keeps_epoch: (seed >> n).is_multiple_of(2),
            ..Client::default()
        };
        let nearly_used_up = Entry {
            state: State::Empty,
            producer: Producer { id: ProducerId(0), epoch: ProducerEpoch(EPOCH_LAST.0 - 3) },
            previous: None,
            serial: 0,
            timeout_ms: TIMEOUT_MS,
            began_ms: 0,
            changed_ms: 0,
            participants: BTreeSet::new(),
        };
        let mut world = Self {
            random: Random::seeded(seed),
            now_ms: 1,
            coordinator: Coordinator::default(),
            store: [(IDS[1].to_owned(), nearly_used_up.encode())].into(),
            is_store_full: false,
            commands: Vec::new(),
            network: Vec::new(),
            unanswered: BTreeSet::new(),
            clients: (0..3).map(client).collect(),
            transactions: BTreeMap::new(),
            owners: BTreeMap::new(),
            counter: 0,
        };
        world.replace_coordinator();
        world
    }

    fn below(&self, bound: usize) -> usize {
        usize::try_from(self.random.below(bound as u64)).expect("below the bound")
    }

    fn count(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn step(&mut self) {
        match self.below(100) {
            0 => self.replace_coordinator(),
            1 => self.is_store_full = self.below(4) == 0,
            2..6 => self.pass(self.random.below(2500)),
            6..30 => self.send(self.below(self.clients.len())),
            30..55 if !self.network.is_empty() => {
                // Mostly the latest one, so that some are very late.
                let at =
                    if self.below(6) == 0 { self.below(self.network.len()) } else { self.network.len() - 1 };
                let (id, request, ticket) = self.network.remove(at);
                self.unanswered.insert(ticket);
                self.commands.extend(self.coordinator.request(id, request, ticket, self.now_ms));
            }
            _ => self.obey_one(),
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        self.commands.extend(self.coordinator.tick(self.now_ms));
    }

    /// Writes that are under way may survive. Requests end with their connections, except those of the SDK's kind.
    fn replace_coordinator(&mut self) {
        for command in std::mem::take(&mut self.commands) {
            if let (Command::Store(id, value), 0) = (command, self.below(2)) {
                self.write(&id, value);
            }
        }
        self.network.retain(|(_, request, _)| {
            !matches!(
                request,
                Request::Add { connection: Some(_), .. } | Request::End(End { keeps_epoch_on: Some(_), .. })
            )
        });
        self.unanswered.clear();
        let entries =
            self.store.iter().map(|(id, bytes)| (id.clone(), Entry::decode(bytes).expect("an entry")));
        (self.coordinator, self.commands) = Coordinator::new(entries, self.now_ms);
    }

    fn send(&mut self, n: usize) {
        let (ticket, choice) = (self.count(), self.below(20));
        let client = &mut self.clients[n];
        match client.ticket {
            Some(_) if choice > 4 => return,
            // It gives up on its attempt, and connects again.
            Some(_) => client.connection = ticket,
            None => {}
        }
        let on = client.keeps_epoch.then_some(ConnectionNumber(client.connection));
        let request = client.request.take().unwrap_or_else(|| match (client.producer, client.open) {
            (None, _) => Request::Init { timeout_ms: TIMEOUT_MS, current: None },
            (current, _) if choice == 0 => Request::Init { timeout_ms: TIMEOUT_MS, current },
            (Some(producer), Some(open)) if choice > 8 => {
                let decision = if choice > 12 { Decision::Commit } else { Decision::Abort };
                self.transactions.entry(open).or_default().asked = Some(decision);
                Request::End(End { producer, decision, keeps_epoch_on: on })
            }
            (Some(producer), _) => {
                let participants = [partition(u32::try_from(choice % 4).expect("small"))].into();
                Request::Add { producer, participants, connection: on }
            }
        });
        let request = match request {
            Request::Add { producer, participants, .. } => {
                Request::Add { producer, participants, connection: on }
            }
            Request::End(end) => Request::End(End { keeps_epoch_on: on, ..end }),
            other => other,
        };
        self.network.push((client.id, request.clone(), ticket));
        (client.request, client.ticket) = (Some(request), Some(ticket));
    }

    fn obey_one(&mut self) {
        if self.commands.is_empty() {
            return;
        }
        let (at, now_ms) = (self.below(self.commands.len()), self.now_ms);
        let next = match self.commands.remove(at) {
            Command::Answer(ticket, answer) => return self.hear(ticket, answer),
            Command::Store(id, value) => {
                let grows = value.as_ref().map(Bytes::len) > self.store.get(&id).map(Bytes::len);
                let state = value.as_ref().map(|bytes| Entry::decode(bytes).expect("an entry").state);
                assert!(
                    !grows || matches!(state, Some(State::Empty | State::Ongoing)),
                    "an ending needs room"
                );
                let result = if grows && self.is_store_full {
                    Err(ErrorDetail::not_written(Reason::OffsetsFull, ""))
                } else if self.below(20) == 0 {
                    Err(ErrorDetail::not_written(Reason::NotEnoughInSync, ""))
                } else {
                    self.write(&id, value);
                    Ok(())
                };
                self.coordinator.stored(&id, result, now_ms)
            }
            Command::Tell(id, ending, mut left) => {
                let stored = Entry::decode(&self.store[&id]).expect("an entry");
                assert_eq!((stored.state, stored.serial), (State::Ending(ending.decision), ending.serial));
                let transaction = self.transactions.entry((ending.producer.id, ending.serial)).or_default();
                transaction.decide(ending.decision);
                transaction.told.extend(left.pop_first());
                if left.is_empty() {
                    self.coordinator.told(&id, now_ms)
                } else {
                    vec![Command::Tell(id, ending, left)]
                }
            }
            Command::FetchId(id) => {
                let given = Ok(ProducerId(self.count().cast_signed()));
                let result = if self.below(5) == 0 {
                    Err(ErrorDetail::not_written(Reason::NoQuorum, ""))
                } else {
                    given
                };
                self.coordinator.fetched_id(&id, result, now_ms)
            }
        };
        self.commands.extend(next);
    }

    fn write(&mut self, id: &str, value: Option<Bytes>) {
        let before = self.store.remove(id).map(|bytes| Entry::decode(&bytes).expect("an entry"));
        let after = value.as_ref().map(|bytes| Entry::decode(bytes).expect("an entry"));
        if let Some(before) = before.filter(Entry::is_open)
            && after.is_none_or(|after| !after.is_open() || after.serial != before.serial)
        {
            let told = &self.transactions[&(before.producer.id, before.serial)].told;
            assert_eq!(*told, before.participants, "the store forgets a participant that has no marker");
        }
        self.store.extend(value.map(|bytes| (id.to_owned(), bytes)));
    }

    fn hear(&mut self, ticket: Ticket, answer: Result<Answer, Box<ErrorDetail>>) {
        assert!(self.unanswered.remove(&ticket), "a second answer");
        let Some(n) = self.clients.iter().position(|client| client.ticket == Some(ticket)) else { return };
        let client = &mut self.clients[n];
        client.ticket = None;
        let answer = match answer.map_err(|detail| detail.reason()) {
            Ok(answer) => answer,
            Err(Reason::CoordinatorBusy | Reason::OffsetsFull | Reason::NotEnoughInSync) => return,
            Err(reason) => {
                assert_ne!(reason, Reason::ExpectationFailed, "the client has used its newest connection");
                (client.request, client.producer, client.open) = (None, None, None);
                return;
            }
        };
        assert!(answer.producer.epoch <= EPOCH_LAST);
        assert_eq!(*self.owners.entry(answer.producer).or_insert(n), n, "two clients have the same producer");
        match client.request.take().expect("it has asked") {
            Request::Add { producer, participants, .. } => {
                let key = (producer.id, answer.serial);
                assert_eq!(*client.open.get_or_insert(key), key, "the transaction is torn");
                self.transactions.entry(key).or_default().added.extend(participants);
            }
            Request::End(end) => {
                let open = client.open.take().expect("it had begun");
                self.transactions.entry(open).or_default().decide(end.decision);
                assert_eq!(answer.producer == end.producer, client.keeps_epoch);
            }
            Request::Init { .. } | Request::Verify { .. } | Request::Abort => client.open = None,
        }
        client.producer = Some(answer.producer);
    }

    /// The clients go silent, and the store stays full. Returns the number of committed transactions.
    fn finish(mut self) -> usize {
        self.is_store_full = true;
        for _ in 0..1000 {
            while !self.commands.is_empty() {
                self.obey_one();
            }
            if self.coordinator.next_tick_ms().is_none() {
                break;
            }
            self.pass(IDLE_MS_MAX);
        }
        assert_eq!((self.store.len(), self.unanswered.len(), self.coordinator.entries().count()), (0, 0, 0));
        let used = self.transactions.values().filter(|transaction| !transaction.added.is_empty());
        let is_committed = |transaction: &&Transaction| {
            assert!(transaction.added.is_subset(&transaction.told), "a participant has no marker");
            let is_committed = transaction.decided == Some(Decision::Commit);
            assert!(
                !is_committed || transaction.asked == transaction.decided,
                "the client has not committed"
            );
            is_committed
        };
        used.filter(is_committed).count()
    }
}

impl Transaction {
    fn decide(&mut self, decision: Decision) {
        assert_eq!(*self.decided.get_or_insert(decision), decision, "a transaction has two results");
    }
}

#[test]
fn every_transaction_has_one_result_which_all_its_participants_get() {
    let only = std::env::var("PLIMSOLL_SEED").ok().map(|seed| seed.parse().expect("a number"));
    let mut commits = 0;
    for seed in only.map_or(0..200, |seed| seed..seed + 1) {
        let run = std::panic::catch_unwind(|| {
            let mut world = World::new(seed);
            (0..2000).for_each(|_| world.step());
            world.finish()
        });
        commits += run.unwrap_or_else(|_| panic!("replay with PLIMSOLL_SEED={seed}"));
    }
    assert!(only.is_some() || commits > 1000, "only {commits} commits");
}

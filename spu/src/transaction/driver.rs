//! The task that runs the coordinator of one partition. It is dropped, with all that it has begun, when the node no longer
//! leads the partition in that epoch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use plimsoll_host::Host;
use plimsoll_proto::ids::ProducerId;
use plimsoll_proto::v1::{self, ErrorDetail, Outcome, Reason};
use plimsoll_storage::offsets::Change;
use tokio::sync::{mpsc, oneshot};

use super::coordinator::{Command, Coordinator, Ticket};
use super::entry::Entry;
use super::participants::Participants;
use super::rules::{self, Answer, Request};
use crate::runtime::{LedOffsets, NodeHandle};

/// Timeout of one attempt to read or write the store.
const STORE_MAX: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(100);
/// Shortest and longest pause between two ticks. Cluster time may be set again, so the task never sleeps long.
const TICK_MS: (u64, u64) = (10, 1000);

/// Gets a producer id that nobody has used.
pub type ProducerIds = Arc<dyn Fn() -> BoxFuture<'static, Result<ProducerId, ErrorDetail>> + Send + Sync>;

pub(super) type Reply<T> = oneshot::Sender<Result<T, ErrorDetail>>;

pub(super) enum Job {
    Request(String, Request, Reply<Answer>),
    Describe(String, Reply<v1::TransactionInfo>),
    List { only_open: bool, reply: Reply<Vec<v1::TransactionInfo>> },
}

impl Job {
    fn refuse(self, detail: ErrorDetail) {
        // The caller may have gone, here and below.
        match self {
            Self::Request(_, _, reply) => drop(reply.send(Err(detail))),
            Self::Describe(_, reply) => drop(reply.send(Err(detail))),
            Self::List { reply, .. } => drop(reply.send(Err(detail))),
        }
    }
}

/// Result of a command.
enum Done {
    Stored(Result<(), ErrorDetail>),
    Told,
    FetchedId(Result<ProducerId, ErrorDetail>),
}

/// The parts of the node that coordinators use.
#[derive(Clone)]
pub(super) struct Surroundings {
    pub(super) host: Host,
    pub(super) node: NodeHandle,
    pub(super) participants: Participants,
    pub(super) producer_ids: ProducerIds,
}

struct Driver {
    around: Surroundings,
    led: LedOffsets,
    coordinator: Coordinator,
    /// False while the coordinator measures ages with the node's own clock.
    is_cluster_time: bool,
    replies: BTreeMap<Ticket, Reply<Answer>>,
    last_ticket: Ticket,
    under_way: FuturesUnordered<BoxFuture<'static, (String, Done)>>,
}

/// Reads the store, and then serves the queue.
pub(super) async fn run(around: Surroundings, led: LedOffsets, mut queue: mpsc::Receiver<Job>) {
    let mut entries = load(&around, led, &mut queue).await;
    let (is_cluster_time, now_ms) = (around.node.cluster_ms().is_some(), around.node.noted_ms());
    entries.iter_mut().for_each(|(_, entry)| entry.take_over(now_ms, is_cluster_time));
    let (coordinator, commands) = Coordinator::new(entries, now_ms);
    let (clock, replies, under_way) = (around.host.clock.clone(), BTreeMap::new(), FuturesUnordered::new());
    let mut driver = Driver { around, led, coordinator, is_cluster_time, replies, last_ticket: 0, under_way };
    driver.obey(commands);
    let mut ticked_at = clock.now();
    loop {
        let (now, now_ms) = (clock.now(), driver.now_ms());
        let due_in =
            driver.coordinator.next_tick_ms().map_or(TICK_MS.1, |at_ms| at_ms.saturating_sub(now_ms));
        let tick_at = (now + Duration::from_millis(due_in.min(TICK_MS.1)))
            .max(ticked_at + Duration::from_millis(TICK_MS.0));
        tokio::select! {
            biased;
            () = clock.sleep_until(tick_at) => ticked_at = driver.tick(),
            Some((id, done)) = driver.under_way.next() => driver.done(&id, done),
            Some(job) = queue.recv() => driver.take(job),
        }
    }
}

async fn load(
    around: &Surroundings,
    led: LedOffsets,
    queue: &mut mpsc::Receiver<Job>,
) -> Vec<(String, Entry)> {
    let stored = loop {
        match around.node.offsets().read_transactions(led, STORE_MAX).await {
            Ok(stored) => break stored,
            Err(detail) => {
                around.host.clock.sleep(RETRY).await;
                // A volume learns of a new leader a moment after this task does.
                if !matches!(detail.reason(), Reason::NotLeader | Reason::NoLeader | Reason::StaleLeaderEpoch)
                {
                    while let Ok(job) = queue.try_recv() {
                        job.refuse(detail.clone());
                    }
                }
            }
        }
    };
    let entry = |(id, bytes): (&String, &Bytes)| Some((id.clone(), Entry::decode(bytes)?));
    let entries: Vec<_> = stored.iter().filter_map(entry).collect();
    if entries.len() < stored.len() {
        let ids = stored.len() - entries.len();
        tracing::error!(partition = %led.partition, ids, "the node can't read the state of some transactional ids; they count as new");
    }
    entries
}

impl Driver {
    /// Returns the time for the coordinator, and tells it when that has become cluster time.
    fn now_ms(&mut self) -> u64 {
        let estimate_ms = self.around.node.noted_ms();
        let Some(now_ms) = self.around.node.cluster_ms() else { return estimate_ms };
        if !std::mem::replace(&mut self.is_cluster_time, true) {
            let commands = self.coordinator.on_cluster_time(now_ms);
            self.obey(commands);
        }
        now_ms
    }

    fn take(&mut self, job: Job) {
        let now_ms = self.now_ms();
        let node = &self.around.node;
        // Answers come from memory. Without the lease, another node may coordinate by now.
        if !node.offsets().has_lease() {
            let why = "this node has lost contact with the controllers, and may no longer be the coordinator";
            return job.refuse(ErrorDetail::not_written(Reason::NotLeader, why).retry_after(RETRY));
        }
        let coordinator = node.identity().0.0;
        let describe = |id: &str, entry: &Entry| v1::TransactionInfo { coordinator, ..entry.describe(id) };
        match job {
            // The caller has given up, and may have sent later requests.
            Job::Request(_, _, reply) if reply.is_closed() => {}
            Job::Request(id, request, reply) => {
                self.last_ticket += 1;
                self.replies.insert(self.last_ticket, reply);
                let commands = self.coordinator.request(&id, request, self.last_ticket, now_ms);
                self.obey(commands);
            }
            Job::Describe(id, reply) => {
                let entry = self.coordinator.entry(&id).ok_or_else(rules::unknown_id);
                drop(reply.send(entry.map(|entry| describe(&id, entry))));
            }
            Job::List { only_open, reply } => {
                let entries = self.coordinator.entries().filter(|(_, entry)| !only_open || entry.is_open());
                drop(reply.send(Ok(entries.map(|(id, entry)| describe(id, entry)).collect())));
            }
        }
    }

    /// Returns the time of the tick.
    fn tick(&mut self) -> Duration {
        let now_ms = self.now_ms();
        let commands = self.coordinator.tick(now_ms);
        self.obey(commands);
        self.around.host.clock.now()
    }

    fn done(&mut self, id: &str, done: Done) {
        let now_ms = self.now_ms();
        let commands = match done {
            Done::Stored(result) => self.coordinator.stored(id, result, now_ms),
            Done::Told => self.coordinator.told(id, now_ms),
            Done::FetchedId(result) => self.coordinator.fetched_id(id, result, now_ms),
        };
        self.obey(commands);
    }

    fn obey(&mut self, commands: Vec<Command>) {
        for command in commands {
            let work: BoxFuture<'static, _> = match command {
                Command::Answer(ticket, answer) => {
                    drop(
                        self.replies
                            .remove(&ticket)
                            .map(|reply| reply.send(answer.map_err(|detail| *detail))),
                    );
                    continue;
                }
                Command::Store(id, value) => {
                    let (around, led) = (self.around.clone(), self.led);
                    Box::pin(async move {
                        let result = store(&around, led, Change::Transaction { id: id.clone(), value }).await;
                        (id, Done::Stored(result))
                    })
                }
                Command::Tell(id, ending, all) => {
                    let participants = self.around.participants.clone();
                    Box::pin(async move {
                        participants.tell(&id, ending, all).await;
                        (id, Done::Told)
                    })
                }
                Command::FetchId(id) => {
                    let fetched = (self.around.producer_ids)();
                    Box::pin(async move { (id, Done::FetchedId(fetched.await)) })
                }
            };
            self.under_way.push(work);
        }
    }
}

/// Repeats a write until its result is certain. Otherwise the memory and the store could disagree about a decision.
async fn store(around: &Surroundings, led: LedOffsets, change: Change) -> Result<(), ErrorDetail> {
    let mut may_be_written = false;
    loop {
        let Err(detail) = around.node.offsets().store_offsets(led, vec![change.clone()], STORE_MAX).await
        else {
            return Ok(());
        };
        may_be_written |= detail.outcome() != Outcome::NotWritten;
        // If an earlier attempt had been written, this one would have needed no room.
        let has_no_room = matches!(detail.reason(), Reason::OffsetsFull | Reason::RecordTooLarge);
        if has_no_room || !may_be_written {
            return Err(detail);
        }
        around.host.clock.sleep(RETRY).await;
    }
}

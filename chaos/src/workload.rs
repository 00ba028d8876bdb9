//! The load during faults: producers and consumers that run all the time, and their history.

pub(crate) mod kafka;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use plimsoll_client::{
    Acks, Client, ConsumedRecord, Delivery, Outcome, Producer, ProducerEvent, Record, StartAt, TopicId,
};
use plimsoll_history::{Answer, Event, History, Payload, Promise};
use plimsoll_host::{Host, Task, percentile};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{ErrorDetail, Reason};
use tokio::sync::{broadcast, mpsc};

pub use kafka::{Library, kafka_reader};

use crate::flights::Flight;

/// Time limit for the delivery of a record.
const PATIENCE: Duration = Duration::from_secs(120);
/// Pause between two rounds of sending.
const TICK: Duration = Duration::from_millis(10);

/// The settings of one producer.
#[derive(Clone, Debug)]
pub struct LoadSpec {
    /// The topic.
    pub topic: String,
    /// Partitions to write to, in turn. Empty means all.
    pub partitions: Vec<u32>,
    /// Id of the producer in the history.
    pub id: u64,
    /// Records per second.
    pub rate_per_s: u32,
    /// Size of each record.
    pub record_bytes: usize,
    /// Acknowledgement that a record needs.
    pub acks: Acks,
    /// True if the log must drop repeated batches.
    pub idempotent: bool,
    /// True if records have keys. The keys then choose the partition.
    pub keyed: bool,
    /// Records to send once, in place of made-up ones. The SDK chooses their partitions.
    pub flights: Option<Arc<Vec<Flight>>>,
}

impl LoadSpec {
    /// Settings for an idempotent producer with acks=all and without keys, which writes to all partitions.
    pub fn new(topic: &str, rate_per_s: u32, record_bytes: usize) -> Self {
        Self {
            topic: topic.to_owned(),
            partitions: Vec::new(),
            id: 0,
            rate_per_s,
            record_bytes,
            acks: Acks::All,
            idempotent: true,
            keyed: false,
            flights: None,
        }
    }

    /// The record with this number. `None` after the last one.
    fn record(&self, number: u64, partitions: &[u32]) -> Option<Record> {
        if let Some(flights) = &self.flights {
            let flight = flights.get(saturate::<usize>(number))?;
            return Some(Record::new(flight.value.clone()).key(flight.key.clone()));
        }
        let turn = saturate::<usize>(number) % partitions.len().max(1);
        // One key for each partition. So the order within a key is the order within the partition.
        let key = self.keyed.then(|| Bytes::from(format!("key-{turn}")));
        let record = Record { key, ..Record::new(value_of(self.id, number, self.record_bytes)) };
        Some(record.partition(partitions.get(turn).copied().unwrap_or(0)))
    }
}

/// One typed refusal.
#[derive(Clone, Copy, Debug)]
pub struct Refused {
    /// Time of the refusal.
    pub at: Duration,
    /// Partition of the batch.
    pub partition: u32,
    /// Node that refused it.
    pub spu: u32,
    /// Reason of the refusal.
    pub reason: Reason,
    /// Time from the request to the answer.
    pub after: Duration,
}

/// One acknowledged batch.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    /// Time of the acknowledgement.
    pub at: Duration,
    /// Partition of the batch.
    pub partition: u32,
    /// Node that acknowledged it.
    pub spu: u32,
}

/// The events of one producer.
#[derive(Debug, Default)]
pub struct Log {
    /// Acknowledgements in order of time.
    pub acks: Vec<Ack>,
    /// All typed refusals.
    pub refused: Vec<Refused>,
    /// For each record, the time at which it was sent, and the time until its acknowledgement.
    pub latencies: Vec<(Duration, Duration)>,
    /// Number of records that failed, and the first error.
    pub failed: (u64, Option<String>),
    /// Those of them that were in flight when the partition stopped knowing their producer.
    pub given_up: u64,
    /// The first refusal with the reason `DISK_FULL`, and its time.
    pub disk_full: Option<(Duration, ErrorDetail)>,
    /// Number of batches that went to another leader.
    pub rerouted: u64,
    /// Number of events that came too fast to be noted.
    pub missed: u64,
}

impl Log {
    /// The p99 of the time until the acknowledgement, for the records that were sent in this span.
    pub fn p99(&self, sent: Range<Duration>) -> Option<Duration> {
        let within = self.latencies.iter().filter(|(at, _)| sent.contains(at));
        percentile(&within.map(|(_, took)| *took).collect::<Vec<_>>(), 99)
    }

    /// Longest time between two acknowledgements. Leaves out gaps that overlap `except`.
    pub fn longest_stall(&self, except: &Range<Duration>) -> Option<Duration> {
        let gaps = self.acks.windows(2).map(|pair| (pair[0].at, pair[1].at));
        let outside = gaps.filter(|(from, to)| *from >= except.end || *to <= except.start);
        outside.map(|(from, to)| to.saturating_sub(from)).max()
    }

    /// Number of refusals at or after `from`. NOT_LEADER does not count, because leaders also move while all is well.
    pub fn refusals_since(&self, from: Duration) -> u64 {
        let counts = |refused: &&Refused| refused.at >= from && refused.reason != Reason::NotLeader;
        saturate::<u64>(self.refused.iter().filter(counts).count())
    }
}

/// The history of a run: everything that was sent, acknowledged and read.
#[derive(Debug, Default)]
pub struct Evidence {
    history: Mutex<History>,
}

impl Evidence {
    /// Adds an event.
    pub fn record(&self, event: Event) {
        self.history.lock().ignore_poison().record(event);
    }

    /// Passes the history to `look`.
    pub fn with<T>(&self, look: impl FnOnce(&History) -> T) -> T {
        look(&self.history.lock().ignore_poison())
    }
}

/// A running producer. It stops when it is told to or when this is dropped.
#[derive(Debug)]
pub struct Load {
    spec: LoadSpec,
    state: Arc<State>,
    _tasks: Vec<Task>,
}

#[derive(Debug)]
struct State {
    host: Host,
    acks: Acks,
    topic_id: TopicId,
    evidence: Arc<Evidence>,
    rate_per_s: AtomicU32,
    stop: AtomicBool,
    finished: AtomicBool,
    sent: AtomicU64,
    acked: AtomicU64,
    log: Mutex<Log>,
}

impl Load {
    /// Starts an idempotent producer with acks=all. It waits as long as necessary.
    ///
    /// # Errors
    /// If the topic does not exist.
    pub async fn start(
        host: &Host,
        client: &Client,
        evidence: &Arc<Evidence>,
        spec: LoadSpec,
    ) -> anyhow::Result<Self> {
        let producer = client
            .producer(&spec.topic)
            .linger(Duration::from_millis(5))
            .deadline(PATIENCE)
            .acks(spec.acks)
            .idempotent(spec.idempotent);
        let producer = producer.build().await.with_context(|| format!("a producer of {}", spec.topic))?;
        let topic_id = client.topic_id(&spec.topic).context("a topic that has a producer")?;
        let state = Arc::new(State::new(host, &spec, topic_id, evidence));
        let (deliveries, answered) = mpsc::channel(100_000);
        let events = producer.events();
        let tasks = vec![
            host.tasks.spawn("load-events", Arc::clone(&state).follow(events, spec.id)),
            host.tasks.spawn("load-answers", Arc::clone(&state).collect(answered)),
            host.tasks.spawn("load", Arc::clone(&state).send(producer, spec.clone(), deliveries)),
        ];
        Ok(Self { spec, state, _tasks: tasks })
    }

    /// Returns the settings.
    pub fn spec(&self) -> &LoadSpec {
        &self.spec
    }

    /// Changes the number of records per second.
    pub fn set_rate(&self, rate_per_s: u32) {
        self.state.rate_per_s.store(rate_per_s, Ordering::Relaxed);
    }

    /// Slows the producer down to `rate_per_s` once it has sent this many records. Dropping the task cancels that.
    pub fn slow_down_after(&self, sent: u64, rate_per_s: u32) -> Task {
        let state = Arc::clone(&self.state);
        self.state.host.tasks.spawn("load-brake", async move {
            while state.sent.load(Ordering::Relaxed) < sent {
                state.host.clock.sleep(TICK).await;
            }
            state.rate_per_s.fetch_min(rate_per_s, Ordering::Relaxed);
        })
    }

    /// The next `DISK_FULL` counts as the first one.
    pub fn forget_disk_full(&self) {
        self.state.log.lock().ignore_poison().disk_full = None;
    }

    /// Stops sending new records.
    pub fn stop(&self) {
        self.state.stop.store(true, Ordering::Release);
    }

    /// True if the producer was stopped and all its records are answered.
    pub fn finished(&self) -> bool {
        self.state.finished.load(Ordering::Acquire)
    }

    /// Number of sent records.
    pub fn sent(&self) -> u64 {
        self.state.sent.load(Ordering::Relaxed)
    }

    /// Number of acknowledged records.
    pub fn acked(&self) -> u64 {
        self.state.acked.load(Ordering::Relaxed)
    }

    /// Returns a function that counts the acknowledged records and the refused batches.
    pub fn counters(&self) -> impl Fn() -> (u64, u64) + Send + Sync + 'static {
        let state = Arc::clone(&self.state);
        move || {
            let refused = state.log.lock().ignore_poison().refused.len();
            (state.acked.load(Ordering::Relaxed), saturate::<u64>(refused))
        }
    }

    /// Passes the events so far to `look`.
    pub fn with_log<T>(&self, look: impl FnOnce(&Log) -> T) -> T {
        look(&self.state.log.lock().ignore_poison())
    }
}

impl State {
    fn new(host: &Host, spec: &LoadSpec, topic_id: TopicId, evidence: &Arc<Evidence>) -> Self {
        Self {
            host: host.clone(),
            acks: spec.acks,
            topic_id,
            evidence: Arc::clone(evidence),
            rate_per_s: AtomicU32::new(spec.rate_per_s),
            stop: AtomicBool::new(false),
            finished: AtomicBool::new(false),
            sent: AtomicU64::new(0),
            acked: AtomicU64::new(0),
            log: Mutex::default(),
        }
    }

    async fn send(
        self: Arc<Self>,
        producer: Producer,
        spec: LoadSpec,
        deliveries: mpsc::Sender<(Payload, Duration, Delivery)>,
    ) {
        let partitions = match spec.partitions.is_empty() {
            true => (0..producer.partitions()).collect(),
            false => spec.partitions.clone(),
        };
        let began = self.host.clock.now();
        let mut number = 0u64;
        let mut due = 0.0;
        let mut last = began;
        'sending: while !self.stop.load(Ordering::Acquire) {
            self.host.clock.sleep(TICK).await;
            let now = self.host.clock.now();
            let rate = f64::from(self.rate_per_s.load(Ordering::Relaxed));
            // After a wait, the producer does not send all missed records in one burst.
            due = (due + rate * now.saturating_sub(last).as_secs_f64()).min(rate.mul_add(0.2, 1.0));
            last = now;
            while due >= 1.0 && !self.stop.load(Ordering::Acquire) {
                due -= 1.0;
                let Some(record) = spec.record(number, &partitions) else { break 'sending };
                number += 1;
                let payload = Payload::of(record.key.as_deref(), record.value.as_deref());
                let note_sent = |index| {
                    self.evidence.record(Event::Sent {
                        producer: spec.id,
                        partition: self.partition(index),
                        payload,
                    });
                };
                // If possible, record the event before the send, because a consumer may get the record before this task
                // runs again.
                let chosen = record.partition.inspect(|index| note_sent(*index));
                match producer.send(record).await {
                    Ok(delivery) => {
                        if chosen.is_none() {
                            note_sent(delivery.partition());
                        }
                        self.sent.fetch_add(1, Ordering::Relaxed);
                        let sent = self.host.clock.now();
                        if deliveries.send((payload, sent, delivery)).await.is_err() {
                            return;
                        }
                    }
                    Err(error) => {
                        if let Some(partition) = chosen.map(|index| self.partition(index)) {
                            self.evidence.record(Event::Answered {
                                partition,
                                payload,
                                answer: Answer::Refused,
                            });
                        }
                        self.failed(&error.to_string());
                    }
                }
            }
        }
        drop(deliveries);
        producer.flush().await;
        producer.close().await;
    }

    fn partition(&self, index: u32) -> PartitionId {
        PartitionId { topic_id: self.topic_id, index }
    }

    async fn collect(self: Arc<Self>, mut answered: mpsc::Receiver<(Payload, Duration, Delivery)>) {
        while let Some((payload, sent, delivery)) = answered.recv().await {
            let partition = self.partition(delivery.partition());
            let answer = match delivery.await {
                Ok(delivered) => {
                    self.acked.fetch_add(1, Ordering::Relaxed);
                    let took = self.host.clock.now().saturating_sub(sent);
                    self.log.lock().ignore_poison().latencies.push((sent, took));
                    match (delivered.offset, self.acks) {
                        (Some(offset), Acks::All) => Answer::Acked { offset, promise: Promise::Replicated },
                        (Some(offset), Acks::Leader) => Answer::Acked { offset, promise: Promise::Leader },
                        (_, Acks::None) | (None, _) => Answer::Unknown,
                    }
                }
                Err(error) => {
                    if !promise_allows(self.acks, error.outcome(), error.reason()) {
                        self.failed(&error.to_string());
                        let is_given_up = error.outcome() == Outcome::Unknown
                            && error.reason() == Some(Reason::UnknownProducer);
                        self.log.lock().ignore_poison().given_up += u64::from(is_given_up);
                    }
                    match error.outcome() {
                        Outcome::NotWritten => Answer::Refused,
                        Outcome::Unknown => Answer::Unknown,
                    }
                }
            };
            self.evidence.record(Event::Answered { partition, payload, answer });
        }
        self.finished.store(true, Ordering::Release);
    }

    fn failed(&self, why: &str) {
        let mut log = self.log.lock().ignore_poison();
        log.failed.0 += 1;
        log.failed.1.get_or_insert_with(|| why.to_owned());
    }

    async fn follow(self: Arc<Self>, mut events: broadcast::Receiver<ProducerEvent>, client: u64) {
        let mut led = BTreeSet::new();
        loop {
            let event = match events.recv().await {
                Ok(event) => event,
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    self.log.lock().ignore_poison().missed += missed;
                    continue;
                }
                Err(broadcast::error::RecvError::Closed) => return,
            };
            let at = self.host.clock.now();
            let mut log = self.log.lock().ignore_poison();
            match event {
                ProducerEvent::Acked { partition, spu, leader_epoch: epoch, .. } => {
                    if led.insert((partition, epoch, spu)) {
                        let partition = self.partition(partition);
                        self.evidence.record(Event::Led { partition, epoch, spu, incarnation: None });
                    }
                    log.acks.push(Ack { at, partition, spu: spu.0 });
                }
                ProducerEvent::Refused { partition, spu, refusal, after, .. } => {
                    // Paused nodes and broken networks can delay answers up to the deadline. The limits of the
                    // scenarios are stricter.
                    self.evidence.record(Event::Refused {
                        client,
                        partition: self.partition(partition),
                        typed: refusal.reason() != Reason::Unspecified,
                        after,
                        budget: PATIENCE,
                    });
                    if refusal.reason() == Reason::DiskFull && log.disk_full.is_none() {
                        log.disk_full = Some((at, refusal.detail().clone()));
                    }
                    log.refused.push(Refused { at, partition, spu: spu.0, reason: refusal.reason(), after });
                }
                ProducerEvent::Rerouted { .. } => log.rerouted += 1,
                ProducerEvent::LeaderChanged { .. }
                | ProducerEvent::ConnectionLost { .. }
                | ProducerEvent::Failed { .. } => {}
            }
        }
    }
}

/// With `acks = leader` a new leader may lack acknowledged records. The SDK then gives up the batches behind them
/// whose outcome is unknown. Every other error of a delivery fails the scenario.
fn promise_allows(acks: Acks, outcome: Outcome, reason: Option<Reason>) -> bool {
    acks == Acks::Leader && outcome == Outcome::Unknown && reason == Some(Reason::OutOfOrderSequence)
}

/// Makes a record that differs from every other record.
fn value_of(producer: u64, number: u64, bytes: usize) -> Bytes {
    let mut value = format!("{{\"producer\":{producer},\"n\":{number},\"pad\":\"").into_bytes();
    while value.len() + 2 < bytes {
        value.push(b'.');
    }
    value.extend_from_slice(b"\"}");
    Bytes::from(value)
}

/// A consumer that reads one topic from its beginning until it is dropped.
#[derive(Debug)]
pub struct Reader {
    read: Arc<Mutex<BTreeMap<u32, u64>>>,
    failed: Arc<Mutex<Option<String>>>,
    _task: Task,
}

impl Reader {
    /// Starts to read, at most one record every `pause`. `look` gets each record.
    pub fn start(
        host: &Host,
        client: &Client,
        evidence: &Arc<Evidence>,
        topic: &str,
        id: u64,
        pause: Option<Duration>,
        mut look: impl FnMut(&ConsumedRecord) + Send + 'static,
    ) -> anyhow::Result<Self> {
        let topic_id = client.topic_id(topic).context("a topic to read")?;
        let read = Arc::new(Mutex::new(BTreeMap::new()));
        let failed = Arc::new(Mutex::new(None));
        let (client, topic) = (client.clone(), topic.to_owned());
        let (evidence, counted, why, clock) =
            (Arc::clone(evidence), Arc::clone(&read), Arc::clone(&failed), host.clock.clone());
        let task = host.tasks.spawn("reader", async move {
            let consumer = client.consumer(topic).start(StartAt::Earliest).build().await;
            let ended = match consumer {
                Err(error) => error.to_string(),
                Ok(mut consumer) => loop {
                    let record = match consumer.next().await {
                        Some(Ok(record)) => record,
                        Some(Err(error)) => break error.to_string(),
                        None => break "the consumer ended".to_owned(),
                    };
                    let partition = PartitionId { topic_id, index: record.partition };
                    let payload = Payload::of(record.key.as_deref(), record.value.as_deref());
                    evidence.record(Event::Read { consumer: id, partition, offset: record.offset, payload });
                    look(&record);
                    counted.lock().ignore_poison().insert(record.partition, record.offset.get() + 1);
                    if let Some(pause) = pause {
                        clock.sleep(pause).await;
                    }
                },
            };
            *why.lock().ignore_poison() = Some(ended);
        });
        Ok(Self { read, failed, _task: task })
    }

    /// Number of records that were read in all partitions, for a topic without deleted records.
    pub fn read(&self) -> u64 {
        self.read.lock().ignore_poison().values().sum()
    }

    /// True if this consumer has read as far as `other` in each partition.
    pub fn has_read(&self, other: &BTreeMap<u32, u64>) -> bool {
        let read = self.read.lock().ignore_poison();
        other.iter().all(|(partition, end)| read.get(partition).is_some_and(|read| read >= end))
    }

    /// For each partition, the offset after the last record that was read.
    pub fn ends(&self) -> BTreeMap<u32, u64> {
        self.read.lock().ignore_poison().clone()
    }

    /// Returns a function that does the same as [`Reader::read`].
    pub fn counter(&self) -> impl Fn() -> u64 + Send + Sync + 'static {
        let read = Arc::clone(&self.read);
        move || read.lock().ignore_poison().values().sum()
    }

    /// The reason why the consumer ended too early, if it did.
    pub fn failed(&self) -> Option<String> {
        self.failed.lock().ignore_poison().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_stall_leaves_out_one_span() {
        let ms = Duration::from_millis;
        let ack = |at| Ack { at: ms(at), partition: 0, spu: 1 };
        let log = Log { acks: [0, 10, 400, 410, 5_000, 5_010].map(ack).to_vec(), ..Log::default() };
        assert_eq!(log.longest_stall(&(ms(0)..ms(0))), Some(ms(4_590)));
        assert_eq!(log.longest_stall(&(ms(500)..ms(5_000))), Some(ms(390)));
        assert_eq!(log.longest_stall(&(ms(0)..ms(6_000))), None);
    }

    #[test]
    fn only_a_batch_behind_records_that_one_leader_acknowledged_may_fail() {
        let gap = Some(Reason::OutOfOrderSequence);
        assert!(promise_allows(Acks::Leader, Outcome::Unknown, gap));
        for (acks, outcome, reason) in [
            (Acks::All, Outcome::Unknown, gap),
            (Acks::Leader, Outcome::NotWritten, gap),
            (Acks::Leader, Outcome::Unknown, Some(Reason::TimedOut)),
            (Acks::Leader, Outcome::Unknown, None),
        ] {
            assert!(!promise_allows(acks, outcome, reason), "{acks:?} {outcome:?} {reason:?}");
        }
    }
}

//! The three producers of a run. The first chooses the partition of each record. The second uses keys. The
//! third uses neither and gives up early.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use plimsoll_client::{
    Client, Delivered, OnFull, Outcome, ProduceError, ProduceErrorKind, ProducerBuilder, ProducerEvent,
    Record,
};
use plimsoll_history::{Answer, Event, Payload, Promise, Regained};
use plimsoll_host::Host;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::status::reason_name;
use plimsoll_proto::v1::Reason;
use tokio::sync::broadcast::Receiver;

use super::observer::{PARTITIONS, Problem, TOPIC, connect};
use super::timeline::Sign;
use super::told::{Phase, Shared};

/// Number of producers.
pub(super) const COUNT: usize = 3;
/// Deadline of the two patient producers. It is longer than all faults.
const LONG: Duration = Duration::from_secs(90);
/// Deadline of the producer that gives up early.
const SHORT: Duration = Duration::from_secs(2);
/// Every delivery must be resolved at most this long after its deadline.
const LATE_MAX: Duration = Duration::from_secs(2);
/// Longest time from a request to its refusal if full disks are the only fault. A server delays a batch for
/// at most one second before it refuses. With faults of processes or links, the deadline of the producer is
/// the limit.
const REFUSED_WITHIN: Duration = Duration::from_millis(1_100);

/// The answers that the producers of the main topic got.
#[derive(Default)]
pub(super) struct Answers {
    pub(super) acked: u64,
    /// For each acknowledged record: the time of the answer, and the time since the record was sent.
    pub(super) took: Vec<(Duration, Duration)>,
    pub(super) unknown: u64,
    pub(super) refused: BTreeMap<&'static str, u64>,
    /// Number of producers that have all their answers.
    pub(super) drained: usize,
}

#[derive(Clone, Copy, Debug)]
enum Habit {
    Chooses,
    Keyed,
    Hasty,
}

impl Habit {
    const ALL: [Self; COUNT] = [Self::Chooses, Self::Keyed, Self::Hasty];

    fn number(self) -> u64 {
        match self {
            Self::Chooses => 1,
            Self::Keyed => 2,
            Self::Hasty => 3,
        }
    }

    fn pace(self) -> Duration {
        match self {
            Self::Chooses => Duration::from_millis(25),
            Self::Keyed => Duration::from_millis(35),
            Self::Hasty => Duration::from_millis(60),
        }
    }

    fn deadline(self) -> Duration {
        match self {
            Self::Chooses | Self::Keyed => LONG,
            Self::Hasty => SHORT,
        }
    }

    fn settings(self, client: &Client) -> ProducerBuilder {
        let builder = client.producer(TOPIC).deadline(self.deadline());
        match self {
            Self::Chooses => builder,
            Self::Keyed => builder.on_full(OnFull::Wait).linger(Duration::from_millis(50)),
            Self::Hasty => builder.on_full(OnFull::Fail),
        }
    }

    fn record(self, number: u64, value: String) -> Record {
        match self {
            Self::Chooses => {
                Record::new(value).partition(u32::try_from(number % u64::from(PARTITIONS)).unwrap_or(0))
            }
            Self::Keyed => Record::new(value).key(format!("key {}", number % 17)),
            Self::Hasty => Record::new(value),
        }
    }
}

/// Runs all producers on one host.
pub(super) async fn produce(host: Host, told: Shared) -> Result<(), Problem> {
    while told.borrow().main.id.is_none() {
        host.clock.sleep(Duration::from_millis(10)).await;
    }
    let client = connect(&host).await?;
    let topic = loop {
        if let Some(topic) = client.topic_id(TOPIC) {
            break topic;
        }
        host.clock.sleep(Duration::from_millis(10)).await;
    };
    let all =
        Habit::ALL.map(|habit| Producing { habit, host: &host, client: &client, topic, told: &told }.run());
    futures::future::try_join_all(all).await.map(drop)
}

struct Producing<'a> {
    habit: Habit,
    host: &'a Host,
    client: &'a Client,
    topic: TopicId,
    told: &'a Shared,
}

struct Answered {
    number: u64,
    partition: PartitionId,
    payload: Payload,
    sent_at: Duration,
    result: Result<Delivered, ProduceError>,
}

/// The events of a producer, and the time of the last look at them.
struct Heard {
    events: Receiver<ProducerEvent>,
    until: Duration,
}

impl Producing<'_> {
    async fn run(self) -> Result<(), Problem> {
        let producer = self.habit.settings(self.client).build().await?;
        let mut heard = Heard { events: producer.events(), until: self.host.clock.now() };
        let mut waiting = FuturesUnordered::new();
        let mut number = 0u64;
        while self.told.borrow().phase < Phase::Drain {
            let value = self.value(number);
            let record = self.habit.record(number, value.clone());
            let key = record_key(self.habit, number);
            let payload = Payload::of(key.as_deref().map(str::as_bytes), Some(value.as_bytes()));
            let sent_at = self.host.clock.now();
            match producer.send(record).await {
                Ok(delivery) => {
                    let partition = PartitionId { topic_id: self.topic, index: delivery.partition() };
                    self.told.borrow_mut().main.events.push(Event::Sent {
                        producer: self.habit.number(),
                        partition,
                        payload,
                    });
                    waiting.push(async move {
                        Answered { number, partition, payload, sent_at, result: delivery.await }
                    });
                }
                // The producer did not accept the record, so there is nothing to record in the history.
                Err(error) => self.told.borrow_mut().line(sent_at, format!("not taken: {error}")),
            }
            number += 1;
            self.hear(&mut heard);
            let pause = self.host.clock.sleep(self.habit.pace());
            tokio::pin!(pause);
            loop {
                tokio::select! {
                    biased;
                    Some(answered) = waiting.next() => self.answered(answered),
                    () = &mut pause => break,
                }
            }
        }
        while let Some(answered) = waiting.next().await {
            self.answered(answered);
            self.hear(&mut heard);
        }
        let at = self.host.clock.now();
        self.told.borrow_mut().line(at, format!("{:?} sent {number} records", self.habit));
        self.told.borrow_mut().answers.drained += 1;
        producer.close().await;
        Ok(())
    }

    /// Returns the value of a record. Most values are short. Some are long, so that segments roll and disks
    /// fill.
    fn value(&self, number: u64) -> String {
        let mut value = format!("{:?} {number} ", self.habit);
        let drawn = self.host.random.next_u64();
        if drawn.is_multiple_of(8) {
            let length = usize::try_from(drawn / 8 % 24_000).unwrap_or(0);
            value.extend(std::iter::repeat_n('.', length));
        }
        value
    }

    /// With remote storage, a batch waits for as long as uploads make room.
    fn may_wait_for_uploads(&self) -> bool {
        let image = self.client.metadata();
        image
            .topics
            .get(&self.topic)
            .and_then(|topic| topic.config)
            .is_some_and(|config| config.remote_storage)
    }

    /// Processes the events since the last call.
    fn hear(&self, heard: &mut Heard) {
        // All these events happened at this time or later.
        let since = std::mem::replace(&mut heard.until, self.host.clock.now());
        let mut told = self.told.borrow_mut();
        let partition = |index| PartitionId { topic_id: self.topic, index };
        while let Ok(event) = heard.events.try_recv() {
            match event {
                ProducerEvent::Acked { partition: index, spu, leader_epoch, .. } => {
                    told.main.acknowledged_by(partition(index), leader_epoch, spu);
                }
                ProducerEvent::Refused { partition: index, refusal, after, .. } => {
                    // A batch that already has an offset is refused only after its time limit, because its
                    // outcome is unknown before. So the short limit does not apply to it.
                    let at_once = refusal.outcome() == Outcome::NotWritten
                        && told.harm.undisturbed_since(since.saturating_sub(after))
                        && !self.may_wait_for_uploads();
                    told.main.events.push(Event::Refused {
                        client: self.habit.number(),
                        partition: partition(index),
                        typed: refusal.reason() != Reason::Unspecified,
                        after,
                        budget: if at_once { REFUSED_WITHIN } else { self.habit.deadline() + LATE_MAX },
                    });
                }
                ProducerEvent::Rerouted { .. }
                | ProducerEvent::LeaderChanged { .. }
                | ProducerEvent::ConnectionLost { .. }
                | ProducerEvent::Failed { .. } => {}
            }
        }
    }

    fn answered(&self, answered: Answered) {
        let Answered { number, partition, payload, sent_at, result } = answered;
        let at = self.host.clock.now();
        let took = at.saturating_sub(sent_at);
        let who = format!("{:?} {number} partition {}", self.habit, partition.index);
        if took > self.habit.deadline() + LATE_MAX {
            self.told.borrow_mut().broken(at, format!("{who}: answered only after {took:?}"));
        }
        match result {
            Ok(delivered) => {
                acked(self.told, partition, payload, delivered.offset);
                self.told.borrow_mut().regained(partition, Regained::Acknowledges, sent_at, at);
                self.told.borrow_mut().answers.took.push((at, took));
                let again = if delivered.duplicate { " (a repetition)" } else { "" };
                let offset = delivered.offset.unwrap_or(Offset::ZERO);
                self.told
                    .borrow_mut()
                    .line(at, format!("{who} acked at {offset}, {} ms{again}", took.as_millis()));
            }
            Err(error) => self.failed(at, &who, partition, payload, &error),
        }
    }

    fn failed(
        &self,
        at: Duration,
        who: &str,
        partition: PartitionId,
        payload: Payload,
        error: &ProduceError,
    ) {
        let mut told = self.told.borrow_mut();
        let reason = error.reason().map_or("NO_ANSWER", reason_name);
        let answer = match error.outcome() {
            Outcome::NotWritten => {
                *told.answers.refused.entry(reason).or_default() += 1;
                Answer::Refused
            }
            Outcome::Unknown => {
                told.answers.unknown += 1;
                told.seen.sign(at, Sign::GaveUp(partition.index));
                Answer::Unknown
            }
        };
        told.line(at, format!("{who} {answer:?} {reason}: {error}"));
        if matches!(error.kind, ProduceErrorKind::Refused(_)) && error.reason() == Some(Reason::Unspecified) {
            told.broken(at, format!("{who}: a refusal without a reason"));
        }
        let is_forgotten = told.forgetting.excuses((self.habit.number(), partition), error, at);
        // Otherwise the patient producers must never fail, because every fault ends before their deadline.
        if !is_forgotten && !matches!(self.habit, Habit::Hasty) {
            told.broken(at, format!("{who}: given up although faults end: {error}"));
        }
        told.main.events.push(Event::Answered { partition, payload, answer });
    }
}

fn record_key(habit: Habit, number: u64) -> Option<String> {
    matches!(habit, Habit::Keyed).then(|| format!("key {}", number % 17))
}

/// Records an acknowledgement.
pub(super) fn acked(told: &Shared, partition: PartitionId, payload: Payload, offset: Option<Offset>) {
    let mut told = told.borrow_mut();
    told.answers.acked += 1;
    let answer = Answer::Acked { offset: offset.unwrap_or(Offset::ZERO), promise: Promise::Replicated };
    told.main.events.push(Event::Answered { partition, payload, answer });
}

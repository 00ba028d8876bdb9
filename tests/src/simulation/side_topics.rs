//! A plain topic and one with a size limit, in which producers with `acks=all` and `acks=leader` write side by side.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use plimsoll_client::{Acks, Outcome, Record, TopicConfig};
use plimsoll_history::{Answer, Event, History, Payload, Promise, check};
use plimsoll_proto::ids::Offset;
use plimsoll_proto::numbers::saturate;

use super::copies;
use super::features::Feature;
use super::observer::{BATCH_BYTES_MAX, Observer, Problem};
use super::told::Phase;

pub(super) const PLAIN: &str = "plain";
pub(super) const LIMITED: &str = "limited";
/// Each topic, the feature that adds it, and its size limit. 0 is no limit.
pub(super) const TOPICS: [(&str, Feature, u64); 2] =
    [(PLAIN, Feature::AcksLeader, 0), (LIMITED, Feature::Limited, 3 * SEGMENT_BYTES)];
const SEGMENT_BYTES: u64 = 64 << 10;
/// A replica may exceed a small limit by this much (`docs/reference/retention.md`).
const OVERSHOOT_BYTES: u64 = 256 << 10;
const VALUE_BYTES: usize = 4000;
/// Most bytes that a record takes in a log, with a batch of its own.
const RECORD_BYTES_MAX: u64 = 4100;
const PACE: Duration = Duration::from_millis(150);
/// Longer than all faults.
const DEADLINE: Duration = Duration::from_secs(90);
/// Longest time after the faults until every record has its answer, and then until the limit holds.
const END_MAX: Duration = Duration::from_secs(30);

pub(super) fn config(plain: &TopicConfig, retention_bytes: u64) -> TopicConfig {
    TopicConfig { partitions: 1, segment_bytes: SEGMENT_BYTES, retention_bytes, ..*plain }
}

/// The workload on one topic, and its history.
pub(super) struct SideTopic<'a> {
    observer: &'a Observer,
    name: &'static str,
    limit_bytes: Option<u64>,
    history: RefCell<History>,
    has_ended: Cell<bool>,
}

impl<'a> SideTopic<'a> {
    /// The topics of this run.
    pub(super) fn all(observer: &'a Observer) -> Vec<Self> {
        let new = |(name, _, bytes)| Self {
            observer,
            name,
            limit_bytes: (bytes > 0).then_some(bytes),
            history: RefCell::default(),
            has_ended: Cell::default(),
        };
        TOPICS.into_iter().filter(|(_, feature, _)| observer.has(*feature)).map(new).collect()
    }

    /// Writes until the faults are over.
    pub(super) async fn work(&self) -> Result<(), Problem> {
        let hasty = self.observer.has(Feature::AcksLeader).then_some(Promise::Leader);
        try_join_all(hasty.into_iter().chain([Promise::Replicated]).map(|promise| self.write(promise)))
            .await?;
        self.has_ended.set(true);
        Ok(())
    }

    async fn write(&self, promise: Promise) -> Result<(), Problem> {
        let Observer { client, host, told, .. } = self.observer;
        let (number, acks) = match promise {
            Promise::Replicated => (0, Acks::All),
            Promise::Leader => (1, Acks::Leader),
        };
        let producer = client.producer(self.name).acks(acks).deadline(DEADLINE).build().await?;
        let ((partition, _), mut waiting) =
            (self.observer.partition_of(self.name, 0)?, FuturesUnordered::new());
        for count in (0u64..).take_while(|_| told.borrow().phase < Phase::Drain) {
            let value = format!("{number} {count} {}", ".".repeat(VALUE_BYTES));
            let payload = Payload::of(None, Some(value.as_bytes()));
            let delivery = producer.send(Record::new(value)).await?;
            self.history.borrow_mut().record(Event::Sent { producer: number, partition, payload });
            waiting.push(async move { (payload, delivery.await) });
            host.clock.sleep(PACE).await;
        }
        while let Some((payload, result)) = waiting.next().await {
            let is_forgotten =
                |error| told.borrow_mut().forgetting.excuses((number, partition), error, host.clock.now());
            let answer = match &result {
                Ok(delivered) => Answer::Acked { offset: delivered.offset.unwrap_or_default(), promise },
                Err(error) if promise == Promise::Replicated && !is_forgotten(error) => {
                    return Err(format!("topic {}: given up although faults end: {error}", self.name).into());
                }
                Err(error) if error.outcome() == Outcome::NotWritten => Answer::Refused,
                Err(_) => Answer::Unknown,
            };
            self.history.borrow_mut().record(Event::Answered { partition, payload, answer });
        }
        Ok(())
    }

    /// Lets the history checker judge every replica, once it is within the limit.
    pub(super) async fn judge(&self) -> Result<(), Problem> {
        let (observer, name) = (self.observer, self.name);
        observer
            .wait_for(&format!("all records of {name} have answers"), END_MAX, || self.has_ended.get())
            .await?;
        let until = observer.host.clock.now() + END_MAX;
        let bytes_max = self.limit_bytes.map_or(u64::MAX, |limit| limit + OVERSHOOT_BYTES);
        let mut copies = copies::read_all(observer, name, 0).await?;
        while let Some(copy) = copies.iter().find(|copy| copy.ends.bytes > bytes_max) {
            if observer.host.clock.now() > until {
                return Err(format!("{name} keeps {} bytes on s{}", copy.ends.bytes, copy.spu).into());
            }
            observer.host.clock.sleep(10 * PACE).await;
            copies = copies::read_all(observer, name, 0).await?;
        }
        let ((partition, info), mut history) = (observer.partition_of(name, 0)?, self.history.take());
        if let Some(limit) = self.limit_bytes {
            history.record(Event::MayTrim { partition, below: first_within(&history, limit) });
        }
        for copy in copies {
            history.record(Event::Held(copy.held(partition, info.leader)?));
        }
        check(&history).first().map_or(Ok(()), |violation| Err(format!("topic {name}: {violation}").into()))
    }
}

/// The first offset that a size limit must keep. Records that a former leader had, and that were lost, took room, too.
/// A disk that is short of room deletes the whole batch that lies partly beyond the limit (`docs/reference/retention.md`).
fn first_within(history: &History, limit_bytes: u64) -> Offset {
    let place = |event: &Event| match event {
        Event::Answered { answer: Answer::Acked { offset, .. }, .. } => Some(*offset),
        Event::Answered { answer: Answer::Unknown, .. } => Some(Offset::MAX),
        _ => None,
    };
    let mut offsets: Vec<Offset> = history.events().iter().filter_map(place).collect();
    offsets.sort_unstable();
    let fitting = saturate::<usize>((limit_bytes - u64::from(BATCH_BYTES_MAX)) / RECORD_BYTES_MAX);
    offsets.get(offsets.len().saturating_sub(fitting)).copied().unwrap_or_default()
}

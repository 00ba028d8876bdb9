//! A compacted topic beside the main one, in runs that ask for it. Tombstones expire much sooner than faults end. At the end
//! every replica must fold into the map of the acknowledged writes. A consumer reads all the time, and must reach the end.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use plimsoll_client::{
    CleanupPolicy, ConsumedRecord, Delivered, OnTrimmed, Outcome, ProduceError, Record, StartAt, TopicConfig,
};
use plimsoll_history::{Answer, KeyedCopy, KeyedHistory, KeyedRecord, Promise};
use plimsoll_host::Random;
use plimsoll_proto::ids::{Offset, SpuId};
use plimsoll_proto::image::MetadataImage;

use super::features::Feature;
use super::observer::{MIN_IN_SYNC, Observer, Problem};
use super::told::Phase;

pub(super) const TOPIC: &str = "compacted";
/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x636f_6d70_6163_742e;
const DELETE_RETENTION_MS: u64 = 300;
const PACE: Duration = Duration::from_millis(20);
/// Keys that are in use at a time. Every [`KEY_WRITES`] writes one is given up, so that no later write hides its fate.
const KEYS: u64 = 12;
const KEY_WRITES: u64 = 8;
const VALUE_BYTES_MAX: u64 = 3000;
/// Longer than all faults.
const DEADLINE: Duration = Duration::from_secs(90);
/// Longest time after the last write until every replica is in sync and has dropped its tombstones.
const CLEANED_MAX: Duration = Duration::from_secs(60);
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// The settings of the topic. It is as durable as the main topic, because the faults of a run depend on that.
pub(super) fn config(main: &TopicConfig) -> TopicConfig {
    TopicConfig {
        partitions: 1,
        retention_ms: 0,
        cleanup_policy: CleanupPolicy::Compact.into(),
        delete_retention_ms: Some(DELETE_RETENTION_MS),
        max_compaction_lag_ms: 1000,
        ..*main
    }
}

/// The workload on the topic, and what it has seen.
pub(super) struct Compacted<'a> {
    observer: &'a Observer,
    random: Random,
    history: RefCell<KeyedHistory>,
    /// Offset of the last record, once every write has its answer.
    end: Cell<Option<Offset>>,
    /// Offset of the last record that the consumer got. It may miss tombstones, because it can lag for longer than they stay.
    followed: Cell<Option<Offset>>,
}

impl<'a> Compacted<'a> {
    /// `None` if the run has no compacted topic.
    pub(super) fn of(observer: &'a Observer) -> Option<Self> {
        observer.has(Feature::Compacted).then(|| Self {
            observer,
            random: Random::seeded(observer.told.borrow().seed ^ APART),
            history: RefCell::default(),
            end: Cell::default(),
            followed: Cell::default(),
        })
    }

    /// Writes until the faults are over, and reads for ever. Returns only an error.
    pub(super) async fn work(&self) -> Result<(), Problem> {
        tokio::try_join!(self.write(), self.follow()).map(drop)
    }

    async fn write(&self) -> Result<(), Problem> {
        let Observer { client, host, told, .. } = self.observer;
        let producer = client.producer(TOPIC).deadline(DEADLINE).build().await?;
        let mut waiting = FuturesUnordered::new();
        for number in (0..).take_while(|_| told.borrow().phase < Phase::Drain) {
            let key = format!("key {}", number / KEY_WRITES + self.random.below(KEYS));
            let padding = ".".repeat(usize::try_from(self.random.below(VALUE_BYTES_MAX))?);
            let value = (self.random.below(3) > 0).then(|| format!("{number}{padding}"));
            let written = KeyedRecord::of(key.as_bytes(), value.as_deref().map(str::as_bytes));
            let record = value
                .map_or_else(|| Record::tombstone(key.clone()), |value| Record::new(value).key(key.clone()));
            let delivery = producer.send(record).await?;
            waiting.push(async move { (written, delivery.await) });
            host.clock.sleep(PACE).await;
        }
        while let Some((written, result)) = waiting.next().await {
            self.answered(written, &result);
        }
        // The consumer has read everything when it gets this record.
        let result = producer.send(Record::new("end").key("end")).await?.await;
        self.answered(KeyedRecord::of(b"end", Some(b"end")), &result);
        self.end.set(result?.offset);
        Ok(())
    }

    fn answered(&self, written: KeyedRecord, result: &Result<Delivered, ProduceError>) {
        let answer = match result {
            Ok(delivered) => {
                Answer::Acked { offset: delivered.offset.unwrap_or_default(), promise: Promise::Replicated }
            }
            Err(error) if error.outcome() == Outcome::NotWritten => Answer::Refused,
            Err(_) => Answer::Unknown,
        };
        self.history.borrow_mut().written(written, answer);
    }

    async fn follow(&self) -> Result<(), Problem> {
        let consumer = self.observer.client.consumer(TOPIC).start(StartAt::Earliest);
        let mut consumer = consumer.on_trimmed(OnTrimmed::Fail).build().await?;
        while let Some(record) = consumer.next().await {
            let offset = Some(record?.offset);
            if self.followed.replace(offset) >= offset {
                return Err("the consumer of the compacted topic went back".into());
            }
        }
        Err("the consumer of the compacted topic ended".into())
    }

    /// Waits until every replica is cleaned, and checks each state that it reads on the way.
    pub(super) async fn judge(&self) -> Result<(), Problem> {
        let clock = &self.observer.host.clock;
        let mut behind = String::from("the writes have no answers");
        let judged = clock.timeout(CLEANED_MAX, async {
            while let Some(why) = self.look().await? {
                behind = why;
                clock.sleep(LOOK_AGAIN).await;
            }
            Ok(())
        });
        let judged = judged.await;
        judged.unwrap_or_else(|_| Err(format!("the compacted topic does not settle: {behind}").into()))
    }

    /// Returns what is still missing, if anything.
    async fn look(&self) -> Result<Option<String>, Problem> {
        let Some(end) = self.end.get() else { return Ok(Some("the writes have no answers".to_owned())) };
        let Some(replicas) = in_sync(&self.observer.client.metadata()) else {
            return Ok(Some("a replica is not in sync".to_owned()));
        };
        let mut history = self.history.borrow().clone();
        let mut behind = None;
        for spu in replicas {
            let records = self.copy(spu).await?;
            if records.last().is_none_or(|(offset, _)| *offset < end) {
                return Ok(Some(format!("s{spu} lacks the last record")));
            }
            if records.iter().any(|(_, record)| record.value.is_none()) {
                behind = Some(format!("s{spu} keeps tombstones"));
            }
            history.read(KeyedCopy { who: format!("replica on {spu}"), records });
        }
        if let Some(violation) = history.check().first() {
            return Err(format!("compacted topic: {violation}").into());
        }
        if self.followed.get() < Some(end) {
            return Ok(Some("the consumer is behind".to_owned()));
        }
        if behind.is_none() {
            self.observer
                .line(format!("{} writes to the compacted topic fold alike everywhere", history.acked()));
        }
        Ok(behind)
    }

    async fn copy(&self, spu: SpuId) -> Result<Vec<(Offset, KeyedRecord)>, Problem> {
        let consumer = self.observer.client.consumer(TOPIC).replica(spu).on_trimmed(OnTrimmed::Fail);
        let mut consumer = consumer.start(StartAt::Earliest).until_end().build().await?;
        let mut records = Vec::new();
        while let Some(record) = consumer.next().await {
            records.push(keyed(&record?));
        }
        Ok(records)
    }
}

fn keyed(record: &ConsumedRecord) -> (Offset, KeyedRecord) {
    (record.offset, KeyedRecord::of(record.key.as_deref().unwrap_or_default(), record.value.as_deref()))
}

/// The replicas of the topic, if all are in sync and none moves.
fn in_sync(image: &MetadataImage) -> Option<Vec<SpuId>> {
    let partition = image.topic_by_name(TOPIC)?.partitions.first()?;
    let is_whole = partition.reassignment.is_none() && partition.in_sync.len() == partition.replicas.len();
    (is_whole && partition.in_sync.len() >= MIN_IN_SYNC)
        .then(|| partition.in_sync.iter().copied().map(SpuId).collect())
}

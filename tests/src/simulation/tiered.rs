//! Runs whose topics have remote storage. The disks keep as little as they may, so most of the records that the observer reads
//! back come from the object store.

use std::time::Duration;

use plimsoll_client::{OnTrimmed, Record, StartAt};
use plimsoll_history::{Event, Payload};
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::remote::log_of;
use plimsoll_proto::v1::TopicConfig;

use super::features::Feature;
use super::object_store::ObjectStore;
use super::observer::{DOOMED, Observer, PARTITIONS, Problem, TOPIC};
use super::told::Phase;

const SEGMENT_BYTES: u64 = 64 << 10;
/// Number of the consumer of old records.
const CONSUMER: u64 = 2;
const PACE: Duration = Duration::from_millis(500);
/// A write may arrive after a sweep, and the pause before the next sweep is three times the one before it.
const TIDY_MAX: Duration = Duration::from_secs(100);

/// The settings of the topics in a run that has a store.
pub(super) fn config(plain: TopicConfig) -> TopicConfig {
    TopicConfig { remote_storage: true, local_retention_ms: 1, segment_bytes: SEGMENT_BYTES, ..plain }
}

/// The records of the second topic expire while the faults last.
pub(super) fn doomed(config: TopicConfig) -> TopicConfig {
    TopicConfig { retention_bytes: if config.remote_storage { 3 * SEGMENT_BYTES } else { 0 }, ..config }
}

/// Writes to the second topic, and reads old records of the main one. Ends only with an error.
pub(super) async fn work(observer: &Observer) -> Result<(), Problem> {
    let is_running = || {
        let told = observer.told.borrow();
        told.plan.features.has(Feature::ObjectStore) && told.phase < Phase::Drain
    };
    let writing = async {
        if is_running()
            && let Ok(producer) = observer.client.producer(DOOMED).deadline(PACE).build().await
        {
            while is_running() {
                // Refused records do not matter.
                drop(producer.send(Record::new(vec![b'.'; 20 << 10]).partition(0)).await);
                observer.host.clock.sleep(PACE).await;
            }
        }
        Ok(())
    };
    let reading = async {
        while is_running() {
            observer.host.clock.timeout(6 * PACE, Box::pin(read_old(observer))).await.unwrap_or(Ok(()))?;
            observer.host.clock.sleep(2 * PACE).await;
        }
        Ok::<(), Problem>(())
    };
    tokio::try_join!(writing, reading)?;
    std::future::pending().await
}

/// Reads across the end of the uploaded records, or somewhere before it. The history checker judges what it gets.
async fn read_old(observer: &Observer) -> Result<(), Problem> {
    const RECORDS: u64 = 60;
    let random = &observer.host.random;
    let topic_id = observer.told.borrow().main.id.ok_or("no topic")?;
    let partition = PartitionId { topic_id, index: u32::try_from(random.below(PARTITIONS.into()))? };
    let end = log_of(&observer.client.metadata(), &partition).map_or(0, |log| log.end);
    let from = if random.below(2) == 0 { end.saturating_sub(RECORDS / 2) } else { random.below(end + 1) };
    let to = Offset::new(from)?;
    let settings = observer.client.consumer(TOPIC).partitions([partition.index]).start(StartAt::Offset(to));
    let Ok(mut consumer) = settings.on_trimmed(OnTrimmed::Fail).build().await else { return Ok(()) };
    observer.told.borrow_mut().main.events.push(Event::Seek { consumer: CONSUMER, partition, to });
    for _ in 0..RECORDS {
        let record = consumer.next().await.ok_or("the consumer of old records ended")?;
        let record = record.map_err(|error| format!("the consumer of old records ended: {error}"))?;
        let payload = Payload::of(record.key.as_deref(), record.value.as_deref());
        let mut told = observer.told.borrow_mut();
        told.look_at_committed(partition);
        told.main.events.push(Event::Read { consumer: CONSUMER, partition, offset: record.offset, payload });
    }
    Ok(())
}

/// Checks that uploads and evictions have gone on, and that the store has nothing else than the topics need.
pub(super) async fn judge(observer: &Observer, doomed: TopicId) -> Result<(), Problem> {
    let store = observer.told.borrow().object_store.clone();
    let Some(store) = store.filter(|_| observer.has(Feature::ObjectStore)) else { return Ok(()) };
    if !observer.told.borrow().orders.delete_topic {
        // Its first offset must be readable, wherever expiry and elections have left it.
        let settings = observer.client.consumer(DOOMED).partitions([0]).start(StartAt::Earliest).until_end();
        let mut consumer = settings.build().await?;
        let first = observer.host.clock.timeout(20 * PACE, consumer.next()).await;
        first.map_err(|_| "the first record of the second topic can't be read")?.transpose()?;
        observer.told.borrow_mut().orders.delete_topic = true;
    }
    let until = observer.host.clock.now() + TIDY_MAX;
    while let Err(untidy) = is_tidy(observer, &store, doomed).await {
        if observer.host.clock.now() > until {
            return Err(untidy);
        }
        observer.host.clock.sleep(PACE).await;
    }
    let bucket = store.bucket();
    observer.line(format!(
        "the store has {} objects; {} requests failed",
        bucket.names().count(),
        bucket.failed
    ));
    bucket.overwritten.first().map_or(Ok(()), |name| Err(format!("{name} got other bytes").into()))
}

async fn is_tidy(observer: &Observer, store: &ObjectStore, doomed: TopicId) -> Result<(), Problem> {
    let (image, names) = (observer.client.metadata(), Vec::from_iter(store.bucket().names().cloned()));
    if let Some(name) = names.iter().find(|name| name.contains(&doomed.to_string())) {
        return Err(format!("{name} outlives its topic").into());
    }
    let topic_id = observer.told.borrow().main.id.ok_or("no topic")?;
    for partition in (0..PARTITIONS).map(|index| PartitionId { topic_id, index }) {
        let (log, folder) =
            (log_of(&image, &partition).ok_or("no log")?, format!("{topic_id}/{}/", partition.index));
        let end = observer.told.borrow().main.ends.get(&partition.index).map_or(0, |end| end.get());
        let mut next = 0;
        let mut objects: Vec<_> = names.iter().filter(|name| name.contains(&folder)).collect();
        objects.retain(|name| **name != log.manifest && !name.ends_with("page"));
        objects.sort_by_key(|name| offsets(name));
        for name in objects {
            let follows = offsets(name).filter(|(from, _)| *from == next && name.ends_with("records"));
            next = follows.ok_or_else(|| format!("{name} does not follow offset {next}"))?.1;
        }
        if (log.start, next) != (0, log.end) || log.end < end {
            return Err(
                format!("{partition} ends at {end}, its objects at {next}, and it has {log:?}").into()
            );
        }
        for spu in &image.partition(&partition).ok_or("no partition")?.in_sync {
            let offsets = observer.client.node(plimsoll_proto::ids::SpuId(*spu)).offsets(partition).await?;
            if offsets.remote.is_none_or(|remote| remote.local_start < end) {
                return Err(format!("s{spu} does not evict {partition}: {offsets:?}").into());
            }
        }
    }
    Ok(())
}

/// The offsets in the name of an object (`docs/contributing/formats.md`).
pub(super) fn offsets(name: &str) -> Option<(u64, u64)> {
    let mut parts = name.rsplit('-').skip(1).map(str::parse::<u64>);
    let to = parts.next()?.ok()?;
    Some((parts.next()?.ok()?, to))
}

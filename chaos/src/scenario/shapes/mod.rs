//! Topics of random shapes with default settings. Their limits fit the smallest disk, so no disk may fill.

mod draw;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures::future::try_join_all;
use plimsoll_client::{Delivery, ListOffsetsResponse, Record, TopicConfig};
use plimsoll_host::Random;
use plimsoll_proto::ids::PartitionId;
use tokio::sync::mpsc;

use self::draw::{JUDGED_BYTES, Limit, Shape, Topic};
use super::Scenario;
use super::bars::{Bar, EVERY_PARTITION, Without};
use super::run::Run;
use crate::cluster::Topology;
use crate::rig::VolumeSpec;
use crate::screen::mib;

const WRITING: Duration = Duration::from_secs(20);
/// Records that a producer has sent and not seen acknowledged.
const IN_FLIGHT_MAX: usize = 10_000;
const KEYS: u64 = 100_000;
/// A disk that was seen this full may have been short of room between two looks.
const SHORT_PERCENT: u64 = 80;
/// Default size of the largest batch.
const BATCH_BYTES: u64 = 1 << 20;

const WITHOUT: Without = &[
    (Bar::Detect, "no disk fills"),
    (Bar::Reroute, "no disk fills"),
    (Bar::Recover, "no disk fills"),
    (Bar::LogLines, "no disk fills, so there is no episode"),
    (Bar::OpenFiles, "every partition that gets records opens a file"),
    EVERY_PARTITION,
];

pub(super) fn scenarios() -> Vec<Scenario> {
    let about = "the seed draws disks, partitions, rates, records and keys; the limits take 70 % of the smallest disk";
    vec![
        Scenario::new("limits-of-any-shape", about, |run| Box::pin(play(run)))
            .drawn(topology)
            .without(WITHOUT),
    ]
}

fn topology(seed: u64) -> Topology {
    let spus = Shape::draw(seed).disks.into_iter().map(|bytes| vec![VolumeSpec::of_bytes(bytes)]);
    Topology { spus: spus.collect(), ..Topology::default() }
}

async fn play(run: &mut Run) -> anyhow::Result<()> {
    let shape = Shape::draw(run.seed());
    run.say(&format!(
        "disks of {}",
        shape.disks.iter().map(|bytes| mib(*bytes)).collect::<Vec<_>>().join(", ")
    ));
    let judged = TopicConfig { partitions: 3, retention_topic_bytes: JUDGED_BYTES, ..TopicConfig::default() };
    run.flowing_of(judged, 100, 64).await?;
    for topic in &shape.topics {
        run.say(&topic.to_string());
        run.plain_topic(&topic.name, topic.config()).await?;
    }
    let end = run.now() + WRITING;
    let is_written = Cell::new(false);
    let writing = async {
        let written = try_join_all(shape.topics.iter().map(|topic| write(run, topic, end))).await?;
        // The next heartbeats tell of the last batches.
        run.pause(2.0).await;
        is_written.set(true);
        anyhow::Ok(written)
    };
    let (written, fullest) = tokio::try_join!(writing, watch_disks(run, &is_written))?;
    run.figure("fullest_disk_percent", Some(fullest), None);
    // A volume that is short of room also deletes a batch that lies partly beyond the limit.
    let batch_bytes = if fullest >= SHORT_PERCENT { BATCH_BYTES } else { 0 };
    let mut written_bytes = 0;
    for (topic, records) in shape.topics.iter().zip(written) {
        written_bytes += records * topic.record_bytes;
        let ends = ends(run, topic).await?;
        let kept = mib(ends.iter().map(|ends| ends.bytes).sum());
        let (written, limit) = (mib(records * topic.record_bytes), mib(topic.limit_bytes()));
        run.say(&format!("{}: {written} written, {kept} kept, limit {limit}", topic.name));
        let stored: u64 = ends.iter().map(|ends| ends.high_watermark).sum();
        run.expect(stored == records, || format!("{}: {records} acknowledged, {stored} stored", topic.name));
        let wrong = deleted_too_much(topic.limit, &ends, batch_bytes);
        run.expect(wrong.is_none(), || format!("{}: {}", topic.name, wrong.unwrap_or_default()));
    }
    run.figure("written_mib", Some(written_bytes >> 20), None);
    Ok(())
}

/// Writes until `end`, and returns the number of records. Fails unless all are acknowledged.
async fn write(run: &Run, topic: &Topic, end: Duration) -> anyhow::Result<u64> {
    let producer = run.client.producer(&topic.name).build().await?;
    let random = Random::seeded(run.random.next_u64());
    let value = Bytes::from(vec![b'.'; usize::try_from(topic.record_bytes)?]);
    let (sent, mut unanswered) = mpsc::channel::<Delivery>(IN_FLIGHT_MAX);
    let sending = async {
        let sent = sent;
        while run.now() < end {
            let key = if random.below(100) < topic.hot_percent { 0 } else { random.below(KEYS) };
            let record = Record { key: Some(key.to_string().into()), ..Record::new(value.clone()) };
            sent.send(producer.send(record).await?).await.ok().context("the deliveries are read")?;
            if !topic.pause.is_zero() {
                run.host.clock.sleep_until(end.min(run.now() + topic.pause)).await;
            }
        }
        anyhow::Ok(())
    };
    let counting = async {
        let mut records = 0;
        while let Some(delivery) = unanswered.recv().await {
            delivery.await?;
            records += 1;
        }
        anyhow::Ok(records)
    };
    let ((), records) = tokio::try_join!(sending, counting).with_context(|| topic.name.clone())?;
    producer.close().await;
    Ok(records)
}

/// Fails as soon as a volume refuses a batch or turns read-only. Returns the highest use of a disk, in percent.
async fn watch_disks(run: &Run, is_written: &Cell<bool>) -> anyhow::Result<u64> {
    let mut fullest = 0;
    while !is_written.get() {
        run.pause(0.25).await;
        for spu in run.cluster.spu_ids() {
            let space = run.cluster.disk(spu).space()?;
            fullest = fullest.max(100 - space.free_bytes * 100 / space.capacity_bytes);
            let refused: u64 = run.facts(spu).await?.iter().map(|facts| facts.refused_total).sum();
            if refused > 0 || !run.writable(spu) {
                bail!(
                    "the disk of spu {spu} is full: {} free, {refused} batches refused",
                    mib(space.free_bytes)
                );
            }
        }
    }
    Ok(fullest)
}

async fn ends(run: &Run, topic: &Topic) -> anyhow::Result<Vec<ListOffsetsResponse>> {
    let topic_id = run.client.topic_id(&topic.name).context("the topic is gone")?;
    let ask = |index| run.client.partition_ends(PartitionId { topic_id, index }, None);
    Ok(try_join_all((0..topic.partitions).map(ask)).await?)
}

/// Describes a deletion that the limit did not demand, if there was one. A partition may lack `batch_bytes`.
fn deleted_too_much(limit: Limit, ends: &[ListOffsetsResponse], batch_bytes: u64) -> Option<String> {
    let mut trimmed = ends.iter().enumerate().filter(|(_, ends)| ends.log_start > 0);
    match limit {
        Limit::EachPartition(bytes) => {
            let (index, ends) = trimmed.find(|(_, ends)| ends.bytes + batch_bytes < bytes)?;
            Some(format!(
                "partition {index} has lost records, and keeps only {} of {bytes} bytes",
                ends.bytes
            ))
        }
        Limit::WholeTopic(bytes) => {
            let kept: u64 = ends.iter().map(|ends| ends.bytes).sum();
            let trimmed = u64::try_from(trimmed.count()).ok()?;
            (trimmed > 0 && kept + trimmed * batch_bytes < bytes)
                .then(|| format!("it has lost records, and keeps only {kept} of {bytes} bytes"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_within_the_limit_is_found() {
        for (limit, partitions, is_wrong) in [
            (Limit::EachPartition(100), [(5, 100), (0, 3)], false),
            (Limit::EachPartition(100), [(5, 99), (0, 300)], true),
            (Limit::WholeTopic(100), [(5, 97), (0, 3)], false),
            (Limit::WholeTopic(100), [(0, 7), (0, 3)], false),
            (Limit::WholeTopic(100), [(5, 50), (0, 3)], true),
        ] {
            let ends = partitions.map(|(log_start, bytes)| ListOffsetsResponse {
                log_start,
                bytes,
                ..Default::default()
            });
            assert_eq!(deleted_too_much(limit, &ends, 50), None);
            assert_eq!(deleted_too_much(limit, &ends, 0).is_some(), is_wrong, "{limit:?} {partitions:?}");
        }
    }
}

//! Reads back every copy of a topic.

use std::time::Duration;

use anyhow::{Context as _, bail};
use plimsoll_client::{Client, ConsumedRecord, SpuId, StartAt};
use plimsoll_history::{Event, Held, Payload};
use plimsoll_host::{Clock, Host};
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1::ListOffsetsResponse;

use crate::workload::Evidence;

/// Time limit for a copy to get all records that its leader has committed.
const CATCH_UP: Duration = Duration::from_secs(30);

/// Asks a node for the offsets of its copy of a partition, even if it does not lead.
///
/// # Errors
/// If the node has no such copy, or does not answer within 2 s.
pub async fn offsets(
    client: &Client,
    spu: u32,
    topic: &str,
    partition: u32,
) -> anyhow::Result<ListOffsetsResponse> {
    let topic_id = client.topic_id(topic).with_context(|| format!("topic {topic} is not in the metadata"))?;
    let node = client.node(SpuId(spu));
    let asked = Box::pin(node.offsets(PartitionId { topic_id, index: partition }));
    let answer = Clock::real().timeout(Duration::from_secs(2), asked).await;
    Ok(answer.with_context(|| format!("spu {spu} did not tell its offsets within 2 s"))??)
}

/// As [`offsets`], but asks again for a while. A new leader refuses until it has confirmed its high watermark.
async fn offsets_soon(
    client: &Client,
    spu: u32,
    topic: &str,
    partition: u32,
) -> anyhow::Result<ListOffsetsResponse> {
    let clock = Clock::real();
    let deadline = clock.now() + CATCH_UP;
    loop {
        match offsets(client, spu, topic, partition).await {
            Err(_) if clock.now() < deadline => clock.sleep(Duration::from_millis(200)).await,
            answer => return answer,
        }
    }
}

/// Records the content of every replica of a topic, once all replicas have the acknowledged records. Leaves
/// out the nodes in `excused`.
///
/// # Errors
/// If the topic was deleted, or a copy does not catch up or can't be read.
pub async fn hold(
    host: &Host,
    client: &Client,
    evidence: &Evidence,
    topic: &str,
    excused: impl Fn(u32) -> bool,
) -> anyhow::Result<()> {
    hold_and_show(host, client, evidence, topic, excused, |_, _| {}).await
}

/// As [`hold`]. `look` gets each record with its node, those of one copy in their order.
///
/// # Errors
/// As [`hold`].
pub async fn hold_and_show(
    host: &Host,
    client: &Client,
    evidence: &Evidence,
    topic: &str,
    excused: impl Fn(u32) -> bool,
    mut look: impl FnMut(u32, &ConsumedRecord),
) -> anyhow::Result<()> {
    let image = client.metadata();
    let info = image.topic_by_name(topic).context("the topic is gone")?.clone();
    let topic_id = client.topic_id(topic).context("the topic is gone")?;
    for partition in &info.partitions {
        let wanted = offsets_soon(client, partition.leader, topic, partition.index).await?.high_watermark;
        for replica in partition.replicas.iter().filter(|found| !excused(found.spu_id)) {
            let deadline = host.clock.now() + CATCH_UP;
            let ends = loop {
                match offsets(client, replica.spu_id, topic, partition.index).await {
                    Ok(ends) if ends.high_watermark >= wanted => break ends,
                    _ if host.clock.now() < deadline => host.clock.sleep(Duration::from_millis(20)).await,
                    other => bail!("spu {} has not caught up to {wanted}: {other:?}", replica.spu_id),
                }
            };
            // Right after a change, the new leader may ask readers to try again.
            let records = loop {
                let spu = SpuId(replica.spu_id);
                match records_of(host, client, topic, partition.index, spu, ends.high_watermark).await {
                    Ok(records) => break records,
                    Err(_) if host.clock.now() < deadline => {
                        host.clock.sleep(Duration::from_millis(200)).await;
                    }
                    Err(error) => return Err(error),
                }
            };
            records.iter().for_each(|record| look(replica.spu_id, record));
            let known =
                |it: &ConsumedRecord| (it.offset, Payload::of(it.key.as_deref(), it.value.as_deref()));
            let offset = |value| Offset::new(value).context("an offset");
            evidence.record(Event::Held(Held {
                spu: SpuId(replica.spu_id),
                partition: PartitionId { topic_id, index: partition.index },
                leader: replica.spu_id == partition.leader,
                log_start: offset(ends.log_start)?,
                high_watermark: offset(ends.high_watermark)?,
                records: records.iter().map(known).collect(),
            }));
        }
    }
    Ok(())
}

/// The first offset of every replica of a topic, for topics that are trimmed.
///
/// # Errors
/// If the topic was deleted, or a node does not answer.
pub async fn starts(client: &Client, topic: &str) -> anyhow::Result<Vec<Held>> {
    let image = client.metadata();
    let info = image.topic_by_name(topic).context("the topic is gone")?;
    let topic_id = client.topic_id(topic).context("the topic is gone")?;
    let mut found = Vec::new();
    for partition in &info.partitions {
        for replica in &partition.replicas {
            let ends = offsets_soon(client, replica.spu_id, topic, partition.index).await?;
            let log_start = Offset::new(ends.log_start).context("an offset")?;
            found.push(Held {
                spu: SpuId(replica.spu_id),
                partition: PartitionId { topic_id, index: partition.index },
                leader: replica.spu_id == partition.leader,
                log_start,
                high_watermark: log_start,
                records: Vec::new(),
            });
        }
    }
    Ok(found)
}

/// Reads the records of a partition below `end` from the copy of one node.
///
/// # Errors
/// If the copy can't be read within 30 s.
async fn records_of(
    host: &Host,
    client: &Client,
    topic: &str,
    partition: u32,
    spu: SpuId,
    end: u64,
) -> anyhow::Result<Vec<ConsumedRecord>> {
    let reading = async {
        let consumer = client.consumer(topic).partitions([partition]).replica(spu);
        let mut consumer = consumer.start(StartAt::Earliest).until_end().build().await?;
        let mut records = Vec::new();
        while let Some(record) = consumer.next().await {
            let record = record?;
            if record.offset.get() < end {
                records.push(record);
            }
        }
        anyhow::Ok(records)
    };
    host.clock.timeout(Duration::from_secs(30), reading).await.context("not read in time")?
}

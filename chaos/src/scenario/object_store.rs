//! A topic that keeps everything, and whose old records move to an object store.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_client::{OnFull, Record, TopicConfig};
use plimsoll_proto::numbers::millis;

use super::bars::{Bar, EVERY_PARTITION, NO_REROUTE, NOTHING_FILLS};
use super::many_full::{refused_for_good, writable_after};
use super::run::{Run, TOPIC};
use super::{DISK_BYTES, Scenario};
use crate::cluster::Topology;
use crate::workload::kafka_reader;

const STORE: &str = "store";
const ARCHIVE: &str = "archive";
const VALUE_BYTES: usize = 16 << 10;
const IN_FLIGHT_MAX: usize = 512;

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("object-store-twenty-times", "a topic keeps twenty times the size of a disk", |run| {
            Box::pin(twenty_times(run))
        })
        .on(nodes)
        .without(NOTHING_FILLS)
        .within(Duration::from_secs(900)),
        Scenario::new(
            "object-store-stopped",
            "the object store is away until the disks refuse the topic",
            |run| Box::pin(stopped(run)),
        )
        .on(nodes)
        .without(&[
            (Bar::Detect, "the topic is refused before a disk is full"),
            (
                Bar::RefusedWhileWaiting,
                "no metadata tells the end of a topic's refusal, so its producers ask each second",
            ),
            NO_REROUTE,
            EVERY_PARTITION,
        ])
        .within(Duration::from_secs(300)),
    ]
}

fn nodes() -> Topology {
    Topology {
        object_store: Some(STORE),
        spu_arguments: vec!["--kafka-listen", "127.0.0.1:0"],
        ..super::three_nodes()
    }
}

fn keeping_everything(partitions: u32) -> TopicConfig {
    TopicConfig { partitions, remote_storage: true, ..TopicConfig::default() }
}

async fn twenty_times(run: &mut Run) -> anyhow::Result<()> {
    let mut reader = kafka_reader(&run.client, run.cluster.certificates())?;
    run.flowing(3, 50, 128).await?;
    run.plain_topic(ARCHIVE, keeping_everything(1)).await?;
    let (began, records) = (run.now(), 20 * DISK_BYTES / u64::try_from(VALUE_BYTES)?);
    let producer = run.client.producer(ARCHIVE).on_full(OnFull::Fail).build().await?;
    let (mut in_flight, mut value) = (VecDeque::new(), vec![b'.'; VALUE_BYTES]);
    for number in 0..records {
        value[..8].copy_from_slice(&number.to_be_bytes());
        in_flight.push_back(producer.send(Record::new(value.clone())).await?);
        if in_flight.len() > IN_FLIGHT_MAX {
            in_flight.pop_front().context("it is not empty")?.await?;
        }
    }
    futures::future::try_join_all(in_flight).await?;
    producer.close().await;
    let written = run.now();
    run.figure("twenty_disks_written_ms", Some(millis(written.saturating_sub(began))), None);
    let refused = run.first_refusal(began).map(|refused| refused.reason);
    run.expect(refused.is_none(), || format!("the producer of another topic got {refused:?}"));

    let ended = reader.args([ARCHIVE, &records.to_string()]).output().await?;
    ensure!(ended.status.success(), "the Kafka client: {}", String::from_utf8_lossy(&ended.stderr));
    run.figure("twenty_disks_read_ms", Some(millis(run.now().saturating_sub(written))), None);
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "takes the store away; no file of a server")]
async fn stopped(run: &mut Run) -> anyhow::Result<()> {
    run.topic_of(keeping_everything(3)).await?;
    run.load(TOPIC, 500, VALUE_BYTES).await?;
    run.flows().await?;
    run.pause(3.0).await;
    let (store, away, from) = (run.cluster.root().join(STORE), run.cluster.root().join("away"), run.now());
    std::fs::rename(&store, &away)?;
    let refused = run.until(Duration::from_secs(60), |run| run.first_refusal(from).is_some()).await;
    run.expect(refused.is_some(), || "the topic is not refused".to_owned());
    refused_for_good(run, from).await;

    let producer = run.client.producer(TOPIC).deadline(Duration::from_secs(2)).build().await?;
    let told = producer.send(Record::new("refused")).await?.await.err().map(|error| error.to_string());
    let is_named = told.as_ref().is_some_and(|told| told.contains("the object store takes no records"));
    run.expect(is_named, || format!("the refusal does not name the store: {told:?}"));
    let alerts = run.client.admin().metrics().await?.alerts;
    let count = alerts.iter().filter(|alert| alert.code == "OBJECT_STORE_FAILED").count();
    run.expect(count == 1, || format!("{count} alerts name the store"));

    std::fs::rename(&away, &store)?;
    let back = run.now();
    writable_after(run, back).await;
    for spu in 1..=3 {
        run.end_episode(spu, from).await?;
    }
    Ok(())
}

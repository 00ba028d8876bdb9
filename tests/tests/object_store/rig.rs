//! A cluster with one topic `t` that has remote storage. Its records carry their numbers.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use plimsoll_client::{Client, ConsumerBuilder, OnTrimmed, Record, StartAt, TopicConfig};
use plimsoll_host::Clock;
use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::v1::{PartitionInfo, RemoteLog};
use plimsoll_tests::{Layout, LocalCluster, Scratch, eventually};

use crate::store::Store;

pub(crate) const PATIENCE: Duration = Duration::from_secs(90);
pub(crate) const SEGMENT_BYTES: u64 = 64 << 10;
pub(crate) const RECORD_BYTES: usize = 1000;

/// The disks keep no record for longer than its upload takes.
pub(crate) fn config(replicas: u32) -> TopicConfig {
    TopicConfig {
        partitions: 1,
        replicas,
        min_in_sync: 1,
        segment_bytes: SEGMENT_BYTES,
        batch_bytes_max: 16 << 10,
        remote_storage: true,
        local_retention_ms: 1,
        ..TopicConfig::default()
    }
}

pub(crate) fn layout(spus: u32) -> Layout {
    Layout { controllers: 1, spus, disk_bytes: None }
}

pub(crate) fn record(number: u64) -> Record {
    Record::new(format!("{number:>RECORD_BYTES$}"))
}

pub(crate) async fn numbers(settings: ConsumerBuilder) -> Result<Vec<u64>> {
    let reading = async {
        let (mut consumer, mut numbers) =
            (settings.on_trimmed(OnTrimmed::Fail).until_end().build().await?, Vec::new());
        while let Some(record) = consumer.next().await {
            numbers.push(std::str::from_utf8(&record?.value.unwrap_or_default())?.trim().parse()?);
        }
        Ok(numbers)
    };
    Clock::real().timeout(PATIENCE, Box::pin(reading)).await.context("the consumer hangs")?
}

pub(crate) struct Rig {
    pub(crate) cluster: LocalCluster,
    pub(crate) client: Client,
    pub(crate) partition: PartitionId,
}

impl Rig {
    pub(crate) async fn start(store: &Store, spus: u32, config: TopicConfig) -> Result<Self> {
        Self::of(Self::cluster(Scratch::new()?, layout(spus), &store.flags())?, Some(config)).await
    }

    pub(crate) fn cluster(folder: Scratch, layout: Layout, flags: &[String]) -> Result<LocalCluster> {
        LocalCluster::start_in(folder, layout, &[], &flags.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Without a configuration, the cluster has the topic already.
    pub(crate) async fn of(mut cluster: LocalCluster, config: Option<TopicConfig>) -> Result<Self> {
        let client = cluster.online().await?;
        if let Some(config) = config {
            client.admin().create_topic("t", config).await?;
        }
        ensure!(client.wait_metadata(PATIENCE, |image| image.topic_by_name("t").is_some()).await);
        let partition = PartitionId { topic_id: client.topic_id("t").context("no topic")?, index: 0 };
        Ok(Self { cluster, client, partition })
    }

    pub(crate) fn info(&self) -> PartitionInfo {
        self.client.metadata().partition(&self.partition).cloned().unwrap_or_default()
    }

    pub(crate) fn log(&self) -> RemoteLog {
        *self.info().remote.unwrap_or_default()
    }

    pub(crate) async fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<()> {
        let look = || async { holds(self).then_some(()).with_context(|| format!("{:?}", self.info())) };
        eventually(PATIENCE, what, look).await.with_context(|| self.cluster.logs())
    }

    pub(crate) async fn produce(&self, numbers: Range<u64>) -> Result<()> {
        let (producer, mut deliveries) = (self.client.producer("t").build().await?, Vec::new());
        for number in numbers {
            deliveries.push(producer.send(record(number).partition(0)).await?);
        }
        futures::future::try_join_all(deliveries).await?;
        producer.close().await;
        Ok(())
    }

    /// Waits until no replica in sync has a record before `end` on its disk.
    pub(crate) async fn evicted(&self, end: u64) -> Result<()> {
        let look = || async {
            for spu in self.info().in_sync {
                let offsets = self.client.node(SpuId(spu)).offsets(self.partition).await?;
                ensure!(
                    offsets.remote.is_some_and(|it| it.local_start >= end),
                    "{offsets:?} {:?}",
                    self.info()
                );
            }
            Ok(())
        };
        eventually(PATIENCE, "eviction", look).await.with_context(|| self.cluster.logs())?;
        self.until("the metadata arrives", |rig| rig.log().end >= end).await
    }

    pub(crate) fn consumer(&self, start: StartAt) -> ConsumerBuilder {
        self.client.consumer("t").partitions([0]).start(start)
    }

    pub(crate) async fn has(&self, expected: impl IntoIterator<Item = u64>) -> Result<()> {
        let read = numbers(self.consumer(StartAt::Earliest)).await.with_context(|| self.cluster.logs())?;
        ensure!(read.iter().copied().eq(expected), "the topic has {read:?}");
        Ok(())
    }

    pub(crate) async fn objects(&self, store: &Store) -> Result<BTreeSet<String>> {
        store.objects(&format!("{}/{}", self.client.cluster_id(), self.partition.topic_id)).await
    }

    /// Waits until the store has only the manifest, and each record of the log once.
    pub(crate) async fn is_tidy(&self, store: &Store) -> Result<()> {
        let look = || async {
            let (mut names, log) = (self.objects(store).await?, self.log());
            ensure!(names.remove(&log.manifest) || log.is_empty(), "no manifest: {log:?}");
            let offset =
                |name: &str, place| name.rsplit('-').nth(place).and_then(|it| it.parse::<u64>().ok());
            let mut ranges: Vec<_> =
                names.iter().filter_map(|name| offset(name, 2).zip(offset(name, 1))).collect();
            ranges.sort_unstable();
            let first = ranges
                .first()
                .filter(|(from, to)| (*from..*to).contains(&log.start))
                .map_or(log.end, |it| it.0);
            let end = ranges.iter().try_fold(first, |next, (from, to)| (*from == next).then_some(*to));
            ensure!(end == Some(log.end) && ranges.is_empty() == log.is_empty(), "{names:#?} for {log:?}");
            Ok(())
        };
        eventually(PATIENCE, "no orphan", look).await
    }

    pub(crate) async fn delete(&self, store: &Store) -> Result<()> {
        self.client.admin().delete_topic("t").await?;
        let look = || async {
            let left = self.objects(store).await?;
            ensure!(left.is_empty(), "{left:#?}");
            Ok(())
        };
        eventually(PATIENCE, "the objects are deleted", look).await
    }

    /// Waits until the output of a command has these words, and returns it.
    pub(crate) async fn says(&self, command: &[&str], words: &str) -> Result<String> {
        let look = || async {
            let ended = self.cluster.command(command).await?;
            let text = (ended.stdout + &ended.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
            ensure!(text.contains(words), "{text}");
            Ok(text)
        };
        eventually(PATIENCE, words, look).await
    }
}

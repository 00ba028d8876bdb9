//! Topics, producers and consumers of a run.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use plimsoll_client::{Client, ConsumedRecord, MetadataImage, OnPressure, TopicConfig};
use plimsoll_history::Event;
use plimsoll_proto::ids::Offset;

use super::{Run, TOPIC};
use crate::copies;
use crate::workload::{Evidence, Library, Load, LoadSpec, Reader};

/// Size of the records in topics that are not judged.
pub(in crate::scenario) const RECORD_BYTES: u64 = 16 << 10;

/// Number of such records in `bytes`.
pub(in crate::scenario) fn records_in(bytes: u64) -> u64 {
    bytes / RECORD_BYTES
}

impl Run {
    /// Creates the judged topic: three replicas, `min_in_sync` 2, and no deletion under pressure.
    pub(in crate::scenario) async fn topic_of(&mut self, config: TopicConfig) -> anyhow::Result<()> {
        self.judged_topic(TOPIC, config).await
    }

    /// As [`Run::topic_of`], with another name.
    pub(in crate::scenario) async fn judged_topic(
        &mut self,
        name: &str,
        config: TopicConfig,
    ) -> anyhow::Result<()> {
        self.plain_topic(name, config).await?;
        self.topics.push(name.to_owned());
        Ok(())
    }

    /// Creates the judged topic with the default of every setting.
    pub(in crate::scenario) async fn default_topic(&mut self) -> anyhow::Result<()> {
        self.create_topic(TOPIC, TopicConfig::default()).await?;
        self.topics.push(TOPIC.to_owned());
        Ok(())
    }

    /// Creates a topic whose records are not judged. Nothing is deleted under pressure unless `config` allows
    /// it.
    pub(in crate::scenario) async fn plain_topic(
        &self,
        name: &str,
        config: TopicConfig,
    ) -> anyhow::Result<()> {
        let on_pressure = match config.on_pressure() {
            OnPressure::Unspecified => OnPressure::Refuse,
            chosen => chosen,
        };
        let min_in_sync = if config.min_in_sync == 0 { 2 } else { config.min_in_sync };
        let config = TopicConfig { replicas: 3, min_in_sync, on_pressure: on_pressure.into(), ..config };
        self.create_topic(name, config).await
    }

    async fn create_topic(&self, name: &str, config: TopicConfig) -> anyhow::Result<()> {
        self.client.admin().create_topic(name, config).await.with_context(|| format!("create {name}"))?;
        let led = |image: &MetadataImage| {
            image
                .topic_by_name(name)
                .is_some_and(|topic| topic.partitions.iter().all(|found| found.leader != 0))
        };
        if !self.client.wait_metadata(Duration::from_secs(10), led).await {
            bail!("{name} has no leaders");
        }
        Ok(())
    }

    /// Starts a producer that runs until the end.
    pub(in crate::scenario) async fn load(
        &mut self,
        topic: &str,
        rate_per_s: u32,
        record_bytes: usize,
    ) -> anyhow::Result<()> {
        self.load_of(LoadSpec::new(topic, rate_per_s, record_bytes)).await
    }

    /// As [`Run::load`], with all settings.
    pub(in crate::scenario) async fn load_of(&mut self, spec: LoadSpec) -> anyhow::Result<()> {
        let client = self.client.clone();
        self.load_from(&client, spec).await
    }

    /// As [`Run::load_of`], with another client.
    pub(in crate::scenario) async fn load_from(
        &mut self,
        client: &Client,
        spec: LoadSpec,
    ) -> anyhow::Result<()> {
        let spec = LoadSpec { id: u64::try_from(self.loads.len())? + 1, ..spec };
        let load = Load::start(&self.host, client, &self.evidence_of(&spec.topic), spec).await?;
        self.recorder.add_load(&load);
        self.loads.push(load);
        Ok(())
    }

    pub(super) fn is_judged(&self, topic: &str) -> bool {
        self.topics.iter().any(|judged| judged == topic)
    }

    fn evidence_of(&self, topic: &str) -> Arc<Evidence> {
        if self.is_judged(topic) { Arc::clone(&self.evidence) } else { Arc::default() }
    }

    /// Starts a consumer that runs until the end.
    pub(in crate::scenario) fn reader(&mut self, topic: &str, pause: Option<Duration>) -> anyhow::Result<()> {
        self.reader_with(topic, pause, |_| {})
    }

    /// As [`Run::reader`]. `look` gets each record.
    pub(in crate::scenario) fn reader_with(
        &mut self,
        topic: &str,
        pause: Option<Duration>,
        look: impl FnMut(&ConsumedRecord) + Send + 'static,
    ) -> anyhow::Result<()> {
        let id = u64::try_from(self.readers.len())? + 1;
        let reader =
            Reader::start(&self.host, &self.client, &self.evidence_of(topic), topic, id, pause, look)?;
        if self.is_judged(topic) {
            self.recorder.add_reader(&reader);
        }
        self.readers.push(reader);
        Ok(())
    }

    /// Lets a new consumer read all records of the judged topic that the first consumer has read. Returns the
    /// time at which it had, at most after `limit`.
    pub(in crate::scenario) async fn read_again(
        &mut self,
        limit: Duration,
    ) -> anyhow::Result<Option<Duration>> {
        let ends = self.readers.first().context("a consumer")?.ends();
        self.reader(TOPIC, None)?;
        let has_read = |run: &Self| run.readers.last().is_some_and(|reader| reader.has_read(&ends));
        Ok(self.until(limit, has_read).await)
    }

    /// Creates the judged topic with a producer and a consumer, and waits until records flow.
    pub(in crate::scenario) async fn flowing(
        &mut self,
        partitions: u32,
        rate: u32,
        bytes: usize,
    ) -> anyhow::Result<()> {
        self.flowing_of(TopicConfig { partitions, ..TopicConfig::default() }, rate, bytes).await
    }

    /// As [`Run::flowing`], with other settings of the topic.
    pub(in crate::scenario) async fn flowing_of(
        &mut self,
        config: TopicConfig,
        rate: u32,
        bytes: usize,
    ) -> anyhow::Result<()> {
        self.topic_of(config).await?;
        self.load(TOPIC, rate, bytes).await?;
        self.flows().await
    }

    /// Starts a Kafka client that writes to some partitions of a topic. No other producer may write
    /// to them.
    pub(in crate::scenario) fn kafka_load(&mut self, library: Library, spec: LoadSpec) -> anyhow::Result<()> {
        let spec = LoadSpec { id: u64::try_from(self.loads.len())? + 1, ..spec };
        let certificates = self.cluster.certificates();
        let evidence = self.evidence_of(&spec.topic);
        #[expect(clippy::disallowed_methods, reason = "a log of the test")]
        let log =
            std::fs::File::create(self.cluster.root().join(format!("logs/kafka-client-{}.log", spec.id)))?;
        let load = Load::kafka(&self.host, &self.client, &evidence, spec, library, certificates, log)?;
        self.recorder.add_load(&load);
        self.loads.push(load);
        Ok(())
    }

    /// Starts the consumer of the judged topic, and waits until records of every producer flow.
    pub(in crate::scenario) async fn flows(&mut self) -> anyhow::Result<()> {
        self.reader(TOPIC, None)?;
        let enough = |run: &Self| run.loads.iter().all(|load| load.acked() > 200) && run.read() > 200;
        if self.until(Duration::from_secs(15), enough).await.is_none() {
            let sent: u64 = self.loads.iter().map(Load::sent).sum();
            let ends = Box::pin(copies::offsets(&self.client, 1, TOPIC, 0)).await;
            bail!(
                "no records flow: {sent} sent, {} acknowledged, {} read; the first partition on spu 1: {ends:?}",
                self.acked(),
                self.read()
            );
        }
        self.applied_before = self.applied().await?;
        self.note_open_files();
        self.say(&format!("flowing: {} acknowledged", self.acked()));
        Ok(())
    }

    /// Records the first offsets of all replicas of a topic. The replicas may have deleted the records below
    /// `may_trim_below(now)`. The final check judges this.
    pub(in crate::scenario) async fn judge_starts(
        &self,
        topic: &str,
        may_trim_below: impl Fn(Duration) -> u64,
    ) -> anyhow::Result<()> {
        let found = copies::starts(&self.client, topic).await?;
        // Compute the limit now, because the replicas may have deleted more records while they were asked.
        let below = Offset::new(may_trim_below(self.now())).context("an offset")?;
        for held in found {
            self.evidence.record(Event::MayTrim { partition: held.partition, below });
            self.evidence.record(Event::Held(held));
        }
        Ok(())
    }

    /// Writes `bytes` to each partition of a topic that is not judged.
    pub(in crate::scenario) async fn write(&self, topic: &str, bytes: u64) -> anyhow::Result<()> {
        let producer = self.client.producer(topic).build().await?;
        let value = Bytes::from(vec![b'.'; usize::try_from(RECORD_BYTES)?]);
        let mut deliveries = Vec::new();
        for _ in 0..records_in(bytes) {
            for partition in 0..producer.partitions() {
                let record = plimsoll_client::Record::new(value.clone()).partition(partition);
                deliveries.push(producer.send(record).await?);
            }
        }
        for delivery in deliveries {
            delivery.await?;
        }
        producer.close().await;
        Ok(())
    }
}

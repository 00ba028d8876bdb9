//! Measures the processor time of a storage node for each GiB of records of 1 KiB: from the SDK, and from librdkafka
//! through the door for Kafka clients. The clients take turns on the same node.

use std::path::Path;
use std::process::{Command, Stdio};

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Client, Record, TopicConfig};
use plimsoll_host::{Clock, Host};

use super::ours::{Result, send_all};
use super::processes::processor_time;

const RECORD_BYTES: usize = 1024;
const ROUNDS: usize = 12;
const BYTE_LIMIT: u64 = 16 << 30;
/// Only the last records stay, so the page cache uses the same memory again and again. New memory has another price
/// in every round, at least on a virtual machine.
const KEPT_BYTES: u64 = 64 << 20;
const SEGMENT_BYTES: u64 = 16 << 20;
/// Names the load generator of librdkafka. `scripts/bench` sets it.
const PERFORMANCE: &str = "PLIMSOLL_RDKAFKA_PERFORMANCE";
/// Sets another number of records in a round, for a quick try.
const RECORDS: &str = "PLIMSOLL_BENCH_RECORDS";

/// A controller and a storage node that also listens for Kafka clients.
struct Node {
    pid: Option<u32>,
    client: Client,
    _cluster: TestCluster,
}

impl Node {
    async fn start() -> Result<Self> {
        let settings = TestCluster::builder().byte_limit(BYTE_LIMIT).spu_flag("--kafka-listen=127.0.0.1:0");
        let mut cluster = settings.start().await?;
        let client =
            Client::builder().controllers(cluster.controller_addresses()).framed(false).build().await?;
        Ok(Self { pid: cluster.spu(1).pid(), client, _cluster: cluster })
    }

    async fn create(&self, topic: &str) -> Result<()> {
        let config = TopicConfig {
            partitions: 1,
            replicas: 1,
            min_in_sync: 1,
            flush: plimsoll_client::FlushPolicy::Os.into(),
            retention_bytes: KEPT_BYTES,
            segment_bytes: SEGMENT_BYTES,
            ..Default::default()
        };
        self.client.admin().create_topic(topic, config).await?;
        Ok(())
    }

    /// Seconds that the node needs for records of the SDK.
    async fn sdk_round(&self, clock: &Clock, records: u32) -> Result<f64> {
        let producer = self.client.producer("sdk").build().await?;
        let before = processor_time(self.pid)?;
        send_all(clock, &producer, records, RECORD_BYTES).await?;
        let used = processor_time(self.pid)? - before;
        producer.close().await;
        Ok(used)
    }

    /// Writes a record, and returns its offset.
    async fn end(&self, topic: &str) -> Result<u64> {
        let producer = self.client.producer(topic).build().await?;
        let delivered = producer.send(Record::new("the end")).await?.await?;
        producer.close().await;
        Ok(delivered.offset.ok_or("no offset")?.get())
    }

    /// Seconds that the node needs for records of librdkafka.
    async fn librdkafka_round(&self, performance: &Path, records: u32) -> Result<f64> {
        let first = self.end("kafka").await?;
        let image = self.client.metadata();
        let address = image.spus.values().map(|info| info.kafka_address.clone()).next().ok_or("no node")?;
        let (count, size) = (records.to_string(), RECORD_BYTES.to_string());
        let before = processor_time(self.pid)?;
        let status = Command::new(performance)
            .args([
                "-P", "-t", "kafka", "-p", "0", "-a", "-1", "-q", "-b", &address, "-c", &count, "-s", &size,
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()?;
        let used = processor_time(self.pid)? - before;
        let found = self.end("kafka").await? - first - 1;
        if found != u64::from(records) {
            return Err(format!("librdkafka ({status}) has written {found} of {records} records").into());
        }
        Ok(used)
    }
}

pub(crate) async fn run() -> Result<()> {
    let Some(performance) = std::env::var_os(PERFORMANCE) else {
        println!("SKIPPED kafka: {PERFORMANCE} names no rdkafka_performance; scripts/bench makes it");
        return Ok(());
    };
    let records = std::env::var(RECORDS).map_or(Ok(1 << 20), |records| records.parse())?;
    let host = Host::real();
    let node = Node::start().await?;
    node.create("sdk").await?;
    node.create("kafka").await?;
    let gib = f64::from(records) * RECORD_BYTES as f64 / f64::from(1 << 30);
    let (mut sdk, mut kafka, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..=ROUNDS {
        let ours = node.sdk_round(&host.clock, records).await? / gib;
        let theirs = node.librdkafka_round(Path::new(&performance), records).await? / gib;
        if round == 0 {
            // Everything is new.
            continue;
        }
        sdk.push(ours);
        kafka.push(theirs);
        ratios.push(theirs / ours);
    }
    figure("sdk_node_s_per_gib", &sdk, Bar::None);
    figure("kafka_node_s_per_gib", &kafka, Bar::None);
    figure("kafka_to_sdk_node_time", &ratios, Bar::AtMost(1.2));
    Ok(())
}

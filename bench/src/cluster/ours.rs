//! Load through the public SDK on a cluster of processes.

use std::collections::VecDeque;
use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_client::testkit::{TestCluster, TestClusterBuilder};
use plimsoll_client::{Client, Delivery, FlushPolicy, Producer, Record, StartAt, TopicConfig};
use plimsoll_host::{Clock, Host};
use tokio::sync::oneshot;

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;
pub(crate) type Result<T> = std::result::Result<T, BoxError>;

/// Largest number of deliveries that wait to be awaited.
const DELIVERIES_MAX: usize = 50_000;

/// Runs a future as a task of the runtime, as applications do. Each wait in the main thread would cost two more
/// switches between threads.
pub(crate) async fn spawned<T: Send + 'static>(
    future: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let (tell, told) = oneshot::channel();
    let _task = Host::real().tasks.spawn("load", async move { drop(tell.send(future.await)) });
    told.await?
}

/// Storage nodes and their controller, as separate processes.
pub(crate) struct Ours {
    cluster: TestCluster,
    pub(crate) client: Client,
    pub(crate) clock: Clock,
}

impl Ours {
    /// Starts one storage node.
    pub(crate) async fn start(byte_limit: u64) -> Result<Self> {
        Self::start_nodes(1, byte_limit).await
    }

    /// Starts one storage node with `busy_poll`, for the latencies of single records.
    pub(crate) async fn start_polling(byte_limit: u64) -> Result<Self> {
        Self::start_with(TestCluster::builder().byte_limit(byte_limit).spu_flag("--busy-poll")).await
    }

    /// Starts several storage nodes, each with this byte limit.
    pub(crate) async fn start_nodes(nodes: u32, byte_limit: u64) -> Result<Self> {
        Self::start_with(TestCluster::builder().spus(nodes).byte_limit(byte_limit)).await
    }

    pub(crate) async fn start_with(settings: TestClusterBuilder) -> Result<Self> {
        let cluster = settings.start().await?;
        Ok(Self { client: cluster.client().clone(), cluster, clock: Host::real().clock })
    }

    /// From now on the client uses framed connections, or only gRPC.
    pub(crate) async fn framed(mut self, allowed: bool) -> Result<Self> {
        self.client = Client::builder()
            .controllers(self.cluster.controller_addresses())
            .framed(allowed)
            .build()
            .await?;
        Ok(self)
    }

    /// The process id of the first storage node.
    pub(crate) fn pid(&mut self) -> Option<u32> {
        self.cluster.spu(1).pid()
    }

    /// Kills the first storage node (`kill -9`) and starts it again.
    pub(crate) fn restart(&mut self) -> Result<()> {
        let node = self.cluster.spu(1);
        node.kill();
        Ok(node.start()?)
    }

    /// Creates a topic with one replica. It does not sync, unless `config` asks for that.
    pub(crate) async fn topic(&self, name: &str, config: TopicConfig) -> Result<()> {
        let flush = config.flush().max(FlushPolicy::Os).into();
        let config = TopicConfig { replicas: 1, min_in_sync: 1, flush, ..config };
        self.client.admin().create_topic(name, config).await?;
        Ok(())
    }

    /// Sends `records` records and awaits every delivery. Returns the elapsed time.
    pub(crate) async fn produce(&self, producer: &Producer, records: u32, bytes: usize) -> Result<Duration> {
        let (clock, producer) = (self.clock.clone(), producer.clone());
        spawned(async move { send_all(&clock, &producer, records, bytes).await }).await
    }

    /// Sends one record after the other. Returns the latency of each in microseconds.
    pub(crate) async fn one_by_one(
        &self,
        producer: &Producer,
        records: u32,
        bytes: usize,
    ) -> Result<Vec<f64>> {
        let (clock, producer, value) = (self.clock.clone(), producer.clone(), value(bytes));
        let sending = async move {
            let mut times = Vec::new();
            for _ in 0..records {
                let began = clock.now();
                producer.send(Record::new(value.clone())).await?.await?;
                times.push(clock.now().saturating_sub(began).as_secs_f64() * 1e6);
            }
            Ok(times)
        };
        spawned(sending).await
    }

    /// Reads all records of a topic. Returns the elapsed time.
    pub(crate) async fn read(&self, topic: &str, records: u32) -> Result<Duration> {
        let began = self.clock.now();
        let mut consumer = self.client.consumer(topic).start(StartAt::Earliest).until_end().build().await?;
        let reading = async move {
            let mut read = 0;
            while let Some(record) = consumer.next().await {
                record?;
                read += 1;
            }
            Ok(read)
        };
        let read: u32 = spawned(reading).await?;
        if read != records {
            return Err(format!("{read} records were read of {records}").into());
        }
        Ok(self.clock.now().saturating_sub(began))
    }
}

/// Sends `records` records and awaits every delivery. Returns the elapsed time.
pub(crate) async fn send_all(
    clock: &Clock,
    producer: &Producer,
    records: u32,
    bytes: usize,
) -> Result<Duration> {
    let value = value(bytes);
    let began = clock.now();
    let mut deliveries: VecDeque<Delivery> = VecDeque::with_capacity(DELIVERIES_MAX);
    for _ in 0..records {
        if deliveries.len() == DELIVERIES_MAX {
            for delivery in deliveries.drain(..DELIVERIES_MAX / 2) {
                delivery.await?;
            }
        }
        deliveries.push_back(producer.send(Record::new(value.clone())).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(clock.now().saturating_sub(began))
}

/// The bytes differ, because equal bytes would be an unrealistic load.
pub(crate) fn value(bytes: usize) -> Bytes {
    let random = Host::real().random;
    let mut value = Vec::with_capacity(bytes + 16);
    while value.len() < bytes {
        value.extend_from_slice(&random.id16());
    }
    value.truncate(bytes);
    value.into()
}

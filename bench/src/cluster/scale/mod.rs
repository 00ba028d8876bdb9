//! Many partitions and many clients.
//!
//! `PLIMSOLL_BENCH_SCALE` chooses parts and sizes, for example `idle limits partitions=2000 replicas=4000`.
//!
//! | part | measures | size |
//! |---|---|---|
//! | `first` | the time to the first record of a new cluster | |
//! | `spread` | the latency of small writes over 100 partitions, and over one | `rate=5000` records a second |
//! | `idle` | idle nodes, and a busy topic beside idle partitions | `partitions=10000`, `mib=512` for each run |
//! | `limits` | failover, start, a disk that fills, and memory | `replicas=20000` on each node |
//! | `clients` | consumers that are connected to one node | `clients=2000` |

mod clients;
mod limits;
mod load;

use std::sync::LazyLock;
use std::time::Duration;

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Client, Record, TopicConfig};
use plimsoll_host::Clock;
use plimsoll_proto::topic::PARTITIONS_MAX;

use super::ours::Result;
use super::processes::processor_time;

const PARTS: [&str; 5] = ["first", "spread", "idle", "limits", "clients"];
const BYTE_LIMIT: u64 = 32 << 30;
/// Time limit for each step.
const STEP_MAX: Duration = Duration::from_secs(600);

/// All times of this benchmark count from its start.
static CLOCK: LazyLock<Clock> = LazyLock::new(Clock::real);

pub(crate) async fn run() -> Result<()> {
    let options = std::env::var("PLIMSOLL_BENCH_SCALE").unwrap_or_default();
    let (mut parts, mut rate, mut partitions, mut mib, mut replicas, mut clients) =
        (Vec::new(), 5000, 10_000, 512, 20_000, 2000);
    for word in options.split_whitespace() {
        match word.split_once('=') {
            Some(("rate", value)) => rate = value.parse()?,
            Some(("partitions", value)) => partitions = value.parse()?,
            Some(("mib", value)) => mib = value.parse()?,
            Some(("replicas", value)) => replicas = value.parse()?,
            Some(("clients", value)) => clients = value.parse()?,
            None if PARTS.contains(&word) => parts.push(word),
            Some(_) | None => return Err(format!("PLIMSOLL_BENCH_SCALE has no option {word}").into()),
        }
    }
    for part in PARTS.into_iter().filter(|part| parts.is_empty() || parts.contains(part)) {
        match part {
            "first" => first_record().await?,
            "spread" => load::spread(rate).await?,
            "idle" => load::beside_idle(partitions, mib).await?,
            "limits" => limits::run(replicas).await?,
            _ => clients::run(clients).await?,
        }
    }
    Ok(())
}

/// From the start of the processes to the acknowledgement, for a topic with a replica on each node.
async fn first_record() -> Result<()> {
    let clock = CLOCK.clone();
    for nodes in [1, 3] {
        let mut times = Vec::new();
        for _ in 0..5 {
            let began = clock.now();
            let cluster = TestCluster::builder().spus(nodes).start().await?;
            let config = TopicConfig { replicas: nodes, ..TopicConfig::default() };
            cluster.client().admin().create_topic("first", config).await?;
            cluster.client().producer("first").build().await?.send(Record::new("x")).await?.await?;
            times.push(seconds_since(began));
        }
        figure(&format!("scale_first_record_{nodes}_nodes_s"), &times, Bar::AtMost(0.5));
    }
    Ok(())
}

async fn three_nodes() -> Result<TestCluster> {
    Ok(TestCluster::builder().spus(3).byte_limit(BYTE_LIMIT).start().await?)
}

/// Creates this many partitions with three replicas, in as few topics as possible, and writes a record to each. Returns the topics
/// with their sizes.
async fn create_many(client: &Client, name: &str, partitions: u32) -> Result<Vec<(String, u32)>> {
    let sizes =
        (0..partitions).step_by(PARTITIONS_MAX as usize).map(|from| (partitions - from).min(PARTITIONS_MAX));
    let topics: Vec<_> = sizes.enumerate().map(|(at, size)| (format!("{name}-{at}"), size)).collect();
    for (topic, partitions) in &topics {
        let config = TopicConfig { partitions: *partitions, replicas: 3, ..TopicConfig::default() };
        client.admin().timeout(STEP_MAX).create_topic(topic, config).await?;
    }
    write_to_each(client, &topics).await?;
    Ok(topics)
}

/// Returns when each partition has acknowledged one more record.
async fn write_to_each(client: &Client, topics: &[(String, u32)]) -> Result<()> {
    for (topic, partitions) in topics {
        let producer = client.producer(topic).deadline(STEP_MAX).build().await?;
        let mut deliveries = Vec::new();
        for partition in 0..*partitions {
            deliveries.push(producer.send(Record::new("x").partition(partition)).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        producer.close().await;
    }
    Ok(())
}

/// Waits until every partition has three in-sync replicas.
async fn until_in_sync(client: &Client) -> Result<()> {
    let whole = client.wait_metadata(STEP_MAX, |image| {
        image
            .topics
            .values()
            .flat_map(|topic| &topic.partitions)
            .all(|partition| partition.in_sync.len() == 3)
    });
    if whole.await { Ok(()) } else { Err("the replicas are not in sync in time".into()) }
}

/// Percent of a processor that each process takes in the next ten seconds.
async fn core_percents(pids: &[Option<u32>]) -> Result<Vec<f64>> {
    let (clock, times) =
        (CLOCK.clone(), || pids.iter().map(|pid| processor_time(*pid)).collect::<Result<Vec<_>>>());
    let (began, before) = (clock.now(), times()?);
    clock.sleep(Duration::from_secs(10)).await;
    Ok(times()?
        .iter()
        .zip(before)
        .map(|(after, before)| (after - before) / seconds_since(began) * 100.0)
        .collect())
}

fn node_pids(cluster: &mut TestCluster) -> [Option<u32>; 3] {
    [1, 2, 3].map(|id| cluster.spu(id).pid())
}

fn seconds_since(began: Duration) -> f64 {
    CLOCK.now().saturating_sub(began).as_secs_f64()
}

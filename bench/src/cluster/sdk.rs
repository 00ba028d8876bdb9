//! Measures the cost of the SDK for each record of 100 bytes.
//!
//! The benchmark awaits every delivery and gives two figures, measured against a real cluster of one node.
//! The processor time covers the whole client process: `send`, encoding, gRPC and system calls. The elapsed
//! time also includes the server if the machine has few cores. Servers are separate processes and do not
//! count as processor time.

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Client, Record, TopicConfig};
use plimsoll_host::Host;

use super::ours::{Result, send_all};
use super::processes::processor_time;

const RECORDS: u32 = 2_000_000;
const RECORD_BYTES: usize = 100;
const RUNS: usize = 5;
/// Upper limit for the processor time of a record, in nanoseconds.
const BAR_NS: f64 = 1000.0;

pub(crate) async fn run() -> Result<()> {
    let cluster = TestCluster::builder().byte_limit(8 << 30).start().await?;
    let (mut busy, mut elapsed) = (Vec::new(), Vec::new());
    for run in 0..RUNS {
        let cost = measure(cluster.client(), &format!("t{run}")).await?;
        busy.push(cost.busy_ns);
        elapsed.push(cost.elapsed_ns);
    }
    figure("sdk_record_ns", &busy, Bar::AtMost(BAR_NS));
    figure("sdk_record_elapsed_ns", &elapsed, Bar::None);
    Ok(())
}

/// Cost of one record, in nanoseconds.
struct Cost {
    busy_ns: f64,
    elapsed_ns: f64,
}

async fn measure(client: &Client, topic: &str) -> Result<Cost> {
    let flush = plimsoll_client::FlushPolicy::Os.into();
    let config = TopicConfig { partitions: 1, replicas: 1, min_in_sync: 1, flush, ..Default::default() };
    client.admin().create_topic(topic, config).await?;
    let producer = client.producer(topic).build().await?;
    producer.send(Record::new("warm")).await?.await?;
    let me = Some(std::process::id());
    let before = processor_time(me)?;
    let elapsed = send_all(&Host::real().clock, &producer, RECORDS, RECORD_BYTES).await?;
    let busy = processor_time(me)? - before;
    producer.close().await;
    client.admin().delete_topic(topic).await?;
    let each = |seconds: f64| seconds * 1e9 / f64::from(RECORDS);
    Ok(Cost { busy_ns: each(busy), elapsed_ns: each(elapsed.as_secs_f64()) })
}

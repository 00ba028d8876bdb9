//! One node in one round: all figures that do not need a server of their own.

use plimsoll_bench::figure::Bar;
use plimsoll_client::TopicConfig;
use plimsoll_client::testkit::TestCluster;

use super::ours::{Ours, Result};
use super::processes::{
    RESIDENT, RESIDENT_OWN, RESIDENT_PEAK, libraries_mib, memory_mib, processor_time, warm_memory,
};

/// Number of rounds in which the servers take turns. The speed of a shared machine changes from second to second.
pub(crate) const ROUNDS: usize = 7;
/// For loads that take long, or that decide no ratio.
pub(crate) const FEW_ROUNDS: usize = 3;
const RECORDS: u32 = 400_000;
const SMALL_RECORDS: u32 = 1_000_000;
const WARM_UP: u32 = 1024;
const RECORD_BYTES: u32 = 1024;
pub(crate) const VOLUME_BYTES: u64 = 40 << 30;

/// The results of one server in one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    pub(crate) produce_mib_s: f64,
    small_k_s: f64,
    pub(crate) read_mib_s: f64,
    produce_s_per_gib: f64,
    read_s_per_gib: f64,
    idle_mib: f64,
    idle_own_mib: f64,
    idle_libraries_mib: f64,
    serving_mib: f64,
}

/// The name of a figure, its value, and our limit for it.
type Row = (&'static str, fn(&Round) -> f64, Bar);

pub(crate) const ROWS: [Row; 9] = [
    ("produce_mib_s", |round| round.produce_mib_s, Bar::None),
    ("small_records_k_s", |round| round.small_k_s, Bar::None),
    ("read_mib_s", |round| round.read_mib_s, Bar::None),
    ("produce_cpu_s_per_gib", |round| round.produce_s_per_gib, Bar::AtMost(1.2)),
    ("read_cpu_s_per_gib", |round| round.read_s_per_gib, Bar::AtMost(0.6)),
    ("idle_mib", |round| round.idle_mib, Bar::AtMost(25.0)),
    ("idle_own_mib", |round| round.idle_own_mib, Bar::None),
    ("idle_libraries_mib", |round| round.idle_libraries_mib, Bar::None),
    ("serving_mib", |round| round.serving_mib, Bar::AtMost(50.0)),
];

pub(crate) fn mib_s(records: u32, bytes: u32, time: std::time::Duration) -> f64 {
    f64::from(records) * f64::from(bytes) / f64::from(1 << 20) / time.as_secs_f64()
}

fn gib(records: u32) -> f64 {
    f64::from(records) * f64::from(RECORD_BYTES) / f64::from(1 << 30)
}

fn thousands_s(records: u32, time: std::time::Duration) -> f64 {
    f64::from(records) / 1e3 / time.as_secs_f64()
}

/// Measures one storage node.
pub(crate) async fn of_ours(framed: bool) -> Result<Round> {
    let mut ours = Ours::start(VOLUME_BYTES).await?.framed(framed).await?;
    let pid = ours.pid();
    for topic in ["load", "small"] {
        ours.topic(topic, TopicConfig { partitions: 1, ..Default::default() }).await?;
    }
    let producer = ours.client.producer("load").build().await?;
    let (idle_mib, idle_own_mib) = (memory_mib(pid, RESIDENT)?, memory_mib(pid, RESIDENT_OWN)?);
    let idle_libraries_mib = libraries_mib(pid)?;
    ours.produce(&producer, WARM_UP, 1024).await?;

    warm_memory();
    let busy = processor_time(pid)?;
    let produced = ours.produce(&producer, RECORDS, 1024).await?;
    let busy_produced = processor_time(pid)?;
    let serving_mib = memory_mib(pid, RESIDENT_PEAK)?;
    producer.close().await;
    let all = WARM_UP + RECORDS;
    let read = ours.read("load", all).await?;
    let busy_read = processor_time(pid)?;

    let producer = ours.client.producer("small").build().await?;
    warm_memory();
    let small = ours.produce(&producer, SMALL_RECORDS, 100).await?;
    producer.close().await;
    Ok(Round {
        produce_mib_s: mib_s(RECORDS, RECORD_BYTES, produced),
        small_k_s: thousands_s(SMALL_RECORDS, small),
        read_mib_s: mib_s(all, RECORD_BYTES, read),
        produce_s_per_gib: (busy_produced - busy) / gib(RECORDS),
        read_s_per_gib: (busy_read - busy_produced) / gib(all),
        idle_mib,
        idle_own_mib,
        idle_libraries_mib,
        serving_mib,
    })
}

/// Returns two rates in MiB per second that show the part of the disk in `produce_mib_s`: that of a node whose records may
/// all wait in the page cache, and that of a plain file until the disk has all its bytes.
pub(crate) async fn without_and_only_the_disk() -> Result<(f64, f64)> {
    let settings = TestCluster::builder().byte_limit(VOLUME_BYTES).spu_flag("--dirty-bytes-max=8GiB");
    let ours = Ours::start_with(settings).await?;
    ours.topic("load", TopicConfig { partitions: 1, ..Default::default() }).await?;
    let producer = ours.client.producer("load").build().await?;
    ours.produce(&producer, WARM_UP, 1024).await?;
    warm_memory();
    let produced = ours.produce(&producer, RECORDS, 1024).await?;
    producer.close().await;
    drop(ours);
    warm_memory();
    Ok((mib_s(RECORDS, RECORD_BYTES, produced), super::plain::write_mib_s(1, RECORDS >> 10).await?))
}

//! Measures three nodes that all have a record before it is acknowledged.

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::TopicConfig;

use super::ours::{Ours, Result};
use super::processes::{warm_memory, with_busy_share};
use super::round::{ROUNDS, VOLUME_BYTES, mib_s};

const NODES: u32 = 3;
const RECORDS: u32 = 200_000;
const WARM_UP: u32 = 1024;

pub(crate) async fn run() -> Result<()> {
    let mut ours = Vec::new();
    let mut files = Vec::new();
    let mut busy = Vec::new();
    for _ in 0..ROUNDS {
        let (rate, share) = of_ours().await?;
        ours.push(rate);
        busy.push(share);
        warm_memory();
        files.push(super::plain::write_mib_s(NODES, RECORDS >> 10).await?);
    }
    figure("ours_replicated_mib_s", &ours, Bar::None);
    figure("ours_replicated_busy_share", &busy, Bar::None);
    figure("three_plain_files_mib_s", &files, Bar::None);
    Ok(())
}

/// Returns the rate, and how busy the processors were.
async fn of_ours() -> Result<(f64, f64)> {
    let ours = Ours::start_nodes(NODES, VOLUME_BYTES).await?;
    let config = TopicConfig { partitions: 1, replicas: NODES, min_in_sync: NODES - 1, ..Default::default() };
    ours.client.admin().create_topic("load", config).await?;
    let producer = ours.client.producer("load").build().await?;
    ours.produce(&producer, WARM_UP, 1024).await?;
    warm_memory();
    let (produced, busy) = with_busy_share(ours.produce(&producer, RECORDS, 1024)).await?;
    producer.close().await;
    Ok((mib_s(RECORDS, 1024, produced), busy))
}

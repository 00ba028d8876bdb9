//! Measures how much a scrub and early write-back slow a producer down.
//!
//! Both costs are far below the noise of one run. So many short runs with and without take turns, in pairs.

use std::process::Command;
use std::time::Duration;

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Producer, TopicConfig};
use plimsoll_proto::ids::SpuId;

use super::ours::{Ours, Result};
use super::round::VOLUME_BYTES;

const RECORD_BYTES: usize = 1024;
const SCRUB_PAIRS: u32 = 400;
/// A scrub at the default rate needs 0.19 s for the old records. The load is shorter.
const OLD_RECORDS: u32 = 3000;
const SCRUB_RECORDS: u32 = 50_000;
/// Number of times that both servers start anew, and the pairs after each start.
const STARTS: u32 = 10;
const PAIRS_A_START: u32 = 10;
/// Twice as much as the page cache may hold.
const BURST_RECORDS: u32 = 128 << 10;
const LOOK: Duration = Duration::from_millis(10);

pub(crate) async fn scrub() -> Result<()> {
    let ours = Ours::start(VOLUME_BYTES).await?;
    ours.produce(&begin(&ours, "old").await?, OLD_RECORDS, RECORD_BYTES).await?;
    let image = ours.client.metadata();
    let volume = image.spus.values().find_map(|spu| spu.volumes.first()).ok_or("the node has no volume")?;
    let node = ours.client.node(SpuId(1));
    let (mut pairs, mut covered) = (Vec::new(), 0);
    for pair in 0..SCRUB_PAIRS {
        let mut seconds = [0.0; 2];
        for with in order(pair) {
            let producer = begin(&ours, &format!("load-{pair}-{with}")).await?;
            node.scrub(volume.volume_id.clone(), !with).await?;
            let ends = ours.clock.now() + 21 * LOOK;
            ours.clock.sleep(LOOK).await;
            seconds[usize::from(with)] =
                ours.produce(&producer, SCRUB_RECORDS, RECORD_BYTES).await?.as_secs_f64();
            let runs = async || node.scrub(volume.volume_id.clone(), true).await.map(|scrub| scrub.running);
            covered += u32::from(runs().await?);
            // Both sides rest equally long.
            while runs().await? || ours.clock.now() < ends {
                ours.clock.sleep(LOOK).await;
            }
            end(&ours, &producer).await?;
        }
        pairs.push(seconds);
    }
    figure("scrub_outlasts_load_share", &[f64::from(covered) / f64::from(SCRUB_PAIRS)], Bar::AtLeast(0.9));
    print_cost("scrub", &pairs, Bar::AtMost(2.0));
    Ok(())
}

pub(crate) async fn write_back() -> Result<()> {
    let (mut acknowledged, mut stored) = (Vec::new(), Vec::new());
    for _ in 0..STARTS {
        let without = TestCluster::builder().byte_limit(VOLUME_BYTES).spu_flag("--dirty-bytes-max=1024GiB");
        let servers: [Ours; 2] =
            tokio::try_join!(Ours::start_with(without), Ours::start(VOLUME_BYTES))?.into();
        for pair in 0..PAIRS_A_START {
            let (mut to_ack, mut to_disk) = ([0.0; 2], [0.0; 2]);
            for side in order(pair).map(usize::from) {
                let ours = &servers[side];
                let producer = begin(ours, &format!("load-{pair}")).await?;
                sync_filesystem()?;
                let began = ours.clock.now();
                to_ack[side] = ours.produce(&producer, BURST_RECORDS, RECORD_BYTES).await?.as_secs_f64();
                sync_filesystem()?;
                to_disk[side] = ours.clock.now().saturating_sub(began).as_secs_f64();
                end(ours, &producer).await?;
                // The node frees the blocks in the background.
                ours.clock.sleep(20 * LOOK).await;
            }
            acknowledged.push(to_ack);
            stored.push(to_disk);
        }
    }
    print_cost("write_back", &acknowledged, Bar::AtMost(3.0));
    print_cost("write_back_until_stored", &stored, Bar::AtMost(3.0));
    Ok(())
}

/// Each side goes first in every other pair.
fn order(pair: u32) -> [bool; 2] {
    [pair.is_multiple_of(2), !pair.is_multiple_of(2)]
}

/// Returns a connected producer of a new topic.
async fn begin(ours: &Ours, topic: &str) -> Result<Producer> {
    ours.topic(topic, TopicConfig { partitions: 1, ..Default::default() }).await?;
    let producer = ours.client.producer(topic).build().await?;
    ours.produce(&producer, 1, RECORD_BYTES).await?;
    Ok(producer)
}

async fn end(ours: &Ours, producer: &Producer) -> Result<()> {
    ours.client.admin().delete_topic(producer.topic()).await?;
    ours.clock.sleep(3 * LOOK).await;
    Ok(())
}

fn sync_filesystem() -> Result<()> {
    let status = Command::new("sync").arg("--file-system").arg(std::env::temp_dir()).status()?;
    if status.success() { Ok(()) } else { Err(format!("sync: {status}").into()) }
}

/// Prints by how many percent the second time of a pair is longer (geometric mean), and the standard error of that.
fn print_cost(name: &str, pairs: &[[f64; 2]], bar: Bar) {
    let logs: Vec<f64> = pairs.iter().map(|[without, with]| (with / without).ln()).collect();
    let count = logs.len() as f64;
    let mean = logs.iter().sum::<f64>() / count;
    let variance = logs.iter().map(|log| (log - mean).powi(2)).sum::<f64>() / (count - 1.0);
    figure(&format!("{name}_cost_percent"), &[mean.exp_m1() * 100.0], bar);
    figure(&format!("{name}_cost_error_percent"), &[(variance / count).sqrt() * 100.0], Bar::None);
    figure(&format!("{name}_load_s"), &pairs.iter().map(|[_, with]| *with).collect::<Vec<_>>(), Bar::None);
}

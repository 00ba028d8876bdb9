//! Measures the time from a `kill -9` with 2 GiB of records until a consumer has the first record.

use std::time::Duration;

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::{Client, TopicConfig};

use super::ours::{Ours, Result};
use super::plain::{create, on_thread};
use super::round::VOLUME_BYTES;

const RECORDS: u32 = 2 << 20;
const LIMIT: Duration = Duration::from_secs(60);
const KILLS: usize = 5;

/// The state of the disk at the kill.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    /// It still writes the last records. A process can't end within a sync, and the new one has to sync, too.
    Busy,
    Idle,
}

pub(crate) async fn run() -> Result<()> {
    let (mut busy, mut dying, mut idle) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..KILLS {
        let (started_after, first_record_after) = of_ours(Disk::Busy).await?;
        dying.push(started_after);
        busy.push(first_record_after);
        idle.push(of_ours(Disk::Idle).await?.1);
    }
    figure("ours_first_record_after_kill_s", &busy, Bar::None);
    figure("ours_killed_process_ends_s", &dying, Bar::None);
    figure("ours_first_record_after_kill_on_idle_disk_s", &idle, Bar::None);
    Ok(())
}

/// Returns the seconds from the kill until the old process is gone and the new one is started, and until the first record.
async fn of_ours(disk: Disk) -> Result<(f64, f64)> {
    let mut ours = Ours::start(VOLUME_BYTES).await?;
    ours.topic("load", TopicConfig { partitions: 1, ..Default::default() }).await?;
    let producer = ours.client.producer("load").build().await?;
    ours.produce(&producer, RECORDS, 1024).await?;
    producer.close().await;
    if disk == Disk::Idle {
        on_thread(|_, folder| Ok(rustix::fs::syncfs(create(&folder.join("any"))?)?)).await?;
    }
    let began = ours.clock.now();
    ours.restart()?;
    let since = || ours.clock.now().saturating_sub(began).as_secs_f64();
    let started_after = since();
    let reading = async {
        while first_record(&ours.client).await.is_err() {
            ours.clock.sleep(Duration::from_millis(2)).await;
        }
    };
    ours.clock.timeout(LIMIT, reading).await?;
    Ok((started_after, since()))
}

async fn first_record(client: &Client) -> Result<()> {
    let mut consumer = client.consumer("load").build().await?;
    consumer.next().await.ok_or("the consumer has ended")??;
    Ok(())
}

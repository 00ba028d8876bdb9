//! The HTTP endpoints of a cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_host::{Clock, Host};
use plimsoll_tests::pages::{get, sample};
use plimsoll_tests::{Layout, LocalCluster, Scratch, eventually, skip};

use super::{PATIENCE, prove, proves};

/// Flags of a server that answers at a free port.
pub(crate) const ANY_PORT: [&str; 2] = ["--http-listen", "127.0.0.1:0"];
const SAID: &str = "metrics and health are at http";

/// The address that a server has written into its log.
pub(crate) fn address(log: &Path) -> anyhow::Result<SocketAddr> {
    let text = std::fs::read_to_string(log)?;
    let said = text.split(SAID).nth(1).context("no endpoint yet")?;
    let url = said.split_whitespace().next().unwrap_or_default();
    Ok(url.rsplit('/').next().unwrap_or_default().parse()?)
}

/// Waits until a server has written its address into its log.
pub(crate) async fn endpoint(log: &Path) -> anyhow::Result<SocketAddr> {
    eventually(PATIENCE, "the endpoint", || async { address(log) }).await
}

/// The endpoints of all servers.
pub(crate) async fn addresses(cluster: &mut LocalCluster, layout: Layout) -> anyhow::Result<Vec<SocketAddr>> {
    let mut logs: Vec<_> = (1..=layout.spus).map(|id| cluster.spu(id).log().to_owned()).collect();
    logs.extend((1..=layout.controllers).map(|id| cluster.controller(id).log().to_owned()));
    let all = || async { logs.iter().map(|log| address(log)).collect::<anyhow::Result<Vec<_>>>() };
    eventually(PATIENCE, "the endpoints", all).await
}

async fn scrape(address: SocketAddr) -> anyhow::Result<String> {
    get(address, "/metrics").await
}

/// Processor time of a process until now.
async fn used(address: SocketAddr) -> anyhow::Result<f64> {
    sample(&scrape(address).await?, "process_cpu_seconds_total")
}

/// Processor time of one scrape, without what the process does in any case.
async fn cost(clock: &Clock, address: SocketAddr) -> anyhow::Result<f64> {
    const SCRAPES: u32 = 100;
    const IDLE: Duration = Duration::from_secs(4);
    let before = used(address).await?;
    clock.sleep(IDLE).await;
    let (idle, began) = (used(address).await?, clock.now());
    for _ in 1..SCRAPES {
        scrape(address).await?;
    }
    let after = used(address).await?;
    let background = (idle - before) / IDLE.as_secs_f64() * (clock.now() - began).as_secs_f64();
    Ok((after - idle - background).max(0.0) / f64::from(SCRAPES))
}

mod long_proof {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn scrapes_of_ten_thousand_partitions_are_cheap() {
        const PARTITIONS: u32 = 10_000;
        const TOPICS: u32 = 4;
        /// One hundredth of a core, if there is a scrape in each second.
        const COST_MAX: f64 = 0.01;
        if !proves() {
            return skip("alerts-scrapes", &"it takes much memory, only in scripts/prove alerts");
        }
        // It is judged by processor time, which other cases do not change much.
        prove("scrapes", async |host: Host, scratch: Scratch| {
            // In memory 10,000 logs are made in seconds.
            let mounts = Scratch::new()?.tmpfs("probe", 1 << 20).is_ok();
            let layout = Layout { controllers: 1, spus: 1, disk_bytes: mounts.then_some(512 << 20) };
            let mut cluster = LocalCluster::start_in(scratch, layout, &ANY_PORT, &ANY_PORT)?;
            let client = cluster.online().await?;
            let config =
                plimsoll_client::TopicConfig { partitions: PARTITIONS / TOPICS, ..Default::default() };
            for topic in 0..TOPICS {
                client.admin().create_topic(&format!("many-{topic}"), config).await?;
            }
            let addresses = addresses(&mut cluster, layout).await?;
            eventually(PATIENCE, "all replicas", || async {
                let led = sample(&scrape(addresses[0]).await?, "plimsoll_led_partitions{in_sync=\"1\"}")?;
                ensure!(led >= f64::from(PARTITIONS), "{led} partitions are led");
                Ok(())
            })
            .await?;
            let events = client.admin().list_events(0, 10_000).await?;
            let stalled = events.iter().find(|event| event.to == "stalled");
            ensure!(stalled.is_none(), "so many new replicas look like a fault: {stalled:?}");
            let (spu, controller) =
                (cost(&host.clock, addresses[0]).await?, cost(&host.clock, addresses[1]).await?);
            let figures = format!(
                "partitions={PARTITIONS} spu_ms={:.2} controller_ms={:.2}",
                spu * 1e3,
                controller * 1e3
            );
            ensure!(spu < COST_MAX && controller < COST_MAX, "a scrape costs more than 10 ms: {figures}");
            Ok(figures)
        })
        .await;
    }
}

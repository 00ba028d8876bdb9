//! Producers on three nodes with many partitions.

use std::time::Duration;

use plimsoll_bench::figure::{Bar, figure, median, ratios};
use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Client, Producer, Record, TopicConfig};
use plimsoll_host::Host;
use tokio::sync::mpsc;

use super::{CLOCK, core_percents, create_many, node_pids, seconds_since, three_nodes, until_in_sync};
use crate::cluster::ours::{Result, send_all, spawned, value};
use crate::cluster::paced::pause;
use crate::cluster::processes::{processor_time, warm_memory};

const RUNS: usize = 3;
const PACED_FOR_S: u32 = 3;
/// After its last record, a log gets a checkpoint, and is closed half a minute later. A node closes about 80 logs a second.
const CLOSED_AFTER: Duration = Duration::from_secs(40);
const CLOSING_A_LOG: Duration = Duration::from_millis(13);

/// The median time to the acknowledgement of records of 100 bytes at a fixed rate.
pub(super) async fn spread(rate: u32) -> Result<()> {
    let mut cluster = three_nodes().await?;
    let (pids, client) = (node_pids(&mut cluster), cluster.client());
    let mut medians = [Vec::new(), Vec::new()];
    for (partitions, medians) in [1, 100].into_iter().zip(&mut medians) {
        let topics = create_many(client, &format!("spread-{partitions}"), partitions).await?;
        let producer = client.producer(&topics[0].0).build().await?;
        let mut costs = Vec::new();
        for _ in 0..RUNS {
            let before = seconds_of(&pids)?;
            medians.push(median(&spawned(paced(producer.clone(), partitions, rate)).await?));
            costs.push((seconds_of(&pids)? - before) * 1e6 / f64::from(rate * PACED_FOR_S));
        }
        figure(&format!("scale_p50_{partitions}_partitions_ms"), medians, Bar::None);
        figure(&format!("scale_record_{partitions}_partitions_nodes_us"), &costs, Bar::None);
    }
    figure("scale_p50_100_to_1", &ratios(&medians[1], &medians[0]), Bar::AtMost(2.0));
    Ok(())
}

/// Sends to the partitions in turn. Returns the latency of each record in milliseconds.
async fn paced(producer: Producer, partitions: u32, rate: u32) -> Result<Vec<f64>> {
    let (host, records) = (Host::real(), rate * PACED_FOR_S);
    let (tell, mut told) = mpsc::channel(records as usize);
    let clock = CLOCK.clone();
    let sending = async move {
        let (began, value) = (clock.now(), value(100));
        for number in 0..records {
            pause((began + Duration::from_secs(1) * number / rate).saturating_sub(clock.now()));
            let record = Record::new(value.clone()).partition(number % partitions);
            drop(tell.send((clock.now(), producer.send(record).await)).await);
        }
    };
    // The thread ends after the last record.
    drop(host.tasks.spawn_thread("producer", move || Box::pin(sending)));
    let mut waiting = futures::stream::FuturesUnordered::new();
    let mut times = Vec::new();
    while times.len() < records as usize {
        tokio::select! {
            Some((sent_at, delivery)) = told.recv() => {
                let delivery = delivery?;
                waiting.push(async move { delivery.await.map(|_| seconds_since(sent_at) * 1e3) });
            }
            Some(time) = futures::StreamExt::next(&mut waiting) => times.push(time?),
            else => return Err("the producer has ended".into()),
        }
    }
    Ok(times)
}

/// Two clusters take turns with a busy topic. One of them also has idle partitions, each with one record.
pub(super) async fn beside_idle(partitions: u32, mib: u32) -> Result<()> {
    let (clock, mut crowded) = (CLOCK.clone(), three_nodes().await?);
    let (pids, began) = (node_pids(&mut crowded), clock.now());
    create_many(crowded.client(), "idle", partitions).await?;
    figure("scale_create_and_write_s", &[seconds_since(began)], Bar::None);
    figure("scale_create_and_write_nodes_s", &[seconds_of(&pids)?], Bar::None);
    until_in_sync(crowded.client()).await?;
    clock.sleep(CLOSED_AFTER + CLOSING_A_LOG * partitions).await;
    let shares = core_percents(&[pids[0], pids[1], pids[2], crowded.controller(1).pid()]).await?;
    figure("scale_idle_node_core_percent", &shares[..3], Bar::AtMost(2.0));
    figure("scale_idle_controller_core_percent", &shares[3..], Bar::None);

    let mut empty = three_nodes().await?;
    let (mut rates, mut costs) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for run in 0..RUNS {
        for (at, cluster) in [&mut empty, &mut crowded].into_iter().enumerate() {
            let (rate, cost) = busy(cluster, run, mib).await?;
            rates[at].push(rate);
            costs[at].push(cost);
        }
    }
    figure("scale_busy_alone_mib_s", &rates[0], Bar::None);
    figure("scale_busy_beside_idle_mib_s", &rates[1], Bar::None);
    figure("scale_busy_beside_idle_to_alone", &ratios(&rates[1], &rates[0]), Bar::AtLeast(0.9));
    figure("scale_busy_beside_idle_to_alone_nodes_time", &ratios(&costs[1], &costs[0]), Bar::None);
    Ok(())
}

/// Returns the MiB a second for records of 1 KiB in one partition, and the seconds that the nodes have worked.
async fn busy(cluster: &mut TestCluster, run: usize, mib: u32) -> Result<(f64, f64)> {
    let (pids, client) = (node_pids(cluster), cluster.client());
    let producer = busy_producer(client, run == 0).await?;
    warm_memory();
    let before = seconds_of(&pids)?;
    let took = spawned(async move { send_all(&CLOCK, &producer, mib << 10, 1024).await }).await?;
    Ok((f64::from(mib) / took.as_secs_f64(), seconds_of(&pids)? - before))
}

async fn busy_producer(client: &Client, is_first: bool) -> Result<Producer> {
    if is_first {
        let config = TopicConfig { replicas: 3, retention_bytes: 256 << 20, ..TopicConfig::default() };
        client.admin().create_topic("busy", config).await?;
    }
    let producer = client.producer("busy").build().await?;
    producer.send(Record::new("x")).await?.await?;
    Ok(producer)
}

fn seconds_of(pids: &[Option<u32>]) -> Result<f64> {
    pids.iter().map(|pid| processor_time(*pid)).sum()
}

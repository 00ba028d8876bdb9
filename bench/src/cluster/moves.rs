//! Measures how a full cluster uses added room, and what a move costs the other producers.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Client, Record, SpuDuty, SpuId, TopicConfig, VolumeState};
use plimsoll_host::{Clock, Host};

use super::ours::Result;

const MIB: u64 = 1 << 20;
const PARTITIONS: u32 = 24;
const RUNS: usize = 3;
const NEW: SpuId = SpuId(4);
const LIMIT: Duration = Duration::from_secs(120);
/// Time over which a rate is measured. The drain takes longer.
const MEASURED: Duration = Duration::from_secs(8);

pub(crate) async fn run() -> Result<()> {
    let (mut first, mut moved, mut kept) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..RUNS {
        let (seconds, ratio) = added_room().await?;
        first.push(seconds);
        moved.push(ratio);
        kept.push(beside_a_drain().await?);
    }
    figure("first_record_after_added_room_s", &first, Bar::AtMost(10.0));
    figure("moved_bytes_ratio", &moved, Bar::AtMost(1.3));
    figure("rate_beside_moves_ratio", &kept, Bar::AtLeast(0.8));
    Ok(())
}

/// Three nodes with `bytes` of one topic each. The fourth one is empty and cordoned.
async fn with_records(bytes: u64) -> Result<TestCluster> {
    let cluster = TestCluster::builder().spus(4).byte_limit(4 * bytes).start().await?;
    let client = cluster.client();
    client.admin().set_spu_duty(NEW, SpuDuty::Cordoned, false).await?;
    client
        .admin()
        .create_topic("old", TopicConfig { partitions: PARTITIONS, replicas: 3, ..Default::default() })
        .await?;
    let (producer, value) = (client.producer("old").build().await?, Bytes::from(vec![1; 512 << 10]));
    for index in (0..PARTITIONS).cycle().take((2 * bytes / MIB) as usize) {
        producer.send(Record::new(value.clone()).partition(index)).await?.await?;
    }
    Ok(cluster)
}

/// For each node: its used bytes, and those that must leave until it is above its level reclaim.
async fn used_and_lacking(client: &Client) -> Result<Vec<(u64, u64)>> {
    let volumes = client.admin().cluster_status().await?.spus.into_iter().flat_map(|spu| spu.volumes);
    Ok(volumes
        .map(|facts| (facts.used_bytes, facts.reclaim_exit().saturating_sub(facts.free_bytes)))
        .collect())
}

/// Returns the seconds until a partition takes a record, and the moved bytes divided by those that the volumes lacked.
async fn added_room() -> Result<(f64, f64)> {
    let (mut cluster, clock) = (with_records(240 * MIB).await?, Host::real().clock);
    let client = cluster.client().clone();
    clock.sleep(Duration::from_secs(2)).await;
    for (spu, (used, _)) in (1..=3).zip(used_and_lacking(&client).await?) {
        cluster.set_byte_limit(spu, used * 100 / 97)?;
    }
    let are_full = |image: &plimsoll_client::MetadataImage| {
        image
            .spus
            .values()
            .flat_map(|spu| &spu.volumes)
            .filter(|it| it.state() == VolumeState::WriteOffline)
            .count()
            == 3
    };
    client.wait_metadata(LIMIT, are_full).await.then_some(()).ok_or("the volumes do not get full")?;
    // Relief then begins together with the moves that end the outage.
    clock.sleep(Duration::from_secs(60)).await;
    let lacking: u64 = used_and_lacking(&client).await?.iter().map(|(_, lacking)| lacking).sum();
    let producer = client.producer("old").deadline(LIMIT).build().await?;
    let mut probes = Vec::new();
    for index in 0..PARTITIONS {
        probes.push(Box::pin(producer.send(Record::new("probe").partition(index)).await?));
    }
    let began = clock.now();
    client.admin().set_spu_duty(NEW, SpuDuty::Serving, false).await?;
    futures::future::select_all(probes).await.0?;
    let seconds = clock.now().saturating_sub(began).as_secs_f64();
    let is_relief = |it: &plimsoll_client::MoveStatus| it.cause() == plimsoll_client::MoveCause::Relief;
    while client.admin().moves().list().await?.moves.iter().any(is_relief) && clock.now() < began + LIMIT {
        clock.sleep(Duration::from_millis(200)).await;
    }
    clock.sleep(Duration::from_secs(2)).await;
    let moved = used_and_lacking(&client).await?.last().ok_or("no volume")?.0;
    Ok((seconds, moved as f64 / lacking as f64))
}

/// Returns the rate of a producer during a drain, divided by its rate before.
async fn beside_a_drain() -> Result<f64> {
    let (cluster, clock) = (with_records(720 * MIB).await?, Host::real().clock);
    let client = cluster.client();
    let config = TopicConfig { partitions: 2, replicas: 2, retention_bytes: 64 * MIB, ..Default::default() };
    client.admin().set_spu_duty(SpuId(1), SpuDuty::Cordoned, false).await?;
    client.admin().create_topic("other", config).await?;
    records_within(client, &clock).await?;
    let before = records_within(client, &clock).await?;
    client.admin().set_spu_duty(NEW, SpuDuty::Serving, false).await?;
    client.admin().set_spu_duty(SpuId(1), SpuDuty::Draining, false).await?;
    Ok(records_within(client, &clock).await? / before)
}

/// Writes records of 1 KiB as fast as possible, and returns their number.
async fn records_within(client: &Client, clock: &Clock) -> Result<f64> {
    let (producer, value, until) =
        (client.producer("other").build().await?, Bytes::from(vec![1; 1024]), clock.now() + MEASURED);
    let mut records = 0.0;
    while clock.now() < until {
        for _ in 0..5000 {
            drop(producer.send(Record::new(value.clone())).await?);
        }
        producer.flush().await;
        records += 5000.0;
    }
    Ok(records)
}

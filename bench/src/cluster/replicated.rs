//! Compares three nodes that all have a record before it is acknowledged.

use plimsoll_bench::figure::{Bar, figure, ratios};
use plimsoll_client::TopicConfig;

use super::nats::Nats;
use super::ours::{Ours, Result};
use super::peer::{Peer, Protocol, measured};
use super::processes::{warm_memory, with_busy_share};
use super::redis::Redis;
use super::round::{FEW_ROUNDS, ROUNDS, VOLUME_BYTES, mib_s};

const NODES: u32 = 3;
const RECORDS: u32 = 200_000;
const WARM_UP: u32 = 1024;

pub(crate) async fn run() -> Result<()> {
    let (mut ours, mut redis, mut nats) = (Vec::new(), Vec::new(), Vec::new());
    let (mut files, mut busy, mut echo) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let (rate, share) = of_ours().await?;
        ours.push(rate);
        busy.push(share);
        echo.push(super::echo::replicated_mib_s(NODES, RECORDS >> 10).await?);
        if redis.len() == round {
            let replicated = Redis { sync: "no", replicas: NODES - 1 };
            redis.extend(measured("redis with replicas", replicated, of_peer));
        }
        warm_memory();
        files.push(super::plain::write_mib_s(NODES, RECORDS >> 10).await?);
        if round < FEW_ROUNDS && nats.len() == round {
            nats.extend(measured("nats with replicas", Nats { replicas: NODES }, of_peer));
        }
    }
    figure("ours_replicated_mib_s", &ours, Bar::None);
    figure("ours_replicated_busy_share", &busy, Bar::None);
    figure("echo_replicated_mib_s", &echo, Bar::None);
    figure("three_plain_files_mib_s", &files, Bar::None);
    figure("redis_replicated_mib_s", &redis, Bar::None);
    figure("nats_replicated_mib_s", &nats, Bar::None);
    figure("replicated_to_redis", &ratios(&ours, &redis), Bar::AtLeast(6.0));
    figure("echo_replicated_to_redis", &ratios(&echo, &redis), Bar::None);
    figure("replicated_to_echo", &ratios(&ours, &echo), Bar::None);
    figure("three_plain_files_to_redis", &ratios(&files, &redis), Bar::None);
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

fn of_peer<P: Protocol>(peer: &mut Peer<P>) -> Result<f64> {
    peer.produce(WARM_UP, 1024)?;
    warm_memory();
    Ok(mib_s(RECORDS, 1024, peer.produce(RECORDS, 1024)?))
}

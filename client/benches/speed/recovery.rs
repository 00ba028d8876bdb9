//! Measures the time from a `kill -9` with 2 GiB of records until a consumer has the first record.

use std::time::Duration;

use plimsoll_client::{Client, TopicConfig};

use super::figures::{Bar, figure};
use super::nats::Nats;
use super::ours::{Ours, Result};
use super::peer::{Peer, Protocol, measured};
use super::redis::Redis;
use super::round::VOLUME_BYTES;

const RECORDS: u32 = 2 << 20;
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) async fn run() -> Result<()> {
    figure(
        "ours_first_record_after_kill_s",
        &[of_ours().await?, of_ours().await?, of_ours().await?],
        Bar::None,
    );
    let redis = measured("redis after a kill", Redis::ALONE, of_peer);
    figure("redis_first_record_after_kill_s", redis.as_slice(), Bar::None);
    let nats = measured("nats after a kill", Nats::ALONE, of_peer);
    figure("nats_first_record_after_kill_s", nats.as_slice(), Bar::None);
    Ok(())
}

async fn of_ours() -> Result<f64> {
    let mut ours = Ours::start(VOLUME_BYTES).await?;
    ours.topic("load", TopicConfig { partitions: 1, ..Default::default() }).await?;
    let producer = ours.client.producer("load").build().await?;
    ours.produce(&producer, RECORDS, 1024).await?;
    producer.close().await;
    let began = ours.clock.now();
    ours.restart()?;
    let reading = async {
        while first_record(&ours.client).await.is_err() {
            ours.clock.sleep(Duration::from_millis(2)).await;
        }
    };
    ours.clock.timeout(LIMIT, reading).await?;
    Ok(ours.clock.now().saturating_sub(began).as_secs_f64())
}

async fn first_record(client: &Client) -> Result<()> {
    let mut consumer = client.consumer("load").build().await?;
    consumer.next().await.ok_or("the consumer has ended")??;
    Ok(())
}

fn of_peer<P: Protocol>(peer: &mut Peer<P>) -> Result<f64> {
    peer.produce(RECORDS, 1024)?;
    Ok(peer.recover()?.as_secs_f64())
}

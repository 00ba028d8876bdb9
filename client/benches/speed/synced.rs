//! Compares the servers with a sync before each acknowledgement.

use plimsoll_client::{FlushPolicy, TopicConfig};

use super::echo::Ceiling;
use super::figures::{Bar, figure, median, ratios};
use super::ours::{Ours, Result};
use super::peer::measured;
use super::redis::Redis;
use super::round::{ROUNDS, VOLUME_BYTES, mib_s};

const RECORDS: u32 = 100_000;
const CALLS: u32 = 1000;

pub(crate) async fn run(ceilings: &[Ceiling]) -> Result<()> {
    let (mut one, mut many) = (Vec::new(), Vec::new());
    let (mut redis_one, mut redis_many) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let ours = Ours::start(VOLUME_BYTES).await?;
        let config = TopicConfig { partitions: 1, flush: FlushPolicy::Ack.into(), ..Default::default() };
        ours.topic("load", config).await?;
        let producer = ours.client.producer("load").build().await?;
        one.push(median(&ours.one_by_one(&producer, CALLS, 1024).await?));
        many.push(mib_s(RECORDS, 1024, ours.produce(&producer, RECORDS, 1024).await?));
        producer.close().await;
        drop(ours);
        if redis_one.len() < round {
            continue;
        }
        let redis = measured("redis with syncs", Redis { sync: "always", replicas: 0 }, |redis| {
            let one = median(&redis.one_by_one(CALLS, 1024)?);
            Ok((one, mib_s(RECORDS, 1024, redis.produce(RECORDS, 1024)?)))
        });
        if let Some((one, many)) = redis {
            redis_one.push(one);
            redis_many.push(many);
        }
    }
    figure("ours_synced_one_in_flight_p50_us", &one, Bar::None);
    figure("ours_synced_mib_s", &many, Bar::None);
    figure("synced_one_in_flight_to_redis", &ratios(&one, &redis_one), Bar::AtMost(1.0));
    figure("synced_to_redis", &ratios(&many, &redis_many), Bar::AtLeast(5.0));
    let echo_one: Vec<f64> = ceilings.iter().map(|echo| echo.synced_one_p50_us).collect();
    let echo_many: Vec<f64> = ceilings.iter().map(|echo| echo.synced_mib_s).collect();
    figure("synced_one_in_flight_to_echo", &ratios(&one, &echo_one), Bar::None);
    figure("echo_synced_one_in_flight_to_redis", &ratios(&echo_one, &redis_one), Bar::None);
    figure("synced_to_echo", &ratios(&many, &echo_many), Bar::None);
    Ok(())
}

//! Compares the servers with a sync before each acknowledgement.

use plimsoll_bench::figure::{Bar, figure, median, ratios};
use plimsoll_client::{FlushPolicy, TopicConfig};

use super::echo::{Ceiling, Process};
use super::ours::{Ours, Result};
use super::peer::{or_skipped, started};
use super::redis::Redis;
use super::round::{ROUNDS, VOLUME_BYTES, mib_s};
use super::turns::{Entrant, WARM_UP, in_turns, of_rounds};

const RECORDS: u32 = 100_000;
/// Number of single records in a turn.
const CALLS: u32 = WARM_UP + 250;
const REDIS: &str = "redis with syncs";

pub(crate) async fn run(ceilings: &[Ceiling]) -> Result<()> {
    let (mut rounds, mut many, mut redis_many) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let mut ours = Ours::start_polling(VOLUME_BYTES).await?;
        let config = TopicConfig { partitions: 1, flush: FlushPolicy::Ack.into(), ..Default::default() };
        ours.topic("load", config).await?;
        let producer = ours.client.producer("load").build().await?;
        let (echo, redis) =
            (Process::start(&[]).await?, started(REDIS, Redis { sync: "always", replicas: 0 }));
        let entrants = [
            Entrant::new(ours.pid(), |_| ours.one_by_one(&producer, CALLS, 1024)),
            Entrant::new(echo.pid(), |_| echo.synced(CALLS, false)),
            Entrant::new(echo.pid(), |_| echo.synced(CALLS, true)),
            Entrant::peer(REDIS, redis.as_ref(), |redis| redis.one_by_one(CALLS, 1024)),
        ];
        rounds.push(in_turns(entrants).await?);
        many.push(mib_s(RECORDS, 1024, ours.produce(&producer, RECORDS, 1024).await?));
        producer.close().await;
        drop(ours);
        let time = redis.and_then(|redis| or_skipped(REDIS, redis.produce(RECORDS, 1024)));
        redis_many.extend(time.map(|time| mib_s(RECORDS, 1024, time)));
    }
    let [one, echo_one, worker_one, redis_one] =
        [0, 1, 2, 3].map(|server| of_rounds(&rounds, server, |times| median(&times.latencies_us)));
    for (server, values) in [("ours", &one), ("echo", &echo_one), ("echo_worker", &worker_one)] {
        figure(&format!("{server}_synced_one_in_flight_p50_us"), values, Bar::None);
    }
    figure("ours_synced_mib_s", &many, Bar::None);
    figure("synced_one_in_flight_to_redis", &ratios(&one, &redis_one), Bar::AtMost(1.0));
    figure("synced_to_redis", &ratios(&many, &redis_many), Bar::AtLeast(5.0));
    figure("synced_one_in_flight_to_echo_worker", &ratios(&one, &worker_one), Bar::None);
    figure("echo_synced_one_in_flight_to_redis", &ratios(&echo_one, &redis_one), Bar::None);
    figure("echo_worker_synced_one_in_flight_to_redis", &ratios(&worker_one, &redis_one), Bar::None);
    let echo_many: Vec<f64> = ceilings.iter().map(|echo| echo.synced_mib_s).collect();
    figure("synced_to_echo", &ratios(&many, &echo_many), Bar::None);
    Ok(())
}

//! Compares a node and the echo with a sync before each acknowledgement.

use plimsoll_bench::figure::{Bar, figure, median, ratios};
use plimsoll_client::{FlushPolicy, TopicConfig};

use super::echo::{Ceiling, Process};
use super::ours::{Ours, Result};
use super::round::{ROUNDS, VOLUME_BYTES, mib_s};
use super::turns::{Entrant, WARM_UP, in_turns, of_rounds};

const RECORDS: u32 = 100_000;
/// Number of single records in a turn.
const CALLS: u32 = WARM_UP + 250;

pub(crate) async fn run(ceilings: &[Ceiling]) -> Result<()> {
    let (mut rounds, mut many) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let mut ours = Ours::start_polling(VOLUME_BYTES).await?;
        let config = TopicConfig { partitions: 1, flush: FlushPolicy::Ack.into(), ..Default::default() };
        ours.topic("load", config).await?;
        let producer = ours.client.producer("load").build().await?;
        let echo = Process::start(&[]).await?;
        let entrants = [
            Entrant::new(ours.pid(), |_| ours.one_by_one(&producer, CALLS, 1024)),
            Entrant::new(echo.pid(), |_| echo.synced(CALLS, false)),
            Entrant::new(echo.pid(), |_| echo.synced(CALLS, true)),
        ];
        rounds.push(in_turns(entrants).await?);
        many.push(mib_s(RECORDS, 1024, ours.produce(&producer, RECORDS, 1024).await?));
        producer.close().await;
    }
    let [one, echo_one, worker_one] =
        [0, 1, 2].map(|server| of_rounds(&rounds, server, |times| median(&times.latencies_us)));
    for (server, values) in [("ours", &one), ("echo", &echo_one), ("echo_worker", &worker_one)] {
        figure(&format!("{server}_synced_one_in_flight_p50_us"), values, Bar::None);
    }
    figure("ours_synced_mib_s", &many, Bar::None);
    figure("synced_one_in_flight_to_echo_worker", &ratios(&one, &worker_one), Bar::None);
    let echo_many: Vec<f64> = ceilings.iter().map(|echo| echo.synced_mib_s).collect();
    figure("synced_to_echo", &ratios(&many, &echo_many), Bar::None);
    Ok(())
}

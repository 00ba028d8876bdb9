//! Measures a node with a sync before each acknowledgement.

use plimsoll_bench::figure::{Bar, figure, median};
use plimsoll_client::{FlushPolicy, TopicConfig};

use super::ours::{Ours, Result};
use super::round::{ROUNDS, VOLUME_BYTES, mib_s};
use super::turns::{Entrant, WARM_UP, in_turns, of_rounds};

const RECORDS: u32 = 100_000;
/// Number of single records in a turn.
const CALLS: u32 = WARM_UP + 250;

pub(crate) async fn run() -> Result<()> {
    let (mut rounds, mut many) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let mut ours = Ours::start_polling(VOLUME_BYTES).await?;
        let config = TopicConfig { partitions: 1, flush: FlushPolicy::Ack.into(), ..Default::default() };
        ours.topic("load", config).await?;
        let producer = ours.client.producer("load").build().await?;
        let entrants = [Entrant::new(ours.pid(), |_| ours.one_by_one(&producer, CALLS, 1024))];
        rounds.push(in_turns(entrants).await?);
        many.push(mib_s(RECORDS, 1024, ours.produce(&producer, RECORDS, 1024).await?));
        producer.close().await;
    }
    let one = of_rounds(&rounds, 0, |times| median(&times.latencies_us));
    figure("ours_synced_one_in_flight_p50_us", &one, Bar::None);
    figure("ours_synced_mib_s", &many, Bar::None);
    Ok(())
}

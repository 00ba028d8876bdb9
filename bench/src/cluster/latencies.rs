//! Measures the latencies of single records: until the acknowledgement, and from a producer to a consumer.

use plimsoll_bench::figure::{Bar, figure, median, percentile};
use plimsoll_client::TopicConfig;

use super::ours::{Ours, Result};
use super::paced::through_ours;
use super::round::{FEW_ROUNDS, ROUNDS, VOLUME_BYTES};
use super::turns::{Entrant, Times, WARM_UP, in_turns, of_rounds};

const SERVERS: [&str; 2] = ["ours", "grpc"];
/// Number and size of the records in a turn of [`Load::OneInFlight`].
const CALLS: u32 = WARM_UP + 2000;
const CALL_BYTES: usize = 100;

#[derive(Clone, Copy)]
enum Load {
    OneInFlight,
    EndToEnd,
}

type Row = (&'static str, fn(Times) -> f64);

const P50: Row = ("p50_us", |times| median(&times.latencies_us));
const P99: Row = ("p99_us", |times| percentile(&times.latencies_us, 99));
/// One stall of 50 ms delays more than 1 % of the paced records of a round. If all turns have stalls, all count.
const P99_WITHOUT_STALLS: Row = ("p99_without_stalls_us", |times| {
    let Times { latencies_us, without_stalls_us, .. } = times;
    percentile(&if without_stalls_us.is_empty() { latencies_us } else { without_stalls_us }, 99)
});
const SHARE_WITHOUT_STALLS: Row =
    ("share_without_stalls", |times| times.without_stalls_us.len() as f64 / times.latencies_us.len() as f64);
const CPU: Row = ("cpu_s", |times| times.processor_s);

pub(crate) async fn run() -> Result<()> {
    measure(Load::OneInFlight, "one_in_flight", &[P50, P99]).await?;
    measure(Load::EndToEnd, "end_to_end", &[P50, P99, P99_WITHOUT_STALLS, SHARE_WITHOUT_STALLS, CPU]).await
}

/// Measures all rounds, and prints the rows of each server.
async fn measure(load: Load, name: &str, rows: &[Row]) -> Result<()> {
    let mut rounds = Vec::new();
    for number in 0..ROUNDS {
        rounds.push(round(load, number < FEW_ROUNDS).await?);
    }
    for (row, value) in rows {
        let values = [0, 1].map(|server| of_rounds(&rounds, server, *value));
        for (server, values) in SERVERS.iter().zip(&values) {
            figure(&format!("{server}_{name}_{row}"), values, Bar::None);
        }
    }
    Ok(())
}

/// Returns the results in the order of [`SERVERS`].
async fn round(load: Load, with_grpc: bool) -> Result<[Times; 2]> {
    let node = async |framed| -> Result<_> {
        let mut ours = Ours::start_polling(VOLUME_BYTES).await?.framed(framed).await?;
        ours.topic("load", TopicConfig { partitions: 1, ..Default::default() }).await?;
        let producer = ours.client.producer("load").build().await?;
        Ok((ours.pid(), ours, producer))
    };
    let (ours, grpc) = (node(true).await?, if with_grpc { Some(node(false).await?) } else { None });
    let entrants = [Some(&ours), grpc.as_ref()].map(|node| {
        let Some((pid, ours, producer)) = node else { return Entrant::ABSENT };
        match load {
            Load::OneInFlight => Entrant::new(*pid, |_| ours.one_by_one(producer, CALLS, CALL_BYTES)),
            Load::EndToEnd => Entrant::new(*pid, |turn| through_ours(ours, producer, turn)),
        }
    });
    in_turns(entrants).await
}

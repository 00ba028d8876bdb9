//! Compares the servers' latencies for single records: until the acknowledgement, and from a producer to a consumer.

use std::collections::BTreeMap;

use plimsoll_bench::figure::{Bar, figure, median, percentile, ratios};
use plimsoll_client::TopicConfig;

use super::echo::Process;
use super::minimal;
use super::nats::Nats;
use super::ours::{Ours, Result};
use super::paced::through_ours;
use super::peer::{Peer, Protocol, started};
use super::rabbit::Rabbit;
use super::redis::Redis;
use super::round::{FEW_ROUNDS, ROUNDS, VOLUME_BYTES};
use super::turns::{Entrant, Times, WARM_UP, in_turns, of_rounds};

const SERVERS: [&str; 6] = ["ours", "minimal", "grpc", "echo", "redis", "nats"];
const PEERS: [&str; 3] = ["redis", "nats", "rabbitmq"];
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

/// The value of each server in each round.
type Values = BTreeMap<&'static str, Vec<f64>>;

pub(crate) async fn run() -> Result<()> {
    let [p50, p99] = measure(Load::OneInFlight, "one_in_flight", [P50, P99]).await?;
    compare("one_in_flight", &p50, "redis", &p50["redis"], Bar::AtMost(1.3));
    figure("minimal_one_in_flight_to_redis", &ratios(&p50["minimal"], &p50["redis"]), Bar::None);
    compare("one_in_flight_p99", &p99, "nats", &p99["nats"], Bar::AtMost(1.0));

    let rows = [P50, P99, P99_WITHOUT_STALLS, SHARE_WITHOUT_STALLS, CPU];
    let [p50, p99, without_stalls, ..] = measure(Load::EndToEnd, "end_to_end", rows).await?;
    for (name, values, bar) in [
        ("end_to_end_p50", p50, Bar::AtMost(1.0)),
        ("end_to_end_p99", p99, Bar::None),
        ("end_to_end_p99_without_stalls", without_stalls, Bar::AtMost(1.0)),
    ] {
        let best = |round| PEERS.iter().filter_map(|peer| values[peer].get(round).copied()).reduce(f64::min);
        let best: Vec<f64> = (0..ROUNDS).map_while(best).collect();
        compare(name, &values, "best", &best, bar);
    }
    Ok(())
}

/// Each ratio also stands for the echo. If that misses the bar too, the path or the machine is the limit.
fn compare(name: &str, values: &Values, other: &str, others: &[f64], bar: Bar) {
    figure(&format!("{name}_to_{other}"), &ratios(&values["ours"], others), bar);
    figure(&format!("echo_{name}_to_{other}"), &ratios(&values["echo"], others), Bar::None);
    figure(&format!("{name}_to_echo"), &ratios(&values["ours"], &values["echo"]), Bar::None);
}

/// Measures all rounds, and prints the rows of each server.
async fn measure<const N: usize>(load: Load, name: &str, rows: [Row; N]) -> Result<[Values; N]> {
    let (mut rounds, mut rabbit) = (Vec::new(), Vec::new());
    for number in 0..ROUNDS {
        rounds.push(round(load, number < FEW_ROUNDS).await?);
        if number < FEW_ROUNDS {
            // It is still busy long after its turn, so it runs alone.
            let peer = started("rabbitmq", Rabbit);
            rabbit.push(in_turns([of_peer(load, "rabbitmq", peer.as_ref())]).await?);
        }
    }
    Ok(rows.map(|(row, value)| {
        let all = SERVERS.iter().enumerate().map(|(at, server)| (*server, of_rounds(&rounds, at, value)));
        let values: Values = all.chain([("rabbitmq", of_rounds(&rabbit, 0, value))]).collect();
        for (server, values) in &values {
            figure(&format!("{server}_{name}_{row}"), values, Bar::None);
        }
        values
    }))
}

/// Returns the results in the order of [`SERVERS`].
async fn round(load: Load, with_grpc: bool) -> Result<[Times; 6]> {
    let node = async |framed| -> Result<_> {
        let mut ours = Ours::start_polling(VOLUME_BYTES).await?.framed(framed).await?;
        ours.topic("load", TopicConfig { partitions: 1, ..Default::default() }).await?;
        let producer = ours.client.producer("load").build().await?;
        Ok((ours.pid(), ours, producer))
    };
    let (ours, grpc) = (node(true).await?, if with_grpc { Some(node(false).await?) } else { None });
    let echo = Process::start(&[]).await?;
    let (redis, nats) = (started("redis", Redis::ALONE), started("nats", Nats::ALONE));
    let minimal = match load {
        Load::OneInFlight => {
            Entrant::new(ours.0, |_| minimal::one_by_one(&ours.1.client, "load", CALLS, CALL_BYTES))
        }
        Load::EndToEnd => Entrant::ABSENT,
    };
    let [ours, grpc] = [Some(&ours), grpc.as_ref()].map(|node| {
        let Some((pid, ours, producer)) = node else { return Entrant::ABSENT };
        match load {
            Load::OneInFlight => Entrant::new(*pid, |_| ours.one_by_one(producer, CALLS, CALL_BYTES)),
            Load::EndToEnd => Entrant::new(*pid, |turn| through_ours(ours, producer, turn)),
        }
    });
    let of_echo = match load {
        Load::OneInFlight => Entrant::new(echo.pid(), |_| echo.written(CALLS, CALL_BYTES)),
        Load::EndToEnd => Entrant::new(echo.pid(), |_| echo.paced()),
    };
    let (redis, nats) = (of_peer(load, "redis", redis.as_ref()), of_peer(load, "nats", nats.as_ref()));
    in_turns([ours, minimal, grpc, of_echo, redis, nats]).await
}

fn of_peer<'a, P: Protocol + Send + 'static>(
    load: Load,
    name: &'a str,
    peer: Option<&'a Peer<P>>,
) -> Entrant<'a> {
    match load {
        Load::OneInFlight => Entrant::peer(name, peer, |peer| peer.one_by_one(CALLS, CALL_BYTES)),
        Load::EndToEnd => Entrant::peer(name, peer, Peer::end_to_end),
    }
}

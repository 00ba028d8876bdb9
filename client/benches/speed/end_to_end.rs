//! Compares the servers' latency from a producer to a consumer.

use plimsoll_client::TopicConfig;

use super::echo::Process;
use super::figures::{Bar, figure, median, permille, ratios};
use super::nats::Nats;
use super::ours::{Ours, Result};
use super::paced::through_ours;
use super::peer::{Peer, started};
use super::rabbit::Rabbit;
use super::redis::Redis;
use super::round::{FEW_ROUNDS, ROUNDS, VOLUME_BYTES};
use super::turns::{Entrant, Times, in_turns, of_rounds};

const SERVERS: [&str; 5] = ["ours", "grpc", "echo", "redis", "nats"];

type Row = (&'static str, fn(Times) -> f64);

const P50: Row = ("p50", |times| median(&times.latencies_us));
const P99: Row = ("p99", |mut times| permille(&mut times.latencies_us, 990));

pub(crate) async fn run() -> Result<()> {
    let (mut rounds, mut rabbit) = (Vec::new(), Vec::new());
    for number in 0..ROUNDS {
        rounds.push(round(number < FEW_ROUNDS).await?);
        if number < FEW_ROUNDS {
            // It is still busy long after its turn, so it runs alone.
            let peer = started("rabbitmq", Rabbit);
            rabbit.push(in_turns([Entrant::peer("rabbitmq", peer.as_ref(), Peer::end_to_end)]).await?);
        }
    }
    let of_servers = |value| {
        let all = SERVERS.iter().enumerate().map(|(at, name)| (*name, of_rounds(&rounds, at, value)));
        all.chain([("rabbitmq", of_rounds(&rabbit, 0, value))]).collect::<Vec<_>>()
    };
    for (server, values) in of_servers(|times| times.processor_s) {
        figure(&format!("{server}_end_to_end_cpu_s"), &values, Bar::None);
    }
    for (row, value) in [P50, P99] {
        let servers = of_servers(value);
        for (server, values) in &servers {
            figure(&format!("{server}_end_to_end_{row}_us"), values, Bar::None);
        }
        let [(_, ours), _grpc, (_, echo), peers @ ..] = &servers[..] else { continue };
        let best = |round| peers.iter().filter_map(|(_, values)| values.get(round).copied()).reduce(f64::min);
        let best: Vec<f64> = (0..ROUNDS).map_while(best).collect();
        figure(&format!("end_to_end_{row}_to_best"), &ratios(ours, &best), Bar::AtMost(1.0));
        figure(&format!("echo_end_to_end_{row}_to_best"), &ratios(echo, &best), Bar::None);
        figure(&format!("end_to_end_{row}_to_echo"), &ratios(ours, echo), Bar::None);
    }
    Ok(())
}

/// Returns the results in the order of [`SERVERS`].
async fn round(with_grpc: bool) -> Result<[Times; 5]> {
    let node = async |framed| -> Result<_> {
        let mut ours = Ours::start(VOLUME_BYTES).await?.framed(framed).await?;
        ours.topic("load", TopicConfig { partitions: 1, ..Default::default() }).await?;
        let producer = ours.client.producer("load").build().await?;
        Ok((ours.pid(), ours, producer))
    };
    let (ours, grpc) = (node(true).await?, if with_grpc { Some(node(false).await?) } else { None });
    let [ours, grpc] = [Some(&ours), grpc.as_ref()].map(|node| {
        let Some((pid, ours, producer)) = node else { return Entrant::ABSENT };
        Entrant::new(*pid, move |turn| through_ours(ours, producer, turn))
    });
    let echo = Process::start(&[]).await?;
    let (redis, nats) = (started("redis", Redis::ALONE), started("nats", Nats::ALONE));
    in_turns([
        ours,
        grpc,
        Entrant::new(echo.pid(), |_| echo.paced()),
        Entrant::peer("redis", redis.as_ref(), Peer::end_to_end),
        Entrant::peer("nats", nats.as_ref(), Peer::end_to_end),
    ])
    .await
}

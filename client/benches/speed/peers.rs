//! Compares Plimsoll with other servers and with an echo. All take turns within one run.

use plimsoll_host::Host;

use super::echo::{self, Ceiling};
use super::figures::{Bar, figure, ratios};
use super::nats::Nats;
use super::ours::Result;
use super::peer::measured;
use super::processes::{Ticks, fresh_memory_s_per_gib};
use super::rabbit::Rabbit;
use super::redis::Redis;
use super::round::{ROUNDS, ROWS, Round, of_ours, of_peer};
use super::{recovery, replicated, synced};

pub(crate) async fn run() -> Result<()> {
    let began = Ticks::now()?;
    let (mut ceilings, mut ours, mut fresh) = (Vec::new(), Vec::new(), Vec::new());
    let (mut redis, mut nats, mut rabbit) = (Vec::new(), Vec::new(), Vec::new());
    let (mut grpc_ceilings, mut grpc) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        fresh.push(fresh_memory_s_per_gib(&Host::real().clock));
        grpc_ceilings.push(echo::round(false).await?);
        grpc.push(of_ours(false).await?);
        ceilings.push(echo::round(true).await?);
        ours.push(of_ours(true).await?);
        // A server that could not be measured once is not tried again.
        if redis.len() == round {
            redis.extend(measured("redis", Redis::ALONE, of_peer));
        }
        if nats.len() == round {
            nats.extend(measured("nats", Nats::ALONE, of_peer));
        }
        if rabbit.len() == round {
            rabbit.extend(measured("rabbitmq", Rabbit, of_peer));
        }
    }
    figure("stolen_share", &[began.stolen_share()?], Bar::None);
    figure("fresh_memory_s_per_gib", &fresh, Bar::None);
    echo::print("grpc_echo", &grpc_ceilings);
    echo::print("echo", &ceilings);
    for (name, rounds) in
        [("ours", &ours), ("grpc", &grpc), ("redis", &redis), ("nats", &nats), ("rabbitmq", &rabbit)]
    {
        for (row, value, bar) in &ROWS {
            let bar = if name == "ours" { *bar } else { Bar::None };
            figure(&format!("{name}_{row}"), &rounds.iter().map(value).collect::<Vec<_>>(), bar);
        }
    }
    beside_echo(&ours, &ceilings);
    beside_peers(&ours, [&redis, &nats, &rabbit]);
    synced::run(&ceilings).await?;
    replicated::run().await?;
    recovery::run().await
}

fn beside_echo(ours: &[Round], ceilings: &[Ceiling]) {
    let ratio = |row: fn(&Round) -> f64, ceiling: fn(&Ceiling) -> f64| -> Vec<f64> {
        ours.iter().zip(ceilings).map(|(ours, echo)| row(ours) / ceiling(echo)).collect()
    };
    figure("one_in_flight_to_echo", &ratio(|r| r.one_p50_us, |e| e.one_p50_us), Bar::None);
    figure("end_to_end_to_echo", &ratio(|r| r.end_to_end_p50_us, |e| e.end_to_end_p50_us), Bar::None);
    figure("produce_to_echo", &ratio(|r| r.produce_mib_s, |e| e.produce_mib_s), Bar::None);
    figure("produce_to_echo_file", &ratio(|r| r.produce_mib_s, |e| e.file_mib_s), Bar::None);
    figure("read_to_echo", &ratio(|r| r.read_mib_s, |e| e.read_mib_s), Bar::None);
    figure("read_to_echo_file", &ratio(|r| r.read_mib_s, |e| e.read_file_mib_s), Bar::None);
}

fn beside_peers(ours: &[Round], peers: [&[Round]; 3]) {
    let values = |row: fn(&Round) -> f64, of: &[Round]| of.iter().map(row).collect::<Vec<_>>();
    let ratio = |row: fn(&Round) -> f64, of: &[Round]| ratios(&values(row, ours), &values(row, of));
    let [redis, nats, _] = peers;
    figure("produce_to_redis", &ratio(|r| r.produce_mib_s, redis), Bar::AtLeast(4.5));
    figure("small_records_to_redis", &ratio(|r| r.small_k_s, redis), Bar::AtLeast(5.0));
    figure("one_in_flight_to_redis", &ratio(|r| r.one_p50_us, redis), Bar::AtMost(1.3));
    figure("read_to_redis", &ratio(|r| r.read_mib_s, redis), Bar::AtLeast(4.0));
    figure("one_in_flight_p99_to_nats", &ratio(|r| r.one_p99_us, nats), Bar::AtMost(1.0));
    // The fastest of the others in each round.
    let best = |row: fn(&Round) -> f64| -> Vec<f64> {
        let count = peers.iter().map(|rounds| rounds.len()).max().unwrap_or(0);
        let others = |at: usize| peers.iter().filter_map(move |rounds| rounds.get(at));
        (0..count).map(|at| others(at).map(row).fold(f64::INFINITY, f64::min)).collect()
    };
    let to_best = |row: fn(&Round) -> f64| ratios(&values(row, ours), &best(row));
    figure("end_to_end_p50_to_best", &to_best(|r| r.end_to_end_p50_us), Bar::AtMost(1.0));
    figure("end_to_end_p99_to_best", &to_best(|r| r.end_to_end_p99_us), Bar::AtMost(1.0));
}

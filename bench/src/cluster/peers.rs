//! Compares Plimsoll with other servers and with an echo. All take turns within one run.

use plimsoll_bench::figure::{Bar, figure, ratios};
use plimsoll_host::Host;

use super::echo::{self, Ceiling};
use super::nats::Nats;
use super::ours::Result;
use super::peer::measured;
use super::processes::{Ticks, fresh_memory_s_per_gib};
use super::rabbit::Rabbit;
use super::redis::Redis;
use super::round::{FEW_ROUNDS, ROUNDS, ROWS, Round, of_ours, of_peer, without_and_only_the_disk};
use super::{latencies, recovery, replicated, synced};

pub(crate) async fn run() -> Result<()> {
    let began = Ticks::now()?;
    let (mut ceilings, mut ours, mut fresh) = (Vec::new(), Vec::new(), Vec::new());
    let (mut redis, mut nats, mut rabbit) = (Vec::new(), Vec::new(), Vec::new());
    let (mut grpc_ceilings, mut grpc) = (Vec::new(), Vec::new());
    let mut disk = Vec::new();
    for round in 0..ROUNDS {
        fresh.push(fresh_memory_s_per_gib(&Host::real().clock));
        if round < FEW_ROUNDS {
            grpc_ceilings.push(echo::round(false).await?);
            grpc.push(of_ours(false).await?);
        }
        ceilings.push(echo::round(true).await?);
        ours.push(of_ours(true).await?);
        // A server that could not be measured once is not tried again.
        if redis.len() == round {
            redis.extend(measured("redis", Redis::ALONE, of_peer));
        }
        disk.push(without_and_only_the_disk().await?);
        if nats.len() == round {
            nats.extend(measured("nats", Nats::ALONE, of_peer));
        }
        if round < FEW_ROUNDS && rabbit.len() == round {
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
    beside_redis(&ours, &ceilings, &redis);
    let (uncapped, plain): (Vec<_>, Vec<_>) = disk.into_iter().unzip();
    let redis_rates: Vec<_> = redis.iter().map(|round| round.produce_mib_s).collect();
    for (name, rates) in [("uncapped_produce", uncapped), ("plain_file", plain)] {
        figure(&format!("{name}_mib_s"), &rates, Bar::None);
        figure(&format!("{name}_to_redis"), &ratios(&rates, &redis_rates), Bar::None);
    }
    latencies::run().await?;
    synced::run(&ceilings).await?;
    replicated::run().await?;
    recovery::run().await
}

fn beside_echo(ours: &[Round], ceilings: &[Ceiling]) {
    let ratio = |row: fn(&Round) -> f64, ceiling: fn(&Ceiling) -> f64| -> Vec<f64> {
        ours.iter().zip(ceilings).map(|(ours, echo)| row(ours) / ceiling(echo)).collect()
    };
    figure("produce_to_echo", &ratio(|r| r.produce_mib_s, |e| e.produce_mib_s), Bar::None);
    figure("produce_to_echo_file", &ratio(|r| r.produce_mib_s, |e| e.file_mib_s), Bar::None);
    figure("read_to_echo", &ratio(|r| r.read_mib_s, |e| e.read_mib_s), Bar::None);
    figure("read_to_echo_file", &ratio(|r| r.read_mib_s, |e| e.read_file_mib_s), Bar::None);
}

/// Each ratio also stands for the echo. If that misses the bar too, the path or the machine is the limit.
fn beside_redis(ours: &[Round], echoes: &[Ceiling], redis: &[Round]) {
    let values = |row: fn(&Round) -> f64, of: &[Round]| of.iter().map(row).collect::<Vec<_>>();
    let compare = |name: &str, row: fn(&Round) -> f64, echo: fn(&Ceiling) -> f64, bar| {
        let others = values(row, redis);
        figure(name, &ratios(&values(row, ours), &others), bar);
        let echoes: Vec<_> = echoes.iter().map(echo).collect();
        figure(&format!("echo_{name}"), &ratios(&echoes, &others), Bar::None);
    };
    let small = ratios(&values(|r| r.small_k_s, ours), &values(|r| r.small_k_s, redis));
    figure("small_records_to_redis", &small, Bar::AtLeast(5.0));
    compare("produce_to_redis", |r| r.produce_mib_s, |e| e.file_mib_s, Bar::AtLeast(4.5));
    compare("read_to_redis", |r| r.read_mib_s, |e| e.read_file_mib_s, Bar::AtLeast(4.0));
}

//! Compares the rates of the SDK with those of an echo. Both take turns within one run.

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_host::Host;

use super::echo::{self, Ceiling};
use super::ours::Result;
use super::processes::{Ticks, fresh_memory_s_per_gib};
use super::round::{FEW_ROUNDS, ROUNDS, ROWS, Round, of_ours, without_and_only_the_disk};
use super::{latencies, recovery, replicated, synced};

pub(crate) async fn run() -> Result<()> {
    let began = Ticks::now()?;
    let (mut ceilings, mut ours, mut fresh) = (Vec::new(), Vec::new(), Vec::new());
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
        disk.push(without_and_only_the_disk().await?);
    }
    figure("stolen_share", &[began.stolen_share()?], Bar::None);
    figure("fresh_memory_s_per_gib", &fresh, Bar::None);
    echo::print("grpc_echo", &grpc_ceilings);
    echo::print("echo", &ceilings);
    for (name, rounds) in [("ours", &ours), ("grpc", &grpc)] {
        for (row, value, bar) in &ROWS {
            let bar = if name == "ours" { *bar } else { Bar::None };
            figure(&format!("{name}_{row}"), &rounds.iter().map(value).collect::<Vec<_>>(), bar);
        }
    }
    beside_echo(&ours, &ceilings);
    let (uncapped, plain): (Vec<_>, Vec<_>) = disk.into_iter().unzip();
    figure("uncapped_produce_mib_s", &uncapped, Bar::None);
    figure("plain_file_mib_s", &plain, Bar::None);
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

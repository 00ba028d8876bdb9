//! Measures the rates of the SDK, over framed connections and over gRPC. Both take turns within one run.

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_host::Host;

use super::ours::Result;
use super::processes::{Ticks, fresh_memory_s_per_gib};
use super::round::{FEW_ROUNDS, ROUNDS, ROWS, of_ours, without_and_only_the_disk};
use super::{latencies, recovery, replicated, synced};

pub(crate) async fn run() -> Result<()> {
    let began = Ticks::now()?;
    let mut ours = Vec::new();
    let mut grpc = Vec::new();
    let mut fresh = Vec::new();
    let mut disk = Vec::new();
    for round in 0..ROUNDS {
        fresh.push(fresh_memory_s_per_gib(&Host::real().clock));
        if round < FEW_ROUNDS {
            grpc.push(of_ours(false).await?);
        }
        ours.push(of_ours(true).await?);
        disk.push(without_and_only_the_disk().await?);
    }
    figure("stolen_share", &[began.stolen_share()?], Bar::None);
    figure("fresh_memory_s_per_gib", &fresh, Bar::None);
    for (name, rounds) in [("ours", &ours), ("grpc", &grpc)] {
        for (row, value, bar) in &ROWS {
            let bar = if name == "ours" { *bar } else { Bar::None };
            figure(&format!("{name}_{row}"), &rounds.iter().map(value).collect::<Vec<_>>(), bar);
        }
    }
    let (uncapped, plain): (Vec<_>, Vec<_>) = disk.into_iter().unzip();
    figure("uncapped_produce_mib_s", &uncapped, Bar::None);
    figure("plain_file_mib_s", &plain, Bar::None);
    latencies::run().await?;
    synced::run().await?;
    replicated::run().await?;
    recovery::run().await
}

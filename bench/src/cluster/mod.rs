//! Benchmarks of clusters of real processes.

mod costs;
mod device;
mod growth;
mod kafka;
mod latencies;
mod moves;
mod object_store;
mod operations;
mod ours;
mod paced;
mod pauses;
mod plain;
mod processes;
mod rates;
mod recovery;
mod replicated;
mod round;
mod scale;
mod sdk;
mod stalls;
mod synced;
mod turns;

pub(crate) use ours::Result;
use tokio::runtime::{Builder, Runtime};

/// Runs the benchmark with this name.
pub(crate) fn run(name: &str) -> Result<()> {
    let one_thread = || Builder::new_current_thread().enable_all().build();
    match name {
        "rates" => with_workers(2)?.block_on(rates::run()),
        "peers" => {
            Err("beside-kafka has replaced the comparison with other servers; rates measures the SDK".into())
        }
        "latencies" => with_workers(2)?.block_on(latencies::run()),
        "pauses" => with_workers(2)?.block_on(pauses::run()),
        "scrub" => with_workers(2)?.block_on(costs::scrub()),
        "write-back" => with_workers(2)?.block_on(costs::write_back()),
        "kafka" => with_workers(2)?.block_on(kafka::run()),
        "object-store" => with_workers(2)?.block_on(object_store::run()),
        "moves" => with_workers(2)?.block_on(moves::run()),
        "growth" => with_workers(2)?.block_on(growth::run()),
        "scale" => with_workers(2)?.block_on(scale::run()),
        "sdk" => with_workers(1)?.block_on(sdk::run()),
        "idle" => Ok(one_thread()?.block_on(operations::idle())?),
        "round-trip" => Ok(one_thread()?.block_on(operations::round_trip())?),
        "cli" => Ok(one_thread()?.block_on(operations::cli())?),
        "group-rebalance" => Ok(one_thread()?.block_on(operations::group_rebalance())?),
        _ => Err(format!("no benchmark is called {name}; scripts/bench --help lists the names").into()),
    }
}

fn with_workers(threads: usize) -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(threads).enable_all().build()
}

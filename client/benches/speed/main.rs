//! `speed NAME...` measures the rates and latencies of writing and reading. `scripts/bench`
//! runs it, and docs/performance.md explains the results. For the echo, the program starts itself again as a server.

#![allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "figures for people")]

mod connection;
mod costs;
mod device;
mod echo;
mod figures;
mod growth;
mod kafka;
mod latencies;
mod minimal;
mod nats;
mod ours;
mod paced;
mod pauses;
mod peer;
mod peers;
mod plain;
mod processes;
mod rabbit;
mod recovery;
mod redis;
mod replicated;
mod round;
mod stalls;
mod synced;
mod turns;

use std::path::Path;

use ours::Result;

fn main() -> Result<()> {
    let wanted: Vec<String> =
        std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    if let [first, address, folder, followers @ ..] = wanted.as_slice()
        && first == echo::SERVER
    {
        return runtime.block_on(echo::serve(address, Path::new(folder), followers));
    }
    for name in wanted {
        match name.as_str() {
            "peers" => runtime.block_on(peers::run())?,
            "latencies" => runtime.block_on(latencies::run())?,
            "pauses" => runtime.block_on(pauses::run())?,
            "scrub" => runtime.block_on(costs::scrub())?,
            "write-back" => runtime.block_on(costs::write_back())?,
            "kafka" => runtime.block_on(kafka::run())?,
            "growth" => runtime.block_on(growth::run())?,
            _ => return Err(format!("no figure is called {name}").into()),
        }
    }
    Ok(())
}

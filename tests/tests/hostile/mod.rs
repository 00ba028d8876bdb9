//! Clients that misuse a server, and a good client that must not notice them. `scripts/prove hostile` runs this with larger
//! numbers, and then also judges how fast the good client is served.
//!
//! The tests start the server themselves, on ports of the loopback interface, and connect to nothing else.

mod strangers;
mod streams;
mod target;

use std::time::Duration;

use anyhow::ensure;
use plimsoll_tests::skip;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use target::Target;

/// Files and connections that the server may open.
const SERVER_FILES: u64 = 1024;
/// Files that the test itself needs besides the connections of the strangers.
const OWN_FILES: u64 = 512;
/// Lines that the server may log in all.
const LOG_LINES_MAX: usize = 150;

/// True in `scripts/prove hostile` without `--quick`.
fn whole() -> bool {
    std::env::var_os("PLIMSOLL_PROVE_FULL").is_some()
}

/// Lets this process open so many files. Returns the number that it may open.
fn raise_files(wanted: u64) -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let Some(current) = current.filter(|current| *current < wanted) else { return wanted };
    let possible = wanted.min(maximum.unwrap_or(u64::MAX));
    let raised = setrlimit(Resource::Nofile, Rlimit { current: Some(possible), maximum });
    if raised.is_ok() { possible } else { current }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_take_nothing_from_a_good_client() {
    let mut target = Target::start(SERVER_FILES).await.expect("a server");
    if let Err(error) = misuse(&mut target).await {
        panic!("{error:#}\n{}", target.log(30));
    }
}

async fn misuse(target: &mut Target) -> anyhow::Result<()> {
    let (resets, connections, lasts) = if whole() {
        (100_000, 5_000, Duration::from_secs(30))
    } else {
        (5_000, 1_500, Duration::from_secs(3))
    };
    let ports = target.ports;
    target.endure("resets", resets, move || streams::open_and_reset(ports.spu, resets)).await?;
    target.endure("bursts", 10, move || streams::reset_in_bursts(ports.spu, 10)).await?;
    target.endure("mistakes", 1, move || streams::make_mistakes(ports.spu)).await?;

    let wanted = u64::from(connections) + OWN_FILES;
    let files = raise_files(wanted);
    if files < wanted {
        skip("hostile-silence", &format!("this process may open {files} files, and {wanted} are needed"));
    } else {
        let silence = move || strangers::stay_silent(ports, connections, lasts);
        target.endure("silence", connections, silence).await?;
    }

    let each = 100;
    let open = target.endure("drops", 4 * each, move || strangers::drip(ports, each, lasts)).await?;
    // Kafka clients may take their time.
    ensure!(!whole() || open <= each, "{open} clients are still connected that send a byte a second");

    let lines = target.log(usize::MAX).lines().count();
    ensure!(lines <= LOG_LINES_MAX, "strangers made the server log {lines} lines");
    Ok(())
}

//! The name of all servers and of a receiver gains an IPv6 address that does not answer, as behind a firewall that
//! drops packets. Nothing may happen.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_client::Client;
use plimsoll_host::{Clock, Host};
use plimsoll_tests::{Layout, LocalCluster, Scratch, eventually, skip};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::recorder::Recorder;
use super::{PATIENCE, leader, prove, seconds};

const NAME: &str = "plimsoll-alerts.test";
/// Set in the child process, which has its own `/etc/hosts`.
const INSIDE: &str = "PLIMSOLL_TEST_NEW_ADDRESS";
const TEST: &str = "alerts::new_address::long_proof::an_address_that_leads_nowhere_is_no_news";

/// An IPv6 port with a full accept queue: the kernel drops further connections.
struct BlackHole {
    _listener: TcpListener,
    _queued: Vec<TcpStream>,
}

impl BlackHole {
    async fn at(port: u16) -> std::io::Result<Self> {
        let socket = TcpSocket::new_v6()?;
        socket.bind(SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], port)))?;
        let listener = socket.listen(1)?;
        let address = listener.local_addr()?;
        let mut queued = Vec::new();
        loop {
            let one = TcpSocket::new_v6()?.connect(address);
            match Clock::real().timeout(Duration::from_millis(300), one).await {
                Ok(connected) => queued.push(connected?),
                Err(_) => return Ok(Self { _listener: listener, _queued: queued }),
            }
        }
    }
}

/// Gives the name these addresses in `/etc/hosts`.
fn name_is_at(addresses: &[&str]) -> anyhow::Result<()> {
    let line = r#"printf '127.0.0.1 localhost\n' > /etc/hosts; for a; do printf '%s %s\n' "$a" "$0" >> /etc/hosts; done"#;
    let done = Command::new("sh").args(["-c", line, NAME]).args(addresses).status()?;
    ensure!(done.success(), "/etc/hosts can't be written");
    Ok(())
}

/// Runs this test again in a process with a private `/etc/hosts`. `None` if that is not allowed.
fn again_with_own_hosts() -> Option<std::process::Output> {
    let probe = Command::new("unshare").args(["-m", "true"]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return None;
    }
    let line =
        r#"f=$(mktemp) && mount --bind "$f" /etc/hosts && rm "$f" && exec "$0" --exact --nocapture "$1""#;
    let program = std::env::current_exe().expect("the path of this program");
    let mut command = Command::new("unshare");
    command.args(["-m", "sh", "-c", line]).arg(program).arg(TEST).env(INSIDE, "1");
    Some(command.output().expect("unshare runs"))
}

async fn run(host: Host, scratch: Scratch) -> anyhow::Result<String> {
    let hook = Recorder::start(&host, Duration::ZERO, None).await;
    let url = hook.url.replace("127.0.0.1", NAME);
    let timings = ["--pending-for", "0s", "--resend-every", "10s", "--notify-timeout", "700ms"];
    let flags = [&timings[..], &["--webhook", &url]].concat();
    let layout = Layout { controllers: 3, spus: 2, disk_bytes: None };
    let mut cluster = LocalCluster::start_named(scratch, layout, NAME, &flags, &[])?;
    let client = cluster.online().await?;
    let spus = [1, 2].map(|id| cluster.spu_address(id).to_owned());
    let mut holes = Vec::new();
    for address in cluster.controller_addresses().iter().chain(&spus).chain([&url]) {
        let port = address.rsplit(':').next().and_then(|port| port.parse().ok()).context("a port")?;
        holes.push(BlackHole::at(port).await?);
    }
    let events = client.admin().list_events(0, 10_000).await?;
    let before = events.last().map_or(0, |event| event.index);

    name_is_at(&["127.0.0.1", "::1"])?;
    let led = leader(&client).await?;
    cluster.controller(led).kill();
    leader(&client).await?;
    cluster.controller(led).start()?;
    let mut slowest = Duration::ZERO;
    for _ in 0..20 {
        let began = host.clock.now();
        Client::builder().controllers(cluster.controller_addresses().to_vec()).build().await?;
        slowest = slowest.max(host.clock.now().saturating_sub(began));
    }
    // Longer than the controllers need to declare a node offline.
    host.clock.sleep(seconds(10)).await;
    let beats = hook.beats();
    eventually(PATIENCE, "the watchdog at the new address", || async {
        ensure!(hook.beats() > beats, "it came {beats} times");
        Ok(())
    })
    .await?;
    let events = client.admin().list_events(before, 10_000).await?;
    let transitions: Vec<_> = events.iter().filter(|event| event.kind.ends_with("_state")).collect();
    ensure!(transitions.is_empty(), "{transitions:?}");
    ensure!(hook.told().is_empty(), "{:?}", hook.told());
    drop(holes);
    Ok(format!("clients=20 slowest_ms={} transitions=0 notifications=0", slowest.as_millis()))
}

mod long_proof {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_address_that_leads_nowhere_is_no_news() {
        if std::env::var_os(INSIDE).is_some() {
            name_is_at(&["127.0.0.1"]).expect("a private file");
            return prove("new-address", run).await;
        }
        if BlackHole::at(0).await.is_err() {
            return skip("alerts-new-address", &"no IPv6 on the loopback interface");
        }
        let _beside = crate::alerts::MACHINE.read().await;
        let Some(output) = again_with_own_hosts() else {
            return skip("alerts-new-address", &"no mount namespace (needs root)");
        };
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
        assert!(said.contains(" 1 passed;"), "no test has the name {TEST}: {said}");
        let figures = |line: &&str| line.contains("CASES ") || line.contains("SKIPPED ");
        said.lines().filter(figures).for_each(|line| println!("{line}"));
    }
}

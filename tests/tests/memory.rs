//! A storage node with little memory: real processes in a control group. `scripts/prove memory` runs these tests and
//! prints their figures. They are judged by the clock, so they run alone.
//!
//! `PLIMSOLL_MEMORY_MIB` sets how much is appended, `PLIMSOLL_MEMORY_SECONDS` how long memory is short.

mod crowd;
mod large;

use std::collections::VecDeque;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_chaos::nemesis::memory_group::MemoryGroup;
use plimsoll_chaos::rig::Missing;
use plimsoll_client::{Client, Record, TopicConfig};
use plimsoll_host::process::{ClusterPlan, Server, ServerPlan, Servers, find_binary, free_address};
use plimsoll_host::{Host, config::ByteSize};
use plimsoll_tests::{Scratch, skip};

const MIB: u64 = 1 << 20;
/// Memory that the node gets beyond its resident size.
const SPARE_BYTES: u64 = 64 * MIB;
const ONLINE_LIMIT: Duration = Duration::from_secs(60);
const RECORD_BYTES: usize = 64 << 10;
/// Records in flight: 32 MiB.
const WAITING_MAX: usize = 512;

/// One controller and one storage node. The node may be in a group.
struct Pair {
    servers: Servers,
    client: Client,
    /// Address of the node's metrics.
    http: String,
    _scratch: Scratch,
}

impl Pair {
    async fn start(group: Option<&MemoryGroup>) -> anyhow::Result<Self> {
        Self::with(group, 2, &[]).await
    }

    async fn with(group: Option<&MemoryGroup>, threads: u32, flags: &[&str]) -> anyhow::Result<Self> {
        let scratch = Scratch::new()?;
        let http = free_address()?;
        let threads = ["env".into(), format!("TOKIO_WORKER_THREADS={threads}").into()];
        let wrapper =
            group.into_iter().flat_map(MemoryGroup::wrapper).chain(threads).map(Into::into).collect();
        let spu = ServerPlan { wrapper, ..ServerPlan::with([&["--http-listen", &http], flags].concat()) };
        let plan = ClusterPlan::new(&find_binary()?, scratch.root(), vec![ServerPlan::default()], vec![spu]);
        let mut servers = plan.start()?;
        let client = Client::builder().build_for(&mut servers, ONLINE_LIMIT).await?;
        Ok(Self { servers, client, http, _scratch: scratch })
    }

    /// Appends so many bytes and returns the MiB per second. Calls `look` now and then.
    async fn append(&self, host: &Host, bytes: u64, mut look: impl FnMut()) -> anyhow::Result<f64> {
        let config = TopicConfig { partitions: 2, replicas: 1, min_in_sync: 1, ..Default::default() };
        self.client.admin().create_topic("load", config).await?;
        let producer = self.client.producer("load").build().await?;
        let value = bytes::Bytes::from(vec![b'v'; RECORD_BYTES]);
        let mut waiting = VecDeque::new();
        let began = host.clock.now();
        for number in 0..bytes / u64::try_from(RECORD_BYTES)? {
            waiting.push_back(producer.send(Record::new(value.clone())).await?);
            if waiting.len() >= WAITING_MAX
                && let Some(oldest) = waiting.pop_front()
            {
                oldest.await?;
            }
            if number % 64 == 0 {
                look();
            }
        }
        for delivery in waiting {
            delivery.await?;
        }
        let took = host.clock.now().saturating_sub(began);
        Ok(f64::from(u32::try_from(bytes / MIB)?) / took.as_secs_f64())
    }

    /// Resident size of the node.
    fn resident_bytes(&self) -> anyhow::Result<u64> {
        self.status_bytes("VmRSS:")
    }

    fn status_bytes(&self, name: &str) -> anyhow::Result<u64> {
        status_bytes(&self.servers.spus[0], name)
    }

    /// The samples of the node's metrics that begin with `start`: the rest of the name, and the value.
    fn metrics(&self, start: &str) -> anyhow::Result<Vec<(String, f64)>> {
        let mut socket = TcpStream::connect(&self.http)?;
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;
        write!(socket, "GET /metrics HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n")?;
        let mut text = String::new();
        socket.read_to_string(&mut text)?;
        let sample = |line: &str| {
            let (name, value) = line.strip_prefix(start)?.rsplit_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        };
        Ok(text.lines().filter_map(sample).collect())
    }

    /// Upper ends in seconds of the buckets with the longest gap between two heartbeats, and with that of 999 out of
    /// 1,000.
    fn heartbeat_gaps(&self) -> anyhow::Result<(f64, f64)> {
        let buckets = self.metrics("plimsoll_heartbeat_gap_seconds_bucket{le=\"")?;
        let end = |name: &str| name.split('"').next()?.parse::<f64>().ok();
        let buckets: Vec<(f64, f64)> =
            buckets.iter().filter_map(|(name, count)| Some((end(name)?, *count))).collect();
        let all = buckets.last().context("the node has heartbeats")?.1;
        ensure!(all > 0.0, "no heartbeat was sent");
        let of = |share: f64| buckets.iter().find(|(_, count)| *count >= all * share).map(|(end, _)| *end);
        Ok((of(1.0).context("a bucket")?, of(0.999).context("a bucket")?))
    }
}

/// A size that the kernel tells about the process of a server.
fn status_bytes(server: &Server, name: &str) -> anyhow::Result<u64> {
    let pid = server.pid().context("it runs")?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(name)).context("a resident size")?;
    Ok(line.split_whitespace().next().context("a number")?.parse::<u64>()? * 1024)
}

/// A number from the environment, else one of two: for quick runs and for whole ones.
fn number(name: &str, quick: u64, whole: u64) -> u64 {
    let told = std::env::var(name).ok().and_then(|text| text.parse().ok());
    let default = if std::env::var_os("PLIMSOLL_PROVE_FULL").is_some() { whole } else { quick };
    told.unwrap_or(default)
}

/// Runs a case, unless this machine lacks something or runs other tests beside it.
async fn prove(case: &str, run: impl AsyncFnOnce(Host) -> anyhow::Result<String>) {
    let name = format!("memory-{case}");
    if std::env::var_os("PLIMSOLL_PROVE_MEMORY").is_none() {
        skip(&name, &"judged by the clock, only in scripts/prove memory");
        return;
    }
    match run(Host::real()).await {
        Ok(figures) => println!("CASES memory {case} cases=1 failed=0 {figures}"),
        Err(error) => match Missing::of(&error) {
            Some(reason) => skip(&name, &reason),
            None => panic!("{case}: {error:#}"),
        },
    }
}

mod long_proof {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_crowd_of_clients_uses_up_the_memory_of_a_node() {
        prove("crowd", async |host| Box::pin(crowd::prove(&host, 2)).await).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_crowd_of_clients_uses_up_the_memory_of_a_node_with_many_threads() {
        prove("crowd-threads", async |host| Box::pin(crowd::prove(&host, 32)).await).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_with_little_memory_appends_nearly_as_fast() {
        prove("small-limit", async |host| {
        let bytes = number("PLIMSOLL_MEMORY_MIB", 512, 10 << 10) * MIB;
        // Needs the right to limit memory, so ask before the long part.
        drop(MemoryGroup::create("probe", SPARE_BYTES)?);
        let free = Pair::start(None).await?;
        let free_mib_s = free.append(&host, bytes, || {}).await?;
        let limit = free.resident_bytes()? + SPARE_BYTES;
        drop(free);

        let group = MemoryGroup::create("proof", limit)?;
        let mut small = Pair::start(Some(&group)).await?;
        let mut dirty = 0;
        let small_mib_s = small.append(&host, bytes, || dirty = group.dirty_bytes().max(dirty)).await?;
        let (gap, _) = small.heartbeat_gaps()?;
        let percent = 100.0 * small_mib_s / free_mib_s;
        let figures = format!(
            "appended={} limit={} free_mib_s={free_mib_s:.0} small_mib_s={small_mib_s:.0} percent={percent:.0} dirty_max={} gap_max_s={gap}",
            ByteSize(bytes),
            ByteSize(limit),
            ByteSize(dirty)
        );
        small.servers.spus[0].check_alive()?;
        ensure!(group.kills() == 0, "the kernel killed a process: {figures}");
        ensure!(dirty <= 64 * MIB, "too many bytes waited for the disk: {figures}");
        ensure!(percent >= 70.0 && gap <= 1.0, "too slow: {figures}");
        Ok(figures)
    })
    .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_on_a_machine_out_of_memory_stays_online() {
        prove("starved", async |host| {
            const LIMIT: u64 = 1 << 30;
            let seconds = number("PLIMSOLL_MEMORY_SECONDS", 60, 300);
            if !Command::new("stress-ng").arg("--version").output().is_ok_and(|found| found.status.success())
            {
                return Err(Missing::because("no stress-ng"));
            }
            let group = MemoryGroup::create("starved", LIMIT)?;
            let mut pair = Pair::start(Some(&group)).await?;
            pair.append(&host, 64 * MIB, || {}).await?;
            let run = pair.client.metadata().spus.values().next().map(|spu| spu.incarnation);

            // Everything together takes 95 % of the limit. Page cache is not counted: it gives way.
            let eaten = LIMIT / 100 * 95 - pair.resident_bytes()?;
            let mut words = group.wrapper().to_vec();
            words.extend(["stress-ng", "--vm", "1", "--vm-keep", "--vm-bytes"].map(Into::into));
            words.extend([eaten.to_string().into(), "--timeout".into(), seconds.to_string().into()]);
            let mut eater = Command::new(&words[0])
                .args(&words[1..])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?;
            let (mut level, until) = (0.0, host.clock.now() + Duration::from_secs(seconds + 30));
            while eater.try_wait()?.is_none() && host.clock.now() < until {
                level = pair
                    .metrics("plimsoll_memory_level{")?
                    .iter()
                    .fold(level, |level, found| found.1.max(level));
                host.clock.sleep(Duration::from_millis(500)).await;
            }
            // An error means that it has ended.
            drop(eater.kill());
            eater.wait()?;

            let (gap_max, gap) = pair.heartbeat_gaps()?;
            let now = pair.client.metadata().spus.values().next().map(|spu| spu.incarnation);
            let figures = format!("seconds={seconds} level_max={level} gap_max_s={gap_max} gap_p999_s={gap}");
            pair.servers.check_alive()?;
            ensure!(run == now, "the node had to register again: {figures}");
            ensure!(gap <= 1.0 && level >= 1.0, "{figures}");
            Ok(figures)
        })
        .await;
    }
}

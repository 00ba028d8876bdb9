//! The server that strangers misuse, and its good client.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use plimsoll_client::{Client, Producer, Record, TopicConfig};
use plimsoll_host::process::{self, Certificates, Server};
use plimsoll_host::{Host, Tasks, percentile};
use plimsoll_tests::{Scratch, encrypted_standalone};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

const LIMIT: Duration = Duration::from_secs(40);
/// Time limit of one misuse.
const MISUSE_MAX: Duration = Duration::from_secs(180);
/// Time limit for 99 of 100 calls of the good client.
const P99_MAX: Duration = Duration::from_millis(100);
/// Memory that a misuse may cost the server.
const GROWTH_MAX_BYTES: u64 = 64 << 20;
/// After so many calls another good client connects.
const CALLS_OF_A_CLIENT: usize = 100;
const TOPIC: &str = "good";

/// The ports of the server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ports {
    pub(crate) controller: u16,
    pub(crate) spu: u16,
    pub(crate) kafka: u16,
    pub(crate) http: u16,
}

/// A controller and a storage node in one process. It takes connections with and without TLS.
pub(crate) struct Target {
    pub(crate) ports: Ports,
    host: Host,
    certificates: Certificates,
    client: Client,
    producer: Producer,
    server: Server,
    // The last field, so that the process is gone before its folder.
    _scratch: Scratch,
}

fn server(
    scratch: &Scratch,
    certificates: &Certificates,
    ports: Ports,
    files_max: u64,
) -> anyhow::Result<Server> {
    let ports = [ports.controller, ports.spu, ports.kafka, ports.http];
    let server = encrypted_standalone(scratch, ports, &certificates.server())?.with(["--tls-optional"]);
    // The shell becomes the server, which can't raise this limit again.
    let limited = format!("ulimit -n {files_max} && exec \"$@\"");
    Ok(server.behind(["sh", "-c", limited.as_str(), "sh"]))
}

impl Target {
    /// Starts a server that may open so many files, and connects a good client.
    pub(crate) async fn start(files_max: u64) -> anyhow::Result<Self> {
        let scratch = Scratch::new()?;
        let certificates = Certificates::make(&process::find_binary()?, &scratch.root().join("certs"), &[])?;
        let ports = Ports {
            controller: process::free_port()?,
            spu: process::free_port()?,
            kafka: process::free_port()?,
            http: process::free_port()?,
        };
        let mut server = server(&scratch, &certificates, ports, files_max)?;
        server.start()?;
        let settings = Client::builder().controllers([format!("127.0.0.1:{}", ports.controller)]);
        let settings = settings.tls(certificates.client());
        let client = settings.build_online(1, LIMIT, || server.check_alive()).await?;
        let client = client.with_context(|| format!("it is not online:\n{}", server.last_lines(20)))?;
        let config = TopicConfig { partitions: 1, replicas: 1, min_in_sync: 1, ..TopicConfig::default() };
        client.admin().create_topic(TOPIC, config).await?;
        let producer = client.producer(TOPIC).build().await?;
        let host = Host::real();
        let target = Self { ports, host, certificates, client, producer, server, _scratch: scratch };
        // From now on memory grows only for those who misuse the server.
        for _ in 0..CALLS_OF_A_CLIENT {
            target.call().await?;
        }
        Ok(target)
    }

    /// The end of the server's log.
    pub(crate) fn log(&self, lines: usize) -> String {
        self.server.last_lines(lines)
    }

    /// Writes a record and asks a controller. Returns the time of each.
    async fn call(&self) -> anyhow::Result<[Duration; 2]> {
        let clock = &self.host.clock;
        let began = clock.now();
        self.producer.send(Record::new("a record")).await?.await?;
        let written = clock.now();
        let topics = self.client.admin().timeout(LIMIT).list_topics().await?;
        ensure!(topics.iter().any(|topic| topic.name == TOPIC), "the topic is gone: {topics:?}");
        Ok([written.saturating_sub(began), clock.now().saturating_sub(written)])
    }

    /// Connects another good client.
    async fn connect(&self) -> anyhow::Result<()> {
        let settings = Client::builder().controllers([format!("127.0.0.1:{}", self.ports.controller)]);
        let another = settings.tls(self.certificates.client()).connect_timeout(LIMIT).build().await?;
        another.admin().timeout(LIMIT).list_topics().await?;
        Ok(())
    }

    /// Physical memory that the server uses.
    fn resident_bytes(&self) -> anyhow::Result<u64> {
        let pid = self.server.pid().context("the server runs")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("a resident size")?;
        Ok(line.split_whitespace().next().context("a number")?.parse::<u64>()? * 1024)
    }

    /// Lets strangers misuse the server from a thread of their own, while the good client works. Prints how fast the good
    /// client was served, and returns the result of the strangers.
    ///
    /// Fails if a call of the good client fails, or if the server takes much more memory.
    pub(crate) async fn endure<T, F>(
        &mut self,
        misuse: &str,
        cases: u32,
        strangers: impl FnOnce() -> F + Send + 'static,
    ) -> anyhow::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = anyhow::Result<T>> + 'static,
    {
        let (done, mut ended) = oneshot::channel();
        let before = self.resident_bytes()?;
        let until = self.host.clock.now() + MISUSE_MAX;
        Tasks::threads().spawn_thread("strangers", move || {
            Box::pin(async move {
                // An error means that the test has failed already.
                drop(done.send(strangers().await));
            })
        });
        let (mut times, mut most) = (Vec::new(), before);
        let result = loop {
            if times.len().is_multiple_of(CALLS_OF_A_CLIENT) {
                self.connect().await.with_context(|| format!("{misuse} keep a new client out"))?;
            }
            times.extend(self.call().await.with_context(|| format!("{misuse} disturb a client"))?);
            most = most.max(self.resident_bytes()?);
            match ended.try_recv() {
                Ok(result) => break result.with_context(|| format!("the strangers failed: {misuse}"))?,
                Err(TryRecvError::Closed) => bail!("the strangers panicked: {misuse}"),
                Err(TryRecvError::Empty) => ensure!(self.host.clock.now() < until, "{misuse} do not end"),
            }
        };
        self.server.check_alive()?;
        let p99 = percentile(&times, 99).context("the good client made no call")?;
        let grown = most.saturating_sub(before);
        println!(
            "CASES hostile {misuse} cases={cases} calls={} {misuse}_p99_ms={} {misuse}_grown_kib={}",
            times.len(),
            p99.as_millis(),
            grown >> 10
        );
        ensure!(grown <= GROWTH_MAX_BYTES, "{misuse} cost the server {} MiB", grown >> 20);
        ensure!(!super::whole() || p99 <= P99_MAX, "{misuse} delay a good client: p99 {p99:?}");
        Ok(result)
    }
}

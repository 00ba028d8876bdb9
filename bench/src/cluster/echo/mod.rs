//! An echo with the messages of a storage node, over gRPC or a framed connection: the ceiling of what our clients and
//! servers can reach on that path. The server is a process of its own, as a storage node is.

mod copies;
mod server;

use std::path::PathBuf;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use plimsoll_bench::figure::{Bar, figure, median};
use plimsoll_host::net::framed::{Messages, Opened};
use plimsoll_host::process::{Server, free_address};
use plimsoll_host::{ChannelOptions, Clock, Host, Network};
use plimsoll_proto::v1::spu_client::SpuClient;
use plimsoll_proto::{methods, v1};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::cluster::ours::{Result, spawned, value};
use crate::cluster::paced::{LIMIT, PACED_RECORDS, Pace, age_us};
use crate::cluster::processes::{processor_time, warm_memory};

pub(crate) use self::server::serve;

/// The first argument of this program when it is the server.
pub(crate) const SERVER: &str = "echo-server";

const CALLS: u32 = 4000;
/// Size of a batch of the SDK with default settings, and the number of batches that it has in flight.
const BATCH_BYTES: u32 = 256 << 10;
const IN_FLIGHT: u32 = 5;
/// 1 GiB and 256 MiB.
const BATCHES: u32 = 4096;
const SYNCED_BATCHES: u32 = 1024;
/// As much as the servers get.
const WRITTEN_BATCHES: u32 = 1600;
/// Size of a message from a storage node to a consumer, and the number of messages: 2 GiB.
const CHUNK_BYTES: u32 = 1 << 20;
const CHUNKS: u32 = 2048;
const MESSAGE_BYTES_MAX: usize = 4 << 20;
const STARTED_WITHIN: Duration = Duration::from_secs(10);

/// The work of the server before an answer. The partition of a request selects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    None,
    /// Hands the message to another thread and back.
    Worker,
    /// Appends the batch to a file. The other thread does so for large batches.
    Write,
    /// Also syncs the file.
    Sync,
    /// The other thread reads the file. It computes the CRC of the bytes, and so does the client.
    Read,
    /// Like `Write`, and a third thread writes the file to the disk after each 8 MiB, as a storage node does.
    WriteBack,
    /// Like `Sync`, always on the other thread.
    WorkerSync,
    /// Appends the batch to a file, and sends it to the consumers that wait on other connections.
    Tail,
}

impl Work {
    fn partition(self) -> u32 {
        match self {
            Self::None => 0,
            Self::Worker => 1,
            Self::Write => 2,
            Self::Sync => 3,
            Self::Read => 4,
            Self::WriteBack => 5,
            Self::WorkerSync => 6,
            Self::Tail => 7,
        }
    }
}

/// The results of one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ceiling {
    one_p50_us: f64,
    worker_p50_us: f64,
    pub(crate) produce_mib_s: f64,
    pub(crate) file_mib_s: f64,
    pub(crate) read_mib_s: f64,
    pub(crate) read_file_mib_s: f64,
    file_s_per_gib: f64,
    read_file_s_per_gib: f64,
    pub(crate) synced_mib_s: f64,
}

type Row = (&'static str, fn(&Ceiling) -> f64);

const ROWS: [Row; 9] = [
    ("bare_one_in_flight_p50_us", |echo| echo.one_p50_us),
    ("worker_one_in_flight_p50_us", |echo| echo.worker_p50_us),
    ("produce_mib_s", |echo| echo.produce_mib_s),
    ("file_mib_s", |echo| echo.file_mib_s),
    ("read_mib_s", |echo| echo.read_mib_s),
    ("read_file_mib_s", |echo| echo.read_file_mib_s),
    ("file_cpu_s_per_gib", |echo| echo.file_s_per_gib),
    ("read_file_cpu_s_per_gib", |echo| echo.read_file_s_per_gib),
    ("synced_mib_s", |echo| echo.synced_mib_s),
];

pub(crate) fn print(echo: &str, rounds: &[Ceiling]) {
    for (name, value) in &ROWS {
        figure(&format!("{echo}_{name}"), &rounds.iter().map(value).collect::<Vec<_>>(), Bar::None);
    }
}

/// Measures each figure once.
pub(crate) async fn round(framed: bool) -> Result<Ceiling> {
    with_server(framed, measure).await
}

/// Longest time between two answers under full load, in milliseconds. The server hands each batch to its other thread,
/// and touches no disk.
pub(crate) async fn longest_pause_ms(lasts: Duration) -> Result<f64> {
    with_server(true, move |mut client| async move { client.longest_pause_ms(lasts).await }).await
}

/// Rate in MiB per second of an echo with followers. Each of the processes appends every batch to its file.
pub(crate) async fn replicated_mib_s(nodes: u32, mib: u32) -> Result<f64> {
    let mut followers = Vec::new();
    for _ in 1..nodes {
        followers.push(Process::start(&[]).await?);
    }
    let leader = Process::start(&followers).await?;
    warm_memory();
    let batches = mib * (1 << 20) / BATCH_BYTES;
    leader
        .measure(true, move |mut client| async move { client.produce(Work::WriteBack, batches).await })
        .await
}

/// Starts the server, measures, and ends it.
async fn with_server<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
    framed: bool,
    measure: impl FnOnce(Client) -> F,
) -> Result<T> {
    Process::start(&[]).await?.measure(framed, measure).await
}

/// A server. It ends when it is dropped, and its folder is removed.
pub(crate) struct Process {
    server: Server,
    address: String,
    folder: PathBuf,
}

impl Process {
    pub(crate) async fn start(followers: &[Self]) -> Result<Self> {
        let folder =
            std::env::temp_dir().join(format!("plimsoll-echo-{:016x}", Host::real().random.next_u64()));
        let (address, program) = (free_address()?, std::env::current_exe()?);
        let server = Server::new("echo", &program, [SERVER, &address], folder.join("log"))
            .with([&folder])
            .with(followers.iter().map(|follower| &follower.address));
        std::fs::create_dir(&folder)?;
        let mut process = Self { server, address, folder };
        process.server.start()?;
        process.measure(false, |mut client| async move { client.wait_started().await }).await?;
        Ok(process)
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.server.pid()
    }

    /// As [`Client::paced`].
    pub(crate) async fn paced(&self) -> Result<Vec<f64>> {
        self.measure(
            true,
            |mut client| async move { client.clock.clone().timeout(LIMIT, client.paced()).await? },
        )
        .await
    }

    /// Sends one record after the other. The server appends each to its file. Returns the latency of each in microseconds.
    pub(crate) async fn written(&self, records: u32, bytes: usize) -> Result<Vec<f64>> {
        self.measure(
            true,
            move |mut client| async move { client.one_by_one(Work::Write, records, bytes).await },
        )
        .await
    }

    /// Sends one record of 1 KiB after the other. The server syncs each, `beside` the connection or on its thread. Returns
    /// the latency of each in microseconds.
    pub(crate) async fn synced(&self, records: u32, beside: bool) -> Result<Vec<f64>> {
        let work = if beside { Work::WorkerSync } else { Work::Sync };
        self.measure(true, move |mut client| async move { client.one_by_one(work, records, 1024).await })
            .await
    }

    async fn measure<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        framed: bool,
        measure: impl FnOnce(Client) -> F,
    ) -> Result<T> {
        let channel = Network::real().channel(&self.address, &ChannelOptions::default())?;
        let (spu, framed_at) = (SpuClient::new(channel), framed.then(|| self.address.clone()));
        let client = Client { spu, clock: Host::real().clock, framed_at, server_pid: self.server.pid() };
        let failed =
            |error| format!("{error}; the log of the echo ends:\n{}", self.server.last_lines(5)).into();
        spawned(measure(client)).await.map_err(failed)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.server.kill();
        drop(std::fs::remove_dir_all(&self.folder));
    }
}

async fn measure(mut client: Client) -> Result<Ceiling> {
    let one = client.one_by_one(Work::None, CALLS, 100).await?;
    let worker = client.one_by_one(Work::Worker, CALLS, 100).await?;
    let produce_mib_s = client.produce(Work::None, BATCHES).await?;
    let read_mib_s = client.read(Work::None, CHUNKS).await?;
    let synced_mib_s = client.produce(Work::Sync, SYNCED_BATCHES).await?;

    warm_memory();
    let busy = processor_time(client.server_pid)?;
    let file_mib_s = client.produce(Work::Write, WRITTEN_BATCHES).await?;
    let busy_written = processor_time(client.server_pid)?;
    let read_file_mib_s = client.read(Work::Read, WRITTEN_BATCHES * BATCH_BYTES / CHUNK_BYTES).await?;
    let busy_read = processor_time(client.server_pid)?;
    let gib = f64::from(WRITTEN_BATCHES * BATCH_BYTES) / f64::from(1 << 30);
    Ok(Ceiling {
        one_p50_us: median(&one),
        worker_p50_us: median(&worker),
        produce_mib_s,
        read_mib_s,
        synced_mib_s,
        file_mib_s,
        read_file_mib_s,
        file_s_per_gib: (busy_written - busy) / gib,
        read_file_s_per_gib: (busy_read - busy_written) / gib,
    })
}

struct Client {
    spu: SpuClient<Channel>,
    clock: Clock,
    /// The address, if streams use framed connections.
    framed_at: Option<String>,
    server_pid: Option<u32>,
}

async fn open_framed(address: &str, path: &str) -> Result<Opened> {
    Ok(Network::real().open_framed(address, path, &[]).await?.ok_or("the echo declines")?)
}

impl Client {
    async fn open_produce(
        &mut self,
        requests: ReceiverStream<v1::ProduceRequest>,
    ) -> Result<Messages<v1::ProduceResponse>> {
        let Some(address) = &self.framed_at else {
            return Ok(Box::pin(self.spu.produce(requests).await?.into_inner()));
        };
        let call = open_framed(address, methods::PRODUCE).await?;
        Ok(Box::pin(call.start(&Host::real().tasks, requests, MESSAGE_BYTES_MAX).0))
    }

    async fn open_fetch(
        &mut self,
        requests: ReceiverStream<v1::FetchRequest>,
    ) -> Result<Messages<v1::FetchResponse>> {
        let Some(address) = &self.framed_at else {
            return Ok(Box::pin(self.spu.fetch(requests).await?.into_inner()));
        };
        let call = open_framed(address, methods::FETCH).await?;
        Ok(Box::pin(call.start(&Host::real().tasks, requests, MESSAGE_BYTES_MAX).0))
    }

    async fn wait_started(&mut self) -> Result<()> {
        let began = self.clock.now();
        while let Err(error) = self.spu.list_offsets(v1::ListOffsetsRequest::default()).await {
            if self.clock.now().saturating_sub(began) > STARTED_WITHIN {
                return Err(error.into());
            }
            self.clock.sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Sends one record after the other. Returns the latency of each in microseconds.
    async fn one_by_one(&mut self, work: Work, records: u32, bytes: usize) -> Result<Vec<f64>> {
        let (requests, outgoing) = mpsc::channel(1);
        let mut answers = self.open_produce(outgoing.into()).await?;
        let request = request(work, bytes);
        let mut times = Vec::new();
        for _ in 0..records {
            let began = self.clock.now();
            requests.send(request.clone()).await?;
            answers.try_next().await?.ok_or("the echo has ended")?;
            times.push(self.clock.now().saturating_sub(began).as_secs_f64() * 1e6);
        }
        Ok(times)
    }

    /// Sends records at the pace of the other end-to-end figures, from a thread of their own. The server appends each to its
    /// file and acknowledges it. Returns the time until each reaches a consumer, in microseconds.
    async fn paced(&mut self) -> Result<Vec<f64>> {
        let (_open, mut chunks) = self.consume(Work::Tail, 0).await?;
        chunks.try_next().await?.ok_or("the echo has ended")?;
        let (requests, outgoing) = mpsc::channel(usize::try_from(PACED_RECORDS)?);
        let answers = self.open_produce(outgoing.into()).await?;
        let _acknowledged = Host::real().tasks.spawn("answers", answers.for_each(|_| std::future::ready(())));
        let mut pace = Pace::new(&self.clock);
        let sending = async move {
            for number in 0..PACED_RECORDS {
                let (partition, batch) =
                    (Work::Tail.partition(), bytes::Bytes::copy_from_slice(pace.value(number)));
                // If the stream has ended, the measurement fails for lack of records.
                drop(requests.send(v1::ProduceRequest { partition, batch, ..Default::default() }).await);
            }
        };
        drop(Host::real().tasks.spawn_thread("producer", move || Box::pin(sending)));
        let mut times = Vec::new();
        for _ in 0..PACED_RECORDS {
            let chunk = chunks.try_next().await?.and_then(|chunk| chunk.result);
            let Some(v1::fetch_response::Result::Batches(batches)) = chunk else {
                return Err("the echo has ended".into());
            };
            times.push(age_us(
                &self.clock,
                *batches.batches.first_chunk().ok_or("a record without its time")?,
            ));
        }
        Ok(times)
    }

    /// Opens the stream of a consumer. It stays open as long as the sender lives.
    async fn consume(
        &mut self,
        work: Work,
        credit_bytes: u64,
    ) -> Result<(mpsc::Sender<v1::FetchRequest>, Messages<v1::FetchResponse>)> {
        let open = v1::FetchOpen { partition: work.partition(), credit_bytes, ..Default::default() };
        let (requests, outgoing) = mpsc::channel(1);
        requests.send(v1::FetchRequest { request: Some(v1::fetch_request::Request::Open(open)) }).await?;
        Ok((requests, self.open_fetch(outgoing.into()).await?))
    }

    /// Sends batches and awaits all answers. Returns the rate in MiB per second.
    async fn produce(&mut self, work: Work, batches: u32) -> Result<f64> {
        let (requests, outgoing) = mpsc::channel(1);
        let mut answers = self.open_produce(outgoing.into()).await?;
        let request = request(work, usize::try_from(BATCH_BYTES)?);
        let began = self.clock.now();
        for number in 0..batches {
            if number >= IN_FLIGHT {
                answers.try_next().await?.ok_or("the echo has ended")?;
            }
            requests.send(request.clone()).await?;
        }
        for _ in 0..IN_FLIGHT {
            answers.try_next().await?.ok_or("the echo has ended")?;
        }
        Ok(self.rate(began, batches, BATCH_BYTES))
    }

    async fn longest_pause_ms(&mut self, lasts: Duration) -> Result<f64> {
        let (requests, outgoing) = mpsc::channel(1);
        let mut answers = self.open_produce(outgoing.into()).await?;
        let request = request(Work::Worker, usize::try_from(BATCH_BYTES)?);
        for _ in 1..IN_FLIGHT {
            requests.send(request.clone()).await?;
        }
        let began = self.clock.now();
        let (mut last, mut longest) = (began, Duration::ZERO);
        while last < began + lasts {
            requests.send(request.clone()).await?;
            answers.try_next().await?.ok_or("the echo has ended")?;
            let before = std::mem::replace(&mut last, self.clock.now());
            longest = longest.max(last.saturating_sub(before));
        }
        Ok(longest.as_secs_f64() * 1e3)
    }

    /// Counts the bytes that the server sends. Returns the rate in MiB per second.
    async fn read(&mut self, work: Work, count: u32) -> Result<f64> {
        let credit_bytes = u64::from(count) * u64::from(CHUNK_BYTES);
        let began = self.clock.now();
        let (requests, mut chunks) = self.consume(work, credit_bytes).await?;
        let mut bytes = 0;
        while let Some(chunk) = chunks.try_next().await? {
            if let Some(v1::fetch_response::Result::Batches(batches)) = chunk.result {
                if work == Work::Read && crc(&batches.batches) != batches.next_offset {
                    return Err("the bytes of the echo have changed on their way".into());
                }
                bytes += batches.batches.len();
            }
        }
        drop(requests);
        if u64::try_from(bytes)? != credit_bytes {
            return Err(format!("{bytes} bytes arrived of {credit_bytes}").into());
        }
        Ok(self.rate(began, count, CHUNK_BYTES))
    }

    fn rate(&self, began: Duration, messages: u32, bytes: u32) -> f64 {
        let elapsed = self.clock.now().saturating_sub(began).as_secs_f64();
        f64::from(messages) * f64::from(bytes) / f64::from(1 << 20) / elapsed
    }
}

/// The checksum of record batches. The echo sends it in the field `next_offset`.
fn crc(bytes: &[u8]) -> u64 {
    crc_fast::crc32_iscsi(bytes).into()
}

fn request(work: Work, bytes: usize) -> v1::ProduceRequest {
    v1::ProduceRequest { partition: work.partition(), batch: value(bytes), ..Default::default() }
}

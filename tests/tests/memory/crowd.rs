//! All kinds of greedy clients at once, against a node with the memory that the manual asks for.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use plimsoll_chaos::nemesis::memory_group::MemoryGroup;
use plimsoll_client::{Client, Record, SpuId, StartAt, TopicConfig};
use plimsoll_host::process::free_address;
use plimsoll_host::{Host, Task};
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord};
use plimsoll_proto::{methods, v1};
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::{Builder, EnterGuard, Runtime};
use tokio_stream::wrappers::ReceiverStream;

use super::{MIB, ONLINE_LIMIT, Pair, number};

const BACKLOG_PARTITIONS: u32 = 8;
const LARGE_BYTES: usize = 23 << 20;
/// Pause of a client between two rounds, so that two cores can run all of them.
const PAUSE: Duration = Duration::from_millis(500);
const SHORT_LIVED_MIN: u64 = 2000;

/// The clients of one kind, and the rounds that they have finished.
struct Kind {
    name: &'static str,
    rounds: Arc<AtomicU64>,
    _tasks: Vec<Task>,
}

/// The threads of the crowd. On the test's own threads, the small topic's client would wait while others build batches of 23 MiB.
struct CrowdThreads(Option<Runtime>);

impl CrowdThreads {
    fn start() -> Result<Self> {
        Ok(Self(Some(Builder::new_multi_thread().worker_threads(2).enable_all().build()?)))
    }

    fn enter(&self) -> Option<EnterGuard<'_>> {
        self.0.as_ref().map(Runtime::enter)
    }
}

impl Drop for CrowdThreads {
    /// A plain drop would block inside the test's runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Starts clients that repeat `round`. A round may fail, because the node closes connections.
fn start<F>(
    host: &Host,
    name: &'static str,
    count: u32,
    round: impl Fn() -> F + Clone + Send + 'static,
) -> Kind
where
    F: Future<Output = Result<()>> + Send,
{
    let rounds = Arc::new(AtomicU64::new(0));
    let client = |_| {
        let rounds = rounds.clone();
        let round = round.clone();
        let clock = host.clock.clone();
        host.tasks.spawn(name, async move {
            loop {
                if round().await.is_ok() {
                    rounds.fetch_add(1, Ordering::Relaxed);
                }
                clock.sleep(PAUSE).await;
            }
        })
    };
    Kind { name, _tasks: (0..count).map(client).collect(), rounds }
}

/// The small buffer keeps the kernel from reading for a client that has frozen.
async fn connect(address: &str) -> Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(128 << 10)?;
    Ok(socket.connect(address.parse()?).await?)
}

/// The beginning of a Kafka request for one topic. `fields` come before the topic.
fn kafka_request(api: u16, version: u16, fields: &[u8], topic: &str, partitions: u32) -> Vec<u8> {
    let mut request = vec![0; 4];
    request.put_u16(api);
    request.put_u16(version);
    request.put_slice(&[0, 0, 0, 0, 0xff, 0xff]);
    request.put_slice(fields);
    request.put_u32(1);
    request.put_u16(topic.len().try_into().expect("a short name"));
    request.put_slice(topic.as_bytes());
    request.put_u32(partitions);
    request
}

fn with_length(mut request: Vec<u8>) -> Bytes {
    let length = u32::try_from(request.len() - 4).expect("below 4 GiB");
    request[..4].copy_from_slice(&length.to_be_bytes());
    request.into()
}

/// Has the default sizes of Kafka's clients.
pub(super) fn fetch_request(topic: &str, partitions: u32, offset: u64) -> Bytes {
    let fields = [u32::MAX, 500, 1, 50 << 20].map(u32::to_be_bytes).concat();
    let mut request = kafka_request(1, 4, &[&fields[..], &[0]].concat(), topic, partitions);
    for partition in 0..partitions {
        request.put_u32(partition);
        request.put_u64(offset);
        request.put_u32(1 << 20);
    }
    with_length(request)
}

pub(super) fn produce_request(topic: &str, compression: Compression, value: &[u8]) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(compression);
    builder.push(&NewRecord {
        value: Some(value),
        timestamp_ms: Host::real().clock.wall_ms().try_into()?,
        ..NewRecord::default()
    })?;
    let batch = builder.build_shared()?;
    // No transaction, acks=all, and 60 s.
    let mut request = kafka_request(0, 3, &[0xff, 0xff, 0xff, 0xff, 0, 0, 0xea, 0x60], topic, 1);
    request.put_u32(0);
    request.put_u32(batch.len().try_into()?);
    request.put_slice(&batch);
    Ok(with_length(request))
}

/// Returns the error code of the one partition.
pub(super) async fn produce(address: &str, request: &[u8]) -> Result<i16> {
    let mut socket = connect(address).await?;
    socket.write_all(request).await?;
    let mut answer = vec![0; socket.read_u32().await?.try_into()?];
    socket.read_exact(&mut answer).await?;
    Ok((&answer[answer.len() - 22..]).get_i16())
}

/// Returns the size of the answer.
pub(super) async fn fetch(address: &str, request: &[u8]) -> Result<u64> {
    let mut socket = connect(address).await?;
    socket.write_all(request).await?;
    let bytes = socket.read_u32().await?.into();
    ensure!(tokio::io::copy(&mut socket.take(bytes), &mut tokio::io::sink()).await? == bytes);
    Ok(bytes)
}

/// Sends `requests`, and reads nothing for longer than the node may wait.
async fn freeze(address: &str, requests: &[u8]) -> Result<()> {
    let mut socket = connect(address).await?;
    socket.write_all(requests).await?;
    Host::real().clock.sleep(Duration::from_secs(15)).await;
    Ok(())
}

fn open_fetch(client: &Client, topic: &str) -> Result<v1::FetchRequest> {
    let open = v1::FetchOpen {
        topic_id: client.topic_id(topic).context("the topic exists")?.to_bytes(),
        start_at: v1::StartAt::Earliest.into(),
        credit_bytes: 1 << 30,
        ..Default::default()
    };
    Ok(v1::FetchRequest { request: Some(v1::fetch_request::Request::Open(open)) })
}

fn framed_call(first: &v1::FetchRequest) -> Result<Bytes> {
    let mut call = b"\0PLIMSOLL FRAMES v1\0\r\n\r\n".to_vec();
    for body in [methods::FETCH.to_owned().encode_to_vec(), first.encode_to_vec()] {
        call.put_u8(1);
        call.put_u32(body.len().try_into()?);
        call.put_slice(&body);
    }
    Ok(call.into())
}

async fn fill(client: &Client) -> Result<()> {
    let usual = TopicConfig { partitions: 1, replicas: 1, ..TopicConfig::default() };
    let large = TopicConfig { batch_bytes_max: 24 << 20, segment_bytes: 64 * MIB, ..usual };
    for (name, config) in [
        ("small", usual),
        ("packed", usual),
        ("jobs", TopicConfig { partitions: 8, ..usual }),
        ("backlog", TopicConfig { partitions: BACKLOG_PARTITIONS, ..usual }),
        ("stored", large),
        ("large", TopicConfig { retention_bytes: 128 * MIB, ..large }),
    ] {
        client.admin().create_topic(name, config).await?;
    }
    for (topic, records, bytes) in [("backlog", 160, 600 << 10), ("stored", 2, LARGE_BYTES)] {
        let producer = client.producer(topic).build().await?;
        for key in 0..records {
            producer.send(Record::new(vec![7; bytes]).key(format!("{key}"))).await?.await?;
        }
    }
    Ok(())
}

/// Returns a closure that gives each of its rounds clones of these values.
macro_rules! round {
    ($($name:ident),* => $body:expr) => {{
        $(let $name = $name.clone();)*
        move || {
            $(let $name = $name.clone();)*
            async move { $body }
        }
    }};
}

async fn gather(host: &Host, pair: &mut Pair, kafka: &str) -> Result<Vec<Kind>> {
    let kafka = kafka.to_owned();
    let framed = Client::builder().build_for(&mut pair.servers, ONLINE_LIMIT).await?;
    let grpc = Client::builder().framed(false).build_for(&mut pair.servers, ONLINE_LIMIT).await?;
    let node = framed.spu_address(SpuId(1)).context("an address")?;
    let backlog = fetch_request("backlog", BACKLOG_PARTITIONS, 0);
    let stored = fetch_request("stored", 1, 0);
    let value = Bytes::from(vec![7; LARGE_BYTES]);
    let large = produce_request("large", Compression::None, &value)?;
    let open = open_fetch(&framed, "backlog")?;
    let call = framed_call(&open)?;
    let mut kinds = vec![
        start(host, "kafka_frozen", 100, round!(kafka, backlog => freeze(&kafka, &backlog.repeat(3)).await)),
        start(host, "kafka_frozen_large", 10, round!(kafka, stored => freeze(&kafka, &stored).await)),
        start(host, "framed_frozen", 100, round!(node, call => freeze(&node, &call).await)),
        start(
            host,
            "grpc_frozen",
            100,
            round!(node, open => {
                let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{node}"))?;
                let mut spu = v1::spu_client::SpuClient::new(endpoint.initial_stream_window_size(64 << 10).connect().await?);
                // The connection would outlive its round if the requests never ended.
                let (requests, sent) = tokio::sync::mpsc::channel(1);
                requests.send(open).await?;
                let mut unread = spu.fetch(ReceiverStream::new(sent)).await?.into_inner();
                let clock = Host::real().clock;
                clock.sleep(Duration::from_secs(15)).await;
                let ends = async {
                    while unread.message().await?.is_some() {}
                    Ok::<_, tonic::Status>(())
                };
                let end = clock.timeout(PAUSE, ends).await?.err().context("an error")?;
                ensure!(!end.message().contains("reads nothing"), "the node has ended only the stream");
                Ok(())
            }),
        ),
        start(
            host,
            "kafka_readers",
            100,
            round!(kafka, backlog => {
                ensure!(fetch(&kafka, &backlog).await? > 500_000, "no records");
                Ok(())
            }),
        ),
        start(
            host,
            "kafka_large",
            20,
            round!(kafka, large => {
                ensure!(produce(&kafka, &large).await? == 0, "refused");
                Ok(())
            }),
        ),
    ];
    for (name, codec) in [("gzip", Compression::Gzip), ("zstd", Compression::Zstd), ("lz4", Compression::Lz4)]
    {
        let packed = produce_request("packed", codec, &vec![0; 63 << 20])?;
        kinds.push(start(
            host,
            name,
            12,
            round!(kafka, packed => {
                ensure!(produce(&kafka, &packed).await? == 0, "refused");
                Ok(())
            }),
        ));
    }
    for (readers, writers, client) in
        [("framed_readers", "framed_large", &framed), ("grpc_readers", "grpc_large", &grpc)]
    {
        kinds.push(start(host, readers, 100, round!(client => {
            let mut consumer = client.consumer("backlog").partitions([1]).start(StartAt::Earliest).build().await?;
            for _ in 0..4 {
                consumer.next().await.context("a record")??;
            }
            Ok(())
        })));
        kinds.push(start(
            host,
            writers,
            10,
            round!(client, value => {
                client.producer("large").build().await?.send(Record::new(value)).await?.await?;
                Ok(())
            }),
        ));
    }
    kinds.push(start(
        host,
        "short_lived",
        50,
        round!(grpc => {
            grpc.producer("jobs").build().await?.send(Record::new("done")).await?.await?;
            Ok(())
        }),
    ));
    Ok(kinds)
}

/// Returns the figures of a run in which the node has this many threads.
pub(super) async fn prove(host: &Host, threads: u32) -> Result<String> {
    let group = MemoryGroup::create("crowd", 384 * MIB)?;
    let kafka = free_address()?;
    let mut pair = Pair::with(Some(&group), threads, &["--kafka-listen", &kafka]).await?;
    fill(&pair.client).await?;
    let idle_mib = pair.status_bytes("RssAnon:")? / MIB;
    let producer = pair.client.producer("small").build().await?;
    let mut consumer = pair.client.consumer("small").start(StartAt::Earliest).build().await?;
    let crowd = CrowdThreads::start()?;
    let kinds = {
        let _theirs = crowd.enter();
        gather(host, &mut pair, &kafka).await?
    };
    let rounds = |kind: &Kind| kind.rounds.load(Ordering::Relaxed);
    let is_done = || {
        kinds.iter().all(|kind| rounds(kind) >= if kind.name == "short_lived" { SHORT_LIVED_MIN } else { 3 })
    };
    let counts =
        || kinds.iter().map(|kind| format!("{}={}", kind.name, rounds(kind))).collect::<Vec<_>>().join(" ");

    let began = host.clock.now();
    let least = Duration::from_secs(number("PLIMSOLL_MEMORY_SECONDS", 20, 120));
    let mut delays = Vec::new();
    let mut peak_mib = 0;
    let mut offset = 0;
    while host.clock.now() - began < least || !is_done() {
        ensure!(
            host.clock.now() - began < least + Duration::from_secs(120),
            "some clients get no turn: {}",
            counts()
        );
        ensure!(group.kills() == 0, "the kernel killed the node, after a peak of {peak_mib} MiB");
        let sent = host.clock.now();
        let arrives = async {
            producer.send(Record::new(vec![1; 1000])).await?.await?;
            consumer.next().await.context("a record")??;
            delays.push(host.clock.now() - sent);
            let asked = host.clock.now();
            ensure!(
                fetch(&kafka, &fetch_request("small", 1, offset)).await? > 1000,
                "Kafka's reader got no record"
            );
            delays.push(host.clock.now() - asked);
            Ok(())
        };
        host.clock
            .timeout(Duration::from_secs(30), Box::pin(arrives))
            .await
            .context("the small topic stands still")??;
        offset += 1;
        peak_mib = peak_mib.max(pair.status_bytes("RssAnon:")? / MIB);
        host.clock.sleep(Duration::from_millis(100)).await;
    }
    delays.sort();
    let longest = delays[delays.len() - 1];
    let median = delays[delays.len() / 2];
    let figures = format!(
        "threads={threads} idle_mib={idle_mib} peak_mib={peak_mib} delay_p50={median:?} delay_max={longest:?} {}",
        counts()
    );
    drop(kinds);

    // The pools keep 27 MiB of buffers. Each thread keeps the pages of its stack, and the free end of its heap.
    let kept_mib = 40 + u64::from(threads);
    let deadline = host.clock.now() + Duration::from_secs(90);
    loop {
        let used = pair.metrics("plimsoll_memory_part_used_bytes{")?;
        let left_mib = pair.status_bytes("RssAnon:")? / MIB;
        if used.iter().all(|(part, bytes)| *bytes == 0.0 || part.contains("producers"))
            && left_mib < idle_mib + kept_mib
        {
            ensure!(
                longest <= Duration::from_secs(1),
                "the small topic waited: {figures} left_mib={left_mib}"
            );
            return Ok(format!("{figures} left_mib={left_mib}"));
        }
        ensure!(
            host.clock.now() < deadline,
            "the idle node keeps {left_mib} MiB, and uses {used:?}: {figures}"
        );
        host.clock.sleep(PAUSE).await;
    }
}

//! The server of the echo: a process of its own that answers as a storage node does, without a log behind it.

use std::collections::VecDeque;
use std::fs::File;
use std::future::ready;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _};
use plimsoll_host::net::framed::{Call, FramedCalls, Messages};
use plimsoll_host::{Gate, Host, ServerOptions};
use plimsoll_proto::v1::spu_server::{Spu, SpuServer};
use plimsoll_proto::{methods, v1};
use tokio::sync::{broadcast, mpsc, oneshot};
use tonic::{Request, Response, Status, Streaming};

use super::copies::{Followers, write_back};
use super::{CHUNK_BYTES, MESSAGE_BYTES_MAX, Work, crc};
use crate::cluster::ours::{Result, value};
use crate::cluster::plain::create;

/// Largest number of messages on their way to the other thread.
const QUEUE: usize = 64;

/// A storage node writes smaller batches on the thread that has read them, if only one is in flight.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// More than the records of a turn, so that no consumer misses one.
const TAIL_BATCHES: usize = 4096;

const WRITE_BACK_BYTES: usize = 8 << 20;

/// A message for the other thread.
struct Job {
    /// Selects the [`Work`].
    partition: u32,
    batch: Bytes,
    done: oneshot::Sender<()>,
}

#[derive(Clone)]
struct Echo {
    worker: mpsc::Sender<Job>,
    /// The message that is sent to consumers again and again.
    chunk: v1::FetchResponse,
    file: Arc<File>,
    followers: Arc<[String]>,
    /// Batches for the consumers that wait.
    tail: broadcast::Sender<Bytes>,
}

/// Serves at `address` until the process is killed. `folder` is for the file. Framed streams of batches also go to
/// the `followers`.
pub(crate) async fn serve(address: &str, folder: &Path, followers: &[String]) -> Result<()> {
    let host = Host::real();
    let file = Arc::new(create(&folder.join("echo"))?);
    let written = Arc::clone(&file);
    let (worker, jobs) = mpsc::channel(QUEUE);
    drop(host.tasks.spawn_thread("echo", move || Box::pin(work(written, jobs))));
    let chunk = chunk_of(value(usize::try_from(CHUNK_BYTES)?));
    let listener = host.network.bind(address).await?;
    let echo =
        Echo { worker, chunk, file, followers: followers.into(), tail: broadcast::Sender::new(TAIL_BATCHES) };
    let gate = Gate::new(&host, Arc::new(Arc::default));
    let service = SpuServer::new(echo.clone());
    let mut framed = FramedCalls::new(host.tasks, gate, move |call| echo.serve(call));
    plimsoll_host::server(&ServerOptions::default())
        .add_service(service)
        .serve_with_incoming(listener.into_incoming().try_filter_map(|io| ready(Ok(framed.take(io)))))
        .await?;
    Ok(())
}

/// The other thread, in place of the one that writes the logs of a volume.
async fn work(file: Arc<File>, mut jobs: mpsc::Receiver<Job>) {
    let (write_back, mut unwritten) = (write_back(Arc::clone(&file)), 0);
    while let Some(Job { partition, batch, done }) = jobs.recv().await {
        if let Err(error) = store(&file, partition, &batch) {
            // Without an answer, the measurement fails.
            eprintln!("the file of the echo: {error}");
            return;
        }
        if partition == Work::WriteBack.partition() {
            unwritten += batch.len();
            if unwritten >= WRITE_BACK_BYTES && write_back.try_send(()).is_ok() {
                unwritten = 0;
            }
        }
        // An error means that the client is gone.
        let _gone = done.send(());
    }
}

fn store(mut file: &File, partition: u32, batch: &[u8]) -> std::io::Result<()> {
    let syncs = [Work::Sync, Work::WorkerSync].map(Work::partition).contains(&partition);
    if syncs || [Work::Write, Work::WriteBack, Work::Tail].map(Work::partition).contains(&partition) {
        file.write_all(batch)?;
    }
    if syncs { file.sync_data() } else { Ok(()) }
}

fn chunk_of(batches: Bytes) -> v1::FetchResponse {
    let batches = v1::FetchBatches { next_offset: crc(&batches), batches, ..Default::default() };
    v1::FetchResponse { result: Some(v1::fetch_response::Result::Batches(batches)), ..Default::default() }
}

/// Reads the first chunks of the file on another thread, into buffers that it uses again.
fn read_chunks(file: Arc<File>, count: u64) -> Messages<v1::FetchResponse> {
    let (read, mut chunks) = mpsc::channel(1);
    let reading = async move {
        let mut buffers = VecDeque::<Bytes>::new();
        for number in 0..count {
            let free = buffers.iter().position(Bytes::is_unique).and_then(|at| buffers.remove(at));
            let mut buffer = free.map_or_else(|| BytesMut::zeroed(CHUNK_BYTES as usize), BytesMut::from);
            let filled = file.read_exact_at(&mut buffer, number * u64::from(CHUNK_BYTES));
            let buffer = buffer.freeze();
            buffers.push_back(buffer.clone());
            // An error of the channel means that the client is gone.
            drop(read.send(filled.map(|()| chunk_of(buffer)).map_err(Status::from)).await);
        }
    };
    drop(Host::real().tasks.spawn_thread("reads", move || Box::pin(reading)));
    futures::stream::poll_fn(move |cx| chunks.poll_recv(cx)).boxed()
}

/// Sends an empty chunk, which tells that the consumer waits, and then each new batch.
fn follow(batches: broadcast::Receiver<Bytes>) -> Messages<v1::FetchResponse> {
    let new =
        futures::stream::unfold(batches, async |mut batches| Some((batches.recv().await.ok()?, batches)));
    futures::stream::iter([Bytes::new()]).chain(new).map(chunk_of).map(Ok).boxed()
}

/// The id of a request, and the end of its work.
type Begun = (u64, Option<oneshot::Receiver<()>>);

async fn begin(echo: &Echo, request: tonic::Result<v1::ProduceRequest>) -> tonic::Result<Begun> {
    let v1::ProduceRequest { request_id, partition, batch, .. } = request?;
    let is_for_worker = [Work::Worker, Work::WorkerSync].map(Work::partition).contains(&partition);
    let is_small = batch.len() <= SMALL_BYTES_MAX && !is_for_worker;
    if is_small || partition == Work::None.partition() {
        store(&echo.file, partition, &batch)?;
        if partition == Work::Tail.partition() {
            // An error means that the consumer is gone.
            drop(echo.tail.send(batch));
        }
        return Ok((request_id, None));
    }
    let (done, finished) = oneshot::channel();
    // If the thread has ended, `finished` tells it.
    drop(echo.worker.send(Job { partition, batch, done }).await);
    Ok((request_id, Some(finished)))
}

async fn answer((request_id, finished): Begun) -> tonic::Result<v1::ProduceResponse> {
    if let Some(finished) = finished {
        finished.await.map_err(|_| Status::unavailable("the other thread has ended"))?;
    }
    let ack = v1::ProduceAck { meaning: v1::AckMeaning::Leader.into(), ..Default::default() };
    let result = Some(v1::produce_response::Result::Ack(ack));
    Ok(v1::ProduceResponse { request_id, result, ..Default::default() })
}

impl Echo {
    async fn serve(self, call: Call) {
        if call.path() == methods::PRODUCE {
            let followers = match Followers::open(&self.followers).await {
                Ok(followers) => followers,
                Err(error) => return eprintln!("a follower of the echo: {error}"),
            };
            let own = |requests| self.answers(requests);
            call.answer(MESSAGE_BYTES_MAX, |_, requests| followers.copy(requests.boxed(), own)).await;
        } else {
            call.answer(MESSAGE_BYTES_MAX, |_, requests| self.chunks(requests.boxed())).await;
        }
    }

    /// Reads the next requests while the other thread works.
    fn answers(self, mut requests: Messages<v1::ProduceRequest>) -> Messages<v1::ProduceResponse> {
        let (read, mut waiting) = mpsc::channel(QUEUE);
        let reading = async move {
            while let Some(request) = requests.next().await {
                drop(read.send(begin(&self, request).await).await);
            }
        };
        Host::real().tasks.spawn("reader", reading).detach();
        futures::stream::poll_fn(move |cx| waiting.poll_recv(cx)).and_then(answer).boxed()
    }

    /// Sends as many bytes as the first message grants.
    fn chunks(self, requests: Messages<v1::FetchRequest>) -> Messages<v1::FetchResponse> {
        let chunks = requests.take(1).flat_map(move |first| {
            let open = match first.map(|first| first.request) {
                Ok(Some(v1::fetch_request::Request::Open(open))) => open,
                _ => v1::FetchOpen::default(),
            };
            if open.partition == Work::Tail.partition() {
                return follow(self.tail.subscribe());
            }
            let count = open.credit_bytes / u64::from(CHUNK_BYTES);
            if open.partition == Work::Read.partition() {
                return read_chunks(Arc::clone(&self.file), count);
            }
            futures::stream::repeat(Ok(self.chunk.clone())).take(count as usize).boxed()
        });
        chunks.boxed()
    }
}

#[tonic::async_trait]
impl Spu for Echo {
    type ProduceStream = Messages<v1::ProduceResponse>;
    type FetchStream = Messages<v1::FetchResponse>;

    async fn produce(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> std::result::Result<Response<Self::ProduceStream>, Status> {
        Ok(Response::new(self.clone().answers(request.into_inner().boxed())))
    }

    async fn fetch(
        &self,
        request: Request<Streaming<v1::FetchRequest>>,
    ) -> std::result::Result<Response<Self::FetchStream>, Status> {
        Ok(Response::new(self.clone().chunks(request.into_inner().boxed())))
    }

    async fn list_offsets(
        &self,
        _request: Request<v1::ListOffsetsRequest>,
    ) -> std::result::Result<Response<v1::ListOffsetsResponse>, Status> {
        Ok(Response::new(v1::ListOffsetsResponse::default()))
    }
}

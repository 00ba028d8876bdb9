//! One connection: reads requests, and writes the answers in the same order.
//!
//! ```text
//!  frames --> reader --(begins the request)--> queue --> writer --(waits for its answer)--> frames
//! ```
//! A produce is in the order of its partition once the reader has begun it, so several can wait for their
//! followers at the same time. Every other request begins only when the answers before it are written.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use plimsoll_host::memory::{Arrival, MemoryPart, SMALL_BYTES, Share};
use plimsoll_host::net::Io;
use plimsoll_host::{Clock, TaskGroup};
use plimsoll_proto::buffer_pool::BufferPool;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::{mpsc, watch};

use crate::answer::{self, Due};
use crate::broker::Broker;
use crate::client::Client;
use crate::oversized;
use crate::seat::Seat;
use crate::wire::{self, Broken, Call};

/// Time without a request after which a connection is closed. Clients open it again when they need it.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(600);
/// Time for the rest of a request once its length has arrived, and for the client to take an answer.
pub(crate) const TRANSFER_MAX: Duration = Duration::from_secs(60);
/// Time for the last answers of a connection that reads no more.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// Requests of one connection that wait for their answers.
const WAITING_MAX: usize = 64;
/// A request of this size never waits for memory if it is the only one of its connection. So heartbeats and commits go on.
const LONE_BYTES_MAX: usize = 8 << 10;
/// A request takes its memory in steps of this size. A client that announces a large request and sends little
/// keeps little memory from others.
pub(crate) const STEP: usize = 64 << 10;
/// Time for each step to arrive.
pub(crate) const STEP_MAX: Duration = Duration::from_secs(10);

/// Reason for which a connection ends early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error(transparent)]
    Broken(#[from] Broken),
    #[error("a request of {0} bytes")]
    Length(i32),
    #[error("a request that arrived too slowly")]
    Slow,
    #[error("no memory for a request of {0} bytes")]
    Memory(usize),
    /// The client has gone, was idle, or the network failed. This happens all the time.
    #[error("closed")]
    Closed,
}

impl From<std::io::Error> for Ended {
    fn from(_: std::io::Error) -> Self {
        Self::Closed
    }
}

/// A request that was begun, with its share of the memory.
struct Waiting {
    call: Call,
    due: Due,
    _memory: Memory,
}

/// Memory of a request: the share of its connection, and that of all requests.
type Memory = (Share, Share);

/// Serves one client until it goes, or until the listener or the node stops.
pub(crate) async fn serve(broker: Arc<Broker>, io: Io, closed: watch::Receiver<bool>) {
    let group = TaskGroup::new(broker.host.clock.clone());
    group.clone().run(Box::pin(converse(broker, Seat(group), io, closed))).await;
}

async fn converse(broker: Arc<Broker>, seat: Seat, io: Io, mut closed: watch::Receiver<bool>) {
    let peer = io.peer().map_or_else(|| "unknown".to_owned(), |peer| peer.ip().to_string());
    let mut client = Client::new(broker.node.gate(), io.identified());
    (client.connection, client.seat) = (broker.next_connection(), seat.clone());
    let _sessions = crate::queues::SessionsOf { broker: &broker, connection: client.connection };
    let (read, write) = tokio::io::split(io);
    let (queue, waiting) = mpsc::channel(WAITING_MAX);
    let mut stopping = broker.node.stopping();
    let reader = Reader {
        broker: broker.clone(),
        client,
        own: MemoryPart::new(broker.node.memory().connection_bytes_max),
    };
    let mut writing = pin!(write_answers(&broker, &seat, write, waiting));
    let ended = tokio::select! {
        ended = reader.run(BufReader::new(read), queue) => ended,
        ended = &mut writing => return tell(&broker, &peer, ended),
        // An error means that the listener is gone.
        _ = closed.wait_for(|closed| *closed) => Ok(()),
        _ = stopping.wait_for(|stopping| *stopping) => Ok(()),
    };
    tell(&broker, &peer, ended);
    if let Ok(ended) = broker.host.clock.timeout(DRAIN_MAX, writing).await {
        tell(&broker, &peer, ended);
    }
}

fn tell(broker: &Broker, peer: &str, ended: Result<(), Ended>) {
    match ended {
        Ok(()) | Err(Ended::Closed) => {}
        Err(ended) => broker.complain(peer, "closed a connection", &ended),
    }
}

struct Reader {
    broker: Arc<Broker>,
    client: Client,
    own: MemoryPart,
}

impl Reader {
    async fn run(
        mut self,
        mut read: impl AsyncRead + Unpin,
        queue: mpsc::Sender<Waiting>,
    ) -> Result<(), Ended> {
        loop {
            self.client.throttle.wait(&self.broker).await;
            let (frame, memory) = self.frame(&mut read).await?;
            let (call, due) = match self.client.parse(frame.clone()) {
                Ok((call, body)) => {
                    let due = answer::begin(&self.broker, &mut self.client, &call, body).await?;
                    (call, due)
                }
                Err(broken) => match wire::refuse_version(&frame) {
                    Some((call, answer)) => (call, Due::ready(answer)),
                    None => {
                        self.client.note_if_too_old(&self.broker, &broken);
                        return Err(broken.into());
                    }
                },
            };
            if queue.send(Waiting { call, due, _memory: memory }).await.is_err() {
                return Ok(());
            }
            if self.client.has_failed() {
                return Ok(());
            }
        }
    }

    /// Reads one request. A client that sends more than the connection may hold has to wait.
    async fn frame(&self, read: &mut (impl AsyncRead + Unpin)) -> Result<(Bytes, Memory), Ended> {
        let clock = &self.broker.host.clock;
        let length = clock.timeout(IDLE_MAX, read.read_i32()).await.map_err(|_| Ended::Closed)??;
        let bytes = u32::try_from(length).ok().filter(|bytes| *bytes <= self.client.request_bytes_max());
        let bytes = bytes.and_then(|bytes| usize::try_from(bytes).ok()).ok_or(Ended::Length(length))?;
        self.client.seat.before_bytes(bytes).await;
        let is_lone = self.own.used() == 0 && bytes <= LONE_BYTES_MAX;
        let own = self.own.take(bytes).await;
        let memory = self.broker.node.memory();
        let bytes_max = wire::bytes_max(memory.batch_bytes_max);
        let mut arrival = (bytes > SMALL_BYTES).then(|| Arrival::new(&memory.requests));
        let frame = match arrival.as_mut() {
            Some(arrival) if bytes > bytes_max => {
                oversized::arrive(clock, read, bytes, bytes_max, arrival).await?
            }
            arrival => arrive(clock, read, bytes, arrival, &self.broker.buffers).await?,
        };
        let share = match arrival {
            Some(arrival) => arrival.finish(frame.len()),
            None if is_lone => memory.requests.count(bytes),
            None => memory.requests.take(bytes).await,
        };
        Ok((frame, (own, share)))
    }
}

/// Reads `bytes`, and takes memory for them as they arrive. Only the time of the client counts, not that of waiting
/// for memory.
async fn arrive(
    clock: &Clock,
    read: &mut (impl AsyncRead + Unpin),
    bytes: usize,
    mut arrival: Option<&mut Arrival>,
    buffers: &BufferPool,
) -> Result<Bytes, Ended> {
    let mut frame = buffers.try_take(bytes).map_err(|_| Ended::Memory(bytes))?;
    let mut left = TRANSFER_MAX;
    while frame.len() < bytes {
        let step = STEP.min(bytes - frame.len());
        if let Some(arrival) = &mut arrival {
            arrival.admit(frame.len() + step).await;
        }
        let began = clock.now();
        let filled = clock.timeout(left.min(STEP_MAX), fill(read, &mut frame, step)).await;
        filled.map_err(|_| Ended::Slow)??;
        left = left.saturating_sub(clock.now().saturating_sub(began));
    }
    Ok(buffers.share(frame))
}

/// Reads the next `bytes` into room that the frame already has.
async fn fill(read: &mut (impl AsyncRead + Unpin), frame: &mut Vec<u8>, bytes: usize) -> Result<(), Ended> {
    let end = frame.len() + bytes;
    while frame.len() < end {
        let missing = end - frame.len();
        if read.read_buf(&mut (&mut *frame).limit(missing)).await? == 0 {
            return Err(Ended::Closed);
        }
    }
    Ok(())
}

async fn write_answers(
    broker: &Broker,
    seat: &Seat,
    mut write: impl AsyncWrite + Unpin,
    mut waiting: mpsc::Receiver<Waiting>,
) -> Result<(), Ended> {
    while let Some(Waiting { call, due, _memory }) = waiting.recv().await {
        let Some(response) = due.await?.response else { continue };
        let pieces = wire::encode(&call, &response)?;
        seat.answered(broker, &response);
        seat.before_bytes(pieces.size()).await;
        let writing = async {
            pieces.write_to(&mut write, &broker.node.memory().answers).await?;
            // An encrypted connection may hold back the end of an answer.
            broker.node.memory().answers.unless_stalled(write.flush()).await
        };
        broker.host.clock.timeout(TRANSFER_MAX, writing).await.map_err(|_| Ended::Closed)??;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, MetadataRequest};
    use plimsoll_proto::image::MetadataImage;

    use super::*;
    use crate::sasl::testing::{access, user_with};
    use crate::testing::{TestBroker, frame};

    /// Sends `bytes` zeros in parts, with a pause before each.
    async fn send(
        clock: &Clock,
        mut to: impl AsyncWrite + Unpin,
        bytes: usize,
        part: usize,
        pause: Duration,
    ) {
        for _ in 0..bytes / part {
            clock.sleep(pause).await;
            if to.write_all(&vec![0; part]).await.is_err() {
                return;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_arrives_at_a_good_rate_or_not_at_all() {
        let clock = &Clock::simulated(0);
        for (bytes, part, pause_s, expected_s) in [
            (1 << 20, 64 << 10, 3, Ok(48)),
            // Each step is in time, but not the whole.
            (1 << 20, 64 << 10, 5, Err(60)),
            (1 << 20, 1, 1, Err(10)),
            (100, 100, 9, Ok(9)),
            (100, 100, 11, Err(10)),
        ] {
            let (ours, mut theirs) = tokio::io::duplex(1 << 20);
            let began = clock.now();
            let arrives = async move {
                let arrived = arrive(clock, &mut theirs, bytes, None, &BufferPool::default()).await;
                let took = (clock.now() - began).as_secs();
                match arrived {
                    Ok(frame) if frame.len() == bytes => Ok(took),
                    Err(Ended::Slow) => Err(took),
                    other => panic!("{other:?}"),
                }
            };
            let sends = send(clock, ours, bytes, part, Duration::from_secs(pause_s));
            let (arrived, ()) = tokio::join!(arrives, sends);
            assert_eq!(arrived, expected_s, "{part} bytes every {pause_s} s");
        }
    }

    /// Sends only the header of a request, which must end the connection. Returns the old clients that the node names.
    async fn old_clients_after(broker: &TestBroker, api: ApiKey, version: i16, client: &str) -> Vec<String> {
        let id_bytes = u16::try_from(client.len()).expect("a short id");
        let mut header = Vec::new();
        header.put_u32(10 + u32::from(id_bytes));
        header.put_i16(api as i16);
        header.put_i16(version);
        header.put_i32(1);
        header.put_u16(id_bytes);
        header.put_slice(client.as_bytes());
        let mut wire = broker.connect();
        wire.write(&header).await;
        assert_eq!(wire.answer().await, None);
        broker.broker.node.control().process_facts().old_clients
    }

    #[tokio::test]
    async fn a_client_that_is_too_old_is_named_unless_it_is_a_stranger() {
        let broker = TestBroker::start().await;
        assert!(old_clients_after(&broker, ApiKey::Fetch, 99, "too new").await.is_empty());
        old_clients_after(&broker, ApiKey::Fetch, 3, "meter").await;
        let named = old_clients_after(&broker, ApiKey::Produce, 2, &"two\nlines".repeat(1000)).await;
        let [reader, writer] = &named[..] else { panic!("{named:?}") };
        assert!(reader.contains("\"meter\"") && reader.ends_with("Fetch of version 3"), "{reader}");
        assert!(writer.len() < 200 && !writer.contains('\n'), "{writer}");

        let users = access(vec![user_with("app", "correct horse", &[7; 16])], Vec::new());
        let image = MetadataImage { access: users, ..(*broker.broker.image()).clone() };
        broker.broker.node.control().apply_metadata(Arc::new(image));
        assert_eq!(old_clients_after(&broker, ApiKey::Fetch, 3, "stranger").await, named);
    }

    #[tokio::test]
    async fn a_client_that_did_not_log_in_may_send_little() {
        let broker = TestBroker::start().await;
        let users = access(vec![user_with("app", "correct horse", &[7; 16])], Vec::new());
        let image = MetadataImage { access: users, ..(*broker.broker.image()).clone() };
        broker.broker.node.control().apply_metadata(Arc::new(image));
        let mut stranger = broker.connect();
        stranger.write(&frame(ApiKey::ApiVersions, 0, &ApiVersionsRequest::default().into())).await;
        assert!(stranger.answer().await.is_some(), "it may ask for the versions");
        stranger.write(&(1_u32 << 20).to_be_bytes()).await;
        // Earlier than a slow client would lose its connection.
        let ended = broker.broker.host.clock.timeout(STEP_MAX / 2, stranger.answer()).await;
        assert_eq!(ended.expect("at once"), None);
    }

    #[tokio::test]
    async fn clients_that_announce_much_and_send_little_take_no_memory_from_others() {
        let broker = TestBroker::start().await;
        let mut slow = Vec::new();
        for _ in 0..20 {
            let mut wire = broker.connect();
            wire.write(&(32_u32 << 20).to_be_bytes()).await;
            wire.write(&[0; 1000]).await;
            slow.push(wire);
        }
        let mut good = broker.connect();
        good.write(&frame(ApiKey::Metadata, 12, &MetadataRequest::default().into())).await;
        let answer = broker.broker.host.clock.timeout(Duration::from_secs(5), good.answer()).await;
        assert!(answer.expect("at once").is_some());
    }
}

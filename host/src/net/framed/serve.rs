//! The server's side of a call.

use std::time::Duration;

use futures::Stream;
use http::header::AUTHORIZATION;
use plimsoll_proto::buffer_pool::{BufferPool, PoolSizes};
use tokio::io::WriteHalf;
use tokio::time::timeout;
use tonic::Status;

use super::frame::{self, End, GREETING, Kind, Opening};
use super::inbound::{Frames, Inbound};
use super::outbound::{send_all, write};
use super::pieces::Pieces;
use crate::memory::MemoryPart;
use crate::net::Io;
use crate::net::connections::Place;
use crate::{Gate, Permit, Task, Tasks};

/// Time that a client has for its opening.
const OPENING_MAX: Duration = Duration::from_secs(5);
/// The same time as a gRPC server needs to notice a broken connection, in seconds.
const SILENT_MAX: u32 = 20;
/// After so many seconds without a byte, the server sends no pings until it hears the client again. So the client also
/// notices a connection that is cut only towards the server.
const UNHEARD_MAX: u32 = 2;
/// Time that a client gets to read the end. If a connection is closed with unread bytes, the client may not see what was
/// sent last (RFC 1122, section 4.2.2.13).
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// The calls on the framed connections of one port. They end when this is dropped.
pub struct FramedCalls<S> {
    tasks: Tasks,
    gate: Gate,
    serve: S,
    buffers: BufferPool,
    running: Vec<Task>,
}

impl<S, F> FramedCalls<S>
where
    S: FnOnce(Call) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + Send,
{
    /// `serve` gets each call that `gate` lets in.
    pub fn new(tasks: Tasks, gate: Gate, serve: S) -> Self {
        Self { tasks, gate, serve, buffers: BufferPool::lasting(PoolSizes::BATCHES), running: Vec::new() }
    }

    /// Takes a new connection of a listener if it is a framed one. Gives all others back.
    pub fn take(&mut self, mut io: Io) -> Option<Io> {
        if io.ahead != GREETING[..] {
            return Some(io);
        }
        // The remaining places are for gRPC, which needs only one connection for each client.
        if io.place.as_ref().is_some_and(Place::is_crowded) {
            return None;
        }
        io.ahead.clear();
        let (gate, serve, buffers) = (self.gate.clone(), self.serve.clone(), self.buffers.clone());
        self.running.retain(|task| !task.is_finished());
        self.running.push(self.tasks.spawn("framed call", async move {
            if let Ok(Some(mut call)) = timeout(OPENING_MAX, Call::admit(io, &gate)).await {
                call.frames.buffers = Some(buffers);
                serve(call).await;
            }
        }));
        None
    }

    /// Waits until all calls have ended.
    pub async fn finished(self) {
        for mut task in self.running {
            task.finished().await;
        }
    }
}

/// A call that the gate has let in. If it is dropped without an answer, the client uses gRPC.
pub struct Call {
    path: String,
    permit: Permit,
    frames: Frames,
    out: WriteHalf<Io>,
    answers: Option<MemoryPart>,
}

impl Call {
    async fn admit(io: Io, gate: &Gate) -> Option<Self> {
        let mut request = http::Request::builder().extension(io.peer.clone());
        let (input, mut out) = tokio::io::split(io);
        let mut frames = Frames::new(input, SILENT_MAX);
        let (Kind::Message, body) = frames.next().await.ok()? else { return None };
        let Opening { path, authorization } = frame::decode(body).ok()?;
        if !authorization.is_empty() {
            request = request.header(AUTHORIZATION, &authorization[..]);
        }
        let request = request.uri(path).body(()).ok()?;
        if let Some(keys) = gate.keys_for_request(&request) {
            keys.await;
        }
        match gate.admit(&request) {
            Ok(permit) => {
                Some(Self { path: request.uri().path().to_owned(), permit, frames, out, answers: None })
            }
            Err(refusal) => {
                let mut pieces = Pieces::default();
                frame::put(&mut pieces, Kind::End, &End::of(&refusal));
                write(&mut out, &mut pieces).await.ok()?;
                None
            }
        }
    }

    /// The method, as gRPC names it.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Lets large requests wait for memory of `requests`. The connection gives way when `answers` lacks memory.
    pub fn within(&mut self, requests: Option<&MemoryPart>, answers: Option<&MemoryPart>) {
        self.frames.memory = requests.cloned();
        self.answers = answers.cloned();
    }

    /// Serves the call to its end. `open` makes the answers from the caller and its requests, each of which has at most
    /// `bytes_max`.
    pub async fn answer<R, A: prost::Message, S: Stream<Item = Result<A, Status>>>(
        self,
        bytes_max: usize,
        open: impl FnOnce(Permit, Inbound<R>) -> S,
    ) {
        let Self { permit, frames, mut out, answers, .. } = self;
        let silence = frames.silence.clone();
        let is_heard = move || silence.seconds() < UNHEARD_MAX;
        let (requests, returned) = Inbound::new(frames, bytes_max);
        let mut accepted = Pieces::default();
        frame::put(&mut accepted, Kind::Ping, &());
        if send_all(&mut out, accepted, open(permit, requests), answers.as_ref(), is_heard).await.is_ok() {
            let closing = async {
                if let Ok(frames) = returned.await {
                    frames.drain().await;
                }
            };
            // The connection is closed in any case.
            drop(timeout(FAREWELL_MAX, closing).await);
        }
    }
}

//! Reads frames, and notices a silent connection.

use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::buf::Limit;
use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use futures::Stream;
use plimsoll_proto::buffer_pool::BufferPool;
use tokio::io::{AsyncReadExt as _, ReadHalf};
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};
use tonic::Status;

use super::frame::{self, End, HEAD_BYTES, Kind, OPENING_BYTES_MAX};
use crate::memory::{Arrival, MemoryPart, SMALL_BYTES, STEP_BYTES, Share};
use crate::net::Io;

/// Smaller frames share a buffer of this size. Larger ones get their own.
const BUFFER_BYTES: usize = SMALL_BYTES;
const SECOND: Duration = Duration::from_secs(1);

/// Seconds in which this end looked for bytes and found none. A pause of this process counts as one, because it says
/// nothing about the other end.
#[derive(Clone, Default)]
pub(super) struct Silence(Arc<AtomicU32>);

impl Silence {
    pub(super) fn seconds(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, seconds: u32) {
        self.0.store(seconds, Ordering::Relaxed);
    }
}

/// The reading half of a connection.
pub(super) struct Frames {
    io: ReadHalf<Io>,
    buffer: BytesMut,
    /// A large frame that is arriving. `buffer` is empty meanwhile.
    large: Option<Limit<Vec<u8>>>,
    /// Only a server has them. A consumer would keep unused buffers for each of its partitions.
    pub(super) buffers: Option<BufferPool>,
    /// Large frames wait for memory of this part.
    pub(super) memory: Option<MemoryPart>,
    arrival: Option<Arrival>,
    /// Memory of the last frame, until the caller asks for the next one.
    arrived: Option<Share>,
    bytes_max: usize,
    second: Pin<Box<Sleep>>,
    pub(super) silence: Silence,
    silent_max: u32,
}

impl Frames {
    /// The connection counts as lost after `silent_max` seconds without a byte.
    pub(super) fn new(io: ReadHalf<Io>, silent_max: u32) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            large: None,
            buffers: None,
            memory: None,
            arrival: None,
            arrived: None,
            bytes_max: OPENING_BYTES_MAX,
            second: Box::pin(sleep(SECOND)),
            silence: Silence::default(),
            silent_max,
        }
    }

    pub(super) async fn next(&mut self) -> Result<(Kind, Bytes), Status> {
        std::future::poll_fn(|cx| self.poll_frame(cx)).await
    }

    /// Ignores all bytes until the other end closes the connection.
    pub(super) async fn drain(mut self) {
        // An error also means that the connection is closed.
        drop(tokio::io::copy(&mut self.io, &mut tokio::io::sink()).await);
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<(Kind, Bytes), Status>> {
        self.arrived = None;
        loop {
            let arrived = self.large.as_ref().map_or(&self.buffer[..], |large| large.get_ref());
            match frame::head(arrived, self.bytes_max)? {
                Some((kind, size)) if size <= arrived.len() => {
                    let mut frame = self.take(size);
                    frame.advance(HEAD_BYTES);
                    return Poll::Ready(Ok((kind, frame)));
                }
                Some(_) if self.large.is_some() => {}
                Some((_, size)) => self.make_room(size),
                None => self.make_room(HEAD_BYTES),
            }
            ready!(self.poll_more(cx))?;
        }
    }

    fn take(&mut self, size: usize) -> Bytes {
        let Some(large) = self.large.take() else { return self.buffer.split_to(size).freeze() };
        self.arrived = self.arrival.take().map(|arrival| arrival.finish(size));
        let mut large = large.into_inner();
        self.buffer.extend(large.drain(size..));
        match &self.buffers {
            Some(buffers) => buffers.share(large),
            None => large.into(),
        }
    }

    /// The buffer of a large frame ends behind the next head. So only that head is copied to the next buffer.
    fn make_room(&mut self, size: usize) {
        if size > BUFFER_BYTES {
            let room = size + HEAD_BYTES;
            let spare = self.buffers.as_ref().map(|buffers| buffers.take(room));
            let mut large = spare.unwrap_or_else(|| Vec::with_capacity(room)).limit(room);
            large.put_slice(&self.buffer);
            self.buffer.clear();
            self.large = Some(large);
            self.arrival = self.memory.as_ref().map(Arrival::new);
        } else if self.buffer.capacity() < size {
            let mut larger = BytesMut::with_capacity(BUFFER_BYTES);
            larger.extend_from_slice(&self.buffer);
            self.buffer = larger;
        }
    }

    fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        // A client that holds memory must send a whole step to count as heard.
        let mut heard_from = 1;
        let read = match (&mut self.large, &mut self.arrival) {
            (Some(large), Some(arrival)) => {
                let have = large.get_ref().len();
                let left = large.remaining_mut();
                let step = left.min(STEP_BYTES - have % STEP_BYTES);
                ready!(arrival.poll_admit(cx, have + step));
                heard_from = step.min(left - HEAD_BYTES);
                pin!(self.io.read_buf(&mut BufMut::limit(large, step))).poll(cx)
            }
            (Some(large), None) => pin!(self.io.read_buf(large)).poll(cx),
            (None, _) => pin!(self.io.read_buf(&mut self.buffer)).poll(cx),
        };
        let why = match read {
            Poll::Ready(Ok(bytes @ 1..)) => {
                if bytes >= heard_from {
                    self.silence.set(0);
                }
                return Poll::Ready(Ok(()));
            }
            Poll::Ready(Ok(0)) => "the other end closed the connection".to_owned(),
            Poll::Ready(Err(error)) => error.to_string(),
            Poll::Pending => {
                while self.silence.seconds() < self.silent_max {
                    ready!(self.second.as_mut().poll(cx));
                    self.second.set(sleep(SECOND));
                    self.silence.set(self.silence.seconds() + 1);
                }
                format!("the connection was silent for {} s", self.silent_max)
            }
        };
        Poll::Ready(Err(Status::unavailable(why)))
    }
}

/// The messages of the other end. An error is the last item.
pub struct Inbound<M> {
    /// The frames, and the place to which they return after the last message.
    open: Option<(Frames, oneshot::Sender<Frames>)>,
    message: PhantomData<fn() -> M>,
}

impl<M> Inbound<M> {
    /// The receiver gets `frames` back when the messages have ended or are dropped.
    pub(super) fn new(frames: Frames, bytes_max: usize) -> (Self, oneshot::Receiver<Frames>) {
        let (back, returned) = oneshot::channel();
        (Self { open: Some((Frames { bytes_max, ..frames }, back)), message: PhantomData }, returned)
    }

    fn end(&mut self) {
        if let Some((mut frames, back)) = self.open.take() {
            frames.arrival = None;
            frames.arrived = None;
            // The call may have ended.
            drop(back.send(frames));
        }
    }
}

impl<M> Drop for Inbound<M> {
    fn drop(&mut self) {
        self.end();
    }
}

impl<M: prost::Message + Default> Stream for Inbound<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some((frames, _)) = &mut self.open else { return Poll::Ready(None) };
        let item = loop {
            match ready!(frames.poll_frame(cx)) {
                Ok((Kind::Ping, _)) => {}
                Ok((Kind::Message, body)) => break Some(frame::decode(body)),
                Ok((Kind::End, body)) => break frame::decode(body).map_or_else(Some, End::failure).map(Err),
                Err(status) => break Some(Err(status)),
            }
        };
        if !matches!(item, Some(Ok(_))) {
            self.end();
        }
        Poll::Ready(item)
    }
}

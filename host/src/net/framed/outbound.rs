//! Writes frames.

use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Buf as _;
use futures::Stream;
use tokio::io::{AsyncWriteExt as _, WriteHalf};
use tokio::time::sleep;
use tonic::Status;

use super::frame::{self, End, Kind};
use super::pieces::Pieces;
use crate::memory::MemoryPart;
use crate::net::Io;

const PING_EVERY: Duration = Duration::from_secs(1);
/// Messages that are ready leave in one write, until they have this size.
const WRITE_BYTES: usize = 128 << 10;

pub(super) async fn write(io: &mut WriteHalf<Io>, pieces: &mut Pieces) -> io::Result<()> {
    io.write_all_buf(pieces).await?;
    io.flush().await
}

/// As [`write`], for records that hold memory of a part.
async fn write_within(io: &mut WriteHalf<Io>, pieces: &mut Pieces, memory: &MemoryPart) -> io::Result<()> {
    while pieces.has_remaining() {
        if memory.unless_stalled(io.write_buf(pieces)).await? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    io.flush().await
}

/// Sends `pieces`, the messages with pings between them, and the end. Takes no message while the connection is full.
/// Leaves a ping out unless `may_ping`.
pub(super) async fn send_all<M: prost::Message>(
    io: &mut WriteHalf<Io>,
    mut pieces: Pieces,
    messages: impl Stream<Item = Result<M, Status>>,
    memory: Option<&MemoryPart>,
    may_ping: impl Fn() -> bool,
) -> io::Result<()> {
    let (mut messages, mut ping) = (pin!(messages), pin!(sleep(PING_EVERY)));
    loop {
        let gathering = std::future::poll_fn(|cx| {
            while pieces.remaining() < WRITE_BYTES {
                match messages.as_mut().poll_next(cx) {
                    Poll::Ready(Some(Ok(message))) => frame::put(&mut pieces, Kind::Message, &message),
                    Poll::Ready(Some(Err(status))) => return Poll::Ready(Some(End::of(&status))),
                    Poll::Ready(None) => return Poll::Ready(Some(End::default())),
                    Poll::Pending => break,
                }
            }
            while !pieces.has_remaining() {
                std::task::ready!(ping.as_mut().poll(cx));
                ping.set(sleep(PING_EVERY));
                if may_ping() {
                    frame::put(&mut pieces, Kind::Ping, &());
                }
            }
            Poll::Ready(None)
        });
        let end = gathering.await;
        if let Some(end) = &end {
            frame::put(&mut pieces, Kind::End, end);
        }
        match memory {
            Some(memory) => write_within(io, &mut pieces, memory).await?,
            None => write(io, &mut pieces).await?,
        }
        if end.is_some() {
            return Ok(());
        }
    }
}

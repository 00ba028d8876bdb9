//! The client's side of a call.

use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use futures::{Stream, StreamExt as _};
use tokio::io::WriteHalf;
use tonic::Status;

use super::frame::{self, End, GREETING, Kind, Opening};
use super::inbound::{Frames, Inbound};
use super::outbound::{send_all, write};
use super::pieces::Pieces;
use crate::net::transport::split_authority;
use crate::net::{Io, Network};
use crate::{Shortcut, TaskGroup, Tasks};

/// Time for connecting and for the answer to the opening. After that the caller tries gRPC.
const OPEN_MAX: Duration = Duration::from_secs(1);
/// The same time as a gRPC channel needs to notice a broken connection, in seconds.
const SILENT_MAX: u32 = 6;

/// A call that the server has accepted. No request was sent yet.
pub struct Opened {
    frames: Frames,
    out: WriteHalf<Io>,
}

impl Network {
    /// Opens a call of the gRPC method `path` at `HOST:PORT`, on a framed connection. `authorization` may be empty.
    ///
    /// Returns `None` if there is no such connection, for whatever reason. Use gRPC then: it works, or it names the
    /// reason. Cancel safe.
    ///
    /// # Errors
    /// The server refuses this caller.
    pub async fn open_framed(
        &self,
        authority: &str,
        path: &str,
        authorization: &[u8],
    ) -> Result<Option<Opened>, Status> {
        let opening = Opening { path: path.to_owned(), authorization: Bytes::copy_from_slice(authorization) };
        let asking = Box::pin(async {
            let (host, port) = split_authority(authority)?;
            let (input, mut out) = tokio::io::split(self.dialler().dial(host, port).await.ok()?);
            let mut pieces = Pieces::default();
            pieces.put_slice(GREETING);
            frame::put(&mut pieces, Kind::Message, &opening);
            write(&mut out, &mut pieces).await.ok()?;
            let mut frames = Frames::new(input, SILENT_MAX);
            match frames.next().await.ok()? {
                (Kind::Ping, _) => Some(Ok(Opened { frames, out })),
                (Kind::End, body) => frame::decode::<End>(body).ok()?.failure().map(Err),
                (Kind::Message, _) => None,
            }
        });
        tokio::time::timeout(OPEN_MAX, asking).await.ok().flatten().transpose()
    }
}

impl Opened {
    /// Sends `requests`, and returns the answers, each of at most `bytes_max`. The connection closes when the answers
    /// end or are dropped. The shortcut leads to the task that polls `requests`.
    pub fn start<R: prost::Message, A>(
        self,
        tasks: &Tasks,
        requests: impl Stream<Item = R> + Send + 'static,
        bytes_max: usize,
    ) -> (Inbound<A>, Shortcut) {
        self.start_in(TaskGroup::default(), tasks, requests, bytes_max)
    }

    /// As [`Self::start`], for a caller that may migrate.
    pub fn start_in<R: prost::Message, A>(
        self,
        group: TaskGroup,
        tasks: &Tasks,
        requests: impl Stream<Item = R> + Send + 'static,
        bytes_max: usize,
    ) -> (Inbound<A>, Shortcut) {
        let Self { frames, mut out } = self;
        let (answers, ended) = Inbound::new(frames, bytes_max);
        let (shortcut, sending) = Shortcut::to(async move {
            tokio::select! {
                biased;
                _ = ended => {}
                // After an error, the answers that have arrived can still be read. Then they tell the error, too.
                _ = send_all(&mut out, Pieces::default(), requests.map(Ok), None, || true) => {}
            }
        });
        tasks.spawn("framed requests", group.run(sending)).detach();
        (answers, shortcut)
    }
}

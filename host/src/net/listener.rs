//! Accepts connections: within limits, and encrypted if the process has certificates.
//!
//! ```text
//!   port --> place (limits) --> newcomer: handshake of TLS, first bytes of its protocol --> server
//! ```
//! Newcomers wait beside each other. So a client that connects and says nothing, or little, costs no server anything and
//! delays nobody.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::io::Errno;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::connections::{Connections, Places, Refusal};
use super::crowd::Crowd;
use super::{Accept, Io};
use crate::tls::{Accepted, HandshakeError, HandshakeFailure, Tls};

/// Time limit of a handshake, from the accepted connection to its end.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Time that a client gets to read why it is refused.
const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// Pause after a failed accept. The usual cause is a lack of file descriptors, which passes.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A protocol, as far as a listener has to know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// Names on which clients can agree during the handshake of TLS (ALPN, RFC 7301). Empty for a protocol without a name
    /// there.
    pub names: &'static [&'static str],
    /// Number of bytes with which each client begins at least. The server gets the connection once they are there.
    pub opening_bytes: usize,
    /// Time that a client has for these bytes.
    pub opening_max: Duration,
}

/// gRPC. Some clients close a connection on which this name was not agreed. Every client begins with 24 bytes that are
/// always the same (RFC 9113, section 3.4).
const GRPC: Protocol = Protocol { names: &["h2"], opening_bytes: 24, opening_max: Duration::from_secs(10) };

/// A bound port.
pub struct Listener {
    accept: Box<dyn Accept>,
    places: Places,
    tls: Option<Tls>,
    protocol: Protocol,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Listener({:?})", self.local_addr())
    }
}

impl Listener {
    pub(super) fn new(accept: Box<dyn Accept>, connections: Connections, tls: Option<Tls>) -> Self {
        Self { accept, places: Places::new(connections), tls, protocol: GRPC }
    }

    /// Address at which it listens, with the real port.
    ///
    /// # Errors
    /// The error of the operating system. Not expected of a bound port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.accept.local_addr()
    }

    /// Sets the protocol of the clients. The default is gRPC.
    #[must_use]
    pub fn speaking(self, protocol: Protocol) -> Self {
        Self { protocol, ..self }
    }

    /// Takes only connections without encryption, even if the process has certificates.
    #[must_use]
    pub fn without_tls(self) -> Self {
        Self { tls: None, ..self }
    }

    /// The incoming connections, for a server. If accepting fails (for example with too many open files), the
    /// stream pauses and goes on.
    pub fn into_incoming(self) -> Incoming {
        let newcomers = Crowd::new(self.places.newcomers_max());
        Incoming { listener: self, newcomers, pause: None, failures: 0 }
    }

    /// Gives a new connection its place among the newcomers, or closes it.
    fn enter(&self, io: Io, newcomers: &mut Crowd<Option<Io>>) {
        let (connections, from) = (self.places.connections(), io.peer());
        let Some(place) = self.places.enter(from.map(|from| from.ip())) else {
            connections.refuse(Refusal::Limit, "limit", from, &"too many are open");
            return;
        };
        let io = Io { place: Some(place), ..io };
        let newcomer = admit(self.tls.clone(), self.protocol, io, connections.clone());
        if let Some(ended) = newcomers.add(from, newcomer) {
            let why = "too many clients connect and send nothing, most of them from this address";
            connections.refuse(Refusal::Silent, "too many", ended.from, &why);
        }
    }
}

/// Stream of incoming connections. It never ends.
pub struct Incoming {
    listener: Listener,
    /// Each becomes a connection that can be served, or is closed.
    newcomers: Crowd<Option<Io>>,
    pause: Option<Pin<Box<tokio::time::Sleep>>>,
    failures: u64,
}

impl futures::Stream for Incoming {
    type Item = io::Result<Io>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Io>>> {
        let this = self.get_mut();
        loop {
            match this.newcomers.poll_next(cx) {
                Poll::Ready(Some(Some(io))) => return Poll::Ready(Some(Ok(io))),
                Poll::Ready(Some(None)) => continue,
                Poll::Ready(None) | Poll::Pending => {}
            }
            if let Some(pause) = &mut this.pause {
                ready!(pause.as_mut().poll(cx));
                this.pause = None;
            }
            match ready!(this.listener.accept.poll_accept(cx)) {
                Ok(io) => this.listener.enter(io, &mut this.newcomers),
                Err(error) if is_of_one_client(error.kind()) => {}
                Err(error) => {
                    if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) {
                        this.listener.places.connections().note_shortage();
                    }
                    this.failures += 1;
                    // Log the 1st, 2nd, 4th failure and so on. Otherwise it could log ten lines a second.
                    if this.failures.is_power_of_two() {
                        tracing::warn!(failures = this.failures, "a connection has to wait: {error}");
                    }
                    this.pause = Some(Box::pin(tokio::time::sleep(ACCEPT_PAUSE)));
                }
            }
        }
    }
}

/// True if a client caused this error of `accept`, by closing the connection early. Others must not wait for it.
fn is_of_one_client(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(kind, ConnectionAborted | ConnectionRefused | ConnectionReset)
}

/// Sees a new client through until it can be served. Returns `None` if its connection is closed instead.
async fn admit(tls: Option<Tls>, protocol: Protocol, io: Io, connections: Connections) -> Option<Io> {
    let mut io = match tls {
        Some(tls) => shake_hands(tls, protocol.names, io, &connections).await?,
        None => io,
    };
    let begins = tokio::time::timeout(protocol.opening_max, io.begins(protocol.opening_bytes)).await;
    if begins.is_err() {
        let why = format!("it sent no request within {} s", protocol.opening_max.as_secs());
        connections.refuse(Refusal::Silent, "silent", io.peer(), &why);
    }
    // Somebody who only looks if a process listens closes the connection without a word.
    begins.is_ok_and(|begins| begins).then_some(io)
}

/// Encrypts a connection. Returns `None` if it is closed instead.
async fn shake_hands(
    tls: Tls,
    protocols: &'static [&'static str],
    io: Io,
    connections: &Connections,
) -> Option<Io> {
    let from = io.peer();
    let (error, io) = match tokio::time::timeout(HANDSHAKE_MAX, tls.accept(io, protocols)).await {
        Ok(Accepted::Open(io)) => return Some(io),
        Ok(Accepted::Gone) => return None,
        Ok(Accepted::Refused(error, io)) => (error, Some(io)),
        Err(_) => {
            let why = format!("it did not finish the TLS handshake within {} s", HANDSHAKE_MAX.as_secs());
            (HandshakeError::new(HandshakeFailure::Slow, why), None)
        }
    };
    connections.refuse(Refusal::Tls, error.failure.name(), from, &error);
    if let Some(io) = io {
        // Nobody waits for an answer.
        drop(tokio::time::timeout(FAREWELL_MAX, bid_farewell(io)).await);
    }
    None
}

/// Waits until the client closes the connection. If a connection is closed with unread bytes, the client may not see what was
/// sent last, which tells it the reason (RFC 1122, section 4.2.2.13).
async fn bid_farewell(mut io: Io) -> io::Result<()> {
    io.shutdown().await?;
    let mut unread = [0; 1024];
    while io.read(&mut unread).await? > 0 {}
    Ok(())
}

#[cfg(test)]
mod tests;

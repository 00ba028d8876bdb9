//! The only module that connects and listens.
//!
//! Every connection attempt has a timeout and races IPv6 against IPv4. HTTP/2 pings keep a connection alive,
//! so that both sides notice when the network is cut. If the process has certificates, all connections between
//! servers and clients are encrypted ([`crate::tls`]).

mod connections;
#[cfg(feature = "server")]
mod crowd;
mod dial;
pub mod framed;
mod happy_eyeballs;
#[cfg(test)]
mod hostile_tests;
#[cfg(feature = "server")]
pub mod http;
#[cfg(feature = "server")]
mod listener;
#[cfg(feature = "server")]
mod offered;
mod peer;
#[cfg(feature = "server")]
mod post;
mod real;
#[cfg(feature = "server")]
mod shortcut;
mod socket;
mod stall;
mod transport;
#[cfg(feature = "server")]
mod url;
#[cfg(feature = "server")]
pub mod web;
#[cfg(feature = "server")]
mod web_client;

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use futures::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use self::dial::Dialler;
use self::stall::Stall;
use crate::tls::{CertificateFacts, HandshakeError, Tls, WebAuthorities};

pub use connections::{ConnectionLimits, Connections, Refusal};
#[cfg(feature = "server")]
pub use listener::{Incoming, Listener, Protocol};
#[cfg(feature = "server")]
pub use offered::{Health, with_reflection};
pub(crate) use peer::network;
pub use peer::{Certificate, Peer};
#[cfg(feature = "server")]
pub use post::{PostError, Posting};
pub use transport::{ChannelOptions, STREAMS_PER_CHANNEL_MAX};
#[cfg(feature = "server")]
pub use transport::{ServerOptions, server};
#[cfg(feature = "server")]
pub use url::HttpUrl;
#[cfg(feature = "server")]
pub use web_client::WebClient;

/// A boxed future of the network.
pub type NetFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A byte stream in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Lets a call of gRPC close its connection.
#[derive(Debug, Default)]
pub(crate) struct Closer {
    is_closed: AtomicBool,
    reader: AtomicWaker,
}

/// The connection of a gRPC request, in its extensions.
#[cfg(feature = "server")]
#[derive(Clone, Debug)]
pub struct RequestOrigin {
    pub(crate) peer: Peer,
    closer: Arc<Closer>,
}

/// One open connection.
pub struct Io {
    inner: Box<dyn Duplex>,
    peer: Peer,
    /// Bytes that were read to see how the other end begins. They are still to be read.
    ahead: BytesMut,
    stall: Stall,
    closer: OnceLock<Arc<Closer>>,
    /// Set on connections that a listener accepted.
    place: Option<connections::Place>,
    /// True if HTTP requests go to a proxy, so they must have the whole URL.
    #[cfg(feature = "server")]
    leads_to_proxy: bool,
}

impl Io {
    /// Wraps a stream without encryption.
    pub fn new(inner: impl Duplex + 'static, address: Option<SocketAddr>) -> Self {
        Self::of(inner, Peer { address, ..Peer::default() })
    }

    /// Wraps an encrypted stream.
    pub(crate) fn encrypted(inner: impl Duplex + 'static, peer: Peer) -> Self {
        Self::of(inner, peer)
    }

    fn of(inner: impl Duplex + 'static, peer: Peer) -> Self {
        Self {
            inner: Box::new(inner),
            peer,
            ahead: BytesMut::new(),
            stall: Stall::default(),
            closer: OnceLock::new(),
            place: None,
            #[cfg(feature = "server")]
            leads_to_proxy: false,
        }
    }

    /// Waits for the first bytes, which stay to be read. False if the other end closes the connection before.
    pub(crate) async fn begins(&mut self, bytes: usize) -> bool {
        while self.ahead.len() < bytes {
            let missing = bytes - self.ahead.len();
            let read = self.inner.read_buf(&mut (&mut self.ahead).limit(missing)).await;
            if !read.is_ok_and(|read| read > 0) {
                return false;
            }
        }
        true
    }

    /// Waits for the first byte, which stays to be read. `None` if the other end closes the connection before.
    pub(crate) async fn first_byte(&mut self) -> Option<u8> {
        if self.begins(1).await { self.ahead.first().copied() } else { None }
    }

    /// Passes on the result of a write. An accepted connection whose other end takes nothing for too long fails.
    fn watch(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if self.place.is_some() { self.stall.watch(cx, written) } else { written }
    }

    /// Address of the other end, if known.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.peer.address
    }

    /// The other end, with its certificate.
    pub fn identified(&self) -> &Peer {
        &self.peer
    }
}

impl fmt::Debug for Io {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Io({:?})", self.peer)
    }
}

impl AsyncRead for Io {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(closer) = self.closer.get() {
            closer.reader.register(cx.waker());
            if closer.is_closed.load(Ordering::Acquire) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
        }
        let ahead = self.ahead.len().min(buf.remaining());
        if ahead > 0 {
            buf.put_slice(&self.ahead[..ahead]);
            self.ahead.advance(ahead);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for Io {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.watch(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.watch(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}

#[cfg(feature = "server")]
impl tonic::transport::server::Connected for Io {
    type ConnectInfo = RequestOrigin;

    fn connect_info(&self) -> Self::ConnectInfo {
        RequestOrigin { peer: self.peer.clone(), closer: self.closer.get_or_init(Arc::default).clone() }
    }
}

#[cfg(feature = "server")]
impl RequestOrigin {
    /// Ends the connection with all its calls.
    pub(crate) fn close(&self) {
        self.closer.is_closed.store(true, Ordering::Release);
        self.closer.reader.wake();
    }
}

/// Accepts connections.
pub trait Accept: Send {
    /// Waits for the next connection. Cancel safe.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Io>>;
    /// Address at which it listens.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// Operations of a network: the operating system's, or a simulated one.
pub trait Provider: Send + Sync + fmt::Debug {
    /// Connects to `host` (a name, or an address without brackets) at `port`. Resolves names each time.
    fn connect(&self, host: String, port: u16) -> NetFuture<io::Result<Io>>;
    /// Listens at `address` (`HOST:PORT`; port 0 takes a free one).
    fn bind(&self, address: String) -> NetFuture<io::Result<Box<dyn Accept>>>;
}

/// Reason for which nothing can listen at an address.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process listens there: stop it, or choose another port.
    #[error("{address} is in use by another process")]
    AddressInUse {
        /// The address.
        address: String,
    },
    /// The address is not of this machine, or may not be used.
    #[error("cannot listen at {address}: {why}")]
    Unusable {
        /// The address.
        address: String,
        /// Error message of the operating system.
        why: String,
    },
}

/// Answer of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// A process listens.
    Reached,
    /// Nothing listens there. The process is gone, but the host is up.
    Refused,
    /// No answer in time. The host is dead, cut off, or only slow.
    Silent,
}

/// Connects and listens. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Network {
    provider: Arc<dyn Provider>,
    tls: Option<Tls>,
    web: WebAuthorities,
    connections: Connections,
}

impl Network {
    /// The operating system's network.
    pub fn real() -> Self {
        Self::new(Arc::new(real::Real::default()))
    }

    /// Another network, for a simulation.
    pub fn new(provider: Arc<dyn Provider>) -> Self {
        Self { provider, tls: None, web: WebAuthorities::default(), connections: Connections::default() }
    }

    /// Encrypts the connections of all ports and channels from now on. [`Network::probe`] and
    /// [`Network::open_post`] stay as they are.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Limits the connections of each port that is bound from now on.
    pub fn limit_connections(&mut self, limits: ConnectionLimits) {
        self.connections.wanted = limits;
    }

    /// Connects to `local` whenever a caller names `advertised`. An address that is not `HOST:PORT` changes nothing.
    #[cfg(feature = "server")]
    #[must_use]
    pub fn with_shortcut(self, advertised: &str, local: &str) -> Self {
        match shortcut::Shortcut::new(self.provider.clone(), advertised, local) {
            Some(shortcut) => Self { provider: Arc::new(shortcut), ..self },
            None => self,
        }
    }

    /// Checks the web servers of [`Network::open_post`] by these authorities.
    #[must_use]
    pub fn with_web_authorities(self, web: WebAuthorities) -> Self {
        Self { web, ..self }
    }

    /// The certificates of this process, if it has some.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    fn dialler(&self) -> Dialler {
        Dialler { provider: self.provider.clone(), tls: self.tls.clone() }
    }

    /// Counts of the connections that all listeners of this network accepted.
    pub fn connections(&self) -> Connections {
        self.connections.clone()
    }

    /// Listens at `HOST:PORT`.
    ///
    /// # Errors
    /// [`BindError`].
    #[cfg(feature = "server")]
    pub async fn bind(&self, address: &str) -> Result<Listener, BindError> {
        match self.provider.bind(address.to_owned()).await {
            Ok(accept) => Ok(Listener::new(accept, self.connections.clone(), self.tls.clone())),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                Err(BindError::AddressInUse { address: address.to_owned() })
            }
            Err(error) => Err(BindError::Unusable { address: address.to_owned(), why: error.to_string() }),
        }
    }

    /// A channel to `HOST:PORT`. It connects on first use, and reconnects whenever the connection is lost.
    ///
    /// # Errors
    /// [`plimsoll_proto::invalid::Invalid`] if the authority can't be part of a URL.
    pub fn channel(
        &self,
        authority: &str,
        options: &ChannelOptions,
    ) -> Result<tonic::transport::Channel, plimsoll_proto::invalid::Invalid> {
        transport::channel(self.dialler(), authority, options)
    }

    /// Reads the certificate of the server at `HOST:PORT`. Cancel safe.
    ///
    /// # Errors
    /// The error of the connection; a [`HandshakeError`] may be inside. Without certificates of its own, a process can't
    /// read others.
    pub async fn certificate(&self, authority: &str, limit: Duration) -> io::Result<CertificateFacts> {
        let (host, port) = transport::split_authority(authority).ok_or(io::ErrorKind::InvalidInput)?;
        tokio::time::timeout(limit, self.dialler().look(host, port)).await?
    }

    /// Asks the server at `HOST:PORT`, which closed a connection without a reason, if TLS is the reason: it wants TLS, or it
    /// refuses the certificate of this process. Cancel safe.
    pub async fn objection(&self, authority: &str, limit: Duration) -> Option<HandshakeError> {
        let (host, port) = transport::split_authority(authority)?;
        tokio::time::timeout(limit, self.dialler().objection(host, port)).await.ok().flatten()
    }

    /// Checks whether a process listens at `HOST:PORT`. Cancel safe.
    pub async fn probe(&self, authority: &str, limit: Duration) -> Probe {
        let Some((host, port)) = transport::split_authority(authority) else {
            return Probe::Silent;
        };
        match tokio::time::timeout(limit, self.provider.connect(host, port)).await {
            Ok(Ok(_)) => Probe::Reached,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Probe::Refused,
            Ok(Err(_)) | Err(_) => Probe::Silent,
        }
    }
}

/// Addresses of `HOST:PORT` by the resolver of this machine. Empty if it finds none in time. Cancel safe.
pub async fn resolve(authority: &str, limit: Duration) -> Vec<SocketAddr> {
    let Some(place) = transport::split_authority(authority) else { return Vec::new() };
    match tokio::time::timeout(limit, tokio::net::lookup_host(place)).await {
        Ok(Ok(found)) => found.collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

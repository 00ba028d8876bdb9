//! Revocation lists (CRLs). A server refuses the certificates on them, and ends their open connections.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, MaybeDone, maybe_done};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

use super::error::TlsError;
use super::loaded::{Loaded, provider};

const REVOKED: rustls::Error = rustls::Error::InvalidCertificate(CertificateError::Revoked);

/// A file with lists in PEM form, or with one in DER form.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct RevocationFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl RevocationFile {
    pub(super) fn of(path: &Path, read: io::Result<Vec<u8>>) -> Result<Self, TlsError> {
        Ok(Self { path: path.to_owned(), bytes: read.map_err(|error| TlsError::unreadable(path, &error))? })
    }

    /// Checks clients by the authorities and the lists. An authority without a list has revoked nothing.
    pub(super) fn verifier(
        &self,
        authorities: Arc<RootCertStore>,
        own_chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let unreadable = || TlsError::not_pem(&self.path, "valid revocation list of version 2");
        let pem = crate::text::pem_of(self.bytes.clone());
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&pem).collect();
        let mut lists = lists.map_err(|_| unreadable())?;
        if lists.is_empty() {
            lists.push(self.bytes.clone().into());
        }
        // Of two lists of one authority the first counts, and people append the newer one.
        lists.reverse();
        let builder = WebPkiClientVerifier::builder_with_provider(authorities, provider()).with_crls(lists);
        let built = builder.allow_unknown_revocation_status().allow_unauthenticated().build();
        let verifier = built.map_err(|_| unreadable())?;
        // A list with a wrong signature would lock the other servers out.
        match flaw(&*verifier, own_chain, now) {
            Some(flaw) if flaw != REVOKED => {
                Err(TlsError::not_pem(&self.path, "revocation list with a valid signature of the authority"))
            }
            _ => Ok(verifier),
        }
    }
}

fn flaw(
    verifier: &dyn ClientCertVerifier,
    chain: &[CertificateDer<'_>],
    now: UnixTime,
) -> Option<rustls::Error> {
    let (leaf, between) = chain.split_first()?;
    verifier.verify_client_cert(leaf, between, now).err()
}

/// A connection that can't be read any more once its certificate is revoked.
pub(super) struct Revocable<S> {
    stream: S,
    revoked: MaybeDone<BoxFuture<'static, ()>>,
}

impl<S> Revocable<S> {
    /// The chain is judged as of the handshake, so that its expiry hides no revocation.
    pub(super) fn new(
        stream: S,
        chain: Vec<CertificateDer<'static>>,
        mut loaded: watch::Receiver<Arc<Loaded>>,
        wall_ms: u64,
    ) -> Self {
        let then = UnixTime::since_unix_epoch(Duration::from_millis(wall_ms));
        let revoked = async move {
            while loaded.changed().await.is_ok() {
                let verifier = loaded.borrow_and_update().revocations.clone();
                if verifier.is_some_and(|verifier| flaw(&*verifier, &chain, then) == Some(REVOKED)) {
                    return;
                }
            }
            std::future::pending().await
        };
        Self { stream, revoked: maybe_done(revoked.boxed()) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.revoked.poll_unpin(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, REVOKED)));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

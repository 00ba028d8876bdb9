//! A socket. It wakes the thread on which its tasks run, also after they [have migrated](crate::TaskGroup).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

use crate::tasks::migration::{has_migrated, target_runtime};

pub(super) struct Socket {
    /// `None` after a move has failed.
    stream: Option<TcpStream>,
    /// The thread that watches the socket. `None` while its tasks are on their own runtime.
    thread: Option<std::thread::ThreadId>,
    /// The tasks that wait to read and to write. A move loses their wakers.
    waiting: [Option<Waker>; 2],
}

const READ: usize = 0;
const WRITE: usize = 1;

impl Socket {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream: Some(stream), thread: None, waiting: [None, None] }
    }

    fn poll<T>(
        &mut self,
        direction: usize,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.waiting[direction] = None;
        let polled = operation(Pin::new(self.here()?), cx);
        if polled.is_pending() {
            self.waiting[direction] = Some(cx.waker().clone());
        }
        polled
    }

    /// Moves the socket to the runtime that polls it.
    fn here(&mut self) -> io::Result<&mut TcpStream> {
        let thread = has_migrated().then(|| std::thread::current().id());
        if std::mem::replace(&mut self.thread, thread) != thread
            && let Some(stream) = self.stream.take()
        {
            self.waiting.iter_mut().filter_map(Option::take).for_each(Waker::wake);
            let runtime = target_runtime();
            let _entered = runtime.as_ref().map(Handle::enter);
            self.stream = Some(TcpStream::from_std(stream.into_std()?)?);
        }
        self.stream.as_mut().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(READ, cx, |stream, cx| stream.poll_read(cx, buf))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(WRITE, cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(WRITE, cx, |stream, cx| stream.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// TCP keeps nothing back.
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(WRITE, cx, AsyncWrite::poll_shutdown)
    }
}

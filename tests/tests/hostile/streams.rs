//! Clients that open streams of HTTP/2 only to reset them. They write their frames by hand (RFC 9113), because no good
//! client does that.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use plimsoll_host::Clock;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::strangers::connect;

/// Beginning of every connection, with empty settings.
pub(crate) const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Connections that open and reset streams.
const CONNECTIONS: u32 = 4;
/// Streams that are reset before the client waits for the server. A server closes a connection with many more.
const AT_ONCE: u32 = 32;
/// Streams of a burst, and answers to pings that nobody sent.
const BURST: u32 = 1_000;
/// Mistakes that a server must not take from one connection, and those that it may take.
const MISTAKES: u32 = 2_000;
const MISTAKES_TAKEN: u32 = 500;
const CLOSED_WITHIN: Duration = Duration::from_secs(20);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW: u8 = 8;
/// Flags of frames.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// Reason of a reset: the client does not need the stream any more.
const CANCEL: [u8; 4] = [0, 0, 0, 8];
/// More than fits into any window. The server has to reset the stream.
const TOO_MUCH: [u8; 4] = [0x7f, 0xff, 0xff, 0xff];
const PRODUCE: &str = "/plimsoll.v1.Spu/Produce";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("short").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The headers of a gRPC request, in the simplest form that there is (RFC 7541, section 6).
fn headers(path: &str) -> Vec<u8> {
    let text = |text: &str| {
        let length = u8::try_from(text.len()).expect("short");
        [&[length][..], text.as_bytes()].concat()
    };
    // POST, http, and the path.
    let mut headers = vec![0x83, 0x86, 0x04];
    headers.extend(text(path));
    // The authority, and the type of the content.
    headers.push(0x01);
    headers.extend(text("good"));
    headers.extend([0x0f, 0x10]);
    headers.extend(text("application/grpc"));
    headers
}

/// A connection with streams of its own.
struct Connection {
    io: TcpStream,
    next: u32,
}

impl Connection {
    async fn open(port: u16) -> anyhow::Result<Self> {
        let mut io = connect(2, port).await?;
        io.write_all(GREETING).await?;
        Ok(Self { io, next: 1 })
    }

    fn stream(&mut self) -> u32 {
        self.next += 2;
        self.next - 2
    }

    /// Frames that open streams for records and reset them.
    fn resets(&mut self, count: u32) -> Vec<u8> {
        let calls = [headers(PRODUCE), headers("/plimsoll.v1.Spu/Fetch")];
        let mut frames = Vec::new();
        for call in calls.iter().cycle().take(usize::try_from(count).expect("few")) {
            let stream = self.stream();
            frames.extend(frame(HEADERS, END_HEADERS, stream, call));
            frames.extend(frame(RESET, 0, stream, &CANCEL));
        }
        frames
    }

    /// Asks for the health of the server, and waits for the end of the answer. By then the server has looked at all streams
    /// before this one.
    async fn check(&mut self) -> anyhow::Result<()> {
        let stream = self.stream();
        let mut question = frame(HEADERS, END_HEADERS, stream, &headers("/grpc.health.v1.Health/Check"));
        // An empty message, which is not compressed.
        question.extend(frame(DATA, END_STREAM, stream, &[0; 5]));
        self.io.write_all(&question).await?;
        loop {
            let mut header = [0; 9];
            self.io.read_exact(&mut header).await?;
            let [high, middle, low, kind, flags, of @ ..] = header;
            let mut payload = vec![0; usize::try_from(u32::from_be_bytes([0, high, middle, low]))?];
            self.io.read_exact(&mut payload).await?;
            match kind {
                HEADERS if flags & END_STREAM != 0 && u32::from_be_bytes(of) == stream => return Ok(()),
                PING if flags & ACK == 0 => self.io.write_all(&frame(PING, ACK, 0, &payload)).await?,
                GO_AWAY => bail!("the server ended the connection: {payload:?}"),
                _ => {}
            }
        }
    }
}

/// Opens so many streams and resets each at once.
pub(crate) async fn open_and_reset(port: u16, streams: u32) -> anyhow::Result<()> {
    let on_one_connection = || async {
        let mut connection = Connection::open(port).await?;
        for _ in 0..(streams / CONNECTIONS).div_ceil(AT_ONCE) {
            let resets = connection.resets(AT_ONCE);
            connection.io.write_all(&resets).await?;
            connection.check().await?;
        }
        anyhow::Ok(())
    };
    futures::future::try_join_all((0..CONNECTIONS).map(|_| on_one_connection())).await?;
    Ok(())
}

/// Resets streams before the server can look at them. The server must close each such connection. Also answers pings that
/// the server never sent.
pub(crate) async fn reset_in_bursts(port: u16, bursts: u32) -> anyhow::Result<()> {
    for _ in 0..bursts {
        let mut connection = Connection::open(port).await?;
        let pong = frame(PING, ACK, 0, &[7; 8]);
        connection.io.write_all(&pong.repeat(usize::try_from(BURST)?)).await?;
        connection.check().await?;
        let resets = connection.resets(BURST);
        // The server may close the connection while this is being sent.
        drop(connection.io.write_all(&resets).await);
        let mut rest = Vec::new();
        let closed = Clock::real().timeout(CLOSED_WITHIN, connection.io.read_to_end(&mut rest)).await;
        drop(closed.context("a connection with a burst of resets is still open")?);
    }
    Ok(())
}

/// Makes mistakes for which the server has to reset a stream. After many of them it must close the connection.
pub(crate) async fn make_mistakes(port: u16) -> anyhow::Result<()> {
    let (mut connection, call) = (Connection::open(port).await?, headers(PRODUCE));
    for made in (0..MISTAKES).step_by(usize::try_from(AT_ONCE)?) {
        let mut frames = Vec::new();
        for _ in 0..AT_ONCE {
            let stream = connection.stream();
            frames.extend(frame(HEADERS, END_HEADERS, stream, &call));
            frames.extend(frame(WINDOW, 0, stream, &TOO_MUCH));
        }
        let sent = connection.io.write_all(&frames).await;
        if sent.is_err() || connection.check().await.is_err() {
            ensure!(made >= MISTAKES_TAKEN, "the server closed the connection after {made} mistakes");
            return Ok(());
        }
    }
    bail!("the server takes {MISTAKES} mistakes on one connection")
}

//! A connection to the Kafka port of a node. Several requests may be in flight; the answers come in their order.

use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, HeaderVersion as _, Request};
use plimsoll_host::Host;
use plimsoll_host::net::Io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::library::Library;

const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A client closes a connection whose oldest request has no answer after this time.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(5);
const LENGTH_BYTES: usize = 4;

/// Each method returns `None` if the connection has ended. Drop it then.
pub(super) struct Connection {
    io: Io,
    library: Library,
    received: BytesMut,
    requests: i32,
    answers: i32,
}

impl Connection {
    pub(super) async fn open(host: &Host, library: Library, address: &str) -> Option<Self> {
        let io = host
            .clock
            .timeout(CONNECT_MAX, Box::pin(host.network.open_foreign(address, None)))
            .await
            .ok()?
            .ok()?;
        Some(Self { io, library, received: BytesMut::new(), requests: 0, answers: 0 })
    }

    pub(super) async fn send<R: Request>(&mut self, request: &R) -> Option<()> {
        let version = self.library.version(R::KEY);
        self.requests += 1;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.requests)
            .with_client_id(Some("simulation".into()));
        let mut frame = BytesMut::zeroed(LENGTH_BYTES);
        header.encode(&mut frame, R::header_version(version)).expect("a valid header");
        request.encode(&mut frame, version).expect("a request that fits its version");
        let length = u32::try_from(frame.len() - LENGTH_BYTES).expect("a small request");
        frame[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        self.io.write_all(&frame).await.ok()
    }

    /// Waits for the answer to the oldest open request. Cancel safe.
    pub(super) async fn receive<R: Request>(&mut self) -> Option<R::Response> {
        let mut frame = loop {
            if let Some(length) = self.received.first_chunk().map(|bytes| u32::from_be_bytes(*bytes) as usize)
                && self.received.len() >= LENGTH_BYTES + length
            {
                break self.received.split_to(LENGTH_BYTES + length).freeze();
            }
            self.received.reserve(4096);
            self.io.read_buf(&mut self.received).await.ok().filter(|read| *read > 0)?;
        };
        frame.advance(LENGTH_BYTES);
        let version = self.library.version(R::KEY);
        let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version));
        self.answers += 1;
        assert_eq!(header.expect("a valid header").correlation_id, self.answers, "answers come in order");
        Some(R::Response::decode(&mut frame, version).expect("a valid answer"))
    }

    /// Sends one request, and waits at most `limit` for its answer.
    pub(super) async fn call<R: Request>(
        &mut self,
        host: &Host,
        request: &R,
        limit: Duration,
    ) -> Option<R::Response> {
        let exchange = async {
            self.send(request).await?;
            self.receive::<R>().await
        };
        host.clock.timeout(limit, exchange).await.ok()?
    }
}

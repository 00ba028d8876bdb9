//! The streams of gRPC that carry records, within the memory of a node.
//!
//! tonic reads a whole message before its handler can wait for memory, and each stream keeps a buffer of the size of its
//! largest message. So [`layer`] leads the bodies of these streams past tonic. Source: `PROTOCOL-HTTP2.md` of gRPC.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use plimsoll_proto::batch::{Compression, decompress};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::methods;
use plimsoll_proto::numbers::saturate;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tonic::Status;
use tonic::body::Body;
use tower::layer::util::Stack;
use tower::util::{MapRequestLayer, MapResponseLayer};

use super::pieces::Pieces;
use super::{Messages, frame};
use crate::Tasks;
use crate::memory::{Arrival, MemoryPart, SMALL_BYTES, STEP_BYTES, Share};
use crate::net::RequestOrigin;

/// Time for each step of a request to arrive.
const STEP_MAX: Duration = Duration::from_secs(20);
/// HTTP/2 gets copies of this size, two at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// A body in the extensions of its request or response.
#[derive(Clone)]
struct Bypass(Arc<Mutex<Body>>);

impl Bypass {
    fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(body)))
    }

    fn body(&self) -> Body {
        std::mem::take(&mut self.0.lock().ignore_poison())
    }
}

type TakeOut = fn(http::Request<Body>) -> http::Request<Body>;
type PutIn = fn(http::Response<Body>) -> http::Response<Body>;

/// A server needs this layer for [`requests`] and [`respond`].
pub fn layer() -> Stack<MapRequestLayer<TakeOut>, MapResponseLayer<PutIn>> {
    let take_out: TakeOut = |mut request| {
        if request.uri().path() == methods::PRODUCE {
            let body = std::mem::take(request.body_mut());
            request.extensions_mut().insert(Bypass::new(body));
        }
        request
    };
    let put_in: PutIn = |mut response| {
        if let Some(bypass) = response.extensions_mut().remove::<Bypass>() {
            *response.body_mut() = bypass.body();
        }
        response
    };
    Stack::new(MapRequestLayer::new(take_out), MapResponseLayer::new(put_in))
}

/// The requests of a produce stream. A large one keeps its memory in `part` until the caller asks for the next one.
pub fn requests<M: prost::Message + Default + 'static>(
    extensions: &http::Extensions,
    part: MemoryPart,
    bytes_max: usize,
) -> Messages<M> {
    let body = extensions.get::<Bypass>().map(Bypass::body).unwrap_or_default();
    let read = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
    Box::pin(stream::try_unfold((read, part, None), move |(mut read, part, before)| async move {
        drop(before);
        if read.fill_buf().await?.is_empty() {
            return Ok(None);
        }
        let (message, share) = arrive(&mut read, &part, bytes_max).await?;
        Ok(Some((frame::decode(message)?, (read, part, Some(share)))))
    }))
}

async fn arrive(
    read: &mut (impl AsyncBufRead + Unpin),
    part: &MemoryPart,
    bytes_max: usize,
) -> Result<(Bytes, Share), Status> {
    let is_compressed = read.read_u8().await? != 0;
    let length = frame::within(read.read_u32().await?, bytes_max)?;
    let mut arrival = Arrival::new(part);
    let mut message = Vec::with_capacity(length);
    while message.len() < length {
        let begin = message.len();
        let end = length.min(begin + STEP_BYTES);
        if length > SMALL_BYTES {
            arrival.admit(end).await;
        }
        message.resize(end, 0);
        let step = tokio::time::timeout(STEP_MAX, read.read_exact(&mut message[begin..]));
        step.await.map_err(|_| Status::unavailable("a message arrives too slowly"))??;
    }
    if is_compressed {
        arrival.admit(length + bytes_max).await;
        message = decompress(Compression::Gzip, &message, bytes_max)
            .map_err(|error| Status::resource_exhausted(format!("a message can't be read: {error}")))?;
    }
    let share = arrival.finish(message.len());
    Ok((message.into(), share))
}

/// Answers a call with `messages`, whose records hold memory of `part`. The client never gets `unused`.
///
/// A call that gives way closes the connection `origin`. hyper can't reset a stream that the client does not read, and would
/// keep its bytes.
pub fn respond<T, M: prost::Message + 'static>(
    unused: T,
    origin: Option<RequestOrigin>,
    tasks: &Tasks,
    part: MemoryPart,
    messages: Messages<M>,
) -> tonic::Response<T> {
    let (chunks, sent) = mpsc::channel(1);
    // A task of its own can give way while HTTP/2 asks for nothing.
    let task = tasks.spawn("grpc answers", async move {
        let end = send_all(messages, &part, &chunks, origin).await.err().unwrap_or_else(|| Status::ok(""));
        let mut trailers = http::HeaderMap::new();
        if end.add_header(&mut trailers).is_ok() {
            // Sending fails if the client has gone.
            drop(chunks.send(Frame::trailers(trailers)).await);
        }
    });
    let frames = ReceiverStream::new(sent).map(move |frame| {
        let _ends_with_the_body = &task;
        Ok::<_, Infallible>(frame)
    });
    let mut response = tonic::Response::new(unused);
    response.extensions_mut().insert(Bypass::new(Body::new(StreamBody::new(frames))));
    response
}

async fn send_all<M: prost::Message>(
    mut messages: Messages<M>,
    part: &MemoryPart,
    chunks: &mpsc::Sender<Frame<Bytes>>,
    origin: Option<RequestOrigin>,
) -> Result<(), Status> {
    let unwritten = MemoryPart::new(2 * CHUNK_BYTES);
    while let Some(message) = messages.try_next().await? {
        let mut pieces = Pieces::default();
        pieces.put_u8(0);
        pieces.put_u32(saturate::<u32>(message.encoded_len()));
        message.encode(&mut pieces).expect("the buffer grows as needed");
        while pieces.has_remaining() {
            let chunk = pieces.copy_to_bytes(pieces.remaining().min(CHUNK_BYTES));
            let send = async {
                let chunk = unwritten.take(chunk.len()).await.attach(chunk);
                chunks.send(Frame::data(chunk)).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
            };
            if let Err(error) = part.unless_stalled(send).await {
                origin
                    .iter()
                    .filter(|_| error.kind() == io::ErrorKind::TimedOut)
                    .for_each(RequestOrigin::close);
                return Err(Status::unavailable(error.to_string()));
            }
        }
    }
    Ok(())
}

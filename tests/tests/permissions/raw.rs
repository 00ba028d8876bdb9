//! Any call, by its path and the bytes of its request.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use plimsoll_host::Host;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use prost::Message as _;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Some streams answer only when there is something to tell. By then a refusal would have come.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Leaves messages as bytes.
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// Makes a call. `None` if no answer comes. A call with one request is a stream with one message.
pub(crate) async fn first_answer(
    host: &Host,
    channel: &Channel,
    path: &'static str,
    request: Vec<u8>,
) -> Result<Option<Bytes>, Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    let uri = PathAndQuery::try_from(format!("/{path}")).expect("a path");
    let asked = async {
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = Request::new(tokio_stream::once(Bytes::from(request)));
        client.streaming(request, uri, Raw).await?.into_inner().message().await
    };
    host.clock.timeout(SILENCE_MAX, asked).await.unwrap_or(Ok(None))
}

/// Makes a call, and returns the reason if it is refused.
pub(crate) async fn ask(
    host: &Host,
    channel: &Channel,
    path: &'static str,
    request: Vec<u8>,
) -> Option<Reason> {
    match first_answer(host, channel, path, request).await {
        Ok(answer) => refusal_in(path, answer?),
        Err(status) => {
            let reason = ErrorDetail::from_status(&status).map(|detail| detail.reason());
            let reached = !matches!(status.code(), Code::Unimplemented | Code::Unavailable);
            assert!(reason.is_some() || reached, "{path}: {status:?}");
            reason
        }
    }
}

/// Streams of records carry each refusal in a message.
fn refusal_in(path: &str, answer: Bytes) -> Option<Reason> {
    let detail = match path {
        "plimsoll.v1.Spu/Produce" => match v1::ProduceResponse::decode(answer).expect("an answer").result {
            Some(v1::produce_response::Result::Error(detail)) => Some(detail),
            Some(v1::produce_response::Result::Ack(_)) | None => None,
        },
        "plimsoll.v1.Spu/Fetch" => match v1::FetchResponse::decode(answer).expect("an answer").result {
            Some(v1::fetch_response::Result::Error(detail)) => Some(detail),
            Some(v1::fetch_response::Result::Batches(_)) | None => None,
        },
        _ => None,
    };
    detail.map(|detail| detail.reason())
}

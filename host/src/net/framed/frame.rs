//! The bytes of a framed connection.

use bytes::{Buf as _, BufMut, Bytes};
use plimsoll_proto::numbers::saturate;
use tonic::Status;

/// As long as the beginning of HTTP/2, for which a listener waits anyway.
pub(super) const GREETING: &[u8; 24] = b"\0PLIMSOLL FRAMES v1\0\r\n\r\n";
/// The kind, and the length of the body.
pub(super) const HEAD_BYTES: usize = 5;
/// Largest frame until the call is accepted.
pub(super) const OPENING_BYTES_MAX: usize = 64 << 10;

/// None is 0, because a server of HTTP/2 begins with that byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Message = 1,
    /// The sender is alive.
    Ping = 2,
    /// The sender has no more messages. The body is an [`End`].
    End = 3,
}

/// The first message of a client.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub(super) struct Opening {
    /// The method, as gRPC names it.
    #[prost(string, tag = "1")]
    pub(super) path: String,
    /// The header `authorization` of gRPC, or empty.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) authorization: Bytes,
}

/// A status of gRPC. The default means success.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct End {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(bytes = "bytes", tag = "3")]
    details: Bytes,
}

impl End {
    pub(super) fn of(status: &Status) -> Self {
        let details = Bytes::copy_from_slice(status.details());
        Self { code: status.code().into(), message: status.message().to_owned(), details }
    }

    pub(super) fn failure(self) -> Option<Status> {
        (self.code != 0).then(|| Status::with_details(self.code.into(), self.message, self.details))
    }
}

pub(super) fn put(out: &mut impl BufMut, kind: Kind, body: &impl prost::Message) {
    out.put_u8(kind as u8);
    // No receiver accepts the largest length.
    out.put_u32(saturate::<u32>(body.encoded_len()));
    body.encode(out).expect("the buffer grows as needed");
}

/// Returns the kind and the size of the whole frame with which `bytes` begin. `None` if its head is not complete.
pub(super) fn head(mut bytes: &[u8], bytes_max: usize) -> Result<Option<(Kind, usize)>, Status> {
    if bytes.len() < HEAD_BYTES {
        return Ok(None);
    }
    let kind = match bytes.get_u8() {
        1 => Kind::Message,
        2 => Kind::Ping,
        3 => Kind::End,
        other => return Err(Status::internal(format!("a frame has the unknown kind {other}"))),
    };
    Ok(Some((kind, HEAD_BYTES + within(bytes.get_u32(), bytes_max)?)))
}

/// Checks the length of a message.
pub(super) fn within(length: u32, bytes_max: usize) -> Result<usize, Status> {
    let length = saturate::<usize>(length);
    if length > bytes_max {
        return Err(Status::out_of_range(format!("a message has {length} bytes; the limit is {bytes_max}")));
    }
    Ok(length)
}

pub(super) fn decode<M: prost::Message + Default>(body: Bytes) -> Result<M, Status> {
    M::decode(body).map_err(|error| Status::internal(format!("a message can't be read: {error}")))
}

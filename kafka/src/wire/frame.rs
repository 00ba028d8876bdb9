//! One request or answer as bytes: a length, a header and a body.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, RequestHeader, ResponseHeader, ResponseKind, api_versions_response,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::apis::{APIS, Api, outdated, served};
use super::pieces::Pieces;
use super::{Broken, bare, read};

/// Largest request without records, in bytes. A list in it takes up to a hundred times its size in memory.
const PLAIN_BYTES_MAX: usize = 2 << 20;
/// Room for the answer to a Produce or Fetch of a few partitions, so that its buffer need not grow.
const USUAL_ANSWER_BYTES: usize = 512;
/// A message shows this much of a client id.
const SHOWN_ID_CHARS_MAX: usize = 64;
/// Code of a version that the listener does not speak.
const UNSUPPORTED_VERSION: i16 = 35;

/// Size of the largest request that a node keeps whole, if its largest batch has this size.
pub(crate) fn bytes_max(batch_bytes_max: usize) -> usize {
    (batch_bytes_max + 2 * PLAIN_BYTES_MAX).max(32 << 20)
}

/// The header of a request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation: i32,
    /// Name that the client gives itself.
    pub(crate) client: StrBytes,
}

/// Splits a request into its header and its body.
pub(crate) fn parse(frame: Bytes) -> Result<(Call, Bytes), Broken> {
    let mut start = frame.clone();
    let (Ok(key), Ok(version)) = (start.try_get_i16(), start.try_get_i16()) else {
        return Err(Broken::Malformed("no header".to_owned()));
    };
    if let Some(api) = outdated(key, version) {
        // Later headers only add fields at the end.
        let header: RequestHeader = read(&mut frame.clone(), 1)?;
        let client = header.client_id.unwrap_or_default().chars().take(SHOWN_ID_CHARS_MAX).collect();
        return Err(Broken::TooOld { client, api, version });
    }
    let api = served(key, version).ok_or(Broken::NotOffered { api: key, version })?;
    let has_records = matches!(api.key, ApiKey::Produce);
    if frame.len() > PLAIN_BYTES_MAX && !has_records {
        return Err(Broken::Malformed(format!("{:?} has {} bytes", api.key, frame.len())));
    }
    let mut body = frame;
    let header: RequestHeader = read(&mut body, api.key.request_header_version(version))?;
    let call = Call {
        api: api.key,
        version,
        correlation: header.correlation_id,
        client: header.client_id.unwrap_or_default(),
    };
    Ok((call, body))
}

/// Writes an answer with its length and header.
pub(crate) fn encode(call: &Call, answer: &ResponseKind) -> Result<Pieces, Broken> {
    if let Some(bytes) = bare::encode(call, answer) {
        return Ok(bytes.into());
    }
    let wrong = |error: &dyn std::fmt::Display| Broken::Answer {
        api: call.api,
        version: call.version,
        why: error.to_string(),
    };
    let mut bytes = BytesMut::with_capacity(USUAL_ANSWER_BYTES);
    bytes.put_u32(0);
    let header = ResponseHeader::default().with_correlation_id(call.correlation);
    let header_version = call.api.response_header_version(call.version);
    header.encode(&mut bytes, header_version).map_err(|error| wrong(&error))?;
    let mut pieces = if let ResponseKind::Fetch(answer) = answer {
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let mut pieces = Pieces::for_records(bytes, partitions.flat_map(|it| &it.records));
        answer.encode(&mut pieces, call.version).map_err(|error| wrong(&error))?;
        pieces
    } else if let ResponseKind::ShareFetch(answer) = answer {
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let mut pieces = Pieces::for_records(bytes, partitions.flat_map(|it| &it.records));
        answer.encode(&mut pieces, call.version).map_err(|error| wrong(&error))?;
        pieces
    } else {
        answer.encode(&mut bytes, call.version).map_err(|error| wrong(&error))?;
        bytes.into()
    };
    pieces.put_length().ok_or_else(|| wrong(&"it is too long"))?;
    Ok(pieces)
}

/// Answers a client that asks for the versions in a version that the listener does not speak. The client then asks
/// again. `None` if the request is another one.
pub(crate) fn refuse_version(frame: &Bytes) -> Option<(Call, ApiVersionsResponse)> {
    let mut start = frame.clone();
    let (key, _, correlation) =
        (start.try_get_i16().ok()?, start.try_get_i16().ok()?, start.try_get_i32().ok()?);
    let call = Call { api: ApiKey::ApiVersions, version: 0, correlation, client: StrBytes::new() };
    (key == ApiKey::ApiVersions as i16).then(|| (call, versions().with_error_code(UNSUPPORTED_VERSION)))
}

/// The table of versions as clients get it.
pub(crate) fn versions() -> ApiVersionsResponse {
    let row = |api: &Api| {
        api_versions_response::ApiVersion::default()
            .with_api_key(api.key as i16)
            .with_min_version(api.min)
            .with_max_version(api.max)
    };
    ApiVersionsResponse::default().with_api_keys(APIS.iter().map(row).collect())
}

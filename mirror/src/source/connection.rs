//! One connection to a broker of the source, with one request at a time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{self, ApiKey, ApiVersionsRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Encodable as _, HeaderVersion as _, Request, StrBytes};
use plimsoll_host::net::Io;
use plimsoll_host::{Clock, Host};
use plimsoll_kafka_terms::bounded;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{MEMORY_BYTES, SourceSettings, login};
use crate::MirrorError;
use crate::security::Login;

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Longest silence within an answer, and before it.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const TRANSFER_MAX: Duration = Duration::from_secs(300);
/// Longest pause that the mirror makes for a quota of the source.
const THROTTLE_MAX: Duration = Duration::from_secs(300);
/// A login is renewed after this part of its lifetime, in percent. Kafka's own clients wait a little longer (KIP-368).
const RENEW_PERCENT: u32 = 70;
/// Has room for the largest batch.
const ANSWER_BYTES_MAX: usize = plimsoll_proto::topic::MESSAGE_BYTES_MAX;

/// Every request that the mirror can send. None of them changes the source. The lowest versions are those of Kafka 2.1.
const REQUESTS: [(ApiKey, RangeInclusive<i16>); 13] = [
    (ApiKey::ApiVersions, 0..=0),
    (ApiKey::SaslHandshake, 1..=1),
    (ApiKey::SaslAuthenticate, 0..=1),
    (ApiKey::Metadata, 7..=12),
    (ApiKey::Fetch, 9..=13),
    (ApiKey::ListOffsets, 4..=5),
    (ApiKey::OffsetForLeaderEpoch, 2..=3),
    (ApiKey::ListGroups, 0..=5),
    (ApiKey::OffsetFetch, 2..=7),
    (ApiKey::DescribeShareGroupOffsets, 0..=0),
    (ApiKey::DescribeConfigs, 1..=2),
    (ApiKey::DescribeAcls, 1..=1),
    (ApiKey::DescribeLogDirs, 1..=1),
];

/// An answer that may ask for a pause. The broker reads no request of the connection meanwhile (KIP-219).
pub(crate) trait Throttled {
    fn throttle_ms(&self) -> i32 {
        0
    }
}

macro_rules! throttled {
    ($($answer:ident),*) => {$(
        impl Throttled for messages::$answer {
            fn throttle_ms(&self) -> i32 {
                self.throttle_time_ms
            }
        }
    )*};
}

throttled!(
    ApiVersionsResponse,
    MetadataResponse,
    FetchResponse,
    ListOffsetsResponse,
    OffsetForLeaderEpochResponse,
    ListGroupsResponse,
    OffsetFetchResponse,
    DescribeShareGroupOffsetsResponse,
    DescribeConfigsResponse,
    DescribeAclsResponse,
    DescribeLogDirsResponse
);
impl Throttled for messages::SaslHandshakeResponse {}
impl Throttled for messages::SaslAuthenticateResponse {}

/// After an error or a cancelled call, the connection must be dropped.
pub(crate) struct Connection {
    io: Io,
    clock: Clock,
    address: String,
    /// The version of each request that both sides know.
    versions: BTreeMap<i16, i16>,
    correlation: i32,
    throttled_until: Duration,
    /// The login, and the time from which it must be renewed.
    renewal: Option<(Login, Duration)>,
}

/// Turns the code of an answer into an error.
pub(crate) fn check(code: i16, doing: impl std::fmt::Display) -> Result<(), MirrorError> {
    match Code::try_from_code(code) {
        None => Ok(()),
        Some(
            code @ (Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed),
        ) => Err(MirrorError::Settings(format!("the source does not allow {doing}: {code}"))),
        Some(code) => Err(MirrorError::Source(format!("{doing}: {code}"))),
    }
}

impl Connection {
    pub(super) async fn open(
        host: &Host,
        address: &str,
        settings: &SourceSettings,
    ) -> Result<Self, MirrorError> {
        let opening = async {
            let io = host
                .network
                .open_foreign(address, settings.security.tls.as_ref())
                .await
                .map_err(MirrorError::Source)?;
            let versions = [(ApiKey::ApiVersions as i16, 0)].into();
            let mut new = Self {
                io,
                clock: host.clock.clone(),
                address: address.to_owned(),
                versions,
                correlation: 0,
                throttled_until: Duration::ZERO,
                renewal: None,
            };
            let offered = new.exchange(&ApiVersionsRequest::default()).await.map_err(|_| {
                // With TLS 1.3, the handshake ends before the server has judged the client.
                let hint = match settings.security.tls {
                    Some(_) => ", and whether it wants another certificate of the client",
                    None => "",
                };
                MirrorError::Source(format!(
                    "{address} does not answer in Kafka's protocol; check the port and security.protocol{hint}"
                ))
            })?;
            for (api, ours) in REQUESTS {
                let Some(theirs) = offered.api_keys.iter().find(|it| it.api_key == api as i16) else {
                    continue;
                };
                let version = theirs
                    .max_version
                    .min(ours.end() - i16::from(api == ApiKey::Fetch && settings.fetches_by_name));
                new.versions.extend(
                    (version >= theirs.min_version.max(*ours.start())).then_some((api as i16, version)),
                );
            }
            Ok(new)
        };
        let silent = |_| Err(MirrorError::Source(format!("{address} does not answer within 5 s")));
        let mut connection = host.clock.timeout(CONNECT_MAX, opening).await.unwrap_or_else(silent)?;
        if let Some(login) = &settings.security.login {
            connection.log_in(login.clone()).await?;
        }
        Ok(connection)
    }

    async fn log_in(&mut self, login: Login) -> Result<(), MirrorError> {
        let began = self.clock.now();
        let lifetime = Box::pin(login::log_in(self, &login)).await?;
        self.renewal = lifetime.map(|lifetime| (login, began + lifetime / 100 * RENEW_PERCENT));
        Ok(())
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// The pause before the next request.
    pub(crate) fn throttled_for(&self) -> Duration {
        self.throttled_until.saturating_sub(self.clock.now())
    }

    /// Waits for the quota, and then renews the login if that is due.
    async fn prepare(&mut self) -> Result<(), MirrorError> {
        if !self.throttled_for().is_zero() {
            self.clock.sleep_until(self.throttled_until).await;
        }
        let now = self.clock.now();
        match self.renewal.take_if(|(_, due)| now >= *due) {
            Some((login, _)) => self.log_in(login).await,
            None => Ok(()),
        }
    }

    pub(crate) fn version<R: Request>(&self) -> Result<i16, MirrorError> {
        let why =
            || format!("{} lacks request {}; the mirror needs Kafka 2.1 or newer", self.address, R::KEY);
        self.versions.get(&R::KEY).copied().ok_or_else(|| MirrorError::Settings(why()))
    }

    pub(crate) async fn call<R: Request<Response: Throttled>>(
        &mut self,
        request: &R,
    ) -> Result<R::Response, MirrorError> {
        self.prepare().await?;
        self.exchange(request).await
    }

    /// As [`Self::call`], for the requests of a login.
    pub(super) async fn exchange<R: Request<Response: Throttled>>(
        &mut self,
        request: &R,
    ) -> Result<R::Response, MirrorError> {
        let version = self.version::<R>()?;
        let bytes = self.send(request, version).await?;
        self.receive::<R>(bytes, version).await
    }

    /// As [`Self::call`], but in this version. The answer first waits for its share of the memory.
    pub(super) async fn call_within<'a, R: Request<Response: Throttled>>(
        &mut self,
        request: &R,
        version: i16,
        memory: &'a Semaphore,
    ) -> Result<(R::Response, SemaphorePermit<'a>), MirrorError> {
        self.prepare().await?;
        let bytes = self.send(request, version).await?;
        let share = memory.acquire_many(bytes.min(MEMORY_BYTES).try_into().expect("a small budget")).await;
        Ok((self.receive::<R>(bytes, version).await?, share.expect("the semaphore is never closed")))
    }

    /// Returns the length of the answer.
    async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<usize, MirrorError> {
        let mut frame = BytesMut::zeroed(4);
        self.correlation = self.correlation.wrapping_add(1);
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(StrBytes::from_static_str("plimsoll-mirror")));
        let written = header
            .encode(&mut frame, R::header_version(version))
            .and_then(|()| request.encode(&mut frame, version));
        written.map_err(|error| self.failed(error))?;
        let length = u32::try_from(frame.len() - 4).map_err(|error| self.failed(error))?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let exchange = async {
            self.io.write_all(&frame).await?;
            self.io.flush().await?;
            self.io.read_u32().await
        };
        let length = self.clock.timeout(SILENCE_MAX, exchange).await.map_err(|error| self.failed(error))?;
        let length =
            length.map_err(|error| self.failed(format!("the connection has ended ({error})")))? as usize;
        if length > ANSWER_BYTES_MAX { Err(MirrorError::TooLarge(length)) } else { Ok(length) }
    }

    async fn receive<R: Request<Response: Throttled>>(
        &mut self,
        bytes: usize,
        version: i16,
    ) -> Result<R::Response, MirrorError> {
        let deadline = self.clock.now() + TRANSFER_MAX;
        let mut frame = Vec::with_capacity(bytes).limit(bytes);
        while frame.has_remaining_mut() {
            let read = self.clock.timeout(SILENCE_MAX, self.io.read_buf(&mut frame)).await;
            if !matches!(read, Ok(Ok(1..))) || self.clock.now() > deadline {
                return Err(self.failed("an answer has not arrived whole"));
            }
        }
        let mut frame = Bytes::from(frame.into_inner());
        let header = bounded::decode::<ResponseHeader>(&mut frame, R::Response::header_version(version))
            .map_err(|error| self.failed(error))?;
        if header.correlation_id != self.correlation {
            return Err(self.failed("an answer belongs to another request"));
        }
        let answer: R::Response = bounded::decode(&mut frame, version).map_err(|error| self.failed(error))?;
        let pause = Duration::from_millis(answer.throttle_ms().try_into().unwrap_or(0));
        self.throttled_until = self.clock.now() + pause.min(THROTTLE_MAX);
        Ok(answer)
    }

    fn failed(&self, why: impl std::fmt::Display) -> MirrorError {
        MirrorError::Source(format!("{}: {why}", self.address))
    }
}

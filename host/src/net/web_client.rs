//! HTTP/1.1 requests to web servers, such as an object store, on connections that are used again.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::uri::PathAndQuery;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;

use super::{HttpUrl, PostError};
use crate::{Host, Task};

/// Largest body of an answer.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Most idle connections to one server.
const IDLE_MAX: usize = 32;
/// Servers and firewalls drop idle connections, some without a word.
const IDLE_TIME_MAX: Duration = Duration::from_secs(15);

struct Connection<B> {
    sender: SendRequest<B>,
    used_at: Duration,
    /// Moves the bytes. Dropping it closes the connection.
    _driver: Task,
}

type Idle<B> = BTreeMap<String, Vec<Connection<B>>>;

/// Sends requests with bodies of the type `B`. It checks servers by the host's [`crate::WebAuthorities`], follows no
/// redirect, and uses no proxy.
pub struct WebClient<B> {
    host: Host,
    idle: Mutex<Idle<B>>,
}

impl<B> std::fmt::Debug for WebClient<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WebClient")
    }
}

impl<B> WebClient<B>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    /// A client without connections.
    pub fn new(host: Host) -> Self {
        Self { host, idle: Mutex::default() }
    }

    /// Sends a request with an absolute URI, and reads the whole answer, up to 64 MiB. It sets no time limit. If it is
    /// dropped, the server may have taken the request.
    ///
    /// # Errors
    /// [`PostError`] if no answer came. An answer with any status is no error.
    pub async fn send(&self, mut request: Request<B>) -> Result<Response<Bytes>, PostError> {
        let uri = request.uri().clone();
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let origin = format!("{}://{authority}", uri.scheme_str().unwrap_or_default());
        let url: HttpUrl = origin.parse().map_err(|why| unsent(format!("the URL {why}")))?;
        let name = HeaderValue::from_str(url.host()).map_err(unsent)?;
        request.headers_mut().entry(http::header::HOST).or_insert(name);
        *request.uri_mut() =
            Uri::from(uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/")));

        let mut connection = self.connection(&origin, &url).await?;
        let (head, body) = connection.sender.send_request(request).await.map_err(unsure)?.into_parts();
        let body = whole(body).await?;
        // After an error the server may not have read the body of the request.
        if head.status.is_success() {
            self.keep(origin, connection);
        }
        Ok(Response::from_parts(head, body))
    }

    async fn connection(&self, origin: &str, url: &HttpUrl) -> Result<Connection<B>, PostError> {
        while let Some(mut idle) = self.take(origin) {
            if idle.sender.ready().await.is_ok() {
                return Ok(idle);
            }
        }
        let io = self.host.network.open_post(url).await?.into_io();
        let (sender, driver) = http1::handshake(TokioIo::new(io)).await.map_err(unsent)?;
        // The request gets the error of the connection.
        let driver = self.host.tasks.spawn("web connection", async move { drop(driver.await) });
        Ok(Connection { sender, used_at: self.host.clock.now(), _driver: driver })
    }

    fn take(&self, origin: &str) -> Option<Connection<B>> {
        let now = self.host.clock.now();
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = idle.get_mut(origin)?;
        idle.retain(|connection| now.saturating_sub(connection.used_at) < IDLE_TIME_MAX);
        idle.pop()
    }

    fn keep(&self, origin: String, connection: Connection<B>) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = idle.entry(origin).or_default();
        if idle.len() < IDLE_MAX {
            idle.push(Connection { used_at: self.host.clock.now(), ..connection });
        }
    }
}

async fn whole(mut body: Incoming) -> Result<Bytes, PostError> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut bytes = BytesMut::with_capacity(announced.min(ANSWER_BYTES_MAX));
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(unsure)?.into_data() else { continue };
        if bytes.len() + data.len() > ANSWER_BYTES_MAX {
            return Err(unsure("the answer is larger than 64 MiB"));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.freeze())
}

fn unsent(why: impl ToString) -> PostError {
    PostError { unsent: true, why: why.to_string() }
}

fn unsure(why: impl ToString) -> PostError {
    PostError { unsent: false, why: why.to_string() }
}

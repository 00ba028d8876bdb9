//! HTTP/1.1 requests to web servers, such as an object store. The client is that of `hyper-util`; this module dials for it.

use std::error::Error;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Body;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, capture_connection};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tower::{Service, ServiceExt as _};

use super::post::opened;
use super::{HttpUrl, Io, PostError, transport};
use crate::Host;

/// Largest body of an answer.
const ANSWER_BYTES_MAX: usize = plimsoll_proto::topic::MESSAGE_BYTES_MAX;
/// Most idle connections to one server.
const IDLE_MAX: usize = 32;
/// Servers and firewalls drop idle connections, some without a word.
const IDLE_TIME_MAX: Duration = Duration::from_secs(15);
/// The client goes on connecting when its request has got another connection. No caller limits that time.
const CONNECT_MAX: Duration = Duration::from_secs(60);

/// Sends requests with bodies of the type `B`. It checks servers by the host's [`crate::WebAuthorities`], and follows no
/// redirect.
#[derive(Debug)]
pub struct WebClient<B> {
    client: Client<Connector, B>,
    connector: Connector,
}

impl<B> WebClient<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    /// A client without connections.
    pub fn new(host: Host) -> Self {
        Self::with(Connector { host, proxy: None })
    }

    /// Sends all requests through a proxy. Those for `https` go through a tunnel, so the proxy can't read them.
    #[must_use]
    pub fn through(self, proxy: HttpUrl) -> Self {
        Self::with(Connector { proxy: Some(proxy), ..self.connector })
    }

    fn with(connector: Connector) -> Self {
        let mut client = Client::builder(TokioExecutor::new());
        client
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIME_MAX)
            .pool_max_idle_per_host(IDLE_MAX);
        Self { client: client.build(connector.clone()), connector }
    }

    /// Sends a request with an absolute URI, and reads the whole answer, up to 72 MiB. It sets no time limit for the answer.
    /// If it is dropped, the server may have taken the request.
    ///
    /// # Errors
    /// [`PostError`] if no answer came. An answer with any status is no error.
    pub async fn send(&self, mut request: Request<B>) -> Result<Response<Bytes>, PostError> {
        if let Some(login) =
            self.connector.proxy_login().filter(|_| request.uri().scheme_str() == Some("http"))
        {
            request.headers_mut().insert(http::header::PROXY_AUTHORIZATION, login);
        }
        let connection = capture_connection(&mut request);
        let (head, body) = self.client.request(request).await?.into_parts();
        // After an error the server may not have read the body of the request.
        if !head.status.is_success() {
            connection.connection_metadata().iter().for_each(Connected::poison);
        }
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| PostError { unsent: false, why: format!("the answer: {error}") })?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

impl From<legacy::Error> for PostError {
    fn from(error: legacy::Error) -> Self {
        Self { unsent: error.is_connect(), why: error.source().unwrap_or(&error).to_string() }
    }
}

#[derive(Clone, Debug)]
struct Connector {
    host: Host,
    proxy: Option<HttpUrl>,
}

impl Connector {
    async fn connect(self, server: Uri) -> Result<TokioIo<Io>, String> {
        let url: HttpUrl = server.to_string().parse().map_err(|why| format!("the URL {why}"))?;
        let (network, next) = (&self.host.network, self.proxy.as_ref().unwrap_or(&url));
        let mut io = network.open_foreign(next.authority(), next.is_https().then_some(&network.web)).await?;
        io.leads_to_proxy = self.proxy.is_some() && !url.is_https();
        if self.proxy.is_none() || !url.is_https() {
            return Ok(TokioIo::new(io));
        }
        let mut tunnel = Tunnel::new(Uri::default(), opened(io));
        if let Some(login) = self.proxy_login() {
            tunnel = tunnel.with_auth(login);
        }
        let (authority, tunnelled) = (url.authority(), tunnel.oneshot(server).await);
        let io = tunnelled.map_err(|error| format!("the proxy does not connect to {authority}: {error}"))?;
        let (name, _) = transport::split_authority(authority).unwrap_or_default();
        let encrypted = network.web.connect(io.into_inner(), &name).await;
        encrypted.map(TokioIo::new).map_err(|error| format!("{authority}: {error}"))
    }

    fn proxy_login(&self) -> Option<HeaderValue> {
        format!("Basic {}", self.proxy.as_ref()?.basic()?.expose()).parse().ok()
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Io>;
    type Error = String;
    type Future = BoxFuture<'static, Result<TokioIo<Io>, String>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), String>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let (clock, connecting) = (self.host.clock.clone(), self.clone().connect(server));
        Box::pin(
            async move { clock.timeout(CONNECT_MAX, connecting).await.map_err(|_| "no connection in time")? },
        )
    }
}

impl Connection for Io {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.leads_to_proxy)
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Answers one request, and returns its head.
    async fn answer(io: &mut Io, status: u16) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(io.read_u8().await.expect("a request"));
        }
        io.write_all(format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.unwrap();
        io.flush().await.unwrap();
        String::from_utf8(head).unwrap().to_lowercase()
    }

    #[tokio::test]
    async fn a_proxy_gets_its_login_and_no_connection_is_used_after_an_error() {
        let host = Host::real();
        let listener = host.network.bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let web = WebClient::new(host).through(format!("http://a:b@{address}").parse().unwrap());
        let get = |scheme: &str| {
            web.send(Request::get(format!("{scheme}://{address}/x")).body(String::new()).unwrap())
        };
        let client = async {
            for status in [500, 200] {
                assert_eq!(get("http").await.unwrap().status(), status);
            }
            get("https").await.unwrap_err()
        };
        let proxy = async {
            let (mut incoming, mut connections, mut heads) =
                (listener.into_incoming(), Vec::new(), Vec::new());
            for status in [500, 200, 407] {
                let mut io = incoming.next().await.unwrap().unwrap();
                heads.push(answer(&mut io, status).await);
                connections.push(io);
            }
            heads
        };
        let (refused, heads) = tokio::join!(client, proxy);
        assert!(refused.unsent && refused.why.contains("proxy authorization required"), "{refused}");
        assert!(heads[0].starts_with(&format!("get http://{address}/x ")), "{heads:?}");
        assert!(heads[2].starts_with(&format!("connect {address} ")), "{heads:?}");
        assert!(heads.iter().all(|head| head.contains("proxy-authorization: basic ytpi")), "{heads:?}");
    }
}

//! HTTP/1.1 requests with a JSON body, to receivers of notifications.

use std::future::{Ready, ready};
use std::sync::{Arc, Mutex};

use http_body_util::{BodyExt as _, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use plimsoll_proto::locks::IgnorePoison as _;

use super::{HttpUrl, Io, Network, transport};

/// Most bytes of an answer that are read.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Most characters of an answer in a message for people.
const SHOWN_MAX: usize = 200;

/// A request failed. The receiver may have taken it, unless `unsent` is set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct PostError {
    /// True if no byte of the request was sent.
    pub unsent: bool,
    /// For people.
    pub why: String,
}

/// An open connection that takes one request.
#[derive(Debug)]
pub struct Posting {
    io: Io,
    url: HttpUrl,
}

impl Network {
    /// Connects to `HOST:PORT` of another system, such as Apache Kafka. With `tls` it encrypts the connection. Sets no time limit.
    ///
    /// # Errors
    /// The reason, for people.
    pub async fn open_foreign(
        &self,
        authority: &str,
        tls: Option<&crate::WebAuthorities>,
    ) -> Result<Io, String> {
        let (host, port) =
            transport::split_authority(authority).ok_or_else(|| format!("{authority} is not HOST:PORT"))?;
        let io = self.provider.connect(host.clone(), port).await;
        let io = io.map_err(|error| format!("{authority} does not answer: {error}"))?;
        let Some(tls) = tls else { return Ok(io) };
        tls.connect(io, &host).await.map_err(|error| format!("{authority}: {error}"))
    }

    /// Connects to the host of a URL, and encrypts the connection for `https`. No request is sent yet. Cancel safe.
    ///
    /// # Errors
    /// [`PostError`] with `unsent`.
    pub async fn open_post(&self, url: &HttpUrl) -> Result<Posting, PostError> {
        let io = self.open_foreign(url.authority(), url.is_https().then_some(&self.web)).await;
        let io = io.map_err(|why| PostError { unsent: true, why })?;
        Ok(Posting { io, url: url.clone() })
    }
}

impl Posting {
    /// Sends the body as `application/json` and waits for the answer. Returns the status and the beginning of
    /// the answer. If it is dropped, the receiver may have taken the request.
    ///
    /// # Errors
    /// [`PostError`], also for an answer that is not 2xx.
    pub async fn json(self, body: String) -> Result<String, PostError> {
        let url = self.url;
        let mut request = http::Request::post(url.origin() + url.target().expose());
        if let Some(login) = url.basic() {
            request = request.header(http::header::AUTHORIZATION, format!("Basic {}", login.expose()));
        }
        let request = request
            .header(http::header::CONTENT_TYPE, "application/json")
            .header(http::header::USER_AGENT, concat!("plimsoll/", env!("CARGO_PKG_VERSION")))
            .header(http::header::CONNECTION, "close")
            .body(body)
            .map_err(|error| PostError { unsent: true, why: error.to_string() })?;
        let answer = Client::builder(TokioExecutor::new()).build(opened(self.io)).request(request).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        let text = shown(&url.hide_in(&String::from_utf8_lossy(&body)));
        let said = format!("{status} {text}").trim_end().to_owned();
        if status.is_success() { Ok(said) } else { Err(PostError { unsent: false, why: said }) }
    }
}

type Opened = Ready<Result<TokioIo<Io>, &'static str>>;

/// A connector that hands out this connection once.
pub(super) fn opened(io: Io) -> tower::util::ServiceFn<impl Fn(http::Uri) -> Opened + Clone + Send + Sync> {
    let io = Arc::new(Mutex::new(Some(TokioIo::new(io))));
    tower::service_fn(move |_: http::Uri| {
        ready(io.lock().ignore_poison().take().ok_or("the connection is closed"))
    })
}

/// The beginning of an answer on one line.
fn shown(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(SHOWN_MAX).collect()
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::Host;
    use crate::net::Listener;
    use crate::tls::WebAuthorities;
    use crate::tls::testing::{Authority, Certificates, Wanted};

    /// Answers one connection with `answer`, and returns what it read.
    async fn serve_one(listener: Listener, answer: &'static str) -> String {
        let mut io = listener.into_incoming().next().await.expect("endless").expect("a connection");
        let mut read = Vec::new();
        while !read.ends_with(b"[1]") {
            read.push(io.read_u8().await.expect("a request"));
        }
        io.write_all(answer.as_bytes()).await.expect("the client reads");
        io.flush().await.expect("the client reads");
        String::from_utf8(read).expect("text")
    }

    async fn exchange(answer: &'static str) -> (Result<String, PostError>, String) {
        let host = Host::real();
        let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
        let url: HttpUrl =
            format!("http://me:sesame@{}/x", listener.local_addr().expect("bound")).parse().expect("a URL");
        let client =
            async { host.network.open_post(&url).await.expect("it listens").json("[1]".to_owned()).await };
        tokio::join!(client, serve_one(listener, answer))
    }

    #[tokio::test]
    async fn an_answer_tells_if_the_request_was_taken() {
        let (taken, read) = exchange("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
        assert_eq!(taken, Ok("200 OK ok".to_owned()));
        assert!(read.starts_with("POST /x HTTP/1.1\r\n"), "{read}");
        assert!(read.contains("\r\nauthorization: Basic bWU6c2VzYW1l\r\n"), "{read}");
        let (repeated, _) = exchange("HTTP/1.1 404 Not Found\r\nconnection: close\r\n\r\nno /x").await;
        assert_eq!(repeated.expect_err("not taken").why, "404 Not Found no /(hidden)");
        let (refused, _) =
            exchange("HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nwrong\nlabel").await;
        let refused = refused.expect_err("not taken");
        assert_eq!((refused.unsent, refused.why.as_str()), (false, "400 Bad Request wrong label"));
        let (cut, _) = exchange("").await;
        assert!(!cut.expect_err("no answer").unsent);
        let network = Host::real().network;
        let gone = network.bind("127.0.0.1:0").await.expect("a free port").local_addr().expect("bound");
        let url: HttpUrl = format!("http://{gone}").parse().expect("a URL");
        let error = network.open_post(&url).await.expect_err("nobody listens any more");
        assert!(error.unsent, "{error}");
    }

    #[tokio::test]
    async fn https_goes_only_to_a_server_that_a_known_authority_signed() {
        let (folder, network) = (Certificates::new(), Host::real().network);
        let authority = Authority::new("web");
        let issued = authority.issue(&Wanted::server("a", &["127.0.0.1"]));
        let server = network.clone().with_tls(folder.load("web", &issued, &[&authority]));
        let listener = server.bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("https://{}/x", listener.local_addr().expect("bound"));
        let url: HttpUrl = url.parse().expect("a URL");
        let trusting = |name: &str, authority: &Authority| {
            let file = folder.write(name, &authority.pem());
            network.clone().with_web_authorities(WebAuthorities::of(file))
        };
        let (other, own) = (trusting("b.pem", &Authority::new("other")), trusting("a.pem", &authority));
        let client = async {
            let refused = other.open_post(&url).await.expect_err("it is not trusted");
            assert!(refused.unsent && refused.why.contains("signed by another authority"), "{refused}");
            own.open_post(&url).await.expect("it is trusted").json("[1]".to_owned()).await
        };
        let answer = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
        let (taken, read) = tokio::join!(client, serve_one(listener, answer));
        assert_eq!(taken, Ok("200 OK ok".to_owned()));
        assert!(read.starts_with("POST /x HTTP/1.1\r\n"), "{read}");
    }
}

//! A small HTTP server for monitoring.
//!
//! Strangers may reach its port, so everything has a limit. A connection serves one request: a client that
//! keeps connections open could take all of them.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;

use super::crowd::Crowd;
use super::web::foreign_name;
use super::{Io, Listener, Protocol};

/// Largest number of connections that are served at the same time. Good clients need milliseconds.
const CONNECTIONS_MAX: usize = 32;
/// Time that a client gets to send its request.
const REQUEST_MAX: Duration = Duration::from_secs(3);
/// Time from the accepted connection to the end of the answer.
const CONNECTION_MAX: Duration = Duration::from_secs(10);
const HEADERS_MAX: usize = 64;
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Clients such as curl would agree on HTTP/2 if they could. No request is shorter than `GET / HTTP/1.1` with a line end.
const HTTP1: Protocol = Protocol { names: &["http/1.1"], opening_bytes: 16, opening_max: REQUEST_MAX };

/// An answer in text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Status code of HTTP.
    pub status: u16,
    /// Media type of the text.
    pub content_type: &'static str,
    /// The text.
    pub text: String,
}

impl Answer {
    /// An answer in plain text.
    pub fn plain(status: u16, text: impl Into<String>) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", text: text.into() }
    }
}

/// Answers a request for a path. The second argument is the `Accept` header, or empty. Must not block.
pub type Answers = dyn Fn(&str, &str) -> Answer + Send + Sync;

/// Serves GET requests until the future is dropped. Open connections end with it.
///
/// On loopback without TLS, it refuses a `Host` that could be the name of a web site: see [`foreign_name`].
pub async fn serve(listener: Listener, answers: Arc<Answers>) {
    let is_local = listener.local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback());
    let mut incoming = pin!(listener.speaking(HTTP1).into_incoming());
    let mut open = Crowd::new(CONNECTIONS_MAX);
    loop {
        tokio::select! {
            Some(accepted) = incoming.next() => {
                // The stream itself reports and survives failures.
                if let Ok(io) = accepted {
                    open.add(io.peer(), connection(io, answers.clone(), is_local));
                }
            }
            Some(()) = open.next() => {}
        }
    }
}

async fn connection(io: Io, answers: Arc<Answers>, is_local: bool) {
    // With TLS, the browser itself finds that the certificate is for another name.
    let checks_host = is_local && !io.identified().encrypted;
    let mut server = auto::Builder::new(TokioExecutor::new()).http1_only();
    server
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_MAX)
        .max_headers(HEADERS_MAX)
        .max_buf_size(REQUEST_BYTES_MAX)
        .keep_alive(false);
    let service = tower::service_fn(move |request: Request<_>| {
        let response = respond(&request, answers.as_ref(), checks_host);
        async move { Ok::<_, Infallible>(response) }
    });
    let serving = server.serve_connection(TokioIo::new(io), TowerToHyperService::new(service));
    // An error concerns only this client, and it learns of it by the closed connection.
    drop(tokio::time::timeout(CONNECTION_MAX, serving).await);
}

fn respond<B>(request: &Request<B>, answers: &Answers, checks_host: bool) -> Response<String> {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    // A name without a dot, such as that of this machine, is not a name of the internet.
    let is_foreign = checks_host && foreign_name(request.headers()).is_some_and(|name| name.contains('.'));
    let answer = match *request.method() {
        _ if is_foreign => {
            Answer::plain(403, "this port is for this machine; use localhost or an IP address\n")
        }
        Method::GET | Method::HEAD => answers(request.uri().path(), accept.unwrap_or_default()),
        _ => Answer::plain(405, "only GET is allowed here\n"),
    };
    let mut response = Response::new(answer.text);
    *response.status_mut() = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(answer.content_type));
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::{Host, Task};

    async fn started(host: &Host) -> (Task, String) {
        let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let answers = |path: &str, accept: &str| Answer::plain(200, format!("{path} as {accept}"));
        (host.tasks.spawn("http", serve(listener, Arc::new(answers))), address)
    }

    /// Sends a text, and returns all that comes back until the server closes the connection.
    async fn ask(host: &Host, address: &str, request: &str) -> String {
        let (name, port) = address.rsplit_once(':').expect("an address");
        let mut io =
            host.network.provider.connect(name.to_owned(), port.parse().expect("a port")).await.unwrap();
        io.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        // A reset connection also ends the answer.
        drop(
            host.clock.timeout(Duration::from_secs(30), io.read_to_end(&mut answer)).await.expect("in time"),
        );
        String::from_utf8(answer).expect("text")
    }

    #[tokio::test]
    async fn a_request_gets_its_answer_and_the_connection_ends() {
        let host = Host::real();
        let (_serving, address) = started(&host).await;
        let answer = ask(&host, &address, "GET /metrics?x=1 HTTP/1.1\r\nHost: a\r\nAccept: b\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("\r\n\r\n/metrics as b"), "{answer}");
        let refused = ask(&host, &address, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").await;
        assert!(refused.starts_with("HTTP/1.1 405 "), "{refused}");
    }

    #[tokio::test]
    async fn the_name_of_a_web_site_gets_nothing_on_loopback() {
        let host = Host::real();
        let (_serving, address) = started(&host).await;
        for (name, status) in [("other.example:7201", 403), ("localhost:7201", 200), (address.as_str(), 200)]
        {
            let answer =
                ask(&host, &address, &format!("GET /metrics HTTP/1.1\r\nHost: {name}\r\n\r\n")).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{name}: {answer}");
            assert_eq!(answer.contains("/metrics as"), status == 200, "{name}: {answer}");
        }
    }

    #[tokio::test]
    async fn what_is_too_large_or_too_slow_is_closed_and_nobody_else_waits() {
        let host = Host::real();
        let (_serving, address) = started(&host).await;
        let large = format!("GET / HTTP/1.1\r\nHost: a\r\nX: {}\r\n\r\n", "x".repeat(REQUEST_BYTES_MAX));
        let many = format!("GET / HTTP/1.1\r\n{}\r\n", "X: y\r\n".repeat(HEADERS_MAX + 1));
        for request in [large, many] {
            let answer = ask(&host, &address, &request).await;
            assert!(answer.starts_with("HTTP/1.1 431 ") || answer.is_empty(), "{answer}");
        }
        // Some do not even begin, and some end in the middle of a header.
        let begun = ["GET / HT", "GET / HTTP/1.1\r\nHo"].into_iter().cycle().take(2 * CONNECTIONS_MAX);
        let slow: Vec<_> = begun.map(|begun| ask(&host, &address, begun)).collect();
        let good = ask(&host, &address, "GET / HTTP/1.1\r\nHost: a\r\n\r\n");
        let (slow, good) = tokio::join!(futures::future::join_all(slow), good);
        assert!(good.starts_with("HTTP/1.1 200 "), "{good}");
        assert!(slow.iter().all(|answer| !answer.contains("200 OK")), "{slow:?}");
    }
}

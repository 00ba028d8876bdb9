//! HTTP for browsers: connections that stay open, and answers that take time. The pages come from a service, such as a router.

use std::convert::Infallible;
use std::error::Error;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use http::{HeaderMap, Request, Response, header};
use hyper::body::{Body, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tower::{Service, ServiceExt as _};

use super::crowd::Crowd;
use super::{Listener, Peer, Protocol};

/// Largest number of connections that are served at the same time. A browser opens up to six.
const CONNECTIONS_MAX: usize = 512;
/// Time that a client gets for the head of its next request. Browsers open connections before they need them.
const IDLE_MAX: Duration = Duration::from_secs(60);
const HEAD_BYTES_MAX: usize = 128 << 10;
const HTTP1: Protocol = Protocol { names: &["http/1.1"], opening_bytes: 16, opening_max: IDLE_MAX };

/// Serves requests until the future is dropped. If a client closes its connection, the work for its request is dropped.
/// The extensions of each request have its [`Peer`].
pub async fn serve<S, B>(listener: Listener, service: S)
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut server = auto::Builder::new(TokioExecutor::new()).http1_only();
    server.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_MAX).max_buf_size(HEAD_BYTES_MAX);
    let mut incoming = pin!(listener.speaking(HTTP1).into_incoming());
    let mut open = Crowd::new(CONNECTIONS_MAX);
    loop {
        tokio::select! {
            Some(accepted) = incoming.next() => {
                // The stream itself reports and survives failures.
                let Ok(io) = accepted else { continue };
                let from = io.peer();
                let service = TowerToHyperService::new(service.clone().map_request(move |mut request: Request<Incoming>| {
                    request.extensions_mut().insert(Peer { address: from, ..Peer::default() });
                    request
                }));
                let serving = server.serve_connection(TokioIo::new(io), service).into_owned();
                // An error or a panic concerns only this client, and it learns of it by the closed connection.
                open.add(from, AssertUnwindSafe(serving).catch_unwind().map(drop));
            }
            Some(()) = open.next() => {}
        }
    }
}

/// The name in the header `Host`, in small letters and without the port. `None` without the header, for `localhost` and for
/// an IP address.
///
/// The owner of any other name can point it at this machine. A browser then lets that owner's pages read the answers (DNS
/// rebinding).
pub fn foreign_name(headers: &HeaderMap) -> Option<String> {
    let host = String::from_utf8_lossy(headers.get(header::HOST)?.as_bytes()).to_ascii_lowercase();
    let with_port = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = with_port.map_or(host.as_str(), |(name, _)| name);
    let address = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(name);
    (name != "localhost" && address.parse::<IpAddr>().is_err()).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_localhost_are_nobodys_names() {
        for (host, foreign) in [
            ("127.0.0.1:7480", None),
            ("LocalHost", None),
            ("[::1]:7480", None),
            ("[::1]", None),
            ("Other.example:80", Some("other.example")),
            ("localhost.example", Some("localhost.example")),
            ("127.0.0.1.example:1", Some("127.0.0.1.example")),
            ("localhost:1@other.example", Some("localhost:1@other.example")),
        ] {
            let headers = HeaderMap::from_iter([(header::HOST, header::HeaderValue::from_static(host))]);
            assert_eq!(foreign_name(&headers).as_deref(), foreign, "{host}");
        }
    }
}

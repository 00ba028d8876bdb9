//! An HTTP server that records notifications. It can delay them and pass them on.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use plimsoll_host::{Host, HttpUrl, Task};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The most bytes of a request.
const REQUEST_BYTES_MAX: usize = 8 << 20;

/// Time in milliseconds since 1970 and body of each request that was taken.
type Taken = Vec<(u64, Value)>;

/// Answers every request with 200, unless the server behind it fails.
pub(crate) struct Recorder {
    pub(crate) url: String,
    taken: Arc<Mutex<Taken>>,
    _serving: Task,
}

impl Recorder {
    /// Waits for `delay` before each answer. With `behind`, every request goes on to that URL.
    pub(crate) async fn start(host: &Host, delay: Duration, behind: Option<HttpUrl>) -> Self {
        let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
        let scheme = if host.network.tls().is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().expect("bound"));
        let taken = Arc::new(Mutex::new(Taken::new()));
        let (recorded, tasks, host) = (Arc::clone(&taken), host.tasks.clone(), host.clone());
        let serving = tasks.clone().spawn("recorder", async move {
            let mut incoming = listener.into_incoming();
            while let Some(Ok(io)) = incoming.next().await {
                let (recorded, host, behind) = (Arc::clone(&recorded), host.clone(), behind.clone());
                let exchange = async move { drop(answer(io, &host, delay, behind, &recorded).await) };
                tasks.spawn("exchange", exchange).detach();
            }
        });
        Self { url, taken, _serving: serving }
    }

    /// Code and state of every notification about a fault, in order.
    pub(crate) fn told(&self) -> Vec<(String, String)> {
        let taken = self.taken.lock().expect("nobody panicked");
        let alerts = taken.iter().flat_map(|(_, body)| {
            // Alertmanager puts the list into an object.
            body.as_array().or_else(|| body["alerts"].as_array()).cloned().unwrap_or_default()
        });
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let told = alerts.map(|alert| {
            let state = alert.get("status").unwrap_or(&alert["annotations"]["state"]);
            (text(&alert["labels"]["alertname"]), text(state))
        });
        told.filter(|(code, _)| code != "WATCHDOG").collect()
    }

    /// Number of requests with the watchdog.
    pub(crate) fn beats(&self) -> usize {
        self.taken.lock().expect("nobody panicked").iter().filter(|(_, body)| tells(body, "WATCHDOG")).count()
    }

    /// Times of all notifications of each alert in milliseconds since 1970, without the watchdog.
    pub(crate) fn arrivals(&self) -> BTreeMap<String, Vec<u64>> {
        let taken = self.taken.lock().expect("nobody panicked");
        let mut arrivals: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for (at, body) in taken.iter() {
            for alert in body.as_array().into_iter().flatten() {
                let id = alert["labels"]["id"].as_str().unwrap_or_default();
                if id != "WATCHDOG" {
                    arrivals.entry(id.to_owned()).or_default().push(*at);
                }
            }
        }
        arrivals
    }
}

/// True if the name of an alert in the request ends so.
fn tells(body: &Value, name: &str) -> bool {
    let mut alerts = body.as_array().or_else(|| body["alerts"].as_array()).into_iter().flatten();
    alerts.any(|alert| alert["labels"]["alertname"].as_str().is_some_and(|code| code.ends_with(name)))
}

async fn answer(
    mut io: plimsoll_host::net::Io,
    host: &Host,
    delay: Duration,
    behind: Option<HttpUrl>,
    recorded: &Mutex<Taken>,
) -> anyhow::Result<()> {
    let body = request(&mut io).await?;
    host.clock.sleep(delay).await;
    let taken = match behind {
        None => true,
        Some(url) => host.network.open_post(&url).await?.json(body.clone()).await.is_ok(),
    };
    if taken {
        let body = serde_json::from_str(&body)?;
        recorded.lock().expect("nobody panicked").push((host.clock.wall_ms(), body));
    }
    let status = if taken { "200 OK" } else { "502 Bad Gateway" };
    let head = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    io.write_all(head.as_bytes()).await.context("answer")?;
    io.flush().await.context("answer")
}

/// Reads one request and returns its body.
async fn request(io: &mut plimsoll_host::net::Io) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    loop {
        anyhow::ensure!(io.read_buf(&mut bytes).await? > 0 && bytes.len() < REQUEST_BYTES_MAX, "cut off");
        let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") else { continue };
        let head = String::from_utf8_lossy(&bytes[..end]).to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
        let whole = end + 4 + length.context("a length")?.trim().parse::<usize>()?;
        while bytes.len() < whole {
            anyhow::ensure!(io.read_buf(&mut bytes).await? > 0, "cut off");
        }
        return Ok(String::from_utf8(bytes[end + 4..whole].to_vec())?);
    }
}

//! Reads the pages that a server has over HTTP.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;

/// The body of a page. With HTTP/1.0 it comes in one piece.
///
/// # Errors
/// If the status is not 200.
pub async fn get(address: SocketAddr, path: &str) -> anyhow::Result<String> {
    let mut io = TcpSocket::new_v4()?.connect(address).await?;
    io.write_all(format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    io.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").context("no answer")?;
    ensure!(head.split(' ').nth(1) == Some("200"), "{}", head.lines().next().unwrap_or_default());
    Ok(body.to_owned())
}

/// The value of one sample in a page of metrics. `name` includes the labels.
///
/// # Errors
/// If the page lacks it.
pub fn sample(page: &str, name: &str) -> anyhow::Result<f64> {
    let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(line.with_context(|| format!("no {name}"))?.trim().parse()?)
}

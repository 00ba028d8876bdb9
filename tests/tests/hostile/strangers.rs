//! Clients that connect and then say nothing, or very little.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use plimsoll_host::Clock;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

use super::streams::GREETING;
use super::target::Ports;

/// Addresses from which silent clients connect.
const ADDRESSES: u32 = 20;
/// Begins a handshake of TLS: a record of 512 bytes with a hello (RFC 8446, sections 4 and 5.1).
const HELLO: &[u8] = &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3, 7, 7, 7, 7, 7];

/// Connects to a port of this machine from 127.0.0.`from`. A server tells clients apart by their addresses.
pub(crate) async fn connect(from: u8, port: u16) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((Ipv4Addr::new(127, 0, 0, from), 0)))?;
    socket.connect(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await
}

/// Opens connections and keeps them for this time. Half of them say nothing, and come from many addresses. The others
/// come from one address, greet the server, and then say nothing.
pub(crate) async fn stay_silent(ports: Ports, connections: u32, lasts: Duration) -> anyhow::Result<()> {
    let mut open = Vec::new();
    for number in 0..connections / 2 {
        let port = if number.is_multiple_of(2) { ports.controller } else { ports.spu };
        open.push(connect(u8::try_from(100 + number % ADDRESSES)?, port).await?);
        let mut greeting = connect(2, port).await?;
        // Beyond its limit the server closes the connection at once.
        drop(greeting.write_all(GREETING).await);
        open.push(greeting);
    }
    Clock::real().sleep(lasts).await;
    Ok(())
}

/// Opens `each` connections to each port, and sends half of the shortest opening there, one byte a second. Returns the
/// number of connections that are still open after this time.
pub(crate) async fn drip(ports: Ports, each: u32, lasts: Duration) -> anyhow::Result<u32> {
    let halves: [(u16, &[u8]); 4] = [
        (ports.controller, &GREETING[..12]),
        (ports.spu, HELLO),
        // Half of the length of a Kafka request.
        (ports.kafka, &[0, 0]),
        (ports.http, b"GET / HT"),
    ];
    let mut open = Vec::new();
    for (port, half) in halves {
        for _ in 0..each {
            open.push((connect(3, port).await?, half));
        }
    }
    let clock = Clock::real();
    for second in 0..usize::try_from(lasts.as_secs())? {
        for (client, half) in &mut open {
            if let Some(byte) = half.get(second) {
                // The server may have closed the connection.
                drop(client.write_all(&[*byte]).await);
            }
        }
        clock.sleep(Duration::from_secs(1)).await;
    }
    let is_open = |client: &TcpStream| {
        client.try_read(&mut [0; 64]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    Ok(u32::try_from(open.iter().filter(|(client, _)| is_open(client)).count())?)
}

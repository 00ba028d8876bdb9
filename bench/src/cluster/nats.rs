//! A stream of NATS JetStream.

use std::io::{self, Write as _};
use std::path::Path;

use plimsoll_host::Host;
use plimsoll_host::process::{Server, free_port};

use super::connection::Connection;
use super::ours::Result;
use super::peer::{Protocol, ReadFrom};
use super::plain::create;

/// The subscriptions of a connection. The server names them in each message: `MSG subject subscription [reply] length`.
const ACKS: &str = "1";
const RECORDS: &str = "2";
const MADE: &str = "3";

#[derive(Clone, Copy)]
pub(crate) struct Nats {
    /// Number of servers, each with a replica of the stream.
    pub(crate) replicas: u32,
}

impl Nats {
    pub(crate) const ALONE: Self = Self { replicas: 1 };
}

impl Protocol for Nats {
    fn servers(&self, port: u16, folder: &Path) -> io::Result<Vec<Server>> {
        let routes = (0..self.replicas).map(|_| free_port()).collect::<io::Result<Vec<_>>>()?;
        let routes: Vec<String> = routes.iter().map(|port| format!("nats://127.0.0.1:{port}")).collect();
        let all = routes.join(",");
        // By default, the server disconnects a reader that lags by 64 MiB.
        let settings = folder.join("nats.conf");
        create(&settings)?.write_all(b"max_pending: 1GB\n")?;
        let mut servers = Vec::new();
        for (number, route) in (1..).zip(&routes) {
            let name = format!("nats-{number}");
            let port = if number == self.replicas { port } else { free_port()? };
            let (data, log) = (folder.join(&name), folder.join(format!("{name}.log")));
            let server = Server::new(&name, Path::new("nats-server"), ["-js", "-sd"], log).with([data]);
            let server = server.with(["-a", "127.0.0.1", "-p", &port.to_string(), "-c"]).with([&settings]);
            servers.push(if self.replicas == 1 {
                server
            } else {
                let cluster = ["--name", &name, "--cluster_name", "bench"];
                server.with(cluster).with(["--cluster", route, "--routes", &all])
            });
        }
        Ok(servers)
    }

    fn open(&self, connection: &mut Connection) -> Result<()> {
        // The server sends the first line.
        connection.line()?;
        connection.send(b"CONNECT {\"verbose\":false}\r\n")?;
        let replicas = self.replicas;
        let stream =
            format!(r#"{{"name":"load","subjects":["load"],"storage":"file","num_replicas":{replicas}}}"#);
        request(connection, "$JS.API.STREAM.CREATE.load", &stream)?;
        connection.send(format!("SUB acks {ACKS}\r\n").as_bytes())
    }

    fn store(&self, value: &[u8], records: u32) -> Result<Vec<u8>> {
        let command = format!("PUB load acks {}\r\n", value.len());
        Ok([command.as_bytes(), value, b"\r\n"].concat().repeat(usize::try_from(records)?))
    }

    fn answers(&self, connection: &mut Connection) -> Result<u32> {
        // Each answer is one JSON object.
        connection.marks(b'{')
    }

    fn subscribe(&self, connection: &mut Connection, from: ReadFrom) -> Result<()> {
        let policy = if from == ReadFrom::Earliest { "all" } else { "new" };
        // A subject of its own, because the server goes on to send for earlier readers for a while.
        let to = format!("to-{:x}", Host::real().random.next_u64());
        let consumer = format!(
            r#"{{"stream_name":"load","config":{{"deliver_subject":"{to}","deliver_policy":"{policy}","ack_policy":"none","replay_policy":"instant"}}}}"#
        );
        // The answers to other connections are not for this one.
        connection.send(format!("UNSUB {ACKS}\r\nSUB {to} {RECORDS}\r\n").as_bytes())?;
        let subject = "$JS.API.CONSUMER.CREATE.load";
        if from == ReadFrom::Next {
            return request(connection, subject, &consumer);
        }
        // The answer would arrive among the records.
        connection.send(format!("PUB {subject} {}\r\n{consumer}\r\n", consumer.len()).as_bytes())
    }

    fn receive(&self, connection: &mut Connection) -> Result<[u8; 8]> {
        loop {
            let line = connection.line()?;
            if line.split(' ').nth(2) == Some(RECORDS) {
                return connection.value(length_of(&line)?);
            }
        }
    }
}

/// Sends a request to the server itself, and waits for the answer.
fn request(connection: &mut Connection, subject: &str, body: &str) -> Result<()> {
    let length = body.len();
    let command = format!("SUB made {MADE}\r\nPUB {subject} made {length}\r\n{body}\r\n");
    connection.send(command.as_bytes())?;
    loop {
        let line = connection.line()?;
        if line.starts_with("MSG made") {
            let answer = connection.bytes(length_of(&line)? + 2)?;
            let answer = String::from_utf8_lossy(&answer);
            // Each connection creates the stream; the first one succeeds.
            if answer.contains("\"error\"") && !answer.contains("already in use") {
                return Err(answer.into());
            }
            return connection.send(format!("UNSUB {MADE}\r\n").as_bytes());
        }
    }
}

/// The last word of a `MSG` line is the length of the message.
fn length_of(line: &str) -> Result<usize> {
    Ok(line.rsplit(' ').next().ok_or("a message has a length")?.parse()?)
}

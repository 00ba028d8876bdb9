//! A stream of Redis.

use std::io;
use std::path::Path;

use plimsoll_host::process::{Server, free_port};

use super::connection::Connection;
use super::ours::Result;
use super::peer::{Protocol, ReadFrom};

#[derive(Clone, Copy)]
pub(crate) struct Redis {
    /// When the server syncs its file: the setting `appendfsync`.
    pub(crate) sync: &'static str,
    /// Number of replicas. Each write ends with a wait for all of them.
    pub(crate) replicas: u32,
}

impl Redis {
    pub(crate) const ALONE: Self = Self { sync: "no", replicas: 0 };
}

impl Protocol for Redis {
    fn chunk(&self) -> u32 {
        if self.replicas == 0 { 64 } else { 1024 }
    }

    fn answers_chunks(&self) -> bool {
        self.replicas > 0
    }

    fn servers(&self, port: u16, folder: &Path) -> io::Result<Vec<Server>> {
        let server = |name: String, port: u16| -> io::Result<Server> {
            let data = folder.join(&name);
            std::fs::create_dir(&data)?;
            let (port, log) = (port.to_string(), folder.join(format!("{name}.log")));
            let server = Server::new(&name, Path::new("redis-server"), ["--dir"], log).with([data]);
            let server = server.with(["--port", &port, "--bind", "127.0.0.1", "--save", ""]);
            // Without rewriting the file, no process of the server can be left behind.
            let server = server.with(["--auto-aof-rewrite-percentage", "0"]);
            Ok(server.with(["--appendonly", "yes", "--appendfsync", self.sync]))
        };
        let mut servers = Vec::new();
        for number in 0..self.replicas {
            let replica = server(format!("replica-{number}"), free_port()?)?;
            servers.push(replica.with(["--replicaof", "127.0.0.1", &port.to_string()]));
        }
        // Otherwise it waits 5 s for more replicas before it sends them its data.
        servers.push(server("redis".to_owned(), port)?.with(["--repl-diskless-sync-delay", "0"]));
        Ok(servers)
    }

    fn open(&self, _connection: &mut Connection) -> Result<()> {
        Ok(())
    }

    fn store(&self, value: &[u8], records: u32) -> Result<Vec<u8>> {
        let length = value.len();
        let command = format!("*5\r\n$4\r\nXADD\r\n$4\r\nload\r\n$1\r\n*\r\n$1\r\nv\r\n${length}\r\n");
        let mut requests = [command.as_bytes(), value, b"\r\n"].concat().repeat(usize::try_from(records)?);
        if self.replicas > 0 {
            requests.extend_from_slice(format!("WAIT {} 0\r\n", self.replicas).as_bytes());
        }
        Ok(requests)
    }

    fn answers(&self, connection: &mut Connection) -> Result<u32> {
        // The answer to XADD is an id with its length, such as `$15`. The answer to WAIT is a number, such as `:2`.
        connection.marks(if self.replicas > 0 { b':' } else { b'$' })
    }

    fn subscribe(&self, connection: &mut Connection, from: ReadFrom) -> Result<()> {
        connection.position = match from {
            ReadFrom::Earliest => "0".to_owned(),
            ReadFrom::Next => {
                // The id of a new record is the position before the next one.
                connection.send(b"XADD load * v beginning\r\n")?;
                connection.line()?;
                connection.line()?
            }
        };
        Ok(())
    }

    fn receive(&self, connection: &mut Connection) -> Result<[u8; 8]> {
        if connection.count == 0 {
            let position = &connection.position;
            let request = format!("XREAD COUNT 2000 BLOCK 0 STREAMS load {position}\r\n");
            connection.send(request.as_bytes())?;
            // One stream, which is a pair of its name and its records.
            for _ in 0..4 {
                connection.line()?;
            }
            connection.count = connection.line()?.trim_start_matches('*').parse()?;
        }
        let (_pair, _id_length) = (connection.line()?, connection.line()?);
        connection.position = connection.line()?;
        let (_fields, _name_length, _name) = (connection.line()?, connection.line()?, connection.line()?);
        let length = connection.line()?.trim_start_matches('$').parse()?;
        connection.count = connection.count.saturating_sub(1);
        connection.value(length)
    }
}

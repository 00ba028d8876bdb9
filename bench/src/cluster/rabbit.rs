//! A stream of RabbitMQ, over AMQP 0-9-1 with confirms.
//! The specification: <https://www.rabbitmq.com/resources/specs/amqp0-9-1.pdf>.

use std::io;
use std::path::Path;

use plimsoll_host::process::{Server, free_port};

use super::connection::Connection;
use super::ours::Result;
use super::peer::{Protocol, ReadFrom};

/// The program in the package of Debian. The command in `PATH` would change to another user.
const PROGRAM: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";

/// Kinds of frames, and the byte after each frame.
const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;
const END: u8 = 0xCE;

/// Class and number of a method.
type Method = [u8; 4];
const START_OK: Method = [0, 10, 0, 11];
const TUNE: Method = [0, 10, 0, 30];
const TUNE_OK: Method = [0, 10, 0, 31];
const OPEN: Method = [0, 10, 0, 40];
const CLOSE: Method = [0, 10, 0, 50];
const CHANNEL_OPEN: Method = [0, 20, 0, 10];
const CHANNEL_CLOSE: Method = [0, 20, 0, 40];
const DECLARE: Method = [0, 50, 0, 10];
const QOS: Method = [0, 60, 0, 10];
const CONSUME: Method = [0, 60, 0, 20];
const PUBLISH: Method = [0, 60, 0, 40];
const ACK: Method = [0, 60, 0, 80];
const NACK: Method = [0, 60, 0, 120];
const CONFIRM: Method = [0, 85, 0, 10];

/// Records that the server sends ahead, and the records after which they are acknowledged.
const PREFETCH: u16 = 2000;
const READ_ACK_EVERY: u64 = 500;

#[derive(Clone, Copy)]
pub(crate) struct Rabbit;

impl Protocol for Rabbit {
    /// It is much slower than the others, and the whole run should stay short.
    const SHARE: u32 = 8;

    fn servers(&self, port: u16, folder: &Path) -> io::Result<Vec<Server>> {
        if !Path::new(PROGRAM).is_file() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let path = |name: &str| folder.join(name).display().to_string();
        write(&folder.join("rabbitmq.conf"), &format!("listeners.tcp.1 = 127.0.0.1:{port}\n"))?;
        write(&folder.join("plugins"), "[].\n")?;
        std::fs::create_dir(folder.join("home"))?;
        let (names, nodes) = (free_port()?.to_string(), free_port()?);
        let settings = [
            format!("HOME={}", path("home")),
            format!("RABBITMQ_NODENAME=bench{port}@localhost"),
            format!("RABBITMQ_MNESIA_BASE={}", path("data")),
            format!("RABBITMQ_ENABLED_PLUGINS_FILE={}", path("plugins")),
            format!("RABBITMQ_CONFIG_FILE={}", path("rabbitmq")),
            format!("RABBITMQ_PID_FILE={}", path("pid")),
            "RABBITMQ_LOGS=-".to_owned(),
            format!("RABBITMQ_DIST_PORT={nodes}"),
            format!("ERL_EPMD_PORT={names}"),
            "ERL_EPMD_ADDRESS=127.0.0.1".to_owned(),
            // Also the port for other nodes is only on the loopback interface.
            "ERL_FLAGS=-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}".to_owned(),
            // Then the script becomes the server, so that the server ends when this process is killed.
            "RUNNING_UNDER_SYSTEMD=true".to_owned(),
        ];
        // Erlang would start this one by itself, and leave it running.
        let register = ["-port", &names, "-address", "127.0.0.1"];
        let register = Server::new("epmd", Path::new("epmd"), register, folder.join("epmd.log"));
        let none = std::iter::empty::<&str>();
        let server = Server::new("rabbitmq", Path::new(PROGRAM), none, folder.join("rabbitmq.log"));
        Ok(vec![register, server.behind(["env"]).behind(settings)])
    }

    fn open(&self, connection: &mut Connection) -> Result<()> {
        connection.send(b"AMQP\0\0\x09\x01")?;
        frame(connection)?;
        let login = b"\0\0\0\0\x05PLAIN\0\0\0\x0c\0guest\0guest\x05en_US";
        let limits = call(connection, 0, START_OK, login, TUNE)?;
        // The limits of the server, and no heartbeats.
        let limits = [&TUNE_OK[..], limits.get(4..10).ok_or("no limits")?, b"\0\0"].concat();
        connection.send(&framed(METHOD, 0, &limits)?)?;
        call(connection, 0, OPEN, b"\x01/\0\0", ok(OPEN))?;
        call(connection, 1, CHANNEL_OPEN, b"\0", ok(CHANNEL_OPEN))?;
        // The third argument says that the queue is durable.
        let queue = [&b"\0\0\x04load\x02"[..], &table("x-queue-type", "stream")?].concat();
        call(connection, 1, DECLARE, &queue, ok(DECLARE))?;
        call(connection, 1, CONFIRM, b"\0", ok(CONFIRM)).map(drop)
    }

    fn store(&self, value: &[u8], records: u32) -> Result<Vec<u8>> {
        let publish = [&PUBLISH[..], b"\0\0\0\x04load\0"].concat();
        let length = u64::try_from(value.len())?.to_be_bytes();
        let header = [&b"\0\x3c\0\0"[..], &length, b"\0\0"].concat();
        let record = [framed(METHOD, 1, &publish)?, framed(HEADER, 1, &header)?, framed(BODY, 1, value)?];
        Ok(record.concat().repeat(usize::try_from(records)?))
    }

    fn answers(&self, connection: &mut Connection) -> Result<u32> {
        loop {
            let (_, payload) = frame(connection)?;
            if let Some(tag) = payload.strip_prefix(&ACK).and_then(|rest| rest.first_chunk()) {
                // The records are numbered from 1, and the server confirms them in order.
                let tag = u64::from_be_bytes(*tag);
                let new = tag.saturating_sub(connection.count);
                connection.count += new;
                if new > 0 {
                    return Ok(u32::try_from(new)?);
                }
            }
        }
    }

    fn subscribe(&self, connection: &mut Connection, from: ReadFrom) -> Result<()> {
        let qos = [&b"\0\0\0\0"[..], &PREFETCH.to_be_bytes(), b"\0"].concat();
        call(connection, 1, QOS, &qos, ok(QOS))?;
        let offset = if from == ReadFrom::Earliest { "first" } else { "next" };
        let consume = [&b"\0\0\x04load\0\0"[..], &table("x-stream-offset", offset)?].concat();
        call(connection, 1, CONSUME, &consume, ok(CONSUME))?;
        if from == ReadFrom::Next {
            // The server answers before it has looked for the end of the stream, but it takes one request after the
            // other.
            call(connection, 1, CONFIRM, b"\0", ok(CONFIRM))?;
        }
        Ok(())
    }

    fn receive(&self, connection: &mut Connection) -> Result<[u8; 8]> {
        loop {
            let (kind, payload) = frame(connection)?;
            if kind == BODY {
                connection.count += 1;
                if connection.count.is_multiple_of(READ_ACK_EVERY) {
                    let all_until = [&ACK[..], &connection.count.to_be_bytes(), b"\x01"].concat();
                    connection.send(&framed(METHOD, 1, &all_until)?)?;
                }
                return Ok(*payload.first_chunk().ok_or("a short record")?);
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "settings of another server")]
fn write(path: &Path, text: &str) -> io::Result<()> {
    std::fs::write(path, text)
}

/// The usual answer to a method is the next one.
fn ok([class_high, class, high, low]: Method) -> Method {
    [class_high, class, high, low + 1]
}

/// A table with one text.
fn table(key: &str, value: &str) -> Result<Vec<u8>> {
    let (key_length, value_length) = (u8::try_from(key.len())?, u32::try_from(value.len())?.to_be_bytes());
    let field = [&[key_length][..], key.as_bytes(), b"S", &value_length, value.as_bytes()].concat();
    Ok([&u32::try_from(field.len())?.to_be_bytes()[..], &field].concat())
}

fn framed(kind: u8, channel: u16, payload: &[u8]) -> Result<Vec<u8>> {
    let size = u32::try_from(payload.len())?.to_be_bytes();
    Ok([&[kind][..], &channel.to_be_bytes(), &size, payload, &[END]].concat())
}

/// Waits for a frame. Returns its kind and its payload.
fn frame(connection: &mut Connection) -> Result<(u8, Vec<u8>)> {
    let header = connection.bytes(7)?;
    let (kind, size) = (header[0], header.last_chunk().ok_or("a header has 7 bytes")?);
    let mut payload = connection.bytes(usize::try_from(u32::from_be_bytes(*size))? + 1)?;
    payload.pop();
    if kind == METHOD && [CLOSE, CHANNEL_CLOSE, NACK].iter().any(|refusal| payload.starts_with(refusal)) {
        return Err(format!("the server refuses: {}", String::from_utf8_lossy(&payload)).into());
    }
    Ok((kind, payload))
}

/// Sends a method and waits for its answer.
fn call(
    connection: &mut Connection,
    channel: u16,
    method: Method,
    arguments: &[u8],
    answer: Method,
) -> Result<Vec<u8>> {
    connection.send(&framed(METHOD, channel, &[&method[..], arguments].concat())?)?;
    loop {
        let (kind, payload) = frame(connection)?;
        if kind == METHOD && payload.starts_with(&answer) {
            return Ok(payload);
        }
    }
}

//! Other servers, and a minimal client for them, so that the benchmark measures the server: one connection, one
//! thread, the same bytes again and again.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_host::process::{Server, free_port};
use plimsoll_host::{Clock, Host};

use super::connection::Connection;
use super::ours::{BoxError, Result, value};
use super::paced::{PACED_RECORDS, Pace, age_us, pause};

/// Largest number of records in flight.
const WINDOW: u32 = 2048;
/// Longest time for a server to start, and to start again with its data.
const STARTED_WITHIN: Duration = Duration::from_secs(90);
/// Longest wait for an answer while a server starts, and afterwards.
const ANSWERED_WITHIN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Pause between two attempts to reach a server that starts.
const LOOK_PAUSE: Duration = Duration::from_millis(2);
/// Number of attempts to start a server, each on another port.
const STARTS_MAX: usize = 3;

enum Started<T> {
    Running(T),
    Missing,
    /// With the end of its log.
    Ended(String),
}

/// The first record that a reader gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFrom {
    Earliest,
    /// The next record that is stored.
    Next,
}

/// A server and its protocol.
pub(crate) trait Protocol: Copy {
    /// The server gets this many times fewer records than others.
    const SHARE: u32 = 1;

    /// Number of records in one write.
    fn chunk(&self) -> u32 {
        64
    }
    /// Returns whether a write has one answer. Otherwise each record has one.
    fn answers_chunks(&self) -> bool {
        false
    }
    /// Returns the processes, in the order of their start. Clients use the last one, which listens at `port` of the
    /// loopback interface. [`io::ErrorKind::NotFound`] means that the server is not installed.
    fn servers(&self, port: u16, folder: &Path) -> io::Result<Vec<Server>>;
    /// Prepares a new connection.
    fn open(&self, connection: &mut Connection) -> Result<()>;
    /// Returns requests that store the same record several times.
    fn store(&self, value: &[u8], records: u32) -> Result<Vec<u8>>;
    /// Waits for answers to [`Protocol::store`] and returns their number.
    fn answers(&self, connection: &mut Connection) -> Result<u32>;
    /// Begins to read.
    fn subscribe(&self, connection: &mut Connection, from: ReadFrom) -> Result<()>;
    /// Waits for the next record and returns the beginning of its value.
    fn receive(&self, connection: &mut Connection) -> Result<[u8; 8]>;
}

/// A server started for the benchmark, and its data. Both are removed when this is dropped.
pub(crate) struct Peer<P> {
    servers: Vec<Server>,
    folder: PathBuf,
    port: u16,
    protocol: P,
    clock: Clock,
    answered_within: Duration,
}

/// Starts a server and measures it. If that fails, prints the reason and returns `None`, so that the others are still
/// measured.
pub(crate) fn measured<P: Protocol, T>(
    name: &str,
    protocol: P,
    measure: impl FnOnce(&mut Peer<P>) -> Result<T>,
) -> Option<T> {
    or_skipped(name, measure(&mut started(name, protocol)?))
}

/// Starts a server, or prints the reason why it is skipped.
pub(crate) fn started<P: Protocol>(name: &str, protocol: P) -> Option<Peer<P>> {
    or_skipped(name, Peer::start(protocol).and_then(|peer| Ok(peer.ok_or("its server is not installed")?)))
}

pub(crate) fn or_skipped<T>(name: &str, result: Result<T>) -> Option<T> {
    // `scripts/bench` shows one line.
    let print = |error: &BoxError| println!("SKIPPED {name}: {}", error.to_string().replace('\n', " | "));
    result.inspect_err(print).ok()
}

impl<P: Protocol> Peer<P> {
    /// Returns `None` when the server is not installed.
    fn start(protocol: P) -> Result<Option<Self>> {
        let mut reason = String::new();
        for _ in 0..STARTS_MAX {
            match Self::start_once(protocol)? {
                Started::Running(peer) => return Ok(Some(peer)),
                Started::Missing => return Ok(None),
                // Perhaps another process has taken the port in the meantime.
                Started::Ended(why) => reason = why,
            }
        }
        Err(reason.into())
    }

    fn start_once(protocol: P) -> Result<Started<Self>> {
        let host = Host::real();
        let folder = std::env::temp_dir().join(format!("plimsoll-peer-{:016x}", host.random.next_u64()));
        std::fs::create_dir(&folder)?;
        let (port, clock, answered_within) = (free_port()?, host.clock, ANSWERED_WITHIN.0);
        let mut peer = Self { servers: Vec::new(), folder, port, protocol, clock, answered_within };
        match peer.start_servers() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Started::Missing),
            result => result?,
        }
        let began = peer.clock.now();
        while let Err(error) = peer.one_by_one(1, 16) {
            if let Err(ended) = peer.servers.iter_mut().try_for_each(Server::check_alive) {
                return Ok(Started::Ended(ended.to_string()));
            }
            if peer.clock.now().saturating_sub(began) > STARTED_WITHIN {
                return Err(format!("a server does not start: {error}").into());
            }
            pause(LOOK_PAUSE);
        }
        peer.answered_within = ANSWERED_WITHIN.1;
        Ok(Started::Running(peer))
    }

    fn start_servers(&mut self) -> io::Result<()> {
        self.servers = self.protocol.servers(self.port, &self.folder)?;
        self.servers.iter_mut().try_for_each(Server::start)
    }

    /// The process id of the server that clients use.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.servers.last().and_then(Server::pid)
    }

    /// Kills the server (`kill -9`), starts it again, and returns the time until it has given the first record.
    pub(crate) fn recover(&mut self) -> Result<Duration> {
        self.answered_within = ANSWERED_WITHIN.0;
        let began = self.clock.now();
        let server = self.servers.last_mut().ok_or("there is no server")?;
        server.kill();
        server.start()?;
        while let Err(error) = self.read(1) {
            if self.clock.now().saturating_sub(began) > STARTED_WITHIN {
                return Err(format!("a server does not start again: {error}").into());
            }
            pause(LOOK_PAUSE);
        }
        Ok(self.clock.now().saturating_sub(began))
    }

    fn connect(&self) -> Result<Connection> {
        let mut connection = Connection::open(self.port, self.answered_within)?;
        self.protocol.open(&mut connection)?;
        Ok(connection)
    }

    /// Stores records as fast as possible, and awaits the answers to all.
    pub(crate) fn produce(&self, records: u32, bytes: usize) -> Result<Duration> {
        let mut connection = self.connect()?;
        let chunk = self.protocol.chunk();
        let request = self.protocol.store(&value(bytes), chunk)?;
        let records_of_answer = if self.protocol.answers_chunks() { chunk } else { 1 };
        let began = self.clock.now();
        let (mut sent, mut answered) = (0u32, 0);
        while answered < records {
            if sent < records && sent.saturating_sub(answered) < WINDOW {
                connection.send(&request)?;
                sent += chunk;
            } else {
                answered += self.protocol.answers(&mut connection)? * records_of_answer;
            }
        }
        Ok(self.clock.now().saturating_sub(began))
    }

    /// Stores one record after the other. Returns the latency of each in microseconds.
    pub(crate) fn one_by_one(&self, records: u32, bytes: usize) -> Result<Vec<f64>> {
        let mut connection = self.connect()?;
        let request = self.protocol.store(&value(bytes), 1)?;
        let mut times = Vec::new();
        for _ in 0..records {
            let began = self.clock.now();
            connection.send(&request)?;
            self.protocol.answers(&mut connection)?;
            times.push(self.clock.now().saturating_sub(began).as_secs_f64() * 1e6);
        }
        Ok(times)
    }

    /// Reads the first records.
    pub(crate) fn read(&self, records: u32) -> Result<Duration> {
        let mut connection = self.connect()?;
        let began = self.clock.now();
        self.protocol.subscribe(&mut connection, ReadFrom::Earliest)?;
        for _ in 0..records {
            self.protocol.receive(&mut connection)?;
        }
        Ok(self.clock.now().saturating_sub(began))
    }

    /// Returns the latency of each record from a producer to a consumer, in microseconds.
    pub(crate) fn end_to_end(&self) -> Result<Vec<f64>>
    where
        P: Send + 'static,
    {
        let (mut reader, mut writer) = (self.connect()?, self.connect()?);
        self.protocol.subscribe(&mut reader, ReadFrom::Next)?;
        let (protocol, clock) = (self.protocol, self.clock.clone());
        let sending = async move {
            if let Err(error) = send_paced(&protocol, &mut writer, &clock) {
                // The consumer then waits in vain, and the measurement fails.
                eprintln!("the producer has ended: {error}");
            }
        };
        // The thread ends after the last record.
        drop(Host::real().tasks.spawn_thread("producer", move || Box::pin(sending)));
        let mut times = Vec::new();
        for _ in 0..PACED_RECORDS {
            times.push(age_us(&self.clock, self.protocol.receive(&mut reader)?));
        }
        Ok(times)
    }
}

fn send_paced(protocol: &impl Protocol, writer: &mut Connection, clock: &Clock) -> Result<()> {
    let mut pace = Pace::new(clock);
    let mut answered = 0;
    for number in 0..PACED_RECORDS {
        let request = protocol.store(pace.value(number), 1)?;
        writer.send(&request)?;
        // The answers are taken in groups and long after their requests, so that this thread does not wait for them.
        while number > answered + WINDOW {
            answered += protocol.answers(writer)?;
        }
    }
    // Closing a connection with unread answers resets it. A server that lags would lose the last records.
    while answered < PACED_RECORDS {
        answered += protocol.answers(writer)?;
    }
    Ok(())
}

impl<P> Drop for Peer<P> {
    fn drop(&mut self) {
        for server in self.servers.iter_mut().rev() {
            server.kill();
        }
        drop(std::fs::remove_dir_all(&self.folder));
    }
}

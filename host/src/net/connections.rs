//! Counts the accepted connections, and limits them. A port that strangers flood leaves descriptors for the files
//! of the process and for its other ports.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::saturate;
use rustix::process::{Resource, getrlimit};

use super::network;
use crate::clock::Clock;
use crate::log_budget::{Key, LogBudget};

/// With fewer connections, a port would have no place for a newcomer.
const CONNECTIONS_MIN: u64 = 16;
/// Ports of a process: gRPC of a controller and of a storage node, Kafka clients, and monitoring. Each has its share of
/// the descriptors, so a port that is full takes none from the others.
const PORTS: u64 = 4;
/// Descriptors that connections leave for files; at most half of all.
const FILES: u64 = 256;
/// A connection that found no descriptor or no place is told for this time.
const SHORTAGE_TOLD: Duration = Duration::from_secs(10);

/// Largest numbers of open connections of each port, as the operator has set them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The setting `connections_max`.
    pub port: u64,
    /// The setting `connections_per_address_max`. An IPv6 network of 64 bits counts as one address.
    pub address: u64,
}

impl ConnectionLimits {
    /// The limits without settings.
    pub const DEFAULT: Self = Self { port: 4096, address: 1024 };

    /// Checks the values.
    ///
    /// # Errors
    /// A message that names the keys.
    pub fn check(self) -> Result<(), String> {
        if self.port.min(self.address) < CONNECTIONS_MIN {
            return Err(format!(
                "connections_max and connections_per_address_max must be at least {CONNECTIONS_MIN}"
            ));
        }
        Ok(())
    }
}

/// Counts of accepted connections. Clones share them.
#[derive(Clone, Debug)]
pub struct Connections {
    counts: Arc<Counts>,
    pub(super) wanted: ConnectionLimits,
}

#[derive(Debug)]
struct Counts {
    accepted: AtomicU64,
    closed: AtomicU64,
    /// By [`Refusal`].
    refused: [AtomicU64; 3],
    /// Ports that have used up their share of the descriptors, for one address or for all.
    ports_short: AtomicU64,
    /// Last time at which a connection found no descriptor.
    short_at: Mutex<Option<Duration>>,
    /// Last time at which a connection was beyond the limit of a setting, and the key of that setting.
    beyond_setting: Mutex<Option<(Duration, &'static str)>>,
    log: LogBudget,
    clock: Clock,
}

/// Reason for which a connection is closed before it is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Too many are open.
    Limit,
    /// The handshake of TLS failed.
    Tls,
    /// The client sent nothing, or too little to begin.
    Silent,
}

impl Refusal {
    /// All reasons, with their names in metrics.
    pub const ALL: [(Self, &'static str); 3] =
        [(Self::Limit, "limit"), (Self::Tls, "tls"), (Self::Silent, "silent")];

    fn index(self) -> usize {
        match self {
            Self::Limit => 0,
            Self::Tls => 1,
            Self::Silent => 2,
        }
    }
}

impl Default for Connections {
    fn default() -> Self {
        let counts = Counts {
            accepted: AtomicU64::new(0),
            closed: AtomicU64::new(0),
            refused: Default::default(),
            ports_short: AtomicU64::new(0),
            short_at: Mutex::new(None),
            beyond_setting: Mutex::new(None),
            log: LogBudget::new(),
            clock: Clock::real(),
        };
        Self { counts: Arc::new(counts), wanted: ConnectionLimits::DEFAULT }
    }
}

impl Connections {
    /// Connections that are open now.
    pub fn open(&self) -> u64 {
        // Read `closed` first. Otherwise more connections may seem closed than accepted.
        let closed = self.counts.closed.load(Ordering::Acquire);
        self.accepted().saturating_sub(closed)
    }

    /// All connections so far that were served.
    pub fn accepted(&self) -> u64 {
        self.counts.accepted.load(Ordering::Acquire)
    }

    /// Connections so far that were closed for this reason.
    pub fn refused(&self, why: Refusal) -> u64 {
        self.counts.refused[why.index()].load(Ordering::Relaxed)
    }

    /// True if a port takes no more connections, or refused one lately, because the process may open too few files.
    pub fn lack_descriptors(&self) -> bool {
        let short_at = *self.counts.short_at.lock().ignore_poison();
        self.counts.ports_short.load(Ordering::Acquire) > 0
            || short_at.is_some_and(|at| self.counts.clock.now().saturating_sub(at) < SHORTAGE_TOLD)
    }

    /// The setting whose limit has lately made a port refuse a connection.
    pub fn refusing_setting(&self) -> Option<&'static str> {
        let (at, key) = (*self.counts.beyond_setting.lock().ignore_poison())?;
        (self.counts.clock.now().saturating_sub(at) < SHORTAGE_TOLD).then_some(key)
    }

    /// Number of descriptors that stay free if all ports of this process are full.
    pub fn files_beside(&self) -> u64 {
        files_beside(getrlimit(Resource::Nofile).current, self.wanted)
    }

    /// Notes that a connection found no descriptor.
    pub(super) fn note_shortage(&self) {
        *self.counts.short_at.lock().ignore_poison() = Some(self.counts.clock.now());
    }

    /// Counts a refused connection, and logs it within the budget. Events of the same `kind` share a line.
    pub(super) fn refuse(
        &self,
        why: Refusal,
        kind: &'static str,
        from: Option<SocketAddr>,
        cause: &dyn Display,
    ) {
        self.counts.refused[why.index()].fetch_add(1, Ordering::Relaxed);
        let key = Key::new("connections", "", kind);
        if let Some(suppressed) = self.counts.log.report(key, self.counts.clock.now()) {
            let from = from.map_or_else(|| "an unknown address".to_owned(), |from| from.to_string());
            tracing::warn!(suppressed, "closed a connection from {from}: {cause}");
        }
    }
}

/// Largest numbers of open connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limits {
    /// Of all ports of the process.
    all: u64,
    port: u64,
    address: u64,
    /// Of one port, while their clients have not begun yet. Good clients begin within milliseconds.
    newcomers: u64,
}

impl Limits {
    /// Limits for a process that may open so many files.
    fn of(files: Option<u64>, wanted: ConnectionLimits) -> Self {
        let all = files.map_or(u64::MAX, |files| files - FILES.min(files / 2));
        let port = wanted.port.min(all / PORTS);
        let address = wanted.address.min(if port < wanted.port { port / 2 } else { port });
        Self { all, port, address, newcomers: port / 8 }
    }

    /// True if these connections of a port reach a limit that more descriptors would raise.
    fn lack_descriptors(self, wanted: ConnectionLimits, open: &BTreeMap<Option<IpAddr>, u64>) -> bool {
        self.port < wanted.port
            && (open.values().sum::<u64>() >= self.port
                || (self.address < wanted.address && open.values().any(|same| *same >= self.address)))
    }
}

fn files_beside(files: Option<u64>, wanted: ConnectionLimits) -> u64 {
    files.unwrap_or(u64::MAX) - PORTS * Limits::of(files, wanted).port
}

/// The connections of one port, by network. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Places {
    connections: Connections,
    limits: Limits,
    open: Arc<Mutex<BTreeMap<Option<IpAddr>, u64>>>,
}

/// The place of an open connection. Dropping it frees the place, and counts the connection as closed.
#[derive(Debug)]
pub(super) struct Place {
    places: Places,
    from: Option<IpAddr>,
}

impl Places {
    /// Places of a port of this process, none of which is taken.
    pub(super) fn new(connections: Connections) -> Self {
        let limits = Limits::of(getrlimit(Resource::Nofile).current, connections.wanted);
        Self { connections, limits, open: Arc::default() }
    }

    pub(super) fn connections(&self) -> &Connections {
        &self.connections
    }

    /// Largest number of connections whose clients have not begun yet.
    pub(super) fn newcomers_max(&self) -> usize {
        saturate::<usize>(self.limits.newcomers)
    }

    /// Takes a place for a connection from this address. `None` if there is none.
    pub(super) fn enter(&self, from: Option<IpAddr>) -> Option<Place> {
        let from = from.map(network);
        let Limits { all, port, address, .. } = self.limits;
        let mut open = self.open.lock().ignore_poison();
        let same = open.get(&from).copied().unwrap_or(0);
        let is_port_full = open.values().sum::<u64>() >= port;
        if same >= address || is_port_full || self.connections.open() >= all {
            if self.limits.lack_descriptors(self.connections.wanted, &open) || self.connections.open() >= all
            {
                self.connections.note_shortage();
            } else {
                let key = if is_port_full { "connections_max" } else { "connections_per_address_max" };
                let counts = &self.connections.counts;
                *counts.beyond_setting.lock().ignore_poison() = Some((counts.clock.now(), key));
            }
            return None;
        }
        self.change(&mut open, |open| *open.entry(from).or_default() += 1);
        self.connections.counts.accepted.fetch_add(1, Ordering::AcqRel);
        Some(Place { places: self.clone(), from })
    }

    /// Changes the open connections, and counts this port as short of descriptors while it is.
    fn change(
        &self,
        open: &mut BTreeMap<Option<IpAddr>, u64>,
        change: impl FnOnce(&mut BTreeMap<Option<IpAddr>, u64>),
    ) {
        let was_short = self.limits.lack_descriptors(self.connections.wanted, open);
        change(open);
        let ports_short = &self.connections.counts.ports_short;
        let is_short = self.limits.lack_descriptors(self.connections.wanted, open);
        if is_short && !was_short {
            ports_short.fetch_add(1, Ordering::AcqRel);
        } else if was_short && !is_short {
            ports_short.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

impl Place {
    /// True if more than a quarter of the places is taken, of this address or of the port.
    pub(super) fn is_crowded(&self) -> bool {
        let Limits { port, address, .. } = self.places.limits;
        let open = self.places.open.lock().ignore_poison();
        open.get(&self.from).is_some_and(|same| *same > address / 4) || open.values().sum::<u64>() > port / 4
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.connections.counts.closed.fetch_add(1, Ordering::AcqRel);
        let mut open = self.places.open.lock().ignore_poison();
        self.places.change(&mut open, |open| match open.get_mut(&self.from) {
            Some(same) if *same > 1 => *same -= 1,
            Some(_) | None => drop(open.remove(&self.from)),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_port_lacks_descriptors_only_if_more_of_them_would_help() {
        for (files, addresses, is_short) in [(256, 1, true), (256, 4, true), (1 << 20, 1, false)] {
            let connections = Connections::default();
            let limits = Limits::of(Some(files), ConnectionLimits::DEFAULT);
            let places = Places { connections: connections.clone(), limits, open: Arc::default() };
            let from = |at: u64| Some(IpAddr::from([10, 0, 0, u8::try_from(at % addresses).unwrap()]));
            let most = if addresses == 1 { limits.address } else { limits.port };
            let mut open: Vec<_> = (0..most).map(|at| places.enter(from(at)).unwrap()).collect();
            assert_eq!(connections.lack_descriptors(), is_short, "{files} files, {addresses} addresses");
            open.pop();
            assert!(!connections.lack_descriptors());
            open.extend(places.enter(from(most - 1)));
            assert!(places.enter(from(0)).is_none());
            drop(open);
            assert_eq!(connections.lack_descriptors(), is_short, "a refusal is told for a while");
            assert_eq!(connections.refusing_setting(), (!is_short).then_some("connections_per_address_max"));
        }
    }

    #[test]
    fn the_settings_let_one_address_take_a_whole_port() {
        let wanted = ConnectionLimits { port: 20_000, address: 20_000 };
        let connections = Connections { wanted, ..Connections::default() };
        let limits = Limits::of(Some(1 << 20), wanted);
        let places = Places { connections: connections.clone(), limits, open: Arc::default() };
        let open: Vec<_> = (0..20_000).map_while(|_| places.enter(None)).collect();
        assert_eq!((open.len(), connections.refusing_setting()), (20_000, None));
        assert!(places.enter(None).is_none());
        assert_eq!(connections.refusing_setting(), Some("connections_max"));
    }

    #[test]
    fn a_dropped_connection_is_no_longer_open() {
        let places = Places::new(Connections::default());
        let (one, _two) = (places.enter(None), places.enter(None));
        drop(one);
        assert_eq!((places.connections.open(), places.connections.accepted()), (1, 2));
    }

    #[test]
    fn connections_leave_descriptors_for_files_and_for_other_ports() {
        let limits = |all, port, address, newcomers| Limits { all, port, address, newcomers };
        for (files, expected) in [
            (Some(1_048_576), limits(1_048_320, 4096, 1024, 512)),
            (None, limits(u64::MAX, 4096, 1024, 512)),
            (Some(1024), limits(768, 192, 96, 24)),
            (Some(256), limits(128, 32, 16, 4)),
        ] {
            assert_eq!(Limits::of(files, ConnectionLimits::DEFAULT), expected, "{files:?}");
        }
        assert_eq!(
            [256, 1024, 16_640, 20_000].map(|files| files_beside(Some(files), ConnectionLimits::DEFAULT)),
            [128, 256, 256, 3616]
        );
    }

    #[test]
    fn places_are_limited_and_come_back() {
        let limits = Limits { all: 8, port: 6, address: 3, newcomers: 1 };
        let port = |connections: &Connections| Places { limits, ..Places::new(connections.clone()) };
        let connections = Connections::default();
        let (first, second) = (port(&connections), port(&connections));
        let (here, there) = (Some([127, 0, 0, 1].into()), Some([10, 0, 0, 1].into()));
        let mut places: Vec<_> = (0..4).filter_map(|_| first.enter(here)).collect();
        assert_eq!(places.len(), 3, "one address does not take everything");
        places.extend((0..4).filter_map(|_| first.enter(there)));
        assert_eq!(places.len(), 6);
        assert!(first.enter(None).is_none(), "the port is full");
        places.extend((0..4).filter_map(|_| second.enter(there)));
        assert_eq!(places.len(), 8, "the process is full");
        places.remove(0);
        assert!(first.enter(here).is_some());
        drop(places);
        assert!(first.open.lock().expect("no panic").is_empty());
        assert_eq!(connections.open(), 0);
    }

    #[test]
    fn a_customer_with_many_addresses_gets_the_places_of_one() {
        let limits = Limits { all: 8, port: 6, address: 3, newcomers: 1 };
        let port = Places { limits, ..Places::new(Connections::default()) };
        let from = |last: u16| Some(IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, last]));
        let places: Vec<_> = (0..6).filter_map(|last| port.enter(from(last))).collect();
        assert_eq!(places.len(), 3);
    }

    #[test]
    fn a_refused_connection_is_counted_by_its_reason() {
        let connections = Connections::default();
        for _ in 0..3 {
            connections.refuse(Refusal::Tls, "slow", None, &"it was slow");
        }
        assert_eq!(Refusal::ALL.map(|(why, _)| connections.refused(why)), [0, 3, 0]);
    }
}

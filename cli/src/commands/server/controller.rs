//! `plimsoll controller run`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use plimsoll_controller::notify::NotifySettings;
use plimsoll_controller::raft_runtime::StartError;
use plimsoll_controller::raft_runtime::journal::JournalSettings;
use plimsoll_controller::{Controller, ControllerError, ControllerSettings};
use plimsoll_host::config::{Address, ByteSize, Secret, Span};
use plimsoll_host::net::ConnectionLimits;
use plimsoll_host::{BindError, Host, HttpUrl, Listener, TlsFiles, WebAuthorities};
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ControllerId, SpuId};
use serde::{Deserialize, Serialize};

use super::http::{Endpoint, MONITORING, Part};
use super::keys::{CONNECTIONS_MAX, CONNECTIONS_PER_ADDRESS_MAX, Key, KeyArgs, Keys, Kind, key, notify, tls};
use super::secured::{named, secured};
use super::signals::Signals;
use super::store_process::store_program;
use super::{KILLED_WAIT_MAX, LogArgs};
use crate::exit::{Code, Failure, Outcome};

/// Timeout for handing over the leadership when a controller stops.
pub(super) const HAND_OVER_MAX: Duration = Duration::from_secs(5);
pub(super) const LISTEN_DEFAULT: &str = "127.0.0.1:7001";

/// Flags of a controller.
#[derive(Debug, Args)]
pub(crate) struct ControllerRunArgs {
    #[command(flatten)]
    keys: KeyArgs<ControllerFile>,
    #[command(flatten)]
    log: LogArgs,
}

/// The configuration file of a controller; [`KEYS`] says what each key means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ControllerFile {
    pub(super) id: u64,
    pub(super) data_dir: PathBuf,
    pub(super) listen: Option<String>,
    pub(super) advertise: Option<String>,
    pub(super) controllers: Vec<String>,
    pub(super) bootstrap: bool,
    pub(super) join: bool,
    pub(super) feature_level: u32,
    pub(super) first_admin: Option<String>,
    pub(super) join_token: Option<Secret>,
    pub(super) spus: BTreeSet<u32>,
    pub(super) peer_token: Option<Secret>,
    pub(super) journal_bytes: ByteSize,
    pub(super) disk_full_bytes: ByteSize,
    pub(super) tick: Span,
    pub(super) election_tick: usize,
    pub(super) heartbeat_tick: usize,
    pub(super) propose_timeout: Span,
    pub(super) read_timeout: Span,
    pub(super) placement_wait: Span,
    pub(super) leader_move_interval: Span,
    pub(super) replica_moves_max: u32,
    pub(super) relief_after: Span,
    pub(super) rebuild_after: Span,
    pub(super) move_bytes_per_second: ByteSize,
    pub(super) balance_replicas: bool,
    pub(super) no_rebalance: bool,
    pub(super) suspect_after: Span,
    pub(super) confirm: Span,
    pub(super) mass_hold: Span,
    pub(super) mass_window: Span,
    pub(super) join_age: Span,
    pub(super) volume_stalled_after: Span,
    pub(super) node_stalled_after: Span,
    pub(super) stall_hold: Span,
    pub(super) stall_hold_max: Span,
    pub(super) connections_max: u64,
    pub(super) connections_per_address_max: u64,
    pub(super) http_listen: Option<String>,
    pub(super) monitoring: bool,
    #[serde(deserialize_with = "HttpUrl::list")]
    pub(super) alertmanager: Vec<HttpUrl>,
    #[serde(deserialize_with = "HttpUrl::list")]
    pub(super) webhook: Vec<HttpUrl>,
    pub(super) pending_for: Span,
    pub(super) resend_every: Span,
    pub(super) notify_timeout: Span,
    pub(super) notify_ca: Option<PathBuf>,
    pub(super) tls_ca: Option<PathBuf>,
    pub(super) tls_cert: Option<PathBuf>,
    pub(super) tls_key: Option<PathBuf>,
    pub(super) tls_server_names: Vec<String>,
    pub(super) tls_optional: bool,
    pub(super) tls_crl: Option<PathBuf>,
}

const KEYS: &[Key] = &[
    key("id", Kind::Number, "1", "Number of this controller").absent("that of advertise in controllers"),
    key("data_dir", Kind::Dir, "required", "The data directory"),
    key("listen", Kind::Address, "", "Address to listen on")
        .absent("its address in controllers, else 127.0.0.1:7001"),
    key("advertise", Kind::Address, "", "Address at which everyone else reaches this controller")
        .absent("its address in controllers, else listen"),
    key(
        "controllers",
        Kind::Controllers,
        "",
        "Address of a controller; repeat it for each, also this one, and give every process the same list",
    )
    .flag("controller")
    .absent("only this controller"),
    key(
        "bootstrap",
        Kind::Switch,
        "",
        "Creates a new cluster if the data directory is empty; needed at the first start, ignored later",
    ),
    key(
        "join",
        Kind::Switch,
        "",
        "Lets a controller with an empty data directory join a cluster by `controller add`; ignored later",
    ),
    key("feature_level", Kind::Number, "15", "Feature level of a new cluster, 15 or 16; ignored later"),
    key(
        "first_admin",
        Kind::Text,
        "",
        "Makes this user the administrator if the cluster has never had permissions, so a new cluster is closed from its start; give every controller the same",
    )
    .absent("none"),
    key("join_token", Kind::Secret, "", "Shared secret that storage nodes need to register")
        .absent("none: every node may register"),
    key(
        "spus",
        Kind::Numbers,
        "",
        "A storage node that may register; repeat it for each, and give every controller the same list",
    )
    .flag("spu")
    .absent("none: every node may register"),
    key(
        "peer_token",
        Kind::Secret,
        "",
        "Shared secret with which controllers authenticate each other; the same on each",
    )
    .absent("none"),
    key(
        "journal_bytes",
        Kind::Size,
        "1MiB; at most 1GiB",
        "Size of each of the two journal files; it limits the metadata. A start enlarges smaller files",
    ),
    key(
        "disk_full_bytes",
        Kind::Size,
        "1MiB",
        "Free disk space below which nobody can add topics, partitions or replicas, until twice as much is free",
    ),
    key("tick", Kind::Span, "10ms", "Unit of time for election_tick and heartbeat_tick"),
    key(
        "election_tick",
        Kind::Number,
        "2 x heartbeat_tick; at most suspect_after / 4 in ticks",
        "Ticks without a leader before an election; the real wait is random, up to twice as long",
    ),
    key("heartbeat_tick", Kind::Number, "1", "Ticks between two heartbeats of the leading controller"),
    key(
        "propose_timeout",
        Kind::Span,
        "1s",
        "How long the controller waits for a change to commit; after that the outcome is unknown",
    ),
    key("read_timeout", Kind::Span, "100ms", "How long a read waits for a majority to confirm the leader"),
    key(
        "placement_wait",
        Kind::Span,
        "100ms; at most 10s",
        "How long the creation of a topic waits for storage nodes to join",
    ),
    key("leader_move_interval", Kind::Span, "50ms", "Pause between two planned moves of partition leaders"),
    key(
        "replica_moves_max",
        Kind::Number,
        "0: no automatic moves",
        "Most partitions that move at the same time; as many again may move to end an outage",
    ),
    key(
        "relief_after",
        Kind::Span,
        "1s",
        "How long a volume must be short of space, or racks or volumes be used badly, before replicas move; a partition that read-only volumes stop waits at most 3 s",
    ),
    key("rebuild_after", Kind::Span, "1s", "How long a storage node must be offline, or a volume failed, before its replicas are copied anew elsewhere"),
    key("move_bytes_per_second", Kind::Size, "0: no limit", "Rate at which one storage node copies replicas for automatic moves"),
    key(
        "balance_replicas",
        Kind::Switch,
        "",
        "Moves replicas, one at a time, to volumes that are used less, such as those of a new node; false in the file turns that off",
    ),
    key(
        "no_rebalance",
        Kind::Switch,
        "",
        "Leaves leaders and replicas in place unless a fault or a command needs a move: no leadership returns to the first replica, and `balance_replicas` is off",
    ),
    key("suspect_after", Kind::Span, "6s", "Time without heartbeats after which a storage node is suspect"),
    key("confirm", Kind::Span, "3s", "How long the controllers probe a suspect node before it is offline"),
    key(
        "mass_hold",
        Kind::Span,
        "0s",
        "Extra time before silent nodes count as offline if many are silent together",
    ),
    key(
        "mass_window",
        Kind::Span,
        "suspect_after + confirm",
        "Nodes that fall silent within this time count as silent together",
    ),
    key(
        "join_age",
        Kind::Span,
        "below suspect_after",
        "How long a joining node must send heartbeats before it is online",
    ),
    key("volume_stalled_after", Kind::Span, "1s", "Time without progress after which a volume is stalled"),
    key(
        "node_stalled_after",
        Kind::Span,
        "above volume_stalled_after",
        "Time without progress on any volume after which a storage node is offline",
    ),
    key(
        "stall_hold",
        Kind::Span,
        "100ms",
        "How long a stalled volume must make progress before it is used again; doubles with each stall",
    ),
    key("stall_hold_max", Kind::Span, "stall_hold", "Upper limit of stall_hold"),
    CONNECTIONS_MAX,
    CONNECTIONS_PER_ADDRESS_MAX,
    key("http_listen", Kind::Address, "", "Address on which the process serves metrics and health over HTTP")
        .absent("none"),
    MONITORING,
    notify::ALERTMANAGER,
    notify::WEBHOOK,
    notify::PENDING_FOR,
    notify::RESEND_EVERY,
    notify::NOTIFY_TIMEOUT,
    notify::NOTIFY_CA,
    tls::CA,
    tls::CERT,
    tls::KEY,
    tls::SERVER_NAMES,
    tls::OPTIONAL,
    tls::CRL,
];

impl Keys for ControllerFile {
    fn keys() -> Vec<Key> {
        KEYS.to_vec()
    }
}

impl Default for ControllerFile {
    fn default() -> Self {
        let ControllerSettings { raft, session, journal, .. } =
            ControllerSettings::new(ControllerId(0), BTreeMap::new());
        let liveness = session.liveness;
        Self {
            id: 0,
            data_dir: PathBuf::new(),
            listen: None,
            advertise: None,
            controllers: Vec::new(),
            bootstrap: false,
            join: false,
            feature_level: raft.feature_level.to_wire(),
            first_admin: None,
            join_token: None,
            spus: BTreeSet::new(),
            peer_token: None,
            journal_bytes: ByteSize(journal.file_bytes),
            disk_full_bytes: ByteSize(raft.disk_full_bytes),
            tick: Span(raft.tick),
            election_tick: raft.election_tick,
            heartbeat_tick: raft.heartbeat_tick,
            propose_timeout: Span(session.propose_timeout),
            read_timeout: Span(session.read_timeout),
            placement_wait: Span(session.placement_wait),
            leader_move_interval: Span(session.leader_move_interval),
            replica_moves_max: session.moves.moves_max,
            relief_after: Span(session.moves.relief_after),
            rebuild_after: Span(session.moves.rebuild_after),
            move_bytes_per_second: ByteSize(session.moves.bytes_per_second),
            balance_replicas: session.moves.balances,
            no_rebalance: !session.returns_leaders,
            suspect_after: Span(liveness.suspect_after),
            confirm: Span(liveness.confirm),
            mass_hold: Span(liveness.mass_hold),
            mass_window: Span(liveness.mass_window),
            join_age: Span(liveness.join_age),
            volume_stalled_after: Span(liveness.volume_stalled_after),
            node_stalled_after: Span(liveness.node_stalled_after),
            stall_hold: Span(liveness.stall_hold),
            stall_hold_max: Span(liveness.stall_hold_max),
            connections_max: ConnectionLimits::DEFAULT.port,
            connections_per_address_max: ConnectionLimits::DEFAULT.address,
            http_listen: None,
            monitoring: false,
            alertmanager: Vec::new(),
            webhook: Vec::new(),
            pending_for: Span(session.notify.pending_for),
            resend_every: Span(session.notify.resend_every),
            notify_timeout: Span(session.notify.timeout),
            notify_ca: None,
            tls_ca: None,
            tls_cert: None,
            tls_key: None,
            tls_server_names: Vec::new(),
            tls_optional: false,
            tls_crl: None,
        }
    }
}

/// Settings, data directory, listen address and authorities of receivers with which a controller starts.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) settings: ControllerSettings,
    pub(super) data_dir: PathBuf,
    pub(super) listen: String,
    pub(super) web: WebAuthorities,
}

impl Plan {
    /// The address at which others reach this controller.
    pub(super) fn advertised(&self) -> &str {
        self.settings.raft.peers.get(&self.settings.raft.id).unwrap_or(&self.listen)
    }

    /// Takes the port. If the system chooses it, the plan has the real one afterwards.
    pub(super) async fn bind(&mut self, host: &Host) -> Result<Listener, Failure> {
        let ends = host.clock.now() + KILLED_WAIT_MAX;
        let listener = loop {
            match host.network.bind(&self.listen).await {
                Err(BindError::AddressInUse { .. }) if host.clock.now() < ends => {
                    host.clock.sleep(Duration::from_millis(20)).await;
                }
                bound => break bound?,
            }
        };
        if let Some(name) = self.listen.strip_suffix(":0") {
            let bound = format!("{name}:{}", listener.local_addr()?.port());
            if self.advertised() == self.listen {
                self.settings.raft.peers.insert(self.settings.raft.id, bound.clone());
            }
            self.listen = bound;
        }
        Ok(listener)
    }
}

impl ControllerFile {
    fn connection_limits(&self) -> ConnectionLimits {
        ConnectionLimits { port: self.connections_max, address: self.connections_per_address_max }
    }

    /// The files for TLS.
    pub(super) fn tls(&self) -> Result<Option<TlsFiles>, &'static str> {
        let (ca, cert, key) = (self.tls_ca.as_deref(), self.tls_cert.as_deref(), self.tls_key.as_deref());
        TlsFiles::of_server(ca, cert, key, self.tls_optional)
    }

    pub(super) fn plan(&self) -> Result<Plan, Failure> {
        let wrong = |why: String| Failure::new(Code::Configuration, format!("configuration: {why}"));
        let id = self.own_id().ok_or_else(|| {
            wrong(
                "id must be given, from 1 (--id), unless controllers has ID@ with the address of advertise"
                    .to_owned(),
            )
        })?;
        if self.data_dir.as_os_str().is_empty() {
            return Err(wrong("data_dir must be given (--data-dir)".to_owned()));
        }
        let mut peers = BTreeMap::new();
        for text in &self.controllers {
            let (peer, address) = member(text, self.controllers.len() == 1, id).map_err(wrong)?;
            if peers.insert(peer, address).is_some() {
                return Err(wrong(format!("controllers names {peer} twice")));
            }
        }
        let own = peers.get(&id).cloned();
        if own.is_none() && !peers.is_empty() {
            return Err(wrong(format!(
                "controllers does not name this controller; add --controller {id}@HOST:PORT, and give every server the same list"
            )));
        }
        let listen = self.listen.clone().or_else(|| own.clone()).unwrap_or_else(|| LISTEN_DEFAULT.to_owned());
        let address = match (&self.advertise, own) {
            (Some(advertise), Some(own)) if *advertise != own => {
                return Err(wrong(format!(
                    "advertise is {advertise}, but controllers has {id}@{own}; use the same address in both"
                )));
            }
            (Some(advertise), _) => advertise.clone(),
            (None, Some(own)) => own,
            (None, None) => listen.clone(),
        };
        let listens = Address::parse(&listen).map_err(|why| wrong(format!("listen '{listen}' {why}")))?;
        self.connection_limits().check().map_err(wrong)?;
        if let Some(http) = &self.http_listen {
            Address::parse(http).map_err(|why| wrong(format!("http_listen '{http}' {why}")))?;
        }
        // The port is chosen only when the controller listens, so its address can't be told to others. A
        // single controller needs no other.
        if !(address == listen && listens.takes_any_port() && !listens.is_wildcard()) {
            Address::parse_reachable(&address)
                .map_err(|why| wrong(format!("'{address}' {why}; give --advertise HOST:PORT")))?;
        }
        peers.insert(id, address);
        let mut settings = ControllerSettings::new(id, peers);
        settings.bootstrap = self.bootstrap;
        settings.join = self.join;
        settings.raft.feature_level = FeatureLevel::from_wire(self.feature_level);
        settings.raft.first_admin.clone_from(&self.first_admin);
        settings.store_program = Some(store_program());
        let journal = JournalSettings::FILE_BYTES_MIN..=JournalSettings::FILE_BYTES_MAX;
        if !journal.contains(&self.journal_bytes.0) || self.disk_full_bytes.0 < 1 << 20 {
            let why = "journal_bytes must be from 1MiB to 1GiB, and disk_full_bytes at least 1MiB";
            return Err(wrong(why.to_owned()));
        }
        settings.journal.file_bytes = self.journal_bytes.0;
        settings.raft.disk_full_bytes = self.disk_full_bytes.0;
        settings.raft.peer_token.clone_from(&self.peer_token);
        settings.session.join_token.clone_from(&self.join_token);
        settings.session.spus = self.spus.iter().copied().map(SpuId).collect();
        settings.session.notify = NotifySettings {
            alertmanager: self.alertmanager.clone(),
            webhook: self.webhook.clone(),
            pending_for: self.pending_for.0,
            resend_every: self.resend_every.0,
            timeout: self.notify_timeout.0,
        };
        self.timings(&mut settings).map_err(wrong)?;
        let tls = self.tls().map_err(|why| wrong(why.to_owned()))?;
        if self.first_admin.is_some() && tls.is_none() {
            return Err(wrong(
                "first_admin needs tls_ca, tls_cert and tls_key: nobody can log in without TLS".to_owned(),
            ));
        }
        let web = self.web_authorities(&settings.session.notify)?;
        Ok(Plan { settings, data_dir: self.data_dir.clone(), listen, web })
    }

    /// The id that is given, or else the one that the list has for the advertised address.
    fn own_id(&self) -> Option<ControllerId> {
        let listed = |text: &String| {
            let (id, address) = text.rsplit_once('@')?;
            id.parse().ok().filter(|_| self.advertise.as_deref() == Some(address))
        };
        let id = if self.id > 0 { Some(self.id) } else { self.controllers.iter().find_map(listed) };
        id.map(ControllerId)
    }

    /// Authorities of `https` receivers. They are read now only if they are given or needed.
    fn web_authorities(&self, notify: &NotifySettings) -> Result<WebAuthorities, Failure> {
        let web = self.notify_ca.clone().map_or_else(WebAuthorities::default, WebAuthorities::of);
        let receivers = notify.receivers();
        if self.notify_ca.is_some() || receivers.iter().any(|receiver| receiver.url.is_https()) {
            web.check()?;
        }
        Ok(web)
    }

    fn timings(&self, settings: &mut ControllerSettings) -> Result<(), String> {
        let (ms, s) = (Duration::from_millis, Duration::from_secs);
        for (key, given, min, max) in [
            ("tick", self.tick, ms(10), s(10)),
            ("propose_timeout", self.propose_timeout, s(1), s(60)),
            ("read_timeout", self.read_timeout, ms(100), s(60)),
            // The SDK waits a little longer than this for the answer.
            ("placement_wait", self.placement_wait, ms(100), s(10)),
            ("leader_move_interval", self.leader_move_interval, ms(50), s(60)),
            ("relief_after", self.relief_after, s(1), s(86_400)),
            ("rebuild_after", self.rebuild_after, s(1), s(365 * 86_400)),
            // A storage node trusts its lease for 9 s. No other node may be elected in its place before that.
            ("suspect_after", self.suspect_after, s(6), s(3600)),
            ("confirm", self.confirm, s(3), s(3600)),
            ("mass_hold", self.mass_hold, s(0), s(3600)),
            ("mass_window", self.mass_window, s(1), s(3600)),
            ("volume_stalled_after", self.volume_stalled_after, s(1), s(3600)),
            ("stall_hold", self.stall_hold, ms(100), s(3600)),
        ] {
            if !(min..=max).contains(&given.0) {
                return Err(format!("{key} is {given}, but must be from {} to {}", Span(min), Span(max)));
            }
        }
        settings.raft.tick = self.tick.0;
        settings.raft.election_tick = self.election_tick;
        settings.raft.heartbeat_tick = self.heartbeat_tick;
        let session = &mut settings.session;
        session.propose_timeout = self.propose_timeout.0;
        session.read_timeout = self.read_timeout.0;
        session.placement_wait = self.placement_wait.0;
        session.leader_move_interval = self.leader_move_interval.0;
        session.moves.moves_max = self.replica_moves_max;
        session.moves.relief_after = self.relief_after.0;
        session.moves.rebuild_after = self.rebuild_after.0;
        session.moves.bytes_per_second = self.move_bytes_per_second.0;
        session.moves.balances = !self.no_rebalance && self.balance_replicas;
        session.returns_leaders = !self.no_rebalance;
        let liveness = &mut session.liveness;
        liveness.suspect_after = self.suspect_after.0;
        liveness.confirm = self.confirm.0;
        liveness.mass_hold = self.mass_hold.0;
        liveness.mass_window = self.mass_window.0;
        liveness.join_age = self.join_age.0;
        liveness.volume_stalled_after = self.volume_stalled_after.0;
        liveness.node_stalled_after = self.node_stalled_after.0;
        liveness.stall_hold = self.stall_hold.0;
        liveness.stall_hold_max = self.stall_hold_max.0;
        settings.check()
    }
}

/// Parses `ID@HOST:PORT`. A single controller may leave out its id.
fn member(text: &str, only: bool, own: ControllerId) -> Result<(ControllerId, String), String> {
    let (id, address) = match text.rsplit_once('@') {
        Some((id, address)) => {
            let id = id.parse().ok().filter(|id| *id > 0);
            (
                id.map(ControllerId)
                    .ok_or_else(|| format!("controllers: '{text}' needs a number from 1 before '@'"))?,
                address,
            )
        }
        None if only => (own, text),
        None => {
            return Err(format!(
                "controllers: '{text}' must be ID@HOST:PORT, because several controllers need ids"
            ));
        }
    };
    Address::parse_reachable(address).map_err(|why| format!("controllers: '{text}' {why}"))?;
    Ok((id, address.to_owned()))
}

pub(crate) async fn run(args: ControllerRunArgs, host: &Host) -> Outcome {
    args.log.init()?;
    let _trimming = super::heap::keep_trimming(host, 0);
    let mut signals = Signals::install()?;
    let file: ControllerFile = args.keys.read()?.settings()?;
    let mut plan = file.plan()?;
    let listens: Vec<String> = [&plan.listen].into_iter().chain(&file.http_listen).cloned().collect();
    let host =
        &mut secured(host, file.tls(), file.tls_crl.as_deref(), named(&file.tls_server_names)?, &listens)?;
    host.network.limit_connections(file.connection_limits());
    let endpoint =
        Endpoint::open(host, &[Part::Controller], file.http_listen.as_deref(), file.monitoring).await?;
    let listener = plan.bind(host).await?;
    let controller = start(plan, listener, host).await?;
    endpoint.controller(&controller);
    let ended = tokio::select! {
        () = signals.stop_asked() => Ok(()),
        conflict = controller.raft().level_conflict() => Err(ControllerError::from(StartError::Level(conflict)).into()),
    };
    controller.stop(HAND_OVER_MAX).await;
    tracing::info!("stopped");
    ended
}

/// Starts a controller and logs one line about it.
pub(super) async fn start(plan: Plan, listener: Listener, host: &Host) -> Result<Controller, Failure> {
    let Plan { settings, data_dir, web, .. } = plan;
    let host = &Host { network: host.network.clone().with_web_authorities(web), ..host.clone() };
    let disk = ControllerSettings::open_disk(&data_dir)?;
    let (id, peers) = (settings.raft.id, settings.raft.peers.clone());
    super::journal_links::restore(&data_dir);
    let controller = Controller::start(host.clone(), settings, disk, Path::new(&data_dir), listener).await?;
    super::journal_links::make(&data_dir);
    let peers: Vec<String> = peers.iter().map(|(id, address)| format!("{id}@{address}")).collect();
    tracing::info!(
        "controller {id} of cluster {} listens at {}, data in {}; controllers: {}",
        controller.cluster_id().map_or_else(|| "(not created yet)".to_owned(), |cluster| cluster.short()),
        controller.address(),
        data_dir.display(),
        peers.join(", ")
    );
    Ok(controller)
}

#[cfg(test)]
mod tests;

//! One controller process: its Raft runtime, its decisions and its gRPC services.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use plimsoll_host::config::ByteSize;
use plimsoll_host::{AccessNow, Gate, Health, Host, Listener, ServerOptions, Task, server, with_reflection};
use plimsoll_proto::access::Access;
use plimsoll_proto::ids::{ClusterId, ControllerId};
use plimsoll_proto::v1::{
    self,
    raft_peer_server::{RaftPeer, RaftPeerServer},
};
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::fs::real::RealDisk;
use tokio::sync::watch;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;

use crate::health;
use crate::metrics::ControllerMetrics;
use crate::raft_runtime::journal::{FileJournal, Journal, JournalSettings};
use crate::raft_runtime::metadata::{ChildStore, MetadataStore, RocksSettings, RocksStore, StoreProgram};
use crate::raft_runtime::{
    DataDir, DataDirError, Identity, RaftHandle, RaftSettings, StartError, recall, start,
};
use crate::session::{
    AdminService, ControlService, MetadataService, Notices, SessionSettings, Shared, decide, judge_health,
    move_replicas, notify,
};

/// A killed process keeps the lock of its directory for a moment. The next process waits this long for it.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(1);

/// Time that open streams have to end when the controller stops.
const DRAIN: Duration = Duration::from_secs(1);

/// Settings of a controller. [`ControllerSettings::new`] fills in the defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerSettings {
    /// Initializes an empty data directory for a controller of a new cluster. No effect on a directory that
    /// is in use.
    pub bootstrap: bool,
    /// Initializes an empty data directory for a controller that joins a cluster. No effect on a directory
    /// that is in use.
    pub join: bool,
    /// Settings of Raft, this controller's id and the addresses of all controllers.
    pub raft: RaftSettings,
    /// Settings of the journal, which uses preallocated files.
    pub journal: JournalSettings,
    /// Settings of the metadata store.
    pub metadata: RocksSettings,
    /// Program that runs the metadata store in a child process, so that an abort of RocksDB does not end the
    /// controller. Default none: the store runs in this process.
    pub store_program: Option<StoreProgram>,
    /// Settings of sessions and decisions.
    pub session: SessionSettings,
}

impl ControllerSettings {
    /// Settings with every default. `peers` holds every controller, this one included.
    pub fn new(id: ControllerId, peers: BTreeMap<ControllerId, String>) -> Self {
        Self {
            bootstrap: false,
            join: false,
            raft: RaftSettings::new(id, peers),
            journal: JournalSettings::default(),
            metadata: RocksSettings::default(),
            store_program: None,
            session: SessionSettings::default(),
        }
    }

    /// Checks the settings that depend on each other.
    ///
    /// # Errors
    /// A message for people that names the conflicting settings.
    pub fn check(&self) -> Result<(), String> {
        self.raft.check()?;
        self.session.check()?;
        if self.bootstrap && self.join {
            return Err("bootstrap and join exclude each other; set only one".to_owned());
        }
        // A newly elected leader must have time to hear the nodes before it takes them for suspect.
        let (election, suspect_after) =
            (self.raft.election_timeout_max(), self.session.liveness.suspect_after);
        if election > suspect_after / 2 {
            return Err(format!(
                "an election may begin only after {election:?} (2 x election_tick x tick), but this must be at most half of suspect_after ({suspect_after:?})"
            ));
        }
        Ok(())
    }

    /// Opens the data directory `root` for [`Controller::start`]. Creates the directory if it is missing.
    ///
    /// # Errors
    /// `DataDir` with the error of the disk.
    pub fn open_disk(root: &Path) -> Result<SharedDisk, ControllerError> {
        match RealDisk::open(root) {
            Ok(disk) => Ok(Arc::new(disk)),
            Err(error) => Err(DataDirError::Disk { dir: root.display().to_string(), error }.into()),
        }
    }
}

/// Reasons why a controller does not start.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The settings conflict. Exit code 7.
    #[error("{0}")]
    Settings(String),
    /// The data directory can't be used; see its variants for the exit code.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The Raft runtime does not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A new data directory does not fit on its disk.
    #[error(
        "data directory {dir} needs {needed}, but only {free} are free; make room on its disk, or use another --data-dir"
    )]
    NoRoom {
        /// Path of the directory.
        dir: String,
        /// Free space of the disk.
        free: ByteSize,
        /// Size of the journal.
        needed: ByteSize,
    },
    /// The listener has no address.
    #[error("the controller can't use its listener: {0}")]
    Listener(std::io::Error),
}

/// The parts of a controller that the simulation replaces.
pub struct Stores {
    /// Identity of the controller and its cluster.
    pub identity: Box<dyn Identity>,
    /// Journal of Raft votes and entries.
    pub journal: Box<dyn Journal>,
    /// Store of the applied state.
    pub store: Box<dyn MetadataStore>,
    /// Disk whose free space limits the creation of topics.
    pub disk: Option<SharedDisk>,
}

/// A running controller. Dropping it ends its sessions, but only [`Controller::stop`] ends its Raft runtime.
#[derive(Debug)]
pub struct Controller {
    host: Host,
    raft: RaftHandle,
    notices: Notices,
    address: SocketAddr,
    stopping: watch::Sender<bool>,
    tasks: Vec<Task>,
}

impl Controller {
    /// Opens the data directory `root`, which `disk` gives access to, and serves on `listener`.
    ///
    /// Returns when the stored state is read and the services accept connections; the controllers may still
    /// have no leader then. Needs no free space if the data directory is in use already.
    ///
    /// # Errors
    /// See [`ControllerError`]; every message names the remedy.
    pub async fn start(
        host: Host,
        settings: ControllerSettings,
        disk: SharedDisk,
        root: &Path,
        listener: Listener,
    ) -> Result<Self, ControllerError> {
        settings.check().map_err(ControllerError::Settings)?;
        // A joining controller does not know the voters yet; a snapshot tells it.
        let voters: Vec<_> =
            if settings.join { Vec::new() } else { settings.raft.peers.keys().copied().collect() };
        let fresh = settings.bootstrap || settings.join;
        if fresh {
            check_room(&disk, &settings.journal)?;
        }
        let ends = host.clock.now() + LOCK_WAIT_MAX;
        let (identity, journal) = loop {
            match open_data_dir(&host, &disk, &settings.raft, fresh, voters.clone(), &settings.journal).await
            {
                Err(DataDirError::Locked { .. }) if host.clock.now() < ends => {
                    host.clock.sleep(Duration::from_millis(20)).await;
                }
                opened => break opened?,
            }
        };
        let store: Box<dyn MetadataStore> = match settings.store_program {
            Some(program) => Box::new(ChildStore::new(&host, program, root, &settings.metadata)),
            None => Box::new(RocksStore::new(disk.clone(), root, settings.metadata)),
        };
        let parts =
            Stores { identity: Box::new(identity), journal: Box::new(journal), store, disk: Some(disk) };
        Self::start_with(host, settings.raft, settings.session, parts, listener).await
    }

    /// Like [`Controller::start`], but with the given parts.
    ///
    /// # Errors
    /// `Settings`, `Start` and `Listener` of [`ControllerError`].
    pub fn start_with(
        host: Host,
        raft_settings: RaftSettings,
        session_settings: SessionSettings,
        parts: Stores,
        listener: Listener,
    ) -> BoxFuture<'static, Result<Self, ControllerError>> {
        // The box keeps the code of the services in this crate. Otherwise each caller would compile it again.
        Box::pin(Self::assemble(host, raft_settings, session_settings, parts, listener))
    }

    async fn assemble(
        host: Host,
        raft_settings: RaftSettings,
        session_settings: SessionSettings,
        parts: Stores,
        listener: Listener,
    ) -> Result<Self, ControllerError> {
        session_settings.check().map_err(ControllerError::Settings)?;
        let address = listener.local_addr().map_err(ControllerError::Listener)?;
        let id = raft_settings.id;
        let has_first_admin = raft_settings.first_admin.is_some();
        let (raft, peer_service) =
            start(&host, raft_settings, parts.identity, parts.journal, parts.store, parts.disk).await?;
        let (stopping, stopped) = watch::channel(false);
        let vantage = peer_service.vantage(&host);
        let gate = Gate::new(&host, access_of(raft.clone(), has_first_admin));
        let (shared, queue) = Shared::new(
            host.clone(),
            gate.clone(),
            id,
            session_settings,
            raft.clone(),
            vantage.clone(),
            stopped.clone(),
        );
        let health = Health::default();
        let notices = Notices::of(&shared);
        let health_task = host.tasks.spawn("health", health::report(health.clone(), id, raft.watch()));
        let peers = peer_service.into_server(vantage);
        let serve = serve(shared.clone(), gate, peers, health, listener, stopped);
        let planning = shared.clone();
        host.tasks.spawn_thread("planner", move || Box::pin(move_replicas(planning)));
        let judging = shared.clone();
        host.tasks.spawn_thread("findings", move || Box::pin(judge_health(judging)));
        let tasks = vec![
            health_task,
            host.tasks.spawn("notify", notify(shared.clone())),
            host.tasks.spawn("decide", decide(shared, queue)),
            host.tasks.spawn("serve controller", serve),
        ];
        Ok(Self { host, raft, notices, address, stopping, tasks })
    }

    /// Address of the listener, with the real port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The Raft runtime, for status lines and tests.
    pub fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    /// The metrics of this controller.
    pub fn metrics(&self) -> ControllerMetrics {
        ControllerMetrics::new(self.raft.clone(), self.notices.clone())
    }

    /// Id of the cluster; `None` until it is known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        let view = self.raft.view();
        view.state.cluster_id().or(view.cluster_id)
    }

    /// Stops the controller. If it leads, it first hands the leadership over, for at most `timeout`. Then
    /// streams, sessions and the Raft runtime end. Every acknowledged entry is on disk already. Needs no free
    /// space.
    pub async fn stop(mut self, timeout: Duration) {
        self.raft.stop(timeout).await;
        self.stopping.send_replace(true);
        if let Some(mut serving) = self.tasks.pop() {
            // Dropping the task cuts connections that did not end in time.
            let ended = self.host.clock.timeout(DRAIN, serving.finished()).await;
            tracing::debug!(in_time = ended.is_ok(), "the controller's sessions have ended");
        }
    }
}

/// Opens a data directory. Refuses an empty one if the other controllers remember this controller: its votes
/// are lost, and it could vote twice in one term. See [`DataDir::open`] for `fresh` and `voters`.
///
/// # Errors
/// See [`DataDirError`].
pub async fn open_data_dir(
    host: &Host,
    disk: &SharedDisk,
    raft: &RaftSettings,
    fresh: bool,
    voters: Vec<ControllerId>,
    journal: &JournalSettings,
) -> Result<(DataDir, FileJournal), DataDirError> {
    let standing = recall(host, raft, None).await;
    if fresh && standing.is_some() && !DataDir::has_voted(disk) {
        return Err(DataDirError::VotesLost { dir: disk.label(), id: raft.id });
    }
    let (mut identity, journal) = DataDir::open(disk, raft.id, fresh, voters, journal)?;
    identity.recalled(standing.unwrap_or_default());
    Ok((identity, journal))
}

/// Refuses a new data directory whose journal would not fit, before it takes the last room of the disk.
fn check_room(disk: &SharedDisk, journal: &JournalSettings) -> Result<(), ControllerError> {
    let needed = 2 * journal.file_bytes;
    let is_new = disk.list("").is_ok_and(|entries| entries.is_empty());
    match disk.space() {
        Ok(space) if is_new && space.total_bytes > 0 && space.available_bytes < needed => {
            let free = ByteSize(space.available_bytes);
            Err(ControllerError::NoRoom { dir: disk.label(), free, needed: ByteSize(needed) })
        }
        // Opening the directory reports the faults of a disk.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Users and permissions as this controller has applied them.
fn access_of(raft: RaftHandle, has_first_admin: bool) -> AccessNow {
    // A new controller has yet to hear of the cluster, and of its first administrator.
    let pending = Arc::new(Access::pending());
    Arc::new(move || {
        let state = &raft.view().state;
        let awaits_admin = has_first_admin && state.access().since_index() == 0;
        if state.cluster_id().is_some() && !awaits_admin { state.access().clone() } else { pending.clone() }
    })
}

async fn serve(
    shared: Shared,
    gate: Gate,
    peers: RaftPeerServer<impl RaftPeer>,
    health: Health,
    listener: Listener,
    mut stopped: watch::Receiver<bool>,
) {
    let (metadata, admin) = (MetadataService::new(shared.clone()), AdminService::new(shared.clone()));
    let routes = Routes::new(health.service())
        .add_service(v1::control_server::ControlServer::new(ControlService::new(shared)))
        .add_service(
            v1::metadata_server::MetadataServer::new(metadata).accept_compressed(CompressionEncoding::Gzip),
        )
        .add_service(v1::admin_server::AdminServer::new(admin).accept_compressed(CompressionEncoding::Gzip))
        .add_service(peers);
    let routes = match with_reflection(routes.clone()) {
        Ok(routes) => routes,
        Err(error) => {
            tracing::warn!(%error, "the controller does not offer gRPC reflection");
            routes
        }
    };
    let router = server(&ServerOptions::default()).layer(gate.layer()).add_routes(routes);
    let stop = async move { drop(stopped.wait_for(|stopped| *stopped).await) };
    if let Err(error) = router.serve_with_incoming_shutdown(listener.into_incoming(), stop).await {
        tracing::error!(%error, "the controller's gRPC server has failed");
    }
}

#[cfg(test)]
mod tests;

//! Starts the Raft thread from the settings and the stored data.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_proto::feature::{FeatureLevel, OlderServer};
use plimsoll_proto::ids::{ClusterId, ControllerId};
use plimsoll_storage::fs::SharedDisk;
use raft::{Config, RawNode, ReadOnlyOption};
use tokio::sync::{mpsc, oneshot, watch};

use super::disk_room::{DiskRoom, RoomSense};
use super::election::ElectionTimeout;
use super::handle::{JournalState, RaftHandle, View};
use super::identity::Identity;
use super::journal::{Journal, JournalError, REMEDY, Recovered};
use super::log_store::LogStore;
use super::members::Linker;
use super::metadata::feed::MetadataFeed;
use super::metadata::{MetadataError, MetadataStore, Stored};
use super::node::{Health, Node};
use super::parts::Bench;
use super::pending::Pending;
use super::recall::{Memory, Standing};
use super::service::{self, PeerService};
use super::settings::RaftSettings;
use super::thread::{self, Events};
use crate::cluster::{ClusterState, Controllers};

/// Most commands that wait for the thread. Further ones are refused.
const COMMANDS: usize = 1024;

/// Reasons why a controller does not start. Every message names the remedy.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings conflict. Exit code 7.
    #[error("{0}")]
    Settings(String),
    /// The journal is missing, damaged or on a failed volume.
    #[error("{0}")]
    Journal(#[from] JournalError),
    /// The journal was created for other voters.
    #[error(
        "the list of controllers names {configured:?}, but the cluster was created with {stored:?}; give every process the same list"
    )]
    OtherVoters {
        /// Ids in the settings.
        configured: Vec<u64>,
        /// Ids in the journal.
        stored: Vec<u64>,
    },
    /// The controller was removed from its cluster. Exit code 7.
    #[error("controller {id} was removed from its cluster; start a new controller with another --id")]
    Removed {
        /// Id of this controller.
        id: u64,
    },
    /// The cluster is at a feature level that this build does not run at. Exit code 7.
    #[error(transparent)]
    Level(#[from] LevelConflict),
    /// The snapshot in the journal can't be read.
    #[error("the snapshot in journal {journal} is unreadable: {why}; {REMEDY}")]
    Snapshot {
        /// Path of the journal.
        journal: String,
        /// Description of the damage.
        why: String,
    },
    /// The journal lacks entries that had been applied.
    #[error(
        "journal {journal} ends at entry {last}, but this controller had already applied entry {applied}: the journal is an older copy; {REMEDY}"
    )]
    JournalBehind {
        /// Path of the journal.
        journal: String,
        /// Last entry in the journal.
        last: u64,
        /// Last entry that the metadata store had seen.
        applied: u64,
    },
    /// The other controllers have seen later terms or entries of this controller than its journal has.
    #[error(
        "journal {journal} ends at term {}, entry {}, but the other controllers know that this controller had reached term {}, entry {}: the journal is an older copy, so votes are lost; restore the latest data directory, or start a new controller with another --id",
        .found.term, .found.index, .seen.term, .seen.index
    )]
    OlderCopy {
        /// Path of the journal.
        journal: String,
        /// Last term and entry in the journal.
        found: Standing,
        /// Last term and entry that the others have seen.
        seen: Standing,
    },
    /// The `raft` library refused its configuration.
    #[error("the Raft library refused its settings: {0}")]
    Raft(String),
    /// The thread ended before it was ready.
    #[error("the Raft thread ended at its start; see the log")]
    ThreadEnded,
}

/// Reasons why a controller can't take part at the feature level of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LevelConflict {
    /// The level is above that of this build.
    #[error(
        "the cluster is at a feature level above {}, which is the highest that this controller supports; install a newer version and keep the data directory",
        FeatureLevel::NEWEST
    )]
    Outdated,
    /// The cluster needs a migration, but an older server still runs.
    #[error(transparent)]
    OlderServer(OlderServer),
}

/// Starts the Raft thread, and on the current runtime the senders to the peers. Waits until the stored data is
/// read and applied. Needs no free disk space.
///
/// The handle returns `NotLeader` or `NoQuorum` until there is a leader. The caller must serve
/// [`PeerService`] on the address that `settings.peers` has for this controller.
///
/// # Errors
/// See [`StartError`].
pub async fn start(
    host: &Host,
    settings: RaftSettings,
    identity: Box<dyn Identity>,
    journal: Box<dyn Journal>,
    store: Box<dyn MetadataStore>,
    disk: Option<SharedDisk>,
) -> Result<(RaftHandle, PeerService), StartError> {
    settings.check().map_err(StartError::Settings)?;
    let (commands, command_queue) = mpsc::channel(COMMANDS);
    let (inbox, message_queue) = mpsc::channel(service::INBOX);
    let (peer_events, peer_queue) = mpsc::channel(service::INBOX);
    let (view_sender, view) = watch::channel(Arc::new(blank_view(identity.cluster_id())));
    let (conflict, conflict_seen) = watch::channel(None);
    let handle = RaftHandle {
        conflict: conflict_seen,
        host: host.clone(),
        commands,
        view: view.clone(),
        told_commit: Arc::default(),
        entry_bytes_max: settings.entry_bytes_max,
    };
    let memory = Memory::new(identity.heard(), identity.standings());
    let service = PeerService {
        own: settings.id,
        peers: Arc::new(settings.peers.clone()),
        token: settings.peer_token.clone(),
        bench: Bench::new(journal.fill().capacity),
        inbox,
        view: view.clone(),
        memory: memory.clone(),
    };
    let linker = Linker::start(host, peer_events, view, memory.clone());
    let room_sense = disk.map(|disk| RoomSense::start(host, disk, settings.disk_full_bytes));
    let (started, waiting) = oneshot::channel();
    let parts = NodeInputs {
        host: host.clone(),
        settings,
        identity,
        journal,
        store,
        linker,
        room_sense,
        memory,
        view: view_sender,
        conflict,
        told_commit: Arc::clone(&handle.told_commit),
    };
    let events = Events { commands: command_queue, messages: message_queue, peers: peer_queue };
    host.tasks.spawn_thread("raft", move || {
        Box::pin(async move {
            match build(parts).await {
                Ok(node) => {
                    drop(started.send(Ok(())));
                    Box::pin(thread::run(*node, events)).await;
                }
                Err(error) => drop(started.send(Err(error))),
            }
        })
    });
    waiting.await.map_err(|_| StartError::ThreadEnded)??;
    Ok((handle, service))
}

struct NodeInputs {
    host: Host,
    settings: RaftSettings,
    identity: Box<dyn Identity>,
    journal: Box<dyn Journal>,
    store: Box<dyn MetadataStore>,
    linker: Linker,
    room_sense: Option<RoomSense>,
    memory: Memory,
    view: watch::Sender<Arc<View>>,
    conflict: watch::Sender<Option<LevelConflict>>,
    told_commit: Arc<AtomicU64>,
}

/// Reads the stored data and creates the node. Blocks, so it runs on the thread.
async fn build(parts: NodeInputs) -> Result<Box<Node>, StartError> {
    let NodeInputs {
        host,
        settings,
        identity,
        mut journal,
        mut store,
        linker,
        room_sense,
        memory,
        view,
        conflict,
        told_commit,
    } = parts;
    let mut recovered = journal.load()?;
    check_standing(&recovered, identity.standing(), &journal.label())?;
    let loaded = load_state(&recovered, store.as_mut(), &journal.label())?;
    let is_copy = identity.is_restored() && loaded.state.cluster_id() != identity.cluster_id();
    check_addresses(loaded.state.controllers(), &settings.peers, is_copy)?;
    let voters = check_voters(&recovered, &loaded.state, &settings)?;
    recovered.hard_state.commit = recovered.hard_state.commit.max(loaded.applied.0);
    let config = config(&settings, loaded.applied.0);
    let log = LogStore::new(journal, recovered, voters);
    let quiet = slog::Logger::root(slog::Discard, slog::o!());
    let raw = RawNode::new(&config, log, &quiet).map_err(|error| StartError::Raft(error.to_string()))?;
    let feed = MetadataFeed::start(&host, store, loaded.stored, settings.metadata_interval);
    let now = host.clock.now();
    let mut node = Box::new(Node {
        election: ElectionTimeout::new(host.random.clone(), settings.election_tick),
        raw,
        identity,
        feed,
        pending: Pending::default(),
        peers: BTreeMap::new(),
        health: Health::Healthy,
        state: loaded.state,
        applied: loaded.applied,
        projection: None,
        state_changed: true,
        leader_since: None,
        bootstrap_proposed_in: 0,
        compact_at: Duration::ZERO,
        settle_at: Duration::ZERO,
        used_after_compaction: 0,
        view,
        conflict,
        told_commit,
        host,
        settings,
        room_sense,
        room: DiskRoom::Ample,
        linker,
        memory,
    });
    node.relink();
    node.drive(now);
    node.refuse_older_servers().await.map_err(LevelConflict::OlderServer)?;
    if node.raw.store().voters() == [node.settings.id.0] {
        // As the only voter, this controller can start an election at once.
        node.raw.campaign().map_err(|error| StartError::Raft(error.to_string()))?;
        node.drive(node.host.clock.now());
    }
    Ok(node)
}

fn config(settings: &RaftSettings, applied: u64) -> Config {
    Config {
        id: settings.id.0,
        election_tick: settings.election_tick,
        heartbeat_tick: settings.heartbeat_tick,
        applied,
        max_size_per_msg: settings.message_bytes_max,
        max_inflight_msgs: 64,
        check_quorum: true,
        pre_vote: true,
        read_only_option: ReadOnlyOption::Safe,
        max_uncommitted_size: settings.uncommitted_bytes_max,
        max_committed_size_per_ready: 4 * 1024 * 1024,
        ..Config::default()
    }
}

/// Checks that the journal has all terms and entries that the other controllers have seen of this one.
fn check_standing(recovered: &Recovered, seen: Standing, journal: &str) -> Result<(), StartError> {
    let found = Standing { term: recovered.hard_state.term, index: recovered.last_index() };
    if found.has(seen) {
        return Ok(());
    }
    Err(StartError::OlderCopy { journal: journal.to_owned(), found, seen })
}

/// Returns the voters after the last applied entry if the applied state knows them better than the stored
/// snapshot. Until the first controller joins or leaves, the configured list must be the one that the cluster
/// was created with.
fn check_voters(
    recovered: &Recovered,
    state: &ClusterState,
    settings: &RaftSettings,
) -> Result<Option<Vec<u64>>, StartError> {
    let agreed = state.controllers();
    if agreed.since_index > 0 {
        if agreed.former.contains(&settings.id) {
            return Err(StartError::Removed { id: settings.id.0 });
        }
        return Ok(Some(agreed.members.keys().map(|id| id.0).collect()));
    }
    let mut stored = recovered.snapshot.get_metadata().get_conf_state().voters.clone();
    stored.sort_unstable();
    let configured: Vec<u64> = settings.peers.keys().map(|id| id.0).collect();
    // A controller that has not joined yet has no stored voters.
    if stored.is_empty() || stored == configured {
        Ok(None)
    } else {
        Err(StartError::OtherVoters { configured, stored })
    }
}

/// Checks that a controller at another place has the new address of each member. With a stored address, a copy of a
/// cluster would send its votes and entries to the original.
fn check_addresses(
    agreed: &Controllers,
    configured: &BTreeMap<ControllerId, String>,
    is_copy: bool,
) -> Result<(), StartError> {
    let is_known = |address: &String| agreed.members.values().any(|agreed| agreed == address);
    let is_elsewhere = is_copy || !configured.values().any(is_known);
    let unnamed = agreed.members.keys().find(|id| !configured.contains_key(id));
    match unnamed.filter(|_| is_elsewhere && agreed.since_index > 0) {
        Some(id) => Err(StartError::Settings(format!(
            "this controller was restored or has moved, but its list of controllers lacks controller {id}; add --controller {id}@HOST:PORT with the new address"
        ))),
        None => Ok(()),
    }
}

struct Loaded {
    state: ClusterState,
    applied: (u64, u64),
    /// True if the metadata store holds exactly this state.
    stored: bool,
}

/// Loads the applied state: from the metadata store if that fits the journal, else from the snapshot in the
/// journal.
fn load_state(
    recovered: &Recovered,
    store: &mut dyn MetadataStore,
    journal: &str,
) -> Result<Loaded, StartError> {
    match store.load() {
        Ok(Some(stored)) => {
            let last = recovered.last_index();
            if stored.applied_index > last {
                let (journal, applied) = (journal.to_owned(), stored.applied_index);
                return Err(StartError::JournalBehind { journal, last, applied });
            }
            if let Some(loaded) = take_stored(recovered, stored)? {
                return Ok(loaded);
            }
        }
        Ok(None) => {}
        Err(MetadataError::NoRoom) => {
            tracing::warn!(
                "the metadata store has too little disk space to open; the controller rebuilds the state from the journal"
            );
        }
        Err(MetadataError::Unusable(why) | MetadataError::Interrupted(why)) => {
            tracing::warn!(
                why,
                "the metadata store is unreadable; the controller rebuilds the state from the journal"
            );
        }
    }
    let metadata = recovered.snapshot.get_metadata();
    let applied = (metadata.index, metadata.term);
    if metadata.index == 0 {
        return Ok(Loaded { state: ClusterState::empty(), applied, stored: false });
    }
    let state =
        ClusterState::decode_snapshot(&recovered.snapshot.data).map_err(|error| match error.is_newer() {
            true => LevelConflict::Outdated.into(),
            false => StartError::Snapshot { journal: journal.to_owned(), why: error.to_string() },
        })?;
    Ok(Loaded { state, applied, stored: false })
}

/// Returns `None` if the store is unreadable, older than the snapshot, or has another history than the
/// journal.
fn take_stored(recovered: &Recovered, stored: Stored) -> Result<Option<Loaded>, StartError> {
    let state = match ClusterState::from_records(stored.records) {
        Ok(state) => state,
        Err(error) if error.is_newer() => return Err(LevelConflict::Outdated.into()),
        Err(_) => return Ok(None),
    };
    let applied = (stored.applied_index, stored.applied_term);
    let metadata = recovered.snapshot.get_metadata();
    let term = match applied.0.cmp(&metadata.index) {
        Ordering::Less => None,
        Ordering::Equal => Some(metadata.term),
        Ordering::Greater => {
            recovered.entries.iter().find(|entry| entry.index == applied.0).map(|entry| entry.term)
        }
    };
    Ok((term == Some(applied.1)).then_some(Loaded { state, applied, stored: true }))
}

fn blank_view(cluster_id: Option<ClusterId>) -> View {
    View {
        journal_capacity: 0,
        budget: super::JournalBudget::default(),
        state: Arc::new(ClusterState::empty()),
        cluster_id,
        applied_index: 0,
        term: 0,
        leader: None,
        is_leader: false,
        leader_since: None,
        peers: Vec::new(),
        journal: JournalState::Healthy,
        disk: DiskRoom::Ample,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_elsewhere_needs_the_address_of_every_member() {
        let list = |addresses: &[&str]| -> BTreeMap<_, _> {
            (1..).map(ControllerId).zip(addresses.iter().map(|address| (*address).to_owned())).collect()
        };
        let agreed =
            Controllers { members: list(&["a:1", "b:1", "c:1"]), since_index: 9, ..Default::default() };
        for (configured, is_copy, starts) in [
            (&["a:1"][..], false, true),
            (&["x:1", "b:1"], false, true),
            (&["x:1", "y:1"], false, false),
            (&["x:1", "y:1", "z:1"], false, true),
            (&["a:1", "b:1"], true, false),
            (&["x:1", "y:1", "z:1"], true, true),
        ] {
            let checked = check_addresses(&agreed, &list(configured), is_copy);
            assert_eq!(checked.is_ok(), starts, "{configured:?}, {is_copy}: {checked:?}");
        }
    }
}

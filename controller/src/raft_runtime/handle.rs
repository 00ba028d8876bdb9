//! Handle with which sessions propose entries, read and watch the state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_proto::ids::{ClusterId, ControllerId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, entry::Change};
use prost::Message as _;
use tokio::sync::{mpsc, oneshot, watch};

use super::budget::JournalBudget;
use super::disk_room::DiskRoom;
use super::start::LevelConflict;
use crate::cluster::{ClusterState, Growth, Outcome};

/// Result of a proposal that was committed and applied on this controller.
#[derive(Clone, Debug)]
pub struct Proposed {
    /// Raft index of the entry.
    pub index: u64,
    /// Effect of the entry; a no-op if one of its expectations did not hold.
    pub applied: Outcome,
}

/// Reasons why a proposal or a read failed. Each variant tells what the caller can do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another controller leads, or no leader is known. Nothing was proposed; the caller should ask the
    /// leader.
    #[error("this controller does not lead")]
    NotLeader {
        /// Id and address of the leader, if known.
        leader: Option<(ControllerId, String)>,
    },
    /// No majority of controllers answers, or the cluster has no identity yet. Nothing was proposed; the
    /// caller should retry with backoff.
    #[error("no majority of the controllers answers")]
    NoQuorum,
    /// The journal has no room for another entry, or its volume failed. Nothing was proposed.
    #[error("the controller can't write more entries to its disk")]
    Disk {
        /// Longest time until the journal is tried again.
        retry_after: Duration,
    },
    /// The disks of the controllers have too little room for changes that enlarge the cluster state. Other
    /// changes still work. Nothing was proposed; an operator must free space.
    #[error("the controllers can't add topics, partitions or replicas: {why}")]
    NoRoomToGrow {
        /// Names the full disks, for people.
        why: String,
    },
    /// The state after the entry might not fit into the journal of a controller. Nothing was proposed; an operator must act.
    #[error(
        "the metadata would need {bytes} bytes, but the journals of the controllers have {limit} for it; restart each controller with a larger journal_bytes, or delete topics"
    )]
    MetadataFull {
        /// Footprint of the state after the entry.
        bytes: u64,
        /// The limit for this kind of entry.
        limit: u64,
    },
    /// Too many proposals wait to be committed. Nothing was proposed; the caller should retry with backoff.
    #[error("too many changes wait to be committed")]
    Overloaded,
    /// The entry is larger than the limit. Nothing was proposed; the caller must make it smaller.
    #[error("the change takes {bytes} bytes, but the limit is {limit}")]
    TooLarge {
        /// Encoded size.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
    /// The outcome is unknown: the entry may be committed already, or later.
    #[error("the controllers did not commit the change in time; they may still do so")]
    TimedOut,
    /// The controller is stopping. Nothing was proposed.
    #[error("the controller is shutting down")]
    ShuttingDown,
}

impl ProposeError {
    /// True if the same entry may be proposed again later, here or at the leader.
    pub fn is_retryable(&self) -> bool {
        !matches!(self, Self::TooLarge { .. } | Self::ShuttingDown)
    }
}

/// Status of one peer as this controller sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Id of the peer.
    pub id: ControllerId,
    /// Address of the peer.
    pub address: String,
    /// True if a message came from it within the last two seconds. Always true for this controller itself.
    pub reachable: bool,
    /// Highest entry that is known to be on its disk. Only the leader knows; `None` on other controllers.
    pub matched: Option<u64>,
    /// True if it last reported too little disk space for more topics.
    pub disk_full: bool,
}

/// Health of the journal, for sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JournalState {
    /// The journal stores entries and votes.
    Healthy,
    /// The journal is full. This controller neither leads nor votes; it retries by itself.
    OutOfRoom,
    /// The volume failed, or the journal lacks data that this controller had acknowledged. It takes no part
    /// in consensus until it is restarted. The text is for people.
    Failed(String),
}

/// Consistent view of the state after some applied entry.
#[derive(Clone, Debug)]
pub struct View {
    /// Cluster state after the entry at `applied_index`.
    pub state: Arc<ClusterState>,
    /// Id of the cluster, from the applied state or the data directory. `None` until the first leader has
    /// bootstrapped the cluster.
    pub cluster_id: Option<ClusterId>,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Current term.
    pub term: u64,
    /// Current leader, as far as this controller knows.
    pub leader: Option<ControllerId>,
    /// True if this controller leads, has applied every entry of former terms, and may propose.
    pub is_leader: bool,
    /// Monotonic time at which `is_leader` became true; `None` if it is false.
    pub leader_since: Option<Duration>,
    /// All voters in order of id, this controller included.
    pub peers: Vec<PeerStatus>,
    /// Health of this controller's journal.
    pub journal: JournalState,
    /// Bytes that this controller's journal can hold.
    pub journal_capacity: u64,
    /// The limits that follow from the smallest journal that this controller knows of.
    pub budget: JournalBudget,
    /// Free space on this controller's disk.
    pub disk: DiskRoom,
}

impl View {
    /// Checks that topics, partitions and replicas may be added: the disk of this controller has room, and so have those
    /// of a majority.
    ///
    /// # Errors
    /// Names the full disks, for people.
    pub fn room_to_grow(&self) -> Result<(), String> {
        match self.disk {
            DiskRoom::Ample => {}
            DiskRoom::Full { free_bytes, free_inodes } => {
                return Err(format!(
                    "the disk of the leading controller is full ({free_bytes} bytes and {free_inodes} inodes free)"
                ));
            }
            DiskRoom::Unknown => return Err("the disk of the leading controller does not answer".to_owned()),
        }
        let full: Vec<String> =
            self.peers.iter().filter(|peer| peer.disk_full).map(|peer| peer.id.to_string()).collect();
        if full.len() * 2 >= self.peers.len() && !full.is_empty() {
            return Err(format!(
                "the disks of controllers {} are full, so no majority has room",
                full.join(", ")
            ));
        }
        Ok(())
    }

    /// Id and address of the leader.
    pub fn leader_address(&self) -> Option<(ControllerId, String)> {
        let leader = self.leader?;
        let peer = self.peers.iter().find(|peer| peer.id == leader)?;
        Some((leader, peer.address.clone()))
    }
}

/// Shortest time that [`RaftHandle::stop`] gives the thread to close its files.
const CLOSING: Duration = Duration::from_secs(6);

/// Time that each peer gets to take over the leadership when this controller stops.
const HEIR: Duration = Duration::from_secs(2);

pub(super) type Answer<T> = oneshot::Sender<Result<T, ProposeError>>;

/// Special requirements of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// None.
    Plain,
    /// The entry adds a topic, partitions or replicas, so the disks need room. A change of a topic's settings does not:
    /// it may be the way to free a disk that the controller shares with a storage node.
    Topic,
    /// The entry changes the members, so the configuration of the `raft` library must change with it.
    Members { controller: u64, joins: bool },
}

impl Kind {
    fn of(entry: &v1::Entry) -> Self {
        match &entry.change {
            Some(Change::CreateTopic(_) | Change::AddPartitions(_) | Change::AddReplicas(_)) => Self::Topic,
            Some(Change::SetControllers(change)) => Self::of_members(change),
            _ => Self::Plain,
        }
    }

    /// A valid entry adds or removes exactly one controller. Any other one becomes a no-op when it is
    /// applied, so it is proposed as a plain entry.
    fn of_members(change: &v1::SetControllers) -> Self {
        let before: BTreeSet<u64> = change.expected.iter().copied().collect();
        let after: BTreeSet<u64> = change.controllers.iter().map(|member| member.controller_id).collect();
        let mut different = before.symmetric_difference(&after).copied();
        match (different.next(), different.next()) {
            (Some(controller), None) => Self::Members { controller, joins: after.contains(&controller) },
            _ => Self::Plain,
        }
    }
}

/// Commands of handles to the Raft thread.
pub(super) enum Command {
    Propose {
        kind: Kind,
        growth: Growth,
        proposal_id: [u8; 16],
        data: Vec<u8>,
        deadline: Duration,
        answer: Answer<Proposed>,
    },
    ReadBarrier {
        deadline: Duration,
        answer: Answer<u64>,
    },
    TransferLeader {
        to: ControllerId,
    },
    Stop,
}

/// Handle of the Raft thread; clones share it. All methods are cancel safe: dropping the future loses the
/// answer, not the proposal.
#[derive(Clone)]
pub struct RaftHandle {
    pub(super) conflict: watch::Receiver<Option<LevelConflict>>,
    pub(super) host: Host,
    pub(super) commands: mpsc::Sender<Command>,
    pub(super) view: watch::Receiver<Arc<View>>,
    /// The highest commit index that this controller may have told another one.
    pub(super) told_commit: Arc<AtomicU64>,
    pub(super) entry_bytes_max: u64,
}

impl std::fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftHandle")
            .field("applied_index", &self.view.borrow().applied_index)
            .finish_non_exhaustive()
    }
}

impl RaftHandle {
    /// Resolves when this controller learns that the cluster is at a feature level that this build does not run at. It then
    /// takes no further part. Cancel safe.
    pub async fn level_conflict(&self) -> LevelConflict {
        let found =
            self.conflict.clone().wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        match found {
            Some(conflict) => conflict,
            None => std::future::pending().await,
        }
    }

    /// Index of the last entry that another controller may have applied because this one told it to. The view can be
    /// behind that: a leader sends its messages before it syncs its own journal, and applies entries after it.
    pub fn told_commit(&self) -> u64 {
        self.told_commit.load(Ordering::Acquire)
    }

    /// Proposes an entry. Resolves when a majority has committed it and *this controller* has applied it. An
    /// empty `proposal_id` is filled in. A given one must have 16 bytes and must not have been used before.
    ///
    /// # Errors
    /// See [`ProposeError`]. Only `TimedOut` leaves the outcome open.
    pub async fn propose(&self, mut entry: v1::Entry, timeout: Duration) -> Result<Proposed, ProposeError> {
        if entry.proposal_id.len() != 16 {
            entry.proposal_id = self.host.random.id16().to_vec().into();
        }
        let mut proposal_id = [0u8; 16];
        proposal_id.copy_from_slice(&entry.proposal_id);
        let kind = Kind::of(&entry);
        let growth = entry.change.as_ref().map_or(Growth::Reserved, Growth::of);
        let data = entry.encode_to_vec();
        let bytes = saturate::<u64>(data.len());
        if bytes > self.entry_bytes_max {
            return Err(ProposeError::TooLarge { bytes, limit: self.entry_bytes_max });
        }
        let deadline = self.host.clock.now().saturating_add(timeout);
        let (answer, answered) = oneshot::channel();
        self.submit(Command::Propose { kind, growth, proposal_id, data, deadline, answer })?;
        self.answer(answered, timeout).await
    }

    /// Waits until reads of [`RaftHandle::watch`] are linearizable. A majority confirms that nothing newer
    /// than the returned index had been committed before this call, and this controller has applied the
    /// entries up to it.
    ///
    /// # Errors
    /// `TimedOut` and `NoQuorum` mean that no majority confirmed. A read never changes anything.
    pub async fn read_barrier(&self, timeout: Duration) -> Result<u64, ProposeError> {
        let deadline = self.host.clock.now().saturating_add(timeout);
        let (answer, answered) = oneshot::channel();
        self.submit(Command::ReadBarrier { deadline, answer })?;
        self.answer(answered, timeout).await
    }

    /// Watches the view. It is updated after each batch of applied entries and each change of role.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.view.clone()
    }

    /// Returns the current view.
    pub fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// Asks this controller to hand the leadership over to `to`. Returns true once this controller sees `to`
    /// as leader, false if `to` is unreachable or `timeout` has passed. Best effort.
    pub async fn transfer_leader(&self, to: ControllerId, timeout: Duration) -> bool {
        if self.submit(Command::TransferLeader { to }).is_err() {
            return false;
        }
        let mut view = self.view.clone();
        // If the new leader does not answer, the library cancels the transfer by itself. An unreachable one
        // needs no wait.
        let settled = view.wait_for(move |view| {
            let gone = view.peers.iter().all(|peer| peer.id != to || !peer.reachable);
            view.leader == Some(to) || gone
        });
        match self.host.clock.timeout(timeout, settled).await {
            Ok(Ok(view)) => view.leader == Some(to),
            Ok(Err(_)) | Err(_) => false,
        }
    }

    /// Stops the Raft thread. If this controller leads, it first tries to hand the leadership to a reachable
    /// peer, for at most `timeout`. Acknowledged entries are on disk already. Later calls return
    /// `ShuttingDown`.
    ///
    /// Await this before the process ends. It closes RocksDB, whose threads must not run after the end of
    /// `main`.
    pub async fn stop(&self, timeout: Duration) {
        let until = self.host.clock.now().saturating_add(timeout);
        let mut asked = BTreeSet::new();
        while let Some(heir) = self.heir(&asked) {
            asked.insert(heir);
            let left = until.saturating_sub(self.host.clock.now()).min(HEIR);
            if left.is_zero() || self.transfer_leader(heir, left).await {
                break;
            }
        }
        // The queue may be full for a moment, until the thread has read it.
        if self.commands.send(Command::Stop).await.is_ok() {
            let closed = self.commands.closed();
            if self.host.clock.timeout(timeout.max(CLOSING), closed).await.is_err() {
                tracing::warn!("the Raft thread did not stop in time");
            }
        }
    }

    /// If this controller leads: the reachable peer with the most entries that was not asked yet.
    fn heir(&self, asked: &BTreeSet<ControllerId>) -> Option<ControllerId> {
        let view = self.view();
        let may =
            |peer: &&PeerStatus| Some(peer.id) != view.leader && peer.reachable && !asked.contains(&peer.id);
        let heir = view.peers.iter().filter(may).max_by_key(|peer| peer.matched);
        heir.filter(|_| view.is_leader).map(|peer| peer.id)
    }

    fn submit(&self, command: Command) -> Result<(), ProposeError> {
        self.commands.try_send(command).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ProposeError::ShuttingDown,
        })
    }

    async fn answer<T>(
        &self,
        answered: oneshot::Receiver<Result<T, ProposeError>>,
        timeout: Duration,
    ) -> Result<T, ProposeError> {
        match self.host.clock.timeout(timeout, answered).await {
            Ok(Ok(result)) => result,
            // The thread ended or the time ran out while the command was in progress, so the outcome is
            // unknown.
            Ok(Err(_)) | Err(_) => Err(ProposeError::TimedOut),
        }
    }
}

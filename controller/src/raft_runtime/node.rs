//! One Raft peer: the `raft` library, the journal, and the state to which committed entries are applied.
//!
//! Everything here runs on the Raft thread, one event at a time. The loop around it is in `thread.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_proto::feature::{FeatureLevel, OlderServer};
use plimsoll_proto::ids::ControllerId;
use plimsoll_proto::v1;
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{RawNode, Ready, SnapshotStatus, StateRole};
use tokio::sync::{mpsc, watch};

use super::disk_room::{DiskRoom, RoomSense};
use super::election::ElectionTimeout;
use super::handle::Proposed;
use super::handle::{JournalState, View};
use super::identity::Identity;
use super::journal::JournalError;
use super::log_store::LogStore;
use super::members::Linker;
use super::metadata::feed::MetadataFeed;
use super::peers::{Outgoing, PeerEvent};
use super::pending::Pending;
use super::projection::Projection;
use super::recall::{Memory, Standing};
use super::service::Incoming;
use super::settings::RaftSettings;
use super::start::LevelConflict;
use super::wire::{self, LocalLog, Refused};
use crate::cluster::{ClusterState, Outcome, RULES_VERSION, level_of};

/// Longest time that writes without their own sync may stay unsynced.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);

/// Data of the Raft thread about one peer.
pub(super) struct PeerLink {
    pub(super) address: String,
    pub(super) outgoing: mpsc::Sender<Outgoing>,
    pub(super) last_heard: Option<Duration>,
    /// True if the peer last reported too little disk space for more topics.
    pub(super) disk_full: bool,
    /// Bytes that its journal can hold, if it has told.
    pub(super) journal_capacity: Option<u64>,
}

/// Tells if the journal works, which decides if this peer takes part.
pub(super) enum Health {
    Healthy,
    /// The journal has no room for the writes of `ready`. Until it has, this peer processes no messages and
    /// no ticks and sends nothing. So it neither votes nor leads.
    Frozen {
        ready: Box<Ready>,
        retry_at: Duration,
    },
    /// The peer takes no part until the process restarts.
    Failed(String),
}

/// A Raft peer, see the module.
pub(super) struct Node {
    pub(super) host: Host,
    pub(super) settings: RaftSettings,
    pub(super) raw: RawNode<LogStore>,
    pub(super) identity: Box<dyn Identity>,
    pub(super) feed: MetadataFeed,
    pub(super) pending: Pending,
    pub(super) peers: BTreeMap<ControllerId, PeerLink>,
    pub(super) election: ElectionTimeout,
    pub(super) health: Health,
    pub(super) state: ClusterState,
    /// Index and term of the last applied entry.
    pub(super) applied: (u64, u64),
    /// Kept while entries that enlarge the state wait for their commit.
    pub(super) projection: Option<Projection>,
    pub(super) state_changed: bool,
    pub(super) leader_since: Option<Duration>,
    pub(super) bootstrap_proposed_in: u64,
    pub(super) compact_at: Duration,
    /// Time of the next sync of unsynced writes.
    pub(super) settle_at: Duration,
    pub(super) used_after_compaction: u64,
    pub(super) view: watch::Sender<Arc<View>>,
    /// See [`super::RaftHandle::told_commit`].
    pub(super) told_commit: Arc<AtomicU64>,
    /// Measures the free space of the disk; `None` if there is no disk.
    pub(super) room_sense: Option<RoomSense>,
    pub(super) room: DiskRoom,
    pub(super) linker: Linker,
    /// Terms and positions of the other controllers, as seen in their messages.
    pub(super) memory: Memory,
    /// See [`super::RaftHandle::level_conflict`].
    pub(super) conflict: watch::Sender<Option<LevelConflict>>,
}

impl Node {
    pub(super) fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// False until the entries that restore or migrate the cluster are applied.
    pub(super) fn may_serve(&self) -> bool {
        !self.awaits_restore() && !self.state.awaits_migration()
    }

    pub(super) fn journal_state(&self) -> JournalState {
        match &self.health {
            Health::Healthy => JournalState::Healthy,
            Health::Frozen { .. } => JournalState::OutOfRoom,
            Health::Failed(why) => JournalState::Failed(why.clone()),
        }
    }

    /// Advances the library's clock by one tick. A late tick counts as one tick, so that a pause of this
    /// process does not count as silence of the leader.
    pub(super) fn tick(&mut self, now: Duration) {
        self.pending.expire(now);
        self.look_at_disk(now);
        match &self.health {
            Health::Healthy => {
                self.election.set(&mut self.raw);
                self.raw.tick();
                for context in self.pending.unanswered_reads(now) {
                    self.raw.read_index(context);
                }
                self.note_cluster_id();
                self.note_heard();
                if now >= self.settle_at {
                    self.settle_at = now.saturating_add(SETTLE_INTERVAL);
                    self.settle();
                    self.note_standings();
                }
            }
            Health::Frozen { retry_at, .. } if now >= *retry_at => self.thaw(now),
            Health::Frozen { .. } | Health::Failed(_) => {}
        }
        self.feed.tend(&self.state, self.applied, now);
    }

    /// Syncs the journal. Commit indexes are written without a sync, and an idle journal would leave the last
    /// one unsynced. After a sync the next start can check the whole journal.
    pub(super) fn settle(&mut self) {
        if !matches!(self.health, Health::Healthy) {
            return;
        }
        match self.raw.mut_store().settle() {
            Ok(()) => {}
            Err(error) if error.is_retryable() => {
                tracing::debug!(%error, "the controller could not sync the end of its journal")
            }
            Err(error) => self.fail(error.to_string()),
        }
    }

    fn look_at_disk(&mut self, now: Duration) {
        let Some(sense) = &mut self.room_sense else { return };
        let room = sense.look(now);
        match (self.room, room) {
            (DiskRoom::Ample, DiskRoom::Full { free_bytes, free_inodes }) => tracing::warn!(
                free_bytes,
                free_inodes,
                "the controller's disk is full; while this controller leads, nobody can add topics, partitions or replicas"
            ),
            (DiskRoom::Ample, DiskRoom::Unknown) => tracing::warn!("the controller's disk does not answer"),
            (DiskRoom::Full { .. } | DiskRoom::Unknown, DiskRoom::Ample) => {
                tracing::info!("the controller's disk has room again")
            }
            _ => {}
        }
        self.room = room;
    }

    /// Handles a message of a peer. `wire::decode` has checked it.
    pub(super) fn step(&mut self, incoming: Incoming, now: Duration) {
        let Incoming { message, disk_full, journal_capacity, heard, level_min } = incoming;
        if let Some(peer) = self.peers.get_mut(&ControllerId(message.from)) {
            peer.last_heard = Some(now);
            peer.disk_full = disk_full;
            peer.journal_capacity = journal_capacity;
        }
        if !matches!(self.health, Health::Healthy) {
            return;
        }
        if self.state.awaits_migration() && level_min < FeatureLevel::OLDEST {
            let older = OlderServer { server: format!("controller {}", message.from) };
            self.fail(older.to_string());
            self.conflict.send_replace(Some(LevelConflict::OlderServer(older)));
            return;
        }
        let found = Standing { term: self.raw.raft.term, index: self.raw.raft.raft_log.last_index() };
        if !found.has(heard) {
            return self.fail(format!(
                "controller {} knows that this controller had reached term {}, entry {}, but the journal ends at term {}, entry {}: the data directory is an older copy or was replaced, so votes are lost; start a new controller with another --id",
                message.from, heard.term, heard.index, found.term, found.index
            ));
        }
        match wire::check_against(&message, self) {
            Ok(()) => {
                // An error here only means that the library ignored the message.
                drop(self.raw.step(message));
            }
            Err(Refused::LostData) => self.fail(
                "this controller has lost entries that it had confirmed to the leader: the data directory is an older copy or was replaced; start a new controller with another --id"
                    .to_owned(),
            ),
            Err(why) => tracing::debug!(from = message.from, %why, "this controller dropped a message from another controller"),
        }
    }

    pub(super) fn peer_event(&mut self, event: PeerEvent) {
        if !matches!(self.health, Health::Healthy) {
            return;
        }
        match event {
            PeerEvent::Unreachable(id) => {
                if let Some(peer) = self.peers.get_mut(&id) {
                    peer.last_heard = None;
                }
                self.raw.report_unreachable(id.0);
            }
            PeerEvent::Snapshot { to, sent } => {
                let status = if sent { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                self.raw.report_snapshot(to.0, status);
            }
        }
    }

    /// Processes all pending work of the library, then publishes the view and answers callers.
    pub(super) fn drive(&mut self, now: Duration) {
        self.drain_ready(now);
        if self.propose_bootstrap() {
            self.drain_ready(now);
        }
        self.projection.take_if(|projection| !projection.is_ahead(self.applied.0, self.raw.raft.term));
        self.relink();
        self.compact_when_due(now);
        self.publish(now);
        self.pending.answer(self.applied.0);
    }

    fn drain_ready(&mut self, now: Duration) {
        while matches!(self.health, Health::Healthy) && self.raw.has_ready() {
            let mut ready = self.raw.ready();
            // Only a leader has such messages. They may be sent while it still writes its own copy (Raft
            // thesis, 10.2.1).
            let early = ready.take_messages();
            self.send(early);
            for read in ready.take_read_states() {
                self.pending.confirmed(&read.request_ctx, read.index);
            }
            self.finish_ready(ready, now);
        }
    }

    /// Writes to the journal first, then does the work that depends on it.
    fn finish_ready(&mut self, mut ready: Ready, now: Duration) {
        if let Err(error) = self.persist(&ready) {
            self.freeze(ready, &error, now);
            return;
        }
        if !ready.snapshot().is_empty() {
            let metadata = ready.snapshot().get_metadata();
            let position = (metadata.index, metadata.term);
            match ClusterState::decode_snapshot(&ready.snapshot().data) {
                Ok(state) => self.restore(state, position),
                Err(error) => {
                    self.conflict.send_replace(error.is_newer().then_some(LevelConflict::Outdated));
                    return self.fail(format!("the stored snapshot is unreadable: {error}"));
                }
            }
        }
        let dependent = ready.take_persisted_messages();
        self.send(dependent);
        self.apply(&ready.take_committed_entries());
        let mut light = self.raw.advance_append(ready);
        if let Some(commit) = light.commit_index()
            && let Err(error) = self.raw.mut_store().note_commit(commit)
            && !error.is_retryable()
        {
            self.fail(error.to_string());
        }
        let messages = light.take_messages();
        self.send(messages);
        self.apply(&light.take_committed_entries());
        self.raw.advance_apply();
    }

    fn persist(&mut self, ready: &Ready) -> Result<(), JournalError> {
        let store = self.raw.mut_store();
        match store.persist(ready.snapshot(), ready.entries(), ready.hs(), ready.must_sync()) {
            Err(JournalError::OutOfRoom { .. }) if ready.snapshot().is_empty() => {}
            other => return other,
        }
        self.compact(0)?;
        self.raw.mut_store().persist(ready.snapshot(), ready.entries(), ready.hs(), ready.must_sync())
    }

    fn freeze(&mut self, ready: Ready, error: &JournalError, now: Duration) {
        if !error.is_retryable() {
            return self.fail(error.to_string());
        }
        let retry_at = now.saturating_add(self.settings.disk_retry);
        self.health = Health::Frozen { ready: Box::new(ready), retry_at };
        let frozen_already = self.view.borrow().journal == JournalState::OutOfRoom;
        if !frozen_already {
            tracing::error!(%error, journal = self.raw.store().journal().label(),
                "the journal accepts no entries; until it does, this controller neither votes nor leads");
        }
    }

    fn thaw(&mut self, now: Duration) {
        if let Health::Frozen { ready, .. } = std::mem::replace(&mut self.health, Health::Healthy) {
            self.finish_ready(*ready, now);
        }
        if matches!(self.health, Health::Healthy) {
            tracing::info!("the journal accepts entries again");
        }
    }

    pub(super) fn fail(&mut self, why: String) {
        tracing::error!(
            why,
            "this controller no longer takes part in elections and commits; it only answers reads, from the state that it has"
        );
        self.health = Health::Failed(why);
    }

    fn restore(&mut self, state: ClusterState, position: (u64, u64)) {
        self.state = state;
        self.applied = position;
        self.state_changed = true;
        self.feed.replaced();
    }

    /// Applies committed entries. If this build can't apply an entry in the same way as the others, this peer
    /// stops for good.
    fn apply(&mut self, entries: &[Entry]) {
        for entry in entries {
            if !matches!(self.health, Health::Healthy) {
                return;
            }
            let applied = match entry.get_entry_type() {
                EntryType::EntryNormal if entry.data.is_empty() => Ok(()),
                EntryType::EntryNormal => self.apply_entry(entry.index, &entry.data).map(drop),
                EntryType::EntryConfChange => self.apply_members(entry),
                EntryType::EntryConfChangeV2 => {
                    Err("the journal has an entry of an unknown kind; Plimsoll did not write it".to_owned())
                }
            };
            if let Err(why) = applied {
                return self.fail(why);
            }
            self.applied = (entry.index, entry.term);
            self.check_own_membership();
        }
    }

    /// Applies the content of an entry. Returns whether it had an effect.
    pub(super) fn apply_entry(&mut self, index: u64, data: &[u8]) -> Result<bool, String> {
        let change = match v1::Entry::decode(data) {
            Ok(change) => change,
            Err(error) => {
                // The entry is unreadable on every controller, so it has no effect on any.
                tracing::error!(index, %error, "a committed entry is malformed and has no effect");
                return Ok(false);
            }
        };
        if change.rules > RULES_VERSION {
            self.conflict.send_replace(Some(LevelConflict::Outdated));
            return Err(format!(
                "entry {index} needs feature level {}, but this controller supports only level {}; upgrade it and keep its data directory",
                level_of(change.rules),
                level_of(RULES_VERSION)
            ));
        }
        let before = self.state.feature_level();
        let applied = self.state.apply(index, &change);
        if before < FeatureLevel::OLDEST && !self.state.awaits_migration() {
            let level = self.state.feature_level();
            tracing::info!(
                "the feature level was raised from {before} to {level}; servers of level {before} can't start any more"
            );
        }
        self.state_changed = true;
        self.feed.changed(&self.state, &applied.touched);
        let changed = matches!(applied.outcome, Outcome::Changed(_));
        self.pending.applied(&change.proposal_id, || Proposed { index, applied: applied.outcome });
        Ok(changed)
    }

    fn send(&mut self, messages: Vec<Message>) {
        self.told_commit.store(self.raw.raft.raft_log.committed, Ordering::Release);
        for message in messages {
            let to = ControllerId(message.to);
            let snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
            let Some(peer) = self.peers.get(&to) else { continue };
            let outgoing = Outgoing { message: wire::encode(&message), snapshot };
            // If the queue is full the message is lost, which Raft allows. The loss of a snapshot must be
            // reported to the library.
            if peer.outgoing.try_send(outgoing).is_err() && snapshot {
                self.raw.report_snapshot(to.0, SnapshotStatus::Failure);
            }
        }
    }
}

impl LocalLog for Node {
    fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    fn term(&self, index: u64) -> Option<u64> {
        self.raw.raft.raft_log.term(index).ok().filter(|term| *term > 0)
    }

    fn is_leader(&self) -> bool {
        self.leads()
    }

    fn current_term(&self) -> u64 {
        self.raw.raft.term
    }

    fn is_joining(&self) -> bool {
        self.raw.store().voters().is_empty()
    }
}

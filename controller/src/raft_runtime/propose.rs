//! Commands of sessions: proposals, read barriers and leadership transfers. Also the node's own proposals and
//! compaction.

use std::time::Duration;

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ClusterId, ControllerId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, entry::Change};
use prost::Message as _;
use raft::GetEntriesContext;

use super::budget::JournalBudget;
use super::handle::{Command, Kind, ProposeError};
use super::journal::JournalError;
use super::node::{Health, Node};
use super::projection::Projection;
use crate::cluster::{Controllers, Growth, rules_of};

impl Node {
    /// Handles a command. Returns false if the thread must stop.
    pub(super) fn command(&mut self, command: Command, now: Duration) -> bool {
        match command {
            Command::Propose { kind, growth, proposal_id, data, deadline, answer } => {
                match self.propose(kind, growth, data, now) {
                    Ok(()) => self.pending.add_proposal(proposal_id, deadline, answer),
                    Err(error) => drop(answer.send(Err(error))),
                }
                true
            }
            Command::ReadBarrier { deadline, answer } => {
                match self.check_reads() {
                    Ok(()) => {
                        let context = self.pending.add_read(deadline, now, answer);
                        self.raw.read_index(context);
                    }
                    Err(error) => drop(answer.send(Err(error))),
                }
                true
            }
            Command::TransferLeader { to } => {
                if self.leads() && matches!(self.health, Health::Healthy) {
                    self.raw.transfer_leader(to.0);
                }
                true
            }
            Command::Stop => false,
        }
    }

    fn check_health(&self) -> Result<(), ProposeError> {
        match &self.health {
            Health::Healthy => Ok(()),
            Health::Frozen { .. } | Health::Failed(_) => {
                Err(ProposeError::Disk { retry_after: self.settings.disk_retry })
            }
        }
    }

    fn check_reads(&self) -> Result<(), ProposeError> {
        self.check_health()?;
        if self.raw.raft.leader_id == 0 {
            return Err(ProposeError::NoQuorum);
        }
        if self.pending.has_room() { Ok(()) } else { Err(ProposeError::Overloaded) }
    }

    fn propose(
        &mut self,
        kind: Kind,
        growth: Growth,
        data: Vec<u8>,
        now: Duration,
    ) -> Result<(), ProposeError> {
        self.check_health()?;
        if !self.leads() {
            let leader = ControllerId(self.raw.raft.leader_id);
            let known = self.peers.get(&leader).map(|peer| (leader, peer.address.clone()));
            return Err(
                known.map_or(ProposeError::NoQuorum, |known| ProposeError::NotLeader { leader: Some(known) })
            );
        }
        if self.state.cluster_id().is_none() || !self.may_serve() || self.raw.raft.lead_transferee.is_some() {
            return Err(ProposeError::NoQuorum);
        }
        if !self.pending.has_room() {
            return Err(ProposeError::Overloaded);
        }
        match kind {
            Kind::Plain => {}
            Kind::Topic => {
                self.view.borrow().room_to_grow().map_err(|why| ProposeError::NoRoomToGrow { why })?
            }
            Kind::Members { controller, joins } => {
                self.make_room(data.len(), 0, now)?;
                return self.propose_members(controller, joins, data);
            }
        }
        let projection = match growth {
            Growth::Reserved => self.projection.take(),
            Growth::Upkeep | Growth::Expansion => Some(self.admit(growth, &data, now)?),
        };
        let room = self.make_room(data.len(), 0, now);
        if room.is_err() && kind == Kind::Plain {
            self.step_aside();
        }
        room?;
        self.raw.propose(Vec::new(), data).map_err(|_| ProposeError::Overloaded)?;
        self.projection = projection;
        Ok(())
    }

    /// Checks that every controller can store the state after this entry. Returns that state.
    fn admit(&mut self, growth: Growth, data: &[u8], now: Duration) -> Result<Projection, ProposeError> {
        let (applied, term) = (self.applied.0, self.raw.raft.term);
        let kept = self.projection.take().filter(|projection| projection.is_ahead(applied, term));
        let mut projection = kept.unwrap_or_else(|| Projection::new(self.state.clone(), applied, term));
        let waiting =
            self.raw.raft.raft_log.entries(projection.next_index(), None, GetEntriesContext::empty(false));
        projection.follow(&waiting.map_err(|_| ProposeError::Overloaded)?);
        let before = projection.footprint();
        projection.apply(data);

        let budget = self.budget();
        let (bytes, limit) = (projection.footprint(), budget.footprint_max(growth));
        // An earlier version, or a larger journal, may have accepted more. Upkeep then goes on while the real size allows it.
        let is_overbooked = growth == Growth::Upkeep && before > limit;
        let fits = bytes <= limit.max(before)
            || (is_overbooked && self.make_room(data.len(), budget.entry_bytes(), now).is_ok());
        if fits { Ok(projection) } else { Err(ProposeError::MetadataFull { bytes, limit }) }
    }

    /// The limits that follow from the smallest journal. A controller that this one has not heard from does not count.
    pub(super) fn budget(&self) -> JournalBudget {
        let others = self.peers.values().filter_map(|peer| peer.journal_capacity);
        JournalBudget(others.fold(self.raw.store().journal().fill().capacity, u64::min))
    }

    /// Tries to hand the leadership over when this leader's journal is full: another controller may have a
    /// larger one.
    fn step_aside(&mut self) {
        let heir = self.peers.iter().find(|(id, peer)| **id != self.settings.id && peer.last_heard.is_some());
        if let Some((id, _)) = heir
            && self.raw.raft.lead_transferee.is_none()
        {
            self.raw.transfer_leader(id.0);
        }
    }

    /// Checks for room before an entry is appended, since a full journal would freeze this controller. `kept`
    /// more bytes must stay free.
    fn make_room(&mut self, data: usize, kept: u64, now: Duration) -> Result<(), ProposeError> {
        let unstable: usize =
            self.raw.raft.raft_log.unstable_entries().iter().map(|entry| entry.data.len()).sum();
        let count = self.raw.raft.raft_log.unstable_entries().len() + 1;
        let (count, bytes) = (u64::try_from(count), u64::try_from(data + unstable));
        let journal = self.raw.store().journal();
        let needed = journal.cost(count.unwrap_or(u64::MAX), bytes.unwrap_or(u64::MAX)).saturating_add(kept);
        if needed <= journal.fill().room() {
            return Ok(());
        }
        let refused = ProposeError::Disk { retry_after: self.settings.disk_retry };
        if now < self.compact_at {
            return Err(refused);
        }
        match self.compact(0) {
            Ok(()) if needed <= self.raw.store().journal().fill().room() => return Ok(()),
            Err(error) if !error.is_retryable() => self.fail(error.to_string()),
            Ok(()) | Err(_) => {}
        }
        self.compact_at = now.saturating_add(self.settings.disk_retry);
        Err(refused)
    }

    /// The first leader of a new or restored cluster proposes its identity. If two leaders do, the entry that is applied
    /// first wins. The first administrator follows at once. A migration goes before both. If an entry is lost, the next
    /// leader proposes it.
    pub(super) fn propose_bootstrap(&mut self) -> bool {
        let term = self.raw.raft.term;
        let is_new = self.state.cluster_id().is_none();
        let first_admin =
            self.settings.first_admin.as_ref().filter(|_| self.state.access().since_index() == 0);
        let due = self.leads()
            && matches!(self.health, Health::Healthy)
            && self.applied.1 == term
            && (is_new || !self.may_serve() || first_admin.is_some())
            && self.bootstrap_proposed_in != term;
        if !due {
            return false;
        }
        let access = first_admin.map(|name| {
            let rules = vec![v1::AccessRule::allowing(name, [v1::Operation::Admin])];
            Change::SetAccess(v1::Access { rules, ..v1::Access::default() })
        });
        self.bootstrap_proposed_in = term;
        let (level, identity) = match is_new {
            true => (self.settings.feature_level, Some(self.bootstrap_change())),
            false => (self.state.feature_level().max(FeatureLevel::OLDEST), self.restore_change()),
        };
        self.migration_change().into_iter().chain(identity).chain(access).all(|change| {
            let entry = v1::Entry {
                rules: rules_of(level),
                proposal_id: self.host.random.id16().to_vec().into(),
                time_ms: self.host.clock.wall_ms(),
                change: Some(change),
                origin: None,
            };
            self.raw.propose(Vec::new(), entry.encode_to_vec()).is_ok()
        })
    }

    fn bootstrap_change(&self) -> Change {
        let cluster_id = self.identity.cluster_id().unwrap_or_else(|| ClusterId(self.host.random.id16()));
        let controllers = Controllers { members: self.settings.peers.clone(), ..Controllers::default() };
        Change::Bootstrap(v1::BootstrapCluster {
            cluster_id: cluster_id.to_bytes(),
            controllers: controllers.to_wire(),
        })
    }

    /// Writes the id of the cluster to the data directory once it is applied. If the disk refuses, the next
    /// tick tries again.
    pub(super) fn note_cluster_id(&mut self) {
        let Some(applied) = self.state.cluster_id() else { return };
        let is_restored = self.identity.is_restored();
        if is_restored && !self.is_restore_stored() {
            return;
        }
        match self.identity.cluster_id().filter(|_| !is_restored) {
            Some(noted) if noted == applied => {}
            Some(noted) => self.fail(format!(
                "the data directory belongs to cluster {noted}, but the journal in it to cluster {applied}"
            )),
            None => match self.identity.set_cluster_id(applied) {
                Ok(()) => tracing::info!(cluster = %applied, "this controller is a member of the cluster"),
                Err(error) => tracing::debug!(%error, "the controller could not store the cluster id yet"),
            },
        }
    }

    /// Records the controllers that were ever heard of. Even after a restart of this controller none of them
    /// is taken for a new one.
    pub(super) fn note_heard(&mut self) {
        let heard = self.memory.heard();
        if heard != self.identity.heard()
            && let Err(error) = self.identity.set_heard(heard)
        {
            tracing::debug!(%error, "the controller could not store the list of known controllers yet");
        }
    }

    /// Records the last known terms and positions of the other controllers. They ask for these when they
    /// start, and this controller may have restarted by then.
    pub(super) fn note_standings(&mut self) {
        let standings = self.memory.standings();
        if standings != *self.identity.standings()
            && let Err(error) = self.identity.set_standings(&standings)
        {
            tracing::debug!(%error, "the controller could not store the positions of the other controllers yet");
        }
    }

    /// Compacts the journal if it has too many entries or bytes, or if a peer needs a newer snapshot.
    pub(super) fn compact_when_due(&mut self, now: Duration) {
        let store = self.raw.store();
        let snapshot = store.contents().snapshot.get_metadata().index;
        let behind = self.applied.0.saturating_sub(snapshot);
        // A new controller must not receive the log from its beginning, because those entries do not say who
        // the members were.
        let whole_log = store.contents().truncated.0 < self.state.controllers().since_index;
        let nothing = behind == 0 && !whole_log;
        if nothing || now < self.compact_at || !matches!(self.health, Health::Healthy) {
            return;
        }
        let fill = store.journal().fill();
        let mark = fill.capacity / 100 * self.settings.compact_fill_percent;
        let full = fill.used > mark.max(self.used_after_compaction.saturating_add(fill.capacity / 8));
        let wanted = store.snapshot_wanted().is_some_and(|index| self.applied.0 >= index);
        if !full && !wanted && !whole_log && behind < self.settings.compact_entries {
            return;
        }
        let keep = if whole_log { 0 } else { self.settings.keep_entries };
        if let Err(error) = self.compact(keep) {
            self.compact_at = now.saturating_add(self.settings.disk_retry);
            if error.is_retryable() {
                tracing::debug!(%error, "the controller could not compact its journal");
            } else {
                self.fail(error.to_string());
            }
        }
    }

    /// Replaces applied entries of the journal by a snapshot of the applied state.
    pub(super) fn compact(&mut self, keep_entries: u64) -> Result<(), JournalError> {
        if self.applied.0 == 0 {
            return Ok(());
        }
        let budget = self.budget();
        let bytes = |snapshot: &[u8]| saturate::<u64>(snapshot.len());
        let mut data = self.state.records().snapshot_within(budget.event_bytes(0));
        if bytes(&data) > budget.footprint_max(Growth::Expansion) {
            let other_bytes = bytes(&self.state.records().snapshot_within(0));
            data = self.state.records().snapshot_within(budget.event_bytes(other_bytes));
        }
        let keep_bytes = self.settings.keep_bytes.min(budget.kept_entry_bytes());
        let store = self.raw.mut_store();
        store.compact(self.applied.0, data, keep_entries, keep_bytes)?;
        self.used_after_compaction = store.journal().fill().used;
        Ok(())
    }
}

//! Membership of the controllers, as applied entries define it, and the connections between them.
//!
//! A controller joins or leaves by a configuration entry of the `raft` library. Its context holds the entry
//! of the cluster state. The library's change is applied only if that entry had an effect. So both always
//! agree, on every controller.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_host::Host;
use plimsoll_proto::ids::ControllerId;
use prost_raft::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry};
use tokio::sync::{mpsc, watch};

use super::handle::{ProposeError, View};
use super::node::{Health, Node, PeerLink};
use super::peers::{self, PeerEvent, PeerSender};
use super::recall::Memory;
use super::settings::RaftSettings;
use crate::cluster::ClusterState;

/// Most senders that wait to be started: more than a cluster has controllers.
const STARTING_MAX: usize = 64;
/// No machine has a name in this domain (RFC 6761).
const NO_ADDRESS: &str = "unknown.invalid:1";

/// Creates the connections to peers. Their senders do not run on the Raft thread, because that may block.
pub(super) struct Linker {
    host: Host,
    starting: mpsc::Sender<PeerSender>,
    events: mpsc::Sender<PeerEvent>,
    view: watch::Receiver<Arc<View>>,
    memory: Memory,
}

impl Linker {
    /// Starts the task that starts senders. Call it on the runtime on which the senders must run.
    pub(super) fn start(
        host: &Host,
        events: mpsc::Sender<PeerEvent>,
        view: watch::Receiver<Arc<View>>,
        memory: Memory,
    ) -> Self {
        let (starting, mut waiting) = mpsc::channel::<PeerSender>(STARTING_MAX);
        let tasks = host.tasks.clone();
        // The task ends with the thread, which holds the other end of the queue. So does each sender.
        let started = async move {
            while let Some(sender) = waiting.recv().await {
                tasks.spawn("raft peer", sender.run()).detach();
            }
        };
        host.tasks.spawn("raft peers", started).detach();
        Self { host: host.clone(), starting, events, view, memory }
    }

    pub(super) fn link(
        &self,
        settings: &RaftSettings,
        own_address: &str,
        id: ControllerId,
        address: &str,
    ) -> PeerLink {
        let (outgoing, queue) = mpsc::channel(peers::QUEUE);
        if id != settings.id {
            let sender = PeerSender {
                host: self.host.clone(),
                own: (settings.id, own_address.to_owned()),
                peer: (id, address.to_owned()),
                queue,
                events: self.events.clone(),
                view: self.view.clone(),
                memory: self.memory.clone(),
                token: settings.peer_token.clone(),
                snapshot: None,
            };
            if self.starting.try_send(sender).is_err() {
                tracing::error!(peer = %id, "this controller did not open a connection to another controller");
            }
        }
        PeerLink {
            address: address.to_owned(),
            outgoing,
            last_heard: None,
            disk_full: false,
            journal_capacity: None,
        }
    }
}

/// Returns the agreed members. Addresses in this controller's own settings take precedence. With `is_copy`, the
/// agreed addresses are those of another cluster, and are not used.
fn members(settings: &RaftSettings, state: &ClusterState, is_copy: bool) -> BTreeMap<ControllerId, String> {
    let agreed = state.controllers();
    if agreed.since_index == 0 {
        return settings.peers.clone();
    }
    let address = |id, agreed: &str| match settings.peers.get(id) {
        Some(configured) => configured.clone(),
        None if is_copy => NO_ADDRESS.to_owned(),
        None => agreed.to_owned(),
    };
    agreed.members.iter().map(|(id, agreed)| (*id, address(id, agreed))).collect()
}

impl Node {
    /// Updates the connections, so that there is one to each member and no other.
    pub(super) fn relink(&mut self) {
        let members = members(&self.settings, &self.state, self.awaits_restore());
        if self.peers.len() == members.len() && self.peers.keys().eq(members.keys()) {
            return;
        }
        self.peers.retain(|id, _| members.contains_key(id));
        let own = members.get(&self.settings.id).cloned().unwrap_or_default();
        for (id, address) in &members {
            if !self.peers.contains_key(id) {
                let link = self.linker.link(&self.settings, &own, *id, address);
                self.peers.insert(*id, link);
            }
        }
    }

    /// Proposes a configuration entry of the library, with the entry of the cluster state as its context.
    pub(super) fn propose_members(
        &mut self,
        controller: u64,
        joins: bool,
        data: Vec<u8>,
    ) -> Result<(), ProposeError> {
        if self.raw.raft.has_pending_conf() {
            return Err(ProposeError::Overloaded);
        }
        let mut change = ConfChange { node_id: controller, ..ConfChange::default() };
        change.set_change_type(if joins { ConfChangeType::AddNode } else { ConfChangeType::RemoveNode });
        self.raw.propose_conf_change(data, change).map_err(|_| ProposeError::Overloaded)
    }

    /// Applies the entry of the cluster state. If it had an effect, also applies the configuration change of
    /// the library.
    pub(super) fn apply_members(&mut self, entry: &Entry) -> Result<(), String> {
        if !self.apply_entry(entry.index, &entry.context)? {
            return Ok(());
        }
        let change = ConfChange::decode(entry.data.as_slice())
            .map_err(|error| format!("entry {} is malformed: {error}", entry.index))?;
        let conf_state = self
            .raw
            .apply_conf_change(&change)
            .map_err(|error| format!("this controller can't apply entry {}: {error}", entry.index))?;
        let agreed = self.state.controllers().members.keys().map(|id| id.0);
        let mut voters = conf_state.voters.clone();
        voters.sort_unstable();
        if !voters.iter().copied().eq(agreed) {
            return Err(format!(
                "after entry {}, the Raft library has another list of controllers than the cluster state",
                entry.index
            ));
        }
        self.raw.mut_store().set_conf_state(conf_state);
        tracing::info!(controllers = ?voters, "the list of controllers has changed");
        Ok(())
    }

    /// Stops taking part if this controller was removed.
    pub(super) fn check_own_membership(&mut self) {
        let former = self.state.controllers().former.contains(&self.settings.id);
        if former && matches!(self.health, Health::Healthy) {
            self.fail("this controller was removed from the cluster; stop it".to_owned());
        }
    }
}

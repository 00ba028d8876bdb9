//! Publishes the view that sessions see.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::ControllerId;

use super::disk_room::DiskRoom;
use super::handle::{PeerStatus, View};
use super::node::{Health, Node};
use crate::cluster::ClusterState;

/// A peer is reachable if a message came from it within this time.
const REACHABLE_WITHIN: Duration = Duration::from_secs(2);

impl Node {
    /// Publishes a new view if something has changed.
    pub(super) fn publish(&mut self, now: Duration) {
        let view = self.picture(now);
        let changed = {
            let last = self.view.borrow();
            self.state_changed || differs(&last, &view)
        };
        self.state_changed = false;
        if changed {
            self.view.send_replace(Arc::new(view));
        }
    }

    fn picture(&mut self, now: Duration) -> View {
        let raft = &self.raw.raft;
        let healthy = matches!(self.health, Health::Healthy);
        let state = match (self.state_changed, self.may_serve()) {
            (false, _) => self.view.borrow().state.clone(),
            // The state still names the storage nodes of the original cluster, or has a level that no session knows.
            (true, false) => Arc::new(ClusterState::empty()),
            (true, true) => Arc::new(self.state.clone()),
        };
        // All entries of former terms are applied as soon as one of this term is.
        let is_leader =
            healthy && self.leads() && self.applied.1 == raft.term && state.cluster_id().is_some();
        self.leader_since = is_leader.then(|| self.leader_since.unwrap_or(now));
        let leader = Some(raft.leader_id).filter(|id| *id != 0).map(ControllerId);
        View {
            cluster_id: state.cluster_id().or_else(|| self.identity.cluster_id()),
            state,
            applied_index: self.applied.0,
            term: raft.term,
            // An unhealthy controller does not hear of new leaders and entries. Without a leader in the view,
            // its clients turn to another controller.
            leader: leader.filter(|_| healthy),
            is_leader,
            leader_since: self.leader_since,
            peers: self.peer_statuses(now),
            journal: self.journal_state(),
            journal_capacity: self.raw.store().journal().fill().capacity,
            budget: self.budget(),
            disk: self.room,
        }
    }

    fn peer_statuses(&self, now: Duration) -> Vec<PeerStatus> {
        let leads = self.leads();
        let status = |(id, peer): (&ControllerId, &super::node::PeerLink)| {
            let heard = peer.last_heard.is_some_and(|heard| now.saturating_sub(heard) <= REACHABLE_WITHIN);
            let progress = self.raw.raft.prs().get(id.0).filter(|_| leads);
            PeerStatus {
                id: *id,
                address: peer.address.clone(),
                reachable: heard || *id == self.settings.id,
                matched: progress.map(|progress| progress.matched),
                disk_full: if *id == self.settings.id {
                    self.room != DiskRoom::Ample
                } else {
                    peer.disk_full
                },
            }
        };
        self.peers.iter().map(status).collect()
    }
}

fn differs(last: &View, next: &View) -> bool {
    last.applied_index != next.applied_index
        || last.term != next.term
        || last.leader != next.leader
        || last.is_leader != next.is_leader
        || last.cluster_id != next.cluster_id
        || last.journal != next.journal
        || last.budget != next.budget
        || !same_room(last.disk, next.disk)
        || last.peers != next.peers
}

/// Changed numbers of a disk that stays full are not worth a new view.
fn same_room(a: DiskRoom, b: DiskRoom) -> bool {
    std::mem::discriminant(&a) == std::mem::discriminant(&b)
}

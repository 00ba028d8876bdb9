//! A controller whose directory `plimsoll cluster restore` has given to a new cluster (`docs/design/directories.md#restores`).
//!
//! The command changes only the identity file, because the journals of a back-up may end at different entries. The first
//! leader changes the state by an entry. Until a controller has applied that entry, it shows an empty state and calls only
//! the addresses in its settings.

use plimsoll_proto::v1::{self, entry::Change};

use super::node::Node;
use crate::cluster::Controllers;

impl Node {
    /// True while the state is still that of the original cluster.
    pub(super) fn awaits_restore(&self) -> bool {
        self.identity.is_restored() && self.state.cluster_id() != self.identity.cluster_id()
    }

    /// The entry that gives the state the id of the directory. `None` if the state has it.
    pub(super) fn restore_change(&self) -> Option<Change> {
        let (former, id) = (self.state.cluster_id()?, self.identity.cluster_id()?);
        self.awaits_restore().then(|| {
            let members = self.peers.iter().map(|(id, peer)| (*id, peer.address.clone())).collect();
            Change::Restore(v1::RestoreCluster {
                former_cluster_id: former.to_bytes(),
                cluster_id: id.to_bytes(),
                controllers: Controllers { members, ..Controllers::default() }.to_wire(),
            })
        })
    }

    /// True if no later start can meet the former id: the state is current, and the snapshot in the journal has the new id.
    pub(super) fn is_restore_stored(&self) -> bool {
        let is_current = self.raw.raft.leader_id != 0 && self.applied.1 == self.raw.raft.term;
        let snapshot = self.raw.store().contents().snapshot.get_metadata().index;
        !self.awaits_restore() && is_current && snapshot >= self.state.controllers().since_index
    }
}

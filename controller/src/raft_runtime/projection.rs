//! The state as it will be when every entry of the leader's log is applied. Proposals that arrive together must fit together.

use plimsoll_proto::v1;
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};

use crate::cluster::{ClusterState, footprint};

pub(super) struct Projection {
    state: ClusterState,
    /// Index of the last entry in `state`.
    index: u64,
    /// The log of a leader only grows within its term.
    term: u64,
}

impl Projection {
    pub(super) fn new(state: ClusterState, index: u64, term: u64) -> Self {
        Self { state, index, term }
    }

    /// True if this is of the present term, and knows more than the applied state.
    pub(super) fn is_ahead(&self, applied_index: u64, term: u64) -> bool {
        self.term == term && self.index > applied_index
    }

    pub(super) fn next_index(&self) -> u64 {
        self.index + 1
    }

    /// Applies the entries of the log from [`Self::next_index`] on.
    pub(super) fn follow(&mut self, entries: &[Entry]) {
        for entry in entries {
            // A change of the controllers has its room reserved.
            let is_normal = entry.get_entry_type() == EntryType::EntryNormal;
            self.apply(if is_normal { &entry.data } else { &[] });
        }
    }

    /// Applies the content of the next entry.
    pub(super) fn apply(&mut self, data: &[u8]) {
        self.index += 1;
        if let Ok(entry) = v1::Entry::decode(data) {
            self.state.apply(self.index, &entry);
        }
    }

    pub(super) fn footprint(&self) -> u64 {
        footprint(&self.state)
    }
}

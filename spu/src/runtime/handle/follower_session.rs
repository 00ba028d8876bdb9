//! A leader's memory of one replication stream (`docs/design/runtime.md#idle-partitions`).
//!
//! ```text
//!              nothing to send: "kept"
//!   named  ------------------------------>  kept
//!     ^                                      |
//!     +--------------------------------------+
//!        the partition changes: "unasked"
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1;

use crate::runtime::convert::partition_of;
use crate::runtime::messages::watcher::Watcher;
use crate::runtime::messages::work::FollowerPosition;

/// The positions that a follower need not repeat on one stream. It has at most one for each partition that this node leads.
#[derive(Debug, Default)]
pub struct FollowerSession {
    watcher: Arc<Watcher>,
    kept: BTreeMap<PartitionId, v1::ReplicaPosition>,
}

/// One fetch of a session, from its request to its answer.
pub(super) struct Round<'a> {
    session: &'a mut FollowerSession,
    /// The positions that the workers must look at.
    due: BTreeMap<PartitionId, FollowerPosition>,
    answers: BTreeMap<PartitionId, v1::ReplicaBatches>,
}

impl<'a> Round<'a> {
    pub(super) fn new(session: &'a mut FollowerSession) -> Self {
        Self { session, due: BTreeMap::new(), answers: BTreeMap::new() }
    }

    pub(super) fn watcher(&self) -> &Arc<Watcher> {
        &self.session.watcher
    }

    pub(super) fn has_kept(&self) -> bool {
        !self.session.kept.is_empty()
    }

    /// Takes a position of the request. It replaces a kept one.
    pub(super) fn name(&mut self, partition: PartitionId, position: v1::ReplicaPosition) {
        self.session.kept.remove(&partition);
        // The id would keep the buffer of the whole request in memory.
        let position = v1::ReplicaPosition { topic_id: Bytes::new(), ..position };
        self.due.insert(partition, FollowerPosition { partition, position, is_kept: false });
    }

    /// The named positions that are not kept yet, and the kept ones whose partitions have changed.
    pub(super) fn due(&mut self) -> impl Iterator<Item = &FollowerPosition> {
        for partition in self.session.watcher.take() {
            if let Some(position) = self.session.kept.remove(&partition) {
                let is_kept = self.answers.remove(&partition).is_none();
                self.due.insert(partition, FollowerPosition { partition, position, is_kept });
            }
        }
        self.due.values()
    }

    /// Takes an answer for a due position. It replaces an earlier one.
    pub(super) fn take(&mut self, mut answer: v1::ReplicaBatches) {
        let Some(partition) = partition_of(&answer.topic_id, answer.partition) else { return };
        if answer.kept {
            self.session.kept.extend(self.due.remove(&partition).map(|due| (partition, due.position)));
        } else if let Some(FollowerPosition { position, is_kept: true, .. }) = self.due.get(&partition) {
            answer.unasked =
                Some(v1::KeptPosition { log_end: position.log_end, last_epoch: position.last_epoch });
        }
        self.answers.insert(partition, answer);
    }

    /// Returns the answers. A change that a stuck volume has not answered stays due, because the follower relies on it.
    pub(super) fn end(self) -> impl Iterator<Item = v1::ReplicaBatches> + use<> {
        for (partition, due) in self.due {
            if due.is_kept && !self.answers.contains_key(&partition) {
                self.session.kept.insert(partition, due.position);
                self.session.watcher.mark(partition);
            }
        }
        self.answers.into_values()
    }
}

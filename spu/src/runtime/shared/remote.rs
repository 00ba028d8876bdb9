//! The ways from the workers and the handle to the object store and its tasks.

use std::sync::{Arc, OnceLock};

use plimsoll_proto::ids::{LeaderEpoch, PartitionId};
use plimsoll_proto::v1;
use plimsoll_tier::Tier;
use tokio::sync::{mpsc, oneshot, watch};

/// A request, and the place for its answer.
pub(crate) type RecoveryCall =
    (v1::RecoverRequest, oneshot::Sender<Result<v1::RecoverResponse, v1::ErrorDetail>>);

/// A led partition, and the offset before which even the records of its active segment are due.
pub(crate) type DueUpload = (PartitionId, u64);

/// The queues of the tasks. If one is full, its sender asks again later.
#[derive(Debug)]
pub(crate) struct Links {
    /// `None` if the node has no object store.
    pub(crate) tier: Option<Arc<Tier>>,
    /// Changes for the controllers.
    pub(crate) changes: mpsc::Sender<v1::RemoteChange>,
    /// Led partitions that have something to upload or to delete.
    pub(crate) due: mpsc::Sender<DueUpload>,
    /// Requests for a recovery.
    pub(crate) recoveries: mpsc::Sender<RecoveryCall>,
}

#[derive(Debug, Default)]
pub(crate) struct Remote {
    pub(crate) links: OnceLock<Links>,
    /// The reason why the node has not been able to use the store for some seconds.
    pub(crate) failure: watch::Sender<Option<String>>,
    /// The folders that had a back-up while this cluster had no topic.
    pub(crate) other_backups: watch::Sender<Vec<String>>,
    /// The reason why the node can't go on with a recovery.
    pub(crate) recovery_obstacle: watch::Sender<Option<v1::ErrorDetail>>,
}

impl Remote {
    pub(crate) fn tier(&self) -> Option<&Tier> {
        self.links.get()?.tier.as_deref()
    }

    /// The cause of this node's trouble with the store.
    pub(crate) fn fault_kind(&self) -> v1::StoreFaultKind {
        self.tier().map(|tier| tier.store.fault_kind()).unwrap_or_default()
    }

    pub(crate) fn wake(&self, due: DueUpload) {
        if let Some(links) = self.links.get() {
            let _ = links.due.try_send(due);
        }
    }

    /// Asks for a log that starts at `start`, and that is `next` if that is given. The metadata shows the result.
    pub(crate) fn propose(
        &self,
        (partition, epoch): (PartitionId, LeaderEpoch),
        start: u64,
        next: Option<v1::RemoteLog>,
    ) {
        let (topic_id, partition) = (partition.topic_id.to_bytes(), partition.index);
        let change = v1::RemoteChange { topic_id, partition, leader_epoch: epoch.0, start, next };
        if let Some(links) = self.links.get() {
            drop(links.changes.try_send(change));
        }
    }
}

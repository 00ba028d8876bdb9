//! Batches that wait until an upload makes room. They count towards no limit that the batches of other logs need.

use std::collections::BTreeMap;

use plimsoll_proto::ids::PartitionId;
use tokio::sync::OwnedSemaphorePermit;

use super::uploads::waits_for_upload;
use crate::runtime::messages::work::QueuedProduce;
use crate::runtime::worker::state::State;

struct Waiter {
    queued: QueuedProduce,
    _room: OwnedSemaphorePermit,
}

/// The waiting batches of each log of a volume, oldest first.
#[derive(Default)]
pub(super) struct UploadWaits {
    logs: BTreeMap<PartitionId, Vec<Waiter>>,
}

impl UploadWaits {
    /// True if the batch must wait for an upload, or behind a batch that does.
    pub(super) fn concerns(&self, state: &State, queued: &QueuedProduce) -> bool {
        let partition = &queued.job.partition;
        self.logs.contains_key(partition) || (queued.refused.is_none() && waits_for_upload(state, partition))
    }

    /// Gives the batch back if the node has no room for it.
    pub(super) fn hold(&mut self, state: &State, queued: QueuedProduce) -> Option<QueuedProduce> {
        let Some(room) = state.context.shared.remote.waiting_room.enter(queued.job.batch.bytes().len())
        else {
            return Some(queued);
        };
        self.logs.entry(queued.job.partition).or_default().push(Waiter { queued, _room: room });
        None
    }

    /// Takes out the batches of the chosen logs.
    pub(super) fn take(&mut self, is_chosen: impl Fn(&PartitionId) -> bool) -> Vec<QueuedProduce> {
        let chosen: Vec<_> = self.logs.keys().copied().filter(is_chosen).collect();
        let waiters = chosen.iter().filter_map(|partition| self.logs.remove(partition)).flatten();
        waiters.map(|waiter| waiter.queued).collect()
    }
}

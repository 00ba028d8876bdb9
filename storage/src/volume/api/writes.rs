//! Appends whose bytes a job writes. [`crate::volume::logs::writes`] explains them.

use std::time::Duration;

use plimsoll_proto::batch::CheckedBatch;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId};

use crate::volume::logs::writes::{self, QueuedResult};
use crate::volume::{Backlog, Volume};

impl Volume {
    /// Begins [`Volume::append_checked`] for a large batch. Returns false, and does nothing, if the batch needs that call itself.
    pub fn queue_append(
        &mut self,
        partition: &PartitionId,
        batch: &CheckedBatch,
        epoch: LeaderEpoch,
        now: Duration,
        wall_ms: u64,
    ) -> bool {
        if batch.bytes().len() < self.cx.settings.small_batch_bytes || self.backlog() != Backlog::Small {
            return false;
        }
        self.cx.time.set(now, wall_ms);
        self.on_logs(|logs, cx| {
            logs.note_role(partition, true);
            logs.admit_producer(partition, batch.header(), cx).is_ok()
                && writes::queue(logs, partition, (batch, epoch), cx)
        })
    }

    /// Returns the results of queued batches, those of each log in their order. First writes queues that are too small for a job.
    pub fn take_queued_results(&mut self) -> Vec<QueuedResult> {
        self.on_logs(writes::finish_small);
        std::mem::take(&mut self.partitions.logs.writes.results)
    }

    /// True if a result waits. Any call that needs a log may have finished its queue.
    pub fn has_queued_results(&self) -> bool {
        !self.partitions.logs.writes.results.is_empty()
    }

    /// Returns when each queued batch of this log has its result.
    pub fn finish_queue(&mut self, partition: &PartitionId) {
        self.on_logs(|logs, cx| writes::finish(logs, partition, cx));
    }

    /// As [`Volume::finish_queue`], for all logs.
    pub fn finish_queues(&mut self) {
        self.on_logs(writes::finish_all);
    }
}

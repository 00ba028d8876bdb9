//! Finishes appends: syncs where only synced records count, moves high watermarks, and acknowledges.

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1;

use crate::replica::LogEnds;
use crate::runtime::replica::{Replica, Role};
use crate::runtime::worker::Worker;

impl Worker {
    /// Finishes the appends of this turn. Syncs each log at most once.
    pub(in crate::runtime) fn settle_dirty(&mut self) {
        for partition in std::mem::take(&mut self.pending.dirty) {
            let needs_sync = self.replicas.get(&partition).is_some_and(Replica::needs_sync);
            if !needs_sync || self.flush(&partition) {
                self.settle(&partition);
            }
        }
    }

    /// Acknowledges what the ends of the log allow now.
    fn settle(&mut self, partition: &PartitionId) {
        let Some(view) = self.volume.log(partition) else { return };
        let Some(replica) = self.replicas.get_mut(partition) else { return };
        replica.wake_followers();
        if let Role::Leads(leader) = &mut replica.role {
            leader.on_own_log(LogEnds { log_end: view.log_end, durable_end: view.durable_end });
        }
        let synced: Vec<_> =
            replica.waiting_syncs.extract_if(.., |token| token.end <= view.durable_end).collect();
        for token in synced {
            self.acknowledge(partition, token, v1::AckMeaning::Synced, 1);
        }
        self.committed(partition);
    }

    /// Syncs a log, now or by a job. Returns false if that has failed.
    pub(in crate::runtime) fn flush(&mut self, partition: &PartitionId) -> bool {
        self.volume.sync_soon(partition) || self.sync(partition)
    }

    /// Called when the durable end of a log has moved, some time after [`Worker::flush`].
    pub(in crate::runtime) fn flushed(&mut self, partition: &PartitionId) {
        self.settle(partition);
        if self.replicas.get(partition).is_some_and(|replica| matches!(replica.role, Role::Follows(_))) {
            self.end_doubts(partition);
            self.shared.followers_synced.send_replace(());
        }
    }

    /// Returns whether the sync succeeded. A failed sync is final for the volume.
    pub(in crate::runtime) fn sync(&mut self, partition: &PartitionId) -> bool {
        let began = self.now();
        let synced = self.volume.sync(partition);
        self.pulse.meter().sync.observe(self.now().saturating_sub(began));
        match synced {
            Ok(_) => true,
            Err(error) => {
                self.report_disk_error("the node can't sync a log", &error);
                self.check_failed();
                false
            }
        }
    }
}

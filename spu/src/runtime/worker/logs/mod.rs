//! The logs of a volume, and the roles of their replicas. The parts of a worker act on them, and keep all else to themselves.

pub(crate) mod context;
pub(crate) mod doubts;
mod due;
pub(crate) mod remote;
pub(crate) mod replica;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod waiting_followers;

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::v1::Arrival;
use plimsoll_storage::fs::DiskError;
use plimsoll_storage::log::{FlushPolicy, LogSettings, LogView, TransactionView};
use plimsoll_storage::volume::{LogChange, Progress, Volume};

use self::context::Context;
use self::doubts::Doubts;
use self::due::Due;
use self::remote::TieredLogs;
use self::replica::{Replica, Replicas, Role};
use crate::replica::{Completeness, Leader};
use crate::runtime::meter::survey::Tracked;

/// The logs of one volume. A function that changes only one of these fields takes only that field.
pub(crate) struct LocalLogs {
    pub(crate) context: Context,
    pub(crate) volume: Volume,
    pub(crate) replicas: Replicas,
    pub(crate) doubts: Doubts,
    pub(crate) due: Due,
    pub(crate) tiered: TieredLogs,
    /// Replicas whose files can't be opened or created, each with the last error.
    pub(crate) unopened: BTreeMap<PartitionId, String>,
    /// See [`VolumeTuning::controller_bytes`](crate::runtime::VolumeTuning::controller_bytes).
    pub(crate) controller_bytes: u64,
    has_failed: bool,
}

impl LocalLogs {
    /// Takes an opened volume. The caller must [adopt](Self::adopt) its logs.
    pub(crate) fn new(context: Context, volume: Volume) -> Self {
        Self {
            context,
            volume,
            replicas: Replicas::new(),
            doubts: Doubts::default(),
            due: Due::default(),
            tiered: TieredLogs::default(),
            unopened: BTreeMap::new(),
            controller_bytes: 0,
            has_failed: false,
        }
    }

    /// Forgets all replicas, because the failed volume was opened again. The caller must adopt its logs anew.
    pub(crate) fn begin_again(&mut self) {
        self.replicas.clear();
        self.due.take_unsettled();
        self.has_failed = false;
    }

    /// Takes a log that was found on the volume. Its replica has no role yet, but already serves reads that
    /// accept any replica.
    pub(crate) fn adopt(&mut self, partition: PartitionId) {
        let settings = LogSettings { flush: FlushPolicy::Os, ..Default::default() };
        let tracked = Tracked::new(self.context.shared.meter.topics.of(partition.topic_id));
        self.replicas.insert(partition, Replica::new(settings, tracked));
        self.doubts.tell(&partition, Completeness::on_found);
    }

    pub(crate) fn now(&self) -> Duration {
        self.context.clock.now()
    }

    pub(crate) fn leader(&self, partition: &PartitionId) -> Option<&Leader> {
        match &self.replicas.get(partition)?.role {
            Role::Leads(leader) => Some(leader),
            Role::Follows(_) | Role::Idle => None,
        }
    }

    pub(crate) fn leader_mut(&mut self, partition: &PartitionId) -> Option<&mut Leader> {
        self.replicas.get_mut(partition)?.leader_mut()
    }

    /// True for a log that will replace the one on another volume. Until then, that one stands for this node.
    pub(crate) fn is_future(&self, partition: &PartitionId) -> bool {
        self.replicas.get(partition).is_some_and(|replica| replica.arrival == Arrival::Future)
    }

    /// True if the device has failed, and all appends that waited then were answered.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Checks after a disk error whether the volume has failed. If so, answers all appends that wait.
    pub(crate) fn check_failed(&mut self) {
        let facts = self.volume.facts();
        if facts.failure.is_none() || self.has_failed {
            return;
        }
        self.has_failed = true;
        let detail = self.context.place.failed(&facts);
        self.replicas
            .iter_mut()
            .for_each(|(partition, replica)| replica.give_up_appends(*partition, &detail));
    }

    /// True if a log has unsynced parts of transactions. A power loss must take none that was acknowledged, because their
    /// coordinator's decision survives it.
    pub(crate) fn awaits_sync(&self, partition: &PartitionId) -> bool {
        self.volume.transactions(partition).is_some_and(TransactionView::awaits_sync)
    }

    /// True if only the synced records of a replica count at the moment.
    pub(crate) fn counts_only_synced(&self, partition: &PartitionId) -> bool {
        self.replicas.get(partition).is_some_and(Replica::syncs) || self.awaits_sync(partition)
    }

    /// Syncs a log, now or by a job. Returns false if that has failed.
    pub(crate) fn flush(&mut self, partition: &PartitionId) -> bool {
        let flushed = self.volume.flush(partition);
        self.has_synced(flushed.map(drop))
    }

    /// Returns whether the sync succeeded. A failed sync is final for the volume.
    pub(crate) fn sync(&mut self, partition: &PartitionId) -> bool {
        let began = self.now();
        let synced = self.volume.sync(partition);
        self.context.meter().sync.observe(self.now().saturating_sub(began));
        self.has_synced(synced.map(drop))
    }

    fn has_synced(&mut self, result: Result<(), DiskError>) -> bool {
        match result {
            Ok(()) => true,
            Err(error) => {
                self.context.report_disk_error("the node can't sync a log", &error);
                self.check_failed();
                false
            }
        }
    }

    /// Changes a log now, or begins the exclusive job that does it.
    pub(crate) fn change(&mut self, partition: &PartitionId, change: LogChange) -> Result<(), DiskError> {
        let log_end = self.volume.log(partition).map(|log| log.log_end);
        if self.volume.change(partition, change.clone())? == Progress::Done {
            return Ok(());
        }
        let keeps_end =
            matches!(change, LogChange::Trim(to) | LogChange::Restart { at: to, .. } if Some(to) <= log_end);
        self.replicas.entry(*partition).and_modify(|replica| replica.is_end_unknown = !keeps_end);
        Ok(())
    }

    /// Returns `end` without the markers directly before it, if these are the last committed ones. They are no lag.
    pub(crate) fn records_end(&self, partition: &PartitionId, end: Offset) -> Offset {
        self.volume.transactions(partition).map_or(end, |log| log.records_end(end))
    }

    /// Epoch of the last record; `None` for an empty log. The log may also know later epochs, in which a
    /// former leader wrote no record. They say nothing about its content.
    pub(crate) fn last_record_epoch(&self, partition: &PartitionId, log: &LogView) -> Option<LeaderEpoch> {
        let mut last = log.last_epoch.filter(|_| log.log_start < log.log_end)?;
        while let Some(before) = last.0.checked_sub(1).map(LeaderEpoch) {
            match self.volume.epoch_end(partition, before) {
                Some((epoch, end)) if end >= log.log_end => last = epoch,
                Some(_) | None => break,
            }
        }
        Some(last)
    }
}

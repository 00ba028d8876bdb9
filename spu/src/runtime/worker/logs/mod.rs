//! The logs of a volume, and the roles of their replicas. The parts of a worker act on them, and keep all else to themselves.

pub(crate) mod context;
pub(crate) mod doubts;
mod due;
mod local_log;
pub(crate) mod remote;
pub(crate) mod replica;
pub(crate) mod store_start;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod waiting_followers;

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::v1::Arrival;
use plimsoll_storage::fs::DiskError;
use plimsoll_storage::log::{FlushPolicy, LogSettings, LogView, TransactionView};
use plimsoll_storage::volume::Volume;

use self::context::Context;
use self::doubts::Doubts;
use self::due::Due;
pub(crate) use self::local_log::LocalLog;
use self::remote::TieredLogs;
use self::replica::{Replica, Replicas, Role};
use crate::replica::{Completeness, Leader};
use crate::runtime::meter::survey::Tracked;

/// The logs of one volume. A part that works on one replica takes its [`LocalLog`].
pub(crate) struct LocalLogs {
    context: Context,
    volume: Volume,
    replicas: Replicas,
    doubts: Doubts,
    due: Due,
    tiered: TieredLogs,
    /// Replicas whose files can't be opened or created, each with the last error.
    unopened: BTreeMap<PartitionId, String>,
    /// See [`VolumeTuning::controller_bytes`](crate::runtime::VolumeTuning::controller_bytes).
    controller_bytes: u64,
    has_failed: bool,
}

impl LocalLogs {
    /// Takes an opened volume. The caller must [adopt](Self::adopt) its logs.
    pub(crate) fn new(context: Context, volume: Volume, controller_bytes: u64) -> Self {
        Self {
            context,
            volume,
            replicas: Replicas::new(),
            doubts: Doubts::default(),
            due: Due::default(),
            tiered: TieredLogs::default(),
            unopened: BTreeMap::new(),
            controller_bytes,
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

    /// Returns the replica of a log that is open, and makes one if the log is new.
    pub(crate) fn ensure(&mut self, partition: PartitionId, settings: &LogSettings) -> LocalLog<'_> {
        self.unopened.remove(&partition);
        self.replicas.entry(partition).or_insert_with(|| {
            self.doubts.tell(&partition, Completeness::on_created);
            Replica::new(
                settings.clone(),
                Tracked::new(self.context.shared.meter.topics.of(partition.topic_id)),
            )
        });
        LocalLog { logs: self, partition }
    }

    /// Forgets a replica whose log is about to be deleted.
    pub(crate) fn remove(&mut self, partition: &PartitionId) {
        self.replicas.remove(partition);
        self.due.report();
        self.doubts.ending(&mut self.volume, partition, |replica| *replica = Completeness::default());
    }

    /// Forgets the errors and doubts of replicas that do not exist, and that the metadata does not ask for.
    pub(crate) fn retain_wanted(&mut self, is_wanted: impl Fn(&PartitionId) -> bool) {
        self.unopened.retain(|partition, _| is_wanted(partition));
        self.doubts
            .retain(|it| is_wanted(it) || self.replicas.contains_key(it) || self.volume.log(it).is_some());
    }

    pub(crate) fn note_unopened(&mut self, partition: PartitionId, why: String) {
        self.unopened.insert(partition, why);
    }

    /// Closes the volume in order.
    pub(crate) fn close(self) {
        if let Err(error) = self.volume.close(self.context.cluster_ms()) {
            tracing::warn!(volume = %self.context.place.path, %error, "the node could not close the volume properly; the next start checks it");
        }
    }

    /// `None` if the volume has no such replica.
    pub(crate) fn local(&mut self, partition: &PartitionId) -> Option<LocalLog<'_>> {
        self.replicas.contains_key(partition).then_some(LocalLog { logs: self, partition: *partition })
    }

    /// For a part that walks the replicas.
    pub(crate) fn split(&mut self) -> (&Context, &mut Volume, &mut Replicas) {
        (&self.context, &mut self.volume, &mut self.replicas)
    }

    pub(crate) fn context(&self) -> &Context {
        &self.context
    }

    pub(crate) fn volume(&self) -> &Volume {
        &self.volume
    }

    pub(crate) fn volume_mut(&mut self) -> &mut Volume {
        &mut self.volume
    }

    pub(crate) fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    pub(crate) fn doubts(&self) -> &Doubts {
        &self.doubts
    }

    pub(crate) fn due(&self) -> &Due {
        &self.due
    }

    pub(crate) fn due_mut(&mut self) -> &mut Due {
        &mut self.due
    }

    pub(crate) fn tiered(&self) -> &TieredLogs {
        &self.tiered
    }

    pub(crate) fn tiered_mut(&mut self) -> &mut TieredLogs {
        &mut self.tiered
    }

    pub(crate) fn unopened(&self) -> &BTreeMap<PartitionId, String> {
        &self.unopened
    }

    pub(crate) fn controller_bytes(&self) -> u64 {
        self.controller_bytes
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

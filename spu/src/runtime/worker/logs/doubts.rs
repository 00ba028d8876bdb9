//! Keeps the [`Completeness`] of each replica, and gives it the facts of the volume and the metadata.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{LeaderEpoch, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::volume::{OpenReport, Volume};

use super::replica::Role;
use super::{LocalLog, LocalLogs};
use crate::replica::{Completeness, Leader};

/// The doubts about the replicas of one volume. A replica can have some before its log exists.
#[derive(Default)]
pub(crate) struct Doubts {
    all: BTreeMap<PartitionId, Completeness>,
    /// Indexes, so that frequent questions walk no healthy replicas.
    yielding: BTreeSet<PartitionId>,
    opened_late: BTreeSet<PartitionId>,
}

impl Doubts {
    pub(crate) fn of(&self, partition: &PartitionId) -> Completeness {
        self.all.get(partition).copied().unwrap_or_default()
    }

    /// Gives an event to a replica.
    pub(super) fn tell<T>(
        &mut self,
        partition: &PartitionId,
        event: impl FnOnce(&mut Completeness) -> T,
    ) -> T {
        let replica = self.all.entry(*partition).or_default();
        let result = event(replica);
        for (index, belongs) in
            [(&mut self.yielding, replica.yields_lead()), (&mut self.opened_late, replica.was_opened_late())]
        {
            if belongs {
                index.insert(*partition);
            } else {
                index.remove(partition);
            }
        }
        result
    }

    /// Forgets the replicas that no longer exist, and that the metadata does not ask for.
    pub(super) fn retain(&mut self, may_exist: impl Fn(&PartitionId) -> bool) {
        self.all.retain(|partition, replica| replica.was_opened_late() || may_exist(partition));
        self.yielding.retain(|partition| self.all.contains_key(partition));
    }

    /// Replicas that leave the lead to other copies.
    pub(crate) fn yielding(&self) -> impl Iterator<Item = &PartitionId> {
        self.yielding.iter()
    }

    /// True if the metadata names a replica as leader that the controllers do not know. The node must register again.
    pub(crate) fn need_registration(&self, image: &MetadataImage, me: SpuId) -> bool {
        let leads =
            |partition: &PartitionId| image.partition(partition).is_some_and(|info| info.leader == me.0);
        self.opened_late.iter().any(|partition| self.of(partition).needs_registration() && leads(partition))
    }

    /// Gives a replica an event that may end a doubt. The volume remembers a loss until no log is left that was opened late.
    pub(super) fn ending(
        &mut self,
        volume: &mut Volume,
        partition: &PartitionId,
        event: impl FnOnce(&mut Completeness),
    ) {
        let had_late_logs = !self.opened_late.is_empty();
        self.tell(partition, event);
        if had_late_logs && self.opened_late.is_empty() {
            volume.run_notes().loss_told();
        }
    }
}

/// Events that give doubts.
impl LocalLogs {
    /// Gives an event to a replica that may not exist yet.
    pub(crate) fn tell_doubts<T>(
        &mut self,
        partition: &PartitionId,
        event: impl FnOnce(&mut Completeness) -> T,
    ) -> T {
        self.doubts.tell(partition, event)
    }

    /// The node is about to register, with the present state of its replicas.
    pub(crate) fn before_registration(&mut self) {
        let incarnation = self.context.incarnation();
        for partition in self.doubts.opened_late.clone() {
            self.doubts.tell(&partition, |replica| replica.before_registration(incarnation));
        }
    }

    /// Takes the findings of opening the volume at the start of the node.
    pub(crate) fn after_open(&mut self, found: &OpenReport) {
        self.opened_again(found);
        found.lost_ends.iter().for_each(|partition| self.doubts.tell(partition, Completeness::on_lost_end));
        // An offset store can't be repaired in its middle, so it loses everything behind the damage.
        for range in found.damaged.iter().filter(|range| self.volume.is_offset_store(&range.partition)) {
            self.doubts.tell(&range.partition, Completeness::on_damaged_tail);
        }
    }

    /// Takes the findings of opening the whole volume. [`LocalLog::was_synced`] later clears replicas that lost nothing.
    pub(crate) fn opened_again(&mut self, found: &OpenReport) {
        let known: Vec<PartitionId> = self.doubts.all.keys().copied().collect();
        known
            .iter()
            .for_each(|partition| self.doubts.tell(partition, |replica| replica.on_volume_opened(false)));
        for partition in self.volume.partitions() {
            self.doubts.tell(&partition, |replica| replica.on_volume_opened(found.loss_untold));
        }
    }

    /// Takes the findings of opening one log after the registration, for example because the node had too many open files before.
    pub(crate) fn opened_late(&mut self, partition: &PartitionId, found: &OpenReport) {
        let has_others =
            self.context.image().partition(partition).is_some_and(|info| info.replicas.len() > 1);
        let is_damaged_store = !found.damaged.is_empty() && self.volume.is_offset_store(partition);
        if found.loss_untold || has_others || is_damaged_store {
            self.doubts.tell(partition, Completeness::on_opened_late);
        }
        found.lost_ends.iter().for_each(|partition| self.doubts.tell(partition, Completeness::on_lost_end));
    }

    /// Checks whether the controllers have found the directory to be an older copy of itself. Call it after reading the incarnation,
    /// and before a replica leads: a power loss can hide an old copy from the election, but not from this check.
    pub(crate) fn note_old_directory(&mut self) {
        if !self
            .context
            .shared
            .old_volumes
            .send_if_modified(|volumes| volumes.remove(&self.context.place.volume))
        {
            return;
        }
        for partition in self.volume.partitions() {
            // A replica that leads has done so since before this registration, so its log is the history.
            if !self.replicas.get(&partition).is_some_and(|replica| matches!(replica.role, Role::Leads(_))) {
                self.doubts.tell(&partition, Completeness::on_old_directory);
            }
        }
        tracing::warn!(
            volume = %self.context.place.path,
            "this data directory lacks records that it had before, perhaps because it is an older copy; its replicas must catch up before they can lead"
        );
    }
}

/// Events that end doubts.
impl LocalLog<'_> {
    /// All acknowledged records of the replica were synced.
    pub(crate) fn was_synced(&mut self) {
        self.ending(Completeness::on_all_synced);
    }

    /// The replica leads now.
    pub(crate) fn on_lead(&mut self, epoch: LeaderEpoch) {
        self.ending(|replica| replica.on_lead(epoch));
    }

    /// Ends the doubts about a follower that has caught up, as soon as its records count.
    pub(crate) fn end_doubts(&mut self) {
        let partition = &self.partition();
        let before = self.doubts.of(partition);
        let Some(log) = self.volume.log(partition).filter(|_| before.awaits_sync()) else { return };
        let counted_end = if self.counts_only_synced(partition) { log.durable_end } else { log.log_end };
        let me = self.context.spu().0;
        let is_in_sync = before.was_opened_late()
            && self.context.image().partition(partition).is_some_and(|info| info.in_sync.contains(&me));
        self.ending(|replica| replica.on_counted(counted_end, is_in_sync));
        if before.may_have_lost_tail() && !self.doubts.of(partition).may_have_lost_tail() {
            self.volume_mut().offset_stores_mut().note_repaired(partition);
            self.context.tell(partition, "the replica has caught up; it may have lacked records");
        }
    }

    fn ending(&mut self, event: impl FnOnce(&mut Completeness)) {
        self.logs.doubts.ending(&mut self.logs.volume, &self.partition, event);
    }
}

/// Returns whether the replica may have lost records, with its page cache or through a failed sync.
pub(crate) fn is_uncertain(logs: &LocalLogs, partition: &PartitionId) -> bool {
    let sync_failed = || logs.volume.log(partition).is_some_and(|log| log.sync_failed);
    logs.has_failed() || logs.doubts.of(partition).may_have_lost_tail() || sync_failed()
}

/// Returns whether the controllers would let this follower replace a leader that lacks records, at the latest when its
/// volume has room.
pub(crate) fn may_take_over(logs: &LocalLogs, image: &MetadataImage, partition: &PartitionId) -> bool {
    counts_as_complete(logs, image, partition) && can_wait_to_lead(logs, image, partition)
}

/// Returns whether the controllers believe that this replica has all committed records.
pub(crate) fn counts_as_complete(logs: &LocalLogs, image: &MetadataImage, partition: &PartitionId) -> bool {
    let me = logs.context.spu();
    image.partition(partition).filter(|_| !logs.is_future(partition)).is_some_and(|info| {
        (info.in_sync.contains(&me.0) || info.eligible.contains(&me.0)) && !info.incomplete.contains(&me.0)
    })
}

/// An offset store can't wait until its volume has room, because groups must commit on full disks, too.
pub(crate) fn can_wait_to_lead(logs: &LocalLogs, image: &MetadataImage, partition: &PartitionId) -> bool {
    !logs.volume.is_offset_store(partition)
        || image.volume_state(logs.context.spu(), logs.context.place.volume) == v1::VolumeState::Writable
}

/// Checks that a restarted leader may tell what its log does not have, such as a later commit of a group.
pub(crate) fn check_end(logs: &LocalLogs, partition: &PartitionId) -> Result<(), v1::ErrorDetail> {
    if logs.leader(partition).is_some_and(Leader::may_lack_records) {
        return Err(end_is_unknown());
    }
    Ok(())
}

/// The refusal of a restarted leader that may lack records. Clients retry it.
pub(crate) fn end_is_unknown() -> v1::ErrorDetail {
    let why = "the leader has restarted, and has not compared its log with all in-sync replicas yet";
    v1::ErrorDetail::not_written(v1::Reason::NoLeader, why)
}

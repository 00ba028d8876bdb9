//! Keeps the [`Completeness`] of each replica, and gives it the facts of the volume and the metadata.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::volume::{OpenReport, RunNonce};

use super::State;
use super::replica::Role;
use crate::replica::Completeness;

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
    pub(crate) fn tell<T>(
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
    pub(crate) fn retain(&mut self, may_exist: impl Fn(&PartitionId) -> bool) {
        self.all.retain(|partition, replica| replica.was_opened_late() || may_exist(partition));
        self.yielding.retain(|partition| self.all.contains_key(partition));
    }

    /// Replicas that leave the lead to other copies.
    pub(crate) fn yielding(&self) -> impl Iterator<Item = &PartitionId> {
        self.yielding.iter()
    }

    /// The node is about to register, with the present state of its replicas.
    pub(crate) fn before_registration(&mut self, incarnation: Option<Incarnation>) {
        for partition in self.opened_late.clone() {
            self.tell(&partition, |replica| replica.before_registration(incarnation));
        }
    }

    /// True if the metadata names a replica as leader that the controllers do not know. The node must register again.
    pub(crate) fn need_registration(&self, image: &MetadataImage, me: SpuId) -> bool {
        let leads =
            |partition: &PartitionId| image.partition(partition).is_some_and(|info| info.leader == me.0);
        self.opened_late.iter().any(|partition| self.of(partition).needs_registration() && leads(partition))
    }
}

/// Takes the findings of opening the volume at the start of the node.
pub(crate) fn after_open(state: &mut State, found: &OpenReport) {
    opened_again(state, found);
    found.lost_ends.iter().for_each(|partition| state.doubts.tell(partition, Completeness::on_lost_end));
    // An offset store can't be repaired in its middle, so it loses everything behind the damage.
    for range in found.damaged.iter().filter(|range| state.volume.is_offset_store(&range.partition)) {
        state.doubts.tell(&range.partition, Completeness::on_damaged_tail);
    }
}

/// Takes the findings of opening the whole volume. [`was_synced`] later clears replicas that lost nothing.
pub(crate) fn opened_again(state: &mut State, found: &OpenReport) {
    let known: Vec<PartitionId> = state.doubts.all.keys().copied().collect();
    known
        .iter()
        .for_each(|partition| state.doubts.tell(partition, |replica| replica.on_volume_opened(false)));
    for partition in state.volume.partitions() {
        state.doubts.tell(&partition, |replica| replica.on_volume_opened(found.loss_untold));
    }
}

/// Takes the findings of opening one log after the registration, for example because the node had too many open files before.
pub(crate) fn opened_late(state: &mut State, partition: &PartitionId, found: &OpenReport) {
    let has_others = state.context.image().partition(partition).is_some_and(|info| info.replicas.len() > 1);
    let is_damaged_store = !found.damaged.is_empty() && state.volume.is_offset_store(partition);
    if found.loss_untold || has_others || is_damaged_store {
        state.doubts.tell(partition, Completeness::on_opened_late);
    }
    found.lost_ends.iter().for_each(|partition| state.doubts.tell(partition, Completeness::on_lost_end));
}

/// The controllers accepted a registration.
pub(crate) fn on_run_accepted(state: &mut State, nonce: RunNonce) {
    state.volume.loss_told();
    state.volume.run_accepted(nonce);
    note_old_directory(state);
}

/// Checks whether the controllers have found the directory to be an older copy of itself. Call it after reading the incarnation,
/// and before a replica leads: a power loss can hide an old copy from the election, but not from this check.
pub(crate) fn note_old_directory(state: &mut State) {
    let volume = state.context.place.volume;
    if !state.context.shared.old_volumes.send_if_modified(|volumes| volumes.remove(&volume)) {
        return;
    }
    for partition in state.volume.partitions() {
        // A replica that leads has done so since before this registration, so its log is the history.
        if !state.replicas.get(&partition).is_some_and(|replica| matches!(replica.role, Role::Leads(_))) {
            state.doubts.tell(&partition, Completeness::on_old_directory);
        }
    }
    tracing::warn!(
        volume = %state.context.place.path,
        "this data directory lacks records that it had before, perhaps because it is an older copy; its replicas must catch up before they can lead"
    );
}

/// All acknowledged records of the replica were synced.
pub(crate) fn was_synced(state: &mut State, partition: &PartitionId) {
    ending(state, partition, Completeness::on_all_synced);
}

/// The replica leads now.
pub(crate) fn on_lead(state: &mut State, partition: &PartitionId, epoch: LeaderEpoch) {
    ending(state, partition, |replica| replica.on_lead(epoch));
}

/// The replica is deleted.
pub(crate) fn forget(state: &mut State, partition: &PartitionId) {
    ending(state, partition, |replica| *replica = Completeness::default());
}

/// Ends the doubts about a follower that has caught up, as soon as its records count.
pub(crate) fn end(state: &mut State, partition: &PartitionId) {
    let before = state.doubts.of(partition);
    let Some(log) = state.volume.log(partition).filter(|_| before.awaits_sync()) else { return };
    let counted_end = if state.counts_only_synced(partition) { log.durable_end } else { log.log_end };
    let me = state.context.spu().0;
    let is_in_sync = before.was_opened_late()
        && state.context.image().partition(partition).is_some_and(|info| info.in_sync.contains(&me));
    ending(state, partition, |replica| replica.on_counted(counted_end, is_in_sync));
    if before.may_have_lost_tail() && !state.doubts.of(partition).may_have_lost_tail() {
        state.volume.offsets_repaired(partition);
        state.context.tell(partition, "the replica has caught up; it may have lacked records");
    }
}

/// Gives a replica an event that may end a doubt. The volume remembers a loss until no log is left that was opened late.
fn ending(state: &mut State, partition: &PartitionId, event: impl FnOnce(&mut Completeness)) {
    let had_late_logs = !state.doubts.opened_late.is_empty();
    state.doubts.tell(partition, event);
    if had_late_logs && state.doubts.opened_late.is_empty() {
        state.volume.loss_told();
    }
}

/// Returns whether the replica may have lost records, with its page cache or through a failed sync.
pub(crate) fn is_uncertain(state: &State, partition: &PartitionId) -> bool {
    let sync_failed = || state.volume.log(partition).is_some_and(|log| log.sync_failed);
    state.has_failed() || state.doubts.of(partition).may_have_lost_tail() || sync_failed()
}

/// Returns whether the controllers would let this follower replace a leader that lacks records, at the latest when its
/// volume has room.
pub(crate) fn may_take_over(state: &State, image: &MetadataImage, partition: &PartitionId) -> bool {
    counts_as_complete(state, image, partition) && can_wait_to_lead(state, image, partition)
}

/// Returns whether the controllers believe that this replica has all committed records.
pub(crate) fn counts_as_complete(state: &State, image: &MetadataImage, partition: &PartitionId) -> bool {
    let me = state.context.spu();
    image.partition(partition).filter(|_| !state.is_future(partition)).is_some_and(|info| {
        (info.in_sync.contains(&me.0) || info.eligible.contains(&me.0)) && !info.incomplete.contains(&me.0)
    })
}

/// An offset store can't wait until its volume has room, because groups must commit on full disks, too.
pub(crate) fn can_wait_to_lead(state: &State, image: &MetadataImage, partition: &PartitionId) -> bool {
    !state.volume.is_offset_store(partition)
        || image.volume_state(state.context.spu(), state.context.place.volume) == v1::VolumeState::Writable
}

/// Checks that a restarted leader may tell what its log does not have, such as a later commit of a group.
pub(crate) fn check_end(state: &mut State, partition: &PartitionId) -> Result<(), v1::ErrorDetail> {
    if state.leader(partition).is_some_and(|leader| leader.may_lack_records()) {
        return Err(end_is_unknown());
    }
    Ok(())
}

/// The refusal of a restarted leader that may lack records. Clients retry it.
pub(crate) fn end_is_unknown() -> v1::ErrorDetail {
    let why = "the leader has restarted, and has not compared its log with all in-sync replicas yet";
    v1::ErrorDetail::not_written(v1::Reason::NoLeader, why)
}

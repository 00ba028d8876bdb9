//! Replicas that may lack records that they have acknowledged. A doubt ends when the replica has caught up or leads.
//!
//! One cause is a log that the node could not open when it started, for example because it had too many open files.
//! The node has registered in the meantime, and the controllers do not know what such a log holds. If all replicas lost
//! records, the controllers name this replica as leader, because it may have the most. It must not lead yet:
//!
//! ```text
//! registered as unopened --> opened --> named as leader: registers again --> the best replica leads
//!                                   \-> another one leads: catches up
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::volume::{OpenReport, RunNonce, Volume};

use super::state::State;
use super::state::replica::Role;

/// A copy that may lack records waits this long for another copy to take over the lead.
const TAKEN_OVER_MAX: Duration = Duration::from_secs(3);

/// Answer to the question whether a replica may lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MayLead {
    Yes,
    No,
    /// The replica waits for another one to take over. Ask again soon.
    NotYet,
}

/// The doubts about the replicas of one volume.
#[derive(Default)]
pub(crate) struct Doubts {
    /// Replicas that lost their page cache.
    cache_lost: BTreeSet<PartitionId>,
    /// Replicas whose log was longer before.
    lost_ends: BTreeSet<PartitionId>,
    /// Replicas that were created again, or whose directory is an older copy of itself. Each with the last
    /// epoch in which the metadata named it as leader, and the time at which the worker first saw that.
    unsure: BTreeMap<PartitionId, Option<(LeaderEpoch, Duration)>>,
    /// Replicas whose logs were opened after the node had registered. Each with the incarnation that the node
    /// had when it registered again, or `None` before that.
    opened_late: BTreeMap<PartitionId, Option<Incarnation>>,
}

impl Doubts {
    /// The doubts about a volume that was just opened.
    pub(crate) fn after_open(volume: &Volume, found: &OpenReport) -> Self {
        let mut doubts = Self { lost_ends: found.lost_ends.iter().copied().collect(), ..Self::default() };
        doubts.opened_again(volume, found);
        // A damaged offset store is treated like a replica that lost its page cache.
        let damaged = found.damaged.iter().map(|range| range.partition);
        doubts.cache_lost.extend(damaged.filter(|partition| volume.is_offset_store(partition)));
        doubts
    }

    /// Takes the findings of opening the whole volume. [`Self::was_synced`] later removes replicas that lost nothing.
    pub(crate) fn opened_again(&mut self, volume: &Volume, found: &OpenReport) {
        self.cache_lost = volume.partitions().into_iter().filter(|_| found.loss_untold).collect();
        self.opened_late.clear();
    }

    /// Takes the findings of opening one log after the registration.
    pub(crate) fn opened_late(&mut self, state: &State, partition: PartitionId, found: &OpenReport) {
        let has_others =
            state.context.image().partition(&partition).is_some_and(|info| info.replicas.len() > 1);
        let is_damaged_store = !found.damaged.is_empty() && state.volume.is_offset_store(&partition);
        // The log itself may be whole. But other replicas may have led since it was written.
        if found.loss_untold || has_others || is_damaged_store {
            self.cache_lost.insert(partition);
            self.opened_late.insert(partition, None);
        }
        self.lost_ends.extend(&found.lost_ends);
    }

    /// The replica removes records that it may have acknowledged.
    pub(crate) fn loses_records(&mut self, partition: PartitionId) {
        self.cache_lost.insert(partition);
    }

    /// The replica is created empty, although the controllers count it as complete.
    pub(crate) fn created_again(&mut self, partition: PartitionId) {
        self.unsure.entry(partition).or_insert(None);
    }

    /// All acknowledged records were synced, so the loss of the page cache did no harm.
    pub(crate) fn was_synced(&mut self, state: &mut State, partition: &PartitionId) {
        self.cache_lost.remove(partition);
        self.forget_late(state, partition);
    }

    /// The replica leads now, or is deleted.
    pub(crate) fn forget(&mut self, state: &mut State, partition: &PartitionId) {
        self.cache_lost.remove(partition);
        self.unsure.remove(partition);
        self.forget_late(state, partition);
    }

    /// The replica has more records than its leader. Once it has taken over, it must not leave the lead to a copy of the
    /// shorter log.
    pub(crate) fn has_more_than_leader(&mut self, partition: &PartitionId) {
        self.unsure.remove(partition);
    }

    pub(crate) fn retain(&mut self, may_exist: impl Fn(&PartitionId) -> bool) {
        self.unsure.retain(|partition, _| may_exist(partition));
    }

    /// Replicas that may lack their last records, and that therefore leave the lead to other copies.
    pub(crate) fn unsure(&self) -> impl Iterator<Item = &PartitionId> {
        self.unsure.keys()
    }

    pub(crate) fn is_unsure(&self, partition: &PartitionId) -> bool {
        self.unsure.contains_key(partition)
    }

    pub(crate) fn has_lost_end(&self, partition: &PartitionId) -> bool {
        self.lost_ends.contains(partition)
    }

    /// Returns whether the replica may have lost records, with its page cache or through a failed sync.
    pub(crate) fn is_uncertain(&self, state: &State, partition: &PartitionId) -> bool {
        let sync_failed = || state.volume.log(partition).is_some_and(|log| log.sync_failed);
        state.has_failed() || self.cache_lost.contains(partition) || sync_failed()
    }

    /// Ends all doubts about a follower that has caught up, as soon as its records count.
    pub(crate) fn end(&mut self, state: &mut State, partition: &PartitionId) {
        let only_synced = state.counts_only_synced(partition);
        let Some((replica, log)) = state.replicas.get_mut(partition).zip(state.volume.log(partition)) else {
            return;
        };
        let counted = if only_synced { log.durable_end } else { log.log_end };
        if replica.complete_at.take_if(|end| *end <= counted).is_none() {
            return;
        }
        replica.is_unproven &= replica.follows_doubt;
        self.unsure.remove(partition);
        self.forget_late_member(state, partition);
        self.lost_ends.remove(partition);
        if self.cache_lost.remove(partition) {
            state.volume.offsets_repaired(partition);
            state.context.tell(partition, "the replica has caught up; it may have lacked records");
        }
    }

    /// The controllers accepted a registration. If `is_old` is true, the directory is an older copy of itself.
    pub(crate) fn on_run_accepted(&mut self, state: &mut State, nonce: RunNonce, is_old: bool) {
        state.volume.loss_told();
        state.volume.run_accepted(nonce);
        if is_old {
            // If a replica already leads, the controllers chose it although they knew that this directory is
            // old. So no other copy is complete.
            let leads = |partition: &PartitionId| {
                state.replicas.get(partition).is_some_and(|replica| matches!(replica.role, Role::Leads(_)))
            };
            let others = state.volume.partitions().into_iter().filter(|partition| !leads(partition));
            self.unsure.extend(others.map(|partition| (partition, None)));
            tracing::warn!(
                volume = %state.context.place.path,
                "this data directory lacks records that it had before, perhaps because it is an older copy; its replicas must catch up before they can lead"
            );
        }
    }

    /// Returns whether a replica may lead if the metadata names it as leader. A copy that may lack
    /// acknowledged records first leaves the lead to another copy. It leads at once if no other copy is
    /// complete, or if the election accepted the loss of records.
    pub(crate) fn may_lead(
        &mut self,
        state: &State,
        partition: &PartitionId,
        info: &v1::PartitionInfo,
    ) -> MayLead {
        if !self.is_known(state, partition) {
            return MayLead::No;
        }
        let (me, now, epoch) = (state.context.spu().0, state.now(), LeaderEpoch(info.leader_epoch));
        let Some(asked) = self.unsure.get_mut(partition) else { return MayLead::Yes };
        let is_whole_elsewhere = info.in_sync.iter().chain(&info.eligible).any(|spu| *spu != me);
        if !is_whole_elsewhere || info.lossy_epoch == info.leader_epoch {
            return MayLead::Yes;
        }
        if info.leader != me {
            return MayLead::No;
        }
        // The other copies may lack records, too. Then none of them takes over, and this one leads later.
        let since = asked.filter(|(of, _)| *of == epoch).map_or(now, |(_, since)| since);
        *asked = Some((epoch, since));
        if now.saturating_sub(since) >= TAKEN_OVER_MAX { MayLead::Yes } else { MayLead::NotYet }
    }

    /// Returns whether the controllers know what the log of this replica holds. Before that, it may not lead.
    fn is_known(&self, state: &State, partition: &PartitionId) -> bool {
        let Some(told_after) = self.opened_late.get(partition) else { return true };
        told_after.is_some_and(|former| state.context.incarnation() != Some(former))
    }

    /// The node is about to register, with the present state of its replicas.
    pub(crate) fn before_registration(&mut self, state: &State) {
        let current = state.context.incarnation();

        for (partition, told_after) in &mut self.opened_late {
            if told_after.is_none() {
                // The controllers take the log end only from a replica that may lack records. Until then, they
                // assume that this one has the most.
                self.cache_lost.insert(*partition);
                *told_after = current;
            }
        }
    }

    /// True if the metadata names a replica as leader that the controllers do not know. The node must register again.
    pub(crate) fn need_registration(&self, image: &MetadataImage, me: SpuId) -> bool {
        let leads =
            |partition: &PartitionId| image.partition(partition).is_some_and(|info| info.leader == me.0);
        self.opened_late.iter().any(|(partition, told_after)| told_after.is_none() && leads(partition))
    }

    /// Calls [`Self::forget_late`] if the replica is in the in-sync set.
    fn forget_late_member(&mut self, state: &mut State, partition: &PartitionId) {
        if !self.opened_late.contains_key(partition) {
            return;
        }
        let (image, me) = (state.context.image(), state.context.spu().0);
        if image.partition(partition).is_some_and(|info| info.in_sync.contains(&me)) {
            self.forget_late(state, partition);
        }
    }

    /// The late start of the replica no longer matters: it leads, is in sync or is deleted.
    fn forget_late(&mut self, state: &mut State, partition: &PartitionId) {
        let late = &mut self.opened_late;
        if late.remove(partition).is_some() && late.is_empty() {
            state.volume.loss_told();
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::testing::PARTITION;
    use crate::runtime::worker::state::testing::with_one_replica;

    #[tokio::test(start_paused = true)]
    async fn an_empty_copy_waits_in_each_epoch_for_a_complete_one_to_take_over() {
        let (mut state, mut doubts) = (with_one_replica(), Doubts::default());
        let info = |leader_epoch, in_sync: &[u32]| v1::PartitionInfo {
            leader: 1,
            leader_epoch,
            in_sync: in_sync.to_vec(),
            ..Default::default()
        };
        doubts.created_again(PARTITION);
        assert_eq!(
            doubts.may_lead(&state, &PARTITION, &info(2, &[1])),
            MayLead::Yes,
            "no other copy is complete"
        );
        assert_eq!(doubts.may_lead(&state, &PARTITION, &info(2, &[1, 2])), MayLead::NotYet);
        tokio::time::advance(TAKEN_OVER_MAX).await;
        assert_eq!(doubts.may_lead(&state, &PARTITION, &info(2, &[1, 2])), MayLead::Yes);
        assert_eq!(doubts.may_lead(&state, &PARTITION, &info(3, &[1, 2])), MayLead::NotYet);
        doubts.forget(&mut state, &PARTITION);
        assert_eq!(doubts.may_lead(&state, &PARTITION, &info(3, &[1, 2])), MayLead::Yes);
    }
}

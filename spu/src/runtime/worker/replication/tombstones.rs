//! Cleaning among replicas: their reports, the bound for tombstones, and copies that must start afresh
//! (`docs/rfcs/0038-tombstones-and-replicas.md`).

use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId, SpuId};
use plimsoll_proto::v1::{self, replica_batches};
use plimsoll_storage::log::CleaningBounds;
use plimsoll_storage::volume::Volume;

use crate::replica::{cleaned_from_wire, must_start_afresh};
use crate::runtime::convert::offset;
use crate::runtime::refusal;
use crate::runtime::worker::state::State;
use crate::runtime::worker::state::replica::Role;

/// Lets the leaders of the `watched` compacted partitions compute their bounds again.
pub(crate) fn review_reports(state: &mut State, watched: &[PartitionId], now: Duration) {
    for partition in watched {
        if let Some(replica) = state.replicas.get_mut(partition)
            && let Role::Leads(leader) = &replica.role
            && replica.settings.cleaning.is_some()
        {
            let assigned = leader.term().peers.keys().copied();
            replica.cleaning_reports.review(state.volume.cleaned(partition), assigned, now);
            set_bounds(&mut state.volume, partition, replica.cleaning_reports.bounds());
        }
    }
}

/// Takes the report of a follower whose log continues the leader's, and adds the bounds to the `answer`. Returns the result
/// for a follower that must get no records.
pub(crate) fn hear_report(
    state: &mut State,
    spu: SpuId,
    partition: &PartitionId,
    position: &v1::ReplicaPosition,
    answer: &mut v1::ReplicaBatches,
) -> Option<replica_batches::Result> {
    let (replica, volume) = (state.replicas.get_mut(partition)?, &state.volume);
    let (own, reported) = (volume.cleaned(partition), cleaned_from_wire(position.cleaned));
    replica.cleaning_reports.on_report(spu, reported);
    let bounds = replica.cleaning_reports.bounds();
    (answer.drop_below, answer.clean_to) = (bounds.drop_below.get(), bounds.clean_to.get());

    let (log_start, log_end) = (offset(answer.log_start), offset(position.log_end));
    let lacks_from = if position.incomplete { log_start } else { log_end };
    if !must_start_afresh(reported, (lacks_from, log_end), own) {
        return None;
    }
    // A member may be elected at any moment, and a damaged leader may need the follower's records.
    let is_member = matches!(&replica.role, Role::Leads(leader) if leader.counts(spu));
    if is_member || volume.damaged(partition).any(|range| !volume.is_lost(partition, range.from)) {
        let why = "the follower may lack tombstones, and will have to start afresh";
        return Some(replica_batches::Result::Error(refusal::not_available(
            log_end, log_start, log_end, why,
        )));
    }
    Some(replica_batches::Result::StartAfresh(own.dropped_to.get()))
}

/// Gives a follower the bounds of its leader.
pub(crate) fn follow_bounds(state: &mut State, partition: &PartitionId, mut bounds: CleaningBounds) {
    if state.replicas.get(partition).is_none_or(|replica| replica.settings.cleaning.is_none()) {
        return;
    }
    // A follower that is still copying these records would clean after every fetch.
    if state.volume.log(partition).is_none_or(|log| log.high_watermark < bounds.clean_to) {
        bounds.clean_to = Offset::ZERO;
    }
    set_bounds(&mut state.volume, partition, bounds);
}

fn set_bounds(volume: &mut Volume, partition: &PartitionId, bounds: CleaningBounds) {
    volume.set_cleaning_bounds(partition, bounds);
    // Any replica may drop tombstones below the bound. After damage, this one must still know that it needs none of them.
    let own = volume.cleaned(partition);
    let passed = bounds.drop_below.min(own.cleaned_to);
    if passed > own.dropped_to {
        volume.adopt_dropped(partition, passed);
    }
}

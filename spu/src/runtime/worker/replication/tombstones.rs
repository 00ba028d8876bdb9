//! Cleaning among replicas: their reports, the bound for tombstones, and copies that must start afresh
//! (`docs/design/compaction.md#tombstones-wait-for-every-replica`).

use std::time::Duration;

use plimsoll_proto::backup::copy_of;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ReplicaRoom, replica_batches};
use plimsoll_storage::log::{CleaningBounds, CleaningHold};
use plimsoll_storage::volume::Volume;

use crate::replica::{cleaned_from_wire, gains_by_fresh_start, must_start_afresh};
use crate::runtime::convert::offset;
use crate::runtime::refusal;
use crate::runtime::worker::logs::replica::{Replica, Replicas, Role};
use crate::runtime::worker::logs::{LocalLog, LocalLogs};

/// Lets the leaders of the `watched` compacted partitions compute their bounds again.
pub(crate) fn review_reports(
    image: &MetadataImage,
    volume: &mut Volume,
    replicas: &mut Replicas,
    watched: &[PartitionId],
    now: Duration,
) {
    let is_pressed = volume.level().level >= DiskLevel::Reclaim && volume.facts().drill.is_none();
    for partition in watched {
        if let Some(replica) = replicas.get_mut(partition)
            && let Role::Leads(leader) = &replica.role
            && replica.settings.cleaning.is_some()
        {
            // Tombstones must not fill the disks of the others. A replica that is given up starts afresh later.
            let gives_up = is_pressed || leader.has_pressed_member();
            let assigned = leader.term().peers.keys().copied();
            let assigned = assigned.filter(|spu| !(gives_up && leader.is_left_behind(*spu, now)));
            replica.cleaning_reports.review(volume.cleaned(partition), assigned, now);
            if let Some(copy) = copy_of(image, partition).filter(|_| !gives_up) {
                replica.cleaning_reports.keep_from(copy.covered_to());
            }
            set_bounds(volume, partition, replica.cleaning_reports.bounds());
        }
    }
}

/// Takes the report of a follower whose log continues the leader's, and adds the bounds to the `answer`. Returns the result
/// for a follower that must get no records.
pub(crate) fn hear_report(
    local: &mut LocalLog<'_>,
    spu: SpuId,

    position: &v1::ReplicaPosition,
    answer: &mut v1::ReplicaBatches,
) -> Option<replica_batches::Result> {
    let partition = &local.partition();
    let (_, volume, replica) = local.split();
    let (own, reported) = (volume.cleaned(partition), cleaned_from_wire(position.cleaned));
    replica.cleaning_reports.on_report(spu, reported);
    let bounds = replica.cleaning_reports.bounds();
    (answer.drop_below, answer.clean_to) = (bounds.drop_below.get(), bounds.clean_to.get());

    let (log_start, log_end) = (offset(answer.log_start), offset(position.log_end));
    let lacks_from = if position.incomplete { log_start } else { log_end };
    let Role::Leads(leader) = &replica.role else { return None };
    // A member may be elected at any moment, and a damaged leader may need the follower's records.
    let is_needed = || {
        leader.counts(spu) || volume.damaged(partition).any(|range| !volume.is_lost(partition, range.from))
    };
    if !must_start_afresh(reported, (lacks_from, log_end), own) {
        let gains = position.stuck_bytes > 0
            && volume.log(partition).is_some_and(|log| gains_by_fresh_start(position.stuck_bytes, log.bytes));
        let is_spare = || leader.acknowledges() && !leader.is_in_doubt() && !is_needed();
        return (gains && is_spare()).then_some(replica_batches::Result::StartAfresh(own.dropped_to.get()));
    }
    if is_needed() {
        let why = "the follower may lack tombstones, and will have to start afresh";
        return Some(replica_batches::Result::Error(refusal::not_available(
            log_end, log_start, log_end, why,
        )));
    }
    Some(replica_batches::Result::StartAfresh(own.dropped_to.get()))
}

/// Size of a follower's compacted log, if that has no room for further records and can't make any. Otherwise 0. The records
/// that would let it shrink may be among those that it lacks.
pub(crate) fn stuck_bytes(
    logs: &LocalLogs,
    partition: &PartitionId,
    replica: &Replica,
    room: ReplicaRoom,
) -> u64 {
    let lacks_room = room == ReplicaRoom::Stopped || !replica.paused_until.is_zero();
    let stuck = || {
        let cleaning = logs.volume().cleaning(partition)?;
        let is_stuck = cleaning.hold == Some(CleaningHold::NoRoom) || cleaning.freeable_bytes == 0;
        is_stuck.then_some(logs.volume().log(partition)?.bytes)
    };
    if lacks_room { stuck().unwrap_or(0) } else { 0 }
}

/// Gives a follower the bounds of its leader.
pub(crate) fn follow_bounds(local: &mut LocalLog<'_>, mut bounds: CleaningBounds) {
    let partition = &local.partition();
    let (_, volume, replica) = local.split();
    if replica.settings.cleaning.is_none() {
        return;
    }
    // A follower that is still copying these records would clean after every fetch.
    if volume.log(partition).is_none_or(|log| log.high_watermark < bounds.clean_to) {
        bounds.clean_to = Offset::ZERO;
    }
    set_bounds(volume, partition, bounds);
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

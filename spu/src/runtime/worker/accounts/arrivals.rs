//! Limits the records that a follower copies at once, so that it takes neither the last room nor the room for a recovery.

use bytes::Bytes;
use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::ids::{PartitionId, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::spill::Spill;
use super::usage::space;
use super::{RoomAccounts, holds};
use crate::runtime::worker::logs::LocalLogs;

/// The planner leaves the room between the reclaim mark and its exit. A move leaves half of that to logs that grow meanwhile.
const PLANNED_MOVE_LEAVES_ONE_IN: u64 = 2;
/// An operator may use nearly all of it.
const OPERATOR_LEAVES_ONE_IN: u64 = 16;
/// In the last room, one copy takes at most this part of the room. A whole fetch could take all of it on a small volume.
const COPY_TAKES_ONE_IN: u64 = 16;

/// The first of these batches, as many as a follower should copy at once, and at least one. It fetches the others again.
/// `None` if the copy can wait, and its first batch would take the volume to a mark.
pub(crate) fn fitting_batches(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    partition: &PartitionId,
    batches: Bytes,
) -> Option<Bytes> {
    if logs.volume().is_offset_store(partition) {
        return Some(batches);
    }
    if is_arriving(logs, partition) {
        return above_reclaim_mark(logs, partition, batches.clone())
            .or_else(|| with_trims(logs, &accounts.spill, partition, batches));
    }
    // The refusal may have begun during the fetch. No acknowledgement waits for these batches.
    if accounts.refusal_of(logs, partition, 0).is_some() && is_out_of_sync(logs, partition) {
        return None;
    }
    if is_about_to_recover(logs) && is_out_of_sync(logs, partition) {
        return above_throttle_exit(logs, batches);
    }
    // A full volume takes only what fits into room that the log holds.
    if logs.volume().level().level >= DiskLevel::ReadOnly {
        return Some(batches);
    }
    let space = space(logs.volume());
    let above_last_room = space.free_bytes.saturating_sub(space.throttle.enter);
    Some(first_batches(batches, above_last_room.max(space.room() / COPY_TAKES_ONE_IN)))
}

/// True if the move of this partition is a rebuild, a drain, or ends an outage. The planner has the same rule.
pub(crate) fn may_trim_for(image: &MetadataImage, partition: &PartitionId) -> bool {
    let Some(moving) = image.partition(partition).and_then(|info| info.reassignment.as_ref()) else {
        return false;
    };
    match moving.cause() {
        v1::MoveCause::Rebuild | v1::MoveCause::Drain => true,
        v1::MoveCause::Relief => {
            let config =
                image.topics.get(&partition.topic_id).and_then(|topic| topic.config).unwrap_or_default();
            let working = moving.from.iter().filter(|replica| takes_writes(image, replica)).count();
            u32::try_from(working).is_ok_and(|working| working < config.min_in_sync.max(1))
        }
        v1::MoveCause::Unspecified | v1::MoveCause::Asked | v1::MoveCause::Racks | v1::MoveCause::Balance => {
            false
        }
    }
}

/// True if the node of this replica is not offline, and its volume is writable.
pub(crate) fn takes_writes(image: &MetadataImage, replica: &v1::ReplicaAssignment) -> bool {
    let spu = SpuId(replica.spu_id);
    let is_writable = |volume| image.volume_state(spu, volume) == v1::VolumeState::Writable;
    image.spus.get(&spu).is_some_and(|node| node.state() != v1::SpuState::Offline)
        && VolumeId::from_slice(&replica.volume_id).is_ok_and(is_writable)
}

fn is_arriving(logs: &LocalLogs, partition: &PartitionId) -> bool {
    logs.replicas().get(partition).is_some_and(|replica| replica.arrival != v1::Arrival::None)
}

/// True if the volume is read-only for lack of bytes, and has enough of them again.
fn is_about_to_recover(logs: &LocalLogs) -> bool {
    let view = logs.volume().level();
    let is_by_bytes = matches!(view.disk_cause(), DiskCause::Bytes | DiskCause::Limit | DiskCause::Hold);
    view.level == DiskLevel::ReadOnly
        && is_by_bytes
        && logs.volume().space().free_bytes() >= view.recovery_bytes
}

fn is_out_of_sync(logs: &LocalLogs, partition: &PartitionId) -> bool {
    let me = logs.context().place.spu;
    logs.context().image().partition(partition).is_some_and(|info| !info.in_sync.contains(&me.0))
}

/// The batches that leave a volume the room to recover. Otherwise a backlog would keep the volume read-only for all topics.
fn above_throttle_exit(logs: &LocalLogs, batches: Bytes) -> Option<Bytes> {
    let space = space(logs.volume());
    batches_within(batches, space.free_bytes.saturating_sub(space.throttle.exit))
}

/// The batches that cause no pressure.
fn above_reclaim_mark(logs: &LocalLogs, partition: &PartitionId, batches: Bytes) -> Option<Bytes> {
    let mark = logs.volume().space().marks().bytes(DiskLevel::Reclaim);
    let one_in = if is_moved_by_operator(logs, partition) {
        OPERATOR_LEAVES_ONE_IN
    } else {
        PLANNED_MOVE_LEAVES_ONE_IN
    };
    let room =
        logs.volume().space().free_bytes().saturating_sub(mark.enter + (mark.exit - mark.enter) / one_in);
    batches_within(batches, room)
}

/// The batches that may take the volume below the reclaim mark, because pressure will then free their room. The copy waits
/// for that halfway to the mark of throttle, so that it slows no producer.
fn with_trims(logs: &LocalLogs, spill: &Spill, partition: &PartitionId, batches: Bytes) -> Option<Bytes> {
    let reclaim = logs.volume().space().marks().bytes(DiskLevel::Reclaim);
    let throttle = logs.volume().space().marks().bytes(DiskLevel::Throttle);
    let free = logs.volume().space().free_bytes();
    let room = free.saturating_sub(reclaim.enter.midpoint(throttle.enter));
    if room == 0 || !may_trim_for(&logs.context().image(), partition) {
        return None;
    }
    // On a small volume, one batch may be larger than the room. Without it, no pressure would ever begin.
    let fitting = first_batches(batches, room);
    let left = free.saturating_sub(size(&fitting));
    (left >= throttle.enter && left + holds::freeable_bytes(logs, spill) >= reclaim.exit).then_some(fitting)
}

fn size(batches: &Bytes) -> u64 {
    saturate::<u64>(batches.len())
}

fn is_moved_by_operator(logs: &LocalLogs, partition: &PartitionId) -> bool {
    let image = logs.context().image();
    let moving = image.partition(partition).and_then(|info| info.reassignment.as_ref());
    moving.is_some_and(|moving| moving.cause() == v1::MoveCause::Asked)
}

fn batches_within(batches: Bytes, bytes_max: u64) -> Option<Bytes> {
    let first = first_batches(batches, bytes_max);
    (size(&first) <= bytes_max).then_some(first)
}

/// At least one batch, however large it is.
fn first_batches(batches: Bytes, bytes_max: u64) -> Bytes {
    let bytes_max = saturate::<usize>(bytes_max);
    if batches.len() <= bytes_max {
        return batches;
    }
    let mut end = 0;
    for (header, _) in iter_batches(&batches).map_while(Result::ok) {
        if end > 0 && end + header.size_bytes > bytes_max {
            return batches.slice(..end);
        }
        end += header.size_bytes;
    }
    batches
}

//! Limits the records that a follower copies at once, so that neither a move nor one fetch takes the last room.

use bytes::Bytes;
use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1;

use super::State;
use super::usage::space;

/// The first of these batches, as many as a follower should copy at once, and at least one. It fetches the others again.
/// `None` if a move fills this log, and the first batch would take the volume to a mark.
pub(crate) fn fitting_batches(state: &State, partition: &PartitionId, batches: Bytes) -> Option<Bytes> {
    if state.volume.is_offset_store(partition) {
        return Some(batches);
    }
    let is_arriving =
        state.replicas.get(partition).is_some_and(|replica| replica.arrival != v1::Arrival::None);
    if is_arriving {
        let mark = state.volume.marks().bytes(DiskLevel::Reclaim);
        // The planner leaves the room up to the exit. Half of that is for logs that grow meanwhile. An operator may use more.
        let kept = (mark.exit - mark.enter) / if is_moved_by_operator(state, partition) { 16 } else { 2 };
        let room = state.volume.free_bytes().saturating_sub(mark.enter + kept);
        let fitting = first_batches(batches, room);
        return u64::try_from(fitting.len()).is_ok_and(|bytes| bytes <= room).then_some(fitting);
    }
    // A full volume takes only what fits into room that the log holds.
    let is_full = state.volume.level().level >= DiskLevel::ReadOnly;
    Some(if is_full { batches } else { first_batches(batches, space(state).copy_bytes_max()) })
}

fn is_moved_by_operator(state: &State, partition: &PartitionId) -> bool {
    let image = state.context.image();
    let moving = image.partition(partition).and_then(|info| info.reassignment.as_ref());
    moving.is_some_and(|moving| moving.cause() == v1::MoveCause::Asked)
}

fn first_batches(batches: Bytes, bytes_max: u64) -> Bytes {
    let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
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

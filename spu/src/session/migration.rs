//! Decides when a session on a framed connection runs on the thread of its volume (`docs/rfcs/0022-task-migration.md`).

use plimsoll_host::TaskGroup;
use plimsoll_proto::batch::{BatchHeader, Compression};
use plimsoll_proto::ids::PartitionId;

use crate::runtime::NodeHandle;

/// Largest message that a session handles on a thread. That takes about as long as waking another thread.
const SMALL_BYTES_MAX: usize = 16 << 10;

pub(super) fn is_small(batches: &[u8]) -> bool {
    batches.len() <= SMALL_BYTES_MAX
}

/// A small batch may be large once it is decompressed.
pub(super) fn is_quick_to_check(batch: &[u8]) -> bool {
    is_small(batch) && BatchHeader::parse(batch).is_ok_and(|header| header.compression == Compression::None)
}

/// Notes a small message of this partition.
pub(super) fn step(task_group: &TaskGroup, node: &NodeHandle, partition: &PartitionId) {
    if let Some(target) = node.migration_target_of(partition) {
        task_group.step(target);
    }
}

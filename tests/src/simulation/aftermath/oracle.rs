//! Tells from the settings and the history which nodes truly have room. Pure. It uses no figure of the servers.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::MIB;
use crate::simulation::servers::RESERVE_BYTES;

/// Size of a disk that has `used_bytes`, and room for `spare_bytes` more. A node has room while a quarter of its disk and the reserve
/// would be free. That is above every mark.
pub(super) fn capacity_bytes(used_bytes: u64, spare_bytes: u64) -> u64 {
    ((used_bytes + spare_bytes + RESERVE_BYTES) / 3 * 4).next_multiple_of(MIB)
}

#[derive(Debug, Default)]
pub(super) struct Oracle {
    /// The room of each node before the workloads. A node that is not listed has plenty.
    pub(super) spare_bytes: BTreeMap<u32, u64>,
    pub(super) dead: BTreeSet<u32>,
    /// The nodes that have plenty on a second volume.
    pub(super) enlarged: BTreeSet<u32>,
    /// Bytes that each replica of the limited and of the compacted topic must keep.
    pub(super) kept_bytes: u64,
    /// Bytes that the runaway topic may have taken.
    pub(super) runaway_bytes: u64,
}

impl Oracle {
    /// True if the node has room on any of its volumes.
    pub(super) fn has_room_anywhere(&self, node: u32) -> bool {
        self.enlarged.contains(&node) || self.has_room(node, false)
    }

    /// True if the node runs, and its first volume could store another record of a topic. A runaway topic takes only its own room.
    pub(super) fn has_room(&self, node: u32, is_runaway: bool) -> bool {
        let needed = self.kept_bytes + if is_runaway { self.runaway_bytes } else { 0 };
        !self.dead.contains(&node) && self.spare_bytes.get(&node).is_none_or(|spare| *spare >= needed)
    }
}

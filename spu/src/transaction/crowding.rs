//! Finished transactional ids give way when the offset store is full. Pure.

use std::collections::BTreeSet;

/// Bytes that an idle id takes in the store, besides its name.
const ID_BYTES: u64 = 90;
/// Most ids that give way at once.
const AT_ONCE_MAX: usize = 64;

/// The room that the ids of one coordinator take, and the writes that wait for more.
#[derive(Debug, Default)]
pub(super) struct Crowding {
    bytes: u64,
    /// Ids whose deletion is under way.
    leaving: BTreeSet<String>,
    /// Ids whose refused write is repeated afterwards.
    waiting: Vec<String>,
}

impl Crowding {
    /// Notes a change of an id.
    pub(super) fn count(&mut self, id: &str, was_stored: bool, is_stored: bool) {
        let bytes = ID_BYTES + u64::try_from(id.len()).expect("usize is at most 64 bits");
        self.bytes = self.bytes + u64::from(is_stored) * bytes - u64::from(was_stored) * bytes;
    }

    pub(super) fn is_making_room(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// Number of ids that should give way, of `all` in a store whose keys may take `limit_bytes`.
    ///
    /// Ids keep a quarter of the store. If offsets fill it, deleting the ids of running programs would not help.
    pub(super) fn surplus(&self, all: usize, limit_bytes: u64) -> usize {
        let is_crowded = limit_bytes > 0 && self.bytes > limit_bytes / 4;
        if is_crowded { (all / AT_ONCE_MAX).clamp(1, AT_ONCE_MAX) } else { 0 }
    }

    /// Lets the write of `id` wait until these ids, and all that are leaving already, are deleted.
    pub(super) fn wait(&mut self, id: &str, leaving: Vec<String>) {
        self.leaving.extend(leaving);
        self.waiting.push(id.to_owned());
    }

    /// Notes that a write of this id has ended. Returns the ids that should write again now.
    pub(super) fn on_written(&mut self, id: &str) -> Vec<String> {
        let was_last = self.leaving.remove(id) && self.leaving.is_empty();
        if was_last { std::mem::take(&mut self.waiting) } else { Vec::new() }
    }
}

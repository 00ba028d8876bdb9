//! The size on which the copies of a store agree, and how the leader raises it
//! (`docs/design/groups.md#the-offset-store`).
//!
//! ```text
//!   the keys need more -> the leader wants a size -> every copy extends its file -> a snapshot names the size
//!                                                           the log is trimmed to it: the leader uses the size <-'
//! ```
//!
//! A copy takes no snapshot that names more than the size of its file. So every copy that has the log can store all
//! that any leader appends, without a new block.

use plimsoll_proto::ids::{LeaderEpoch, Offset};

use super::open::first_size;
use super::record::{Entry, SNAPSHOT_SHARE};
use super::store::{OffsetStore, StoreFailure};

/// Largest store. Its snapshot has at most 16 MiB, which is the largest batch that followers fetch.
const BYTES_MAX: u64 = 64 << 20;
/// A store grows to at most one part in this many of its volume.
const VOLUME_SHARE: u64 = 16;
/// A store should have this many times the bytes of its keys. So it grows when they have two thirds of their limit.
const TIMES_THE_KEYS: u64 = 6;

/// The size of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreSize {
    /// Bytes of its ring.
    pub bytes: u64,
    /// Size that its volume has room for; at least `bytes`.
    pub reach_bytes: u64,
}

impl StoreSize {
    /// Stands for no copy at all: it limits nothing.
    pub const UNLIMITED: Self = Self { bytes: u64::MAX, reach_bytes: u64::MAX };

    /// The sizes that both copies have and can reach.
    #[must_use]
    pub fn least(self, other: Self) -> Self {
        Self { bytes: self.bytes.min(other.bytes), reach_bytes: self.reach_bytes.min(other.reach_bytes) }
    }
}

/// Figures of one copy of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreRoom {
    /// Its size.
    pub size: StoreSize,
    /// Size that a copy needs to store this log.
    pub needed_bytes: u64,
    /// Size to which it is growing; at least `needed_bytes`.
    pub wanted_bytes: u64,
    /// Bytes that the keys take. If the copy is too small for the log of its leader, the bytes that they may take there.
    pub keys_bytes: u64,
    /// The part of `keys_bytes` that transactional ids take.
    pub transaction_bytes: u64,
    /// Bytes that the keys may take at the size that this copy can reach.
    pub keys_limit_bytes: u64,
    /// Only at the leader: the keys have two thirds of their limit, and the store can't grow.
    pub is_crowded: bool,
}

/// A snapshot in the ring.
#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    pub(super) base: Offset,
    pub(super) end: Offset,
    /// `None` in the plain format.
    pub(super) agreed_bytes: Option<u64>,
    /// Bytes that the batches in front of it take.
    pub(super) bytes_before: u64,
}

/// The state of a growth. None of it is stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizing {
    /// Size with which all copies were created. It counts until a snapshot names another one.
    first_bytes: u64,
    wanted_bytes: u64,
    /// Size that all copies can reach, as the leader last heard.
    reach_bytes: u64,
    /// Largest size that a refused commit needed.
    asked_bytes: u64,
}

impl Sizing {
    pub(super) fn new(first_bytes: u64) -> Self {
        Self { first_bytes, wanted_bytes: 0, reach_bytes: 0, asked_bytes: 0 }
    }

    /// Returns whether the store can grow to this size. If so, it will.
    pub(super) fn ask_for(&mut self, bytes: u64) -> bool {
        let can = bytes <= self.reach_bytes;
        if can {
            self.asked_bytes = self.asked_bytes.max(bytes);
        }
        can
    }
}

/// Sizes to which stores grow: 64 KiB, 96 KiB, 128 KiB, 192 KiB and so on. Each growth costs a snapshot.
fn sizes() -> impl DoubleEndedIterator<Item = u64> {
    (15..32).flat_map(|shift| [2 << shift, 3 << shift]).filter(|size| *size <= BYTES_MAX)
}

fn size_from(bytes: u64) -> u64 {
    sizes().find(|size| *size >= bytes).unwrap_or(BYTES_MAX)
}

fn size_within(bytes: u64) -> u64 {
    sizes().rfind(|size| *size <= bytes).unwrap_or(0)
}

impl OffsetStore {
    /// Takes the size that the settings of the topic give to new copies.
    pub(crate) fn configure(&mut self, first_bytes: u64) {
        self.sizing.first_bytes = first_size(first_bytes);
    }

    /// Takes what the owner has set while a job had this store.
    pub(crate) fn take_sizing_of(&mut self, stand_in: &Self) {
        self.sizing = stand_in.sizing;
    }

    /// Size that the leader may use. A snapshot raises it only once the log is trimmed to that snapshot: until then a
    /// ring may still wrap at its former end.
    pub(super) fn agreed_bytes(&self) -> u64 {
        let first = self.snapshots.first().filter(|first| first.base <= self.log_start);
        self.named_by(first).min(self.size)
    }

    fn needed_bytes(&self) -> u64 {
        self.named_by(self.snapshots.last())
    }

    fn named_by(&self, snapshot: Option<&Snapshot>) -> u64 {
        snapshot.and_then(|snapshot| snapshot.agreed_bytes).unwrap_or(self.sizing.first_bytes)
    }

    /// Most bytes that the next snapshot takes.
    pub(super) fn live_bytes(&self) -> u64 {
        self.table.packed_bytes()
    }

    /// False if the batch with these records must wait for a growth of this copy.
    pub(super) fn can_hold(&self, entries: &[Entry]) -> bool {
        !matches!(entries.first(), Some(Entry::SnapshotBegins { agreed_bytes: Some(bytes) }) if *bytes > self.size)
    }

    /// Figures of this copy, if it may take `free_bytes` more of a volume of `capacity_bytes`.
    pub(crate) fn room(&self, free_bytes: u64, capacity_bytes: u64) -> StoreRoom {
        let most = self.size.saturating_add(free_bytes).min(capacity_bytes / VOLUME_SHARE);
        let reach_bytes = self.size.max(size_within(most));
        let needed_bytes = self.needed_bytes();
        let wanted_bytes = self.sizing.wanted_bytes.max(needed_bytes);
        let shared_reach = self.sizing.reach_bytes;
        StoreRoom {
            is_crowded: shared_reach > 0 && self.live_bytes().saturating_mul(TIMES_THE_KEYS) > shared_reach,
            size: StoreSize { bytes: self.size, reach_bytes },
            needed_bytes,
            wanted_bytes,
            keys_bytes: if wanted_bytes > reach_bytes {
                wanted_bytes / SNAPSHOT_SHARE
            } else {
                self.live_bytes()
            },
            transaction_bytes: self.table.transaction_bytes(),
            keys_limit_bytes: reach_bytes / SNAPSHOT_SHARE,
        }
    }

    /// Bytes that the file should still get.
    pub(crate) fn lacking_bytes(&self) -> u64 {
        let wanted = self.sizing.wanted_bytes.max(self.needed_bytes()).min(BYTES_MAX);
        first_size(wanted).saturating_sub(self.size)
    }

    /// Takes the size that the leader wants.
    pub(crate) fn want(&mut self, bytes: u64) {
        self.sizing.wanted_bytes = bytes;
    }

    /// Decides about the size as the leader of `epoch`. `least` holds for all copies that count, including this one.
    /// Returns whether it appended a snapshot.
    ///
    /// # Errors
    /// The snapshot was not appended. The next call tries again.
    pub(crate) fn lead_growth(
        &mut self,
        least: StoreSize,
        epoch: LeaderEpoch,
        now_ms: u64,
    ) -> Result<bool, StoreFailure> {
        let needed = self.needed_bytes();
        let demand = self.live_bytes().saturating_mul(TIMES_THE_KEYS).max(self.sizing.asked_bytes);
        let reach = size_within(least.reach_bytes).max(needed);
        let wanted = if demand > needed { size_from(demand).clamp(needed, reach) } else { needed };
        (self.sizing.reach_bytes, self.sizing.wanted_bytes) = (reach, wanted);
        if wanted == needed || self.pending_snapshot().is_some() {
            return Ok(false);
        }
        let is_ready = least.bytes >= wanted;
        if !is_ready && self.snapshots.iter().any(|snapshot| snapshot.agreed_bytes.is_some()) {
            return Ok(false);
        }
        // Otherwise the trim to this snapshot removes the frames of earlier builds, which may keep a copy from growing.
        self.append_snapshot(if is_ready { wanted } else { self.agreed_bytes() }, epoch, now_ms)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_to_steps_between_the_smallest_and_the_largest() {
        for (bytes, within, from) in [
            (1, 0, 64 << 10),
            (64 << 10, 64 << 10, 64 << 10),
            (100 << 10, 96 << 10, 128 << 10),
            (50 << 20, 48 << 20, 64 << 20),
            (u64::MAX, 64 << 20, 64 << 20),
        ] {
            assert_eq!((size_within(bytes), size_from(bytes)), (within, from), "{bytes}");
        }
    }
}

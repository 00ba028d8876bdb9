//! Space that each class of writes may still use.
//!
//! Producers are refused first. Each later class may use space below the floor of the class before it:
//!
//! ```text
//!   free:      |#### deletion ####|## control ##|## offsets ##|## catch-up ##|... produce ...
//!   floor of   0                  control       offsets       catch-up       produce
//! ```

use plimsoll_proto::disk::{DiskCause, DiskLevel, WriteClass};

use super::marks::percent_of;

/// Returns the default free space below which producers are refused: 1 % of the capacity, at least 2 MiB
/// and at most 20 GiB, the default ReadOnly mark of a large volume.
pub fn default_reserve_bytes(capacity_bytes: u64) -> u64 {
    percent_of(capacity_bytes, 1).clamp(2 << 20, 20 << 30)
}

/// Too little space for a write, with the figures for the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{needed_bytes} bytes needed, {free_bytes} of {capacity_bytes} free, level {level} ({cause})")]
pub struct Shortage {
    /// The resource that is short, or `Hold`.
    pub cause: DiskCause,
    /// Level of the volume.
    pub level: DiskLevel,
    /// Bytes that this class of writes may still use.
    pub free_bytes: u64,
    /// Bytes that the write needs.
    pub needed_bytes: u64,
    /// Size of the volume.
    pub capacity_bytes: u64,
}

/// Free space of one volume: the last sample of its disk, minus the bytes written since then.
///
/// The owner of a volume writes one batch after the other. So the result of [`SpaceLedger::fits`] stays true
/// until the owner writes.
#[derive(Debug)]
pub struct SpaceLedger {
    free_at_sample: u64,
    committed_at_sample: u64,
    committed_total: u64,
    reserve: u64,
    scarce: DiskCause,
}

impl SpaceLedger {
    /// Creates a ledger that refuses all writes until the first [`SpaceLedger::observe`]. Producers are refused
    /// with less than `reserve_bytes` free; see [`default_reserve_bytes`].
    pub fn new(reserve_bytes: u64) -> Self {
        Self {
            free_at_sample: 0,
            committed_at_sample: 0,
            committed_total: 0,
            reserve: reserve_bytes,
            scarce: DiskCause::Bytes,
        }
    }

    /// Returns the same ledger with the total of an earlier one, so that the total continues.
    #[must_use]
    pub fn after(self, committed_total: u64) -> Self {
        Self { committed_total, committed_at_sample: committed_total, ..self }
    }

    /// Stores a new sample of the free space.
    ///
    /// The caller reads [`SpaceLedger::committed_total`] before it takes the sample, and passes the value as
    /// `committed_total_before`. Bytes written during the sample then do not count as free. `scarce` is the
    /// resource that a refusal names: the bytes of the filesystem, or the configured limit if that is reached
    /// first.
    pub fn observe(&mut self, free: u64, scarce: DiskCause, committed_total_before: u64) {
        debug_assert!(committed_total_before <= self.committed_total, "a total from the future");
        self.free_at_sample = free;
        self.scarce = scarce;
        self.committed_at_sample = committed_total_before.min(self.committed_total);
    }

    /// Records that the disk refused a write for lack of space. Nothing counts as free until the next sample,
    /// even if the last sample showed free space.
    pub fn met_no_space(&mut self, cause: DiskCause) {
        self.free_at_sample = 0;
        self.committed_at_sample = self.committed_total;
        self.scarce = cause;
    }

    /// Counts written bytes.
    pub fn commit(&mut self, bytes: u64) {
        self.committed_total = self.committed_total.saturating_add(bytes);
    }

    /// Bytes written since the ledger was created, plus the total of an earlier ledger; see
    /// [`SpaceLedger::after`].
    pub fn committed_total(&self) -> u64 {
        self.committed_total
    }

    /// The resource that a refusal names.
    pub fn scarce(&self) -> DiskCause {
        self.scarce
    }

    /// Free bytes of the disk.
    pub fn free(&self) -> u64 {
        self.free_at_sample.saturating_sub(self.committed_total - self.committed_at_sample)
    }

    /// Free space that this class must leave, in bytes.
    pub fn floor(&self, class: WriteClass) -> u64 {
        let quarters = match class {
            WriteClass::Produce => 4,
            WriteClass::FollowerCatchUp => 3,
            WriteClass::ConsumerOffsets => 2,
            WriteClass::ControlPlane => 1,
            WriteClass::Deletion => 0,
        };
        self.reserve / 4 * quarters
    }

    /// Bytes that this class may still use.
    pub fn free_for(&self, class: WriteClass) -> u64 {
        self.free().saturating_sub(self.floor(class))
    }

    /// True if this class may write `bytes` now.
    pub fn fits(&self, class: WriteClass, bytes: u64) -> bool {
        bytes <= self.free_for(class)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESERVE: u64 = 4000;

    fn ledger(free: u64) -> SpaceLedger {
        let mut ledger = SpaceLedger::new(RESERVE);
        ledger.observe(free, DiskCause::Bytes, 0);
        ledger
    }

    #[test]
    fn each_class_is_refused_at_its_own_floor_to_the_byte() {
        for (class, floor) in [
            (WriteClass::Produce, 4000),
            (WriteClass::FollowerCatchUp, 3000),
            (WriteClass::ConsumerOffsets, 2000),
            (WriteClass::ControlPlane, 1000),
            (WriteClass::Deletion, 0),
        ] {
            let ledger = ledger(10_000);
            assert_eq!(ledger.floor(class), floor);
            assert!(ledger.fits(class, 10_000 - floor), "{class:?}");
            assert!(!ledger.fits(class, 10_001 - floor), "{class:?}");
            assert!(!ledger.fits(class, u64::MAX), "{class:?}");
        }
    }

    #[test]
    fn written_bytes_are_not_free() {
        let mut ledger = ledger(10_000);
        ledger.commit(3000);
        assert_eq!((ledger.free(), ledger.free_for(WriteClass::Produce)), (7000, 3000));
        ledger.commit(9000);
        assert_eq!((ledger.free(), ledger.committed_total()), (0, 12_000));
    }

    #[test]
    fn a_sample_that_is_older_than_a_write_does_not_count_it_as_free() {
        let mut ledger = ledger(10_000);
        let before = ledger.committed_total();
        ledger.commit(1000);
        ledger.observe(10_000, DiskCause::Bytes, before);
        assert_eq!(ledger.free(), 9000);
        ledger.observe(9000, DiskCause::Bytes, ledger.committed_total());
        assert_eq!(ledger.free(), 9000);
    }

    #[test]
    fn the_write_error_is_the_truth() {
        let mut ledger = ledger(10_000);
        ledger.met_no_space(DiskCause::Quota);
        assert!(!ledger.fits(WriteClass::Deletion, 1));
        assert_eq!((ledger.free(), ledger.scarce()), (0, DiskCause::Quota));
    }

    #[test]
    fn a_fresh_ledger_gives_nothing() {
        assert!(!SpaceLedger::new(RESERVE).fits(WriteClass::Deletion, 1));
        assert_eq!(default_reserve_bytes(100 << 20), 2 << 20);
        assert_eq!(default_reserve_bytes(1000 << 20), 10 << 20);
        assert_eq!(default_reserve_bytes(10 << 40), 20 << 30);
    }
}

//! The shares of a journal. Pure.
//!
//! ```text
//!   0                                         3/4      13/16            1
//!   |---- footprint ---->      <--- events ----|-upkeep-|---- entries ---|
//! ```

use crate::cluster::Growth;

/// The capacity of the smallest journal of the controllers, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalBudget(pub(super) u64);

impl JournalBudget {
    /// Largest [footprint](crate::cluster::footprint) to which an entry may raise the state.
    pub fn footprint_max(self, growth: Growth) -> u64 {
        match growth {
            Growth::Expansion => self.0 / 4 * 3,
            Growth::Upkeep => self.0 / 16 * 13,
            Growth::Reserved => u64::MAX,
        }
    }

    /// Bytes that no state may take from new entries.
    pub(super) fn entry_bytes(self) -> u64 {
        self.0 - self.footprint_max(Growth::Upkeep)
    }

    /// Bytes for the events in a snapshot whose other records have this size.
    pub(super) fn event_bytes(self, other_bytes: u64) -> u64 {
        self.footprint_max(Growth::Expansion).saturating_sub(other_bytes).min(self.0 / 4)
    }

    /// Bytes of applied entries that a compaction may keep for slow followers.
    pub(super) fn kept_entry_bytes(self) -> u64 {
        self.0 / 16
    }
}

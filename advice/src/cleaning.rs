//! The cleaning of compacted topics, in words.

use plimsoll_client::Cleaning;
pub use plimsoll_health::words::prospect;
use serde::Serialize;

/// The state of cleaning in one log, in a document.
#[derive(Serialize)]
pub struct LogCleaning {
    /// Estimate of the bytes that cleaning would free.
    pub cleanable_bytes: u64,
    /// Size of the batches that are not cleaned yet, and their first offset.
    dirty_bytes: u64,
    cleaned_to: u64,
    /// Absent if nothing holds cleaning back.
    waits_for: Option<&'static str>,
    /// The node for whose replica expired tombstones wait.
    tombstones_held_by: Option<u32>,
    /// The same for people.
    #[serde(skip)]
    pub in_words: String,
}

impl From<Cleaning> for LogCleaning {
    fn from(cleaning: Cleaning) -> Self {
        let tombstones_held_by = Some(cleaning.tombstones_held_by).filter(|spu| *spu > 0);
        let held = tombstones_held_by.map(|spu| format!("; expired tombstones wait for spu {spu}"));
        Self {
            cleanable_bytes: cleaning.cleanable_bytes,
            dirty_bytes: cleaning.dirty_bytes,
            cleaned_to: cleaning.cleaned_to,
            waits_for: cleaning.waits_for().name(),
            tombstones_held_by,
            in_words: prospect(cleaning.cleanable_bytes, cleaning.waits_for()) + &held.unwrap_or_default(),
        }
    }
}

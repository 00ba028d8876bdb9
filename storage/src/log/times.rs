//! Append times, from which the age of records counts.
//!
//! A segment has one time: that of its last append. Cluster time is divided into windows, and all records of a segment
//! were appended in one window. All replicas of a partition have the same windows, and a copy takes the time of the
//! segment that it reads. So a record is at most one window younger than it should be, however often it is copied.
//!
//! A node knows the time only when the controllers have agreed on it, but it takes records before that. These
//! records carry [`UNKNOWN`], on disk too. They count as appended when the time becomes known. So they are
//! kept slightly longer, never shorter. The same holds after a crash for a segment that has records behind its checkpoint.
//! Timestamps tell nothing about it, because producers choose them.

use bytes::Bytes;
use plimsoll_proto::ids::PartitionId;

use super::LogSettings;

/// Stands for an unknown time.
pub(crate) const UNKNOWN: u64 = u64::MAX;

/// Milliseconds from `at_ms` to `now_ms`. Returns 0 while the time is not known.
pub(super) fn since(at_ms: u64, now_ms: u64) -> u64 {
    if now_ms == UNKNOWN { 0 } else { now_ms.saturating_sub(at_ms) }
}

/// Batches from one segment of another copy of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copied {
    /// Whole batches, as they are stored.
    pub batches: Bytes,
    /// Cluster time from which their age counts. `None` if the other copy does not tell; it counts from now then.
    pub appended_ms: Option<u64>,
}

impl Copied {
    /// Takes the fields of a message, in which 0 stands for an unknown time.
    pub fn from_wire(batches: Bytes, appended_ms: u64) -> Self {
        Self { batches, appended_ms: (appended_ms > 0).then_some(appended_ms) }
    }

    /// The time that the batches get in a log that has none later than `latest_ms`.
    pub(crate) fn time_by(&self, latest_ms: u64) -> u64 {
        self.appended_ms.map_or(latest_ms, |at_ms| at_ms.min(latest_ms))
    }
}

impl From<Bytes> for Copied {
    fn from(batches: Bytes) -> Self {
        Self { batches, appended_ms: None }
    }
}

impl From<&Bytes> for Copied {
    fn from(batches: &Bytes) -> Self {
        batches.clone().into()
    }
}

/// True if records of the time `next_ms` must not share a segment with records of the time `last_ms`.
pub(super) fn is_later_window(settings: &LogSettings, id: PartitionId, last_ms: u64, next_ms: u64) -> bool {
    let Some(overtime) = settings.overtime().filter(|_| last_ms < next_ms && next_ms != UNKNOWN) else {
        return false;
    };
    // The last sixth is left for the deletion.
    let window_ms = overtime.as_millis() / 6 * 5;
    // Each partition has its own windows, so that not all logs of a volume roll at once.
    let shift = u128::from(crc32c::crc32c_append(id.index, &id.topic_id.0));
    (u128::from(last_ms) + shift) / window_ms < (u128::from(next_ms) + shift) / window_ms
}

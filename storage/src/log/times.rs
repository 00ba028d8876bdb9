//! Append times of records that were written before the time was known.
//!
//! A node knows the time only when the controllers have agreed on it, but it takes records before that. These
//! records carry [`UNKNOWN`], on disk too. They count as appended when the time becomes known. So they are
//! kept slightly longer, never shorter.

use super::PartitionLog;

/// Stands for an unknown time.
pub(crate) const UNKNOWN: u64 = u64::MAX;

/// Milliseconds from `at_ms` to `now_ms`. Returns 0 while the time is not known.
pub(super) fn since(at_ms: u64, now_ms: u64) -> u64 {
    if now_ms == UNKNOWN { 0 } else { now_ms.saturating_sub(at_ms) }
}

impl PartitionLog {
    /// Corrects append times that lie after `now_ms`. Such times were noted by a wrong clock or without one.
    /// A record was appended no later than the records behind it, and no later than now.
    pub(crate) fn bound_times(&mut self, now_ms: u64) {
        let active = &mut self.active;
        if active.last_append_ms > now_ms {
            active.last_append_ms = now_ms;
            self.changed = true;
        }
        active.first_append_ms = active.first_append_ms.map(|at_ms| at_ms.min(now_ms));
        let mut next_ms = active.last_append_ms;
        for segment in self.sealed.iter_mut().rev() {
            if segment.last_append_ms > now_ms {
                segment.last_append_ms = next_ms;
            }
            next_ms = segment.last_append_ms;
        }
    }
}

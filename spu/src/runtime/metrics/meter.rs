//! Counts that each request changes: atomics only, and no text is made.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_host::metrics::{HeartbeatGaps, Histogram};
use plimsoll_proto::status::reason_name;
use plimsoll_proto::v1::{ErrorDetail, Reason};
use plimsoll_storage::space::ReclaimReason;

use super::{Commits, Topics};

/// Room for each reason of the protocol and for those to come.
const REASONS_MAX: usize = 64;

/// Refused requests, by reason.
#[derive(Debug)]
pub(in crate::runtime) struct Refusals {
    counts: [AtomicU64; REASONS_MAX],
}

impl Default for Refusals {
    fn default() -> Self {
        Self { counts: std::array::from_fn(|_| AtomicU64::new(0)) }
    }
}

impl Refusals {
    pub(in crate::runtime) fn count(&self, refused: &ErrorDetail) {
        let at = usize::try_from(refused.reason).ok().filter(|at| *at < REASONS_MAX);
        self.counts[at.unwrap_or(0)].fetch_add(1, Ordering::Relaxed);
    }

    pub(in crate::runtime) fn of(&self, reason: Reason) -> u64 {
        let at = usize::try_from(i32::from(reason)).unwrap_or(0);
        self.counts.get(at).map_or(0, |count| count.load(Ordering::Relaxed))
    }

    /// The reasons that occurred, by their names in the protocol.
    pub(super) fn by_reason(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let reasons = (0..).zip(&self.counts).map(|(number, count)| {
            let reason = Reason::try_from(number).unwrap_or(Reason::Unspecified);
            (reason_name(reason), count.load(Ordering::Relaxed))
        });
        reasons.filter(|(_, count)| *count > 0)
    }
}

/// Amounts that reclaim deleted for one reason.
#[derive(Debug, Default)]
pub(super) struct Reclaimed {
    pub(super) segments: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// Counts of one volume.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Meter {
    pub(in crate::runtime) refused: Refusals,
    /// From the arrival of a batch to its acknowledgement.
    pub(super) produce: Histogram,
    /// From the append of a batch until the in-sync set has it.
    pub(super) replicate: Histogram,
    pub(super) fetch: Histogram,
    pub(in crate::runtime) sync: Histogram,
    reclaimed: [Reclaimed; 4],
}

impl Meter {
    pub(in crate::runtime) fn reclaimed(&self, reason: ReclaimReason, bytes: u64) {
        let count = self.of_reason(reason);
        count.segments.fetch_add(1, Ordering::Relaxed);
        count.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn of_reason(&self, reason: ReclaimReason) -> &Reclaimed {
        let [leader, age, size, pressure] = &self.reclaimed;
        match reason {
            ReclaimReason::LeaderLogStart => leader,
            ReclaimReason::Age => age,
            ReclaimReason::Size => size,
            ReclaimReason::Pressure => pressure,
        }
    }

    /// Counts a fetch that found records at once. The others waited for producers, not for this node.
    pub(in crate::runtime) fn fetched(&self, took: Duration) {
        self.fetch.observe(took);
    }
}

/// Times of a producer's batch, on the host's clock.
#[derive(Clone, Copy, Debug)]
pub(in crate::runtime) struct Stopwatch {
    pub(in crate::runtime) asked_at: Duration,
    pub(in crate::runtime) appended_at: Duration,
}

impl Stopwatch {
    /// The batch is acknowledged at `now`. `replicated` is true if the answer waited for the in-sync set.
    pub(in crate::runtime) fn stop(self, meter: &Meter, now: Duration, replicated: bool) {
        meter.produce.observe(now.saturating_sub(self.asked_at));
        if replicated {
            meter.replicate.observe(now.saturating_sub(self.appended_at));
        }
    }
}

/// Counts of the whole node.
#[derive(Debug, Default)]
pub(in crate::runtime) struct NodeMeter {
    /// Produce requests that were refused before a volume saw them.
    pub(in crate::runtime) produce_refused: Refusals,
    pub(in crate::runtime) fetch_refused: Refusals,
    pub(in crate::runtime) topics: Topics,
    pub(in crate::runtime) commits: Commits,
    /// Time of the last heartbeat on the host's clock, in microseconds; 0 before the first.
    heartbeat_at_us: AtomicU64,
    /// From one heartbeat to the next, as sent.
    pub(super) heartbeat_gap: HeartbeatGaps,
    /// From a heartbeat to its answer.
    pub(super) heartbeat_answer: Histogram,
}

impl super::super::NodeHandle {
    /// Counts a produce request that a session refused without asking the node.
    pub fn refused_produce(&self, refused: &ErrorDetail) {
        self.shared().meter.produce_refused.count(refused);
    }

    /// Counts a heartbeat that is sent at `now` (on the host's clock), to whichever controller.
    pub fn heartbeat_sent(&self, now: Duration) {
        let meter = &self.shared().meter;
        let now_us = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let last_us = meter.heartbeat_at_us.swap(now_us, Ordering::Relaxed);
        if last_us > 0 {
            meter.heartbeat_gap.0.observe(Duration::from_micros(now_us.saturating_sub(last_us)));
        }
    }

    pub(in crate::runtime) fn count_answer(&self, took: Duration) {
        self.shared().meter.heartbeat_answer.observe(took);
    }

    /// The metrics of this node.
    pub fn metrics(&self) -> Arc<super::NodeMetrics> {
        Arc::new(super::NodeMetrics::new(self.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_counted_by_reason_even_unknown_ones() {
        let refusals = Refusals::default();
        for reason in [Reason::DiskFull, Reason::DiskFull, Reason::UnknownGroup] {
            refusals.count(&ErrorDetail::not_written(reason, "m"));
        }
        refusals.count(&ErrorDetail { reason: 9999, ..ErrorDetail::default() });
        refusals.count(&ErrorDetail { reason: -1, ..ErrorDetail::default() });
        assert_eq!(refusals.of(Reason::DiskFull), 2);
        let counts: Vec<u64> = refusals.by_reason().map(|(_, count)| count).collect();
        assert_eq!(counts, [2, 2, 1]);
    }
}

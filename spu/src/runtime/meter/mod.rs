//! Counts that each request changes: atomics only, and no text is made.

pub(crate) mod commits;
mod free_space;
pub(crate) mod groups;
pub(crate) mod history;
mod members;
pub(crate) mod queues;
pub(crate) mod survey;
pub(crate) mod timeline;
pub(crate) mod topics;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_host::metrics::{HeartbeatGaps, Histogram};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::status::reason_name;
use plimsoll_proto::v1::{ErrorDetail, Reason};
use plimsoll_storage::space::ReclaimReason;

use self::commits::Commits;
use self::free_space::FreeSpace;
use self::queues::QueueMeter;
use self::topics::Topics;

/// Room for each reason of the protocol and for those to come.
const REASONS_MAX: usize = 64;

/// Refused requests, by reason.
#[derive(Debug)]
pub(crate) struct Refusals {
    counts: [AtomicU64; REASONS_MAX],
}

impl Default for Refusals {
    fn default() -> Self {
        Self { counts: std::array::from_fn(|_| AtomicU64::new(0)) }
    }
}

impl Refusals {
    pub(crate) fn count(&self, refused: &ErrorDetail) {
        let at = usize::try_from(refused.reason).ok().filter(|at| *at < REASONS_MAX);
        self.counts[at.unwrap_or(0)].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn of(&self, reason: Reason) -> u64 {
        let at = usize::try_from(i32::from(reason)).unwrap_or(0);
        self.counts.get(at).map_or(0, |count| count.load(Ordering::Relaxed))
    }

    /// The reasons that occurred, by their names in the protocol.
    pub(crate) fn by_reason(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let reasons = (0..).zip(&self.counts).map(|(number, count)| {
            let reason = Reason::try_from(number).unwrap_or(Reason::Unspecified);
            (reason_name(reason), count.load(Ordering::Relaxed))
        });
        reasons.filter(|(_, count)| *count > 0)
    }
}

/// Amounts that reclaim deleted for one reason.
#[derive(Debug, Default)]
pub(crate) struct Reclaimed {
    pub(crate) segments: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

/// Counts of one volume.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    pub(crate) refused: Refusals,
    /// From the arrival of a batch to its acknowledgement.
    pub(crate) produce: Histogram,
    /// From the append of a batch until the in-sync set has it.
    pub(crate) replicate: Histogram,
    pub(crate) fetch: Histogram,
    pub(crate) sync: Histogram,
    pub(crate) free_space: FreeSpace,
    reclaimed: [Reclaimed; 4],
}

impl Meter {
    pub(crate) fn reclaimed(&self, reason: ReclaimReason, bytes: u64) {
        let count = self.of_reason(reason);
        count.segments.fetch_add(1, Ordering::Relaxed);
        count.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn of_reason(&self, reason: ReclaimReason) -> &Reclaimed {
        let [leader, age, size, pressure] = &self.reclaimed;
        match reason {
            ReclaimReason::LeaderLogStart => leader,
            ReclaimReason::Age => age,
            ReclaimReason::Size => size,
            ReclaimReason::Pressure => pressure,
        }
    }

    /// Counts a fetch that found records at once. The others waited for producers, not for this node.
    pub(crate) fn fetched(&self, took: Duration) {
        self.fetch.observe(took);
    }
}

/// Times of a producer's batch, on the host's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch {
    pub(crate) asked_at: Duration,
    pub(crate) appended_at: Duration,
}

impl Stopwatch {
    /// The batch is acknowledged at `now`. `replicated` is true if the answer waited for the in-sync set.
    pub(crate) fn stop(self, meter: &Meter, now: Duration, replicated: bool) {
        meter.produce.observe(now.saturating_sub(self.asked_at));
        if replicated {
            meter.replicate.observe(now.saturating_sub(self.appended_at));
        }
    }
}

/// Counts of the whole node.
#[derive(Debug, Default)]
pub(crate) struct NodeMeter {
    /// Produce requests that were refused before a volume saw them.
    pub(crate) produce_refused: Refusals,
    pub(crate) fetch_refused: Refusals,
    pub(crate) topics: Topics,
    pub(crate) commits: Commits,
    pub(crate) queues: QueueMeter,
    /// Time of the last heartbeat on the host's clock, in microseconds; 0 before the first.
    heartbeat_at_us: AtomicU64,
    /// From one heartbeat to the next, as sent.
    pub(crate) heartbeat_gap: HeartbeatGaps,
    /// From a heartbeat to its answer.
    pub(crate) heartbeat_answer: Histogram,
}

impl NodeMeter {
    /// Counts a heartbeat that is sent at `now` on the host's clock.
    pub(crate) fn heartbeat_sent(&self, now: Duration) {
        let now_us = saturate::<u64>(now.as_micros());
        let last_us = self.heartbeat_at_us.swap(now_us, Ordering::Relaxed);
        if last_us > 0 {
            self.heartbeat_gap.0.observe(Duration::from_micros(now_us.saturating_sub(last_us)));
        }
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

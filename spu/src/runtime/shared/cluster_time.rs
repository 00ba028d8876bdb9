//! The cluster time as this node knows it: the time on which the controllers agree, continued with the
//! monotonic clock.

use std::time::Duration;

use plimsoll_proto::steady::Steady;

/// A time that a controller reports, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeHeard {
    /// More than half of the clocks that the leading controller hears agree on this time.
    Agreed(u64),
    /// The wall clock of a controller of an older version, which does not compare clocks.
    Unconfirmed(u64),
}

/// Pure: the caller passes the time of its own clock.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClusterTime {
    /// `None` until a controller has reported the time.
    steady: Option<Steady>,
    /// Milliseconds by which the wall clock was ahead of cluster time in the last run of this node.
    was_ahead_ms: i64,
}

impl ClusterTime {
    /// Milliseconds since 1970; `None` before it is known.
    pub(crate) fn ms_at(&self, now: Duration) -> Option<u64> {
        self.steady.map(|steady| steady.ms_at(now))
    }

    pub(crate) fn was_ahead_ms(&self) -> i64 {
        self.was_ahead_ms
    }

    /// Takes the difference that a volume has saved in the last run. A replaced disk has none, so the largest
    /// difference counts.
    pub(crate) fn remember(&mut self, was_ahead_ms: i64) {
        if was_ahead_ms.unsigned_abs() > self.was_ahead_ms.unsigned_abs() {
            self.was_ahead_ms = was_ahead_ms;
        }
    }

    /// Returns the cluster time. While it is unknown, returns an estimate: the wall clock minus its last
    /// known error.
    pub(crate) fn guess(&self, now: Duration, wall_ms: u64) -> u64 {
        let by_wall = || wall_ms.saturating_add_signed(self.was_ahead_ms.saturating_neg());
        self.ms_at(now).unwrap_or_else(by_wall)
    }

    /// Takes a time that a controller reports. Returns true if it was set as the new time. The volumes must
    /// then calculate ages from it.
    ///
    /// The first report sets the time. After that, small differences are corrected slowly. Only
    /// [`TimeHeard::Agreed`] can set the time again, if it differs by more than drift. Then this node stood
    /// still, and its monotonic clock with it.
    pub(crate) fn hear(&mut self, now: Duration, heard: TimeHeard) -> bool {
        let (TimeHeard::Agreed(ms) | TimeHeard::Unconfirmed(ms)) = heard;
        match &mut self.steady {
            Some(steady) if matches!(heard, TimeHeard::Unconfirmed(_)) || !steady.differs(now, ms) => {
                steady.hear(now, ms);
                false
            }
            Some(_) | None => {
                self.steady = Some(Steady::new(now, ms));
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_MS: u64 = 1_700_000_000_000;
    const DAY_MS: u64 = 24 * 3_600_000;

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn before_it_is_known_the_wall_clock_counts_less_what_it_was_wrong_by() {
        let mut time = ClusterTime::default();
        assert_eq!(time.guess(secs(1), NOON_MS), NOON_MS);
        // One of three volumes has a new disk, which has saved no difference.
        for ahead_ms in [0, -DAY_MS.cast_signed(), 0] {
            time.remember(ahead_ms);
        }
        assert_eq!(time.guess(secs(1), NOON_MS), NOON_MS + DAY_MS);
        time.hear(secs(1), TimeHeard::Agreed(NOON_MS));
        assert_eq!(time.guess(secs(2), 5), NOON_MS + 1000);
    }

    #[test]
    fn the_first_time_that_is_heard_counts_and_then_only_drift() {
        use TimeHeard::{Agreed, Unconfirmed};
        let mut time = ClusterTime::default();
        assert_eq!(time.ms_at(secs(1)), None);
        // Each case: the second of the report, the reported time, true if it is set, and the time after that.
        for (at, heard, anew, ms) in [
            (10, Unconfirmed(NOON_MS), true, NOON_MS),
            (20, Unconfirmed(NOON_MS + DAY_MS), false, NOON_MS + 10_010),
            (30, Unconfirmed(NOON_MS - DAY_MS), false, NOON_MS + 20_000),
            (40, Agreed(NOON_MS + 30_005), false, NOON_MS + 30_005),
            // This machine stood still for a day, but the others did not.
            (50, Agreed(NOON_MS + DAY_MS), true, NOON_MS + DAY_MS),
            (60, Agreed(NOON_MS + DAY_MS + 10_000), false, NOON_MS + DAY_MS + 10_000),
        ] {
            assert_eq!(time.hear(secs(at), heard), anew, "at {at} s");
            assert_eq!(time.ms_at(secs(at)), Some(ms), "at {at} s");
        }
    }
}

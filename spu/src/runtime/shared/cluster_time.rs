//! The cluster time as this node knows it: the time on which the controllers agree, continued with the
//! monotonic clock.

use std::time::Duration;

use plimsoll_proto::numbers::millis;
use plimsoll_proto::steady::{CLOCKS_DIFFER, Steady};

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
    /// The latest time of the last run, continued since the start of this one. Cluster time is no earlier.
    reached: Option<Steady>,
}

impl ClusterTime {
    /// Milliseconds since 1970; `None` before it is known.
    pub(crate) fn ms_at(&self, now: Duration) -> Option<u64> {
        self.steady.map(|steady| steady.ms_at(now))
    }

    /// Takes the time and the difference that a volume has saved in the last run. A replaced disk has none, so the
    /// latest time and the largest difference count.
    pub(crate) fn remember(&mut self, now: Duration, reached_ms: Option<u64>, was_ahead_ms: i64) {
        let reached_ms = reached_ms.max(self.reached.map(|reached| reached.ms_at(now)));
        self.reached = reached_ms.map(|ms| Steady::new(now, ms));
        if was_ahead_ms.unsigned_abs() > self.was_ahead_ms.unsigned_abs() {
            self.was_ahead_ms = was_ahead_ms;
        }
    }

    /// Returns the cluster time. While it is unknown, returns an estimate: the wall clock minus its last
    /// known error, but no earlier than the last run.
    ///
    /// A clock that was behind in the last run may have been set right since. That looks like a long pause, so such a clock
    /// can't tell how long the node was off.
    pub(crate) fn guess(&self, now: Duration, wall_ms: u64) -> u64 {
        self.ms_at(now).unwrap_or_else(|| {
            let was_behind = self.was_ahead_ms < -millis(CLOCKS_DIFFER).cast_signed();
            let by_wall = wall_ms.saturating_add_signed(self.was_ahead_ms.saturating_neg());
            match self.reached.map(|reached| reached.ms_at(now)) {
                Some(reached_ms) if was_behind => reached_ms,
                Some(reached_ms) => reached_ms.max(by_wall),
                None => by_wall,
            }
        })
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
            time.remember(secs(0), None, ahead_ms);
        }
        assert_eq!(time.guess(secs(1), NOON_MS), NOON_MS + DAY_MS);
        time.hear(secs(1), TimeHeard::Agreed(NOON_MS));
        assert_eq!(time.guess(secs(2), 5), NOON_MS + 1000);
    }

    #[test]
    fn a_start_neither_goes_back_nor_counts_the_correction_of_a_clock_as_a_pause() {
        let day = DAY_MS.cast_signed();
        // The last run ended at noon. Each case: the error of the clock then, the clock now, and the time that counts.
        for (what, was_ahead_ms, wall_days, days) in [
            ("a day off", 0, 1, 1),
            ("the clock is behind", 0, -30, 0),
            ("it is still behind", -30 * day, -29, 0),
            ("it was behind, and is right again", -30 * day, 1, 0),
            ("it is still ahead", 30 * day, 31, 1),
            ("it was ahead, and is right again", 30 * day, 1, 0),
        ] {
            let mut time = ClusterTime::default();
            for reached_ms in [Some(NOON_MS - DAY_MS), Some(NOON_MS), None] {
                time.remember(secs(1), reached_ms, was_ahead_ms);
            }
            let at = |days: i64| NOON_MS.saturating_add_signed(days * day) + 1000;
            assert_eq!(time.guess(secs(2), at(wall_days)), at(days), "{what}");
        }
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

//! Remembers when a log had grown to which offset. So the age of an unread record is known without a read.

use std::time::Duration;

use plimsoll_proto::ids::Offset;

/// Number of remembered points. The distance between two of them grows with their age, so a few points are
/// enough for a minute and for a week.
const POINTS_MAX: usize = 24;

/// Pure: the caller passes the time.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Ends of the committed records with the time at which they were seen, oldest first.
    points: Vec<(Duration, Offset)>,
}

impl History {
    /// At `now`, the committed records end at `end`.
    pub(crate) fn note(&mut self, now: Duration, end: Offset) {
        match self.points.last() {
            Some((_, last)) if *last == end => return,
            // A log that became shorter begins anew.
            Some((_, last)) if *last > end => self.points.clear(),
            _ => {}
        }
        if self.points.len() >= POINTS_MAX {
            self.forget_one(now);
        }
        self.points.push((now, end));
    }

    /// Forgets the point whose neighbours are closest together, compared with its age.
    fn forget_one(&mut self, now: Duration) {
        let gaps = self.points.windows(3).zip(1..).filter_map(|(points, at)| {
            let [before, point, after] = points else { return None };
            let age = now.saturating_sub(point.0).as_secs_f64().max(f64::MIN_POSITIVE);
            Some((after.0.saturating_sub(before.0).as_secs_f64() / age, at))
        });
        if let Some((_, at)) = gaps.min_by(|a, b| a.0.total_cmp(&b.0)) {
            self.points.remove(at);
        }
    }

    /// True if the record at `offset` is older than this history.
    pub(crate) fn is_before(&self, offset: Offset) -> bool {
        self.points.first().is_some_and(|(_, end)| offset < *end)
    }

    /// Time since the record at `offset` was committed: zero if there is none yet, and at least so long if it
    /// is older than this history.
    pub(crate) fn age(&self, now: Duration, offset: Offset) -> Duration {
        let seen = self.points.iter().find(|(_, end)| *end > offset);
        seen.map_or(Duration::ZERO, |(at, _)| now.saturating_sub(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn at(offset: u64) -> Offset {
        Offset::new(offset).expect("small")
    }

    #[test]
    fn the_age_of_a_record_is_the_time_since_the_log_reached_it() {
        let mut history = History::default();
        assert_eq!(history.age(s(1), at(0)), s(0));
        for (now, end) in [(10, 100), (20, 200), (25, 200), (30, 300)] {
            history.note(s(now), at(end));
        }
        for (offset, age) in [(0, 30), (99, 30), (100, 20), (199, 20), (200, 10), (300, 0)] {
            assert_eq!(history.age(s(40), at(offset)), s(age), "{offset}");
        }
        history.note(s(50), at(50));
        assert_eq!(history.age(s(60), at(10)), s(10), "the log was cut");
    }

    #[test]
    fn a_long_history_stays_small_and_about_right() {
        let mut history = History::default();
        for second in 1..=100_000 {
            history.note(s(second), at(second));
        }
        assert!(history.points.len() <= POINTS_MAX);
        for wanted in [100, 1_000, 10_000, 50_000] {
            let age = history.age(s(100_000), at(100_000 - wanted)).as_secs();
            assert!(age <= wanted && age >= wanted / 3, "{wanted} s seem to be {age} s");
        }
    }
}

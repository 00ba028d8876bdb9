//! Remembers when a log had grown to which offset. So the age of an unread record is known without a read.
//!
//! ```text
//!   time   |------ span ------|    |-- span --|-span-|      |s|s|s|  now
//!                             quiet                   quiet
//! ```
//!
//! Each survey that sees new records adds a span. Neighbours merge as they grow old, but only while one age can stand for
//! all their records within [`ERROR_PERCENT`]. A log that grows for a month has about 100 spans, and an idle log has none.

use std::time::Duration;

use plimsoll_proto::ids::Offset;
use plimsoll_proto::numbers::{millis, saturate};

/// Largest error of an age. It leaves a little room below the promised tenth.
const ERROR_PERCENT: u64 = 9;
/// Spans that are added between two merges. Most surveys then do no more than one push.
const MERGE_EVERY: usize = 8;

/// The records from the end of the previous span up to `end` were committed between two times, in seconds.
#[derive(Clone, Copy, Debug)]
struct Span {
    from_s: u32,
    to_s: u32,
    end: Offset,
}

impl Span {
    /// The ages of the first and of the last record, in milliseconds.
    fn ages_ms(self, now: Duration) -> [u64; 2] {
        let now_ms = millis(now);
        [self.from_s, self.to_s].map(|at_s| now_ms.saturating_sub(u64::from(at_s) * 1000))
    }

    /// The least and the greatest age that is close enough to that of every record. `None` if the span is too long.
    fn fitting_ages_ms(self, now: Duration) -> Option<(u64, u64)> {
        let [oldest, newest] = self.ages_ms(now);
        let least = oldest * (100 - ERROR_PERCENT) / 100;
        let greatest = newest * (100 + ERROR_PERCENT) / 100;
        (least <= greatest).then_some((least, greatest))
    }
}

/// Pure: the caller passes the time.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Stands for all records before the spans. `None` before the first survey.
    before: Option<Span>,
    /// Oldest first.
    spans: Vec<Span>,
    noted_at_s: u32,
}

/// The offsets of a log at one survey.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    /// Nobody asks for the age of a record before this offset.
    pub(crate) start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end: Offset,
}

impl History {
    /// Takes a survey at `now`.
    pub(crate) fn note(&mut self, now: Duration, log: Extent) {
        let now_s = saturate::<u32>(now.as_secs());
        let span = Span { from_s: self.noted_at_s, to_s: now_s.saturating_add(1), end: log.high_watermark };
        match self.end() {
            Some(end) if end < log.high_watermark => self.push(span, log.start, now),
            Some(end) if end <= log.log_end => {}
            // A log that became shorter begins anew. After a restart the high watermark may be too low, but the
            // records above it are not new.
            Some(_) | None => {
                self.before = Some(Span { from_s: now_s, to_s: now_s, end: log.log_end });
                self.spans = Vec::new();
            }
        }
        self.noted_at_s = now_s;
    }

    fn end(&self) -> Option<Offset> {
        self.spans.last().or(self.before.as_ref()).map(|span| span.end)
    }

    fn push(&mut self, span: Span, start: Offset, now: Duration) {
        if self.spans.len() == self.spans.capacity() {
            let deleted = self.spans.partition_point(|span| span.end <= start);
            self.before = self.spans.drain(..deleted).next_back().or(self.before);
            self.merge(now);
            self.spans.reserve_exact(MERGE_EVERY);
            self.spans.shrink_to(self.spans.len() + MERGE_EVERY);
        }
        self.spans.push(span);
    }

    fn merge(&mut self, now: Duration) {
        self.spans.dedup_by(|later, earlier| {
            let both = Span { from_s: earlier.from_s, ..*later };
            let fits = both.fitting_ages_ms(now).is_some();
            if fits {
                *earlier = both;
            }
            fits
        });
    }

    /// True if the record at `offset` is older than this history.
    pub(crate) fn is_before(&self, offset: Offset) -> bool {
        self.before.is_some_and(|before| offset < before.end)
    }

    /// The end of the span before the one with this index.
    fn end_before(&self, index: usize) -> Option<Offset> {
        self.spans[..index].last().or(self.before.as_ref()).map(|span| span.end)
    }

    /// Time since the record at `offset` was committed: zero if there is none yet, and at least so long if it
    /// is older than this history.
    pub(crate) fn age(&self, now: Duration, offset: Offset) -> Duration {
        if let Some(before) = self.before.filter(|before| offset < before.end) {
            return now.saturating_sub(Duration::from_secs(before.to_s.into()));
        }
        let index = self.spans.partition_point(|span| span.end <= offset);
        let (Some(span), Some(begin)) = (self.spans.get(index), self.end_before(index)) else {
            return Duration::ZERO;
        };
        let [oldest, newest] = span.ages_ms(now);
        let Some((least, greatest)) = span.fitting_ages_ms(now) else {
            return Duration::from_millis(oldest.midpoint(newest));
        };
        // Evenly spread records are the best guess. The bounds limit the error if they came in a burst.
        let later = u128::from(span.end.get() - offset.get());
        let beyond_newest = u128::from(oldest - newest) * later / u128::from(span.end.get() - begin.get());
        let even = newest + u64::try_from(beyond_newest).unwrap_or(0);
        Duration::from_millis(even.clamp(least, greatest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE_S: u64 = 5;
    const DAY_S: u64 = 24 * 3600;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn at(offset: u64) -> Offset {
        Offset::new(offset).expect("small")
    }

    fn ending(end: u64) -> Extent {
        Extent { start: Offset::ZERO, high_watermark: at(end), log_end: at(end) }
    }

    #[test]
    fn the_age_of_a_record_is_the_time_since_the_log_reached_it() {
        let mut history = History::default();
        assert_eq!(history.age(s(1), at(0)), s(0));
        for (now, end) in [(10, 100), (15, 200), (20, 200), (25, 300)] {
            history.note(s(now), ending(end));
        }
        for (offset, age) in [(0, 30), (99, 30), (100, 27), (199, 27), (200, 17), (300, 0)] {
            assert_eq!(history.age(s(40), at(offset)), s(age), "{offset}");
        }
        history.note(s(50), ending(50));
        assert_eq!(history.age(s(60), at(10)), s(10), "the log was cut");
    }

    #[test]
    fn records_that_commit_again_after_a_restart_are_not_new() {
        let mut history = History::default();
        history.note(s(0), Extent { high_watermark: at(10), ..ending(90) });
        history.note(s(5), ending(90));
        assert!(history.is_before(at(89)) && !history.is_before(at(90)));
        assert_eq!(history.spans.capacity(), 0, "an idle log takes no memory");
    }

    #[test]
    fn deleted_records_are_forgotten() {
        let mut history = History::default();
        for survey in 10..10_000 {
            history.note(s(survey * PAUSE_S), Extent { start: at(survey - 10), ..ending(survey) });
        }
        assert!(history.spans.capacity() <= 10 + MERGE_EVERY, "{}", history.spans.capacity());
    }

    /// Checks the first and the last record of many seconds. `ends` has the end of the log after each second.
    fn check_ages(name: &str, history: &History, ends: &[u64]) {
        let now = ends.len() as u64 - 1;
        let ages = std::iter::successors(Some(60), |age| Some(age + age / 50)).take_while(|age| *age < now);
        for end in ages.map(|age| ends[usize::try_from(now - age).expect("small")]) {
            for offset in [end.saturating_sub(1), end] {
                let real = now.saturating_sub(ends.partition_point(|end| *end <= offset) as u64);
                let shown = history.age(s(now), at(offset)).as_secs_f64();
                let is_right = real < 60 || (shown - real as f64).abs() <= real as f64 / 10.0;
                assert!(is_right, "{name}: {real} s seem to be {shown} s");
            }
        }
    }

    #[test]
    fn ages_from_a_minute_to_a_month_are_right_within_a_tenth() {
        type RecordsInSecond = fn(u64) -> u64;
        let loads: [(&str, RecordsInSecond); 4] = [
            ("steady", |_| 100),
            ("bursts", |second| if second % 7001 < 20 { 100_000 } else { 1 }),
            ("office hours", |second| u64::from(second % DAY_S < DAY_S / 3) * 50),
            ("quiet", |second| u64::from(second % 40_003 == 1)),
        ];
        for (name, load) in loads {
            let mut history = History::default();
            let mut ends = vec![0];
            let mut end = 0;
            history.note(s(0), ending(0));
            for second in 1..=31 * DAY_S {
                end += load(second);
                ends.push(end);
                if second % PAUSE_S == 0 {
                    history.note(s(second), ending(end));
                }
                if second == 2700 || second % DAY_S == 0 {
                    check_ages(name, &history, &ends);
                }
            }
            let bytes = history.spans.capacity() * size_of::<Span>();
            assert!(bytes <= 2048, "{name}: {bytes} bytes");
        }
    }
}

//! The lines that `mirror run` prints.

use std::collections::{BTreeMap, VecDeque};
use std::io::IsTerminal as _;
use std::time::Duration;

use plimsoll_advice::words::span;
use plimsoll_host::config::ByteSize;
use plimsoll_mirror::Progress;
use plimsoll_proto::numbers::millis;

use crate::output::{one_cell, progress, progress_done, say};
use crate::words::counted;

/// Rates are averages over this time. A log gets one line of progress in it.
const PERIOD: Duration = Duration::from_secs(30);
/// A problem is printed again after this time.
const REPEAT: Duration = Duration::from_secs(600);
const PROBLEMS_A_ROUND: usize = 5;

pub(super) struct ProgressLines {
    samples: VecDeque<(Duration, Progress)>,
    logs_at: Duration,
    /// The problems without their numbers, and when each was printed.
    printed: BTreeMap<String, Duration>,
}

impl ProgressLines {
    pub(super) fn new(now: Duration) -> Self {
        Self { samples: [(now, Progress::default())].into(), logs_at: now, printed: BTreeMap::new() }
    }

    pub(super) fn show(&mut self, mut latest: Progress, now: Duration) {
        self.printed.retain(|_, at| now < *at + REPEAT);
        let is_new = |problem: &String| {
            *self.printed.entry(problem.replace(char::is_numeric, "")).or_insert(now) == now
        };
        for problem in std::mem::take(&mut latest.problems).into_iter().filter(is_new).take(PROBLEMS_A_ROUND)
        {
            progress_done();
            say(one_cell(&problem));
        }
        let line = self.line(latest, now);
        if std::io::stderr().is_terminal() {
            progress(&line);
        } else if now >= self.logs_at {
            self.logs_at = now + PERIOD;
            say(line);
        }
    }

    fn line(&mut self, latest: Progress, now: Duration) -> String {
        let Progress { partitions, copied_bytes, lag_records, .. } = latest;
        let (then, before) = &self.samples[0];
        let ms = millis(now.saturating_sub(*then)).max(1);
        let rate = ByteSize((copied_bytes - before.copied_bytes).saturating_mul(1000) / ms);
        let left_ms =
            lag_records.saturating_mul(ms).checked_div(before.lag_records.saturating_sub(lag_records));
        let left =
            left_ms.filter(|_| lag_records > 0).map_or_else(String::new, |ms| format!(", {} left", span(ms)));
        self.samples.retain(|(at, it)| now < *at + PERIOD && it.partitions == partitions);
        self.samples.push_back((now, latest));
        let partitions = counted(partitions, "partition");
        format!("{partitions}, {} copied, {rate}/s, lag {lag_records}{left}", ByteSize(copied_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_follows_from_the_fall_of_the_lag() {
        let mut lines = ProgressLines::new(Duration::ZERO);
        let mut line = |seconds: u64, lag_records| {
            lines.line(
                Progress { partitions: 2, copied_bytes: seconds << 20, lag_records, problems: Vec::new() },
                Duration::from_secs(seconds),
            )
        };
        assert_eq!(line(5, 900), "2 partitions, 5MiB copied, 1MiB/s, lag 900");
        assert_eq!(line(10, 800), "2 partitions, 10MiB copied, 1MiB/s, lag 800, 40 s left");
    }
}

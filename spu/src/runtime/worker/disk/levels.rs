//! Log lines about the disk level of a volume: usually one for each change, but only a few for each episode.
//!
//! An episode begins when the level leaves Normal, and ends when it is Normal again. Changes within a second
//! share a line. The line about the start of the node counts, too. After the first lines of an episode, the
//! pauses between lines grow. The next line then sums up the changes that had no line. Failed and the return
//! to Normal are always logged.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;

/// Changes of the level within this time share a line.
const SHARED: Duration = Duration::from_secs(1);
/// Number of lines of an episode before the pauses grow.
const PROMPT_LINES: u32 = 4;
/// Largest number of lines of an episode, without Failed and the return to Normal. With them, there are ten
/// at most.
const LINES_MAX: u32 = 8;
/// If the level does not change but the volume refuses requests, a line sums up the refusals after this
/// pause. Each further pause is four times as long.
const STILL_FIRST: Duration = Duration::from_secs(30);

/// A line to be logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LevelLine {
    pub(crate) from: DiskLevel,
    /// Equal to `from` if the line only sums up refusals.
    pub(crate) to: DiskLevel,
    /// Changes since the last line, including this one.
    pub(crate) changes: u32,
    /// Bytes reclaimed since the last line.
    pub(crate) reclaimed_bytes: u64,
    /// Requests refused since the last line.
    pub(crate) refused: u64,
}

/// Decides which changes get a line, and when. Pure.
#[derive(Clone, Debug)]
pub(crate) struct LevelLog {
    shown: DiskLevel,
    seen: DiskLevel,
    changes: u32,
    changed_at: Option<Duration>,
    last_line_at: Duration,
    /// Lines in this episode.
    lines: u32,
    still_pause: Duration,
    reclaimed_bytes: u64,
    refused_shown: u64,
}

impl LevelLog {
    /// The volume was opened at `level`. The line about the start has reported that.
    pub(crate) fn new(level: DiskLevel, now: Duration) -> Self {
        Self {
            shown: level,
            seen: level,
            changes: 0,
            changed_at: None,
            last_line_at: now,
            lines: u32::from(level > DiskLevel::Normal),
            still_pause: STILL_FIRST,
            reclaimed_bytes: 0,
            refused_shown: 0,
        }
    }

    pub(crate) fn reclaimed(&mut self, bytes: u64) {
        self.reclaimed_bytes = self.reclaimed_bytes.saturating_add(bytes);
    }

    /// Takes the level and the total number of refusals. Returns the line to log now, if
    /// any. A change to ReadOnly or Failed does not wait for further changes, but it keeps the pause after
    /// the last line.
    pub(crate) fn observe(&mut self, level: DiskLevel, refused: u64, now: Duration) -> Option<LevelLine> {
        if level != self.seen {
            self.seen = level;
            self.changes = self.changes.saturating_add(1);
        }
        let quiet_for = now.saturating_sub(self.last_line_at);
        if level == self.shown {
            self.changed_at = None;
            let refuses = level >= DiskLevel::ReadOnly && refused > self.refused_shown;
            let due = refuses && quiet_for >= self.still_pause && self.lines < LINES_MAX;
            return due.then(|| {
                self.still_pause *= 4;
                self.line(level, refused, now)
            });
        }
        let since = *self.changed_at.get_or_insert(now);
        let urgent = level >= DiskLevel::ReadOnly && level > self.shown;
        let always = matches!(level, DiskLevel::Normal | DiskLevel::Failed);
        let pause = if always { SHARED } else { SHARED * 4u32.pow(self.lines.saturating_sub(PROMPT_LINES)) };
        let due = quiet_for >= pause
            && (urgent || now.saturating_sub(since) >= SHARED)
            && (always || self.lines < LINES_MAX);
        due.then(|| self.line(level, refused, now))
    }

    fn line(&mut self, level: DiskLevel, refused: u64, now: Duration) -> LevelLine {
        let line = LevelLine {
            from: std::mem::replace(&mut self.shown, level),
            to: level,
            changes: std::mem::take(&mut self.changes),
            reclaimed_bytes: std::mem::take(&mut self.reclaimed_bytes),
            refused: refused.saturating_sub(std::mem::replace(&mut self.refused_shown, refused)),
        };
        self.changed_at = None;
        self.last_line_at = now;
        self.lines += 1;
        if level == DiskLevel::Normal {
            self.lines = 0;
            self.still_pause = STILL_FIRST;
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DiskLevel::{Failed, Normal, ReadOnly, Reclaim, Throttle};

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn levels_crossed_within_a_second_share_a_line() {
        let mut log = LevelLog::new(Normal, ms(0));
        let mut lines = Vec::new();
        for (at, level) in [
            (2000, Normal),
            (2100, Reclaim),
            (2200, Throttle),
            (2300, ReadOnly),
            (2400, Throttle),
            (2600, Normal),
            (3500, Normal),
            (3600, Normal),
            (7000, Reclaim),
            (7500, Normal),
            (9000, Normal),
            (10000, Failed),
        ] {
            lines.extend(log.observe(level, 7, ms(at)).map(|line| (at, line.from, line.to, line.changes)));
        }
        // The third line also counts the change to Reclaim and back.
        assert_eq!(
            lines,
            [(2300, Normal, ReadOnly, 3), (3500, ReadOnly, Normal, 2), (10000, Normal, Failed, 3)]
        );
    }

    #[test]
    fn the_line_of_a_start_is_the_first_of_an_episode() {
        let mut log = LevelLog::new(ReadOnly, ms(0));
        assert_eq!(log.observe(ReadOnly, 0, ms(10)), None);
        // Another change within the first second must wait.
        assert_eq!(log.observe(Failed, 0, ms(500)), None);
        assert_eq!(
            log.observe(Failed, 0, ms(1000)).map(|line| (line.from, line.to)),
            Some((ReadOnly, Failed))
        );
        let mut fresh = LevelLog::new(Normal, ms(0));
        assert_eq!(fresh.observe(ReadOnly, 0, ms(100)), None);
        assert!(fresh.observe(ReadOnly, 0, ms(1000)).is_some());
    }

    #[test]
    fn an_episode_has_ten_lines_at_most_and_loses_no_count() {
        let mut log = LevelLog::new(Normal, ms(0));
        let (mut lines, mut refused) = (Vec::new(), 0);
        // For a week the level changes all the time, and a client retries without backoff.
        for second in 1..7 * 24 * 3600u64 {
            refused += 1000;
            let level = if second.is_multiple_of(40) { Throttle } else { ReadOnly };
            lines.extend(log.observe(level, refused, ms(second * 1000)));
        }
        assert!(lines.len() <= 8, "{lines:?}");
        let end = ms(8 * 24 * 3_600_000);
        lines.extend(log.observe(Failed, refused, end));
        assert_eq!(log.observe(Normal, refused, end + ms(1)), None);
        lines.extend(log.observe(Normal, refused, end + ms(1500)));
        assert_eq!(lines.last().map(|line| line.to), Some(Normal));
        assert!(lines.len() <= 10, "{lines:?}");
        assert_eq!(lines.iter().map(|line| line.refused).sum::<u64>(), refused);
        // This begins a new episode.
        assert!(log.observe(ReadOnly, refused, end + ms(9000)).is_some());
    }

    #[test]
    fn lasting_refusals_are_summed_up_at_growing_intervals() {
        let mut log = LevelLog::new(Normal, ms(0));
        let mut at = Vec::new();
        for second in 1..1000u64 {
            at.extend(log.observe(ReadOnly, second * 50_000, ms(second * 1000)).map(|_| second));
        }
        assert_eq!(at, [1, 31, 151, 631]);
        // Without new refusals there is no new line.
        assert_eq!(
            log.observe(ReadOnly, 999 * 50_000, ms(10_000_000)).map(|line| line.refused > 0),
            Some(true)
        );
        assert_eq!(log.observe(ReadOnly, 999 * 50_000, ms(99_000_000)), None);
    }
}

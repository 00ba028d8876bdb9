//! Tells from the commits of a group in one partition whether it keeps up, trails or has stopped.

use std::time::Duration;

use super::Sighting;

/// A commit reaches the counting node within this time. The pause between two surveys comes on top.
const COMMIT_TRAVEL: Duration = Duration::from_secs(10);
/// Healthy consumers commit at least this often, unless they have shown a slower rhythm.
const RHYTHM_USUAL: Duration = Duration::from_secs(30);
/// A longer wait for a commit was an outage, and no rhythm.
const RHYTHM_MAX: Duration = Duration::from_secs(300);
/// A consumer that keeps up commits a record within this time after its arrival.
const PROCESSING: Duration = Duration::from_secs(5);
/// A group catches up if it reads this much of what is written. The excess covers the noise of the surveys.
const CATCHING_UP_PERCENT: u128 = 110;

/// Sums over the recent commits, in which older ones fade.
#[derive(Clone, Copy, Debug, Default)]
struct Pace {
    read: u64,
    written: u64,
}

impl Pace {
    /// Adds the step to one commit. The earlier steps keep three quarters of their weight.
    fn with(self, step: Self) -> Self {
        Self {
            read: (self.read - self.read / 4).saturating_add(step.read),
            written: (self.written - self.written / 4).saturating_add(step.written),
        }
    }

    fn catches_up(self) -> bool {
        u128::from(self.read) * 100 > u128::from(self.written) * CATCHING_UP_PERCENT
    }
}

/// The recent commits of a group in one partition.
#[derive(Debug)]
pub(super) struct Progress {
    position: u64,
    /// The end of the log at the first survey that saw the position.
    end_at_move: u64,
    /// The group has had unread records at this position for so long.
    waited: Duration,
    /// Length of that wait at the position before.
    rhythm: Duration,
    seen_at: Duration,
    delay: Duration,
    /// `None` unless the last commit was far from the end of the log. A group at the end shows the pace of its producers.
    trailing_pace: Option<Pace>,
    is_stopped: bool,
}

impl Progress {
    /// The stored time of the commit tells how long the group has waited, so a new leader need not watch it first.
    pub(super) fn new(first: &Sighting, now: Duration) -> Self {
        let is_age_known = first.position >= first.deleted_to;
        Self {
            position: first.position,
            end_at_move: first.end,
            waited: if is_age_known { first.commit_age.min(first.backlog.lag) } else { first.commit_age },
            rhythm: Duration::ZERO,
            seen_at: now,
            delay: COMMIT_TRAVEL,
            trailing_pace: None,
            is_stopped: false,
        }
    }

    pub(super) fn see(&mut self, seen: &Sighting, now: Duration) {
        let pause = now.saturating_sub(std::mem::replace(&mut self.seen_at, now));
        self.delay = COMMIT_TRAVEL + pause;
        self.waited += pause;
        if seen.position != self.position {
            self.moved(seen);
        }
        if seen.position >= seen.end {
            self.waited = Duration::ZERO;
        }
        // A quarter more than its rhythm allows for a late commit.
        let next_commit_in =
            if seen.is_abandoned { Duration::ZERO } else { RHYTHM_USUAL.max(self.rhythm + self.rhythm / 4) };
        self.is_stopped = self.waited >= next_commit_in + self.delay;
    }

    fn moved(&mut self, seen: &Sighting) {
        let step = Pace {
            read: seen.position.saturating_sub(self.position),
            written: seen.end.saturating_sub(self.end_at_move),
        };
        let trails = seen.backlog.lag > self.delay + PROCESSING;
        // A step back, or the first step after an outage, says nothing about the pace.
        let shows_pace = trails && step.read > 0 && !self.is_stopped;
        self.trailing_pace = shows_pace.then(|| self.trailing_pace.unwrap_or_default().with(step));
        self.rhythm = if self.waited <= RHYTHM_MAX { self.waited } else { Duration::ZERO };
        self.position = seen.position;
        self.end_at_move = seen.end;
        self.waited = Duration::ZERO;
    }

    /// True if the group has unread records, and its next commit is overdue.
    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// True if the group has stopped, or trails and does not catch up.
    pub(super) fn falls_behind(&self) -> bool {
        self.is_stopped || self.trailing_pace.is_some_and(|pace| !pace.catches_up())
    }

    /// Longest time from a commit to the survey that sees it.
    pub(super) fn delay(&self) -> Duration {
        self.delay
    }
}

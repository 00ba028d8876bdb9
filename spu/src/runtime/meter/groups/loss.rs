//! Finds the records of one partition that were deleted before a group read them.
//!
//! | the group | has lost | for how long that is reported |
//! |---|---|---|
//! | has stopped | the records from its commit to the log start | until it commits again |
//! | trails | those that retention deleted beyond the reach of its pace | [`REPORTED_FOR`] |
//! | keeps up | nothing | |

use std::time::Duration;

use super::Sighting;
use super::progress::{Pace, Progress};

/// A loss that the group has left behind is reported for this time, so that its finding ends within a minute.
const REPORTED_FOR: Duration = Duration::from_secs(50);

/// A time in which retention passes the commits of a trailing group again and again. The commits then include jumps over
/// deleted records, so only the position and the pace from before tell what the group can have read.
#[derive(Clone, Copy, Debug)]
struct Chase {
    position: u64,
    began_at: Duration,
    pace: Pace,
    passed_at: Duration,
    lost: u64,
}

impl Chase {
    /// The group has not read beyond this offset. It may have become faster by a quarter.
    fn reach(&self, now: Duration) -> u64 {
        let read = self.pace.records_in(now.saturating_sub(self.began_at));
        self.position.saturating_add(read).saturating_add(read / 4)
    }
}

/// The losses of a group in one partition.
#[derive(Debug)]
pub(super) struct Losses {
    deleted_to: u64,
    /// Losses before this offset are counted, or happened before the first survey.
    counted_to: u64,
    below_start_since: Option<Duration>,
    /// Deleted records that a stopped group will skip.
    ahead: u64,
    /// Time and size of the last loss by retention.
    recent: Option<(Duration, u64)>,
    chase: Option<Chase>,
}

impl Losses {
    pub(super) fn new(first: &Sighting) -> Self {
        Self {
            deleted_to: first.deleted_to,
            counted_to: first.deleted_to,
            below_start_since: None,
            ahead: 0,
            recent: None,
            chase: None,
        }
    }

    /// Takes a survey. Returns the number of lost records that no earlier call has returned.
    pub(super) fn see(
        &mut self,
        seen: &Sighting,
        progress: &Progress,
        is_by_retention: bool,
        now: Duration,
    ) -> u64 {
        let has_deleted = seen.deleted_to > self.deleted_to;
        self.deleted_to = seen.deleted_to;
        self.chase = self.chase.filter(|chase| now.saturating_sub(chase.passed_at) < REPORTED_FOR);
        self.ahead = 0;
        if seen.position >= seen.deleted_to {
            self.below_start_since = None;
            return 0;
        }
        // A client may have deleted up to a commit that is still on its way here, as Kafka Streams does.
        let below_start_for = now.saturating_sub(*self.below_start_since.get_or_insert(now));
        let (lost, new) = if progress.is_stopped() && (is_by_retention || below_start_for >= progress.delay())
        {
            self.ahead = seen.deleted_to - seen.position;
            (self.ahead, seen.deleted_to.saturating_sub(seen.position.max(self.counted_to)))
        } else if has_deleted && is_by_retention {
            self.passed(seen, progress, now).unwrap_or_default()
        } else {
            return 0;
        };
        if new > 0 {
            self.counted_to = seen.deleted_to;
            self.recent = is_by_retention.then_some((now, lost));
        }
        new
    }

    /// Retention has passed the commit of a group that still reads. Returns the losses of the chase, and the new ones.
    fn passed(&mut self, seen: &Sighting, progress: &Progress, now: Duration) -> Option<(u64, u64)> {
        let chase = self.chase.get_or_insert(Chase {
            position: seen.position,
            began_at: progress.committed_after(),
            pace: progress.trailing_pace()?,
            passed_at: now,
            lost: 0,
        });
        let new = seen.deleted_to.saturating_sub(chase.reach(now)).saturating_sub(chase.lost);
        chase.passed_at = now;
        chase.lost += new;
        Some((chase.lost, new))
    }

    /// The records to report.
    pub(super) fn records(&self, now: Duration) -> u64 {
        let recent = self.recent.filter(|(at, _)| now.saturating_sub(*at) < REPORTED_FOR);
        self.ahead.max(recent.map_or(0, |(_, records)| records))
    }
}

//! Finds the records of one partition that were deleted before a group read them.
//!
//! | the group | has lost | for how long that is reported |
//! |---|---|---|
//! | has stopped | the records from its commit to the log start | until it commits again |
//! | runs, and the leader has refused a read at or after its commit | the records from that read to the log start | [`REPORTED_FOR`] |

use std::ops::Range;
use std::time::Duration;

use super::Sighting;
use super::progress::Progress;

/// A loss that the group has left behind is reported for this time, so that its finding ends within a minute.
const REPORTED_FOR: Duration = Duration::from_secs(50);

/// The losses of a group in one partition.
#[derive(Debug)]
pub(super) struct Losses {
    /// The position at the last survey.
    position: u64,
    /// The markers behind the last record that the group has read. No consumer gets them, so they are no loss.
    markers: Range<u64>,
    /// Losses before this offset are counted, or happened before the first survey.
    counted_to: u64,
    /// While the position is before the log start: the time by which a later commit would have arrived.
    certain_at: Option<Duration>,
    /// Deleted records that a stopped group will skip.
    ahead: u64,
    /// Time and size of the last loss.
    recent: Option<(Duration, u64)>,
}

impl Losses {
    pub(super) fn new(first: &Sighting) -> Self {
        Self {
            position: first.position,
            markers: 0..0,
            counted_to: first.deleted_to,
            certain_at: Some(Duration::ZERO),
            ahead: 0,
            recent: None,
        }
    }

    /// Takes a survey. Returns the number of lost records that no earlier call has returned.
    pub(super) fn see(
        &mut self,
        seen: &Sighting,
        refused: &[Range<u64>],
        progress: &Progress,
        now: Duration,
    ) -> u64 {
        // The commit after a jump may be here before the survey.
        let earliest = std::mem::replace(&mut self.position, seen.position).min(seen.position);
        if seen.position >= seen.end {
            self.markers = seen.end..seen.high_watermark;
        }
        let behind = self.first_record(seen.position)..seen.deleted_to;
        self.certain_at = (!behind.is_empty()).then(|| self.certain_at.unwrap_or(now + progress.delay()));
        // A client may have deleted up to a commit that is still on its way here, as Kafka Streams does.
        let is_certain = self.certain_at.is_some_and(|at| now >= at || seen.expired_to > behind.start);
        let is_stopped = is_certain && progress.is_stopped();
        self.ahead = if is_stopped { behind.end - behind.start } else { 0 };

        // A read names no group. For the same reason as above, a deletion by a client counts only for a read at the commit.
        let could_be_own =
            |read: &&Range<u64>| read.start == earliest || (earliest..seen.expired_to).contains(&read.start);
        let jump = refused.iter().filter(could_be_own).min_by_key(|read| read.start).cloned();
        let lost = if is_stopped { behind } else { jump.unwrap_or_default() };
        let new = lost.end.saturating_sub(self.first_record(lost.start).max(self.counted_to));
        if new > 0 {
            self.counted_to = lost.end;
            self.recent = Some((now, if is_stopped { self.ahead } else { self.records(now) + new }));
        }
        new
    }

    fn first_record(&self, from: u64) -> u64 {
        if self.markers.contains(&from) { self.markers.end } else { from }
    }

    /// The records to report.
    pub(super) fn records(&self, now: Duration) -> u64 {
        let recent = self.recent.filter(|(at, _)| now.saturating_sub(*at) < REPORTED_FOR);
        self.ahead.max(recent.map_or(0, |(_, records)| records))
    }
}

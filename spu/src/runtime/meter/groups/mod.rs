//! Judges from the surveys whether a group loses records. Pure: the caller passes the time.
//!
//! ```text
//!   Sighting --> progress --+--> loss     records were deleted unread
//!   Backlog  ---------------+--> warning  records will be deleted unread     --> at_risk: the list for heartbeats
//! ```
//!
//! Commits come every few seconds and reach the leader late. So a commit below the log start proves no loss by itself. The group
//! must have stopped, or the leader must have refused a read there.

pub(crate) mod at_risk;
mod loss;
mod progress;
#[cfg(test)]
mod tests;
mod warning;

use std::ops::Range;
use std::time::Duration;

use self::loss::Losses;
use self::progress::Progress;
pub(crate) use self::warning::Backlog;
use self::warning::Warning;

/// A group in one partition, as one survey sees it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sighting {
    /// The known offset of its next record.
    pub(crate) position: u64,
    /// Time since the group committed that offset.
    pub(crate) commit_age: Duration,
    /// The records before this offset are deleted.
    pub(crate) deleted_to: u64,
    /// Retention on this node has deleted the records before this offset.
    pub(crate) expired_to: u64,
    /// End of the committed records, without the markers behind them.
    pub(crate) end: u64,
    pub(crate) high_watermark: u64,
    /// True if the group had members, and has none now.
    pub(crate) is_abandoned: bool,
    pub(crate) backlog: Backlog,
}

/// The judgement of one survey about a group in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Risk {
    /// Deleted records that the group will skip, or has just skipped.
    pub(crate) lost_records: u64,
    /// The part of them that no earlier survey has counted.
    pub(crate) newly_lost_records: u64,
    /// Time until the next loss, if the group should be warned.
    pub(crate) loses_in: Option<Duration>,
}

/// Memory of the surveys about a group in one partition.
#[derive(Debug)]
pub(crate) struct GroupWatch {
    progress: Progress,
    losses: Losses,
    warning: Warning,
}

impl GroupWatch {
    pub(crate) fn new(first: &Sighting, now: Duration) -> Self {
        Self { progress: Progress::new(first, now), losses: Losses::new(first), warning: Warning::default() }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.progress.is_stopped()
    }

    /// Takes a survey, with the deleted offsets that consumers have asked for since the last one.
    pub(crate) fn judge(&mut self, seen: &Sighting, refused: &[Range<u64>], now: Duration) -> Risk {
        self.progress.see(seen, now);
        let newly_lost_records = self.losses.see(seen, refused, &self.progress, now);
        Risk {
            lost_records: self.losses.records(now),
            newly_lost_records,
            loses_in: self.warning.see(&seen.backlog, self.progress.falls_behind(), now),
        }
    }
}

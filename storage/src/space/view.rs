//! The level of a volume, as the rest of the node sees it.

use std::time::Duration;

use plimsoll_proto::disk::{DiskCause, DiskLevel};

use super::level::{Facts, LevelCause};

/// Longest time that a refused producer should wait while the volume is ReadOnly without a hold.
const READ_ONLY_RETRY: Duration = Duration::from_secs(5);

/// A snapshot of the level and its figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelView {
    /// The level.
    pub level: DiskLevel,
    /// Reason for the level. `None` at Normal.
    pub cause: Option<LevelCause>,
    /// Time of the last change of the level.
    pub since: Duration,
    /// The last accepted sample. During a drill, with the free bytes that the drill pretends.
    pub facts: Facts,
    /// True if this sample is still trusted.
    pub known: bool,
    /// Size of the volume in bytes.
    pub capacity_bytes: u64,
    /// End of the hold that delays a recovery.
    pub hold_until: Option<Duration>,
    /// Free bytes at which a ReadOnly volume may recover.
    pub recovery_bytes: u64,
}

impl LevelView {
    /// The cause that an error names. If the level has no such cause, the resource that is reached first:
    /// bytes or the configured limit.
    pub fn disk_cause(&self) -> DiskCause {
        match self.cause {
            Some(LevelCause::Disk(cause)) => cause,
            Some(LevelCause::Unknown | LevelCause::Failure(_)) | None => self.facts.scarce,
        }
    }

    /// Longest time that a refused producer should wait.
    pub fn retry_after(&self, now: Duration) -> Duration {
        match self.hold_until {
            Some(until) => until.saturating_sub(now).max(Duration::from_millis(1)),
            None => READ_ONLY_RETRY,
        }
    }
}

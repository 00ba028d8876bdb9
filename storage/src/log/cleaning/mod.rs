//! Cleaning: removes each record that a later one with the same key has replaced (`docs/design/compaction.md`).
//!
//! ```text
//!   log start        cleaned to                      bound            log end
//!      [== one record a key ==|======== dirty ========|== must wait ==)
//! ```
//!
//! | part | task |
//! |---|---|
//! | [`outlook`] | tells if a pass is due, and how far it may go |
//! | [`pass`] | reads and writes on another thread, in steps, and never changes the log |
//! | [`key_map`], [`rules`] | decide which records stay |
//! | [`audit`] | checks these decisions |
//! | [`workspace`] | the files into which a pass writes |
//! | [`changes`] | lets the log use a new segment |
//! | [`swap`] | makes that durable, also after a crash |
//! | [`state`] | what the log remembers |

mod audit;
pub(crate) mod changes;
mod key_map;
pub(crate) mod outlook;
pub(crate) mod pass;
mod phases;
mod rules;
mod scan;
pub(super) mod state;
pub(crate) mod swap;
pub(crate) mod workspace;

use std::time::Duration;

use plimsoll_proto::ids::Offset;

pub use self::audit::CleaningViolation;

/// The settings of a compacted log. Pressure never trims such a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleaningPolicy {
    /// True if the limits of age and size apply, too. Default false.
    pub deletes: bool,
    /// A tombstone stays for this long after its first cleaning. Default 1 day.
    pub delete_retention: Duration,
    /// A segment is not cleaned before its last append is this old. Default 0.
    pub lag_min: Duration,
    /// A pass is due when a dirty record is this old. Default none.
    pub lag_max: Option<Duration>,
    /// A pass is due when more than this share of the sealed bytes is dirty, in millionths. Default a half.
    pub dirty_ratio_ppm: u32,
}

impl Default for CleaningPolicy {
    fn default() -> Self {
        Self {
            deletes: false,
            delete_retention: Duration::from_secs(24 * 60 * 60),
            lag_min: Duration::ZERO,
            lag_max: None,
            dirty_ratio_ppm: 500_000,
        }
    }
}

/// The progress of a log's cleaning, for its other replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cleaned {
    /// No record below this offset has an older record of its key in this copy. Durable. Damage and repairs lower it.
    pub cleaned_to: Offset,
    /// Offset behind the highest tombstone or marker that was dropped. Durable before the drop.
    pub dropped_to: Offset,
    /// Offset behind the first tombstone or marker that only [`CleaningBounds::drop_below`] still keeps. 0 if there is none.
    pub held_to: Offset,
}

/// The limits that the other replicas of a log set. The default allows nothing and asks for nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CleaningBounds {
    /// Tombstones and markers may be dropped below this offset, as far as this copy is cleaned.
    pub drop_below: Offset,
    /// A pass is due until the log is cleaned to this offset.
    pub clean_to: Offset,
}

/// The state of cleaning in one log, for people.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleaningView {
    /// Bytes of the batches that no pass has covered, those of the active segment included.
    pub dirty_bytes: u64,
    /// Bytes that cleaning would free now. An estimate from the last pass; before the first, all bytes that it may read.
    pub freeable_bytes: u64,
    /// The reason why cleaning frees less than it could.
    pub hold: Option<CleaningHold>,
    /// True if nothing is dirty and no tombstone is past its deadline.
    pub only_live_keys: bool,
    /// True during a pass.
    pub is_running: bool,
    /// Passes that have ended since the log was opened.
    pub passes: u64,
    /// Bytes that cleaning has freed since the log was opened.
    pub freed_bytes: u64,
}

/// Something that holds cleaning back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CleaningHold {
    /// The log has not got its settings in this run yet.
    Off,
    /// The cluster time is not known yet.
    Clock,
    /// The disk has no room for the next step.
    NoRoom,
    /// A segment is damaged. It is left out, and no tombstone behind it is dropped.
    Damaged,
    /// A sealed segment has records that are not committed.
    Uncommitted,
    /// A sealed segment has records of an open transaction, or records behind them.
    OpenTransaction,
    /// A group has not read the records, and the size limit keeps them for it.
    Unread,
    /// Records are younger than the minimum lag.
    MinLag,
    /// A tombstone or marker is past its deadline, but another replica may still need it.
    Replicas,
    /// An invariant does not hold. The log is not cleaned until it is opened again.
    Stopped(CleaningViolation),
}

fn wide(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("usize is at most 64 bits")
}

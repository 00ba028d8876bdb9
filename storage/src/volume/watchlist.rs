//! The logs that upkeep looks at, so that an idle log costs next to nothing (`docs/design/runtime.md#idle-partitions`).
//!
//! ```text
//!   logs     a b c d e f g h i j k l m n o p q r s t
//!   tick 1   [-----]       h               p           a sweep, and the logs that were used
//!   tick 2           [-----]               p   r
//! ```
//!
//! The sweep finds the work that only time makes due, such as checkpoints and retention by age.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::numbers::saturate;

/// Number of logs that each tick looks at without a reason.
const SWEPT_A_TICK: usize = 128;
/// A look at one log takes well under a microsecond, so walks with this pause take a few thousandths of a processor.
const PAUSE_PER_LOG: Duration = Duration::from_micros(200);

/// Returns the pause between two walks over all `logs`: `least`, or more if there are many.
pub fn pause_between_walks(logs: usize, least: Duration) -> Duration {
    PAUSE_PER_LOG.saturating_mul(saturate::<u32>(logs)).max(least)
}

/// The logs of the present tick. The volume and its owner share the list.
#[derive(Debug, Default)]
pub struct Watchlist {
    /// True for the logs that the next tick looks at, too.
    watched: BTreeMap<PartitionId, bool>,
    changed: BTreeSet<PartitionId>,
    swept_to: Option<PartitionId>,
}

impl Watchlist {
    /// Keeps a log in the list until the next tick has looked at it.
    pub fn watch(&mut self, partition: PartitionId) {
        self.watched.insert(partition, true);
    }

    /// As [`Self::watch`], for a log that may have changed. The volume calls this for each use of a log.
    pub fn note_change(&mut self, partition: PartitionId) {
        self.watch(partition);
        self.changed.insert(partition);
    }

    /// Returns the logs that may have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut self.changed)
    }

    /// The logs in the list, in order. Some may be deleted by now.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.watched.keys().copied()
    }

    /// Begins a tick: drops the logs that nobody has asked for, and adds the next ones of `all`.
    pub(crate) fn renew<T>(&mut self, all: &BTreeMap<PartitionId, T>) {
        self.watched.retain(|_, stays| std::mem::take(stays));
        let behind = all.range((self.swept_to.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        for (partition, _) in behind.chain(all).take(SWEPT_A_TICK.min(all.len())) {
            self.watched.entry(*partition).or_insert(false);
            self.swept_to = Some(*partition);
        }
    }
}

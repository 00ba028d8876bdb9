//! The rule for the last room: at the level throttle, a volume refuses a topic that has grown by more than three times the room
//! that is left.
//!
//! So each topic has a read-only mark of its own, which lies a third of its growth above that of the volume:
//!
//! ```text
//!   free   0      read-only     mark of a topic that has grown by 22.5 GiB      throttle
//!          |----------|---------------|--------------------------------------------|---------
//!                     |<-- 7.5 GiB -->|
//!                     |<------------------- last room: 30 GiB -------------------->|
//! ```

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_storage::space::marks::Band;

use super::growth::GrowthAccount;

/// A topic may grow by this many times the room that is left.
const GROWTH_FACTOR: u64 = 3;

/// The free space of a volume, and its marks.
#[derive(Clone, Copy, Debug)]
pub struct VolumeSpace {
    /// The bytes that records may still take, down to 0.
    pub free_bytes: u64,
    /// The marks of the level throttle.
    pub throttle: Band,
    /// The marks of the level read-only.
    pub read_only: Band,
    /// True while the volume refuses all topics.
    pub is_read_only: bool,
}

impl VolumeSpace {
    /// Bytes that are left above the mark of read-only.
    pub fn room(self) -> u64 {
        self.free_bytes.saturating_sub(self.read_only.enter)
    }

    /// The bytes that must come back to end a refusal: a sixteenth of the last room.
    pub(crate) fn margin(self) -> u64 {
        self.read_only.exit - self.read_only.enter
    }

    /// The free bytes at which the refusal of a topic with this growth begins and ends.
    fn marks_of(self, grown_bytes: u64) -> Band {
        let raise = grown_bytes.div_ceil(GROWTH_FACTOR);
        Band {
            enter: self.read_only.enter + raise,
            exit: (self.read_only.exit + raise).min(self.throttle.exit),
        }
    }
}

/// The facts that spare a topic. They cost a look at many logs, so the rule asks for them only when they matter.
pub trait Exceptions {
    /// True if the log has reached a size limit.
    fn is_at_limit(&self, log: PartitionId) -> bool;
    /// The bytes that a reclaim can free.
    fn freeable_bytes(&self) -> u64;
}

/// The growth that a forecast expects, in bytes.
#[derive(Debug, Default)]
pub struct ExpectedGrowth {
    /// The bytes of each topic.
    pub topics: BTreeMap<TopicId, f64>,
    /// The bytes of the topics and of all other files.
    pub total: f64,
}

/// The rule on one volume.
#[derive(Debug, Default)]
pub struct LastRoom {
    /// True from the mark of throttle until its exit.
    is_short: bool,
    refused: BTreeSet<TopicId>,
    /// The smallest sizes from before a restart, until the first review.
    stored_sizes: BTreeMap<TopicId, u64>,
    /// No topic passes its mark before the logs have [gained](GrowthAccount::gained_bytes) this much.
    review_at_bytes: u64,
}

/// Events.
impl LastRoom {
    /// Goes on after a restart with the [smallest sizes](Self::smallest_sizes) from before.
    pub fn with_sizes(stored_sizes: BTreeMap<TopicId, u64>) -> Self {
        Self { stored_sizes, ..Self::default() }
    }

    /// Ends and begins refusals. Call it when it [is due](Self::is_due), and often enough to notice other programs' files.
    pub fn review(&mut self, account: &mut GrowthAccount, space: VolumeSpace, exceptions: &impl Exceptions) {
        let stored_sizes = std::mem::take(&mut self.stored_sizes);
        let refused_before = std::mem::take(&mut self.refused);
        let was_short = self.is_short;
        self.is_short = space.throttle.holds(space.free_bytes, was_short);
        if !self.is_short {
            self.plan_review(account, space.free_bytes - space.throttle.enter);
            return;
        }
        if !was_short {
            account.count_from(&stored_sizes);
        }
        // Exactly at its mark, a volume would otherwise refuse every topic, and so never become read-only.
        let is_full = space.is_read_only || space.room() == 0;
        let mut distance_bytes = space.room();
        for (topic, grown_bytes) in account.growths() {
            let marks = space.marks_of(grown_bytes);
            let was_refused = refused_before.contains(&topic);
            if !marks.holds(space.free_bytes, was_refused) {
                distance_bytes = distance_bytes.min(space.free_bytes.saturating_sub(marks.enter));
                continue;
            }
            // Such a topic goes on together with its volume, so it needs no refusal of its own.
            let waits_for_volume = is_full && marks.enter <= space.read_only.exit;
            if waits_for_volume || account.logs_of(topic).all(|log| exceptions.is_at_limit(log)) {
                continue;
            }
            if was_refused || space.free_bytes + exceptions.freeable_bytes() < marks.exit {
                self.refused.insert(topic);
            } else {
                distance_bytes = distance_bytes.min(space.margin());
            }
        }
        self.plan_review(account, distance_bytes);
    }

    /// The next review comes halfway to the nearest mark: a topic's mark rises as it grows, and its indexes take room too.
    fn plan_review(&mut self, account: &GrowthAccount, distance_bytes: u64) {
        self.review_at_bytes = account.gained_bytes() + distance_bytes / 2;
    }
}

/// Questions.
impl LastRoom {
    /// True if a topic may have passed its mark since the last review.
    pub fn is_due(&self, account: &GrowthAccount) -> bool {
        account.gained_bytes() > self.review_at_bytes
    }

    /// True from the mark of throttle until its exit.
    pub fn is_short(&self) -> bool {
        self.is_short
    }

    /// The topics that the volume refuses.
    pub fn refused(&self) -> &BTreeSet<TopicId> {
        &self.refused
    }

    /// The growth of a topic at the level throttle. 0 above that level.
    pub fn growth_of(&self, account: &GrowthAccount, topic: TopicId) -> u64 {
        if self.is_short { account.growth_of(topic) } else { 0 }
    }

    /// The topics that have grown by more than the margin.
    pub(crate) fn grown_most(&self, account: &GrowthAccount, space: VolumeSpace) -> Vec<TopicId> {
        let growths = self.is_short.then(|| account.growths()).into_iter().flatten();
        growths.filter(|(_, grown_bytes)| *grown_bytes > space.margin()).map(|(topic, _)| topic).collect()
    }

    /// The bytes that must come back until a refused topic takes records again.
    pub fn missing_bytes(&self, account: &GrowthAccount, space: VolumeSpace, topic: TopicId) -> u64 {
        space.marks_of(self.growth_of(account, topic)).exit.saturating_sub(space.free_bytes)
    }

    /// The sizes from which growth counts, for at most this many topics. Empty above the level throttle.
    pub fn smallest_sizes(&self, account: &GrowthAccount, most: usize) -> BTreeMap<TopicId, u64> {
        if self.is_short { account.smallest_sizes(most) } else { BTreeMap::new() }
    }

    /// Bytes that the volume takes until it refuses the next topic, if it grows like this. `None` if no topic grows.
    pub fn bytes_until_refusal(
        &self,
        account: &GrowthAccount,
        space: VolumeSpace,
        expected: &ExpectedGrowth,
    ) -> Option<f64> {
        let until_throttle =
            if self.is_short { 0 } else { space.free_bytes.saturating_sub(space.throttle.enter) };
        let room = space.room().saturating_sub(until_throttle) as f64;
        let factor = GROWTH_FACTOR as f64;
        let growing = expected.topics.iter().filter(|(_, bytes)| **bytes > 0.0);
        let until_refusal = growing.map(|(topic, bytes)| {
            let grown = self.growth_of(account, *topic) as f64;
            (factor * room - grown).max(0.0) / (factor + bytes / expected.total)
        });
        Some(until_throttle as f64 + until_refusal.reduce(f64::min)?)
    }
}

//! Finds the topics that fill a volume, so that the others keep its last room.
//!
//! ```text
//!   free   0      read-only  floor        throttle           its exit
//!          |----------|--------|-------------|------------------|-------------------
//!                     |<------ last room --->|
//!                      all that    topics to    fast topics to     no restraint
//!                      grow stop   blame stop   blame are slowed
//! ```
//!
//! A topic *grows* only above the size that it had lately. So a topic whose retention keeps up does not grow. Its *share*
//! is its part of the latest growth on the volume, which includes that of other programs' files.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::TopicId;

/// Growth of this long ago counts half for the pace.
const PACE_MEMORY: Duration = Duration::from_secs(5);

/// The free space of a volume, and its marks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VolumeSpace {
    pub(crate) free_bytes: u64,
    /// The mark at which the level Throttle ends.
    pub(crate) slow_below: u64,
    /// The mark at which it begins.
    pub(crate) stop_below: u64,
    pub(crate) read_only_below: u64,
}

impl VolumeSpace {
    fn last_room(self) -> u64 {
        self.stop_below.saturating_sub(self.read_only_below)
    }

    /// The amount of the latest growth that the shares describe.
    fn window(self) -> u64 {
        (self.last_room() / 4).max(1)
    }

    /// True if only the room is left in which topics at their limits turn their records over.
    pub(crate) fn is_below_floor(self) -> bool {
        self.free_bytes < self.read_only_below + self.window()
    }

    /// Bytes that a reclaim must free to make a stop needless.
    pub(crate) fn lacking_bytes(self) -> u64 {
        (self.stop_below + self.window()).saturating_sub(self.free_bytes)
    }

    /// Most bytes that a follower should copy at once. A whole fetch could take the last room before a review sees it.
    pub(crate) fn copy_bytes_max(self) -> u64 {
        self.free_bytes.saturating_sub(self.stop_below).max(self.window() / 2)
    }

    /// The marks that the free space has passed.
    fn stage(self) -> [bool; 3] {
        [self.free_bytes < self.slow_below, self.free_bytes < self.stop_below, self.is_below_floor()]
    }
}

/// The treatment of a topic that is to blame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Restraint {
    /// It gets the delays of the level Throttle, and the other topics do not.
    Slowed,
    /// Its producers are refused.
    Stopped,
}

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    bytes: u64,
    /// The most that it had lately.
    peak_bytes: u64,
}

impl Size {
    /// Returns the growth. A peak that lies more than `slack_bytes` above the size is forgotten.
    fn set(&mut self, bytes: u64, slack_bytes: u64) -> u64 {
        let grown = bytes.saturating_sub(self.peak_bytes);
        *self = Self { bytes, peak_bytes: self.peak_bytes.clamp(bytes, bytes.saturating_add(slack_bytes)) };
        grown
    }
}

#[derive(Debug, Default)]
struct TopicGrowth {
    logs: usize,
    size: Size,
    /// Growth since the last review.
    grown_bytes: u64,
    /// The shares of all topics add up to at most the window.
    share_bytes: u64,
    /// It has filled the volume at a high pace, and still has a large share. So slowing it does not end the blame.
    is_fast: bool,
    restraint: Option<Restraint>,
    /// Its size when it was stopped.
    stopped_bytes: u64,
}

impl TopicGrowth {
    fn is_stopped(&self) -> bool {
        self.restraint == Some(Restraint::Stopped)
    }

    fn release(&mut self) {
        if self.is_stopped() {
            (self.share_bytes, self.is_fast) = (0, false);
        }
        self.restraint = None;
    }
}

/// The topics of one volume. See the module.
#[derive(Debug, Default)]
pub(crate) struct Runaways {
    topics: BTreeMap<TopicId, TopicGrowth>,
    /// The files of other programs. `None` before the first review.
    others: Option<Size>,
    /// Growth of all topics since the last review.
    grown_bytes: u64,
    /// Their growth in about the last [`PACE_MEMORY`].
    pace_bytes: u64,
    reviewed_at: Duration,
    stage: [bool; 3],
    restrained: BTreeMap<TopicId, Restraint>,
}

/// Sizes.
impl Runaways {
    /// Adds a log. The records that it has already are no growth.
    pub(crate) fn add_log(&mut self, topic: TopicId, bytes: u64) {
        let topic = self.topics.entry(topic).or_default();
        topic.logs += 1;
        topic.size = Size { bytes: topic.size.bytes + bytes, peak_bytes: topic.size.peak_bytes + bytes };
    }

    pub(crate) fn remove_log(&mut self, id: TopicId, bytes: u64) {
        self.resize_log(id, bytes, 0);
        self.topics.entry(id).and_modify(|topic| topic.logs -= 1);
        if self.topics.get(&id).is_some_and(|topic| topic.logs == 0) {
            self.topics.remove(&id);
        }
    }

    pub(crate) fn resize_log(&mut self, topic: TopicId, before: u64, after: u64) {
        let Some(topic) = self.topics.get_mut(&topic) else { return };
        let bytes = topic.size.bytes + after - before;
        if topic.is_stopped() {
            // Batches that were in flight do not count against the other topics.
            topic.size.set(bytes, 0);
        } else {
            // Retention by age frees up to a tenth at once.
            let grown = topic.size.set(bytes, bytes / 8);
            topic.grown_bytes += grown;
            self.grown_bytes += grown;
        }
    }
}

/// Decisions.
impl Runaways {
    /// The topics that are to blame, as of the last review.
    pub(crate) fn restrained(&self) -> &BTreeMap<TopicId, Restraint> {
        &self.restrained
    }

    /// Size of a topic on this volume.
    pub(crate) fn bytes_of(&self, topic: TopicId) -> u64 {
        self.topics.get(&topic).map_or(0, |topic| topic.size.bytes)
    }

    /// True if a review should not wait for the next tick. A flood can take the last room in less time.
    pub(crate) fn is_urgent(&self, space: VolumeSpace) -> bool {
        self.grown_bytes > space.window() / 16 || space.stage() != self.stage
    }

    /// Ends the blame of a topic that needs no more room. Takes effect with the next review.
    pub(crate) fn release(&mut self, topic: TopicId) {
        self.topics.entry(topic).and_modify(TopicGrowth::release);
    }

    /// Decides which topics are to blame. `can_reclaim` tells if deletions will free the
    /// [lacking bytes](VolumeSpace::lacking_bytes); it is asked only before a stop.
    pub(crate) fn review(
        &mut self,
        space: VolumeSpace,
        others_bytes: u64,
        now: Duration,
        can_reclaim: impl FnOnce() -> bool,
    ) {
        let first = Size { bytes: others_bytes, peak_bytes: others_bytes };
        let others_grown = self.others.get_or_insert(first).set(others_bytes, space.window());
        let has_changed = std::mem::replace(&mut self.stage, space.stage()) != space.stage();
        if self.grown_bytes + others_grown == 0 && self.restrained.is_empty() && !has_changed {
            return;
        }
        let has_shrunk = |topic: &TopicGrowth| topic.size.bytes <= topic.stopped_bytes / 2;
        let has_room = space.free_bytes >= space.slow_below;
        for topic in self.topics.values_mut() {
            if has_room || !topic.is_stopped() || has_shrunk(topic) {
                topic.release();
            }
        }
        let blamed = self.blame(space, others_bytes, others_grown, now);
        let stopped = self.topics.values().filter(|topic| topic.is_stopped()).count();
        if stopped == self.topics.len() {
            self.topics.values_mut().for_each(TopicGrowth::release);
        } else if !has_room && !blamed.is_empty() && stopped + blamed.len() < self.topics.len() {
            let stops = space.free_bytes < space.stop_below && !can_reclaim();
            blamed.into_iter().for_each(|id| self.restrain(id, stops));
        }
        self.restrained = self.topics.iter().filter_map(|(id, it)| Some((*id, it.restraint?))).collect();
    }

    fn restrain(&mut self, id: TopicId, stops: bool) {
        let Some(topic) = self.topics.get_mut(&id) else { return };
        if stops {
            (topic.restraint, topic.stopped_bytes) = (Some(Restraint::Stopped), topic.size.bytes);
            self.pace_bytes = 0;
        } else if topic.is_fast {
            topic.restraint = Some(Restraint::Slowed);
        }
    }

    /// Adds the growth since the last review to the shares. Returns the topics that fill the volume, and are not stopped yet.
    fn blame(
        &mut self,
        space: VolumeSpace,
        others_bytes: u64,
        others_grown: u64,
        now: Duration,
    ) -> Vec<TopicId> {
        let (window, grown) = (space.window(), std::mem::take(&mut self.grown_bytes));
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.reviewed_at, now));
        self.pace_bytes =
            part(self.pace_bytes, PACE_MEMORY.as_micros(), (PACE_MEMORY + elapsed).as_micros()) + grown;
        let (mut sum, mut largest, mut has_stopped) = (0, 0, false);
        for topic in self.topics.values_mut() {
            let share = if topic.is_stopped() { 0 } else { topic.share_bytes + topic.grown_bytes };
            topic.share_bytes = part(share, window.into(), (window + grown + others_grown).into());
            (sum, largest) = (sum + topic.share_bytes, largest.max(topic.share_bytes));
            has_stopped |= topic.is_stopped();
        }
        let (topics_fill, is_pace_high) = (sum >= window / 2, self.pace_bytes >= window / 2);
        let mut blamed = Vec::new();
        for (id, topic) in self.topics.iter_mut().filter(|(_, topic)| !topic.is_stopped()) {
            let fills = topics_fill && topic.share_bytes >= largest / 4;
            topic.is_fast = fills && (topic.is_fast || is_pace_high);
            // Beside a stopped topic, a slow one is what the last room is kept for.
            let is_large = !has_stopped && topic.size.bytes >= space.last_room().max(others_bytes);
            let has_grown = std::mem::take(&mut topic.grown_bytes) > 0;
            let takes_floor = has_grown && space.is_below_floor() && (topics_fill || has_stopped);
            if topic.is_fast || (fills && is_large) || takes_floor {
                blamed.push(*id);
            }
        }
        blamed
    }
}

/// `bytes` times a fraction that is at most 1.
fn part(bytes: u64, numerator: u128, denominator: u128) -> u64 {
    u64::try_from(u128::from(bytes) * numerator / denominator).unwrap_or(u64::MAX)
}

//! The part that each topic has in the latest growth of a volume. Only bytes count, so time plays no role.
//!
//! Growth that takes a tenth of the [window](VolumeSpace::window) gets a tenth of all shares, and the earlier ones shrink by
//! as much. In the last room the window is the room that is left. So a topic that grows alone there has half of the shares
//! when it has taken half of the room that it found.

use std::collections::BTreeMap;

use plimsoll_proto::ids::TopicId;

use super::growth::Growth;
use super::space::VolumeSpace;

/// A smaller share is dropped, so that topics which no longer grow cost nothing.
const SHARE_MIN: f64 = 1e-12;
/// The present is the last part in this many of the window. It is long enough for the batches of many topics. And a new flood
/// stands out in it before it and an earlier, slow grower have half of the window together.
const PRESENT_PARTS: i32 = 8;

/// The shares of the topics. They add up to at most 1. The rest belongs to other files, to moves, and to the time before the
/// node started.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    latest: BTreeMap<TopicId, f64>,
    present: BTreeMap<TopicId, f64>,
}

impl Shares {
    /// Adds the growth that has brought the volume to this `space`.
    pub(super) fn add(&mut self, growth: &Growth, space: VolumeSpace) {
        if growth.total == 0 {
            return;
        }
        let free_bytes = space.free_bytes as f64;
        let total = growth.total as f64;
        let kept = (position(space, free_bytes) - position(space, free_bytes + total)).exp();
        for (shares, kept) in [(&mut self.latest, kept), (&mut self.present, kept.powi(PRESENT_PARTS))] {
            shares.values_mut().for_each(|share| *share *= kept);
            shares.retain(|_, share| *share >= SHARE_MIN);
            for (topic, bytes) in &growth.topics {
                *shares.entry(*topic).or_default() += (1.0 - kept) * *bytes as f64 / total;
            }
        }
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(TopicId) -> bool) {
        self.latest.retain(|topic, _| keeps(*topic));
        self.present.retain(|topic, _| keeps(*topic));
    }

    /// The shares in the whole window.
    pub(super) fn latest(&self) -> &BTreeMap<TopicId, f64> {
        &self.latest
    }

    /// The shares in its last part.
    pub(super) fn present(&self) -> &BTreeMap<TopicId, f64> {
        &self.present
    }
}

/// The number of windows between the mark of Throttle and this free space; negative below the mark. Growth on a read-only volume
/// takes no room from producers, and so gets no share.
pub(super) fn position(space: VolumeSpace, free_bytes: f64) -> f64 {
    let room = (free_bytes - space.read_only_below as f64).max(0.0);
    let window = room.clamp(space.window_min() as f64, space.last_room() as f64);
    (window / space.last_room() as f64).ln() + (room - window) / window
}

/// The free bytes at a [`position`] in the last room.
pub(super) fn free_bytes_at(space: VolumeSpace, position: f64) -> f64 {
    let last_room = space.last_room() as f64;
    let window = (last_room * position.exp()).max(space.window_min() as f64);
    let room = window * (1.0 + position - (window / last_room).ln());
    room + space.read_only_below as f64
}

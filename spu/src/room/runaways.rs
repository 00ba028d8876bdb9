//! Stops the topics that fill a volume, so that the others keep its last room.
//!
//! 1. A volume knows who has caused its latest growth, over about as many bytes as it has room left ([`Shares`]).
//! 2. In its last room it stops the [topics that lead](leading_topics) in that growth and still do, once they have more than half of it.
//! 3. It stops nobody if deletions or their own uploads can make the room, or if no topic would be left.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::TopicId;

use super::growth::{Growth, GrowthAccount};
use super::leading::{ALIKE, leading_topics};
use super::shares::{Shares, free_bytes_at, position};
use super::space::VolumeSpace;

/// Topics are to blame only with more than this share. Otherwise those that caused most of the growth could still be admitted.
const MOST: f64 = 0.5;
/// A topic leads if it has half the share of the largest. With less, a small topic could complete the majority of a flood.
const LEADS_WITHIN: f64 = 2.0;
/// A review is due after this part of the window, so that a stop comes at most that late.
const REVIEWS_A_WINDOW: u64 = 32;
/// A stop ends when the topic has only one part in this many of its size left. Its owner has acted then.
const SHRUNK_PARTS: u64 = 2;
/// The uploads of a flood excuse it until only one part in this many of the last room is left.
const AWAITED_PARTS: u64 = 2;

/// The facts about a volume that cost a look at many logs. The rule asks for them only when they matter.
pub trait Prospects {
    /// False if all logs of the topic have reached a limit.
    fn needs_room(&self, topic: TopicId) -> bool;
    /// True if deletions can free this many bytes, together with the uploads of these topics that are under way.
    fn can_free(&self, bytes: u64, floods: &BTreeSet<TopicId>) -> bool;
}

/// The growth that a forecast expects, in bytes.
#[derive(Debug, Default)]
pub struct ExpectedGrowth {
    /// The bytes of each topic.
    pub topics: BTreeMap<TopicId, f64>,
    /// The bytes of the topics and of all other files.
    pub total: f64,
}

/// The rule for floods on one volume.
#[derive(Debug, Default)]
pub struct Runaways {
    shares: Shares,
    /// Each with its size at the stop.
    stopped: BTreeMap<TopicId, u64>,
    awaits_reclaim: bool,
}

impl Runaways {
    /// Goes on after a restart with the topics that were [stopped](Self::stopped) before.
    pub fn with_stopped(stopped: BTreeMap<TopicId, u64>) -> Self {
        Self { stopped, ..Self::default() }
    }

    /// The topics that the volume refuses, each with its size at the stop.
    pub fn stopped(&self) -> &BTreeMap<TopicId, u64> {
        &self.stopped
    }

    /// True if topics would be stopped, but deletions can make the room.
    pub fn awaits_reclaim(&self) -> bool {
        self.awaits_reclaim
    }

    /// The topics that have caused most of the latest growth, and still grow. None if other files have caused it.
    pub fn leading(&self, account: &GrowthAccount) -> BTreeSet<TopicId> {
        with_most(account, self.shares.present(), self.shares.latest()).unwrap_or_default()
    }

    /// True if a review should not wait for the next tick. A flood can take the last room in less time.
    pub fn is_due(account: &GrowthAccount, space: VolumeSpace) -> bool {
        account.unreviewed_bytes() > space.window() / REVIEWS_A_WINDOW
    }

    /// Adds the [growth since the last review](GrowthAccount::take_growth). Ends and begins stops.
    pub fn review(
        &mut self,
        account: &GrowthAccount,
        growth: &Growth,
        space: VolumeSpace,
        prospects: &impl Prospects,
    ) {
        self.shares.add(growth, space);
        self.awaits_reclaim = false;
        if !space.is_short() {
            return self.stopped.clear();
        }
        // The batches that were in flight at a stop are no reason for the next one.
        self.shares.retain(|topic| account.has(topic) && !self.stopped.contains_key(&topic));
        self.stopped.retain(|topic, stopped_bytes| {
            account.bytes_of(*topic) > *stopped_bytes / SHRUNK_PARTS && prospects.needs_room(*topic)
        });
        if self.stopped.len() == account.topic_count() {
            self.stopped.clear();
        }
        if space.is_in_last_room() {
            self.stop_floods(account, space, prospects);
        }
    }

    fn stop_floods(&mut self, account: &GrowthAccount, space: VolumeSpace, prospects: &impl Prospects) {
        let Some(blamed) = self.blame(account, self.shares.present(), self.shares.latest()) else { return };
        let at_limit: BTreeSet<TopicId> =
            blamed.iter().copied().filter(|topic| !prospects.needs_room(*topic)).collect();
        if !at_limit.is_empty() {
            // Their growth has ended. The next review judges the others without it.
            return self.shares.retain(|topic| !at_limit.contains(&topic));
        }
        // A follower does not see that the store is down. So a flood must not spend all the last room on the hope for uploads.
        let uploading =
            if space.room() > space.last_room() / AWAITED_PARTS { &blamed } else { &BTreeSet::new() };
        self.awaits_reclaim = prospects.can_free(space.lacking_bytes(), uploading);
        if !self.awaits_reclaim {
            self.stopped.extend(blamed.into_iter().map(|topic| (topic, account.bytes_of(topic))));
        }
    }

    /// The topics [`with_most`] of the growth, if their stop leaves another topic.
    fn blame(
        &self,
        account: &GrowthAccount,
        present: &BTreeMap<TopicId, f64>,
        shares: &BTreeMap<TopicId, f64>,
    ) -> Option<BTreeSet<TopicId>> {
        with_most(account, present, shares)
            .filter(|leading| self.stopped.len() + leading.len() < account.topic_count())
    }

    /// Bytes that the volume takes until its next stop, if it grows like this. `None` if it will be read-only before.
    pub fn bytes_until_stop(
        &self,
        account: &GrowthAccount,
        space: VolumeSpace,
        mut expected: ExpectedGrowth,
    ) -> Option<f64> {
        for topic in self.stopped.keys() {
            expected.total -= expected.topics.remove(topic).unwrap_or(0.0);
        }
        let mut final_shares = expected.topics;
        final_shares.values_mut().for_each(|bytes| *bytes /= expected.total.max(1.0));
        let blamed = self.blame(account, &final_shares, &final_shares)?;
        let final_share = sum_of(&blamed, &final_shares);
        let share = sum_of(&blamed, self.shares.latest()).min(MOST);
        // With each window, the distance from the final share shrinks to one part in e.
        let windows = ((final_share - share) / (final_share - MOST)).ln();
        let free_bytes = space.free_bytes as f64;
        let at_stop = free_bytes_at(space, (position(space, free_bytes) - windows).min(0.0));
        (at_stop > space.read_only_below as f64).then(|| (free_bytes - at_stop).max(0.0))
    }
}

/// The topics that lead in the `shares` and in the `present` growth, if they have most of the shares.
fn with_most(
    account: &GrowthAccount,
    present: &BTreeMap<TopicId, f64>,
    shares: &BTreeMap<TopicId, f64>,
) -> Option<BTreeSet<TopicId>> {
    if shares.values().sum::<f64>() <= MOST {
        return None;
    }
    let leading = &leading_topics(account, shares, LEADS_WITHIN) & &leading_topics(account, present, ALIKE);
    (sum_of(&leading, shares) > MOST).then_some(leading)
}

fn sum_of(topics: &BTreeSet<TopicId>, growth: &BTreeMap<TopicId, f64>) -> f64 {
    topics.iter().filter_map(|topic| growth.get(topic)).sum()
}

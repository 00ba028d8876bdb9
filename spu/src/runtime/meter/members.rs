//! The facts about the members of a group that its lag needs. Pure.

use std::collections::{BTreeSet, VecDeque};

/// A group with this many rebalances within [`REBALANCES_WITHIN_MS`] has little time to read.
const REBALANCES: usize = 4;
const REBALANCES_WITHIN_MS: u64 = 120_000;
/// Members have told a new coordinator their topics within this time.
const RETURN_WITHIN_MS: u64 = 60_000;

/// The members of a group as its coordinator last saw them. It outlasts them, so a restart of a service changes nothing.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// The topics to which they subscribe.
    pub(super) topics: BTreeSet<String>,
    /// Cluster time at which `topics` was last known; 0 if never.
    topics_ms: u64,
    /// Cluster time at which this coordinator took the members over from another one.
    pub(super) taken_over_ms: Option<u64>,
    epoch: u64,
    /// The latest times at which the epoch had changed, the oldest first.
    rebalanced_ms: VecDeque<u64>,
}

impl Members {
    /// `topics` is `None` if the coordinator can't tell them.
    pub(super) fn see(&mut self, topics: Option<BTreeSet<String>>, epoch: u64, now_ms: u64) {
        if let Some(topics) = topics {
            self.topics = topics;
            self.topics_ms = now_ms;
        }
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.rebalanced_ms.push_back(now_ms);
        }
        if self.rebalanced_ms.len() > REBALANCES {
            self.rebalanced_ms.pop_front();
        }
    }

    /// True if the members have stopped subscribing to a topic since the group committed there. A new coordinator assumes
    /// so until they tell it their topics. Otherwise each restart would report a loss in a dropped topic.
    pub(super) fn have_dropped(&self, topic: &str, committed_ms: u64, now_ms: u64) -> bool {
        match self.taken_over_ms.filter(|_| self.topics_ms == 0) {
            Some(since_ms) => committed_ms < since_ms && now_ms.saturating_sub(since_ms) < RETURN_WITHIN_MS,
            None => committed_ms < self.topics_ms && !self.topics.contains(topic),
        }
    }

    pub(super) fn keep_rebalancing(&self, now_ms: u64) -> bool {
        let recent =
            self.rebalanced_ms.iter().filter(|ms| now_ms.saturating_sub(**ms) < REBALANCES_WITHIN_MS);
        recent.count() >= REBALANCES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_dropped_until_the_group_subscribes_or_commits_again() {
        let mut members = Members::default();
        members.see(None, 1, 100);
        assert!(!members.have_dropped("clicks", 50, 300), "nothing is known");
        members.see(Some(["orders".to_owned()].into()), 1, 200);
        members.see(None, 2, 300);
        assert!(members.have_dropped("clicks", 50, 300));
        assert!(!members.have_dropped("orders", 50, 300) && !members.have_dropped("clicks", 250, 300));
    }

    #[test]
    fn a_new_coordinator_waits_a_minute_for_the_topics() {
        let mut members = Members { taken_over_ms: Some(100), ..Members::default() };
        assert!(members.have_dropped("orders", 50, 200) && !members.have_dropped("orders", 150, 200));
        assert!(!members.have_dropped("orders", 50, 100 + RETURN_WITHIN_MS), "they may never tell");
        members.see(Some(["orders".to_owned()].into()), 1, 200);
        assert!(members.have_dropped("clicks", 50, 200) && !members.have_dropped("orders", 50, 200));
    }

    #[test]
    fn four_rebalances_in_two_minutes_are_too_many() {
        for (pause_ms, expected) in [(10_000, true), (50_000, false)] {
            let mut members = Members::default();
            (1..=10).for_each(|epoch| members.see(None, epoch, epoch * pause_ms));
            assert_eq!(members.keep_rebalancing(10 * pause_ms), expected);
            assert!(!members.keep_rebalancing(10 * pause_ms + REBALANCES_WITHIN_MS));
        }
    }
}

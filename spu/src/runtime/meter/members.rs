//! The facts about the members of a group that its lag needs. Pure.

use std::collections::{BTreeSet, VecDeque};

/// A group with this many rebalances within [`REBALANCES_WITHIN_MS`] has little time to read.
const REBALANCES: usize = 4;
const REBALANCES_WITHIN_MS: u64 = 120_000;

/// The members of a group as its coordinator last saw them. It outlasts them, so a restart of a service changes nothing.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// The topics to which they subscribe.
    pub(super) topics: BTreeSet<String>,
    /// Cluster time at which `topics` was last known; 0 if never.
    topics_ms: u64,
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

    /// True if the members have stopped subscribing to a topic since the group committed there.
    pub(super) fn have_dropped(&self, topic: &str, committed_ms: u64) -> bool {
        committed_ms < self.topics_ms && !self.topics.contains(topic)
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
        assert!(!members.have_dropped("clicks", 50), "nothing is known");
        members.see(Some(["orders".to_owned()].into()), 1, 200);
        members.see(None, 2, 300);
        assert!(members.have_dropped("clicks", 50));
        assert!(!members.have_dropped("orders", 50) && !members.have_dropped("clicks", 250));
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

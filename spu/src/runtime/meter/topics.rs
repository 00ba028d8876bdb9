//! Bytes and records in and out, by topic.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_proto::ids::TopicId;

/// Number of topics with a count of their own. All others share one, so a cluster with many topics does not
/// flood its monitoring.
pub(crate) const TOPICS_MAX: usize = 100;

/// Counts of one topic on this node.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) in_bytes: AtomicU64,
    pub(crate) in_records: AtomicU64,
    pub(crate) out_bytes: AtomicU64,
    pub(crate) out_records: AtomicU64,
}

impl Traffic {
    /// Producers brought a batch.
    pub(crate) fn took(&self, bytes: u64, records: u64) {
        self.in_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.in_records.fetch_add(records, Ordering::Relaxed);
    }

    /// Consumers got batches.
    pub(crate) fn gave(&self, bytes: u64, records: u64) {
        self.out_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.out_records.fetch_add(records, Ordering::Relaxed);
    }
}

/// Hands out the counts. Each replica keeps its own reference, so no request searches for one.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    named: Mutex<BTreeMap<TopicId, Arc<Traffic>>>,
    rest: Arc<Traffic>,
}

impl Topics {
    /// The counts of a topic. A topic keeps them as long as the node has a replica of it.
    pub(crate) fn of(&self, topic: TopicId) -> Arc<Traffic> {
        let mut named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        if !named.contains_key(&topic) && named.len() >= TOPICS_MAX {
            named.retain(|_, traffic| Arc::strong_count(traffic) > 1);
            if named.len() >= TOPICS_MAX {
                return self.rest.clone();
            }
        }
        named.entry(topic).or_default().clone()
    }

    /// Consumers got batches of a topic.
    pub(crate) fn gave(&self, topic: TopicId, bytes: u64, records: u64) {
        let named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        named.get(&topic).unwrap_or(&self.rest).gave(bytes, records);
    }

    /// Bytes in and bytes out, of all topics together.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        let named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        let all = || named.values().chain([&self.rest]);
        let taken = all().map(|traffic| traffic.in_bytes.load(Ordering::Relaxed)).sum();
        (taken, all().map(|traffic| traffic.out_bytes.load(Ordering::Relaxed)).sum())
    }

    /// The topics with counts of their own, and the sum of all others.
    pub(crate) fn all(&self) -> (Vec<(TopicId, Arc<Traffic>)>, &Traffic) {
        let named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        (named.iter().map(|(topic, traffic)| (*topic, traffic.clone())).collect(), &self.rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_beyond_the_limit_share_a_count_until_there_is_room() {
        let topics = Topics::default();
        let id = |n: usize| TopicId([u8::try_from(n).expect("small"); 16]);
        let mut kept: Vec<_> = (0..TOPICS_MAX).map(|n| topics.of(id(n))).collect();
        let (one, two) = (topics.of(id(TOPICS_MAX)), topics.of(id(TOPICS_MAX + 1)));
        assert!(Arc::ptr_eq(&one, &two));
        one.took(7, 1);
        assert_eq!(topics.all().1.in_bytes.load(Ordering::Relaxed), 7);
        kept.pop();
        assert!(!Arc::ptr_eq(&topics.of(id(TOPICS_MAX + 1)), &one), "a topic is gone, so there is room");
        assert!(Arc::ptr_eq(&topics.of(id(0)), &kept[0]));
    }
}

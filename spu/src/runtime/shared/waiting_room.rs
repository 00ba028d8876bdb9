//! The memory of a node for batches that wait for their own log. They may wait for seconds, so they have a limit of their
//! own, far below that of all batches in flight.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use plimsoll_proto::ids::TopicId;
use plimsoll_proto::locks::IgnorePoison as _;

/// A smaller batch counts as this much, which limits their number.
const BATCH_BYTES_MIN: usize = 16 << 10;

/// Bytes of the waiting batches, by their topic.
#[derive(Clone, Debug)]
pub(crate) struct WaitingRoom {
    topics: Arc<Mutex<BTreeMap<TopicId, usize>>>,
    bytes_max: usize,
}

/// The room of one batch, until this is dropped.
pub(crate) struct Seat {
    room: WaitingRoom,
    topic: TopicId,
    bytes: usize,
}

impl WaitingRoom {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { topics: Arc::default(), bytes_max }
    }

    /// `None` if there is too little room.
    pub(crate) fn enter(&self, topic: TopicId, bytes: usize) -> Option<Seat> {
        let mut topics = self.lock();
        let bytes = bytes.max(BATCH_BYTES_MIN).min(self.bytes_max);
        if topics.values().sum::<usize>() + bytes > self.bytes_max {
            return None;
        }
        *topics.entry(topic).or_default() += bytes;
        Some(Seat { room: self.clone(), topic, bytes })
    }

    /// True if a batch of this topic waits.
    pub(crate) fn has(&self, topic: TopicId) -> bool {
        self.lock().contains_key(&topic)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicId, usize>> {
        self.topics.lock().ignore_poison()
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut topics = self.room.lock();
        let left = topics.remove(&self.topic).map(|bytes| bytes - self.bytes).filter(|left| *left > 0);
        topics.extend(left.map(|left| (self.topic, left)));
    }
}

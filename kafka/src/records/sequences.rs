//! Decides if a batch may be the first one that a log sees of its producer (`docs/design/transactions.md#producers-that-a-log-does-not-know`).
//!
//! Kafka's clients expect a log to accept any sequence from a producer that it does not know. But a batch must not overtake
//! the one before it:
//!
//! ```text
//!   sequence 5: refused, because the disk is full, or because it went to the former leader
//!   sequence 6: arrives. If the log took it, the retry of 5 would be out of order for ever.
//! ```
//!
//! A client repeats its oldest batch first. So only a repeated batch may begin in the middle of a sequence.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex, MutexGuard};

use plimsoll_proto::batch::{BatchHeader, IfUnknown, Sequence};
use plimsoll_proto::locks::IgnorePoison as _;

use crate::wire::TopicRef;

/// A connection remembers at least this many batches, and at most twice as many. A partition with unacknowledged batches needs two.
const GENERATION: usize = 32_768;

/// The batches of one connection that would repeat or follow an unacknowledged batch. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sequences(Arc<Mutex<Awaited>>);

/// The relation of an awaited batch to an unacknowledged one.
#[derive(Clone, Copy, Hash)]
enum Relation {
    Repeats,
    Follows,
}

/// Hashes of a partition, a producer, a sequence and a [`Relation`].
#[derive(Debug, Default)]
struct Awaited {
    newer: BTreeSet<u64>,
    older: BTreeSet<u64>,
}

impl Awaited {
    fn insert(&mut self, key: u64) {
        if self.newer.len() >= GENERATION {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key);
    }

    fn remove(&mut self, key: u64) -> bool {
        self.newer.remove(&key) | self.older.remove(&key)
    }
}

/// The place of a batch in the order of its producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) if_unknown: IfUnknown,
    repetition: u64,
    successor: u64,
}

impl Sequences {
    fn lock(&self) -> MutexGuard<'_, Awaited> {
        self.0.lock().ignore_poison()
    }

    /// Notes a batch, in the order of the connection. `None` if it has no sequence.
    pub(super) fn begin(&self, topic: &TopicRef, partition: i32, batch: &[u8]) -> Option<Place> {
        let header = BatchHeader::parse(batch).ok()?;
        let producer = header.producer?;
        let key = |relation: Relation, sequence: Sequence| {
            // The node may learn the name of an id between two batches.
            let named = (
                topic.id,
                topic.id.is_nil().then_some(&topic.name),
                partition,
                producer.id.0,
                producer.epoch.0,
                sequence.to_i32(),
                relation,
            );
            BuildHasherDefault::<DefaultHasher>::default().hash_one(named)
        };
        let repetition = key(Relation::Repeats, producer.base);
        let successor = key(Relation::Follows, producer.base.advance(header.record_count));
        let awaited = &mut *self.lock();
        // Each batch is held back only once for the one before it.
        let follows = awaited.remove(key(Relation::Follows, producer.base));
        let repeats = awaited.remove(repetition);
        awaited.insert(successor);
        let if_unknown = if follows {
            IfUnknown::AcceptFirst
        } else {
            awaited.insert(repetition);
            if repeats { IfUnknown::AcceptAny } else { IfUnknown::AcceptFirstOrTell }
        };
        Some(Place { if_unknown, repetition, successor })
    }

    /// Notes that the batch is in the log.
    pub(super) fn acknowledged(&self, place: Place) {
        let awaited = &mut *self.lock();
        awaited.remove(place.repetition);
        awaited.remove(place.successor);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::producing::sequenced;

    #[test]
    fn only_the_repetition_of_the_oldest_batch_may_begin_anywhere() {
        use IfUnknown::{AcceptAny, AcceptFirst, AcceptFirstOrTell};
        let sequences = Sequences::default();
        let begin = |partition, base| {
            sequences
                .begin(&TopicRef::named("t".into()), partition, &sequenced(7, base, 1))
                .expect("a sequence")
        };
        let rules = || [5, 6, 7].map(|base| begin(0, base).if_unknown);
        assert_eq!(rules(), [AcceptFirstOrTell, AcceptFirst, AcceptFirst]);
        assert_eq!(rules(), [AcceptAny, AcceptFirst, AcceptFirst]);
        assert_eq!(begin(1, 8).if_unknown, AcceptFirstOrTell, "another partition");
        let retry = begin(0, 5);
        assert_eq!(retry.if_unknown, AcceptAny);
        sequences.acknowledged(retry);
        assert_eq!(begin(0, 6).if_unknown, AcceptFirstOrTell);
    }

    #[test]
    fn memory_is_limited_and_the_latest_batches_stay() {
        let (sequences, batch) = (Sequences::default(), sequenced(7, 5, 1));
        let count = i32::try_from(3 * GENERATION).expect("small");
        for partition in 0..=count {
            sequences.begin(&TopicRef::named("t".into()), partition, &batch);
        }
        let behind = sequences
            .begin(&TopicRef::named("t".into()), count - 1000, &sequenced(7, 6, 1))
            .expect("a sequence");
        assert_eq!(behind.if_unknown, IfUnknown::AcceptFirst);
        let kept = sequences.lock();
        assert!(kept.newer.len() + kept.older.len() <= 2 * GENERATION);
    }
}

//! The batches that a volume can't append yet. Each log has one queue, in the order of arrival, and each batch has its reason.
//!
//! A batch waits behind the earlier batches of its log, and takes their reason. The one exception: a batch that waits for
//! its coordinator holds back only its own producer.
//!
//! ```text
//!   log a    1 Coordinator (producer 7)   3 Log   6 Log      a batch of another producer, number 2, was appended
//!   log b    4 Job   5 Job
//!   log c    7 Volume                                        until it is appended, all new batches wait for the volume
//!
//!   Coordinator, Log, Job  --wake-->  Volume  --pop-->  appended, refused, or held again in its old place
//! ```

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{PartitionId, ProducerId};

/// The reason for which a batch waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// The coordinator of its transaction must verify it.
    Coordinator,
    /// Its log needs followers that catch up, an upload, or another leader. That may take seconds.
    Log,
    /// A job has its log, or the leader hands the log over.
    Job,
    /// The volume frees space, or its disk is behind. These batches go on in the order of their arrival.
    Volume,
}

/// The place of a batch among the others. It stays the same however often the batch is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    partition: PartitionId,
    arrival: u64,
    /// Only set for a batch of a transaction.
    producer: Option<ProducerId>,
    bytes: usize,
}

/// Number and size of some batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitingLoad {
    /// Number of the batches.
    pub batches: usize,
    /// Sum of their sizes.
    pub bytes: usize,
}

#[derive(Debug)]
struct Waiting<T> {
    place: Place,
    reason: WaitReason,
    batch: T,
}

/// See the module. `T` is a batch.
#[derive(Debug)]
pub struct WaitingBatches<T> {
    /// The queue of each log, by arrival. No queue is empty.
    queues: BTreeMap<PartitionId, BTreeMap<u64, Waiting<T>>>,
    /// Finds the oldest batch that waits for the volume.
    for_volume: BTreeSet<(u64, PartitionId)>,
    /// One for each reason.
    loads: [WaitingLoad; 4],
    arrivals: u64,
}

impl<T> Default for WaitingBatches<T> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), for_volume: BTreeSet::new(), loads: Default::default(), arrivals: 0 }
    }
}

impl<T> WaitingBatches<T> {
    /// Gives a new batch its place behind all others. `producer` is that of its transaction.
    pub fn arrive(&mut self, partition: PartitionId, producer: Option<ProducerId>, bytes: usize) -> Place {
        self.arrivals += 1;
        Place { partition, arrival: self.arrivals, producer, bytes }
    }

    /// The reason of an earlier batch that this one must not overtake. `None` if the batch may be appended.
    pub fn reason_ahead(&self, place: Place) -> Option<WaitReason> {
        if self.for_volume.first().is_some_and(|(arrival, _)| *arrival < place.arrival) {
            return Some(WaitReason::Volume);
        }
        let mut earlier = self.queues.get(&place.partition)?.range(..place.arrival).map(|(_, it)| it);
        let holds_back =
            |it: &&Waiting<T>| it.reason != WaitReason::Coordinator || it.place.producer == place.producer;
        earlier.find(holds_back).map(|it| it.reason)
    }

    /// Puts a batch into its place.
    pub fn hold(&mut self, place: Place, reason: WaitReason, batch: T) {
        let load = &mut self.loads[reason as usize];
        load.batches += 1;
        load.bytes += place.bytes;
        if reason == WaitReason::Volume {
            self.for_volume.insert((place.arrival, place.partition));
        }
        let queue = self.queues.entry(place.partition).or_default();
        queue.insert(place.arrival, Waiting { place, reason, batch });
    }

    /// Takes out the oldest batch that waits for the volume. The caller must ask [`Self::reason_ahead`] again.
    pub fn pop(&mut self) -> Option<(Place, T)> {
        let (arrival, partition) = *self.for_volume.first()?;
        self.remove(partition, arrival).map(|it| (it.place, it.batch))
    }

    /// Wakes each log whose first batch is due. Batches that wait for a coordinator neither count nor wake.
    pub fn wake_logs(&mut self, is_due: impl Fn(WaitReason, &T) -> bool) {
        let is_log_due = |queue: &BTreeMap<u64, Waiting<T>>| {
            let first = queue.values().find(|it| it.reason != WaitReason::Coordinator);
            first.is_some_and(|it| it.reason != WaitReason::Volume && is_due(it.reason, &it.batch))
        };
        let due: Vec<PartitionId> =
            self.queues.iter().filter(|(_, queue)| is_log_due(queue)).map(|(log, _)| *log).collect();
        for partition in due {
            self.wake(partition, None, |_| {});
        }
    }

    /// Wakes a log because the coordinator of this producer has answered. `tell` gets the batches that waited for that.
    pub fn wake_producer(&mut self, partition: PartitionId, producer: ProducerId, tell: impl FnMut(&mut T)) {
        self.wake(partition, Some(producer), tell);
    }

    /// The batches that wait for this reason.
    pub fn load(&self, reason: WaitReason) -> WaitingLoad {
        self.loads[reason as usize]
    }

    /// Takes out all batches, those of each log in their order.
    pub fn take_all(&mut self) -> Vec<T> {
        let queues = std::mem::take(self).queues;
        queues.into_values().flat_map(BTreeMap::into_values).map(|it| it.batch).collect()
    }

    fn wake(&mut self, partition: PartitionId, answered: Option<ProducerId>, mut tell: impl FnMut(&mut T)) {
        let queue = self.queues.get(&partition).into_iter().flat_map(BTreeMap::values);
        let woken = queue.filter(|it| it.reason != WaitReason::Coordinator || it.place.producer == answered);
        let arrivals: Vec<u64> = woken.map(|it| it.place.arrival).collect();
        for arrival in arrivals {
            let mut waiting = self.remove(partition, arrival).expect("the queue had it a moment ago");
            if waiting.reason == WaitReason::Coordinator {
                tell(&mut waiting.batch);
            }
            self.hold(waiting.place, WaitReason::Volume, waiting.batch);
        }
    }

    fn remove(&mut self, partition: PartitionId, arrival: u64) -> Option<Waiting<T>> {
        let queue = self.queues.get_mut(&partition)?;
        let waiting = queue.remove(&arrival)?;
        if queue.is_empty() {
            self.queues.remove(&partition);
        }
        self.for_volume.remove(&(arrival, partition));
        let load = &mut self.loads[waiting.reason as usize];
        load.batches -= 1;
        load.bytes -= waiting.place.bytes;
        Some(waiting)
    }
}

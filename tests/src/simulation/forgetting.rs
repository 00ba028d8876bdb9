//! The one case in which a patient producer may give up a record: a replica has forgotten the producer.
//!
//! A full disk that copies on write has no room for a checkpoint, so a trim leaves only a marker. A replica that starts with
//! this marker forgets its producers. If it leads before its leader has told it of them, a batch in flight ends as UNKNOWN.
//! `docs/contributing/formats.md` states this limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_client::{Outcome, ProduceError};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::Reason;
use plimsoll_storage::fs::memory::MemoryDisk;
use plimsoll_storage::fs::{Disk as _, OpenMode};

use super::faults::Node;
use super::truth::Truth;

/// Least length of a time index that is a trim marker.
const MARKER_BYTES_MIN: u64 = 65_537;

/// The number of a producer, and the partition that it writes to.
type Sender = (u64, PartitionId);

#[derive(Default)]
pub(super) struct Forgetting {
    /// The partitions of which a replica has started with a trim marker.
    forgetful: BTreeSet<PartitionId>,
    /// The time at which a partition has told a producer that it does not know it.
    told_at: BTreeMap<Sender, Duration>,
}

impl Forgetting {
    /// Looks at the disk of a node that is about to start. Returns the partitions whose producers it forgets.
    pub(super) fn on_start(&mut self, node: Node, truth: &Truth) -> Vec<PartitionId> {
        let (Some(view), Some(disk)) = (truth.newest(), truth.disks().get(&node)) else { return Vec::new() };
        let found: Vec<_> =
            view.state.partitions().map(|(id, ..)| id).filter(|id| has_trim_marker(disk, *id)).collect();
        self.forgetful.extend(&found);
        found
    }

    /// True if the producer may give up a record with this error.
    pub(super) fn excuses(&mut self, sender: Sender, error: &ProduceError, at: Duration) -> bool {
        error.outcome() == Outcome::Unknown && self.is_forgotten(sender, error.reason(), at)
    }

    /// A producer gives up all its batches in flight at once. After that the partition knows it, so it is excused only once.
    fn is_forgotten(&mut self, sender: Sender, last_answer: Option<Reason>, at: Duration) -> bool {
        if self.forgetful.contains(&sender.1) && last_answer == Some(Reason::UnknownProducer) {
            self.told_at.entry(sender).or_insert(at);
        }
        self.told_at.get(&sender) == Some(&at)
    }
}

fn has_trim_marker(disk: &MemoryDisk, partition: PartitionId) -> bool {
    let dir = format!("partitions/{}-{}", partition.topic_id, partition.index);
    let bytes =
        |name: &str| disk.open(&format!("{dir}/{name}"), OpenMode::Read).and_then(|file| file.len()).ok();
    disk.list(&dir).unwrap_or_default().iter().any(|entry| {
        entry.name.strip_suffix(".timeindex").is_some_and(|base| {
            bytes(&format!("{base}.log")).is_none() && bytes(&entry.name) >= Some(MARKER_BYTES_MIN)
        })
    })
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

    use super::*;

    const PARTITION: PartitionId = PartitionId { topic_id: TopicId([1; 16]), index: 0 };
    const UNKNOWN: Option<Reason> = Some(Reason::UnknownProducer);

    #[test]
    fn a_producer_is_excused_once_and_only_by_a_partition_that_has_forgotten_it() {
        let (first, later) = (Duration::from_secs(1), Duration::from_secs(2));
        let mut run = Forgetting { forgetful: BTreeSet::from([PARTITION]), ..Forgetting::default() };
        assert!(!run.is_forgotten((1, PARTITION), None, first), "no replica has said that it forgot");
        assert!(!run.is_forgotten((1, PartitionId { index: 1, ..PARTITION }), UNKNOWN, first));
        assert!(run.is_forgotten((1, PARTITION), UNKNOWN, first));
        assert!(run.is_forgotten((1, PARTITION), None, first), "a further batch was in flight");
        assert!(!run.is_forgotten((2, PARTITION), None, first));
        assert!(!run.is_forgotten((1, PARTITION), UNKNOWN, later));
    }
}

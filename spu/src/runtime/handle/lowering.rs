//! Offsets of groups that lie beyond the end of a log which came back shorter (`docs/design/recovery.md`). Pure.

use std::collections::BTreeMap;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::queue::OffsetMetadata as _;
use plimsoll_proto::v1::ShortenedLog;
use plimsoll_storage::offsets::{Change, GroupOffsets, OffsetValue};

/// The value without anything at or beyond `end`. `None` if it has nothing there.
pub(crate) fn lowered_to(value: &OffsetValue, end: Offset) -> Option<OffsetValue> {
    let mut queue = value.queue_state();
    let is_cut = queue.as_mut().is_some_and(|queue| queue.cut(value.offset.get(), end.get()));
    if value.offset <= end && !is_cut {
        return None;
    }
    Some(OffsetValue {
        offset: value.offset.min(end),
        leader_epoch: LeaderEpoch(0),
        metadata: queue.map_or_else(|| value.metadata.clone(), |queue| queue.to_string()),
        ..*value
    })
}

/// The notes of this node's own leaders that the metadata does not have yet.
pub(super) type OwnNotes = BTreeMap<PartitionId, ShortenedLog>;

/// The offsets of a group that must fall: each partition with its stored and its new value.
pub(super) fn outdated(
    own: &OwnNotes,
    image: &MetadataImage,
    group: &GroupOffsets,
) -> Vec<(PartitionId, OffsetValue, OffsetValue)> {
    let lowered = |(partition, value): (&PartitionId, &OffsetValue)| {
        let new = notes(own, image, partition).find_map(|log| lowered(value, log))?;
        Some((*partition, value.clone(), new))
    };
    group.offsets.iter().filter_map(lowered).collect()
}

/// Dates a new commit after the loss, even if the clock of its coordinator lags.
pub(super) fn keep_new(own: &OwnNotes, image: &MetadataImage, change: &mut Change) {
    let keep = |partition: &PartitionId, value: &mut OffsetValue| {
        let lowering = notes(own, image, partition).filter(|log| lowered(value, log).is_some());
        if let Some(at_ms) = lowering.map(|log| log.at_ms).max() {
            value.committed_ms = at_ms.saturating_add(1);
        }
    };
    if let Change::Offset { partition, value: Some(value), .. } = change {
        keep(partition, value);
    } else if let Change::Pending { offsets, .. } = change {
        offsets.iter_mut().for_each(|(partition, value)| keep(partition, value));
    }
}

fn notes<'a>(
    own: &'a OwnNotes,
    image: &'a MetadataImage,
    partition: &PartitionId,
) -> impl Iterator<Item = &'a ShortenedLog> + use<'a> {
    let noted = image.partition(partition).and_then(|info| info.shortened.as_deref());
    noted.into_iter().chain(own.get(partition))
}

fn lowered(value: &OffsetValue, log: &ShortenedLog) -> Option<OffsetValue> {
    // The epoch of a commit proves that it is new, even if clocks differ. The largest value stands for Kafka's epoch 0.
    if value.committed_ms > log.at_ms || (log.leader_epoch..u32::MAX).contains(&value.leader_epoch.0) {
        return None;
    }
    lowered_to(value, Offset::new(log.end).ok()?)
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::queue::{Mark, QueueState};

    use super::*;

    #[test]
    fn only_what_was_committed_before_the_loss_falls_to_the_end() {
        let log = ShortenedLog { leader_epoch: 3, end: 100, at_ms: 50 };
        let jobs =
            |done| QueueState::new(7).next(100, vec![Mark::Done; done], Default::default()).to_string();
        for (offset, committed_ms, metadata, expected) in [
            (100, 50, "note".to_owned(), None),
            (101, 50, "note".to_owned(), Some((100, "note".to_owned()))),
            (101, 51, "note".to_owned(), None),
            (97, 50, jobs(3), None),
            (97, 50, jobs(4), Some((97, jobs(3)))),
            (101, 50, jobs(4), Some((100, jobs(0)))),
        ] {
            let offset = Offset::new(offset).expect("a small offset");
            let value =
                OffsetValue { offset, leader_epoch: LeaderEpoch(2), owner_epoch: 1, committed_ms, metadata };
            assert_eq!(
                lowered(&value, &log).map(|new| (new.offset.get(), new.metadata)),
                expected,
                "{value:?}"
            );
        }
    }

    #[test]
    fn a_commit_of_a_record_from_the_shorter_log_stays_whatever_its_time() {
        let log = ShortenedLog { leader_epoch: 3, end: 100, at_ms: 50 };
        for (epoch, falls) in [(0, true), (2, true), (3, false), (4, false), (u32::MAX, true)] {
            let value = OffsetValue {
                offset: Offset::new(101).expect("a small offset"),
                leader_epoch: LeaderEpoch(epoch),
                owner_epoch: 1,
                committed_ms: 49,
                metadata: String::new(),
            };
            assert_eq!(lowered(&value, &log).is_some(), falls, "epoch {epoch}");
        }
    }
}

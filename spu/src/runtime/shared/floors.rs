//! The records that disk pressure must leave to consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_storage::log::LogView;

/// For each partition, the lowest offset that an active group still has to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFloors {
    /// Has an entry for each partition in which an active group has committed an offset.
    pub floors: BTreeMap<PartitionId, Offset>,
    /// The topics for which all coordinators have answered. In any other topic with the policy `Trim`, disk
    /// pressure trims no records that retention keeps.
    pub topics: BTreeSet<TopicId>,
    /// Floors that have fallen since the node last asked. The answers may lack them.
    pub lowered: BTreeMap<PartitionId, Offset>,
    /// A coordinator that counts as alive does not answer. It may have new groups, so no floor is known.
    pub is_cut_off: bool,
}

impl GroupFloors {
    pub(crate) fn lower(&mut self, partition: PartitionId, offset: Offset) {
        for floors in [&mut self.floors, &mut self.lowered] {
            floors.entry(partition).and_modify(|floor| *floor = offset.min(*floor)).or_insert(offset);
        }
    }

    /// Takes the answers of the coordinators.
    pub(crate) fn replace(&mut self, answered: Self) {
        for (partition, offset) in std::mem::replace(self, answered).lowered {
            self.lower(partition, offset);
        }
    }

    /// Returns the floor of a partition. `groups` is false if the cluster never had a group.
    pub(crate) fn floor(
        &self,
        partition: &PartitionId,
        groups: bool,
        log: Option<LogView>,
    ) -> Option<Offset> {
        if groups && (self.is_cut_off || !self.topics.contains(&partition.topic_id)) {
            return log.map(|log| log.log_start);
        }
        self.floors.get(partition).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_an_answer_of_the_coordinators_pressure_trims_nothing() {
        let partition = PartitionId { topic_id: TopicId([1; 16]), index: 0 };
        let at = |offset| Offset::new(offset).expect("a small offset");
        let log = LogView {
            log_start: at(5),
            high_watermark: at(9),
            log_end: at(9),
            durable_end: at(9),
            last_epoch: None,
            bytes: 0,
            preallocated_bytes: 0,
            segments: 1,
            sync_failed: false,
            damaged: false,
        };
        let mut floors = GroupFloors::default();
        assert_eq!(floors.floor(&partition, true, Some(log)), Some(at(5)));
        assert_eq!(floors.floor(&partition, false, Some(log)), None, "no group was ever used");
        floors.topics.insert(TopicId([2; 16]));
        assert_eq!(
            floors.floor(&partition, true, Some(log)),
            Some(at(5)),
            "the answer was about another topic"
        );
        floors.topics.insert(partition.topic_id);
        assert_eq!(floors.floor(&partition, true, Some(log)), None, "nobody reads it");
        floors.floors.insert(partition, at(7));
        assert_eq!(floors.floor(&partition, true, Some(log)), Some(at(7)));
        assert_eq!(
            floors.floor(&partition, false, Some(log)),
            Some(at(7)),
            "the first group came before the metadata"
        );
        floors.is_cut_off = true;
        assert_eq!(floors.floor(&partition, true, Some(log)), Some(at(5)));
    }
}

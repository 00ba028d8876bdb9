//! The records that disk pressure must leave to consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::v1::TopicHolder;
use plimsoll_storage::log::LogView;

/// For each partition, the lowest offset that an active group still has to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFloors {
    /// Has an entry for each partition in which an active group has committed an offset.
    pub floors: BTreeMap<PartitionId, Offset>,
    /// The topics for which all coordinators have answered. In any other topic with the policy `Trim`, disk
    /// pressure trims no records that retention keeps.
    pub topics: BTreeSet<TopicId>,
    /// Those of them that keep unread records, each with the groups that it named in the question. Silent groups count there, too.
    pub kept: BTreeMap<TopicId, String>,
    /// In these topics, the group that has each floor.
    pub holders: BTreeMap<PartitionId, Arc<str>>,
    /// Floors that have fallen since the node last asked. The answers may lack them.
    pub lowered: BTreeMap<PartitionId, Offset>,
    /// A coordinator that counts as alive does not answer. It may have new groups, so no floor is known.
    pub is_cut_off: bool,
}

/// The records of a partition that a topic keeps for its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unread {
    pub(crate) from: Offset,
    pub(crate) holder: TopicHolder,
    /// The group that is furthest behind, if its name is known.
    pub(crate) group: Option<Arc<str>>,
}

impl GroupFloors {
    pub(crate) fn lower(&mut self, partition: PartitionId, offset: Offset) {
        self.lowered.entry(partition).and_modify(|floor| *floor = offset.min(*floor)).or_insert(offset);
        // Without a floor, a topic that keeps unread records keeps all. One commit does not tell what other groups have read.
        let without_floor = self.kept.contains_key(&partition.topic_id).then_some(Offset::ZERO);
        if self.floors.get(&partition).copied().or(without_floor).is_none_or(|floor| offset < floor) {
            self.floors.insert(partition, offset);
            self.holders.remove(&partition);
        }
    }

    /// The unread records in a topic that keeps them, and now has the list `named`. `groups` is false if the cluster never had a group.
    pub(crate) fn unread(&self, partition: &PartitionId, named: &str, groups: bool) -> Unread {
        let is_known =
            !self.is_cut_off && self.kept.get(&partition.topic_id).is_some_and(|asked| asked == named);
        match self.floors.get(partition).filter(|_| is_known) {
            Some(from) => Unread {
                from: *from,
                holder: TopicHolder::Group,
                group: self.holders.get(partition).cloned(),
            },
            None if is_known || !groups => Unread { holder: TopicHolder::NoGroup, ..Unread::default() },
            None => Unread::default(),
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
    fn a_topic_that_keeps_unread_records_deletes_only_what_an_answer_about_it_allows() {
        let partition = PartitionId { topic_id: TopicId([1; 16]), index: 0 };
        let at = |offset| Offset::new(offset).expect("a small offset");
        let unread = |floors: &GroupFloors| {
            let Unread { from, holder, group } = floors.unread(&partition, "", true);
            (from.get(), holder, group.is_some())
        };
        let mut floors = GroupFloors { topics: [partition.topic_id].into(), ..GroupFloors::default() };
        floors.floors.insert(partition, at(7));
        assert_eq!(unread(&floors), (0, TopicHolder::Unknown, false), "this answer leaves out silent groups");

        let answer =
            GroupFloors { kept: [(partition.topic_id, String::new())].into(), ..GroupFloors::default() };
        floors.replace(answer.clone());
        floors.lower(partition, at(5));
        assert_eq!(unread(&floors), (0, TopicHolder::NoGroup, false));

        let holders = [(partition, "slow".into())].into();
        floors.replace(GroupFloors { floors: [(partition, at(4))].into(), holders, ..answer });
        assert_eq!(unread(&floors), (4, TopicHolder::Group, true));
        assert_eq!(
            floors.unread(&partition, "new", true),
            Unread::default(),
            "the answer is about other groups"
        );
        floors.lower(partition, at(2));
        assert_eq!(unread(&floors), (2, TopicHolder::Group, false));
        floors.is_cut_off = true;
        assert_eq!(unread(&floors), (0, TopicHolder::Unknown, false));
    }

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

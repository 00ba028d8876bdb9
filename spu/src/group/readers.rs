//! The lowest offsets of all groups of a coordinator, in the topics that keep unread records. Pure.
//!
//! A commit holds records in its own partition. In a topic that names its groups, only they count, and they hold all
//! records of a partition in which they have not committed.

use std::collections::BTreeMap;

use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::queue::{OffsetMetadata as _, first_partitions_key};
use plimsoll_proto::settings::kafka::items;
use plimsoll_proto::v1;
use plimsoll_storage::offsets::{GroupOffsets, OffsetValue};

/// Longer names are cut, so that an answer stays small.
const NAME_BYTES_MAX: usize = 255;

/// A topic in question.
#[derive(Debug)]
pub(super) struct ReadTopic {
    pub(super) partitions: u32,
    /// The groups that it names, between commas.
    pub(super) named: String,
}

/// The group that is furthest behind in each partition.
#[derive(Debug)]
pub(super) struct Readers {
    topics: BTreeMap<TopicId, ReadTopic>,
    /// Each offset with the place of its group in `names`.
    lowest: BTreeMap<PartitionId, (Offset, usize)>,
    names: Vec<String>,
}

impl Readers {
    pub(super) fn of(topics: BTreeMap<TopicId, ReadTopic>) -> Self {
        Self { topics, lowest: BTreeMap::new(), names: Vec::new() }
    }

    /// Adds the commits of one store in the topics without names.
    pub(super) fn add_commits(&mut self, stored: &BTreeMap<String, GroupOffsets>) {
        for (name, group) in stored {
            let all = group.offsets.keys().copied().chain(group.pending.partitions());
            let counts = |partition: &PartitionId| {
                let topic = self.topics.get(&partition.topic_id);
                topic.is_some_and(|topic| {
                    topic.named.is_empty() && *partition != first_partitions_key(partition.topic_id)
                })
            };
            self.add(name, group, all.filter(counts).collect());
        }
    }

    /// Adds the named groups that belong to one store.
    pub(super) fn add_named(
        &mut self,
        stored: &BTreeMap<String, GroupOffsets>,
        is_here: impl Fn(&str) -> bool,
    ) {
        let mut named = BTreeMap::<String, Vec<PartitionId>>::new();
        for (&topic_id, topic) in &self.topics {
            for name in items(&topic.named).filter(|name| is_here(name)) {
                let all = (0..topic.partitions).map(|index| PartitionId { topic_id, index });
                named.entry(name.to_owned()).or_default().extend(all);
            }
        }
        for (name, partitions) in named {
            self.add(&name, stored.get(&name).unwrap_or(&GroupOffsets::default()), partitions);
        }
    }

    fn add(&mut self, name: &str, stored: &GroupOffsets, partitions: Vec<PartitionId>) {
        let place = self.names.len();
        let cut = name.char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= NAME_BYTES_MAX);
        self.names.push(cut.map(|(_, letter)| letter).collect());
        let pending = stored.pending.latest();
        for partition in partitions {
            let committed = stored.offsets.get(&partition).map_or(Offset::ZERO, first_needed);
            // The transaction of a pending offset may commit or abort.
            let next = pending.get(&partition).map_or(committed, |value| committed.min(value.offset));
            let lowest = self.lowest.entry(partition).or_insert((next, place));
            *lowest = (next, place).min(*lowest);
        }
    }

    pub(super) fn add_to(self, answer: &mut v1::GroupFloorsResponse) {
        let mut places = BTreeMap::new();
        for (partition, (offset, group)) in self.lowest {
            let place = *places.entry(group).or_insert_with(|| {
                answer.groups.push(self.names[group].clone());
                u32::try_from(answer.groups.len() - 1).ok()
            });
            answer.floors.push(v1::GroupFloor {
                topic_id: partition.topic_id.to_bytes(),
                partition: partition.index,
                offset: offset.get(),
                group: place,
            });
        }
    }
}

/// A queue also needs the records whose dead letters it has postponed.
fn first_needed(value: &OffsetValue) -> Offset {
    let letter = value.queue_state().and_then(|state| Some(state.postponed().records().first()?.offset));
    letter.and_then(|offset| Offset::new(offset).ok()).unwrap_or(value.offset)
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::LeaderEpoch;
    use plimsoll_proto::queue::{Mark, PostponedLetters, QueueState};

    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);

    fn stored(topic_id: TopicId, offsets: &[u64]) -> GroupOffsets {
        let value = |offset: &u64| OffsetValue {
            offset: Offset::new(*offset).expect("a small offset"),
            leader_epoch: LeaderEpoch(0),
            owner_epoch: 0,
            committed_ms: 0,
            metadata: String::new(),
        };
        let offsets =
            (0..).zip(offsets).map(|(index, offset)| (PartitionId { topic_id, index }, value(offset)));
        GroupOffsets { offsets: offsets.collect(), ..GroupOffsets::default() }
    }

    fn floors(named: &str, groups: &[(&str, GroupOffsets)]) -> Vec<String> {
        let mut readers = Readers::of([(TOPIC, ReadTopic { partitions: 2, named: named.to_owned() })].into());
        let stored = groups.iter().map(|(name, group)| ((*name).to_owned(), group.clone())).collect();
        readers.add_named(&stored, |name| name != "elsewhere");
        readers.add_commits(&stored);
        let mut answer = v1::GroupFloorsResponse::default();
        readers.add_to(&mut answer);
        answer
            .floors
            .iter()
            .map(|floor| format!("{} {}", answer.groups[floor.group() as usize], floor.offset))
            .collect()
    }

    #[test]
    fn only_a_commit_holds_records_unless_the_topic_names_its_groups() {
        let quick = || ("quick", stored(TOPIC, &[9, 9]));
        let half = || ("half", stored(TOPIC, &[4]));
        let other = || ("other", stored(TopicId([2; 16]), &[1, 1]));
        for (named, groups, expected) in [
            ("", vec![other()], &[][..]),
            ("", vec![half()], &["half 4"]),
            ("", vec![quick(), half(), other(), ("new", GroupOffsets::default())], &["half 4", "quick 9"]),
            ("elsewhere,quick", vec![quick(), half()], &["quick 9", "quick 9"]),
            ("half,quick", vec![quick(), half()], &["half 4", "half 0"]),
            ("new,quick", vec![quick()], &["new 0", "new 0"]),
        ] {
            assert_eq!(floors(named, &groups), expected, "{named}");
        }
    }

    #[test]
    fn a_queue_holds_the_record_of_a_postponed_letter() {
        let mut letters = PostponedLetters::default();
        letters.push(Mark::Rejected(1).dead(3, 5).expect("it is dead"));
        let mut queue = stored(TOPIC, &[9]);
        let state = QueueState::new(1).next(100, Vec::new(), letters);
        queue.offsets.values_mut().for_each(|value| value.metadata = state.to_string());
        assert_eq!(floors("", &[("jobs", queue)]), ["jobs 3"]);
    }
}

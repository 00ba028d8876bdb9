//! Estimates the size at which a log begins to delete records.

use std::collections::BTreeMap;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;

use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::remote::size_of;

/// The sizes of topics during one survey.
#[derive(Debug, Default)]
pub(super) struct KeptSizes {
    /// Average size of the logs of each topic on this volume.
    averages: BTreeMap<TopicId, u64>,
}

impl KeptSizes {
    /// The bytes that the limits will leave in a log. `None` without a size limit.
    pub(super) fn of(&mut self, logs: &LocalLogs, partition: &PartitionId) -> Option<u64> {
        let in_force = logs.replicas().get(partition)?.settings.retention_bytes_max?;
        let image = logs.context().image();
        let topic = image.topics.get(&partition.topic_id)?;
        let topic_limit = topic.config.map_or(0, |config| config.retention_topic_bytes);
        if topic_limit == 0 {
            return Some(in_force);
        }
        let even_share = topic_limit / u64::try_from(topic.partitions.len()).ok()?.max(1);
        let topic_id = partition.topic_id;
        let average = *self.averages.entry(topic_id).or_insert_with(|| average_bytes(logs, topic_id));
        let expected = expected_share(bytes_of(logs, partition), average, even_share);
        Some(expected.map_or(in_force, |expected| expected.min(in_force)))
    }
}

/// The share of a log in the limit of its topic, once the topic has grown to that limit. Until then the limit in force
/// is far too high. `None` if the logs here are clearly above an even share, so that they don't stand for the others.
fn expected_share(bytes: u64, average: u64, even_share: u64) -> Option<u64> {
    if average > even_share.saturating_add(even_share / 8) {
        return None;
    }
    let grown = (u128::from(bytes) * u128::from(even_share)).checked_div(average.into())?;
    Some(u64::try_from(grown).ok()?.max(even_share))
}

fn average_bytes(logs: &LocalLogs, topic_id: TopicId) -> u64 {
    let [first, last] = [0, u32::MAX].map(|index| PartitionId { topic_id, index });
    let of_topic = logs.replicas().range(first..=last);
    let count = saturate::<u64>(of_topic.clone().count());
    of_topic.map(|(partition, _)| bytes_of(logs, partition)).sum::<u64>() / count.max(1)
}

/// The size of a partition as its limits count it, with the records that only the object store has.
pub(super) fn bytes_of(logs: &LocalLogs, partition: &PartitionId) -> u64 {
    let evicted = size_of(logs, partition).map_or(0, |remote| remote.evicted_bytes);
    logs.volume().log(partition).map_or(0, |log| log.bytes) + evicted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_keeps_its_part_of_the_topic_and_at_least_an_even_share() {
        for (name, bytes, average, expected) in [
            ("even logs", 10, 10, Some(100)),
            ("one busy log of four", 40, 10, Some(400)),
            ("a small log", 1, 10, Some(100)),
            ("only busy logs are here", 300, 300, None),
            ("empty", 0, 0, None),
        ] {
            assert_eq!(expected_share(bytes, average, 100), expected, "{name}");
        }
    }
}

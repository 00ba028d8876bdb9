//! Draws disks, topics and loads from a seed.

use std::fmt;
use std::time::Duration;

use plimsoll_client::TopicConfig;
use plimsoll_host::Random;
use plimsoll_host::config::{ByteSize, Span};

const MIB: u64 = 1 << 20;
const PARTITIONS_MAX: u64 = 500;
const RECORD_BYTES_MAX: u64 = 1_000_000;
/// Limit of the judged topic, which never reaches it.
pub(super) const JUDGED_BYTES: u64 = 4 * MIB;

/// Size limit of a topic, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    EachPartition(u64),
    WholeTopic(u64),
}

/// A topic and its producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) partitions: u32,
    pub(super) limit: Limit,
    pub(super) record_bytes: u64,
    /// Pause between two records; zero for full speed.
    pub(super) pause: Duration,
    /// Percentage of the records that have one and the same key.
    pub(super) hot_percent: u64,
}

/// Everything that differs between two runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    /// One disk for each node.
    pub(super) disks: Vec<u64>,
    pub(super) topics: Vec<Topic>,
}

/// A number from `least` to `most`. Every order of magnitude is about as likely.
fn magnitude(random: &Random, least: u64, most: u64) -> u64 {
    let from = least << random.below(u64::from((most / least).ilog2()) + 1);
    (from + random.below(from)).min(most)
}

impl Shape {
    pub(super) fn draw(seed: u64) -> Self {
        let random = Random::seeded(seed);
        let smallest = 160 + random.below(97);
        let mut disks = vec![smallest, smallest + random.below(smallest), smallest + random.below(smallest)];
        disks.rotate_left(usize::try_from(random.below(3)).unwrap_or(0));
        let count = 1 + random.below(4);
        let mut bytes_left = smallest * MIB / 100 * 70 - JUDGED_BYTES;
        let mut partitions_left = PARTITIONS_MAX;
        let mut topics = Vec::new();
        for later in (0..count).rev() {
            let most = partitions_left - later;
            let partitions =
                if random.below(3) == 0 { 1 + random.below(most) } else { magnitude(&random, 1, most) };
            let bytes = if later == 0 { bytes_left } else { bytes_left / 100 * (30 + random.below(50)) };
            (partitions_left, bytes_left) = (partitions_left - partitions, bytes_left - bytes);
            // The first topic is fast enough to fill a disk within the run.
            let is_fast = topics.is_empty();
            topics.push(Topic {
                name: format!("shape-{}", topics.len()),
                partitions: u32::try_from(partitions).unwrap_or(1),
                limit: if random.below(2) == 0 {
                    Limit::WholeTopic(bytes)
                } else {
                    Limit::EachPartition(bytes / partitions)
                },
                record_bytes: magnitude(&random, if is_fast { 2000 } else { 50 }, RECORD_BYTES_MAX),
                pause: match is_fast || random.below(3) == 0 {
                    true => Duration::ZERO,
                    false => Duration::from_millis(magnitude(&random, 1, 60_000)),
                },
                hot_percent: random.below(5) * 25,
            });
        }
        Self { disks: disks.into_iter().map(|mib| mib * MIB).collect(), topics }
    }
}

impl Topic {
    /// Every other setting has its default.
    pub(super) fn config(&self) -> TopicConfig {
        let config = TopicConfig { partitions: self.partitions, ..TopicConfig::default() };
        match self.limit {
            Limit::EachPartition(retention_bytes) => TopicConfig { retention_bytes, ..config },
            Limit::WholeTopic(retention_topic_bytes) => TopicConfig { retention_topic_bytes, ..config },
        }
    }

    /// The limit of all partitions together.
    pub(super) fn limit_bytes(&self) -> u64 {
        match self.limit {
            Limit::EachPartition(bytes) => bytes * u64::from(self.partitions),
            Limit::WholeTopic(bytes) => bytes,
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = match self.limit {
            Limit::EachPartition(bytes) => format!("{} each", ByteSize(bytes)),
            Limit::WholeTopic(bytes) => format!("{} in all", ByteSize(bytes)),
        };
        let rate = if self.pause.is_zero() {
            "at full speed".to_owned()
        } else {
            format!("every {}", Span(self.pause))
        };
        let Self { name, partitions, record_bytes, hot_percent, .. } = self;
        write!(
            f,
            "{name}: {partitions} partitions keep {limit}; records of {record_bytes} bytes {rate}, {hot_percent} % with one key"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shapes_fit_their_smallest_disk_and_reach_the_ends_of_their_ranges() {
        let shapes: Vec<Shape> = (0..2000).map(Shape::draw).collect();
        for shape in &shapes {
            let limits = shape.topics.iter().map(Topic::limit_bytes).sum::<u64>() + JUDGED_BYTES;
            assert!(shape.disks.iter().all(|disk| limits * 10 <= disk * 7), "{shape:?}");
            assert!(shape.topics.iter().map(|topic| topic.partitions).sum::<u32>() <= 500, "{shape:?}");
            assert!(shape.topics.iter().all(|topic| topic.limit_bytes() > 0), "{shape:?}");
        }
        let some = |wanted: fn(&Topic) -> bool| shapes.iter().flat_map(|shape| &shape.topics).any(wanted);
        assert!(some(|topic| topic.partitions == 1) && some(|topic| topic.partitions > 490));
        assert!(
            some(|topic| topic.record_bytes < 55) && some(|topic| topic.record_bytes == RECORD_BYTES_MAX)
        );
        assert!(some(|topic| topic.pause == Duration::from_secs(60)));
        assert_eq!(shapes[7], Shape::draw(7));
    }
}

//! Decides when a topic that keeps unread records refuses its producers (`docs/design/retention.md#a-limit-that-keeps-unread-records`).

use std::collections::BTreeMap;
use std::time::Duration;

/// A warning begins when the unread records take this part of a limit. About as much time is left then as has passed.
const WARN_PERCENT: u128 = 50;
/// It ends below this part. The gap keeps it from flapping.
const CALM_PERCENT: u128 = 40;
/// A topic counts as full for this long after a refusal. A slow group opens it with each commit, but only for a moment.
/// That ends early when the warning ends.
const FULL_FOR: Duration = Duration::from_secs(30);

/// Unread records beside a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fill {
    /// The partition, or the one with the most unread records if `is_whole_topic`.
    pub(crate) partition: u32,
    pub(crate) is_whole_topic: bool,
    pub(crate) unread_bytes: u64,
    pub(crate) limit_bytes: u64,
}

impl Fill {
    fn percent(self) -> u128 {
        u128::from(self.unread_bytes) * 100 / u128::from(self.limit_bytes)
    }

    fn is_full(self) -> bool {
        self.unread_bytes >= self.limit_bytes
    }
}

/// The size limits of a topic; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SizeLimits {
    pub(crate) partition_bytes: u64,
    pub(crate) topic_bytes: u64,
}

/// The unread records of one topic on one volume.
#[derive(Debug, Default)]
pub(crate) struct KeptTopic {
    limits: SizeLimits,
    /// For each log, also for those that follow. So leaders on several nodes can't fill the volume together.
    unread_bytes: BTreeMap<u32, u64>,
    here_bytes: u64,
    /// The controller's sum over all partitions, with the partition that has the most.
    told: Option<(u64, u32)>,
    refused_at: Option<Duration>,
    is_warned: bool,
}

impl KeptTopic {
    pub(crate) fn set_limits(&mut self, limits: SizeLimits) {
        if limits != self.limits {
            self.refused_at = None;
        }
        self.limits = limits;
    }

    /// Takes a new measurement of all logs.
    pub(crate) fn measured(&mut self, unread_bytes: BTreeMap<u32, u64>, told: Option<(u64, u32)>) {
        self.here_bytes = unread_bytes.values().sum();
        self.unread_bytes = unread_bytes;
        self.told = told;
        let percent_min = if self.is_warned { CALM_PERCENT } else { WARN_PERCENT };
        self.is_warned = self.fullest().is_some_and(|fill| fill.percent() >= percent_min);
    }

    /// Must be called for each append. Nobody has read its records yet.
    pub(crate) fn appended(&mut self, partition: u32, bytes: u64) {
        *self.unread_bytes.entry(partition).or_default() += bytes;
        self.here_bytes += bytes;
    }

    pub(crate) fn unread_bytes(&self, partition: u32) -> u64 {
        self.unread_bytes.get(&partition).copied().unwrap_or(0)
    }

    /// The limit that keeps a partition from taking a batch.
    pub(crate) fn obstacle(&self, partition: u32) -> Option<Fill> {
        let is_topic_full = || self.limits.topic_bytes > 0 && self.total_bytes() >= self.limits.topic_bytes;
        let own = self.of_partition(partition).filter(|fill| fill.is_full());
        own.or_else(|| if is_topic_full() { self.of_topic() } else { None })
    }

    pub(crate) fn note_refusal(&mut self, now: Duration) {
        self.refused_at = Some(now);
    }

    /// The fullest limit if people should hear of it, and whether the topic counts as full.
    pub(crate) fn concern(&self, now: Duration) -> Option<(Fill, bool)> {
        let has_refused = self.refused_at.is_some_and(|at| now < at + FULL_FOR);
        let fill = self.fullest().filter(|_| self.is_warned)?;
        Some((fill, fill.is_full() || has_refused))
    }

    fn fullest(&self) -> Option<Fill> {
        let of_partition = self.most_unread().and_then(|partition| self.of_partition(partition));
        of_partition.into_iter().chain(self.of_topic()).max_by_key(|fill| fill.percent())
    }

    fn most_unread(&self) -> Option<u32> {
        self.unread_bytes.iter().max_by_key(|(_, bytes)| **bytes).map(|(partition, _)| *partition)
    }

    fn total_bytes(&self) -> u64 {
        self.told.map_or(0, |(bytes, _)| bytes).max(self.here_bytes)
    }

    fn of_partition(&self, partition: u32) -> Option<Fill> {
        let limit_bytes = Some(self.limits.partition_bytes).filter(|bytes| *bytes > 0)?;
        Some(Fill {
            partition,
            is_whole_topic: false,
            unread_bytes: self.unread_bytes(partition),
            limit_bytes,
        })
    }

    fn of_topic(&self) -> Option<Fill> {
        let limit_bytes = Some(self.limits.topic_bytes).filter(|bytes| *bytes > 0)?;
        let elsewhere =
            self.told.filter(|(bytes, _)| *bytes > self.here_bytes).map(|(_, partition)| partition);
        let partition = elsewhere.or_else(|| self.most_unread())?;
        Some(Fill { partition, is_whole_topic: true, unread_bytes: self.total_bytes(), limit_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn topic(partition_bytes: u64, topic_bytes: u64) -> KeptTopic {
        let mut topic = KeptTopic::default();
        topic.set_limits(SizeLimits { partition_bytes, topic_bytes });
        topic
    }

    #[test]
    fn a_partition_limit_stops_one_partition_and_a_topic_limit_all() {
        let stopped =
            |topic: &KeptTopic| [0, 1].map(|index| topic.obstacle(index).map(|fill| fill.partition));
        for (mut topic, told, expected) in [
            (topic(100, 0), None, [Some(0), None]),
            (topic(101, 0), None, [None, None]),
            (topic(0, 110), None, [Some(0), Some(0)]),
            (topic(0, 111), None, [None, None]),
            (topic(0, 500), Some((500, 7)), [Some(7), Some(7)]),
            (topic(0, 0), Some((500, 7)), [None, None]),
        ] {
            topic.measured([(0, 60), (1, 10)].into(), told);
            topic.appended(0, 40);
            assert_eq!(stopped(&topic), expected, "{topic:?}");
        }
    }

    #[test]
    fn the_warning_comes_first_and_neither_state_flaps() {
        let mut topic = topic(100, 0);
        let mut see = |bytes, is_refused, seconds| {
            let now = NOW + Duration::from_secs(seconds);
            topic.measured([(0, bytes)].into(), None);
            if is_refused {
                topic.note_refusal(now);
            }
            topic.concern(now).map(|(_, is_full)| is_full)
        };
        assert_eq!(see(49, false, 0), None);
        assert_eq!(see(50, false, 1), Some(false));
        assert_eq!(see(100, true, 2), Some(true));
        assert_eq!(see(90, false, 31), Some(true));
        assert_eq!(see(40, false, 32), Some(false));
        assert_eq!(see(39, false, 33), None);
        assert_eq!(see(100, false, 99), Some(true), "its producers have given up");
        assert_eq!(see(100, true, 100), Some(true));
        assert_eq!(see(0, false, 101), None, "the group has caught up");
    }
}

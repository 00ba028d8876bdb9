//! Sizes of the partitions of topics with a size limit, and the shares that follow from them
//! (`docs/design/retention.md#one-limit-for-a-whole-topic`). Pure, and never part of the cluster state.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::share::{HEARTBEAT_TOPICS_MAX, HeldSize, share_beside_unread};
use plimsoll_proto::v1;

use crate::cluster::ClusterState;

/// An older size counts as 0, because the partition may have shrunk since.
const SIZE_LIFETIME: Duration = Duration::from_secs(2);

/// The sizes in one heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a> {
    pub(crate) spu: SpuId,
    /// Time that the heartbeat was on its way.
    pub(crate) delay: Duration,
    pub(crate) topics: &'a [v1::TopicSizes],
}

#[derive(Clone, Copy, Debug)]
struct Size {
    held: HeldSize,
    /// The most unread bytes since the last sweep, and between the two sweeps before.
    peaks: [u64; 2],
    expires: Duration,
}

impl Size {
    /// Other partitions may have deleted records in favour of unread ones here. So those stay until the sizes show that.
    fn staying(&self) -> HeldSize {
        HeldSize { unread_bytes: self.peaks[0].max(self.peaks[1]).min(self.held.bytes), ..self.held }
    }
}

/// One size for each partition, so a partition never counts twice when its leader changes.
#[derive(Debug, Default)]
pub(crate) struct TopicSizes {
    topics: BTreeMap<TopicId, BTreeMap<u32, Size>>,
    next_sweep: Duration,
}

impl TopicSizes {
    /// Notes the sizes of the partitions that the sender leads. Returns the shares of the reported topics that have a limit.
    pub(crate) fn exchange(
        &mut self,
        state: &ClusterState,
        report: Report<'_>,
        now: Duration,
    ) -> Vec<v1::TopicShare> {
        self.sweep(now);
        let expires = now.saturating_add(SIZE_LIFETIME.saturating_sub(report.delay));
        let exchange = |reported: &v1::TopicSizes| {
            let id = TopicId::from_slice(&reported.topic_id).ok()?;
            let topic = state.topic(id).filter(|topic| topic.config.retention_topic_bytes > 0)?;
            let leader = |index: u32| Some(topic.partitions.get(usize::try_from(index).ok()?)?.leader?.0);
            let sizes = self.topics.entry(id).or_default();
            let unread = reported.unread_bytes.iter().copied().chain(std::iter::repeat(0));
            for ((index, bytes), unread_bytes) in reported.partitions.iter().zip(&reported.bytes).zip(unread)
            {
                if leader(*index) == Some(report.spu) {
                    let [latest, earlier] = sizes.get(index).map_or([0; 2], |size| size.peaks);
                    let held = HeldSize { bytes: *bytes, unread_bytes };
                    sizes.insert(*index, Size { held, peaks: [latest.max(unread_bytes), earlier], expires });
                }
            }
            let limit_bytes = topic.config.retention_topic_bytes;
            let fresh = || sizes.iter().filter(|(_, size)| now < size.expires);
            let staying: Vec<HeldSize> = fresh().map(|(_, size)| size.staying()).collect();
            let share_bytes = share_beside_unread(limit_bytes, &staying);
            let held = fresh().map(|(index, size)| (*index, size.staying().unread_bytes));
            let most_unread = fresh().max_by_key(|(_, size)| size.held.unread_bytes);
            Some(v1::TopicShare {
                most_unread_partition: most_unread
                    .filter(|(_, size)| size.held.unread_bytes > 0)
                    .map_or(0, |(index, _)| *index),
                topic_id: id.to_bytes(),
                limit_bytes,
                share_bytes,
                larger_shares: held.filter(|(_, bytes)| *bytes > share_bytes).collect(),
                unread_bytes: fresh().fold(0, |sum, (_, size)| size.held.unread_bytes.saturating_add(sum)),
            })
        };
        report.topics.iter().take(HEARTBEAT_TOPICS_MAX).filter_map(exchange).collect()
    }

    /// Forgets topics that no node reports any more, and old peaks.
    fn sweep(&mut self, now: Duration) {
        if now >= self.next_sweep {
            self.next_sweep = now.saturating_add(SIZE_LIFETIME);
            self.topics.retain(|_, sizes| sizes.values().any(|size| now < size.expires));
            for size in self.topics.values_mut().flat_map(BTreeMap::values_mut) {
                size.peaks = [size.held.unread_bytes, size.peaks[0]];
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::{Cluster, TOPIC, topic};

    /// A topic with a limit of 100 bytes. Node 1 leads partition 0, and node 2 leads partition 1.
    struct Bench {
        cluster: Cluster,
        sizes: TopicSizes,
    }

    impl Bench {
        fn new() -> Self {
            let mut cluster = Cluster::of(2);
            let Change::CreateTopic(mut entry) = topic("t", TOPIC, &[&[1, 2], &[2, 1]], 1) else {
                panic!("a topic")
            };
            entry.config.as_mut().expect("complete").retention_topic_bytes = 100;
            cluster.done(Change::CreateTopic(entry));
            Self { cluster, sizes: TopicSizes::default() }
        }

        fn report(&mut self, spu: u32, (partition, bytes): (u32, u64), now_ms: u64, delay_ms: u64) -> u64 {
            let topics = [v1::TopicSizes {
                topic_id: TOPIC.to_bytes(),
                partitions: vec![partition],
                bytes: vec![bytes],
                unread_bytes: Vec::new(),
            }];
            let report = Report { spu: SpuId(spu), delay: Duration::from_millis(delay_ms), topics: &topics };
            self.sizes.exchange(&self.cluster.state, report, Duration::from_millis(now_ms))[0].share_bytes
        }
    }

    #[test]
    fn a_size_counts_until_it_is_old() {
        let mut bench = Bench::new();
        assert_eq!(bench.report(1, (0, 500), 0, 0), 100, "the other partition is not known");
        assert_eq!(bench.report(2, (1, 30), 0, 0), 70);
        assert_eq!(bench.report(1, (0, 500), 1999, 0), 70);
        assert_eq!(bench.report(1, (0, 500), 2000, 0), 100);
        assert_eq!(bench.report(2, (1, 30), 2000, 2000), 100, "the heartbeat came late");
    }

    #[test]
    fn a_partition_counts_once_and_as_its_leader_has_it() {
        let mut bench = Bench::new();
        assert_eq!(bench.report(1, (0, 90), 0, 0), 100);
        assert_eq!(bench.report(1, (1, 90), 0, 0), 100, "node 1 only follows");
        assert_eq!(bench.report(1, (7, 90), 0, 0), 100, "no such partition");
        bench.cluster.offline(1);
        assert_eq!(bench.report(2, (0, 90), 0, 0), 100, "the new leader replaces the size");
        assert_eq!(bench.report(2, (1, 90), 0, 0), 50);
    }

    #[test]
    fn topics_without_a_limit_get_no_share_and_silent_ones_are_forgotten() {
        let mut bench = Bench::new();
        bench.report(1, (0, 90), 0, 0);
        let topics = [TOPIC.to_bytes(), vec![1].into()]
            .map(|topic_id| v1::TopicSizes { topic_id, ..Default::default() });
        let report = Report { spu: SpuId(1), delay: Duration::ZERO, topics: &topics };
        assert_eq!(bench.sizes.exchange(&Cluster::with_topic().state, report, SIZE_LIFETIME), []);
        assert!(bench.sizes.topics.is_empty());
    }
}

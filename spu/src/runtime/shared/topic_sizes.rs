//! Carries sizes from the volumes to the heartbeats, and shares from their answers back. Both expire.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use plimsoll_proto::ids::{TopicId, VolumeId};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::share::{HEARTBEAT_SIZES_MAX, HEARTBEAT_TOPICS_MAX, HeldSize};
use plimsoll_proto::v1;

/// Older sizes of a volume are not reported.
const SIZE_LIFETIME: Duration = Duration::from_secs(1);
/// Counts from the sending of the heartbeat. After that, the other partitions may have shrunk.
const SHARE_LIFETIME: Duration = Duration::from_secs(2);

/// For each topic with a limit, the partitions that a volume leads, with their sizes.
pub(crate) type LedSizes = BTreeMap<TopicId, Vec<(u32, HeldSize)>>;

/// The division of a topic's limit among its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Division {
    pub(crate) share: u64,
    /// The partitions that keep more, because the share was computed while they had this many unread bytes.
    pub(crate) larger: BTreeMap<u32, u64>,
}

#[derive(Clone, Debug)]
struct Told {
    limit: u64,
    division: Division,
    unread: ToldUnread,
    expires: Duration,
}

/// The unread records in all partitions of a topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ToldUnread {
    pub(crate) bytes: u64,
    /// The partition that has the most.
    pub(crate) partition: u32,
}

#[derive(Debug, Default)]
struct State {
    volumes: BTreeMap<VolumeId, (Duration, LedSizes)>,
    /// The first topic that did not fit into the last heartbeat.
    resume_at: Option<TopicId>,
    shares: BTreeMap<TopicId, Told>,
}

/// The workers and the heartbeat thread share one exchange. No call waits for a disk or the network.
#[derive(Debug, Default)]
pub(crate) struct SizeExchange {
    state: Mutex<State>,
}

impl SizeExchange {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().ignore_poison()
    }

    pub(crate) fn publish(&self, volume: VolumeId, sizes: LedSizes, now: Duration) {
        self.lock().volumes.insert(volume, (now.saturating_add(SIZE_LIFETIME), sizes));
    }

    /// Returns as many whole topics as fit into a heartbeat. The next call continues with the others.
    pub(crate) fn report(&self, now: Duration) -> Vec<v1::TopicSizes> {
        let mut state = self.lock();
        state.volumes.retain(|_, (expires, _)| now < *expires);
        let mut topics = LedSizes::new();
        for (topic, led) in state.volumes.values().flat_map(|(_, sizes)| sizes) {
            topics.entry(*topic).or_default().extend(led);
        }
        let first = state.resume_at.take().map(|topic| topics.split_off(&topic)).unwrap_or_default();
        let (mut report, mut sizes) = (Vec::new(), 0);
        for (topic, led) in first.into_iter().chain(topics) {
            sizes += led.len();
            if report.len() == HEARTBEAT_TOPICS_MAX || sizes > HEARTBEAT_SIZES_MAX {
                state.resume_at = Some(topic);
                break;
            }
            let (partitions, bytes) = led.iter().map(|(index, size)| (*index, size.bytes)).unzip();
            let has_unread = led.iter().any(|(_, size)| size.unread_bytes > 0);
            let unread_bytes = led.iter().filter(|_| has_unread).map(|(_, size)| size.unread_bytes).collect();
            report.push(v1::TopicSizes { topic_id: topic.to_bytes(), partitions, bytes, unread_bytes });
        }
        report
    }

    pub(crate) fn hear(&self, shares: &[v1::TopicShare], sent_at: Duration) {
        let mut state = self.lock();
        state.shares.retain(|_, told| sent_at < told.expires);
        let expires = sent_at.saturating_add(SHARE_LIFETIME);
        // No controller computes a share of 0, which would empty the logs.
        for share in shares.iter().take(HEARTBEAT_TOPICS_MAX).filter(|share| share.share_bytes > 0) {
            if let Ok(topic) = TopicId::from_slice(&share.topic_id) {
                let unread = ToldUnread { bytes: share.unread_bytes, partition: share.most_unread_partition };
                let division = Division { share: share.share_bytes, larger: share.larger_shares.clone() };
                state.shares.insert(topic, Told { limit: share.limit_bytes, division, unread, expires });
            }
        }
    }

    /// The controller's share, unless it has expired or was computed from another limit.
    pub(crate) fn share(&self, topic: TopicId, limit: u64, now: Duration) -> Option<Division> {
        let state = self.lock();
        let told = state.shares.get(&topic)?;
        (told.limit == limit && now < told.expires).then(|| told.division.clone())
    }

    /// The controller's sum of the unread records, unless it has expired.
    pub(crate) fn unread(&self, topic: TopicId, now: Duration) -> Option<ToldUnread> {
        self.lock().shares.get(&topic).filter(|told| now < told.expires).map(|told| told.unread)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const NOW: Duration = Duration::from_secs(10);

    fn topic(number: u128) -> TopicId {
        TopicId(number.to_be_bytes())
    }

    fn size(bytes: u64) -> HeldSize {
        HeldSize { bytes, unread_bytes: 0 }
    }

    #[test]
    fn a_share_is_valid_for_its_limit_and_for_a_short_time() {
        let exchange = SizeExchange::default();
        let share = |number, share_bytes| v1::TopicShare {
            topic_id: topic(number).to_bytes(),
            limit_bytes: 100,
            share_bytes,
            ..Default::default()
        };
        exchange.hear(&[share(1, 40), share(2, 0)], NOW);
        assert_eq!(exchange.share(topic(1), 100, NOW).map(|told| told.share), Some(40));
        assert_eq!(exchange.share(topic(1), 200, NOW), None);
        assert_eq!(exchange.share(topic(1), 100, NOW + SHARE_LIFETIME), None);
        assert_eq!(exchange.share(topic(2), 100, NOW), None);
    }

    #[test]
    fn the_sizes_of_a_stuck_volume_are_left_out() {
        let exchange = SizeExchange::default();
        exchange.publish(VolumeId([1; 16]), [(topic(1), vec![(0, size(5))])].into(), NOW);
        exchange.publish(VolumeId([2; 16]), [(topic(1), vec![(1, size(7))])].into(), NOW + SIZE_LIFETIME / 2);
        assert_eq!(exchange.report(NOW + SIZE_LIFETIME / 2)[0].bytes, [5, 7]);
        assert_eq!(exchange.report(NOW + SIZE_LIFETIME)[0].bytes, [7]);
    }

    #[test]
    fn heartbeats_stay_small_and_every_topic_has_its_turn() {
        for (topics, partitions) in [(2500, 1), (11, 4096)] {
            let exchange = SizeExchange::default();
            let led: Vec<(u32, HeldSize)> = (0..partitions).map(|index| (index, size(1))).collect();
            exchange.publish(
                VolumeId([1; 16]),
                (0..topics).map(|number| (topic(number), led.clone())).collect(),
                NOW,
            );
            let mut seen = BTreeSet::new();
            for _ in 0..3 {
                let report = exchange.report(NOW);
                let sizes: usize = report.iter().map(|topic| topic.bytes.len()).sum();
                assert!(report.len() <= HEARTBEAT_TOPICS_MAX && sizes <= HEARTBEAT_SIZES_MAX);
                seen.extend(report.into_iter().map(|topic| topic.topic_id));
            }
            assert_eq!(seen.len() as u128, topics);
        }
    }
}

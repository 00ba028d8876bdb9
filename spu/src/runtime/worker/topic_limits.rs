//! The size limit of a whole topic, as a size limit for each of its logs (`docs/design/retention.md#one-limit-for-a-whole-topic`).
//!
//! ```text
//!   sizes of the logs --+--> share by this volume alone ---------------------------+--> the lower one --> logs
//!                       +--> exchange --> heartbeat --> share by the controller ---+
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::share::{HeldSize, share_beside_unread};
use plimsoll_proto::v1;
use plimsoll_storage::log::LogSettings;

use super::accounts::RoomAccounts;
use super::logs::LocalLogs;
use super::logs::remote::size_of;
use super::logs::replica::Role;
use crate::runtime::shared::topic_sizes::{Division, LedSizes};

/// The pause between two measurements grows with the number of logs, up to [`PAUSE_MAX`].
const PAUSE_PER_LOG: Duration = Duration::from_micros(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Shares are rounded up to this many leading bits, so that a small append does not configure every log again.
const SHARE_BITS: u32 = 8;

/// One log, as the worker sees it.
#[derive(Clone, Copy, Debug)]
struct LogSize {
    held: HeldSize,
    leads: bool,
}

/// Result of [`Shares::measure`].
#[derive(Debug, Default)]
struct Measured {
    led: LedSizes,
    /// Logs with their new size limits.
    changed: Vec<(PartitionId, u64)>,
    /// The topics whose limit deletes records here.
    reached: BTreeSet<TopicId>,
}

#[derive(Debug)]
struct Limited {
    limit: u64,
    /// The topic's limit for each partition; `u64::MAX` without one.
    partition_limit: u64,
    division: Division,
    /// Partitions that the metadata assigns to this volume.
    partitions: Vec<u32>,
}

impl Limited {
    fn bytes_max(&self, index: u32) -> u64 {
        let Division { share, larger } = &self.division;
        self.partition_limit.min(*larger.get(&index).unwrap_or(share))
    }
}

/// Topics with a size limit that have replicas on one volume.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    topics: BTreeMap<TopicId, Limited>,
    due: Duration,
}

impl Shares {
    /// Takes the replicas of the volume from new metadata. A share ends with the limit from which it was computed.
    pub(crate) fn assign<'a>(&mut self, replicas: impl Iterator<Item = (PartitionId, &'a v1::TopicConfig)>) {
        let before = std::mem::take(&mut self.topics);
        for (partition, config) in replicas.filter(|(_, config)| config.retention_topic_bytes > 0) {
            let limit = config.retention_topic_bytes;
            let new = || Limited {
                limit,
                partition_limit: if config.retention_bytes == 0 { u64::MAX } else { config.retention_bytes },
                division: before
                    .get(&partition.topic_id)
                    .filter(|old| old.limit == limit)
                    .map_or(Division { share: limit, ..Division::default() }, |old| old.division.clone()),
                partitions: Vec::new(),
            };
            self.topics.entry(partition.topic_id).or_insert_with(new).partitions.push(partition.index);
        }
    }

    /// Lowers the size limit in `settings` to the share, if the topic has one.
    pub(crate) fn limited(&self, partition: PartitionId, settings: LogSettings) -> LogSettings {
        let shared = self.topics.get(&partition.topic_id).map(|topic| topic.bytes_max(partition.index));
        LogSettings { retention_bytes_max: shared.or(settings.retention_bytes_max), ..settings }
    }

    /// Computes all shares again. `told` returns the controller's share for a topic and its limit, if that is still valid.
    fn measure(
        &mut self,
        now: Duration,
        size: impl Fn(&PartitionId) -> Option<LogSize>,
        told: impl Fn(TopicId, u64) -> Option<Division>,
    ) -> Measured {
        let (mut measured, mut pause) = (Measured::default(), Duration::ZERO);
        for (topic_id, topic) in &mut self.topics {
            let id = |index: &u32| PartitionId { topic_id: *topic_id, index: *index };
            let logs: Vec<(u32, LogSize)> =
                topic.partitions.iter().filter_map(|index| Some((*index, size(&id(index))?))).collect();
            let before: Vec<u64> = logs.iter().map(|(index, _)| topic.bytes_max(*index)).collect();
            topic.division = divide(topic.limit, &logs, told(*topic_id, topic.limit));
            for ((index, _), before) in logs.iter().zip(before) {
                if topic.bytes_max(*index) != before {
                    measured.changed.push((id(index), topic.bytes_max(*index)));
                }
            }
            let share = topic.division.share;
            if logs.iter().any(|(_, log)| log.held.bytes >= share - share / 16) {
                measured.reached.insert(*topic_id);
            }
            let led = logs.iter().filter(|(_, log)| log.leads).map(|(index, log)| (*index, log.held));
            measured.led.insert(*topic_id, led.collect());
            pause = pause.saturating_add(PAUSE_PER_LOG.saturating_mul(saturate::<u32>(logs.len())));
        }
        self.due = now.saturating_add(pause.min(PAUSE_MAX));
        measured
    }

    /// Measures the logs of topics with a limit, and gives them their new shares.
    pub(crate) fn tick(&mut self, logs: &mut LocalLogs, accounts: &mut RoomAccounts, now: Duration) {
        if self.topics.is_empty() {
            return accounts.usage.set_at_topic_limit(BTreeSet::new());
        }
        if now < self.due {
            return;
        }
        let size = |partition: &PartitionId| {
            let leads = matches!(logs.replicas().get(partition)?.role, Role::Leads(_));
            let evicted = size_of(logs, partition).map_or(0, |remote| remote.evicted_bytes);
            let bytes = logs.volume().log(partition)?.bytes + evicted;
            Some(LogSize {
                held: HeldSize { bytes, unread_bytes: accounts.kept.unread_bytes(partition).min(bytes) },
                leads,
            })
        };
        let exchange = &logs.context().shared.topic_sizes;
        let measured = self.measure(now, size, |topic, limit| exchange.share(topic, limit, now));
        exchange.publish(logs.context().place.volume, measured.led, now);
        accounts.usage.set_at_topic_limit(measured.reached);
        for (partition, bytes_max) in measured.changed {
            if let Some(mut local) = logs.local(&partition) {
                let (_, volume, replica) = local.split();
                replica.settings.retention_bytes_max = Some(bytes_max);
                volume.configure(&partition, replica.settings.clone());
            }
        }
    }
}

/// Takes the lower of two shares: that by these logs, and the `told` one. Unread records have lowered both. So their logs keep
/// as much for as long as the share acts, even if a group reads them meanwhile.
fn divide(limit: u64, logs: &[(u32, LogSize)], told: Option<Division>) -> Division {
    let told = told.unwrap_or(Division { share: limit, ..Division::default() });
    let staying = |(index, log): &(u32, LogSize)| {
        let told_bytes = told.larger.get(index).map_or(0, |bytes| log.held.bytes.min(*bytes));
        HeldSize { unread_bytes: log.held.unread_bytes.max(told_bytes), ..log.held }
    };
    let sizes: Vec<HeldSize> = logs.iter().map(staying).collect();
    let share = rounded_up(share_beside_unread(limit, &sizes).min(told.share)).min(limit);
    let held = logs.iter().zip(sizes).map(|((index, _), size)| (*index, rounded_up(size.unread_bytes)));
    Division { share, larger: held.filter(|(_, bytes)| *bytes > share).collect() }
}

fn rounded_up(bytes: u64) -> u64 {
    let step = 1 << (u64::BITS - bytes.leading_zeros()).saturating_sub(SHARE_BITS);
    bytes.checked_next_multiple_of(step).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);

    fn assign(shares: &mut Shares, partitions: u32, retention_topic_bytes: u64, retention_bytes: u64) {
        let config = v1::TopicConfig { retention_topic_bytes, retention_bytes, ..Default::default() };
        shares.assign((0..partitions).map(|index| (PartitionId { topic_id: TOPIC, index }, &config)));
    }

    /// The node leads partition 0.
    fn measure(shares: &mut Shares, sizes: &[u64], told: Option<u64>) -> Measured {
        let size = |id: &PartitionId| {
            let held = HeldSize { bytes: *sizes.get(id.index as usize)?, unread_bytes: 0 };
            Some(LogSize { held, leads: id.index == 0 })
        };
        shares
            .measure(Duration::ZERO, size, |_, _| told.map(|share| Division { share, ..Division::default() }))
    }

    fn bytes_max(shares: &Shares) -> Option<u64> {
        shares.limited(PartitionId { topic_id: TOPIC, index: 0 }, LogSettings::default()).retention_bytes_max
    }

    #[test]
    fn the_lowest_limit_counts_and_a_share_that_is_gone_no_longer_does() {
        let mut shares = Shares::default();
        for (partition_limit, told, expected) in
            [(0, None, 80), (0, Some(30), 30), (0, None, 80), (0, Some(90), 80), (25, Some(30), 25)]
        {
            assign(&mut shares, 2, 100, partition_limit);
            let measured = measure(&mut shares, &[200, 20, 999], told);
            assert_eq!(bytes_max(&shares), Some(expected), "{partition_limit} {told:?}");
            assert_eq!(measured.led[&TOPIC], [(0, HeldSize { bytes: 200, unread_bytes: 0 })]);
            assert!(measured.changed.iter().all(|(_, bytes)| *bytes == expected));
        }
    }

    #[test]
    fn a_share_outlasts_new_partitions_but_not_its_limit() {
        let mut shares = Shares::default();
        assign(&mut shares, 2, 100, 0);
        assert_eq!(measure(&mut shares, &[90, 90], None).changed.len(), 2);
        assign(&mut shares, 4, 100, 0);
        assert_eq!(bytes_max(&shares), Some(50));
        assert_eq!(measure(&mut shares, &[50, 50, 0, 0], None).changed, [], "empty partitions take nothing");
        assign(&mut shares, 4, 1000, 0);
        assert_eq!(bytes_max(&shares), Some(1000));
        assign(&mut shares, 4, 0, 0);
        assert_eq!(bytes_max(&shares), None);
    }

    #[test]
    fn a_share_that_unread_records_have_lowered_does_not_delete_them_when_they_are_read() {
        let log = |index, bytes, unread_bytes| {
            (index, LogSize { held: HeldSize { bytes, unread_bytes }, leads: true })
        };
        let full = divide(100, &[log(0, 62, 62), log(1, 42, 42)], None);
        assert_eq!(full, Division { share: 1, larger: [(0, 62), (1, 42)].into() });
        let read = [log(0, 62, 0), log(1, 42, 0)];
        assert_eq!(divide(100, &read, Some(full.clone())), full);
        assert_eq!(divide(100, &read, None), Division { share: 58, larger: [].into() });
    }

    #[test]
    fn rounding_adds_less_than_one_percent() {
        for bytes in [1, 255, 257, (1 << 30) + 1, 200_000_000_000, u64::MAX - 1] {
            assert!((bytes..=bytes.saturating_add(bytes / 100)).contains(&rounded_up(bytes)), "{bytes}");
        }
    }
}

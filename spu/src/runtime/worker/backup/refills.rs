//! The bytes that the replicas of one volume must still download from the back-up, and their rate.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::backup::copy_of;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::replica::Role;

const PAUSE: Duration = Duration::from_millis(250);
/// The rate is that of the last period of this length.
const RATE_PERIOD: Duration = Duration::from_secs(5);
const NAMED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Refills {
    waiting: BTreeSet<PartitionId>,
    period_began: Duration,
    period_bytes: u64,
    /// `None` in the first period.
    last_rate: Option<u64>,
    summary: Option<v1::VolumeRefill>,
    due: Duration,
}

impl Refills {
    /// A replica waits for its records.
    pub(crate) fn add(&mut self, partition: PartitionId, now: Duration) {
        if self.waiting.is_empty() {
            *self = Self { period_began: now, ..Self::default() };
        }
        self.waiting.insert(partition);
    }

    pub(crate) fn downloaded(&mut self, bytes: usize) {
        self.period_bytes = self.period_bytes.saturating_add(bytes as u64);
    }

    pub(crate) fn summary(&self) -> Option<v1::VolumeRefill> {
        self.summary.clone()
    }

    fn bytes_per_s(&mut self, now: Duration) -> u64 {
        let elapsed = now.saturating_sub(self.period_began);
        let rate = u128::from(self.period_bytes) * 1000 / elapsed.max(PAUSE).as_millis();
        let rate = saturate::<u64>(rate);
        if elapsed >= RATE_PERIOD {
            self.period_began = now;
            self.period_bytes = 0;
            self.last_rate = Some(rate);
        }
        self.last_rate.unwrap_or(rate)
    }

    /// Renews the summary, if that is due.
    pub(crate) fn tick(&mut self, logs: &LocalLogs, now: Duration) {
        if self.waiting.is_empty() || now < self.due {
            return;
        }
        let image = logs.context().image();
        let mut largest = Vec::new();
        self.waiting.retain(|partition| {
            let is_idle =
                logs.replicas().get(partition).is_some_and(|replica| matches!(replica.role, Role::Idle));
            let is_elected =
                image.partition(partition).is_some_and(|info| info.leader == logs.context().spu().0);
            let Some(copy) = copy_of(&image, partition).filter(|_| is_idle && is_elected) else {
                return false;
            };
            let log_end = logs.volume().log(partition).map_or(0, |log| log.log_end.get());
            largest.push(v1::LogRefill {
                topic_id: partition.topic_id.to_bytes(),
                partition: partition.index,
                left_bytes: left_bytes(copy, log_end),
            });
            true
        });
        let partitions = saturate::<u32>(largest.len());
        let left_bytes = largest.iter().map(|log| log.left_bytes).sum();
        largest.sort_by_key(|log| Reverse(log.left_bytes));
        largest.truncate(NAMED_MAX);
        let bytes_per_s = self.bytes_per_s(now);
        self.summary =
            (partitions > 0).then_some(v1::VolumeRefill { partitions, left_bytes, bytes_per_s, largest });
        self.due = now + PAUSE;
    }
}

/// Records count as equally large.
fn left_bytes(copy: &v1::RemoteLog, log_end: u64) -> u64 {
    let left = copy.end.saturating_sub(log_end.max(copy.start));
    let listed = copy.end.saturating_sub(copy.listed_from).max(left).max(1);
    saturate::<u64>(u128::from(copy.bytes) * u128::from(left) / u128::from(listed))
}

//! Results of the pass over the replicas that a worker makes every few seconds, for metrics that cost too much for each request.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::GroupObstacle;

use super::groups::at_risk::GroupsAtRisk;
use super::history::{Extent, History};
use super::topics::Traffic;

/// A rate that was measured over this time counts as much as all rates before it.
const MEMORY: Duration = Duration::from_secs(60);
/// Most refused reads that a replica remembers between two surveys.
const REFUSED_MAX: usize = 64;

/// Memory of the surveys about one replica.
#[derive(Debug)]
pub(crate) struct Tracked {
    pub(crate) traffic: Arc<Traffic>,
    /// Bytes appended since the last survey, by producers or by the leader.
    pub(crate) stored_bytes: u64,
    /// Rate of these bytes.
    fill_bytes_per_s: u64,
    history: History,
    /// Retention on this node has deleted the records before this offset.
    pub(crate) expired_to: Offset,
    /// The deleted offsets that consumers have asked for since the last survey, each up to the log start of its moment.
    pub(crate) refused: Vec<Range<u64>>,
    /// True if another node led at the last survey.
    pub(crate) has_followed: bool,
    /// Log start, and the time of the record there in milliseconds since 1970.
    oldest: Option<(Offset, Option<u64>)>,
}

impl Tracked {
    pub(crate) fn new(traffic: Arc<Traffic>) -> Self {
        Self {
            traffic,
            stored_bytes: 0,
            fill_bytes_per_s: 0,
            history: History::default(),
            expired_to: Offset::ZERO,
            refused: Vec::new(),
            has_followed: false,
            oldest: None,
        }
    }

    pub(crate) fn fill_bytes_per_s(&self) -> u64 {
        self.fill_bytes_per_s
    }

    /// Time of the oldest record in milliseconds since 1970, if this replica leads.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.oldest.and_then(|(_, ms)| ms)
    }

    /// Age of the record at `offset`, as far as the surveys have seen it.
    pub(crate) fn age(&self, now: Duration, offset: Offset) -> Duration {
        self.history.age(now, offset)
    }

    /// Forgets when the records came. The next survey takes all of them for old ones.
    pub(crate) fn forget_times(&mut self) {
        self.history = History::default();
    }

    /// True if the record at `offset` came before the first survey, so that [`Self::age`] is too low.
    pub(crate) fn is_before_surveys(&self, offset: Offset) -> bool {
        self.history.is_before(offset)
    }

    /// True if the time of the record at `log_start` was looked up.
    pub(crate) fn knows_oldest(&self, log_start: Offset) -> bool {
        self.oldest.is_some_and(|(start, _)| start == log_start)
    }

    pub(crate) fn found_oldest(&mut self, log_start: Offset, ms: Option<u64>) {
        self.oldest = Some((log_start, ms));
    }

    /// Takes a survey that comes `since` after the last one.
    pub(crate) fn surveyed(&mut self, log: Extent, now: Duration, since: Duration) {
        self.history.note(now, log);
        self.fill_bytes_per_s = blend(self.fill_bytes_per_s, std::mem::take(&mut self.stored_bytes), since);
    }

    /// A consumer has asked for a deleted record.
    pub(crate) fn refuse_read(&mut self, from: Offset, log_start: Offset) {
        if self.refused.len() < REFUSED_MAX && self.refused.iter().all(|read| read.start != from.get()) {
            self.refused.push(from.get()..log_start.get());
        }
    }

    /// A producer's batch was appended.
    pub(crate) fn took(&mut self, bytes: u64, records: u64) {
        self.stored_bytes += bytes;
        self.traffic.took(bytes, records);
    }
}

/// A topic on one volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicHere {
    pub(crate) replicas: u32,
    pub(crate) disk_bytes: u64,
    pub(crate) fill_bytes_per_s: u64,
    /// The latest of the oldest records of all partitions led here: everything since then can be read.
    pub(crate) readable_since_ms: Option<u64>,
}

/// Lag of a group in the partitions that this volume leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupLag {
    /// Age of its oldest unread record.
    pub(crate) time: Duration,
    pub(crate) records: u64,
    /// The oldest records of a partition are unread, so the next deletion there takes them.
    pub(crate) next_to_go: bool,
    /// Time until a limit of age or size may delete an unread record, if the group reads no more.
    pub(crate) expires_in: Option<Duration>,
    /// The same time, if the group should be warned.
    pub(crate) loses_in: Option<Duration>,
    /// Deleted records that the group will skip, or has just skipped.
    pub(crate) lost_records: u64,
    pub(crate) obstacle: GroupObstacle,
}

impl GroupLag {
    /// Adds the lag in another partition.
    pub(crate) fn add(&mut self, other: Self) {
        self.time = self.time.max(other.time);
        self.records = self.records.saturating_add(other.records);
        self.next_to_go |= other.next_to_go;
        self.expires_in = self.expires_in.into_iter().chain(other.expires_in).min();
        self.loses_in = self.loses_in.into_iter().chain(other.loses_in).min();
        self.lost_records = self.lost_records.saturating_add(other.lost_records);
        self.obstacle = self.obstacle.max(other.obstacle);
    }
}

/// Result of one pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(crate) topics: BTreeMap<TopicId, TopicHere>,
    /// By group and topic.
    pub(crate) groups: BTreeMap<(Arc<str>, TopicId), GroupLag>,
    pub(crate) at_risk: GroupsAtRisk,
    /// Number of partitions led here, by the size of their in-sync set.
    pub(crate) in_sync: BTreeMap<usize, u32>,
    pub(crate) under_replicated: u32,
    /// Records that are appended here and not on all in-sync replicas yet.
    pub(crate) uncommitted: u64,
    /// Replicas outside the in-sync set, of partitions led here.
    pub(crate) replicas_behind: u32,
    pub(crate) open_transactions: Vec<plimsoll_proto::v1::OpenTransaction>,
    pub(crate) forecast: plimsoll_proto::v1::VolumeForecast,
    pub(crate) grower: Option<plimsoll_proto::v1::VolumeGrower>,
    pub(crate) growth: Vec<plimsoll_proto::v1::TopicGrowth>,
}

/// Moves `rate` towards `bytes / elapsed`, with the weight `elapsed / (elapsed + MEMORY)`.
fn blend(rate: u64, bytes: u64, elapsed: Duration) -> u64 {
    let (elapsed, memory) = (elapsed.as_millis(), MEMORY.as_millis());
    let weighed = u128::from(rate) * memory + u128::from(bytes) * 1000;
    saturate::<u64>(weighed / (elapsed + memory))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(5);

    #[test]
    fn a_steady_rate_is_found_within_minutes_and_forgotten_as_fast() {
        let mut rate = 0;
        for _ in 0..60 {
            rate = blend(rate, 5_000_000, PAUSE);
        }
        assert!((980_000..=1_000_000).contains(&rate), "{rate}");
        for _ in 0..60 {
            rate = blend(rate, 0, PAUSE);
        }
        assert!(rate < 10_000, "{rate}");
        assert_eq!(blend(0, 7, Duration::ZERO), 0, "the first survey");
    }
}

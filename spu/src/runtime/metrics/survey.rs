//! One pass over the replicas of a volume every few seconds, for figures that are too dear for each request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_storage::log::LogView;

use super::history::History;
use super::topics::Traffic;
use crate::runtime::replica::Role;
use crate::runtime::worker::Worker;

/// Pause between two surveys.
const PAUSE: Duration = Duration::from_secs(5);
/// Time that one survey may spend on reading. A slow disk then answers for a few logs at a time.
const READING_MAX: Duration = Duration::from_millis(5);
/// A rate that was measured over this time counts as much as all rates before it.
const MEMORY: Duration = Duration::from_secs(60);

/// Memory of the surveys about one replica.
#[derive(Debug)]
pub(in crate::runtime) struct Tracked {
    pub(in crate::runtime) traffic: Arc<Traffic>,
    /// Bytes appended since the last survey, by producers or by the leader.
    pub(in crate::runtime) stored_bytes: u64,
    /// Rate of these bytes.
    fill_bytes_per_s: u64,
    history: History,
    /// Log start, and the time of the record there in milliseconds since 1970.
    oldest: Option<(Offset, Option<u64>)>,
}

impl Tracked {
    pub(in crate::runtime) fn new(traffic: Arc<Traffic>) -> Self {
        Self { traffic, stored_bytes: 0, fill_bytes_per_s: 0, history: History::default(), oldest: None }
    }

    pub(in crate::runtime) fn fill_bytes_per_s(&self) -> u64 {
        self.fill_bytes_per_s
    }

    /// Time of the oldest record in milliseconds since 1970, if this replica leads.
    pub(in crate::runtime) fn oldest_ms(&self) -> Option<u64> {
        self.oldest.and_then(|(_, ms)| ms)
    }

    /// A producer's batch was appended.
    pub(in crate::runtime) fn took(&mut self, bytes: u64, records: u64) {
        self.stored_bytes += bytes;
        self.traffic.took(bytes, records);
    }
}

/// A topic on one volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::runtime) struct TopicHere {
    pub(super) replicas: u32,
    pub(super) disk_bytes: u64,
    pub(super) fill_bytes_per_s: u64,
    /// The latest of the oldest records of all partitions led here: everything since then can be read.
    pub(super) readable_since_ms: Option<u64>,
}

/// Lag of a group in the partitions that this volume holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::runtime) struct GroupLag {
    /// Age of its oldest unread record.
    pub(super) time: Duration,
    pub(super) records: u64,
    /// The oldest records of a partition are unread, so the next deletion there takes them.
    pub(super) next_to_go: bool,
}

/// Result of one pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::runtime) struct Survey {
    pub(super) topics: BTreeMap<TopicId, TopicHere>,
    /// By group and topic.
    pub(super) groups: BTreeMap<(Arc<str>, TopicId), GroupLag>,
    /// Number of partitions led here, by the size of their in-sync set.
    pub(super) in_sync: BTreeMap<usize, u32>,
    pub(super) under_replicated: u32,
    /// Records that are appended here and not on all in-sync replicas yet.
    pub(super) uncommitted: u64,
    /// Replicas outside the in-sync set, of partitions led here.
    pub(super) replicas_behind: u32,
}

/// The surveys of one volume.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Surveyor {
    at: Option<Duration>,
    last: Arc<Survey>,
    /// Partitions of the offsets topic that this volume led at the last survey.
    offsets_led: BTreeSet<PartitionId>,
}

impl Worker {
    /// The latest survey. Makes a new one if it is due.
    pub(in crate::runtime) fn survey(&mut self, now: Duration) -> Arc<Survey> {
        let since = self.surveyor.at.map(|at| now.saturating_sub(at));
        if since.is_none_or(|since| since >= PAUSE) {
            self.surveyor.at = Some(now);
            self.learn_commits();
            self.find_oldest();
            let survey = self.look(now, since.unwrap_or_default());
            self.surveyor.last = Arc::new(survey);
        }
        self.surveyor.last.clone()
    }

    fn look(&mut self, now: Duration, since: Duration) -> Survey {
        let mut survey = Survey::default();
        for (partition, replica) in &mut self.replicas {
            let Some(log) = self.volume.log(partition) else { continue };
            let high_watermark = match &replica.role {
                Role::Leads(leader) => leader.high_watermark(),
                Role::Follows(_) | Role::Idle => log.high_watermark,
            };
            let tracked = &mut replica.tracked;
            tracked.history.note(now, high_watermark);
            let stored = std::mem::take(&mut tracked.stored_bytes);
            tracked.fill_bytes_per_s = blend(tracked.fill_bytes_per_s, stored, since);
            let topic = survey.topics.entry(partition.topic_id).or_default();
            topic.replicas += 1;
            topic.disk_bytes += log.bytes + log.preallocated_bytes;
            topic.fill_bytes_per_s += tracked.fill_bytes_per_s;
            if let Role::Leads(leader) = &replica.role {
                let oldest = tracked.oldest.and_then(|(_, ms)| ms);
                topic.readable_since_ms = topic.readable_since_ms.max(oldest);
                let (in_sync, copies) = (leader.term().in_sync.len(), leader.term().peers.len() + 1);
                *survey.in_sync.entry(in_sync).or_default() += 1;
                survey.under_replicated += u32::from(in_sync < copies);
                survey.replicas_behind += u32::try_from(copies.saturating_sub(in_sync)).unwrap_or(u32::MAX);
                survey.uncommitted += log.log_end.get().saturating_sub(high_watermark.get());
            }
        }
        survey.groups = self.lags(now);
        survey
    }

    /// Lag of groups in the partitions of this volume that this node counts.
    fn lags(&self, now: Duration) -> BTreeMap<(Arc<str>, TopicId), GroupLag> {
        let mut groups: BTreeMap<(Arc<str>, TopicId), GroupLag> = BTreeMap::new();
        self.shared.meter.commits.each(&self.shared.image(), self.shared.spu, |commit| {
            let Some(replica) = self.replicas.get(&commit.partition) else { return };
            let Some(log) = self.volume.log(&commit.partition) else { return };
            let lag = groups.entry((commit.group.clone(), commit.partition.topic_id)).or_default();
            let unread = log.high_watermark.get().saturating_sub(commit.offset.get());
            lag.time = lag.time.max(replica.tracked.history.age(now, commit.offset));
            lag.records += unread;
            lag.next_to_go |= unread > 0 && commit.offset <= log.log_start;
        });
        groups
    }

    fn learn_commits(&mut self) {
        let led = self.replicas.iter().filter(|(_, replica)| matches!(replica.role, Role::Leads(_)));
        let areas = led.map(|(partition, _)| *partition).filter(|id| self.volume.is_offset_store(id));
        let areas: BTreeSet<PartitionId> = areas.collect();
        for partition in self.surveyor.offsets_led.union(&areas) {
            let table = self.volume.offsets(partition).filter(|_| areas.contains(partition));
            self.shared.meter.commits.learn(*partition, table);
        }
        self.surveyor.offsets_led = areas;
    }

    /// Reads the time of the first record of logs whose start has moved.
    fn find_oldest(&mut self) {
        let unknown: Vec<PartitionId> =
            self.replicas.keys().copied().filter(|id| self.without_oldest(id).is_some()).collect();
        let ends = self.now() + READING_MAX;
        for partition in unknown {
            self.find_oldest_of(partition);
            if self.now() >= ends {
                return;
            }
        }
    }

    /// Returns the log if this node leads it, and does not know the time of its first record.
    fn without_oldest(&self, partition: &PartitionId) -> Option<LogView> {
        let replica =
            self.replicas.get(partition).filter(|replica| matches!(replica.role, Role::Leads(_)))?;
        let log = self.volume.log(partition).filter(|_| !self.volume.is_offset_store(partition))?;
        let known = replica.tracked.oldest.is_some_and(|(start, _)| start == log.log_start);
        (!known && log.log_start < log.high_watermark).then_some(log)
    }

    pub(in crate::runtime) fn find_oldest_of(&mut self, partition: PartitionId) {
        let Some(log) = self.without_oldest(&partition) else { return };
        if self.volume.read_soon(&partition, log.log_start, 1) {
            return;
        }
        // A log that can't be read has no time. Consumers and the scrub report the damage.
        let batch = self.volume.read(&partition, log.log_start, log.high_watermark, 1).ok();
        let header = batch.and_then(|batch| BatchHeader::parse(&batch).ok());
        let ms = header.map(|header| header.append_time_ms().unwrap_or(header.base_timestamp_ms));
        let ms = ms.and_then(|ms| u64::try_from(ms).ok());
        if let Some(replica) = self.replicas.get_mut(&partition) {
            replica.tracked.oldest = Some((log.log_start, ms));
        }
    }
}

/// Moves `rate` towards `bytes / elapsed`, with the weight `elapsed / (elapsed + MEMORY)`.
fn blend(rate: u64, bytes: u64, elapsed: Duration) -> u64 {
    let (elapsed, memory) = (elapsed.as_millis(), MEMORY.as_millis());
    let weighed = u128::from(rate) * memory + u128::from(bytes) * 1000;
    u64::try_from(weighed / (elapsed + memory)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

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

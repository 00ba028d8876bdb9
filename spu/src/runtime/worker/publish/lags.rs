//! Measures the groups in the partitions of one volume: their lag, and the records that they lose.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_storage::log::LogView;

use super::ages::OldRecords;
use super::kept_sizes::{KeptSizes, bytes_of};
use crate::runtime::meter::commits::Commit;
use crate::runtime::meter::groups::{Backlog, GroupWatch, Sighting};
use crate::runtime::meter::survey::GroupLag;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::remote::start_of;
use crate::runtime::worker::logs::replica::Replica;

/// A group in one partition, from one survey to the next.
#[derive(Debug)]
struct Watched {
    watch: GroupWatch,
    surveyed_at: Duration,
}

/// The groups in the partitions of one volume that this node counts.
#[derive(Debug, Default)]
pub(super) struct Lags {
    watched: BTreeMap<(PartitionId, Arc<str>), Watched>,
    old_records: OldRecords,
}

impl Lags {
    /// Makes a survey. Reads the times of old records for the next one, for up to `reading_max`.
    pub(super) fn survey(
        &mut self,
        logs: &mut LocalLogs,
        now: Duration,
        reading_max: Duration,
    ) -> BTreeMap<(Arc<str>, TopicId), GroupLag> {
        let mut groups: BTreeMap<(Arc<str>, TopicId), GroupLag> = BTreeMap::new();
        let mut sizes = KeptSizes::default();
        logs.context.shared.meter.commits.each(&logs.context.image(), logs.context.spu(), |commit| {
            if let Some(lag) = self.measure(logs, commit, &mut sizes, now) {
                groups.entry((commit.group.clone(), commit.partition.topic_id)).or_default().add(lag);
            }
        });
        self.watched.retain(|_, watched| watched.surveyed_at == now);
        self.old_records.read(logs, logs.now() + reading_max);
        groups
    }

    /// The lag of a group in one partition. `None` if this volume does not have the partition.
    fn measure(
        &mut self,
        logs: &LocalLogs,
        commit: &Commit,
        sizes: &mut KeptSizes,
        now: Duration,
    ) -> Option<GroupLag> {
        let partition = &commit.partition;
        let replica = logs.replicas.get(partition)?;
        let log = logs.volume.log(partition)?;
        let key = (*partition, commit.group.clone());
        let offset = commit.offset;
        let start = start_of(logs, partition, &log);
        let end = logs.records_end(partition, log.high_watermark);
        let next = offset.max(start);
        let records = end.get().saturating_sub(next.get());
        let deletes = deletes_records(logs, partition, replica);

        let mut backlog = Backlog::default();
        if records > 0 {
            backlog.lag = self.age(logs, commit, replica, next, now);
        }
        if records > 0 && deletes {
            backlog.idle = idle(logs, partition, &log).unwrap_or_default();
            backlog.fill_bytes_per_s = replica.tracked.fill_bytes_per_s();
            backlog.age_max = replica.settings.retention_age_max;
            // A limit that keeps unread records has findings of its own.
            backlog.bytes_max = sizes.of(logs, partition).filter(|_| replica.settings.unread_from.is_none());
        }
        if backlog.bytes_max.is_some() {
            // Records count as equally large.
            let all = u128::from(log.log_end.get().saturating_sub(start.get()).max(records));
            let bytes = u128::from(bytes_of(logs, partition)) * u128::from(records) / all;
            backlog.bytes = saturate::<u64>(bytes);
        }
        let seen = Sighting {
            position: offset.get(),
            deleted_to: if deletes { start.min(end).get() } else { 0 },
            expired_to: replica.tracked.expired_to.get(),
            end: end.get(),
            is_abandoned: commit.is_abandoned,
            backlog,
        };
        let watched = self
            .watched
            .entry(key)
            .or_insert_with(|| Watched { watch: GroupWatch::new(&seen, now), surveyed_at: now });
        watched.surveyed_at = now;
        let risk = watched.watch.judge(&seen, now);
        logs.context.shared.meter.commits.count_lost(&commit.group, risk.newly_lost_records);
        Some(GroupLag {
            time: backlog.lag,
            records,
            next_to_go: records > 0 && next == start,
            expires_in: backlog.expires_in(),
            loses_in: risk.loses_in,
            lost_records: risk.lost_records,
        })
    }

    fn age(
        &mut self,
        logs: &LocalLogs,
        commit: &Commit,
        replica: &Replica,
        next: Offset,
        now: Duration,
    ) -> Duration {
        let surveyed = replica.tracked.age(now, next);
        if !replica.tracked.is_before_surveys(next) {
            return surveyed;
        }
        surveyed.max(self.old_records.age(logs, &commit.group, commit.partition, next).unwrap_or_default())
    }
}

/// False for a log that only loses values which newer ones have replaced.
fn deletes_records(logs: &LocalLogs, partition: &PartitionId, replica: &Replica) -> bool {
    replica.settings.cleaning.is_none_or(|cleaning| cleaning.deletes)
        && !logs.volume.is_offset_store(partition)
}

/// Time since the last append.
fn idle(logs: &LocalLogs, partition: &PartitionId, log: &LogView) -> Option<Duration> {
    let last = Offset::new(log.log_end.get().checked_sub(1)?).ok()?;
    let appended_ms = logs.volume.appended_ms(partition, last)?;
    Some(Duration::from_millis(logs.context.cluster_ms().saturating_sub(appended_ms)))
}

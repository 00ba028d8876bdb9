//! Measures the groups in the partitions of one volume: their lag, and the records that they lose.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::settings::group::EXPECTED;
use plimsoll_proto::v1::GroupObstacle;
use plimsoll_storage::log::{LogView, TrimmedBy};

use super::ages::OldRecords;
use super::kept_sizes::{KeptSizes, bytes_of};
use crate::runtime::meter::commits::Commit;
use crate::runtime::meter::groups::at_risk::GroupsAtRisk;
use crate::runtime::meter::groups::{Backlog, GroupWatch, Sighting};
use crate::runtime::meter::survey::GroupLag;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::remote::start_of;
use crate::runtime::worker::logs::replica::{Replica, Role};

/// Markers and aborted records may lie between the commit of a group and the transaction at which it waits.
const GAP_OFFSETS_MAX: u64 = 100;

type ByGroupAndTopic = BTreeMap<(Arc<str>, TopicId), GroupLag>;

/// A group in one partition, from one survey to the next.
#[derive(Debug)]
struct Watched {
    watch: GroupWatch,
    surveyed_at: Duration,
}

/// The groups in the partitions that one volume leads.
#[derive(Debug, Default)]
pub(super) struct Lags {
    watched: BTreeMap<(PartitionId, Arc<str>), Watched>,
    old_records: OldRecords,
}

impl Lags {
    /// Makes a survey. Returns all lags, and the groups that health must know. Reads the times of old records for the next
    /// survey, for up to `reading_max`.
    pub(super) fn survey(
        &mut self,
        logs: &mut LocalLogs,
        now: Duration,
        reading_max: Duration,
    ) -> (ByGroupAndTopic, GroupsAtRisk) {
        let (mut groups, mut unexpected) = (ByGroupAndTopic::new(), ByGroupAndTopic::new());
        let mut sizes = KeptSizes::default();
        let image = logs.context().image();
        logs.context().shared.meter.commits.each(&image, logs.context().spu(), |commit| {
            let Some(lag) = self.measure(logs, commit, &mut sizes, now) else { return };
            let key = (commit.group.clone(), commit.partition.topic_id);
            groups.entry(key.clone()).or_default().add(lag);
            let expected = image.settings.of_group(&commit.group, EXPECTED);
            if commit.is_watched && expected != Some("loss") {
                let time = if expected == Some("lag") { Duration::ZERO } else { lag.time };
                unexpected.entry(key).or_default().add(GroupLag { time, ..lag });
            }
        });
        for replica in logs.split().2.values_mut() {
            replica.tracked.refused = Vec::new();
            replica.tracked.has_followed = matches!(replica.role, Role::Follows(_));
        }
        self.watched.retain(|_, watched| watched.surveyed_at == now);
        self.old_records.read(logs, logs.now() + reading_max);
        (groups, GroupsAtRisk::among(&unexpected))
    }

    /// The lag of a group in one partition. `None` if this volume does not lead the partition. A new leader leaves out one
    /// survey, because the last one of the former leader may still count.
    fn measure(
        &mut self,
        logs: &LocalLogs,
        commit: &Commit,
        sizes: &mut KeptSizes,
        now: Duration,
    ) -> Option<GroupLag> {
        let partition = &commit.partition;
        let counts =
            |replica: &&Replica| matches!(replica.role, Role::Leads(_)) && !replica.tracked.has_followed;
        let replica = logs.replicas().get(partition).filter(counts)?;
        let log = logs.volume().log(partition)?;
        let start = start_of(logs, partition, &log);
        let end = logs.records_end(partition, log.high_watermark);
        let next = commit.offset.max(start);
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
        let lag = GroupLag {
            time: backlog.lag,
            records,
            next_to_go: records > 0 && next == start,
            expires_in: backlog.expires_in(),
            ..GroupLag::default()
        };
        if !commit.is_watched {
            return Some(lag);
        }
        let committed_ms = Some(commit.committed_ms).filter(|ms| *ms > 0);
        let may_have_lost = deletes && !has_waited_for(logs, partition, &commit.group);
        let seen = Sighting {
            position: commit.offset.get(),
            commit_age: Duration::from_millis(
                committed_ms.map_or(0, |ms| logs.context().cluster_ms().saturating_sub(ms)),
            ),
            deleted_to: if may_have_lost { start.min(end).get() } else { 0 },
            expired_to: replica.tracked.expired_to.get(),
            end: end.get(),
            high_watermark: log.high_watermark.get(),
            is_abandoned: commit.obstacle == GroupObstacle::NoMembers,
            backlog,
        };
        let watched = self
            .watched
            .entry((*partition, commit.group.clone()))
            .or_insert_with(|| Watched { watch: GroupWatch::new(&seen, now), surveyed_at: now });
        watched.surveyed_at = now;
        let risk =
            watched.watch.judge(&seen, if may_have_lost { &replica.tracked.refused } else { &[] }, now);
        logs.context().shared.meter.commits.count_lost(&commit.group, risk.newly_lost_records);
        let here = watched.watch.is_stopped().then(|| obstacle_at(logs, partition, &log, next));
        let obstacle = commit.obstacle.max(here.unwrap_or_default());
        Some(GroupLag { loses_in: risk.loses_in, lost_records: risk.lost_records, obstacle, ..lag })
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

/// True if the log starts where a limit that waits for this group has put it. The group has then read the deleted records, even
/// if the surveys do not have its last commit yet.
fn has_waited_for(logs: &LocalLogs, partition: &PartitionId, group: &str) -> bool {
    let image = logs.context().image();
    let waits = image.topics.get(&partition.topic_id).is_some_and(|topic| {
        topic.config.is_some_and(|config| config.keeps_unread)
            && (topic.named_groups().is_empty() || topic.waits_for(group))
    });
    waits && matches!(logs.volume().trimmed_by(partition), Some(TrimmedBy::Size | TrimmedBy::OtherCopy))
}

/// The reason why a group has stopped at `next`, as far as the log shows one.
fn obstacle_at(logs: &LocalLogs, partition: &PartitionId, log: &LogView, next: Offset) -> GroupObstacle {
    let open =
        logs.volume().transactions(partition).and_then(|log| log.open().map(|open| open.first_offset).min());
    // A transaction still blocks the log when a limit has deleted its first records.
    let open = open.map(|first| first.max(start_of(logs, partition, log)));
    if open.and_then(|first| first.get().checked_sub(next.get())).is_some_and(|gap| gap <= GAP_OFFSETS_MAX) {
        GroupObstacle::Transaction
    } else if next < log.log_start {
        GroupObstacle::ObjectStore
    } else {
        GroupObstacle::Stopped
    }
}

/// False for a log that only loses values which newer ones have replaced.
fn deletes_records(logs: &LocalLogs, partition: &PartitionId, replica: &Replica) -> bool {
    replica.settings.cleaning.is_none_or(|cleaning| cleaning.deletes)
        && !logs.volume().is_offset_store(partition)
}

/// Time since the last append.
fn idle(logs: &LocalLogs, partition: &PartitionId, log: &LogView) -> Option<Duration> {
    let last = Offset::new(log.log_end.get().checked_sub(1)?).ok()?;
    let appended_ms = logs.volume().appended_ms(partition, last)?;
    Some(Duration::from_millis(logs.context().cluster_ms().saturating_sub(appended_ms)))
}

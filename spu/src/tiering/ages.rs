//! The times up to which the store has the partitions that a node leads (`docs/design/recovery.md`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use plimsoll_proto::backup::add_leadership;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, TopicId};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1;

/// An offset store saves no further version while this many wait for a catalog.
const WAITING_MAX: usize = 4;

/// A saved version of the groups of an offset store.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupsVersion {
    /// It has all commits from before this time.
    pub(super) complete_ms: u64,
    /// It has none from after this time.
    pub(super) newest_ms: u64,
}

#[derive(Clone, Copy, Default)]
struct LogTimes {
    /// The store has its records from before this time, unless they were deleted.
    complete_ms: u64,
    /// Until this time it has deleted records that a round was about to upload. Their consumers may have been done with them only
    /// then, so the back-up needs the records of all topics up to this time.
    overtaken_ms: u64,
}

#[derive(Default)]
struct Times {
    logs: BTreeMap<PartitionId, LogTimes>,
    /// The oldest version comes first.
    groups: BTreeMap<PartitionId, VecDeque<GroupsVersion>>,
}

/// Clones share the times.
#[derive(Clone, Default)]
pub(super) struct Ages(Arc<Mutex<Times>>);

impl Ages {
    pub(super) fn retain(&self, is_kept: impl Fn(&PartitionId) -> bool) {
        let mut times = self.lock();
        times.logs.retain(|partition, _| is_kept(partition));
        times.groups.retain(|partition, _| is_kept(partition));
    }

    pub(super) fn note_log(&self, partition: PartitionId, complete_ms: u64) {
        self.lock().logs.entry(partition).or_default().complete_ms = complete_ms;
    }

    /// A deletion has overtaken the upload of a round.
    pub(super) fn note_overtaken(&self, partition: PartitionId, now_ms: u64) {
        self.lock().logs.entry(partition).or_default().overtaken_ms = now_ms;
    }

    pub(super) fn note_groups(&self, partition: PartitionId, version: GroupsVersion) {
        let mut times = self.lock();
        let versions = times.groups.entry(partition).or_default();
        versions.push_back(version);
        if versions.len() > WAITING_MAX + 1 {
            versions.pop_front();
        }
    }

    /// True if another version of the groups would be of no use, because the catalog has stood still since `complete_ms`.
    pub(super) fn awaits_catalog(&self, partition: &PartitionId, complete_ms: u64) -> bool {
        let times = self.lock();
        let waiting = times
            .groups
            .get(partition)
            .into_iter()
            .flatten()
            .filter(|version| version.complete_ms > complete_ms);
        waiting.count() >= WAITING_MAX
    }

    /// The report about these partitions. One without a time counts as 0. Groups count only if they are no newer than
    /// `records_ms`, the time up to which the store has the records of the whole cluster.
    pub(super) fn progress(
        &self,
        led: &BTreeMap<PartitionId, LeaderEpoch>,
        offsets_topic: Option<TopicId>,
        now_ms: u64,
        records_ms: u64,
    ) -> v1::BackupProgress {
        let times = self.lock();
        let mut progress = v1::BackupProgress { complete_ms: now_ms, records_ms: now_ms, leaderships: 0 };
        for (partition, epoch) in led {
            let complete_ms = if Some(partition.topic_id) == offsets_topic {
                let mut versions = times.groups.get(partition).into_iter().flatten();
                versions
                    .rfind(|version| version.newest_ms <= records_ms)
                    .map_or(0, |version| version.complete_ms)
            } else {
                let log = times.logs.get(partition).copied().unwrap_or_default();
                progress.records_ms = progress.records_ms.min(log.complete_ms);
                if log.overtaken_ms <= records_ms { log.complete_ms } else { 0 }
            };
            progress.complete_ms = progress.complete_ms.min(complete_ms);
            progress.leaderships = add_leadership(progress.leaderships, *partition, *epoch);
        }
        progress
    }

    fn lock(&self) -> MutexGuard<'_, Times> {
        self.0.lock().ignore_poison()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_count_only_when_the_records_of_all_topics_have_caught_up() {
        let [log, store] = [1, 2].map(|byte| PartitionId { topic_id: TopicId([byte; 16]), index: 0 });
        let led = [(log, LeaderEpoch(1)), (store, LeaderEpoch(1))].into();
        let ages = Ages::default();
        ages.note_log(log, 90);
        for complete_ms in [10, 20, 30, 40] {
            assert!(!ages.awaits_catalog(&store, 0));
            ages.note_groups(store, GroupsVersion { complete_ms, newest_ms: complete_ms + 2 });
        }
        assert!(ages.awaits_catalog(&store, 9) && !ages.awaits_catalog(&store, 10));
        let report = |records_ms| ages.progress(&led, Some(store.topic_id), 99, records_ms);
        assert_eq!([11, 12, 31, 99].map(|records_ms| report(records_ms).complete_ms), [0, 10, 20, 40]);
        assert_eq!(report(0).records_ms, 90);

        ages.note_overtaken(log, 50);
        assert_eq!([49, 50].map(|records_ms| report(records_ms).complete_ms), [0, 40]);
    }
}

//! One pass over the replicas of a volume every few seconds, for metrics that cost too much for each request.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;
use plimsoll_storage::log::LogView;
use plimsoll_storage::volume::pause_between_walks;

use super::ages::timestamp_at;
use super::forecast::Forecasting;
use super::lags::Lags;
use crate::forecast::Outlook;
use crate::runtime::meter::history::Extent;
use crate::runtime::meter::survey::Survey;
use crate::runtime::worker::accounts::RoomAccounts;
use crate::runtime::worker::logs::replica::{Replica, Role};
use crate::runtime::worker::logs::{LocalLog, LocalLogs};

/// Shortest pause between two surveys.
const PAUSE: Duration = Duration::from_secs(5);
/// A survey costs about as much as this many plain walks over all logs.
const WALKS: usize = 8;
/// Time that one survey may spend on reading. A slow disk then answers for a few logs at a time.
const READING_MAX: Duration = Duration::from_millis(5);
/// Younger transactions are not reported. There are many, and each has other labels.
const OPEN_MS_MIN: u64 = 10_000;

/// The surveys of one volume.
#[derive(Debug, Default)]
pub(crate) struct Surveyor {
    /// From the beginning to the end of the last survey.
    ran: Option<Range<Duration>>,
    last: Arc<Survey>,
    /// Partitions of the offsets topic that this volume led at the last survey.
    offsets_led: BTreeSet<PartitionId>,
    forecasting: Forecasting,
    lags: Lags,
}

impl Surveyor {
    /// The latest survey. Makes a new one if it is due.
    pub(crate) fn survey(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        now: Duration,
    ) -> Arc<Survey> {
        if self.is_due(logs.replicas().len(), now) {
            let since = self.ran.as_ref().map_or(Duration::ZERO, |ran| now.saturating_sub(ran.start));
            self.learn_commits(logs);
            find_oldest(logs);
            let Outlook { forecast, grower, growth } = self.forecasting.look(logs, accounts, since);
            let survey = look(logs, now, since);
            let (groups, at_risk) = self.lags.survey(logs, now, READING_MAX);
            self.last = Arc::new(Survey { forecast, grower, growth, groups, at_risk, ..survey });
            self.ran = Some(now..logs.now());
        }
        self.last.clone()
    }

    /// The pause begins when a survey ends. Otherwise slow surveys would leave no time for requests.
    fn is_due(&self, logs: usize, now: Duration) -> bool {
        self.ran.as_ref().is_none_or(|ran| now >= ran.end + pause_between_walks(logs * WALKS, PAUSE))
    }

    /// The bytes of each log that pressure may trim or evict, as of the latest survey.
    pub(super) fn freeable(&self) -> &BTreeMap<PartitionId, u64> {
        self.forecasting.freeable()
    }

    fn learn_commits(&mut self, logs: &LocalLogs) {
        let led = logs.replicas().iter().filter(|(_, replica)| matches!(replica.role, Role::Leads(_)));
        let stores = led.map(|(partition, _)| *partition).filter(|id| logs.volume().is_offset_store(id));
        let stores: BTreeSet<PartitionId> = stores.collect();
        let (commits, image) = (&logs.context().shared.meter.commits, logs.context().image());
        self.offsets_led.difference(&stores).for_each(|partition| commits.forget(*partition));
        for partition in &stores {
            let is_crowded = logs.volume().offsets_room(partition).is_some_and(|room| room.is_crowded);
            match logs.volume().offsets(partition) {
                Some(table) => {
                    commits.learn(*partition, table, is_crowded, &image, logs.context().cluster_ms())
                }
                None => commits.forget(*partition),
            }
        }
        self.offsets_led = stores;
    }
}

fn look(logs: &mut LocalLogs, now: Duration, since: Duration) -> Survey {
    let mut survey = Survey::default();
    let image = logs.context().image();
    let me = logs.context().spu();
    let tiered: BTreeSet<PartitionId> = logs.tiered().partitions().copied().collect();
    let (_, volume, replicas) = logs.split();
    for (partition, replica) in replicas {
        let Some(log) = volume.log(partition) else { continue };
        let high_watermark = match &replica.role {
            Role::Leads(leader) => leader.high_watermark(),
            Role::Follows(_) | Role::Idle => log.high_watermark,
        };
        let tracked = &mut replica.tracked;
        // A replica that catches up gets old records, so the time of their arrival is not their age.
        let is_out_of_sync = || image.partition(partition).is_some_and(|info| !info.in_sync.contains(&me.0));
        if matches!(replica.role, Role::Follows(_)) && is_out_of_sync() {
            tracked.forget_times();
        }
        // Groups also read records that only the object store has.
        let start = if tiered.contains(partition) { Offset::ZERO } else { log.log_start };
        tracked.surveyed(Extent { start, high_watermark, log_end: log.log_end }, now, since);
        let topic = survey.topics.entry(partition.topic_id).or_default();
        topic.replicas += 1;
        topic.disk_bytes += log.bytes + log.preallocated_bytes;
        topic.fill_bytes_per_s += tracked.fill_bytes_per_s();
        if let Role::Leads(leader) = &replica.role {
            let oldest = tracked.oldest_ms();
            topic.readable_since_ms = topic.readable_since_ms.max(oldest);
            let in_sync = leader.term().in_sync.len();
            let copies = leader.term().settled_copies();
            *survey.in_sync.entry(in_sync).or_default() += 1;
            survey.under_replicated += u32::from(in_sync < copies);
            survey.replicas_behind += saturate::<u32>(copies.saturating_sub(in_sync));
            survey.uncommitted += log.log_end.get().saturating_sub(high_watermark.get());
        }
    }
    survey.open_transactions = open_transactions(logs);
    survey
}

/// The oldest open transaction of each partition that is led here, if it is old.
fn open_transactions(logs: &LocalLogs) -> Vec<v1::OpenTransaction> {
    let now_ms = logs.context().cluster_ms();
    let oldest_of = |(partition, replica): (&PartitionId, &Replica)| {
        let Role::Leads(leader) = &replica.role else { return None };
        let open = logs.volume().transactions(partition)?.open().min_by_key(|open| open.first_offset)?;
        Some(v1::OpenTransaction {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            producer_id: open.producer.0,
            producer_epoch: open.epoch.0.into(),
            first_offset: open.first_offset.get(),
            age_ms: now_ms.checked_sub(open.began_ms).filter(|age_ms| *age_ms >= OPEN_MS_MIN)?,
            held_offsets: leader.high_watermark().get().saturating_sub(open.first_offset.get()),
        })
    };
    let mut oldest: Vec<_> = logs.replicas().iter().filter_map(oldest_of).collect();
    oldest.sort_by_key(|open| Reverse(open.age_ms));
    oldest.truncate(v1::VolumeFacts::OPEN_TRANSACTIONS_MAX);
    oldest
}

/// Reads the time of the first record of logs whose start has moved.
fn find_oldest(logs: &mut LocalLogs) {
    let unknown: Vec<PartitionId> =
        logs.replicas().keys().copied().filter(|id| without_oldest(logs, id).is_some()).collect();
    let ends = logs.now() + READING_MAX;
    for partition in unknown {
        logs.local(&partition).iter_mut().for_each(find_oldest_of);
        if logs.now() >= ends {
            return;
        }
    }
}

/// Returns the log if this node leads it, and does not know the time of its first record.
fn without_oldest(logs: &LocalLogs, partition: &PartitionId) -> Option<LogView> {
    let replica = logs.replicas().get(partition).filter(|replica| matches!(replica.role, Role::Leads(_)))?;
    let log = logs.volume().log(partition).filter(|_| !logs.volume().is_offset_store(partition))?;
    let known = replica.tracked.knows_oldest(log.log_start);
    (!known && log.log_start < log.high_watermark).then_some(log)
}

pub(crate) fn find_oldest_of(local: &mut LocalLog<'_>) {
    let partition = local.partition();
    let Some(log) = without_oldest(local, &partition) else { return };
    if local.volume_mut().read_soon(&partition, log.log_start, 1) {
        return;
    }
    let ms = timestamp_at(local.volume_mut(), &partition, log.log_start);
    local.replica_mut().tracked.found_oldest(log.log_start, ms);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_survey_that_takes_longer_than_its_pause_is_followed_by_a_whole_pause() {
        let surveyor = Surveyor { ran: Some(Duration::ZERO..Duration::from_secs(8)), ..Surveyor::default() };
        let is_due = |at_s| surveyor.is_due(50, Duration::from_secs(at_s));
        assert_eq!([8, 12, 13].map(is_due), [false, false, true]);
    }
}

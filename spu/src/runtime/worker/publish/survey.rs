//! One pass over the replicas of a volume every few seconds, for metrics that cost too much for each request.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1;
use plimsoll_storage::log::LogView;
use plimsoll_storage::volume::pause_between_walks;

use super::ages::timestamp_at;
use super::forecast::Forecasting;
use super::lags::Lags;
use crate::forecast::Outlook;
use crate::runtime::meter::groups::at_risk::GroupsAtRisk;
use crate::runtime::meter::history::Extent;
use crate::runtime::meter::survey::Survey;
use crate::runtime::worker::state::State;
use crate::runtime::worker::state::replica::{Replica, Role};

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
    at: Option<Duration>,
    last: Arc<Survey>,
    /// Partitions of the offsets topic that this volume led at the last survey.
    offsets_led: BTreeSet<PartitionId>,
    forecasting: Forecasting,
    lags: Lags,
}

impl Surveyor {
    /// The latest survey. Makes a new one if it is due.
    pub(crate) fn survey(&mut self, state: &mut State, now: Duration) -> Arc<Survey> {
        let since = self.at.map(|at| now.saturating_sub(at));
        if since.is_none_or(|since| since >= pause_between_walks(state.replicas.len() * WALKS, PAUSE)) {
            self.at = Some(now);
            self.learn_commits(state);
            find_oldest(state);
            let Outlook { forecast, growth } = self.forecasting.look(state, since.unwrap_or_default());
            let survey = look(state, now, since.unwrap_or_default());
            let groups = self.lags.survey(state, now, READING_MAX);
            let at_risk = GroupsAtRisk::among(&groups);
            self.last = Arc::new(Survey { forecast, growth, groups, at_risk, ..survey });
        }
        self.last.clone()
    }

    /// The bytes of each log that pressure may trim or evict, as of the latest survey.
    pub(super) fn freeable(&self) -> &BTreeMap<PartitionId, u64> {
        self.forecasting.freeable()
    }

    fn learn_commits(&mut self, state: &State) {
        let led = state.replicas.iter().filter(|(_, replica)| matches!(replica.role, Role::Leads(_)));
        let stores = led.map(|(partition, _)| *partition).filter(|id| state.volume.is_offset_store(id));
        let stores: BTreeSet<PartitionId> = stores.collect();
        for partition in self.offsets_led.union(&stores) {
            let table = state.volume.offsets(partition).filter(|_| stores.contains(partition));
            state.context.shared.meter.commits.learn(*partition, table, state.context.cluster_ms());
        }
        self.offsets_led = stores;
    }
}

fn look(state: &mut State, now: Duration, since: Duration) -> Survey {
    let mut survey = Survey::default();
    let image = state.context.image();
    let me = state.context.spu();
    for (partition, replica) in &mut state.replicas {
        let Some(log) = state.volume.log(partition) else { continue };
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
        let start = if state.tiered.logs.contains_key(partition) { Offset::ZERO } else { log.log_start };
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
            survey.replicas_behind += u32::try_from(copies.saturating_sub(in_sync)).unwrap_or(u32::MAX);
            survey.uncommitted += log.log_end.get().saturating_sub(high_watermark.get());
        }
    }
    survey.open_transactions = open_transactions(state);
    survey
}

/// The oldest open transaction of each partition that is led here, if it is old.
fn open_transactions(state: &State) -> Vec<v1::OpenTransaction> {
    let now_ms = state.context.cluster_ms();
    let oldest_of = |(partition, replica): (&PartitionId, &Replica)| {
        let Role::Leads(leader) = &replica.role else { return None };
        let open = state.volume.transactions(partition)?.open().min_by_key(|open| open.first_offset)?;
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
    let mut oldest: Vec<_> = state.replicas.iter().filter_map(oldest_of).collect();
    oldest.sort_by_key(|open| Reverse(open.age_ms));
    oldest.truncate(v1::VolumeFacts::OPEN_TRANSACTIONS_MAX);
    oldest
}

/// Reads the time of the first record of logs whose start has moved.
fn find_oldest(state: &mut State) {
    let unknown: Vec<PartitionId> =
        state.replicas.keys().copied().filter(|id| without_oldest(state, id).is_some()).collect();
    let ends = state.now() + READING_MAX;
    for partition in unknown {
        find_oldest_of(state, partition);
        if state.now() >= ends {
            return;
        }
    }
}

/// Returns the log if this node leads it, and does not know the time of its first record.
fn without_oldest(state: &State, partition: &PartitionId) -> Option<LogView> {
    let replica = state.replicas.get(partition).filter(|replica| matches!(replica.role, Role::Leads(_)))?;
    let log = state.volume.log(partition).filter(|_| !state.volume.is_offset_store(partition))?;
    let known = replica.tracked.knows_oldest(log.log_start);
    (!known && log.log_start < log.high_watermark).then_some(log)
}

pub(crate) fn find_oldest_of(state: &mut State, partition: PartitionId) {
    let Some(log) = without_oldest(state, &partition) else { return };
    if state.volume.read_soon(&partition, log.log_start, 1) {
        return;
    }
    let ms = timestamp_at(state, &partition, log.log_start);
    if let Some(replica) = state.replicas.get_mut(&partition) {
        replica.tracked.found_oldest(log.log_start, ms);
    }
}

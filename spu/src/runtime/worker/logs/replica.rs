//! A replica as its worker holds it: its pure state, and the requests that wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::compaction::{self, CleaningSettings};
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::v1;
use plimsoll_storage::log::{CleaningPolicy, FlushPolicy, LogSettings, OnPressure};
use plimsoll_storage::volume::Volume;
use tokio::sync::oneshot;

use super::store_start::StoreStart;
use super::waiting_followers::WaitingFollowers;
use crate::replica::{CleaningReports, EpochEnd, Follower, Leader, StopReason, WaitingAcks};
use crate::runtime::meter::Stopwatch;
use crate::runtime::meter::survey::Tracked;
use crate::runtime::request::ProduceResult;

/// The replicas of one volume.
pub(crate) type Replicas = BTreeMap<PartitionId, Replica>;

/// Role of a replica in its partition.
#[derive(Debug)]
pub(crate) enum Role {
    /// The partition has no leader, or the metadata has not arrived.
    Idle,
    Leads(Box<Leader>),
    Follows(Follower),
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) role: Role,
    /// Leader epoch of the metadata that set the role.
    pub(crate) epoch: LeaderEpoch,
    /// Version of the partition in the latest metadata.
    pub(crate) partition_epoch: u32,
    pub(crate) settings: LogSettings,
    /// Tells whether a move is still filling this log.
    pub(crate) arrival: v1::Arrival,
    /// True while a job changes the end of the log.
    pub(crate) is_end_unknown: bool,
    pub(crate) waiting_acks: WaitingAcks<AckToken>,

    /// Appends with acks=leader and `flush = ack`. They wait for the sync at the end of the turn.
    pub(crate) waiting_syncs: Vec<AckToken>,
    pub(crate) waiting_followers: WaitingFollowers,
    /// The position of this follower that its leader keeps, and the time at which the follower names it again anyway.
    pub(crate) kept: Option<Box<(v1::ReplicaPosition, Duration)>>,
    /// A follower does not fetch before this time, because its leader or its volume refused.
    pub(crate) fetch_not_before: Duration,
    /// The volume had no room at the last attempt. Until this time, the follower reports that it is paused.
    pub(crate) paused_until: Duration,
    /// Time of the last stop. [`Self::stopped`] tells whether the replica is stopped now.
    pub(crate) stopped_at: Duration,
    /// Reports of the followers, from the times when this replica led.
    pub(crate) cleaning_reports: CleaningReports,
    pub(crate) store_start: StoreStart,
    pub(crate) tracked: Tracked,
}

impl Replica {
    pub(crate) fn new(settings: LogSettings, tracked: Tracked) -> Self {
        Self {
            role: Role::Idle,
            epoch: LeaderEpoch(0),
            partition_epoch: 0,
            settings,
            arrival: v1::Arrival::None,
            is_end_unknown: false,
            waiting_acks: WaitingAcks::default(),

            waiting_syncs: Vec::new(),
            waiting_followers: WaitingFollowers::default(),
            kept: None,
            fetch_not_before: Duration::ZERO,
            paused_until: Duration::ZERO,
            stopped_at: Duration::ZERO,
            cleaning_reports: CleaningReports::default(),
            store_start: StoreStart::default(),
            tracked,
        }
    }

    pub(crate) fn leader_mut(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            Role::Leads(leader) => Some(leader),
            Role::Follows(_) | Role::Idle => None,
        }
    }

    /// True if the topic asks every replica to sync its records.
    pub(crate) fn flush_ack(&self) -> bool {
        self.settings.flush == FlushPolicy::Ack
    }

    /// True if only the synced records of this replica count at the moment.
    pub(crate) fn syncs(&self) -> bool {
        self.flush_ack() || matches!(&self.role, Role::Leads(leader) if leader.syncs())
    }

    /// Producers may still wait for a sync after the topic got another flush policy.
    pub(crate) fn needs_sync(&self) -> bool {
        self.syncs() || !self.waiting_syncs.is_empty()
    }

    /// If the replica is stopped, returns its follower and the reason.
    pub(crate) fn stopped(&self) -> Option<(&Follower, &StopReason)> {
        let Role::Follows(follower) = &self.role else { return None };
        follower.stopped.as_ref().map(|why| (follower, why))
    }

    /// Answers all appends that wait. Their batches are in the log, so their outcome is unknown.
    pub(crate) fn give_up_appends(&mut self, partition: PartitionId, why: &v1::ErrorDetail) {
        self.waiting_followers.wake(partition);
        for token in self.waiting_acks.take_all().into_iter().chain(self.waiting_syncs.drain(..)) {
            let detail = v1::ErrorDetail { outcome: v1::Outcome::Unknown.into(), ..why.clone() };
            // Sending fails if the session has ended.
            drop(token.reply.send(ProduceResult::Error(detail)));
        }
    }
}

/// An append that waits for the in-sync set.
#[derive(Debug)]
pub(crate) struct AckToken {
    pub(crate) base: Offset,
    pub(crate) end: Offset,
    pub(crate) duplicate: bool,
    /// Time that this append gave to the records, if their topic asks for that.
    pub(crate) append_time_ms: Option<i64>,
    /// `None` for the offsets of groups, which count as no produce.
    pub(crate) stopwatch: Option<Stopwatch>,
    pub(crate) reply: oneshot::Sender<ProduceResult>,
}

impl AckToken {
    /// For a request that no producer has sent, and that waits for these offsets.
    pub(crate) fn internal(base: Offset, end: Offset, reply: oneshot::Sender<ProduceResult>) -> Self {
        Self { base, end, duplicate: false, append_time_ms: None, stopwatch: None, reply }
    }
}

/// A topic may ask for younger segments, but each segment costs three files.
const SEGMENT_AGE_MIN: Duration = Duration::from_secs(60);

/// Converts the settings of a topic into settings of its logs. In some fields 0 means the default.
pub(crate) fn log_settings(config: &v1::TopicConfig) -> LogSettings {
    let defaults = LogSettings::default();
    let or = |value: u64, default: u64| if value == 0 { default } else { value };
    LogSettings {
        flush: match config.flush() {
            v1::FlushPolicy::Unspecified | v1::FlushPolicy::Os => FlushPolicy::Os,
            v1::FlushPolicy::Interval => {
                FlushPolicy::Interval(Duration::from_millis(or(config.flush_interval_ms, 1000)))
            }
            v1::FlushPolicy::Ack => FlushPolicy::Ack,
        },
        segment_bytes_max: or(config.segment_bytes, defaults.segment_bytes_max),
        segment_age_max: match config.segment_ms {
            0 => defaults.segment_age_max,
            ms => Duration::from_millis(ms).max(SEGMENT_AGE_MIN),
        },
        batch_bytes_max: usize::try_from(config.batch_bytes_max)
            .ok()
            .filter(|bytes| *bytes > 0)
            .unwrap_or(defaults.batch_bytes_max),
        retention_bytes_max: (config.retention_bytes > 0).then_some(config.retention_bytes),
        unread_from: config.keeps_unread.then_some(Offset::ZERO),
        usual_limit_bytes: if config.keeps_unread { even_limit_bytes(config) } else { 0 },
        is_protected: config.is_protected,
        retention_age_max: (config.retention_ms > 0).then(|| Duration::from_millis(config.retention_ms)),
        min_retention: Duration::from_millis(config.min_retention_ms),
        on_pressure: match config.on_pressure() {
            v1::OnPressure::Unspecified | v1::OnPressure::Refuse => OnPressure::Refuse,
            v1::OnPressure::Trim => OnPressure::Trim,
            v1::OnPressure::TrimPastGroups => OnPressure::TrimPastActiveGroups,
        },
        stops_before_reclaim: false,
        offsets_area_bytes: (config.offsets_area_bytes > 0).then_some(config.offsets_area_bytes),
        cleaning: compaction::is_cleaned(config).then(|| cleaning_policy(config)),
        tiering: None,
    }
}

/// The size limit of each partition while all are equally large; 0 without a limit.
fn even_limit_bytes(config: &v1::TopicConfig) -> u64 {
    let limits = [config.retention_bytes, config.retention_topic_bytes / u64::from(config.partitions.max(1))];
    limits.into_iter().filter(|bytes| *bytes > 0).min().unwrap_or(0)
}

fn cleaning_policy(config: &v1::TopicConfig) -> CleaningPolicy {
    let settings = CleaningSettings::of(config);
    CleaningPolicy {
        deletes: config.cleanup_policy() == v1::CleanupPolicy::CompactDelete,
        delete_retention: settings.delete_retention,
        lag_min: settings.min_lag,
        lag_max: settings.max_lag,
        dirty_ratio_ppm: settings.dirty_ppm,
    }
}

/// Returns a lookup for the epochs of one log.
pub(crate) fn epoch_lookup<'a>(
    volume: &'a Volume,
    partition: &'a PartitionId,
) -> impl Fn(LeaderEpoch) -> Option<EpochEnd> + 'a {
    move |epoch| volume.epoch_end(partition, epoch).map(|(epoch, end)| EpochEnd { epoch, end })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_closes_at_the_age_that_the_topic_says_but_not_every_moment() {
        for (said_ms, meant) in [(0, 7 * 24 * 3600), (1, 60), (600_000, 600), (u64::MAX, u64::MAX / 1000)] {
            let config = v1::TopicConfig { segment_ms: said_ms, ..Default::default() };
            assert_eq!(log_settings(&config).segment_age_max.as_secs(), meant, "{said_ms}");
        }
    }

    #[test]
    fn what_pressure_may_do_is_as_the_topic_says() {
        for (said, meant) in [
            (v1::OnPressure::Unspecified, OnPressure::Refuse),
            (v1::OnPressure::Refuse, OnPressure::Refuse),
            (v1::OnPressure::Trim, OnPressure::Trim),
            (v1::OnPressure::TrimPastGroups, OnPressure::TrimPastActiveGroups),
        ] {
            let config = v1::TopicConfig { on_pressure: said.into(), ..Default::default() };
            assert_eq!(log_settings(&config).on_pressure, meant, "{said:?}");
        }
        // A controller of a newer version may send an unknown value. The node then takes the careful policy.
        let config = v1::TopicConfig { on_pressure: 99, ..Default::default() };
        assert_eq!(log_settings(&config).on_pressure, OnPressure::Refuse);
    }
}

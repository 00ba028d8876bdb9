//! The published state of a volume: the gate for producers, and the facts for heartbeats and metrics.

mod ages;
mod forecast;
mod kept_sizes;
mod lags;
pub(crate) mod survey;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::memory::Share;
use plimsoll_proto::disk::{DiskLevel, WriteClass};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::v1;
use plimsoll_storage::space::Verdict;
use plimsoll_storage::volume::{VolumeFacts, pause_between_walks};
use tokio::sync::watch;

use self::survey::Surveyor;
use super::accounts::RoomAccounts;
use super::logs::LocalLogs;
use super::logs::doubts;
use super::logs::replica::Role;
use super::records::offsets::fullest_offsets;
use super::replication::surplus::records_set_aside;
use crate::replica::StopReason;
use crate::runtime::messages::view::{Gate, VolumeView};
use crate::runtime::refusal;

/// Pause between two updates of the facts, if nothing changes for producers.
const FACTS: Duration = Duration::from_millis(50);
/// Shortest pause between two updates of the replicas' reports. They look at every log.
const REPORTS: Duration = Duration::from_millis(500);
/// While the volume has room, the walks pause as if there were this many times as many logs.
const CALM_FACTOR: usize = 5;

/// Publishes the [`VolumeView`].
pub(crate) struct Publisher {
    view: watch::Sender<Arc<VolumeView>>,
    surveyor: Surveyor,
    shown_at: Option<Duration>,
    reported_at: Option<Duration>,
    /// Time at which the roles of the replicas were last counted.
    counted_at: Option<Duration>,
    /// Time at which the ends of the logs were last added up.
    summed_at: Option<Duration>,
    /// Shows in the node's memory what the producers of this volume take.
    producer_memory: Option<Share>,
}

impl Publisher {
    /// Begins with a view that has only the level.
    pub(crate) fn new(facts: &VolumeFacts, now: Duration) -> Self {
        let view = VolumeView {
            facts: v1::VolumeFacts::default(),
            level: facts.level,
            gate: Gate::Open,
            replicas: Arc::default(),
            survey: Arc::default(),
            reserve_bytes: facts.reserve_bytes,
            unwritten_bytes: 0,
            refuses_producers: false,
            samples_rejected: 0,
            sampled_at: now,
        };
        Self {
            view: watch::Sender::new(Arc::new(view)),
            surveyor: Surveyor::default(),
            shown_at: None,
            reported_at: None,
            counted_at: None,
            summed_at: None,
            producer_memory: None,
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<VolumeView>> {
        self.view.subscribe()
    }

    /// The level that was published last.
    pub(crate) fn level(&self) -> DiskLevel {
        self.view.borrow().level
    }

    /// Makes the next call of [`Self::publish`] renew everything.
    pub(crate) fn expire(&mut self) {
        (self.shown_at, self.reported_at) = (None, None);
    }

    /// True if the last view is old, or tells producers something wrong.
    pub(crate) fn is_due(&self, logs: &LocalLogs, now: Duration) -> bool {
        let is_fresh = self.shown_at.is_some_and(|at| now.saturating_sub(at) < FACTS);
        !(is_fresh && self.view.borrow().shows(logs.volume().level().level, &verdict(logs)))
    }

    /// Publishes a new view. `complete` adds the facts that other parts of the worker have. `sampled_at` is the
    /// time of the last sample of the free space.
    pub(crate) fn publish(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        sampled_at: Duration,
        now: Duration,
        complete: impl FnOnce(&LocalLogs, &mut v1::VolumeFacts),
    ) {
        let facts = logs.volume().facts();
        self.shown_at = Some(now);
        if facts.level < DiskLevel::ReadOnly && self.level() >= DiskLevel::ReadOnly {
            for replica in logs.split().2.values_mut() {
                replica.paused_until = Duration::ZERO;
            }
        }
        let gate = gate(logs, accounts);
        let mut shown = wire_facts(logs, accounts, &facts, now);
        logs.context().meter().free_space.note(now, &shown);
        complete(logs, &mut shown);
        let is_report_due = logs.due_mut().take_report();
        let replicas = self.walk_replicas(logs, is_report_due, &mut shown, now);
        let survey = self.surveyor.survey(logs, accounts, now);
        shown.open_transactions.clone_from(&survey.open_transactions);
        shown.groups.clone_from(&survey.at_risk.named);
        shown.groups_left_out = survey.at_risk.left_out;
        shown.forecast = Some(survey.forecast);
        shown.grower.clone_from(&survey.grower);
        shown.growth.clone_from(&survey.growth);
        shown.freeable_bytes = self.surveyor.freeable().values().sum();
        let view = VolumeView {
            facts: shown,
            level: facts.level,
            gate,
            replicas,
            survey,
            reserve_bytes: facts.reserve_bytes,
            unwritten_bytes: logs.volume().unwritten_bytes(),
            refuses_producers: logs.volume().refuses_producers(),
            samples_rejected: facts.samples_rejected,
            sampled_at,
        };
        self.view.send_replace(Arc::new(view));
        drop(self.producer_memory.take());
        self.producer_memory =
            Some(logs.context().shared.parts.producers.count(logs.volume().producer_bytes()));
    }

    /// Returns the reports, and fills in the facts that need a look at every replica. Those that are not due stay as they were.
    fn walk_replicas(
        &mut self,
        logs: &LocalLogs,
        is_report_due: bool,
        shown: &mut v1::VolumeFacts,
        now: Duration,
    ) -> Arc<Vec<v1::ReplicaReport>> {
        let before = self.view.borrow().clone();
        let log_count =
            logs.replicas().len() * if before.level == DiskLevel::Normal { CALM_FACTOR } else { 1 };
        let is_urgent = is_report_due || self.reported_at.is_none();
        let begins = |last: &mut Option<Duration>, pause| {
            let is_due = is_urgent || last.is_none_or(|at| now.saturating_sub(at) >= pause);
            *last = if is_due { Some(now) } else { *last };
            is_due
        };
        if begins(&mut self.counted_at, pause_between_walks(log_count, FACTS)) {
            shown.leaders = leaders(logs);
            (shown.stopped_replicas, shown.replicas_stopped) = stopped_replicas(logs, now);
        } else {
            (shown.leaders, shown.replicas_stopped) = (before.facts.leaders, before.facts.replicas_stopped);
            shown.stopped_replicas.clone_from(&before.facts.stopped_replicas);
        }
        // A longer pause would let a directory lose more records unnoticed.
        shown.log_ends_total = if begins(&mut self.summed_at, REPORTS) {
            log_ends_total(logs)
        } else {
            before.facts.log_ends_total
        };
        let reports_due = begins(&mut self.reported_at, pause_between_walks(log_count, REPORTS));
        if reports_due { Arc::new(reports(logs, self.surveyor.freeable())) } else { before.replicas.clone() }
    }
}

/// The facts that the volume and its replicas have.
fn wire_facts(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    facts: &VolumeFacts,
    now: Duration,
) -> v1::VolumeFacts {
    let mut shown = refusal::wire_facts(&logs.context().place, facts, now);
    shown.replicas = saturate::<u32>(logs.replicas().len());
    shown.filesystem = logs.volume().filesystem();
    shown.controller_bytes = logs.controller_bytes();
    for (partition, why) in logs.unopened().iter().take(v1::VolumeFacts::UNOPENED_MAX) {
        let topic_id = partition.topic_id.to_bytes();
        shown.unopened.push(v1::UnopenedReplica { topic_id, partition: partition.index, why: why.clone() });
    }
    (shown.set_aside, shown.records_set_aside) = records_set_aside(logs);
    if let Some(room) = fullest_offsets(logs) {
        (shown.offsets_bytes, shown.offsets_limit_bytes) = (room.keys_bytes, room.keys_limit_bytes);
        shown.transactional_id_bytes = room.transaction_bytes;
    }
    accounts.show(logs, &mut shown);
    shown.known_nonces = logs.volume().known_runs().iter().map(|nonce| nonce.to_vec().into()).collect();
    let marks = logs.volume().space().marks();
    shown.reclaim_enter_bytes = marks.bytes(DiskLevel::Reclaim).enter;
    shown.reclaim_exit_bytes = marks.bytes(DiskLevel::Reclaim).exit;
    shown.throttle_enter_bytes = marks.bytes(DiskLevel::Throttle).enter;
    shown.read_only_enter_bytes = marks.bytes(DiskLevel::ReadOnly).enter;
    shown.read_only_exit_bytes = marks.bytes(DiskLevel::ReadOnly).exit;
    shown
}

fn leaders(logs: &LocalLogs) -> u32 {
    let leaders = logs.replicas().values().filter(|replica| matches!(replica.role, Role::Leads(_)));
    saturate::<u32>(leaders.count())
}

/// The answer that the smallest batch would get.
fn verdict(logs: &LocalLogs) -> Verdict {
    logs.volume().admit(WriteClass::Produce, 1, Duration::ZERO)
}

fn gate(logs: &LocalLogs, accounts: &RoomAccounts) -> Gate {
    match verdict(logs) {
        Verdict::Accept => Gate::Open,
        Verdict::Delay { .. } => Gate::Slow,
        Verdict::Refuse(refusal) => Gate::Shut {
            detail: Box::new(accounts.refused(logs, refusal)),
            hold_until: logs.volume().facts().hold_until,
        },
    }
}

/// The replicas that have been stopped for longest, and the number of all stopped replicas.
fn stopped_replicas(logs: &LocalLogs, now: Duration) -> (Vec<v1::StoppedReplica>, u32) {
    let mut stopped: Vec<_> = logs
        .replicas()
        .iter()
        .filter(|(_, replica)| replica.arrival != v1::Arrival::Future)
        .filter_map(|(partition, replica)| Some((replica.stopped_at, partition, replica.stopped()?)))
        .collect();
    let count = saturate::<u32>(stopped.len());
    stopped.sort_by_key(|(at, partition, _)| (*at, **partition));
    stopped.truncate(v1::VolumeFacts::STOPPED_REPLICAS_MAX);
    let named = stopped.into_iter().map(|(at, partition, (follower, why))| {
        let (StopReason::CutBelowHighWatermark { to, high_watermark }
        | StopReason::LeaderMayBeOld { to, high_watermark }) = why;
        v1::StoppedReplica {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            stopped_ms: millis(now.saturating_sub(at)),
            leader: follower.leader.0,
            leader_epoch: follower.epoch.0,
            cut_to: to.get(),
            high_watermark: high_watermark.get(),
        }
    });
    (named.collect(), count)
}

/// The controllers take a directory for an older copy of itself if this total is lower after a restart. So
/// the reports are due whenever a log becomes shorter or is deleted.
fn log_ends_total(logs: &LocalLogs) -> u64 {
    let ends = logs.volume().log_ends().filter(|(partition, _)| logs.replicas().contains_key(partition));
    ends.fold(0, |total, (_, end)| total.wrapping_add(end.get()))
}

fn reports(logs: &LocalLogs, freeable: &BTreeMap<PartitionId, u64>) -> Vec<v1::ReplicaReport> {
    let volume_id = logs.context().place.volume.to_bytes();
    let report = |partition: &PartitionId| {
        let log = logs.volume().log(partition)?;
        // Records beyond the durable end do not count after a failed sync.
        let log_end = if log.sync_failed { log.durable_end } else { log.log_end };
        Some(v1::ReplicaReport {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            last_epoch: logs.last_record_epoch(partition, &log).map_or(0, |epoch| epoch.0),
            log_end: log_end.get(),
            high_watermark: log.high_watermark.min(log_end).get(),
            cache_lost: doubts::is_uncertain(logs, partition),
            is_damaged: false,
            known_epoch: log.last_epoch.map_or(0, |epoch| epoch.0),
            area_bytes: logs.volume().offsets_room(partition).map_or(0, |room| room.size.bytes),
            first_appended_ms: logs
                .volume()
                .appended_ms(partition, log.log_start)
                .filter(|_| log.log_start < log_end),
            lost_end: logs.doubts().of(partition).has_lost_end(),
            volume_id: volume_id.clone(),
            bytes: log.bytes + log.preallocated_bytes,
            freeable_bytes: freeable.get(partition).map_or(0, |bytes| log.bytes.min(*bytes)),
        })
    };
    let opened = logs.volume().partitions();
    let unopened = logs.volume().unread_partitions();
    let unopened = unopened.iter().map(v1::ReplicaReport::unopened);
    let unopened = unopened.map(|report| v1::ReplicaReport { volume_id: volume_id.clone(), ..report });
    opened.iter().filter_map(report).chain(unopened).collect()
}

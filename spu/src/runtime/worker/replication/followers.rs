//! The follower's side of replication: positions for the next fetch, and the handling of its answer.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, SpuId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, Reason, replica_batches};
use plimsoll_storage::fs::DiskError;
use plimsoll_storage::log::{AppendError, CleaningBounds, Copied};
use plimsoll_storage::volume::{Backlog, LogChange, Progress};
use tokio::sync::oneshot;

use super::positions::{Positions, keep};
use super::surplus::{FULL_PAUSE, REFUSED_PAUSE, followed_log, own_log, protect, set_aside};
use super::tombstones::follow_bounds;
use crate::replica::{Completeness, EpochEnd, FollowerStep, LeaderAnswer, LeaderHistory, LogTip, StopReason};
use crate::runtime::convert::{offset, partition_of};
use crate::runtime::worker::accounts::{RoomAccounts, arrivals};
use crate::runtime::worker::logs::doubts::{self, can_wait_to_lead, counts_as_complete, may_take_over};
use crate::runtime::worker::logs::replica::{Replicas, Role, epoch_lookup};
use crate::runtime::worker::logs::{LocalLog, LocalLogs};
use crate::runtime::worker::records::reads::Reads;
use crate::runtime::worker::repair::Repairs;

/// Pause after an error that will probably last.
const BROKEN_PAUSE: Duration = Duration::from_secs(5);

/// The replicas of a volume that follow.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    /// Fetchers that wait for their positions, each with its leader. True if it wants all positions.
    fetchers: Vec<(SpuId, bool, oneshot::Sender<Vec<v1::ReplicaPosition>>)>,
    positions: Positions,
    /// Number of times that a replica stopped because its history differs from its leader's.
    stops: u64,
}

impl Followers {
    pub(crate) fn stops(&self) -> u64 {
        self.stops
    }

    /// Takes the question of a fetcher. The end of the turn answers it.
    pub(crate) fn on_positions(
        &mut self,
        leader: SpuId,
        all: bool,
        reply: oneshot::Sender<Vec<v1::ReplicaPosition>>,
    ) {
        self.fetchers.push((leader, all, reply));
    }

    /// Must be called when the position of a replica may have changed.
    pub(crate) fn review(&mut self, replicas: &Replicas, partition: PartitionId) {
        self.positions.review(replicas, partition);
    }

    /// Gives fetchers their positions, unless the page cache may take no more records.
    pub(crate) fn answer_fetchers(&mut self, logs: &mut LocalLogs, accounts: &RoomAccounts) {
        if logs.volume().backlog() == Backlog::Full {
            return self.fetchers.retain(|(_, _, reply)| !reply.is_closed());
        }
        for (leader, all, reply) in std::mem::take(&mut self.fetchers) {
            // Sending fails if the fetcher no longer waits.
            drop(reply.send(self.positions.next(logs, accounts, leader, all)));
        }
    }

    /// Takes the leader's answer, partition by partition.
    pub(crate) fn on_replicated(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        reads: &mut Reads,
        repairs: &mut Repairs,
        (leader, asked): (SpuId, &[v1::ReplicaPosition]),
        answers: Vec<v1::ReplicaBatches>,
    ) {
        let asked: BTreeMap<PartitionId, &v1::ReplicaPosition> = asked
            .iter()
            .filter_map(|position| Some((partition_of(&position.topic_id, position.partition)?, position)))
            .collect();
        asked.keys().for_each(|partition| self.positions.answered(logs.split().2, *partition));
        for answer in answers {
            let Some(partition) = partition_of(&answer.topic_id, answer.partition) else { continue };
            if answer.area_wanted_bytes > 0 {
                logs.volume_mut().offset_stores_mut().follow_growth(&partition, answer.area_wanted_bytes);
            }
            let named = asked.get(&partition);
            let answered = match (named, answer.unasked) {
                (Some(position), _) => place(position.log_end, position.last_epoch),
                (None, Some(kept)) => {
                    self.positions.answered(logs.split().2, partition);
                    place(kept.log_end, kept.last_epoch)
                }
                (None, None) => continue,
            };
            let (is_kept, ends) = (answer.kept, (offset(answer.log_start), offset(answer.high_watermark)));
            let Some(local) = &mut logs.local(&partition) else { continue };
            self.follow(local, accounts, repairs, leader, answered, answer);
            if let Some(position) = named.filter(|_| is_kept) {
                keep(local, position, ends);
            }
            reads.serve(local);
        }
        logs.volume_mut().keep_noted_high_watermarks();
    }

    fn follow(
        &mut self,
        local: &mut LocalLog<'_>,
        accounts: &mut RoomAccounts,
        repairs: &mut Repairs,
        leader: SpuId,
        asked: LogTip,
        answer: v1::ReplicaBatches,
    ) {
        let partition = &local.partition();
        let now = local.now();
        let replica = local.replica();
        let Role::Follows(follower) = &replica.role else { return };
        if follower.leader != leader
            || follower.epoch.0 != answer.leader_epoch
            || local.volume().is_lent(partition)
        {
            return;
        }
        if answer.has_uploaded && replica.settings.tiering.is_none() {
            // The replica would take evicted records for deleted ones, and tell its consumers so.
            local.replica_mut().fetch_not_before = now + REFUSED_PAUSE;
            return;
        }
        let (leader_start, high_watermark) = (offset(answer.log_start), offset(answer.high_watermark));
        // Only a decision to delete records moves a log start. A leader of an older version may report the
        // start of the first file that it found, even if earlier files were lost.
        let decided = answer.log_start_decided || local.volume().is_offset_store(partition);
        let log_start = if decided { leader_start } else { Offset::ZERO };
        let history = LeaderHistory {
            epoch: follower.epoch,
            complete_since: LeaderEpoch(answer.complete_since),
            epoch_start: offset(answer.epoch_start),
            high_watermark,
        };
        local.tell_doubts(|own| own.on_answer(history));
        let mut unproven = None;
        if let Role::Follows(follower) = &mut local.replica_mut().role {
            follower.has_more = false;
        }
        let told = match answer.result {
            Some(replica_batches::Result::Batches(batches)) => {
                if !answer.producers.is_empty() {
                    local.volume_mut().complete_producers(partition, asked.log_end, &answer.producers);
                }
                LeaderAnswer::Batches(batches)
            }
            Some(replica_batches::Result::Diverging(end)) => {
                unproven = end.unproven;
                LeaderAnswer::Diverging(EpochEnd {
                    epoch: asked.last_epoch.filter(|_| end.at_log_start).unwrap_or(LeaderEpoch(end.epoch)),
                    end: offset(end.end_offset),
                })
            }
            Some(replica_batches::Result::Error(detail)) if detail.reason() == Reason::OffsetTrimmed => {
                if detail.lost {
                    LeaderAnswer::Lost(offset(detail.log_start))
                } else {
                    LeaderAnswer::Trimmed(answer.producers)
                }
            }
            Some(replica_batches::Result::StartAfresh(dropped_to)) => {
                LeaderAnswer::Afresh(offset(dropped_to))
            }
            Some(replica_batches::Result::Error(_)) | None => {
                local.replica_mut().fetch_not_before = now + REFUSED_PAUSE;
                return;
            }
        };
        let batches = matches!(told, LeaderAnswer::Batches(_));
        // After one truncation the log may still differ from the leader's, so the leader's ends say nothing about it.
        let continues = !matches!(told, LeaderAnswer::Diverging(_) | LeaderAnswer::Afresh(_));
        if batches {
            let bounds =
                CleaningBounds { drop_below: offset(answer.drop_below), clean_to: offset(answer.clean_to) };
            follow_bounds(local, bounds);
        }
        if batches && local.volume().is_offset_store(partition) {
            // An offset store is a ring. First trim it as the leader did, so that the new records fit.
            self.follow_ends(local, accounts, high_watermark, log_start);
            if local.volume().is_lent(partition) {
                return;
            }
        }
        if unproven.is_some_and(|leader| {
            self.keeps_its_records(local, accounts, leader, (high_watermark, log_start))
        }) {
            return;
        }
        let Some(own) = own_log(local, partition) else { return };
        let (_, volume, replica) = local.split();
        let Role::Follows(follower) = &mut replica.role else { return };
        let step = follower.on_answer(own, asked, told, leader_start, epoch_lookup(volume, partition));
        let step = step.map(|step| protect(local, step));
        let skips = matches!(step, Some(FollowerStep::Skip(_)));
        let has_failed = step.is_some_and(|step| match step {
            FollowerStep::Append(batches) => {
                match arrivals::fitting_batches(local, accounts, partition, batches) {
                    Some(batches) => {
                        !append_copy(local, accounts, Copied::from_wire(batches, answer.appended_ms))
                    }
                    None => {
                        local.replica_mut().paused_until = now + FULL_PAUSE;
                        true
                    }
                }
            }
            other => !self.take_step(local, accounts, other),
        });
        if skips {
            repairs.add(local, *partition, false);
        }
        if continues && !has_failed && !local.volume().is_lent(partition) {
            self.follow_ends(local, accounts, high_watermark, log_start);
            compare_with_committed(local, history);
        }
    }

    /// Returns whether the follower ignores a truncation, because its leader may be an old copy. It then asks to take over,
    /// or first for a place in the in-sync set.
    fn keeps_its_records(
        &mut self,
        local: &mut LocalLog<'_>,
        accounts: &mut RoomAccounts,
        leader: v1::UnprovenLog,
        (high_watermark, log_start): (Offset, Offset),
    ) -> bool {
        let partition = &local.partition();
        let (image, now) = (local.context().image(), local.now());
        let may_take_over = may_take_over(local, &image, partition);
        let is_whole = local.volume().log(partition).is_some_and(|log| !log.damaged);
        let may_join = leader.invites
            && is_whole
            && can_wait_to_lead(local, &image, partition)
            && !local.is_future(partition);
        let Some(own) = own_log(local, partition) else { return false };
        let (_, volume, replica) = local.split();
        let Role::Follows(follower) = &mut replica.role else { return false };
        let (began, lookup) = (place(leader.log_end, leader.last_epoch), epoch_lookup(volume, partition));
        if may_take_over {
            let stop = follower.doubt_leader(own, (began, high_watermark), lookup);
            return stop.map(|stop| self.take_step(local, accounts, stop)).is_some();
        }
        follower.has_more = follower.extends(own, began, lookup) && may_join;
        if !follower.has_more {
            return false;
        }
        replica.fetch_not_before = now + REFUSED_PAUSE;
        // As the next leader it must not bring back records that were deleted.
        self.follow_ends(local, accounts, high_watermark, log_start);
        true
    }

    /// Takes the leader's high watermark and log start, once its batches are appended. Before that, syncs
    /// records that need it, because the next fetch reports the durable end.
    fn follow_ends(
        &mut self,
        local: &mut LocalLog<'_>,
        accounts: &mut RoomAccounts,
        high_watermark: Offset,
        log_start: Offset,
    ) {
        let partition = &local.partition();
        let claimed = sync_what_was_left(local, high_watermark);
        let Some(own) = own_log(local, partition) else { return };
        let Role::Follows(follower) = &local.replica().role else { return };
        for step in follower.after_append(own, claimed, log_start) {
            self.take_step(local, accounts, step);
        }
    }

    /// Carries out a step. Returns whether it succeeded.
    fn take_step(
        &mut self,
        local: &mut LocalLog<'_>,
        accounts: &mut RoomAccounts,
        step: FollowerStep,
    ) -> bool {
        let partition = &local.partition();
        let now = local.now();
        let done = match step {
            FollowerStep::Append(batches) => return append_copy(local, accounts, batches.into()),
            FollowerStep::TruncateTail(to) => {
                tracing::debug!(%partition, %to, "the replica truncates its log");
                local.context().tell(partition, "the replica removed records that its leader does not have");
                local.report_soon();
                local.change(LogChange::Truncate(to))
            }
            FollowerStep::SetAside(to) => set_aside(local, to),
            FollowerStep::Restart(at, producers) => {
                tracing::debug!(%partition, log_start = %at, "the replica restarts its log");
                local.context().tell(
                    partition,
                    "the replica restarts its log at the first offset that the leader still has",
                );
                local.change(LogChange::Restart { at, producers })
            }
            FollowerStep::Afresh { at, dropped_to } => {
                if local.volume().log(partition).is_some_and(|log| log.log_start < log.log_end) {
                    local.context().tell(
                        partition,
                        "the replica copies its log again, because it may have missed deletions of keys, or has no room for them",
                    );
                    local.tell_doubts(Completeness::on_emptied);
                    local.report_soon();
                }
                local.change(LogChange::Afresh { at, dropped_to })
            }
            FollowerStep::Skip(to) => {
                local.context().tell(partition, "the replica skipped records that no replica has");
                local.change(LogChange::Skip(to))
            }
            FollowerStep::HighWatermark(to) => {
                local.volume_mut().set_high_watermark(partition, to);
                local.volume_mut().note_high_watermark(partition);
                Ok(())
            }
            FollowerStep::TrimHead(to) => local.change(LogChange::Trim(to)),
            FollowerStep::Stop(reason) => {
                local.replica_mut().stopped_at = now;
                local.report_soon();
                local.tell_doubts(Completeness::on_more_than_leader);
                if matches!(reason, StopReason::LeaderMayBeOld { .. }) {
                    local.context().tell(
                        partition,
                        "the replica has more records than its restarted leader, and asks to lead",
                    );
                    return false;
                }
                self.stops += 1;
                tracing::error!(%partition, %reason, "the replica stopped, because its records differ from those of the leader");
                return false;
            }
        };
        match done {
            Ok(()) => true,
            Err(error) => {
                step_failed(local, &error);
                false
            }
        }
    }
}

/// Takes the result of a job that has changed a log for its leader.
pub(crate) fn on_changed(local: &mut LocalLog<'_>, result: Result<(), AppendError>) {
    if let Err(AppendError::Temporary(error)) = result
        && matches!(local.replica().role, Role::Follows(_))
    {
        step_failed(local, &error);
    }
}

/// The end of a log, from the fields of a message.
fn place(log_end: u64, last_epoch: u32) -> LogTip {
    LogTip { log_end: offset(log_end), last_epoch: (last_epoch > 0).then_some(LeaderEpoch(last_epoch)) }
}

/// Checks whether the follower has all records that its leader may have committed.
fn compare_with_committed(local: &mut LocalLog<'_>, leader: LeaderHistory) {
    let partition = &local.partition();
    let log_end = followed_log(local, partition).map(|log| log.log_end);
    let mut own = local.doubts().of(partition);
    own.on_copied(leader, log_end, || counts_as_complete(local, &local.context().image(), partition));
    local.tell_doubts(|stored| *stored = own);
    if log_end.is_some_and(|end| end >= leader.committed_max()) {
        local.end_doubts();
    }
}

/// If only synced records count, syncs records that an earlier run left unsynced. No append would do that
/// while the leader accepts no records, because it lacks in-sync replicas.
///
/// Returns the offset up to which the replica may claim to have the committed records. An offset store that is behind
/// takes no records before the sync has ended, because it must follow each trim to have room.
fn sync_what_was_left(local: &mut LocalLog<'_>, high_watermark: Offset) -> Offset {
    let partition = &local.partition();
    let counts = local.counts_only_synced(partition);
    let left = local.volume().log(partition).filter(|log| log.durable_end < log.log_end);
    let Some(log) = left.filter(|_| !local.has_failed()) else { return high_watermark };
    if !counts {
        // The leader lets the replica of a move join only when its old records are synced.
        if local.replica().arrival != v1::Arrival::None {
            local.flush();
        }
        return high_watermark;
    }
    if log.durable_end < high_watermark && local.volume().is_offset_store(partition) {
        match local.volume_mut().change(partition, LogChange::Sync) {
            Ok(Progress::InJob) => {}
            Ok(Progress::Done) => return high_watermark,
            Err(error) => {
                local.context().report_disk_error("the node can't sync a log", &error);
                local.check_failed();
                return high_watermark;
            }
        }
    } else {
        local.flush();
    }
    local.volume().log(partition).map_or(Offset::ZERO, |log| log.durable_end).min(high_watermark)
}

/// Appends the leader's batches. Returns whether it succeeded.
pub(crate) fn append_copy(local: &mut LocalLog<'_>, accounts: &mut RoomAccounts, copied: Copied) -> bool {
    let partition = &local.partition();
    let (now, wall_ms) = (local.now(), local.context().cluster_ms());
    let bytes = saturate::<u64>(copied.batches.len());
    if local.volume_mut().prepare_copy_soon(partition, &copied, now, wall_ms) {
        // The follower fetches these batches again.
        return false;
    }
    let appended = local.volume_mut().append_as_follower(partition, copied, now, wall_ms);
    appended.inspect_err(|error| append_failed(local, error)).is_ok()
        && appended_as_follower(local, accounts, bytes)
}

fn appended_as_follower(local: &mut LocalLog<'_>, accounts: &mut RoomAccounts, bytes: u64) -> bool {
    let partition = &local.partition();
    let replica = local.replica_mut();
    replica.tracked.stored_bytes += bytes;
    accounts.kept.appended(partition, bytes);
    replica.paused_until = Duration::ZERO;
    accounts.note(local.all_logs(), *partition);
    if local.counts_only_synced(partition) {
        return local.flush();
    }
    local.settle_soon();
    true
}

fn append_failed(local: &mut LocalLog<'_>, error: &AppendError) {
    let partition = &local.partition();
    let now = local.now();
    let replica = local.replica_mut();
    match error {
        AppendError::OutOfSpace { .. } => replica.paused_until = now + FULL_PAUSE,
        AppendError::NotContiguous { .. } => {}
        AppendError::VolumeFailed { .. } => {
            replica.fetch_not_before = now + BROKEN_PAUSE;
            local.check_failed();
        }
        AppendError::Later { .. }
        | AppendError::Temporary(_)
        | AppendError::StaleEpoch { .. }
        | AppendError::NotFound => {
            replica.fetch_not_before = now + REFUSED_PAUSE;
        }
        AppendError::OutOfOrderSequence { .. }
        | AppendError::ProducerFenced
        | AppendError::UnknownProducer
        | AppendError::TooManyProducers
        | AppendError::TransactionOpen { .. }
        | AppendError::TransactionsUnknown
        | AppendError::Corrupt(_)
        | AppendError::TooLarge { .. }
        | AppendError::OffsetsExhausted => {
            replica.fetch_not_before = now + BROKEN_PAUSE;
            local.context().report(
                partition.to_string(),
                "the replica can't store records from its leader",
                &error.to_string(),
            );
        }
    }
}

fn step_failed(local: &mut LocalLog<'_>, error: &DiskError) {
    let pause = if matches!(error, DiskError::OutOfSpace { .. }) { FULL_PAUSE } else { BROKEN_PAUSE };
    local.replica_mut().fetch_not_before = local.now() + pause;
    local.context().report_disk_error("the replica can't store records from its leader", error);
    local.check_failed();
}

/// State of a replica. A controller asks for it before an election that may lose records.
pub(crate) fn replica_state(logs: &LocalLogs, partition: &PartitionId) -> Option<v1::StandingResponse> {
    let log = logs.volume().log(partition)?;
    let high_watermark = match logs.replicas().get(partition).map(|replica| &replica.role) {
        Some(Role::Leads(leader)) => leader.high_watermark(),
        Some(Role::Idle | Role::Follows(_)) | None => log.high_watermark,
    };
    Some(v1::StandingResponse {
        held: true,
        last_epoch: logs.last_record_epoch(partition, &log).map_or(0, |epoch| epoch.0),
        log_start: log.log_start.get(),
        log_end: log.log_end.get(),
        durable_end: log.durable_end.get(),
        high_watermark: high_watermark.get(),
        cache_lost: doubts::is_uncertain(logs, partition),
        ..v1::StandingResponse::default()
    })
}

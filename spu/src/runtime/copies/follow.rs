//! The follower's side of replication: positions for the next fetch, and the handling of its answer.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, SpuId};
use plimsoll_proto::v1::{self, Reason, replica_batches};
use plimsoll_storage::fs::DiskError;
use plimsoll_storage::log::{AppendError, Copied, LogView};
use plimsoll_storage::volume::{Backlog, LogChange};

use crate::replica::{Asked, EpochEnd, FollowerStep, LeaderAnswer, StopReason};
use crate::runtime::replica::{Role, epoch_lookup};
use crate::runtime::work::{offset, partition_of};
use crate::runtime::worker::Worker;

/// Pause of one partition after its leader has refused it.
pub(super) const REFUSED_PAUSE: Duration = Duration::from_millis(100);
/// Pause of one partition if its volume had no room.
pub(super) const FULL_PAUSE: Duration = Duration::from_millis(500);
/// Pause after an error that will probably last.
const BROKEN_PAUSE: Duration = Duration::from_secs(5);

/// The end of a log, from the fields of a message.
fn place(log_end: u64, last_epoch: u32) -> Asked {
    Asked { log_end: offset(log_end), last_epoch: (last_epoch > 0).then_some(LeaderEpoch(last_epoch)) }
}

impl Worker {
    /// Gives fetchers their positions, unless the page cache may take no more records.
    pub(in crate::runtime) fn answer_fetchers(&mut self) {
        if self.volume.backlog() == Backlog::Full {
            return self.pending.fetchers.retain(|(_, reply)| !reply.is_closed());
        }
        for (leader, reply) in std::mem::take(&mut self.pending.fetchers) {
            // Sending fails if the fetcher no longer waits.
            drop(reply.send(self.positions(leader)));
        }
    }

    /// Positions of the replicas that follow `leader` and may fetch now.
    pub(in crate::runtime) fn positions(&self, leader: SpuId) -> Vec<v1::ReplicaPosition> {
        let now = self.now();
        let facts = self.volume.facts();
        if facts.failure.is_some() {
            // Records beyond the durable end of a failed device do not count, not even for the leader.
            return Vec::new();
        }
        let level = v1::DiskLevel::from(facts.level).into();
        let follows = |(partition, replica): (&PartitionId, &crate::runtime::replica::Replica)| {
            let Role::Follows(follower) = &replica.role else { return None };
            if follower.leader != leader || follower.stopped.is_some() || replica.fetch_not_before > now {
                return None;
            }
            if replica.is_end_unknown {
                return None;
            }
            // More records would keep the durable end behind the leader's high watermark.
            let awaits_sync = replica.complete_at.is_some();
            let log = self.followed_log(partition)?;
            let is_lent = self.volume.is_lent(partition);
            let trim = follower.trim.filter(|request| request.to() > log.log_start && !is_lent);
            let is_full = replica.paused_until > now || self.waits_for_trim(trim);
            let area = self.volume.offsets_room(partition).map(|room| room.size);
            Some(v1::ReplicaPosition {
                area_bytes: area.map_or(0, |area| area.bytes),
                area_reach_bytes: area.map_or(0, |area| area.reach_bytes),
                topic_id: partition.topic_id.to_bytes(),
                partition: partition.index,
                leader_epoch: follower.epoch.0,
                log_end: log.log_end.get(),
                durable_end: log.durable_end.get(),
                last_epoch: self.last_record_epoch(partition, &log).map_or(0, |epoch| epoch.0),
                level,
                paused: is_full || awaits_sync || is_lent,
                incomplete: log.damaged,
                has_more: follower.has_more,
                cleaned: None,
                trim_to: trim.map_or(0, |request| request.to().get()),
                trim_age_ms: trim
                    .map_or(0, |request| u64::try_from(request.age().as_millis()).unwrap_or(u64::MAX)),
            })
        };
        self.replicas.iter().filter_map(follows).collect()
    }

    /// Takes the leader's answer, partition by partition.
    pub(in crate::runtime) fn on_replicated(
        &mut self,
        leader: SpuId,
        asked: &[v1::ReplicaPosition],
        answers: Vec<v1::ReplicaBatches>,
    ) {
        let asked: BTreeMap<PartitionId, Asked> = asked
            .iter()
            .filter_map(|position| {
                let asked = place(position.log_end, position.last_epoch);
                Some((partition_of(&position.topic_id, position.partition)?, asked))
            })
            .collect();
        for answer in answers {
            let partition = partition_of(&answer.topic_id, answer.partition);
            if let Some(partition) = partition.filter(|_| answer.area_wanted_bytes > 0) {
                self.volume.follow_offsets_growth(&partition, answer.area_wanted_bytes);
            }
            if let Some((partition, asked)) = partition.and_then(|id| Some((id, *asked.get(&id)?))) {
                self.follow(leader, &partition, asked, answer);
            }
        }
    }

    fn follow(&mut self, leader: SpuId, partition: &PartitionId, asked: Asked, answer: v1::ReplicaBatches) {
        let now = self.now();
        let Some(replica) = self.replicas.get_mut(partition) else { return };
        let Role::Follows(follower) = &mut replica.role else { return };
        if follower.leader != leader
            || follower.epoch.0 != answer.leader_epoch
            || self.volume.is_lent(partition)
        {
            return;
        }
        replica.complete_since = replica.complete_since.max(LeaderEpoch(answer.complete_since));
        let (leader_start, high_watermark) = (offset(answer.log_start), offset(answer.high_watermark));
        // Only a decision to delete records moves a log start. A leader of an older version may report the
        // start of the first file that it found, even if earlier files were lost.
        let decided = answer.log_start_decided || self.volume.is_offset_store(partition);
        let log_start = if decided { leader_start } else { Offset::ZERO };
        let committed_max = high_watermark.max(offset(answer.epoch_start));
        replica.follows_doubt =
            answer.complete_since == answer.leader_epoch && answer.high_watermark <= answer.epoch_start;
        let mut unproven = None;
        follower.has_more = false;
        let told = match answer.result {
            Some(replica_batches::Result::Batches(batches)) => LeaderAnswer::Batches(batches),
            Some(replica_batches::Result::Diverging(end)) => {
                unproven = end.unproven;
                LeaderAnswer::Diverging(EpochEnd {
                    epoch: LeaderEpoch(end.epoch),
                    end: offset(end.end_offset),
                })
            }
            Some(replica_batches::Result::Error(detail)) if detail.reason() == Reason::OffsetTrimmed => {
                if detail.lost {
                    LeaderAnswer::Lost(offset(detail.log_start))
                } else {
                    LeaderAnswer::Trimmed
                }
            }
            Some(replica_batches::Result::Error(_) | replica_batches::Result::StartAfresh(_)) | None => {
                replica.fetch_not_before = now + REFUSED_PAUSE;
                return;
            }
        };
        let batches = matches!(told, LeaderAnswer::Batches(_));
        // After one truncation the log may still differ from the leader's, so the leader's ends say nothing about it.
        let continues = !matches!(told, LeaderAnswer::Diverging(_));
        if batches && self.volume.is_offset_store(partition) {
            // An offset store is a ring. First trim it as the leader did, so that the new records fit.
            self.follow_ends(partition, high_watermark, log_start);
            if self.volume.is_lent(partition) {
                return;
            }
        }
        if unproven
            .is_some_and(|leader| self.keeps_its_records(partition, leader, (high_watermark, log_start)))
        {
            return;
        }
        let Some(own) = self.own_log(partition) else { return };
        let Some(replica) = self.replicas.get_mut(partition) else { return };
        let Role::Follows(follower) = &mut replica.role else { return };
        let step = follower.on_answer(own, asked, told, leader_start, epoch_lookup(&self.volume, partition));
        let step = step.map(|step| self.protect(partition, step));
        let has_failed = step.is_some_and(|step| match step {
            FollowerStep::Append(batches) => {
                !self.append_copy(partition, Copied::from_wire(batches, answer.appended_ms))
            }
            other => !self.take_step(partition, other),
        });
        if continues && !has_failed && !self.volume.is_lent(partition) {
            self.follow_ends(partition, high_watermark, log_start);
            self.compare_with_committed(partition, committed_max);
        }
    }

    /// Returns whether the follower ignores a truncation, because its leader may be an old copy. It then asks to take over,
    /// or first for a place in the in-sync set.
    fn keeps_its_records(
        &mut self,
        partition: &PartitionId,
        leader: v1::UnprovenLog,
        (high_watermark, log_start): (Offset, Offset),
    ) -> bool {
        let (image, now) = (self.shared.image(), self.now());
        let may_take_over = self.may_take_over(&image, partition);
        let is_whole = self.volume.log(partition).is_some_and(|log| !log.damaged);
        let may_join = leader.invites && is_whole && self.can_wait_to_lead(&image, partition);
        let Some((own, replica)) = self.own_log(partition).zip(self.replicas.get_mut(partition)) else {
            return false;
        };
        let Role::Follows(follower) = &mut replica.role else { return false };
        let (began, lookup) =
            (place(leader.log_end, leader.last_epoch), epoch_lookup(&self.volume, partition));
        if may_take_over {
            let stop = follower.doubt_leader(own, (began, high_watermark), lookup);
            return stop.map(|stop| self.take_step(partition, stop)).is_some();
        }
        follower.has_more = follower.extends(own, began, lookup) && may_join;
        if !follower.has_more {
            return false;
        }
        replica.fetch_not_before = now + REFUSED_PAUSE;
        // As the next leader it must not bring back records that were deleted.
        self.follow_ends(partition, high_watermark, log_start);
        true
    }

    /// Takes the leader's high watermark and log start, once its batches are appended. Before that, syncs
    /// records that need it, because the next fetch reports the durable end.
    fn follow_ends(&mut self, partition: &PartitionId, high_watermark: Offset, log_start: Offset) {
        let claimed = self.sync_what_was_left(partition, high_watermark);
        let Some(own) = self.own_log(partition) else { return };
        let Some(Role::Follows(follower)) = self.replicas.get(partition).map(|replica| &replica.role) else {
            return;
        };
        for step in follower.after_append(own, claimed, log_start) {
            self.take_step(partition, step);
        }
        self.serve_waiting_fetches(partition);
    }

    /// Notes that the records up to `committed_max` may be committed, and no later ones.
    fn compare_with_committed(&mut self, partition: &PartitionId, committed_max: Offset) {
        self.share_doubt(partition);
        let has_all = self.followed_log(partition).is_some_and(|log| log.log_end >= committed_max);
        if let Some(replica) = self.replicas.get_mut(partition).filter(|_| has_all) {
            replica.complete_at.get_or_insert(committed_max);
            self.end_doubts(partition);
        }
    }

    /// A follower that was behind has no more than its leader, even if it has never restarted.
    fn share_doubt(&mut self, partition: &PartitionId) {
        let is_new = self.replicas.get(partition).is_some_and(|own| own.follows_doubt && !own.is_unproven);
        if is_new && !self.counts_as_complete(&self.shared.image(), partition) {
            self.replicas.entry(*partition).and_modify(|replica| replica.is_unproven = true);
        }
    }

    /// Ends all doubts about a follower that has caught up, as soon as its records count.
    pub(in crate::runtime) fn end_doubts(&mut self, partition: &PartitionId) {
        let Some((replica, log)) = self.replicas.get_mut(partition).zip(self.volume.log(partition)) else {
            return;
        };
        let counted = if replica.flush_ack() { log.durable_end } else { log.log_end };
        if replica.complete_at.take_if(|end| *end <= counted).is_none() {
            return;
        }
        replica.is_unproven &= replica.follows_doubt;
        self.copies.doubts.unsure.remove(partition);
        self.forget_late_member(partition);
        self.copies.doubts.lost_ends.remove(partition);
        if self.copies.doubts.cache_lost.remove(partition) {
            self.volume.offsets_repaired(partition);
            self.tell(partition, "the replica has caught up; it may have lacked records");
        }
    }

    /// If only synced records count, syncs records that an earlier run left unsynced. No append would do that
    /// while the leader accepts no records, because it lacks in-sync replicas.
    ///
    /// Returns the offset up to which the replica may claim to have the committed records. An offset store that is behind
    /// takes no records before the sync has ended, because it must follow each trim to have room.
    fn sync_what_was_left(&mut self, partition: &PartitionId, high_watermark: Offset) -> Offset {
        let counts = self.replicas.get(partition).is_some_and(crate::runtime::replica::Replica::flush_ack);
        let left = self.volume.log(partition).filter(|log| log.durable_end < log.log_end);
        let Some(log) = left.filter(|_| counts && !self.disk.failed) else { return high_watermark };
        if log.durable_end < high_watermark && self.volume.is_offset_store(partition) {
            if !self.volume.change_soon(partition, LogChange::Sync) {
                self.sync(partition);
                return high_watermark;
            }
        } else {
            self.flush(partition);
        }
        self.volume.log(partition).map_or(Offset::ZERO, |log| log.durable_end).min(high_watermark)
    }

    /// Does an exclusive job, or lets a job begin it.
    pub(super) fn change(&mut self, partition: &PartitionId, change: LogChange) -> Result<(), DiskError> {
        let log_end = self.volume.log(partition).map(|log| log.log_end);
        if self.volume.change_soon(partition, change) {
            let keeps_end = matches!(change, LogChange::Trim(to) if Some(to) <= log_end);
            self.replicas.entry(*partition).and_modify(|replica| replica.is_end_unknown = !keeps_end);
            return Ok(());
        }
        match change {
            LogChange::Truncate(to) => self.volume.truncate_tail(partition, to),
            LogChange::SetAside(to) => self.volume.set_aside(partition, to),
            LogChange::Trim(to) => self.volume.trim_head(partition, to).map(drop),
            LogChange::Skip(to) => self.volume.skip(partition, to),
            LogChange::Sync => self.volume.sync(partition).map(drop),
        }
    }

    /// Takes the result of a job that has changed a log.
    pub(in crate::runtime) fn on_changed(
        &mut self,
        partition: &PartitionId,
        result: Result<(), AppendError>,
    ) {
        self.disk.reported_at = None;
        if let Some(replica) = self.replicas.get_mut(partition) {
            replica.is_end_unknown &= self.volume.is_lent(partition);
        }
        if self.is_repairing(partition) {
            self.on_repaired(result);
        } else if let Err(AppendError::Temporary(error)) = result
            && self.replicas.get(partition).is_some_and(|replica| matches!(replica.role, Role::Follows(_)))
        {
            self.follower_step_failed(partition, &error);
        }
        if self.volume.damaged(partition).next().is_some() {
            self.note_damage(*partition, false);
        }
        self.check_surplus(partition);
    }

    /// Carries out a step. Returns whether it succeeded.
    fn take_step(&mut self, partition: &PartitionId, step: FollowerStep) -> bool {
        let now = self.now();
        let done = match step {
            FollowerStep::Append(batches) => return self.append_copy(partition, batches.into()),
            FollowerStep::TruncateTail(to) => {
                tracing::debug!(%partition, %to, "the replica truncates its log");
                self.tell(partition, "the replica removed records that its leader does not have");
                self.disk.reported_at = None;
                self.change(partition, LogChange::Truncate(to))
            }
            FollowerStep::SetAside(to) => self.set_aside(partition, to),
            FollowerStep::Restart(at) => {
                tracing::debug!(%partition, log_start = %at, "the replica restarts its log");
                self.tell(
                    partition,
                    "the replica restarts its log at the first offset that the leader still has",
                );
                self.change(partition, LogChange::Trim(at))
            }
            FollowerStep::Skip(to) => {
                self.tell(partition, "the replica skipped records that no replica has");
                let skipped = self.change(partition, LogChange::Skip(to));
                self.note_damage(*partition, false);
                skipped
            }
            FollowerStep::HighWatermark(to) => {
                self.volume.set_high_watermark(partition, to);
                self.volume.keep_high_watermark(partition);
                Ok(())
            }
            FollowerStep::TrimHead(to) => self.change(partition, LogChange::Trim(to)),
            FollowerStep::Stop(reason) => {
                if let Some(replica) = self.replicas.get_mut(partition) {
                    replica.stopped_at = now;
                }
                // Once it has taken over, it must not leave the lead to a copy of the shorter log.
                self.copies.doubts.unsure.remove(partition);
                if matches!(reason, StopReason::LeaderMayBeOld { .. }) {
                    self.tell(
                        partition,
                        "the replica has more records than its restarted leader, and asks to lead",
                    );
                    return false;
                }
                self.copies.replica_stops += 1;
                tracing::error!(%partition, %reason, "the replica stopped, because its records differ from those of the leader");
                return false;
            }
        };
        match done {
            Ok(()) => true,
            Err(error) => {
                self.follower_step_failed(partition, &error);
                false
            }
        }
    }

    /// Appends the leader's batches. Returns whether it succeeded.
    fn append_copy(&mut self, partition: &PartitionId, copied: Copied) -> bool {
        let (now, wall_ms) = (self.now(), self.cluster_ms());
        let bytes = u64::try_from(copied.batches.len()).unwrap_or(u64::MAX);
        if self.volume.prepare_copy_soon(partition, &copied, now, wall_ms) {
            // The follower fetches these batches again.
            return false;
        }
        let appended = self.volume.append_as_follower(partition, copied, now, wall_ms);
        appended.inspect_err(|error| self.follower_append_failed(partition, error)).is_ok()
            && self.appended_as_follower(partition, bytes)
    }

    fn appended_as_follower(&mut self, partition: &PartitionId, bytes: u64) -> bool {
        let Some(replica) = self.replicas.get_mut(partition) else { return false };
        replica.tracked.stored_bytes += bytes;
        replica.paused_until = Duration::ZERO;
        if replica.flush_ack() {
            return self.flush(partition);
        }
        self.pending.dirty.insert(*partition);
        true
    }

    fn follower_append_failed(&mut self, partition: &PartitionId, error: &AppendError) {
        let now = self.now();
        let Some(replica) = self.replicas.get_mut(partition) else { return };
        match error {
            AppendError::OutOfSpace { .. } => replica.paused_until = now + FULL_PAUSE,
            AppendError::NotContiguous { .. } => {}
            AppendError::VolumeFailed { .. } => {
                replica.fetch_not_before = now + BROKEN_PAUSE;
                self.check_failed();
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
            | AppendError::Corrupt(_)
            | AppendError::TooLarge { .. }
            | AppendError::OffsetsExhausted => {
                replica.fetch_not_before = now + BROKEN_PAUSE;
                self.report(
                    partition.to_string(),
                    "the replica can't store records from its leader",
                    &error.to_string(),
                );
            }
        }
    }

    fn follower_step_failed(&mut self, partition: &PartitionId, error: &DiskError) {
        let pause = if matches!(error, DiskError::OutOfSpace { .. }) { FULL_PAUSE } else { BROKEN_PAUSE };
        let until = self.now() + pause;
        if let Some(replica) = self.replicas.get_mut(partition) {
            replica.fetch_not_before = until;
        }
        self.report_disk_error("the replica can't store records from its leader", error);
        self.check_failed();
    }

    /// Epoch of the last record; `None` for an empty log. The log may also know later epochs, in which a
    /// former leader wrote no record. They say nothing about its content.
    pub(in crate::runtime) fn last_record_epoch(
        &self,
        partition: &PartitionId,
        log: &LogView,
    ) -> Option<LeaderEpoch> {
        let mut last = log.last_epoch.filter(|_| log.log_start < log.log_end)?;
        while let Some(before) = last.0.checked_sub(1).map(LeaderEpoch) {
            match self.volume.epoch_end(partition, before) {
                Some((epoch, end)) if end >= log.log_end => last = epoch,
                Some(_) | None => break,
            }
        }
        Some(last)
    }

    /// State of a replica. A controller asks for it before an election that may lose records.
    pub(in crate::runtime) fn standing(&self, partition: &PartitionId) -> Option<v1::StandingResponse> {
        let log = self.volume.log(partition)?;
        let high_watermark = match self.replicas.get(partition).map(|replica| &replica.role) {
            Some(Role::Leads(leader)) => leader.high_watermark(),
            Some(Role::Idle | Role::Follows(_)) | None => log.high_watermark,
        };
        Some(v1::StandingResponse {
            held: true,
            last_epoch: self.last_record_epoch(partition, &log).map_or(0, |epoch| epoch.0),
            log_start: log.log_start.get(),
            log_end: log.log_end.get(),
            durable_end: log.durable_end.get(),
            high_watermark: high_watermark.get(),
            cache_lost: self.is_uncertain(partition),
            ..v1::StandingResponse::default()
        })
    }

    /// Returns whether the replica may have lost records, with its page cache or through a failed sync.
    pub(in crate::runtime) fn is_uncertain(&self, partition: &PartitionId) -> bool {
        let sync_failed = || self.volume.log(partition).is_some_and(|log| log.sync_failed);
        self.disk.failed || self.copies.doubts.cache_lost.contains(partition) || sync_failed()
    }
}

//! The leader's side of replication: answers to followers, and proposals for the in-sync set.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionEpoch, PartitionId, SpuId};
use plimsoll_proto::v1::{self, ErrorDetail, Reason, replica_batches};
use plimsoll_storage::log::LogView;
use plimsoll_storage::offsets::StoreSize;
use tokio::sync::oneshot;

use super::tombstones::hear_report;
use super::trims::trim_as_asked;
use crate::replica::{Demand, LogEnds, Position, Proposal, ProposalOutcome, ReportedPosition, Share};
use crate::runtime::convert::offset;
use crate::runtime::messages::work::{FollowerPosition, ReplicateAnswer, ReplicateWork};
use crate::runtime::refusal;
use crate::runtime::request::{ChangeInSync, ControlRequest};
use crate::runtime::shared::Shared;
use crate::runtime::worker::accounts::RoomAccounts;
use crate::runtime::worker::logs::replica::{Replica, Replicas, Role, epoch_lookup};
use crate::runtime::worker::logs::waiting_followers::AnswerHeader;
use crate::runtime::worker::logs::{LocalLog, LocalLogs};
use crate::runtime::worker::records::acks::committed;
use crate::runtime::worker::records::fresh::FreshBatches;
use crate::runtime::worker::records::offsets::Offsets;
use crate::runtime::worker::records::reads::Reads;

/// The controllers' answer to a proposed in-sync set: the leader's epoch, the version that it expected, and the outcome.
pub(crate) type ProposalAnswer = (PartitionId, LeaderEpoch, PartitionEpoch, ProposalOutcome);

/// The replicas of a volume that lead.
#[derive(Default)]
pub(crate) struct Leaders {
    /// Proposed in-sync sets that the controllers have not answered yet.
    proposals: FuturesUnordered<BoxFuture<'static, ProposalAnswer>>,
    /// Number of answers to followers so far.
    answers: u64,
}

impl Leaders {
    /// Answers a follower's fetch from the replicas on this volume. The watcher of the fetch is told when a partition changes
    /// that had nothing to send.
    pub(crate) fn on_replicate(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        reads: &mut Reads,
        offsets: &mut Offsets,
        fresh: &FreshBatches,
        work: ReplicateWork,
    ) {
        let ReplicateWork { spu, incarnation, positions, bytes_max, may_keep, has_kept, watcher, reply } =
            work;
        let mut answer = ReplicateAnswer::default();
        let (mut any_live, mut demands) = (has_kept, Vec::new());
        // The partitions whose high watermarks this fetch has moved.
        let mut moved = Vec::new();
        // Records get at least the other half.
        let mut for_producers = bytes_max.div_ceil(2).max(1);
        let follower = |position: &v1::ReplicaPosition| match position.arrival() {
            v1::Arrival::Future => spu.twin(),
            v1::Arrival::Added | v1::Arrival::None => spu,
        };
        for (at, asked) in positions.iter().enumerate() {
            let spu = follower(&asked.position);
            let (mut one, demand) =
                replicate_one(logs, accounts, &mut moved, offsets, (spu, incarnation), asked, at);
            add_producers(logs, asked, &mut one, &mut for_producers);
            answer.ready |= one.result.is_some() || !one.producers.is_empty();
            any_live |= demand.is_some_and(|(_, live)| live);
            demands.extend(demand.and_then(|(demand, _)| demand));
            answer.partitions.push(one);
        }
        // The write before the first acknowledgement serves all of them.
        moved.iter().for_each(|partition| logs.volume_mut().note_high_watermark(partition));
        for partition in &moved {
            logs.local(partition).iter_mut().for_each(|local| committed(local, reads));
        }
        self.answers = self.answers.saturating_add(1);
        let taken: usize = answer.partitions.iter().map(|one| one.producers.len()).sum();
        let mut share = Share::new(bytes_max.saturating_sub(taken), any_live, demands);
        while let Some((demand, bytes)) = share.next_demand() {
            let Some(FollowerPosition { partition, position, .. }) = positions.get(demand.at) else {
                continue;
            };
            let Some(result) = self.batches_for(logs, fresh, follower(position), partition, position, bytes)
            else {
                continue;
            };
            if let replica_batches::Result::Batches(batches) = &result {
                share.took(demand, batches.len());
            }
            answer.ready = true;
            if let Some(one) = answer.partitions.get_mut(demand.at) {
                one.result = Some(result);
                one.appended_ms = logs.volume().appended_ms(partition, offset(position.log_end)).unwrap_or(0);
            }
        }
        // The other partitions get an empty answer. The follower's progress in them was counted above.
        for (one, asked) in
            answer.partitions.iter_mut().zip(&positions).filter(|(one, _)| one.result.is_none())
        {
            one.result = Some(replica_batches::Result::Batches(bytes::Bytes::new()));
            let spu = follower(&asked.position);
            // A paused follower has no room for new records, or is throttled.
            let takes_records =
                !asked.position.paused && logs.leader(&asked.partition).is_some_and(|it| it.serves(spu));
            if let Some(local) = &mut logs.local(&asked.partition)
                && let Some(told) = told(local).filter(|_| takes_records)
            {
                local.replica_mut().waiting_followers.add(&watcher, told);
                one.kept = may_keep && let_rest(local, spu, asked);
            }
        }
        // Sending fails if the follower has disconnected. It will ask again.
        drop(reply.send(answer));
    }

    /// `None` while a job brings the records from the device.
    fn batches_for(
        &self,
        logs: &mut LocalLogs,
        fresh: &FreshBatches,
        spu: SpuId,
        partition: &PartitionId,
        position: &v1::ReplicaPosition,
        bytes: usize,
    ) -> Option<replica_batches::Result> {
        let from = offset(position.log_end);
        let log = logs.volume().log(partition);
        let log_end = log.map_or(from, |log| log.log_end);
        let fresh = fresh.read((*partition, LeaderEpoch(position.leader_epoch)), (from, log_end), bytes);
        // An answer has one time for the age of all its batches.
        let is_of_one_time =
            |last| logs.volume().appended_ms(partition, last) == logs.volume().appended_ms(partition, from);
        let is_whole = log.is_some_and(|log| !log.damaged && log.log_start <= from);
        let read = match fresh.filter(|(_, last)| is_whole && is_of_one_time(*last)) {
            Some((batches, _)) => Ok(batches),
            None if logs.volume_mut().read_soon(partition, from, bytes) => return None,
            None => logs.volume_mut().read(partition, from, log_end, bytes),
        };
        Some(match read {
            Ok(batches) => {
                if let Some(leader) = logs.leader_mut(partition) {
                    leader.on_served(spu, self.answers);
                }
                replica_batches::Result::Batches(batches)
            }
            Err(error) => {
                logs.check_failed();
                replica_batches::Result::Error(logs.context().place.read_error(&error, log))
            }
        })
    }

    /// Lets the leaders among the `watched` replicas propose changes of their in-sync sets: members that lag leave, and
    /// followers that have caught up join.
    pub(crate) fn tick(&mut self, logs: &mut LocalLogs, watched: &[PartitionId], now: Duration) {
        if logs.volume().facts().failure.is_some() {
            return;
        }
        for partition in watched {
            let Some(leader) = logs.leader_mut(partition) else { continue };
            let (proposal, epoch) = (leader.tick(now), leader.term().epoch);
            if leader.needs_ticks(now) {
                logs.volume_mut().watchlist().watch(*partition);
            }
            if let Some(proposal) = proposal {
                self.propose(logs, *partition, epoch, &proposal);
            }
        }
    }

    fn propose(&mut self, logs: &LocalLogs, partition: PartitionId, epoch: LeaderEpoch, proposal: &Proposal) {
        let image = logs.context().image();
        let incarnation_of = |spu: &SpuId| {
            let node = image.spus.get(spu).or_else(|| image.spus.get(&spu.twin()));
            node.map_or(Incarnation(0), |info| Incarnation(info.incarnation))
        };
        let expected = proposal.partition_epoch;
        let (answer, answered) = oneshot::channel();
        let request = ControlRequest::ChangeInSync(ChangeInSync {
            partition,
            incarnation: logs.context().incarnation().unwrap_or_default(),
            leader_epoch: epoch,
            partition_epoch: expected,
            in_sync: proposal.in_sync.iter().map(|spu| (*spu, incarnation_of(spu))).collect(),
            reason: proposal.reason.clone(),
            answer,
        });
        // If the queue is full, the request is dropped together with `answer`. The result is then unknown,
        // and the leader proposes again later.
        logs.context().ask_controllers(request);
        self.proposals.push(Box::pin(async move {
            let outcome = match answered.await {
                Ok(response) if response.applied => ProposalOutcome::Applied,
                Ok(response) => {
                    ProposalOutcome::Rejected { partition_epoch: PartitionEpoch(response.partition_epoch) }
                }
                Err(_) => ProposalOutcome::Unknown,
            };
            (partition, epoch, expected, outcome)
        }));
    }

    /// Waits for the next answer to a proposal. Returns `None` if no proposal is in flight. Cancel safe.
    pub(crate) async fn next_answer(&mut self) -> Option<ProposalAnswer> {
        self.proposals.next().await
    }
}

pub(crate) fn on_proposal(
    replicas: &mut Replicas,
    (partition, epoch, expected, outcome): ProposalAnswer,
    now: Duration,
) {
    let leader = replicas.get_mut(&partition).and_then(Replica::leader_mut);
    if let Some(leader) = leader.filter(|leader| leader.term().epoch == epoch) {
        leader.on_proposal(expected, outcome, now);
    }
}

/// Must be called when a log may have changed. Its waiting followers get the change with their next answers.
pub(crate) fn update_followers(local: &mut LocalLog<'_>) {
    let partition = local.partition();
    if !local.replica().waiting_followers.is_empty()
        && let Some(news) = told(local)
    {
        local.replica_mut().waiting_followers.update(partition, news);
    }
}

fn told(local: &LocalLog<'_>) -> Option<AnswerHeader> {
    let replica = local.replica();
    let log = local.volume().log(&local.partition())?;
    let Role::Leads(leader) = &replica.role else { return None };
    let bounds = replica.cleaning_reports.bounds();
    Some(AnswerHeader { log_start: log.log_start, high_watermark: leader.high_watermark(), bounds })
}

/// Returns whether the leader keeps a position for which it has no records.
fn let_rest(local: &mut LocalLog<'_>, spu: SpuId, asked: &FollowerPosition) -> bool {
    let FollowerPosition { partition, position, is_kept } = asked;
    let (_, volume, replica) = local.split();
    // Offset stores report their sizes all the time.
    let has_no_more_to_say =
        position.trim_to == 0 && !position.lacks_producers && !volume.is_offset_store(partition);
    !is_kept
        && has_no_more_to_say
        && volume.log(partition).is_some_and(|log| log.log_end.get() == position.log_end)
        && replica.leader_mut().is_some_and(|leader| leader.let_rest(spu))
}

/// Returns the answer without batches. If the follower's log continues the leader's, also returns whether
/// the partition is live (see [`Share`]), and the [`Demand`] if there are records to send.
fn replicate_one(
    logs: &mut LocalLogs,
    accounts: &mut RoomAccounts,
    moved: &mut Vec<PartitionId>,
    offsets: &mut Offsets,
    (spu, incarnation): (SpuId, Incarnation),
    asked: &FollowerPosition,
    at: usize,
) -> (v1::ReplicaBatches, Option<(Option<Demand>, bool)>) {
    let FollowerPosition { partition, position, .. } = asked;
    logs.volume_mut().watchlist().watch(*partition);
    if position.room() == v1::ReplicaRoom::Stopped {
        accounts.refusals.note_on_follower(*partition, spu, &position.refusal);
    }
    let mut answer = v1::ReplicaBatches {
        topic_id: partition.topic_id.to_bytes(),
        partition: partition.index,
        leader_epoch: position.leader_epoch,
        // In this version only retention, reclaim and operators move the start of a log.
        log_start_decided: true,
        ..v1::ReplicaBatches::default()
    };
    let mut wanted = None;
    match compare(logs, moved, (spu, incarnation), asked, &mut answer) {
        Ok(Compared::Diverging(diverging)) => {
            answer.result = Some(replica_batches::Result::Diverging(diverging));
        }
        Ok(Compared::Continues) => {
            let local = &mut logs.local(partition).expect("it was compared a moment ago");
            answer.result = hear_report(local, spu, position, &mut answer);
            if answer.result.is_none() {
                trim_as_asked(local, &accounts.spill, position, &mut answer);
                wanted = demand(logs, spu, partition, position, at);
            }
        }
        Err(detail) => answer.result = Some(replica_batches::Result::Error(detail)),
    }
    if let Some(room) = logs.volume().offsets_room(partition).filter(|_| wanted.is_some()) {
        let size = StoreSize { bytes: position.area_bytes, reach_bytes: position.area_reach_bytes };
        offsets.heard(*partition, spu, size, logs.now());
        answer.area_wanted_bytes = room.wanted_bytes;
        // The follower would refuse the batches. Nodes of earlier versions tell no size.
        if (1..room.needed_bytes).contains(&size.bytes) {
            wanted = wanted.map(|(_, live)| (None, live));
        }
    }
    (answer, wanted)
}

/// Tells a follower which producers wrote before, if it must restart its log or has missed batches. When no bytes are left, it
/// must ask again.
fn add_producers(
    logs: &LocalLogs,
    FollowerPosition { partition, position, .. }: &FollowerPosition,
    answer: &mut v1::ReplicaBatches,
    bytes_left: &mut usize,
) {
    let log = || logs.volume().transactions(partition);
    let producers = match &mut answer.result {
        Some(replica_batches::Result::Error(detail)) if detail.reason() == Reason::OffsetTrimmed => {
            if *bytes_left == 0 && log().is_some() {
                *detail = refusal::busy("logs that restart");
                return;
            }
            log().map(|log| log.producers_at_start())
        }
        None if position.lacks_producers && *bytes_left > 0 => {
            log().map(|log| log.producers_at(offset(position.log_end)))
        }
        _ => None,
    };
    answer.producers = producers.unwrap_or_default();
    *bytes_left = bytes_left.saturating_sub(answer.producers.len());
}

fn demand(
    logs: &LocalLogs,
    spu: SpuId,
    partition: &PartitionId,
    position: &v1::ReplicaPosition,
    at: usize,
) -> Option<(Option<Demand>, bool)> {
    let Role::Leads(leader) = &logs.replicas().get(partition)?.role else { return None };
    let live = leader.counts(spu);
    let log_end = logs.volume().log(partition)?.log_end;
    let wants = !position.paused && leader.serves(spu) && offset(position.log_end) < log_end;
    Some((wants.then(|| Demand { at, live, served: leader.served(spu) }), live))
}

enum Compared {
    Continues,
    Diverging(v1::Diverging),
}

/// Compares the follower's log with the leader's by their epochs. If it continues the leader's log,
/// counts its progress. The caller must call [`committed`] for each partition in `moved`.
fn compare(
    logs: &mut LocalLogs,
    moved: &mut Vec<PartitionId>,
    (spu, incarnation): (SpuId, Incarnation),
    FollowerPosition { partition, position, is_kept }: &FollowerPosition,
    answer: &mut v1::ReplicaBatches,
) -> Result<Compared, ErrorDetail> {
    let now = logs.now();
    let image = logs.context().image();
    let hint = || Shared::hint(&image, partition);
    let completeness = logs.doubts().of(partition);
    let (context, volume, replicas) = logs.split();
    let not_leader = || context.not_leader(partition);
    let log = volume.log(partition).ok_or_else(not_leader)?;
    let replica = replicas.get_mut(partition).ok_or_else(not_leader)?;
    let Role::Leads(leader) = &mut replica.role else { return Err(not_leader()) };
    let epoch = leader.term().epoch;
    if position.leader_epoch != epoch.0 {
        return Err(refusal::stale_epoch(position.leader_epoch, epoch.0, hint()));
    }
    if volume.facts().failure.is_some() {
        // Records beyond the durable end of a failed device do not count.
        return Err(context.place.failed(&volume.facts()));
    }
    answer.high_watermark = leader.high_watermark().get();
    answer.log_start = log.log_start.get();
    answer.has_uploaded = replica.settings.tiering.is_some_and(|tiering| tiering.uploaded_to.get() > 0);
    answer.epoch_start = leader.epoch_start().get();
    answer.complete_since = completeness.complete_since().0;
    let level = position.level().known().unwrap_or(DiskLevel::Normal);
    // An old stream of the follower may still be open, and must not undo what the new one has told.
    if !is_kept && image.spus.get(&spu).is_none_or(|node| node.incarnation <= incarnation.0) {
        leader.on_room(spu, position.room());
    }
    let log_end = offset(position.log_end);
    let last_epoch = (position.last_epoch > 0).then_some(LeaderEpoch(position.last_epoch));
    let ends = (log.log_start, log.log_end);
    let durable_end = offset(position.durable_end).min(log_end);
    let report = ReportedPosition {
        incarnation,
        ends: LogEnds { log_end, durable_end, awaits_sync: position.awaits_sync },
        level,
        incomplete: position.incomplete,
    };
    match Position::for_leader(epoch, (log_end, last_epoch), ends, epoch_lookup(volume, partition)) {
        Position::Trimmed => {
            leader.on_level(spu, level);
            Err(refusal::trimmed(log_end, log.log_start, log.log_end))
        }
        Position::Diverging(end) => {
            leader.on_level(spu, level);
            leader.on_diverging(spu, now);
            if position.has_more {
                leader.on_offer(spu, report, now);
            }
            let invites = leader.is_in_doubt();
            let began = completeness.is_unproven().then(|| LogView { log_end: leader.epoch_start(), ..log });
            let unproven = began.map(|began| v1::UnprovenLog {
                last_epoch: logs.last_record_epoch(partition, &began).map_or(0, |epoch| epoch.0),
                log_end: began.log_end.get(),
                invites,
            });
            let at_log_start = end.epoch == LeaderEpoch(0) && end.end == log.log_start;
            Ok(Compared::Diverging(v1::Diverging {
                epoch: end.epoch.0,
                end_offset: end.end.get(),
                unproven,
                at_log_start,
            }))
        }
        Position::Continues if *is_kept => Ok(Compared::Continues),
        Position::Continues => {
            let has_moved = leader.on_fetch(spu, report, now).map_err(|stale| {
                ErrorDetail::not_written(Reason::StaleIncarnation, format!("SPU {spu}: {stale}"))
            })?;
            leader.on_durable_start(spu, position.durable_start.map(offset));
            let high_watermark = leader.high_watermark();
            answer.high_watermark = high_watermark.get();
            if has_moved {
                volume.set_high_watermark(partition, high_watermark);
                moved.push(*partition);
            }
            Ok(Compared::Continues)
        }
    }
}

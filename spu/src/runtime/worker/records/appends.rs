//! Appends the batches of producers. [`WaitingBatches`] keeps their order, and [`Admission`] decides about each:
//!
//! ```text
//!   batch --> earlier batches --> admission --> coordinator --> volume --> acknowledgement
//!     ^             |                 |              |             |
//!     +-------------+-----------------+--------------+-------------+  each step can make it wait, or refuse it
//! ```
//!
//! The volume appends a small batch at once. It queues a large one for a job, and tells the result in a later turn.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, Acks, ErrorDetail, produce_response};
use plimsoll_storage::log::{AppendError, Appended, Copied};
use plimsoll_storage::space::Refusal;

use super::acks::{Acknowledger, acknowledge};
use super::admission;
use super::fresh::FreshBatches;
use super::pace::Pace;
use super::transactions::{Answer, Verifier, writer_of};
use crate::replica::{Admission, Leader, Place, WAITING_ACKS_MAX, WaitReason, WaitingBatches};
use crate::runtime::messages::work::QueuedProduce;
use crate::runtime::meter::Stopwatch;
use crate::runtime::refusal;
use crate::runtime::request::ProduceJob;
use crate::runtime::shared::Shared;
use crate::runtime::shared::waiting_room::Seat;
use crate::runtime::worker::accounts::RoomAccounts;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::doubts;
use crate::runtime::worker::logs::replica::{AckToken, Role};

/// Longest pause of held batches while too many bytes wait for the disk. Each step of write-back ends it sooner.
const BACKLOG_PAUSE: Duration = Duration::from_millis(50);
/// Limits of the batches that wait for jobs or for the volume. Beyond them, the worker leaves new batches in its inbox.
const HELD_MAX: usize = 1024;
const HELD_BYTES_MAX: usize = 32 << 20;
/// Largest number of batches that wait for coordinators. The budgets of the sessions limit their bytes.
const UNVERIFIED_MAX: usize = 16_384;

struct HeldBatch {
    queued: QueuedProduce,
    /// Only a batch that waits for its own log has one. So it counts towards no limit that other logs need.
    _seat: Option<Seat>,
}

/// A batch that was not appended.
enum NotAppended {
    Waits(WaitReason),
    Refused(Box<ErrorDetail>),
}

impl From<ErrorDetail> for NotAppended {
    fn from(detail: ErrorDetail) -> Self {
        Self::Refused(Box::new(detail))
    }
}

/// The batches of producers on their way into the logs of one volume.
#[derive(Default)]
pub(crate) struct Appends {
    waiting: WaitingBatches<HeldBatch>,
    /// The batches in the queues of the volume, in their order. No list is empty.
    being_written: BTreeMap<PartitionId, VecDeque<QueuedProduce>>,
    /// Time of the next try to append the batches that wait for the volume.
    look_again_at: Duration,
    verifier: Verifier,
    pace: Pace,
    fresh: FreshBatches,
}

impl Appends {
    /// False while further batches must stay in the inbox of the worker.
    pub(crate) fn takes_more(&self, logs: &LocalLogs, now: Duration) -> bool {
        let for_jobs = self.waiting.load(WaitReason::Job);
        let for_volume = self.waiting.load(WaitReason::Volume);
        for_jobs.batches + for_volume.batches < HELD_MAX
            && for_jobs.bytes + for_volume.bytes < HELD_BYTES_MAX
            && self.may_append(logs, now)
    }

    /// Time at which held or queued batches may go on.
    pub(crate) fn next_deadline(&self, logs: &LocalLogs, now: Duration) -> Option<Duration> {
        if logs.volume().has_queued_results() {
            return Some(now);
        }
        let paced = self.next_append_at(logs).filter(|at| *at > now);
        self.waits_for_volume().then_some(self.look_again_at).into_iter().chain(paced).min()
    }

    pub(crate) fn take_held(&mut self) -> Vec<QueuedProduce> {
        self.waiting.take_all().into_iter().map(|held| held.queued).collect()
    }

    /// The latest small batches, for followers.
    pub(crate) fn fresh(&self) -> &FreshBatches {
        &self.fresh
    }

    pub(crate) fn verifier(&mut self) -> &mut Verifier {
        &mut self.verifier
    }

    /// Wakes the batches that have waited for a coordinator.
    pub(crate) fn on_verified(&mut self, logs: &LocalLogs, answer: Answer) {
        let writer = answer.0;
        let refusal = self.verifier.on_answer(logs, answer).map(Box::new);
        self.waiting.wake_producer(writer.partition, writer.producer, |HeldBatch { queued, .. }| {
            if writer_of(&queued.job) == Some(writer) && queued.refused.is_none() {
                queued.refused.clone_from(&refusal);
            }
        });
    }

    pub(crate) fn on_produce(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        acks: &mut Acknowledger,
        queued: QueuedProduce,
    ) {
        let ProduceJob { partition, batch, client, .. } = &queued.job;
        if let Some(client) = client {
            let now = logs.now();
            accounts.usage.account_mut().note_client(*partition, client, batch.size(), now);
        }
        let producer = writer_of(&queued.job).map(|writer| writer.producer);
        let place = self.waiting.arrive(*partition, producer, batch.bytes().len());
        self.produce(logs, accounts, acks, place, queued);
    }

    /// Goes on with the batches whose wait has ended, until the volume takes no more.
    pub(crate) fn release_held(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        acks: &mut Acknowledger,
    ) {
        self.waiting.wake_logs(|reason, first| {
            match admission::facts(logs, accounts, &first.queued).admission() {
                // A job is short, so it does not end a wait for the log.
                Admission::Wait(now_for) => reason == WaitReason::Job && now_for != reason,
                Admission::Append | Admission::Refuse(_) => true,
            }
        });
        while self.waits_for_volume() {
            let now = logs.now();
            if !self.may_append(logs, now) {
                self.look_again_at = self.next_append_at(logs).unwrap_or(now + BACKLOG_PAUSE);
                return;
            }
            let Some((place, HeldBatch { queued, _seat: seat })) = self.waiting.pop() else { return };
            drop(seat);
            if self.produce(logs, accounts, acks, place, queued) == Some(WaitReason::Volume) {
                return;
            }
        }
    }

    /// Goes on with the queued batches whose writes have ended.
    pub(crate) fn on_written(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        acks: &mut Acknowledger,
    ) {
        if self.being_written.is_empty() {
            return;
        }
        for (partition, result) in logs.volume_mut().take_queued_results() {
            let batches = self.being_written.get_mut(&partition).expect("each result has its batch");
            let queued = batches.pop_front().expect("no list is empty");
            if batches.is_empty() {
                self.being_written.remove(&partition);
            }
            let epoch = logs.leader(&partition).map(|leader| leader.term().epoch);
            let leads = epoch == Some(queued.job.leader_epoch);
            match result {
                Ok(appended) if leads => self.await_ack(logs, accounts, acks, queued, appended),
                Ok(_) => {
                    let why = logs.context().not_leader(&partition);
                    let why = ErrorDetail { outcome: v1::Outcome::Unknown.into(), ..why };
                    drop(queued.reply.send(produce_response::Result::Error(why)));
                }
                Err(error) => {
                    let detail = refused_by_volume(logs, accounts, &partition, error);
                    self.refuse(logs, accounts, acks, queued, detail);
                }
            }
        }
    }

    fn waits_for_volume(&self) -> bool {
        self.waiting.load(WaitReason::Volume).batches > 0
    }

    /// Time from which the pace allows the next append. `None` until the disk has taken more.
    fn next_append_at(&self, logs: &LocalLogs) -> Option<Duration> {
        self.pace.next_at(logs.volume().backlog())
    }

    /// The pace is the same for held batches and for new ones.
    fn may_append(&self, logs: &LocalLogs, now: Duration) -> bool {
        self.next_append_at(logs).is_some_and(|at| at <= now)
    }

    /// Appends the batch, refuses it, or holds it. Returns the reason if it had to wait.
    fn produce(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        acks: &mut Acknowledger,
        place: Place,
        mut queued: QueuedProduce,
    ) -> Option<WaitReason> {
        let outcome = match self.try_append(logs, accounts, place, &mut queued) {
            Ok(appended) => Ok(appended),
            Err(NotAppended::Refused(detail)) => Err(*detail),
            Err(NotAppended::Waits(reason)) => match self.room_to_wait(logs, reason, &queued.job) {
                Ok(_seat) => {
                    self.waiting.hold(place, reason, HeldBatch { queued, _seat });
                    return Some(reason);
                }
                Err(no_room) => Err(queued.refused.take().map_or(no_room, |refused| *refused)),
            },
        };
        if let Some(admitted) = queued.admitted.take() {
            // Sending fails if the session has ended.
            let _ = admitted.send(());
        }
        match outcome {
            Ok(Some(appended)) => {
                // The volume has written the earlier batches of this log first.
                if logs.volume().has_queued_results() {
                    self.on_written(logs, accounts, acks);
                }
                self.await_ack(logs, accounts, acks, queued, appended);
            }
            Ok(None) => self.being_written.entry(queued.job.partition).or_default().push_back(queued),
            Err(detail) => self.refuse(logs, accounts, acks, queued, detail),
        }
        None
    }

    /// Returns `None` if the volume has queued the batch.
    fn try_append(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &RoomAccounts,
        place: Place,
        queued: &mut QueuedProduce,
    ) -> Result<Option<Appended>, NotAppended> {
        if let Some(reason) = self.waiting.reason_ahead(place) {
            return Err(NotAppended::Waits(reason));
        }
        match admission::facts(logs, accounts, queued).admission() {
            Admission::Append => {}
            Admission::Wait(reason) => return Err(NotAppended::Waits(reason)),
            Admission::Refuse(cause) => {
                return Err(admission::in_words(logs, accounts, &queued.job, cause).into());
            }
        }
        if !self.verifier.passes(logs, &queued.job)? {
            return Err(NotAppended::Waits(WaitReason::Coordinator));
        }
        queued.job.batch.set_append_time(logs.context().clock.wall_ms());
        if begins_job(logs, &queued.job)? {
            return Err(NotAppended::Waits(WaitReason::Job));
        }
        let job = &queued.job;
        let now = logs.now();
        let waited = now.saturating_sub(queued.asked_at);
        let wall_ms = logs.context().cluster_ms();
        if logs.volume_mut().queue_append(&job.partition, &job.batch, job.leader_epoch, now, wall_ms) {
            return Ok(None);
        }
        match logs.volume_mut().append_checked(
            &job.partition,
            &job.batch,
            job.leader_epoch,
            waited,
            now,
            wall_ms,
        ) {
            Ok(appended) => Ok(Some(appended)),
            Err(AppendError::Later { retry_after }) => {
                self.look_again_at = now + retry_after;
                Err(NotAppended::Waits(WaitReason::Volume))
            }
            Err(error) => Err(refused_by_volume(logs, accounts, &job.partition, error).into()),
        }
    }

    /// Refuses a batch if too many wait for this reason. [`Self::takes_more`] limits the short waits.
    fn room_to_wait(
        &self,
        logs: &LocalLogs,
        reason: WaitReason,
        job: &ProduceJob,
    ) -> Result<Option<Seat>, ErrorDetail> {
        match reason {
            WaitReason::Log => {
                let seat =
                    logs.context().shared.waiting_room.enter(job.partition.topic_id, job.batch.bytes().len());
                seat.map(Some).ok_or_else(refusal::too_many_waiting)
            }
            WaitReason::Coordinator if self.waiting.load(reason).batches >= UNVERIFIED_MAX => {
                Err(refusal::busy("batches wait for the coordinators of their transactions"))
            }
            WaitReason::Coordinator | WaitReason::Job | WaitReason::Volume => Ok(None),
        }
    }

    /// Answers with a refusal, unless the log already has the batch. The refusal then concerns only new
    /// batches. The old batch is acknowledged if possible, and NOT_WRITTEN would be wrong for it.
    pub(crate) fn refuse(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        acks: &mut Acknowledger,
        queued: QueuedProduce,
        mut detail: ErrorDetail,
    ) {
        logs.volume_mut().finish_queue(&queued.job.partition);
        if let Some(repeated) = logs.volume().appended_before(&queued.job.partition, &queued.job.batch) {
            // The metadata may name another leader shortly before this replica steps down.
            if detail.leader.is_none() && stands_by(logs, &queued.job) {
                return self.await_ack(logs, accounts, acks, queued, repeated);
            }
            detail.outcome = v1::Outcome::Unknown.into();
            detail.appended_before = true;
        }
        if detail.reason() == v1::Reason::TopicFull {
            accounts.kept.note_refusal(queued.job.partition.topic_id, logs.now());
        }
        logs.context().meter().refused.count(&detail);
        drop(queued.reply.send(produce_response::Result::Error(detail)));
    }

    fn await_ack(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        acks: &mut Acknowledger,
        queued: QueuedProduce,
        appended: Appended,
    ) {
        let QueuedProduce { job, deadline, reply, .. } = queued;
        accounts.note(logs, job.partition);

        let now = logs.now();
        let Some(local) = &mut logs.local(&job.partition) else { return };
        local.settle_soon();
        let (_, volume, replica) = local.split();
        if !appended.duplicate {
            let records = appended.end_offset.get().saturating_sub(appended.base_offset.get());
            replica.tracked.took(job.batch.size(), records);
            accounts.kept.appended(&job.partition, job.batch.size());
            if matches!(&replica.role, Role::Leads(leader) if !leader.term().peers.is_empty()) {
                self.fresh.add(job.partition, replica.epoch, &job.batch, appended);
            }
            self.pace.took(job.batch.size(), volume.backlog(), now);
        }
        let token = AckToken {
            base: appended.base_offset,
            end: appended.end_offset,
            duplicate: appended.duplicate,
            append_time_ms: job.batch.header().append_time_ms().filter(|_| !appended.duplicate),
            stopwatch: Some(Stopwatch { asked_at: deadline.saturating_sub(job.timeout), appended_at: now }),
            reply,
        };
        let mut wanted = job.acks;
        if let Role::Leads(leader) = &mut replica.role {
            match wanted {
                Acks::Leader if leader.is_careful(now) => wanted = Acks::All,
                Acks::Leader | Acks::None => leader.on_early_ack(appended.end_offset),
                Acks::All | Acks::Unspecified => {}
            }
        }
        match wanted {
            Acks::All | Acks::Unspecified => acks.await_in_sync(local, deadline, token),
            Acks::Leader if replica.syncs() => replica.waiting_syncs.push(token),
            Acks::Leader => acknowledge(logs, &job.partition, token, v1::AckMeaning::Leader, 1),
            Acks::None => acknowledge(logs, &job.partition, token, v1::AckMeaning::None, 0),
        }
    }
}

/// True while a job has this log or creates it.
pub(crate) fn is_with_job(logs: &LocalLogs, partition: &PartitionId) -> bool {
    logs.volume().is_lent(partition) || logs.due().is_being_created(partition)
}

/// Returns whether this node may acknowledge a batch that is already in the log. The replica must lead in
/// the epoch that the producer knows, with a running lease, and must not have lost records. With acks=all
/// the in-sync set must also be large enough. The batch is then acknowledged once the high watermark has
/// reached it, like any append.
fn stands_by(logs: &LocalLogs, job: &ProduceJob) -> bool {
    let Some(replica) = logs.replicas().get(&job.partition) else { return false };
    let Role::Leads(leader) = &replica.role else { return false };
    let all = matches!(job.acks, Acks::All | Acks::Unspecified);
    leader.term().epoch == job.leader_epoch
        && logs.context().lease_runs()
        && !doubts::is_uncertain(logs, &job.partition)
        && (!all || leader.acknowledges())
        && replica.waiting_acks.len() < WAITING_ACKS_MAX
}

/// Begins the job that prepares the log for this batch, if one is needed.
fn begins_job(logs: &mut LocalLogs, job: &ProduceJob) -> Result<bool, ErrorDetail> {
    let now = logs.now();
    let wall_ms = logs.context().cluster_ms();
    let Some(mirrored) = job.batch.mirrored() else {
        return Ok(logs.volume_mut().prepare_soon(&job.partition, job.batch.size(), now, wall_ms));
    };
    logs.context().shared.source_epochs.admit(
        &logs.context().image(),
        job.partition,
        mirrored.source_epoch,
    )?;
    let copied = Copied { batches: job.batch.bytes().clone(), appended_ms: mirrored.appended_ms };
    Ok(logs.volume_mut().prepare_copy_soon(&job.partition, &copied, now, wall_ms))
}

fn refused_by_volume(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    partition: &PartitionId,
    error: AppendError,
) -> ErrorDetail {
    let may_lack_records = logs.leader(partition).is_some_and(Leader::may_lack_records);
    match error {
        // The batches before this one may be among the records that the leader lacks.
        AppendError::OutOfOrderSequence { .. } | AppendError::UnknownProducer if may_lack_records => {
            doubts::end_is_unknown()
        }
        AppendError::NotContiguous { .. } => {
            ErrorDetail::not_written(v1::Reason::ExpectationFailed, error.to_string())
        }
        AppendError::OutOfSpace(shortage) => {
            let leader = Shared::hint(&logs.context().image(), partition);
            let mut detail = accounts.refused(logs, Refusal::Full(shortage));
            if let Some(reason) = accounts.refusals.reason_of(partition.topic_id) {
                detail.message += &format!("; this topic needs more room than others: {reason}");
            }
            detail.led_by(leader.filter(|leader| leader.spu_id != logs.context().spu().0))
        }
        other => {
            let log_start = logs.volume().log(partition).map_or(0, |log| log.log_start.get());
            ErrorDetail { log_start, ..logs.context().place.append_error(&other, &logs.volume().facts()) }
        }
    }
}

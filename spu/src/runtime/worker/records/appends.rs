//! Appends the batches of producers. The worker checks the leadership, the in-sync set and the free space, in
//! this order. Then it appends and acknowledges.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, Acks, ErrorDetail, produce_response};
use plimsoll_storage::log::Copied;
use plimsoll_storage::log::{AppendError, Appended};
use plimsoll_storage::space::Refusal;

use super::acks::{Acknowledger, acknowledge};
use super::admission::{Admission, of_leader};
use super::fresh::FreshBatches;
use super::pace::Pace;
use super::transactions::{Answer, Verifier};
use super::waits::LogWaits;
use crate::runtime::messages::work::QueuedProduce;
use crate::runtime::meter::Stopwatch;
use crate::runtime::refusal;
use crate::runtime::request::ProduceJob;
use crate::runtime::shared::Shared;
use crate::runtime::worker::accounts::RoomAccounts;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::doubts;
use crate::runtime::worker::logs::replica::{AckToken, Role};

/// Largest number of appends in one partition that wait for followers.
pub(crate) const WAITING_ACKS_MAX: usize = 65_536;
/// Longest pause of held batches while too many bytes wait for the disk. Each step of write-back ends it sooner.
const BACKLOG_PAUSE: Duration = Duration::from_millis(50);
/// Largest number of batches held back; see also `HELD_BYTES_MAX`. Beyond these limits, the worker does not
/// read the queue of batches.
const HELD_MAX: usize = 1024;
const HELD_BYTES_MAX: usize = 32 << 20;

/// Batches that wait until there is room for them, in the order of their appends.
#[derive(Default)]
struct Held {
    queue: VecDeque<QueuedProduce>,
    /// Batches of logs that a job has or creates, or whose leader is about to move. They are older than those of
    /// their log in `queue`, and delay no other log.
    for_jobs: BTreeMap<PartitionId, VecDeque<QueuedProduce>>,
    bytes: usize,
    /// Time of the next try to append the first one.
    look_again_at: Duration,
}

impl Held {
    /// Number and bytes of the batches.
    fn size(&self) -> (usize, usize) {
        (self.queue.len() + self.for_jobs.values().map(VecDeque::len).sum::<usize>(), self.bytes)
    }

    fn until_job_ends(&mut self, queued: QueuedProduce) {
        self.bytes += queued.job.batch.bytes().len();
        self.for_jobs.entry(queued.job.partition).or_default().push_back(queued);
    }

    /// Puts each of these batches before the held ones of its log.
    fn put_first(&mut self, batches: Vec<QueuedProduce>) {
        for queued in batches.into_iter().rev() {
            self.bytes += queued.job.batch.bytes().len();
            self.for_jobs.entry(queued.job.partition).or_default().push_front(queued);
        }
    }

    /// Time of the next try, if a batch waits.
    fn due(&self) -> Option<Duration> {
        (!self.queue.is_empty()).then_some(self.look_again_at)
    }

    fn take_all(&mut self) -> VecDeque<QueuedProduce> {
        let Self { queue, for_jobs, .. } = std::mem::take(self);
        for_jobs.into_values().flatten().chain(queue).collect()
    }
}

/// A batch that was not appended.
enum NotAppended {
    /// Space is being freed. Holds the pause before the next try.
    Later(Duration),
    /// A job prepares the log.
    Prepared,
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
    held: Held,
    /// Its batches are older than those of their log in `held`.
    waits: LogWaits,
    verifier: Verifier,
    pace: Pace,
    fresh: FreshBatches,
}

impl Appends {
    /// False while further batches must stay in the queue of the worker.
    pub(crate) fn takes_more(&self, logs: &LocalLogs, now: Duration) -> bool {
        let (count, bytes) = self.held.size();
        count < HELD_MAX && bytes < HELD_BYTES_MAX && self.may_append(logs, now)
    }

    /// Time at which held or queued batches may go on.
    pub(crate) fn next_deadline(&self, logs: &LocalLogs, now: Duration) -> Option<Duration> {
        let paced = self.next_append_at(logs).filter(|at| *at > now);
        self.held.due().into_iter().chain(paced).min()
    }

    pub(crate) fn take_held(&mut self) -> VecDeque<QueuedProduce> {
        let older = self.verifier.take_held().into_iter().chain(self.waits.take(|_| true));
        older.chain(self.held.take_all()).collect()
    }

    /// The latest small batches, for followers.
    pub(crate) fn fresh(&self) -> &FreshBatches {
        &self.fresh
    }

    pub(crate) fn verifier(&mut self) -> &mut Verifier {
        &mut self.verifier
    }

    /// Puts the batches that have waited for a coordinator before the later ones of their log.
    pub(crate) fn on_verified(&mut self, logs: &LocalLogs, answer: Answer) {
        let partition = answer.0.partition;
        self.held.put_first(self.waits.take(|first| first.job.partition == partition));
        self.held.put_first(self.verifier.on_answer(logs, answer));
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
        // Held batches go first: batches are appended in the order of the queue.
        let waits = if self.held.queue.is_empty() {
            self.try_produce(logs, accounts, acks, queued)
        } else {
            Some(queued)
        };
        if let Some(queued) = waits {
            self.held.bytes += queued.job.batch.bytes().len();
            self.held.queue.push_back(queued);
        }
    }

    /// Appends held batches in order, until one has to wait longer.
    pub(crate) fn release_held(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        acks: &mut Acknowledger,
    ) {
        self.held.put_first(self.waits.take_due(logs, accounts));
        for (partition, batches) in std::mem::take(&mut self.held.for_jobs) {
            if is_with_job(logs, &partition) || is_handing_over(logs, &partition) {
                self.held.for_jobs.insert(partition, batches);
            } else {
                batches.into_iter().rev().for_each(|queued| self.held.queue.push_front(queued));
            }
        }
        while let Some(queued) = self.held.queue.pop_front() {
            let now = logs.now();
            if !self.may_append(logs, now) {
                self.held.look_again_at = self.next_append_at(logs).unwrap_or(now + BACKLOG_PAUSE);
                return self.held.queue.push_front(queued);
            }
            let bytes = queued.job.batch.bytes().len();
            if let Some(queued) = self.try_produce(logs, accounts, acks, queued) {
                self.held.queue.push_front(queued);
                return;
            }
            self.held.bytes -= bytes;
        }
    }

    /// Time from which the pace allows the next append. `None` until the disk has taken more.
    fn next_append_at(&self, logs: &LocalLogs) -> Option<Duration> {
        self.pace.next_at(logs.volume.backlog())
    }

    /// The pace is the same for held batches and for new ones.
    fn may_append(&self, logs: &LocalLogs, now: Duration) -> bool {
        self.next_append_at(logs).is_some_and(|at| at <= now)
    }

    /// Appends or refuses the batch, or holds it for its own log. Gives it back if it has to wait for room.
    fn try_produce(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &mut RoomAccounts,
        acks: &mut Acknowledger,
        mut queued: QueuedProduce,
    ) -> Option<QueuedProduce> {
        let partition = queued.job.partition;
        if is_with_job(logs, &partition)
            || self.held.for_jobs.contains_key(&partition)
            || (queued.refused.is_none() && is_handing_over(logs, &partition))
        {
            self.held.until_job_ends(queued);
            return None;
        }
        match self.waits.admission(logs, accounts, &queued) {
            Admission::Go => {}
            Admission::Refuse(detail) => queued.refused = Some(detail),
            Admission::Wait => {
                let mut surplus = self.waits.hold(logs, queued)?;
                let detail =
                    surplus.refused.take().map_or_else(refusal::too_many_waiting, |refused| *refused);
                self.refuse(logs, accounts, acks, surplus, detail);
                return None;
            }
        }
        queued = self.verifier.pass(logs, queued)?;
        queued.job.batch.set_append_time(logs.context.clock.wall_ms());
        let outcome = match queued.refused.take() {
            Some(refused) => Err(NotAppended::Refused(refused)),
            None => append(logs, accounts, &queued),
        };
        let outcome = match outcome {
            Ok(appended) => Ok(appended),
            Err(NotAppended::Refused(detail)) => Err(detail),
            Err(NotAppended::Later(retry_after)) => {
                self.held.look_again_at = logs.now() + retry_after;
                return Some(queued);
            }
            Err(NotAppended::Prepared) => {
                self.held.until_job_ends(queued);
                return None;
            }
        };
        if let Some(admitted) = queued.admitted.take() {
            // Sending fails if the session has ended.
            let _ = admitted.send(());
        }
        match outcome {
            Ok(appended) => self.await_ack(logs, accounts, acks, queued, appended),
            Err(detail) => self.refuse(logs, accounts, acks, queued, *detail),
        }
        None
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
        if let Some(repeated) = logs.volume.appended_before(&queued.job.partition, &queued.job.batch) {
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
        logs.context.meter().refused.count(&detail);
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
        logs.due.settle(job.partition);
        accounts.note(logs, job.partition);

        let now = logs.now();
        let Some(replica) = logs.replicas.get_mut(&job.partition) else { return };
        if !appended.duplicate {
            let records = appended.end_offset.get().saturating_sub(appended.base_offset.get());
            replica.tracked.took(job.batch.size(), records);
            accounts.kept.appended(&job.partition, job.batch.size());
            if matches!(&replica.role, Role::Leads(leader) if !leader.term().peers.is_empty()) {
                self.fresh.add(job.partition, replica.epoch, &job.batch, appended);
            }
            self.pace.took(job.batch.size(), logs.volume.backlog(), now);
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
            Acks::All | Acks::Unspecified => acks.await_in_sync(logs, job.partition, deadline, token),
            Acks::Leader if replica.syncs() => replica.waiting_syncs.push(token),
            Acks::Leader => acknowledge(logs, &job.partition, token, v1::AckMeaning::Leader, 1),
            Acks::None => acknowledge(logs, &job.partition, token, v1::AckMeaning::None, 0),
        }
    }
}

/// True while a job has this log or creates it.
pub(crate) fn is_with_job(logs: &LocalLogs, partition: &PartitionId) -> bool {
    logs.volume.is_lent(partition) || logs.due.is_being_created(partition)
}

/// True while the leader appends nothing, so that its successor can get the whole log.
pub(crate) fn is_handing_over(logs: &LocalLogs, partition: &PartitionId) -> bool {
    logs.leader(partition).is_some_and(|leader| leader.holds_batches(logs.now()))
}

/// Returns whether this node may acknowledge a batch that is already in the log. The replica must lead in
/// the epoch that the producer knows, with a running lease, and must not have lost records. With acks=all
/// the in-sync set must also be large enough. The batch is then acknowledged once the high watermark has
/// reached it, like any append.
fn stands_by(logs: &LocalLogs, job: &ProduceJob) -> bool {
    let Some(replica) = logs.replicas.get(&job.partition) else { return false };
    let Role::Leads(leader) = &replica.role else { return false };
    let all = matches!(job.acks, Acks::All | Acks::Unspecified);
    leader.term().epoch == job.leader_epoch
        && logs.context.lease_runs()
        && !doubts::is_uncertain(logs, &job.partition)
        && (!all || leader.acknowledges())
        && replica.waiting_acks.len() < WAITING_ACKS_MAX
}

fn append(
    logs: &mut LocalLogs,
    accounts: &RoomAccounts,
    queued: &QueuedProduce,
) -> Result<Appended, NotAppended> {
    let now = logs.now();
    let job = &queued.job;
    let shared = &logs.context.shared;
    let hint = || Shared::hint(&shared.image(), &job.partition);
    let lease_runs = logs.context.lease_runs();
    let replica = logs.replicas.get(&job.partition);
    let leader = match replica.map(|replica| &replica.role) {
        Some(Role::Leads(leader)) => leader,
        Some(Role::Idle | Role::Follows(_)) | None => {
            return Err(refusal::not_leader(&job.partition, hint(), logs.context.spu()).into());
        }
    };
    let epoch = leader.term().epoch;
    let may_lack_records = leader.may_lack_records();
    if job.leader_epoch != epoch {
        return Err(refusal::stale_epoch(job.leader_epoch.0, epoch.0, hint()).into());
    }
    leader
        .admit(job.acks, lease_runs)
        .map_err(|why| of_leader(logs, accounts, leader, &job.partition, why))?;
    if replica.is_some_and(|replica| replica.waiting_acks.len() >= WAITING_ACKS_MAX) {
        return Err(refusal::busy("batches wait for the in-sync replicas").into());
    }
    let waited = now.saturating_sub(queued.asked_at);
    let wall_ms = logs.context.cluster_ms();
    let is_in_job = match job.batch.mirrored() {
        None => logs.volume.prepare_soon(&job.partition, job.batch.size(), now, wall_ms),
        Some(mirrored) => {
            shared.source_epochs.admit(&shared.image(), job.partition, mirrored.source_epoch)?;
            let copied = Copied { batches: job.batch.bytes().clone(), appended_ms: mirrored.appended_ms };
            logs.volume.prepare_copy_soon(&job.partition, &copied, now, wall_ms)
        }
    };
    if is_in_job {
        return Err(NotAppended::Prepared);
    }
    let appended = logs.volume.append_checked(&job.partition, &job.batch, epoch, waited, now, wall_ms);
    appended.map_err(|error| match error {
        AppendError::Later { retry_after } => NotAppended::Later(retry_after),
        // The batches before this one may be among the records that the leader lacks.
        AppendError::OutOfOrderSequence { .. } | AppendError::UnknownProducer if may_lack_records => {
            doubts::end_is_unknown().into()
        }
        AppendError::NotContiguous { .. } => {
            ErrorDetail::not_written(v1::Reason::ExpectationFailed, error.to_string()).into()
        }
        AppendError::OutOfSpace(shortage) => {
            let elsewhere = hint().filter(|leader| leader.spu_id != logs.context.spu().0);
            let mut detail = accounts.refused(logs, Refusal::Full(shortage));
            if let Some(reason) = accounts.refusals.reason_of(job.partition.topic_id) {
                detail.message += &format!("; this topic needs more room than others: {reason}");
            }
            detail.led_by(elsewhere).into()
        }
        other => {
            let log_start = logs.volume.log(&job.partition).map_or(0, |log| log.log_start.get());
            ErrorDetail { log_start, ..logs.context.place.append_error(&other, &logs.volume.facts()) }.into()
        }
    })
}

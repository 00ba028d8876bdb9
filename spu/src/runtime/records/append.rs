//! Appends the batches of producers. The worker checks the leadership, the in-sync set and the free space, in
//! this order. Then it appends and acknowledges.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, Acks, ErrorDetail, Reason, produce_response};
use plimsoll_storage::log::{AppendError, Appended};
use plimsoll_storage::space::Refusal;
use plimsoll_storage::volume::DamagedRange;

use crate::runtime::job::ProduceJob;
use crate::runtime::metrics::Stopwatch;
use crate::runtime::refusal;
use crate::runtime::replica::{AckToken, Replica, Role};
use crate::runtime::work::{QueuedProduce, Shared};
use crate::runtime::worker::Worker;

/// Largest number of appends in one partition that wait for followers.
pub(in crate::runtime) const WAITING_ACKS_MAX: usize = 65_536;
/// Longest pause of held batches while too many bytes wait for the disk. Each step of write-back ends it sooner.
const BACKLOG_PAUSE: Duration = Duration::from_millis(50);

/// Batches that wait until there is room for them, in the order of their appends.
#[derive(Default)]
pub(in crate::runtime) struct Held {
    queue: VecDeque<QueuedProduce>,
    /// Batches of logs that a job has or creates, or whose leader is about to move. They are older than those of
    /// their log in `queue`, and delay no other log.
    for_jobs: BTreeMap<PartitionId, Vec<QueuedProduce>>,
    bytes: usize,
    /// Time of the next try to append the first one.
    look_again_at: Duration,
}

impl Held {
    /// Number and bytes of the batches.
    pub(in crate::runtime) fn size(&self) -> (usize, usize) {
        (self.queue.len() + self.for_jobs.values().map(Vec::len).sum::<usize>(), self.bytes)
    }

    fn until_job_ends(&mut self, queued: QueuedProduce) {
        self.bytes += queued.job.batch.bytes().len();
        self.for_jobs.entry(queued.job.partition).or_default().push(queued);
    }

    /// Time of the next try, if a batch waits.
    pub(in crate::runtime) fn due(&self) -> Option<Duration> {
        (!self.queue.is_empty()).then_some(self.look_again_at)
    }

    pub(in crate::runtime) fn take_all(&mut self) -> VecDeque<QueuedProduce> {
        let Self { queue, for_jobs, .. } = std::mem::take(self);
        for_jobs.into_values().flatten().chain(queue).collect()
    }
}

/// A batch that was not appended.
enum NotAppended {
    /// Space is being freed, or the volume slows producers down. Holds the pause before the next try.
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

impl Worker {
    pub(in crate::runtime) fn on_produce(&mut self, queued: QueuedProduce) {
        // Held batches go first: batches are appended in the order of the queue.
        let waits = if self.pending.held.queue.is_empty() { self.try_produce(queued) } else { Some(queued) };
        if let Some(queued) = waits {
            self.pending.held.bytes += queued.job.batch.bytes().len();
            self.pending.held.queue.push_back(queued);
        }
    }

    /// Appends held batches in order, until one has to wait longer.
    pub(in crate::runtime) fn release_held(&mut self) {
        for (partition, batches) in std::mem::take(&mut self.pending.held.for_jobs) {
            if self.is_with_job(&partition) || self.is_handing_over(&partition) {
                self.pending.held.for_jobs.insert(partition, batches);
            } else {
                batches.into_iter().rev().for_each(|queued| self.pending.held.queue.push_front(queued));
            }
        }
        while let Some(queued) = self.pending.held.queue.pop_front() {
            let now = self.now();
            if !self.may_append(now) {
                self.pending.held.look_again_at = self.next_append_at().unwrap_or(now + BACKLOG_PAUSE);
                return self.pending.held.queue.push_front(queued);
            }
            let bytes = queued.job.batch.bytes().len();
            if let Some(queued) = self.try_produce(queued) {
                self.pending.held.queue.push_front(queued);
                return;
            }
            self.pending.held.bytes -= bytes;
        }
    }

    /// Time from which the pace allows the next append. `None` until the disk has taken more.
    pub(in crate::runtime) fn next_append_at(&self) -> Option<Duration> {
        self.pending.pace.next_at(self.volume.backlog())
    }

    /// The pace is the same for held batches and for new ones.
    pub(in crate::runtime) fn may_append(&self, now: Duration) -> bool {
        self.next_append_at().is_some_and(|at| at <= now)
    }

    /// True while a job has this log or creates it.
    fn is_with_job(&self, partition: &PartitionId) -> bool {
        self.volume.is_lent(partition) || self.pending.creating.contains(partition)
    }

    /// True while the leader appends nothing, so that its successor can get the whole log.
    fn is_handing_over(&self, partition: &PartitionId) -> bool {
        let role = self.replicas.get(partition).map(|replica| &replica.role);
        matches!(role, Some(Role::Leads(leader)) if leader.holds_batches(self.now()))
    }

    /// Appends or refuses the batch, or holds it for the end of a job. Gives it back if it has to wait for room.
    fn try_produce(&mut self, mut queued: QueuedProduce) -> Option<QueuedProduce> {
        let partition = queued.job.partition;
        if self.is_with_job(&partition)
            || self.pending.held.for_jobs.contains_key(&partition)
            || (queued.refused.is_none() && self.is_handing_over(&partition))
        {
            self.pending.held.until_job_ends(queued);
            return None;
        }
        queued.job.batch.set_append_time(self.host.clock.wall_ms());
        let outcome = match queued.refused.take() {
            Some(refused) => Err(NotAppended::Refused(refused)),
            None => self.append(&queued),
        };
        let outcome = match outcome {
            Ok(appended) => Ok(appended),
            Err(NotAppended::Refused(detail)) => Err(detail),
            Err(NotAppended::Later(retry_after)) => {
                self.pending.held.look_again_at = self.now() + retry_after;
                return Some(queued);
            }
            Err(NotAppended::Prepared) => {
                self.pending.held.until_job_ends(queued);
                return None;
            }
        };
        if let Some(admitted) = queued.admitted.take() {
            // Sending fails if the session has ended.
            let _ = admitted.send(());
        }
        match outcome {
            Ok(appended) => self.await_ack(queued, appended),
            Err(detail) => self.refuse(queued, *detail),
        }
        None
    }

    /// Answers with a refusal, unless the log already has the batch. The refusal then concerns only new
    /// batches. The old batch is acknowledged if possible, and NOT_WRITTEN would be wrong for it.
    pub(in crate::runtime) fn refuse(&mut self, queued: QueuedProduce, mut detail: ErrorDetail) {
        if let Some(repeated) = self.volume.appended_before(&queued.job.partition, &queued.job.batch) {
            // The metadata may name another leader shortly before this replica steps down.
            if detail.leader.is_none() && self.stands_by(&queued.job) {
                return self.await_ack(queued, repeated);
            }
            detail.outcome = v1::Outcome::Unknown.into();
            detail.appended_before = true;
        }
        self.pulse.meter().refused.count(&detail);
        drop(queued.reply.send(produce_response::Result::Error(detail)));
    }

    /// Returns whether this node may acknowledge a batch that is already in the log. The replica must lead in
    /// the epoch that the producer knows, with a running lease, and must not have lost records. With acks=all
    /// the in-sync set must also be large enough. The batch is then acknowledged once the high watermark has
    /// reached it, like any append.
    fn stands_by(&self, job: &ProduceJob) -> bool {
        let Some(replica) = self.replicas.get(&job.partition) else { return false };
        let Role::Leads(leader) = &replica.role else { return false };
        let all = matches!(job.acks, Acks::All | Acks::Unspecified);
        leader.term().epoch == job.leader_epoch
            && self.shared.lease.borrow().runs(self.now())
            && !self.is_uncertain(&job.partition)
            && (!all || leader.acknowledges())
            && replica.waiting_acks.len() < WAITING_ACKS_MAX
    }

    fn append(&mut self, queued: &QueuedProduce) -> Result<Appended, NotAppended> {
        let now = self.now();
        let job = &queued.job;
        let shared = &self.shared;
        let hint = || Shared::hint(&shared.image(), &job.partition);
        let lease_runs = self.shared.lease.borrow().runs(now);
        let replica = self.replicas.get(&job.partition);
        let leader = match replica.map(|replica| &replica.role) {
            Some(Role::Leads(leader)) => leader,
            Some(Role::Idle | Role::Follows(_)) | None => {
                return Err(refusal::not_leader(&job.partition, hint(), self.shared.spu).into());
            }
        };
        let epoch = leader.term().epoch;
        if job.leader_epoch != epoch {
            return Err(refusal::stale_epoch(job.leader_epoch.0, epoch.0, hint()).into());
        }
        leader.admit(job.acks, lease_runs).map_err(refusal::produce_refusal)?;
        if replica.is_some_and(|replica| replica.waiting_acks.len() >= WAITING_ACKS_MAX) {
            return Err(refusal::busy("batches wait for the in-sync replicas").into());
        }
        let (waited, wall_ms) = (now.saturating_sub(queued.asked_at), self.cluster_ms());
        if self.volume.prepare_soon(&job.partition, job.batch.size(), now, wall_ms) {
            return Err(NotAppended::Prepared);
        }
        let appended = self.volume.append_checked(&job.partition, &job.batch, epoch, waited, now, wall_ms);
        appended.map_err(|error| match error {
            AppendError::Later { retry_after } => NotAppended::Later(retry_after),
            AppendError::OutOfSpace(shortage) => {
                let elsewhere = hint().filter(|leader| leader.spu_id != self.shared.spu.0);
                self.refused(Refusal::Full(shortage)).led_by(elsewhere).into()
            }
            other => {
                let log_start = self.volume.log(&job.partition).map_or(0, |log| log.log_start.get());
                ErrorDetail { log_start, ..self.place.append_error(&other, &self.volume.facts()) }.into()
            }
        })
    }

    fn await_ack(&mut self, queued: QueuedProduce, appended: Appended) {
        let QueuedProduce { job, deadline, reply, .. } = queued;
        self.pending.dirty.insert(job.partition);
        self.pending.waited_on.insert(job.partition);
        let now = self.now();
        let Some(replica) = self.replicas.get_mut(&job.partition) else { return };
        if !appended.duplicate {
            let records = appended.end_offset.get().saturating_sub(appended.base_offset.get());
            replica.tracked.took(job.batch.size(), records);
            self.pending.pace.took(job.batch.size(), self.volume.backlog(), now);
        }
        let token = AckToken {
            base: appended.base_offset,
            end: appended.end_offset,
            duplicate: appended.duplicate,
            append_time_ms: job.batch.header().append_time_ms().filter(|_| !appended.duplicate),
            stopwatch: Some(Stopwatch { asked_at: deadline.saturating_sub(job.timeout), appended_at: now }),
            reply,
        };
        let mut acks = job.acks;
        if let Role::Leads(leader) = &mut replica.role {
            match acks {
                Acks::Leader if leader.is_careful(now) => acks = Acks::All,
                Acks::Leader | Acks::None => leader.on_early_ack(appended.end_offset),
                Acks::All | Acks::Unspecified => {}
            }
        }
        match acks {
            Acks::All | Acks::Unspecified => replica.waiting_acks.push(appended.end_offset, deadline, token),
            Acks::Leader if replica.flush_ack() => replica.waiting_syncs.push(token),
            Acks::Leader => self.acknowledge(&job.partition, token, v1::AckMeaning::Leader, 1),
            Acks::None => self.acknowledge(&job.partition, token, v1::AckMeaning::None, 0),
        }
    }

    /// Called when the high watermark may have moved. Tells the log, acknowledges, and wakes consumers.
    pub(in crate::runtime) fn committed(&mut self, partition: &PartitionId) {
        let Some(replica) = self.replicas.get(partition) else { return };
        if let Role::Leads(leader) = &replica.role {
            let high_watermark = leader.high_watermark();
            self.volume.set_high_watermark(partition, high_watermark);
            if !leader.term().peers.is_empty() {
                self.volume.keep_high_watermark(partition);
            }
            self.volume_settles_offsets(partition);
            self.acknowledge_reached(partition);
        }
        self.serve_waiting_fetches(partition);
    }

    fn acknowledge_reached(&mut self, partition: &PartitionId) {
        let Some(replica) = self.replicas.get_mut(partition) else { return };
        let Role::Leads(leader) = &replica.role else { return };
        if !leader.acknowledges() {
            return;
        }
        let flush_ack = leader.term().flush_ack;
        let meaning = if flush_ack { v1::AckMeaning::Synced } else { v1::AckMeaning::Replicated };
        let reached = replica.waiting_acks.take_reached(leader.high_watermark());
        let reached: Vec<_> = reached.into_iter().map(|token| (leader.copies(token.end), token)).collect();
        for (copies, token) in reached {
            self.acknowledge(partition, token, meaning, copies);
        }
    }

    /// Answers a producer. A repeated batch that is damaged here is not acknowledged, because no other replica
    /// may have it either.
    pub(in crate::runtime) fn acknowledge(
        &self,
        partition: &PartitionId,
        token: AckToken,
        meaning: v1::AckMeaning,
        copies: u32,
    ) {
        let is_damaged = |range: DamagedRange| range.from < token.end && token.base < range.to;
        let result = if token.duplicate && self.volume.damaged(partition).any(is_damaged) {
            produce_response::Result::Error(refusal::damaged_batch(token.base, self.shared.spu))
        } else {
            if let Some(stopwatch) = token.stopwatch {
                stopwatch.stop(self.pulse.meter(), self.now(), copies > 1);
            }
            produce_response::Result::Ack(v1::ProduceAck {
                base_offset: token.base.get(),
                meaning: meaning.into(),
                copies,
                log_start: self.volume.log(partition).map_or(0, |log| log.log_start.get()),
                duplicate: token.duplicate,
                append_time_ms: token.append_time_ms,
            })
        };
        // Sending fails if the session has ended. The records are in the log anyway.
        drop(token.reply.send(result));
    }

    /// Answers the requests whose deadline has passed.
    pub(in crate::runtime) fn answer_late(&mut self, now: Duration) {
        for partition in &self.pending.waited_on {
            let Some(replica) = self.replicas.get_mut(partition) else { continue };
            for token in replica.waiting_acks.take_late(now) {
                let message = format!(
                    "the in-sync replicas of partition {partition} did not confirm the batch in time"
                );
                let detail = ErrorDetail::unknown(Reason::TimedOut, message);
                drop(token.reply.send(produce_response::Result::Error(detail)));
            }
        }
        self.answer_late_fetches(now);
        let replicas = &self.replicas;
        self.pending.waited_on.retain(|partition| replicas.get(partition).is_some_and(Replica::is_waited_on));
    }
}

//! Reads of consumers, and deletions by order of a client. Neither goes beyond the high watermark. Consumers at the
//! end of the log wait here.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::log::{BatchesOrRange, CommittedRead, LogView, ReadError};

use super::subscribers::Subscribers;
use crate::replica::ProduceRefusal;
use crate::runtime::convert::offset;
use crate::runtime::messages::work::{Copier, Deletion, Found, Offered, Reply};
use crate::runtime::refusal;
use crate::runtime::request::{FetchFrom, FetchJob, Fetched, ListOffsetsJob};
use crate::runtime::shared::Shared;
use crate::runtime::shared::memory::SHRUNK_BYTES;
use crate::runtime::worker::logs::LocalLog;
use crate::runtime::worker::logs::remote::{first_offset, size_of, uploaded};
use crate::runtime::worker::logs::replica::Role;
use crate::runtime::worker::logs::{LocalLogs, doubts};

/// Largest number of waiting reads in one worker. A consumer waits once in each of its partitions.
const WAITERS_MAX: usize = 1 << 17;
/// Pause between two checks of a consumer that waits for the disk beyond its deadline.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Pause between two checks of all deadlines, for each waiting read. With many of them, each turn would take long otherwise.
const PAUSE_PER_WAITER: Duration = Duration::from_micros(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
const UNTOLD: &str = "the metadata of this node does not tell yet where they are";

/// State of a replica, as consumers may see it.
#[derive(Clone, Copy, Debug)]
struct Readable {
    /// Its start counts the records in the object store, too.
    log: LogView,
    local_start: Offset,
    /// The records from the start to here are in the object store.
    remote_end: Offset,
    high_watermark: Offset,
    /// End of committed records, for reads from the latest offset. `None` until a new leader can confirm it.
    latest: Option<Offset>,
    /// The last stable offset. `None` while the log does not know its transactions.
    stable: Option<Offset>,
    epoch: LeaderEpoch,
    leads: bool,
}

impl Readable {
    /// The answer for an offset that the disk lacks. If it has no records, the handle reads them from the object store.
    fn not_local(&self, from: Offset) -> Result<Found, ErrorDetail> {
        match from < self.remote_end {
            true => Ok(self.nothing_from(from).into()),
            false if self.leads => Err(refusal::gap(from, self.local_start, self.log.log_end)),
            false => Err(refusal::remote(UNTOLD)),
        }
    }

    fn nothing_from(&self, next_offset: Offset) -> Fetched {
        Fetched {
            batches: Bytes::new(),
            high_watermark: self.high_watermark,
            last_stable_offset: self.stable.unwrap_or(self.log.log_start),
            aborted: Vec::new(),
            log_start: self.log.log_start,
            next_offset,
            leader_epoch: self.epoch,
            lacking_bytes: 0,
        }
    }
}

#[expect(
    clippy::large_enum_variant,
    reason = "it lives only on the stack, and a box would cost each fetch an allocation"
)]
enum Outcome {
    Answer(Result<Found, ErrorDetail>),
    /// There are no records yet.
    AtEnd {
        from: Offset,
        readable: Readable,
    },
    /// A job brings the records from the device, or has their log. No deadline ends this wait.
    OnDisk {
        from: Offset,
    },
}

/// A consumer that waits at the end of the log, or for old records from the device.
#[derive(Debug)]
struct Waiter {
    job: FetchJob,
    copier: Copier,
    from: Offset,
    deadline: Duration,
    reply: Reply<Found>,
}

/// The fetches that wait on one volume.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// No list is empty.
    waiting: BTreeMap<PartitionId, Vec<Waiter>>,
    count: usize,
    /// No deadline is earlier.
    earliest: Option<Duration>,
    check_at: Duration,
    pub(crate) subscribers: Subscribers,
}

impl Reads {
    /// Answers a fetch, or lets it wait until `deadline`.
    pub(crate) fn on_fetch(
        &mut self,
        logs: &mut LocalLogs,
        job: FetchJob,
        copier: Copier,
        deadline: Duration,
        reply: Reply<Found>,
    ) {
        let now = logs.now();
        match read(logs, &job, copier, None) {
            // Sending fails if the consumer has disconnected. The same applies below.
            Outcome::Answer(answer) => {
                let asked_at = deadline.saturating_sub(job.wait_max);
                logs.context().meter().fetched(logs.now().saturating_sub(asked_at));
                drop(reply.send(answer));
            }
            Outcome::AtEnd { from, readable } if deadline <= now => drop(reply.send(at_end(from, readable))),
            Outcome::AtEnd { .. } | Outcome::OnDisk { .. } if self.count >= WAITERS_MAX => {
                drop(reply.send(Err(refusal::busy("consumers wait on this volume"))));
            }
            Outcome::AtEnd { from, .. } | Outcome::OnDisk { from } => {
                self.wait(Waiter { job, copier, from, deadline, reply })
            }
        }
    }

    /// Called when the high watermark has moved, or a job has read records. Answers the consumers that no longer need
    /// to wait.
    pub(crate) fn serve(&mut self, local: &mut LocalLog<'_>) {
        let partition = &local.partition();
        for waiter in self.take(partition) {
            match read_local(local, &waiter.job, waiter.copier, Some(waiter.from)) {
                Outcome::Answer(answer) => drop(waiter.reply.send(answer)),
                Outcome::AtEnd { .. } | Outcome::OnDisk { .. } => self.wait(waiter),
            }
        }
    }

    /// Answers consumers whose deadline has passed, and forgets consumers that have disconnected.
    pub(crate) fn answer_late(&mut self, logs: &mut LocalLogs, now: Duration) {
        if now < self.check_at {
            return;
        }
        let mut late = Vec::new();
        self.waiting.retain(|_, waiters| {
            late.extend(waiters.extract_if(.., |waiter| waiter.deadline <= now || waiter.reply.is_closed()));
            !waiters.is_empty()
        });
        self.count -= late.len();
        self.earliest = self.waiting.values().flatten().map(|waiter| waiter.deadline).min();
        let pause = PAUSE_PER_WAITER.saturating_mul(saturate::<u32>(self.count));
        self.check_at = now + pause.min(PAUSE_MAX);
        for waiter in late {
            match read(logs, &waiter.job, waiter.copier, Some(waiter.from)) {
                Outcome::Answer(answer) => drop(waiter.reply.send(answer)),
                Outcome::AtEnd { from, readable } => drop(waiter.reply.send(at_end(from, readable))),
                Outcome::OnDisk { .. } if waiter.reply.is_closed() => {}
                Outcome::OnDisk { .. } => self.wait(Waiter { deadline: now + LOOK_AGAIN, ..waiter }),
            }
        }
    }

    /// Answers all consumers that wait for this partition with an error.
    pub(crate) fn refuse(&mut self, partition: &PartitionId, why: &ErrorDetail) {
        self.take(partition).into_iter().for_each(|waiter| drop(waiter.reply.send(Err(why.clone()))));
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.earliest.map(|earliest| earliest.max(self.check_at))
    }

    fn wait(&mut self, waiter: Waiter) {
        self.count += 1;
        self.earliest = Some(self.earliest.map_or(waiter.deadline, |at| at.min(waiter.deadline)));
        self.waiting.entry(waiter.job.partition).or_default().push(waiter);
    }

    fn take(&mut self, partition: &PartitionId) -> Vec<Waiter> {
        let waiters = self.waiting.remove(partition).unwrap_or_default();
        self.count -= waiters.len();
        waiters
    }
}

/// Answers [`Work::Offer`](crate::runtime::messages::work::Work::Offer).
pub(crate) fn offer(logs: &mut LocalLogs, jobs: &[FetchJob], bytes_max: usize) -> Vec<Offered> {
    let began = logs.now();
    let mut taken = 0usize;
    let one = |job: &FetchJob| {
        if logs.due().is_being_created(&job.partition) {
            return Offered::Later;
        }
        let is_full = taken >= bytes_max;
        let asked = if is_full { FetchJob { from: FetchFrom::Latest, ..*job } } else { *job };
        let answer = match read(logs, &asked, Copier::Caller, None) {
            Outcome::Answer(answer) => answer,
            Outcome::AtEnd { from, readable } => at_end(from, readable),
            Outcome::OnDisk { .. } => {
                taken = taken.saturating_add(job.bytes_max);
                return Offered::Later;
            }
        };
        match answer {
            Ok(found) if is_full && job.from != FetchFrom::Offset(found.fetched.next_offset) => {
                Offered::Ends(found.fetched)
            }
            Ok(found) => {
                taken += found.range.as_ref().map_or(found.fetched.batches.len(), |range| range.bytes());
                Offered::Found(found)
            }
            Err(detail) => Offered::Refused(Box::new(detail)),
        }
    };
    let offered = jobs.iter().map(one).collect();
    if taken > 0 {
        logs.context().meter().fetched(logs.now().saturating_sub(began));
    }
    offered
}

fn read(logs: &mut LocalLogs, job: &FetchJob, copier: Copier, resume: Option<Offset>) -> Outcome {
    match &mut logs.local(&job.partition) {
        Some(local) => read_local(local, job, copier, resume),
        None => Outcome::Answer(Err(logs.context().not_leader(&job.partition))),
    }
}

fn read_local(local: &mut LocalLog<'_>, job: &FetchJob, copier: Copier, resume: Option<Offset>) -> Outcome {
    let readable = match readable(local, &job.partition, job.any_replica, job.leader_epoch) {
        Ok(readable) => readable,
        Err(detail) => return Outcome::Answer(Err(detail)),
    };
    if job.read_committed && readable.stable.is_none() {
        return Outcome::Answer(Err(refusal::transactions_unknown()));
    }
    let end = readable.stable.filter(|_| job.read_committed).unwrap_or(readable.high_watermark);
    let from = match (resume, job.from) {
        // The start of a log may move during a wait.
        (_, FetchFrom::Earliest) => readable.log.log_start,
        (Some(from), _) | (None, FetchFrom::Offset(from)) => from,
        (None, FetchFrom::Latest) => match readable.latest {
            Some(_) => end,
            None => return Outcome::Answer(Err(unconfirmed(readable))),
        },
    };
    if from < readable.log.log_start {
        local.replica_mut().tracked.refuse_read(from, readable.log.log_start);
        let detail = refusal::trimmed(from, readable.log.log_start, readable.log.log_end);
        return Outcome::Answer(Err(detail));
    }
    if readable.leads && from > readable.log.log_end {
        // Another replica may have these records. Kafka's consumers would reset their position for "out of range".
        if let Err(detail) = doubts::check_end(local, &job.partition) {
            return Outcome::Answer(Err(detail));
        }
        let detail = refusal::not_available(
            from,
            readable.log.log_start,
            readable.log.log_end,
            "no record has this offset yet",
        );
        return Outcome::Answer(Err(detail));
    }
    if from >= end {
        return Outcome::AtEnd { from, readable };
    }
    if from < readable.local_start {
        return Outcome::Answer(readable.not_local(from));
    }
    if local.volume_mut().read_soon(&job.partition, from, job.bytes_max) {
        return Outcome::OnDisk { from };
    }
    let (context, volume, _) = local.split();
    let answers = &context.shared.parts.answers;
    let mut bytes_max = job.bytes_max;
    if copier != Copier::WorkerWithMemory && !answers.has_room() {
        bytes_max = bytes_max.min(SHRUNK_BYTES);
        let bytes = volume.read_size(&job.partition, from, bytes_max).unwrap_or(bytes_max);
        if answers.try_take(bytes).is_none() {
            return Outcome::Answer(Ok(
                Fetched { lacking_bytes: bytes, ..readable.nothing_from(from) }.into()
            ));
        }
    }
    // Only the worker knows which batches are aborted.
    let filters = job.read_committed && volume.transactions(&job.partition).is_some_and(|log| log.is_used());
    let read = match copier == Copier::Caller && !filters {
        true => volume.read_or_range(&job.partition, from, end, bytes_max),
        false => volume.read(&job.partition, from, end, bytes_max).map(BatchesOrRange::Batches),
    };
    match read {
        Ok(BatchesOrRange::Range(range)) => {
            Outcome::Answer(Ok(Found { fetched: readable.nothing_from(from), range: Some(range) }))
        }
        Ok(BatchesOrRange::Batches(batches)) => {
            let CommittedRead { batches, aborted, is_undecided } =
                match volume.transactions(&job.partition).filter(|_| filters) {
                    Some(log) => log.committed_read(batches),
                    None => CommittedRead { batches, aborted: Vec::new(), is_undecided: false },
                };
            let next_offset = end_of(&batches).unwrap_or(from);
            if is_undecided {
                return Outcome::Answer(Err(refusal::undecided(from, next_offset, readable.log.log_end)));
            }
            let batches = answers.hold(batches);
            Outcome::Answer(Ok(Fetched { batches, aborted, ..readable.nothing_from(next_offset) }.into()))
        }
        Err(ReadError::Damaged { .. } | ReadError::Lost { .. }) if from < readable.remote_end => {
            Outcome::Answer(readable.not_local(from))
        }
        Err(error) => {
            local.check_failed();
            Outcome::Answer(Err(local.context().place.read_error(&error, Some(readable.log))))
        }
    }
}

fn readable(
    logs: &LocalLogs,
    partition: &PartitionId,
    any_replica: bool,
    leader_epoch: Option<LeaderEpoch>,
) -> Result<Readable, ErrorDetail> {
    let image = logs.context().image();
    let hint = || Shared::hint(&image, partition);
    let not_leader = || logs.context().not_leader(partition);
    let replica = logs.replicas().get(partition).ok_or_else(not_leader)?;
    let log = logs.volume().log(partition).ok_or_else(not_leader)?;
    let remote = uploaded(logs, &image, partition);
    let (local_start, remote_end) = (log.log_start, offset(remote.map_or(0, |remote| remote.end)));
    let log =
        LogView { log_start: first_offset(remote, &log, matches!(replica.role, Role::Leads(_))), ..log };
    let stable = |end| logs.volume().transactions(partition).map_or(Some(end), |log| log.stable_end(end));
    match &replica.role {
        Role::Leads(leader) => {
            let epoch = leader.term().epoch;
            if let Some(given) = leader_epoch.filter(|given| *given != epoch && !any_replica) {
                return Err(refusal::stale_epoch(given.0, epoch.0, hint()));
            }
            let high_watermark = leader.high_watermark();
            Ok(Readable {
                log,
                local_start,
                remote_end,
                high_watermark,
                latest: leader.latest(),
                stable: stable(high_watermark),
                epoch,
                leads: true,
            })
        }
        Role::Follows(_) | Role::Idle if any_replica => {
            let high_watermark = log.high_watermark;
            Ok(Readable {
                log,
                local_start,
                remote_end,
                high_watermark,
                latest: Some(high_watermark),
                stable: stable(high_watermark),
                epoch: replica.epoch,
                leads: false,
            })
        }
        Role::Follows(_) | Role::Idle => Err(not_leader()),
    }
}

/// Returns the ends of a partition, for clients.
pub(crate) fn list_offsets(
    logs: &mut LocalLogs,
    job: &ListOffsetsJob,
) -> Result<v1::ListOffsetsResponse, ErrorDetail> {
    if job.timestamp_ms.is_some() {
        logs.volume_mut().take_back(&job.partition);
    }
    let readable = readable(logs, &job.partition, job.any_replica, None)?;
    let latest = readable.latest.ok_or_else(|| unconfirmed(readable))?;
    let at_time = match job.timestamp_ms {
        None => None,
        Some(_)
            if !readable.leads && readable.local_start > readable.remote_end.max(readable.log.log_start) =>
        {
            return Err(refusal::remote(UNTOLD));
        }
        Some(time) => {
            let found = logs.volume_mut().offset_at(&job.partition, time);
            found.map_err(|error| logs.context().place.read_error(&error, Some(readable.log)))?
        }
    };
    Ok(v1::ListOffsetsResponse {
        log_start: readable.log.log_start.get(),
        high_watermark: latest.get(),
        log_end: readable.log.log_end.get(),
        durable_end: readable.log.durable_end.get(),
        leader_epoch: readable.epoch.0,
        offset_at_timestamp: at_time
            .map(|at| at.max(readable.log.log_start))
            .filter(|at| *at < latest)
            .map(Offset::get),
        spu_id: logs.context().spu().0,
        incarnation: logs.context().incarnation().map_or(0, |incarnation| incarnation.0),
        bytes: readable.log.bytes,
        remote: size_of(logs, &job.partition),
        last_stable_offset: readable.stable.map(Offset::get),
        records_end: Some(logs.records_end(&job.partition, latest).get()),
    })
}

/// Deletes the records before `to`, or all committed ones, by order of a client. Followers learn the new
/// log start with each answer to their fetches.
pub(crate) fn delete_records(
    logs: &mut LocalLogs,
    partition: &PartitionId,
    to: Option<Offset>,
) -> Result<Deletion, ErrorDetail> {
    let readable = readable(logs, partition, false, None)?;
    if logs.volume().is_offset_store(partition) {
        let why = "the system deletes the records of its own topics";
        return Err(ErrorDetail::not_written(Reason::InvalidTopic, why));
    }
    if !logs.context().lease_runs() {
        return Err(refusal::produce_refusal(ProduceRefusal::LeaseRanOut));
    }
    let committed = readable.latest.ok_or_else(|| unconfirmed(readable))?;
    let to = to.unwrap_or(committed);
    if to > committed {
        let why = "only committed records can be deleted";
        return Err(refusal::not_available(to, readable.log.log_start, committed, why));
    }
    if let Err(error) = logs.volume_mut().delete_records(partition, to) {
        // The log start has moved nevertheless. The next trim removes the files that are left.
        logs.context().report_disk_error("delete records", &error);
        logs.check_failed();
    }
    let Some(start) = logs.volume().log(partition).map(|log| log.log_start).filter(|start| *start >= to)
    else {
        return Ok(Deletion::Later(to));
    };
    let is_unsynced = logs.volume().durable_start(partition) < Some(to);
    let mut awaited = Vec::from_iter(is_unsynced.then(|| logs.context().spu()));
    if let Some(leader) = logs.leader_mut(partition) {
        leader.on_deletion(to);
        awaited.extend(leader.members_before(to));
    }
    Ok(Deletion::Done { start, awaited })
}

/// Returns an answer without records. If the consumer is beyond the offset that a new leader can confirm, it
/// gets an error instead. It may not be at the end.
fn at_end(from: Offset, readable: Readable) -> Result<Found, ErrorDetail> {
    if readable.leads && readable.latest.is_none() && from > readable.high_watermark {
        return Err(unconfirmed(readable));
    }
    Ok(readable.nothing_from(from).into())
}

fn unconfirmed(readable: Readable) -> ErrorDetail {
    let why = "the new leader has not confirmed its high watermark yet";
    refusal::not_available(readable.high_watermark, readable.log.log_start, readable.log.log_end, why)
}

/// Returns the offset behind the last of whole batches.
fn end_of(batches: &Bytes) -> Option<Offset> {
    iter_batches(batches).filter_map(Result::ok).last().map(|(header, _)| header.end_offset())
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::runtime::testing::PARTITION;
    use crate::runtime::worker::logs::testing::with_one_replica;

    #[tokio::test(start_paused = true)]
    async fn a_waiting_fetch_ends_at_its_deadline_with_a_refusal_or_when_its_consumer_leaves() {
        let (mut logs, mut reads, second) = (with_one_replica(), Reads::default(), Duration::from_secs(1));
        let [mut early, mut late, gone] = [1, 2, 3].map(|seconds| {
            let (reply, answer) = oneshot::channel();
            let (from, wait_max) = (FetchFrom::Earliest, second * seconds);
            let job = FetchJob {
                partition: PARTITION,
                from,
                bytes_max: 1,
                any_replica: true,
                leader_epoch: None,
                read_committed: false,
                wait_max,
            };
            reads.on_fetch(&mut logs, job, Copier::Caller, wait_max, reply);
            answer
        });
        reads.serve(&mut logs.local(&PARTITION).unwrap());
        assert_eq!((reads.count, reads.next_deadline()), (3, Some(second)));
        drop(gone);
        reads.answer_late(&mut logs, second);
        assert!(early.try_recv().unwrap().unwrap().fetched.batches.is_empty());
        assert_eq!((reads.count, reads.next_deadline()), (1, Some(second * 2)));
        reads.refuse(&PARTITION, &refusal::shutting_down());
        assert_eq!(late.try_recv().unwrap().unwrap_err().reason(), Reason::ShuttingDown);
        assert_eq!((reads.count, reads.waiting.len()), (0, 0));
    }
}

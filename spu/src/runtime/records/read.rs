//! Reads of consumers, and deletions by order of a client. Neither goes beyond the high watermark. Consumers at the
//! end of the log wait here.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::iter_batches;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::log::LogView;
use tokio::sync::oneshot;

use crate::replica::ProduceRefusal;
use crate::runtime::job::{FetchFrom, FetchJob, Fetched, ListOffsetsJob};
use crate::runtime::refusal;
use crate::runtime::replica::{FetchWaiter, Role};
use crate::runtime::work::{Deletion, Shared};
use crate::runtime::worker::Worker;

/// Largest number of waiting reads in one worker. A consumer waits once in each of its partitions.
const WAITERS_MAX: usize = 1 << 17;
/// Pause between two checks of a consumer that waits for the disk beyond its deadline.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// State of a replica, as consumers may see it.
#[derive(Clone, Copy, Debug)]
struct Readable {
    log: LogView,
    high_watermark: Offset,
    /// End of committed records, for reads from the latest offset. `None` until a new leader can confirm it.
    latest: Option<Offset>,
    epoch: LeaderEpoch,
    leads: bool,
}

enum Outcome {
    Answer(Result<Fetched, ErrorDetail>),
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

impl Worker {
    pub(in crate::runtime) fn on_fetch(
        &mut self,
        job: FetchJob,
        deadline: Duration,
        reply: oneshot::Sender<Result<Fetched, ErrorDetail>>,
    ) {
        let now = self.now();
        match self.read(&job, None) {
            // Sending fails if the consumer has disconnected. The same applies below.
            Outcome::Answer(answer) => {
                let asked_at = deadline.saturating_sub(job.wait_max);
                self.pulse.meter().fetched(self.now().saturating_sub(asked_at));
                drop(reply.send(answer));
            }
            Outcome::AtEnd { from, readable } if deadline <= now => {
                drop(reply.send(at_end(from, readable)));
            }
            Outcome::AtEnd { .. } | Outcome::OnDisk { .. } if self.pending.waiters >= WAITERS_MAX => {
                drop(reply.send(Err(refusal::busy("consumers wait on this volume"))));
            }
            Outcome::AtEnd { from, .. } | Outcome::OnDisk { from } => {
                if let Some(replica) = self.replicas.get_mut(&job.partition) {
                    self.pending.waiters += 1;
                    self.pending.waited_on.insert(job.partition);
                    replica.waiting_fetches.push(FetchWaiter { job, from, deadline, reply });
                }
            }
        }
    }

    fn read(&mut self, job: &FetchJob, resume: Option<Offset>) -> Outcome {
        let readable = match self.readable(&job.partition, job.any_replica, job.leader_epoch) {
            Ok(readable) => readable,
            Err(detail) => return Outcome::Answer(Err(detail)),
        };
        let from = match (resume, job.from) {
            // The start of a log may move during a wait.
            (_, FetchFrom::Earliest) => readable.log.log_start,
            (Some(from), _) | (None, FetchFrom::Offset(from)) => from,
            (None, FetchFrom::Latest) => match readable.latest {
                Some(latest) => latest,
                None => return Outcome::Answer(Err(unconfirmed(readable))),
            },
        };
        if from < readable.log.log_start {
            let detail = refusal::trimmed(from, readable.log.log_start, readable.log.log_end);
            return Outcome::Answer(Err(detail));
        }
        if readable.leads && from > readable.log.log_end {
            let detail = refusal::not_available(
                from,
                readable.log.log_start,
                readable.log.log_end,
                "no record has this offset yet",
            );
            return Outcome::Answer(Err(detail));
        }
        if from >= readable.high_watermark {
            return Outcome::AtEnd { from, readable };
        }
        if self.volume.read_soon(&job.partition, from, job.bytes_max) {
            return Outcome::OnDisk { from };
        }
        match self.volume.read(&job.partition, from, readable.high_watermark, job.bytes_max) {
            Ok(batches) => {
                let next_offset = end_of(&batches).unwrap_or(from);
                if let Some(replica) = self.replicas.get(&job.partition) {
                    let bytes = u64::try_from(batches.len()).unwrap_or(u64::MAX);
                    replica.tracked.traffic.gave(bytes, next_offset.get().saturating_sub(from.get()));
                }
                Outcome::Answer(Ok(Fetched {
                    next_offset,
                    high_watermark: readable.high_watermark,
                    log_start: readable.log.log_start,
                    leader_epoch: readable.epoch,
                    batches,
                }))
            }
            Err(error) => {
                self.check_failed();
                Outcome::Answer(Err(self.place.read_error(&error, Some(readable.log))))
            }
        }
    }

    fn readable(
        &self,
        partition: &PartitionId,
        any_replica: bool,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Readable, ErrorDetail> {
        let image = self.shared.image();
        let hint = || Shared::hint(&image, partition);
        let not_leader = || refusal::not_leader(partition, hint(), self.shared.spu);
        let replica = self.replicas.get(partition).ok_or_else(not_leader)?;
        let log = self.volume.log(partition).ok_or_else(not_leader)?;
        match &replica.role {
            Role::Leads(leader) => {
                let epoch = leader.term().epoch;
                if let Some(given) = leader_epoch.filter(|given| *given != epoch && !any_replica) {
                    return Err(refusal::stale_epoch(given.0, epoch.0, hint()));
                }
                let high_watermark = leader.high_watermark();
                Ok(Readable { log, high_watermark, latest: leader.latest(), epoch, leads: true })
            }
            Role::Follows(_) | Role::Idle if any_replica => {
                let high_watermark = log.high_watermark;
                Ok(Readable {
                    log,
                    high_watermark,
                    latest: Some(high_watermark),
                    epoch: replica.epoch,
                    leads: false,
                })
            }
            Role::Follows(_) | Role::Idle => Err(not_leader()),
        }
    }

    /// Returns the ends of a partition, for clients.
    pub(in crate::runtime) fn list_offsets(
        &mut self,
        job: &ListOffsetsJob,
    ) -> Result<v1::ListOffsetsResponse, ErrorDetail> {
        if job.timestamp_ms.is_some() {
            self.volume.take_back(&job.partition);
        }
        let readable = self.readable(&job.partition, job.any_replica, None)?;
        let latest = readable.latest.ok_or_else(|| unconfirmed(readable))?;
        let at_time = match job.timestamp_ms {
            None => None,
            Some(time) => {
                let found = self.volume.offset_at(&job.partition, time);
                found.map_err(|error| self.place.read_error(&error, Some(readable.log)))?
            }
        };
        Ok(v1::ListOffsetsResponse {
            log_start: readable.log.log_start.get(),
            high_watermark: latest.get(),
            log_end: readable.log.log_end.get(),
            durable_end: readable.log.durable_end.get(),
            leader_epoch: readable.epoch.0,
            offset_at_timestamp: at_time.filter(|at| *at < latest).map(Offset::get),
            spu_id: self.shared.spu.0,
            incarnation: self.shared.incarnation().map_or(0, |incarnation| incarnation.0),
            bytes: readable.log.bytes,
        })
    }

    /// Deletes the records before `to`, or all committed ones, by order of a client. Followers learn the new
    /// log start with each answer to their fetches.
    pub(in crate::runtime) fn delete_records(
        &mut self,
        partition: &PartitionId,
        to: Option<Offset>,
    ) -> Result<Deletion, ErrorDetail> {
        let readable = self.readable(partition, false, None)?;
        if self.volume.is_offset_store(partition) {
            let why = "the system deletes the records of its own topics";
            return Err(ErrorDetail::not_written(Reason::InvalidTopic, why));
        }
        if !self.shared.lease.borrow().runs(self.now()) {
            return Err(refusal::produce_refusal(ProduceRefusal::LeaseRanOut));
        }
        let committed = readable.latest.ok_or_else(|| unconfirmed(readable))?;
        let to = to.unwrap_or(committed);
        if to > committed {
            let why = "only committed records can be deleted";
            return Err(refusal::not_available(to, readable.log.log_start, committed, why));
        }
        if let Err(error) = self.volume.delete_records(partition, to) {
            // The log start has moved nevertheless. The next trim removes the files that are left.
            self.report_disk_error("delete records", &error);
            self.check_failed();
        }
        let log_start = self.volume.log(partition).map(|log| log.log_start);
        Ok(log_start.filter(|log_start| *log_start >= to).map_or(Deletion::Later(to), Deletion::Done))
    }

    /// Called when the high watermark has moved or the role has changed. Answers the consumers that no longer
    /// need to wait.
    pub(in crate::runtime) fn serve_waiting_fetches(&mut self, partition: &PartitionId) {
        let Some(replica) = self.replicas.get_mut(partition) else { return };
        for waiter in std::mem::take(&mut replica.waiting_fetches) {
            match self.read(&waiter.job, Some(waiter.from)) {
                Outcome::Answer(answer) => {
                    self.pending.waiters -= 1;
                    drop(waiter.reply.send(answer));
                }
                Outcome::AtEnd { .. } | Outcome::OnDisk { .. } => {
                    if let Some(replica) = self.replicas.get_mut(partition) {
                        replica.waiting_fetches.push(waiter);
                    }
                }
            }
        }
    }

    /// Answers consumers whose deadline has passed, and forgets consumers that have disconnected.
    pub(in crate::runtime) fn answer_late_fetches(&mut self, now: Duration) {
        let late = |waiter: &FetchWaiter| waiter.deadline <= now || waiter.reply.is_closed();
        let due: Vec<PartitionId> = self
            .pending
            .waited_on
            .iter()
            .filter(|partition| {
                self.replicas.get(partition).is_some_and(|replica| replica.waiting_fetches.iter().any(late))
            })
            .copied()
            .collect();
        for partition in due {
            let Some(replica) = self.replicas.get_mut(&partition) else { continue };
            let (over, waiting): (Vec<_>, Vec<_>) =
                std::mem::take(&mut replica.waiting_fetches).into_iter().partition(late);
            replica.waiting_fetches = waiting;
            for waiter in over {
                let answer = match self.read(&waiter.job, Some(waiter.from)) {
                    Outcome::Answer(answer) => answer,
                    Outcome::AtEnd { from, readable } => at_end(from, readable),
                    Outcome::OnDisk { .. } if waiter.reply.is_closed() => {
                        self.pending.waiters -= 1;
                        continue;
                    }
                    Outcome::OnDisk { .. } => {
                        let waiter = FetchWaiter { deadline: now + LOOK_AGAIN, ..waiter };
                        self.replicas
                            .entry(partition)
                            .and_modify(|replica| replica.waiting_fetches.push(waiter));
                        continue;
                    }
                };
                self.pending.waiters -= 1;
                drop(waiter.reply.send(answer));
            }
        }
    }
}

/// Returns an answer without records. If the consumer is beyond the offset that a new leader can confirm, it
/// gets an error instead. It may not be at the end.
fn at_end(from: Offset, readable: Readable) -> Result<Fetched, ErrorDetail> {
    if readable.leads && readable.latest.is_none() && from > readable.high_watermark {
        return Err(unconfirmed(readable));
    }
    Ok(Fetched {
        batches: Bytes::new(),
        high_watermark: readable.high_watermark,
        log_start: readable.log.log_start,
        next_offset: from,
        leader_epoch: readable.epoch,
    })
}

fn unconfirmed(readable: Readable) -> ErrorDetail {
    let why = "the new leader has not confirmed its high watermark yet";
    refusal::not_available(readable.high_watermark, readable.log.log_start, readable.log.log_end, why)
}

/// Returns the offset behind the last of whole batches.
fn end_of(batches: &Bytes) -> Option<Offset> {
    iter_batches(batches).filter_map(Result::ok).last().map(|(header, _)| header.end_offset())
}

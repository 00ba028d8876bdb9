//! The leader's part of transactions: it verifies each before its first append, and appends the markers that end them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use plimsoll_proto::batch::{Decision, Marker};
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId};
use plimsoll_proto::mirror::is_mirrored;
use plimsoll_proto::transaction::Producer;
use plimsoll_proto::v1::{Acks, ErrorDetail, Reason};
use plimsoll_storage::log::{AppendError, KnownProducer, TransactionView};
use tokio::sync::oneshot;

use super::acks::Acknowledger;
use crate::replica::{Leader, Passage, Verified, Writer};
use crate::runtime::messages::work::MarkerWork;
use crate::runtime::refusal;
use crate::runtime::request::{Ending, ProduceJob, Unmarked, Verification};
use crate::runtime::shared::Shared;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::doubts;
use crate::runtime::worker::logs::replica::{AckToken, Role};

/// Pause after which a producer may retry a batch that no coordinator has verified.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The answer of a coordinator: the serial of the transaction.
pub(crate) type Answer = (Writer, Result<u64, ErrorDetail>);

/// Asks the coordinators about the first batches of transactions.
#[derive(Default)]
pub(crate) struct Verifier {
    verified: Verified,
    answers: FuturesUnordered<BoxFuture<'static, Answer>>,
    /// Producers that have gone on to a later epoch although the log has their transaction open: the first offset of that
    /// transaction, and the number of a later one.
    overtaken: BTreeMap<(PartitionId, ProducerId), (Offset, u32)>,
}

impl Verifier {
    /// True if the batch may be appended now, and false if it must wait for a coordinator. No marker may come between
    /// this call and the append.
    pub(crate) fn passes(&mut self, logs: &LocalLogs, job: &ProduceJob) -> Result<bool, ErrorDetail> {
        let Some(writer) = writer_of(job) else { return Ok(true) };
        let transaction = job.transaction.as_ref().filter(|_| job.acks == Acks::All).ok_or_else(|| {
            let why = "a batch of a transaction needs its transactional id, and acks=all";
            ErrorDetail::not_written(Reason::InvalidArgument, why)
        })?;
        let open = logs.volume().transactions(&job.partition).and_then(|log| log.open_of(writer.producer));
        let is_known = open.is_some_and(|open| open.epoch == writer.epoch)
            || logs.volume().appended_before(&job.partition, &job.batch).is_some();
        match self.verified.on_batch(writer, is_known) {
            Passage::Free => Ok(true),
            Passage::Held => Ok(false),
            Passage::Fenced => {
                Err(ErrorDetail::not_written(Reason::ProducerFenced, AppendError::ProducerFenced.to_string()))
            }
            Passage::Ask => {
                let (answer, answered) = oneshot::channel();
                let producer = Producer { id: writer.producer, epoch: writer.epoch };
                let question = Verification {
                    transaction: transaction.clone(),
                    producer,
                    partition: writer.partition,
                    answer,
                };
                // Without a place in the queue, the question is dropped together with `answer`.
                drop(logs.context().shared.verifications.get().map(|queue| queue.try_send(question)));
                self.answers.push(Box::pin(async move {
                    let why = "the coordinator of the transaction did not answer";
                    let silent = |_| {
                        Err(ErrorDetail::not_written(Reason::CoordinatorBusy, why).retry_after(RETRY_AFTER))
                    };
                    (writer, answered.await.unwrap_or_else(silent))
                }));
                Ok(false)
            }
        }
    }

    /// Waits for the next answer of a coordinator. `None` if no question is open. Cancel safe.
    pub(crate) async fn next_answer(&mut self) -> Option<Answer> {
        self.answers.next().await
    }

    /// Takes the answer of a coordinator. Returns the refusal, if the batches of that writer must not be appended.
    pub(crate) fn on_answer(&mut self, logs: &LocalLogs, (writer, answer): Answer) -> Option<ErrorDetail> {
        let log = logs.volume().transactions(&writer.partition);
        let number = answer.as_ref().ok().map(|serial| Marker::number_of(*serial));
        let is_over =
            |number: &u32| log.is_some_and(|log| log.is_over(writer.producer, writer.epoch, *number));
        let is_verified = self.verified.on_answer(writer, number.filter(|number| !is_over(number)));
        let open = log.and_then(|log| log.open_of(writer.producer)).filter(|open| open.epoch < writer.epoch);
        if let Some((open, number)) = open.zip(number) {
            self.overtaken.entry((writer.partition, writer.producer)).or_insert((open.first_offset, number));
        }
        let why = "the transaction has ended before this batch was appended";
        let ended = || ErrorDetail::not_written(Reason::InvalidTransactionState, why);
        (!is_verified).then(|| answer.err().unwrap_or_else(ended))
    }

    /// Forgets what was verified for leaderships that have ended.
    pub(crate) fn tick(&mut self, logs: &LocalLogs) {
        self.verified.retain_led(|writer| leader_of(logs, &writer.partition, writer.leader_epoch).is_ok());
        self.overtaken.retain(|(partition, producer), (first_offset, _)| {
            let open = logs.volume().transactions(partition).and_then(|log| log.open_of(*producer));
            open.is_some_and(|open| open.first_offset == *first_offset)
        });
    }

    /// True if the marker would decide an earlier transaction than its own. That one has lost its marker with the end of the
    /// log, for example in an unclean election. It hangs until an operator aborts it.
    fn is_foreign(&self, partition: PartitionId, log: TransactionView<'_>, marker: Marker) -> bool {
        let Some(open) = log.certainly_open(marker.producer) else { return false };
        let is_later = |(first_offset, number): &(Offset, u32)| {
            *first_offset == open.first_offset && !Marker::is_after(*number, marker.number)
        };
        // The end of a transaction raises its epoch by one at most.
        marker.epoch.0 > open.epoch.0.saturating_add(1)
            || self.overtaken.get(&(partition, marker.producer)).is_some_and(is_later)
    }

    /// Appends a marker if it is needed and possible, and answers when it is committed.
    pub(crate) fn on_marker(&mut self, logs: &mut LocalLogs, acks: &mut Acknowledger, work: MarkerWork) {
        let MarkerWork { partition, leader_epoch, ending, deadline, reply, committed } = work;
        let (end, unmarked) = match self.end(logs, (&partition, leader_epoch), ending) {
            Ok(ended) => ended,
            // Sending fails if the caller no longer waits.
            Err(detail) => return drop(reply.send(Err(detail))),
        };
        drop(reply.send(Ok(unmarked)));
        let Some(local) = &mut logs.local(&partition) else { return };
        acks.await_in_sync(local, deadline, AckToken::internal(end, end, committed));
    }

    /// Returns the offset that the high watermark must reach, and the proof that is still needed if no marker was written.
    fn end(
        &mut self,
        logs: &mut LocalLogs,
        (partition, epoch): (&PartitionId, LeaderEpoch),
        ending: Ending,
    ) -> Result<(Offset, Option<Unmarked>), ErrorDetail> {
        let has_room = leader_of(logs, partition, epoch)?.admit(Acks::All, true).is_ok();
        let log = certain(logs, partition)?;
        let marker = match ending {
            Ending::Decided(marker) => marker,
            Ending::Forced { first_offset } => forced(log, first_offset)?,
        };
        let last_end = log.marker_end(marker.producer).unwrap_or(Offset::ZERO);
        let is_open = log.open_of(marker.producer).is_some();
        // In a mirrored log, a marker would take the offset of a record.
        let is_foreign = self.is_foreign(*partition, log, marker)
            || is_mirrored(&logs.context().image(), partition.topic_id);
        let is_over = log.is_over(marker.producer, marker.epoch, marker.number);
        let (now, wall_ms) = (logs.now(), logs.context().cluster_ms());
        logs.leader_mut(partition).into_iter().for_each(|leader| leader.expect_marker(now));
        let is_forced = matches!(ending, Ending::Forced { .. });
        if is_over || !(self.verified.on_marker(*partition, &marker) || is_forced) {
            return Ok((last_end, None));
        }
        // No follower holds room for a marker that ends nothing. A full one would commit nothing behind it.
        if (is_open || has_room) && !is_foreign {
            match logs.volume_mut().append_marker(partition, marker, epoch, now, wall_ms) {
                Ok(appended) => return Ok((appended.map_or(last_end, |at| at.end_offset), None)),
                Err(AppendError::OutOfSpace(_) | AppendError::Later { .. }) if !is_open => {}
                Err(error) => return Err(logs.context().place.append_error(&error, &logs.volume().facts())),
            }
        }
        let leader = leader_of(logs, partition, epoch)?;
        // A replica outside a set that is too small may have become the leader.
        // A member that has not truncated its log yet may have a batch of the transaction, and may become the leader.
        if !leader.acknowledges() || !leader.members_follow() || doubts::is_uncertain(logs, partition) {
            let why = "too few replicas can confirm that the transaction has no records in this partition";
            return Err(ErrorDetail::not_written(Reason::NotEnoughInSync, why).retry_after(RETRY_AFTER));
        }
        let members = leader.term().peers.keys().copied().filter(|spu| leader.counts(*spu)).collect();
        let log_end = logs.volume().log(partition).map(|log| log.log_end);
        let unmarked = Unmarked { members, log_end: log_end.filter(|_| leader.is_in_doubt()) };
        Ok((last_end, Some(unmarked)))
    }
}

/// `None` unless the batch belongs to a transaction.
pub(super) fn writer_of(job: &ProduceJob) -> Option<Writer> {
    let header = job.batch.header();
    let batch = header.producer.filter(|_| header.transactional)?;
    Some(Writer {
        partition: job.partition,
        leader_epoch: job.leader_epoch,
        producer: batch.id,
        epoch: batch.epoch,
    })
}

fn leader_of<'a>(
    logs: &'a LocalLogs,
    partition: &PartitionId,
    epoch: LeaderEpoch,
) -> Result<&'a Leader, ErrorDetail> {
    let hint = || Shared::hint(&logs.context().image(), partition);
    match logs.replicas().get(partition).map(|replica| &replica.role) {
        Some(Role::Leads(leader)) if leader.term().epoch == epoch => Ok(leader),
        Some(Role::Leads(leader)) => Err(refusal::stale_epoch(epoch.0, leader.term().epoch.0, hint())),
        Some(Role::Idle | Role::Follows(_)) | None => Err(logs.context().not_leader(partition)),
    }
}

fn certain<'a>(logs: &'a LocalLogs, partition: &PartitionId) -> Result<TransactionView<'a>, ErrorDetail> {
    match logs.volume().transactions(partition) {
        Some(log) if log.is_certain() => Ok(log),
        Some(_) => Err(refusal::transactions_unknown()),
        None => Err(ErrorDetail::not_written(
            Reason::InvalidTopic,
            "the system's own topics have no transactions",
        )),
    }
}

/// The marker for an operator's abort. It raises the epoch, so that a producer that still lives learns of the abort.
fn forced(log: TransactionView<'_>, first_offset: Offset) -> Result<Marker, ErrorDetail> {
    let open = log
        .open()
        .find(|open| open.first_offset == first_offset)
        .ok_or_else(|| Ending::not_open(first_offset))?;
    let last_number =
        log.producers().find(|known| known.id == open.producer).and_then(|known| known.last_number);
    let epoch = ProducerEpoch(open.epoch.0.saturating_add(1));
    Ok(Marker { producer: open.producer, epoch, decision: Decision::Abort, number: last_number.unwrap_or(0) })
}

/// The producers of a log that this node leads.
pub(crate) fn producers(
    logs: &LocalLogs,
    partition: &PartitionId,
    any_replica: bool,
) -> Result<Vec<KnownProducer>, ErrorDetail> {
    let epoch = logs.replicas().get(partition).map(|replica| replica.epoch);
    if !any_replica || epoch.is_none() {
        leader_of(logs, partition, epoch.unwrap_or_default())?;
    }
    Ok(certain(logs, partition)?.producers().collect())
}

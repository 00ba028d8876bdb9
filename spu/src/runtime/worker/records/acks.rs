//! Finishes appends: syncs where only synced records count, moves high watermarks, and acknowledges.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, produce_response};
use plimsoll_storage::volume::DamagedRange;

use super::reads::Reads;
use crate::replica::{Completeness, LogEnds};
use crate::runtime::refusal;
use crate::runtime::worker::logs::remote::start_of;
use crate::runtime::worker::logs::replica::{AckToken, Replicas, Role};
use crate::runtime::worker::logs::{LocalLog, LocalLogs};

/// Watches the deadlines of the appends that wait for the in-sync set.
#[derive(Debug, Default)]
pub(crate) struct Acknowledger {
    /// Partitions with waiting appends. A turn checks the deadlines of no others.
    waited_on: BTreeSet<PartitionId>,
}

impl Acknowledger {
    /// Answers `token` when the in-sync set has its records, or at `deadline`.
    pub(crate) fn await_in_sync(&mut self, local: &mut LocalLog<'_>, deadline: Duration, token: AckToken) {
        let partition = local.partition();
        local.settle_soon();

        self.waited_on.insert(partition);
        local.replica_mut().waiting_acks.push(token.end, deadline, token);
    }

    /// Answers the appends whose deadline has passed.
    pub(crate) fn answer_late(&mut self, replicas: &mut Replicas, now: Duration) {
        self.waited_on.retain(|partition| {
            let Some(replica) = replicas.get_mut(partition) else { return false };
            for token in replica.waiting_acks.take_late(now) {
                let message = format!(
                    "the in-sync replicas of partition {partition} did not confirm the batch in time"
                );
                let detail = ErrorDetail::unknown(Reason::TimedOut, message);
                drop(token.reply.send(produce_response::Result::Error(detail)));
            }
            !replica.waiting_acks.is_empty()
        });
    }

    pub(crate) fn next_deadline(&self, replicas: &Replicas) -> Option<Duration> {
        self.waited_on
            .iter()
            .filter_map(|partition| replicas.get(partition)?.waiting_acks.next_deadline())
            .min()
    }
}

/// Finishes the appends of this turn. Syncs each log at most once.
pub(crate) fn settle_dirty(logs: &mut LocalLogs, reads: &mut Reads) {
    for partition in logs.due_mut().take_unsettled() {
        let Some(local) = &mut logs.local(&partition) else { continue };
        let needs_sync = local.replica().needs_sync() || local.awaits_sync(&partition);
        if !needs_sync || local.flush() {
            settle(local, reads);
        }
    }
}

/// Acknowledges what the ends of the log allow now.
pub(crate) fn settle(local: &mut LocalLog<'_>, reads: &mut Reads) {
    let partition = &local.partition();
    let Some(view) = local.volume().log(partition) else { return };
    let awaits_sync = local.awaits_sync(partition);
    let replica = local.replica_mut();
    replica.waiting_followers.wake(*partition);
    if let Role::Leads(leader) = &mut replica.role {
        leader.on_own_log(LogEnds { log_end: view.log_end, durable_end: view.durable_end, awaits_sync });
    }
    let synced: Vec<_> =
        replica.waiting_syncs.extract_if(.., |token| token.end <= view.durable_end).collect();
    for token in synced {
        acknowledge(local, partition, token, v1::AckMeaning::Synced, 1);
    }
    committed(local, reads);
}

/// Called when the high watermark may have moved. Tells the log, acknowledges, and wakes consumers.
pub(crate) fn committed(local: &mut LocalLog<'_>, reads: &mut Reads) {
    let partition = &local.partition();
    let (_, volume, replica) = local.split();
    if let Role::Leads(leader) = &replica.role {
        let high_watermark = leader.high_watermark();
        volume.set_high_watermark(partition, high_watermark);
        if !leader.term().peers.is_empty() {
            volume.keep_high_watermark(partition);
        }
        // A committed snapshot of an offset store supersedes the entries before it.
        if let Err(error) = local.volume_mut().offset_stores_mut().settle(partition) {
            local.context().report_disk_error("the node can't delete old offsets", &error);
        }
        // A client that has its acknowledgement must find the records with the next request of its fetch session.
        reads.subscribers.tell(local, *partition);
        acknowledge_reached(local);
    }
    reads.serve(local);
}

fn acknowledge_reached(local: &mut LocalLog<'_>) {
    let partition = &local.partition();
    let replica = local.replica_mut();
    let Role::Leads(leader) = &replica.role else { return };
    if !leader.acknowledges() {
        return;
    }
    let meaning = if leader.syncs() { v1::AckMeaning::Synced } else { v1::AckMeaning::Replicated };
    let reached = replica.waiting_acks.take_reached(leader.high_watermark());
    let reached: Vec<_> = reached.into_iter().map(|token| (leader.copies(token.end), token)).collect();
    for (copies, token) in reached {
        acknowledge(local, partition, token, meaning, copies);
    }
}

/// Answers a producer. A repeated batch that is damaged here is not acknowledged, because no other replica
/// may have it either.
pub(crate) fn acknowledge(
    logs: &LocalLogs,
    partition: &PartitionId,
    token: AckToken,
    meaning: v1::AckMeaning,
    copies: u32,
) {
    let is_damaged = |range: DamagedRange| range.from < token.end && token.base < range.to;
    let result = if token.duplicate && logs.volume().damaged(partition).any(is_damaged) {
        produce_response::Result::Error(refusal::damaged_batch(token.base, logs.context().spu()))
    } else {
        if let Some(stopwatch) = token.stopwatch {
            stopwatch.stop(logs.context().meter(), logs.now(), copies > 1);
        }
        produce_response::Result::Ack(v1::ProduceAck {
            base_offset: token.base.get(),
            meaning: meaning.into(),
            copies,
            log_start: logs.volume().log(partition).map_or(0, |log| start_of(logs, partition, &log).get()),
            duplicate: token.duplicate,
            append_time_ms: token.append_time_ms,
        })
    };
    // Sending fails if the session has ended. The records are in the log anyway.
    drop(token.reply.send(result));
}

/// Answers all requests that wait for this replica, because it no longer leads.
pub(crate) fn step_down(logs: &mut LocalLogs, reads: &mut Reads, partition: &PartitionId, why: &ErrorDetail) {
    let Some(mut local) = logs.local(partition) else { return };
    local.tell_doubts(Completeness::on_step_down);
    let replica = local.replica_mut();
    replica.role = Role::Idle;
    replica.kept = None;
    replica.give_up_appends(*partition, why);
    logs.volume_mut().watchlist().note_change(*partition);
    reads.refuse(partition, why);
}

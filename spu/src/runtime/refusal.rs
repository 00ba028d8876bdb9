//! Converts errors of the runtime into errors of the protocol.

use std::time::Duration;

use plimsoll_host::config::ByteSize;
use plimsoll_host::memory::Assessment;
use plimsoll_proto::batch::BatchError;
use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::hold::{because, written_by};
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, VolumeId};
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::log::{AppendError, LogView, ReadError};
use plimsoll_storage::space::Want;
use plimsoll_storage::volume::VolumeFacts;

use crate::replica::ProduceRefusal;

/// Longest pause before a client tries again on a volume that is ReadOnly. New metadata wakes a waiting
/// producer earlier.
pub(crate) const READ_ONLY_RETRY: Duration = Duration::from_secs(5);
const SHORT_RETRY: Duration = Duration::from_millis(200);
/// No metadata tells producers that a runaway topic has room again, so they must try often.
const TOPIC_RETRY: Duration = Duration::from_secs(1);
/// A node that is out of memory stays so for some seconds.
const MEMORY_RETRY: Duration = Duration::from_secs(1);

/// Location of a volume, for error messages.
#[derive(Clone, Debug)]
pub(crate) struct VolumeLocation {
    pub(crate) spu: SpuId,
    pub(crate) volume: VolumeId,
    pub(crate) path: String,
}

impl VolumeLocation {
    pub(crate) fn detail(&self, facts: &VolumeFacts, cause: DiskCause, needed_bytes: u64) -> v1::DiskDetail {
        v1::DiskDetail {
            spu_id: self.spu.0,
            volume_id: self.volume.to_bytes(),
            path: self.path.clone(),
            cause: v1::DiskCause::from(cause).into(),
            level: v1::DiskLevel::from(facts.level).into(),
            free_bytes: facts.free_bytes,
            needed_bytes,
            capacity_bytes: facts.capacity_bytes,
            free_inodes: facts.free_inodes.unwrap_or(0),
            topic: String::new(),
        }
    }

    /// DISK_FULL, `outcome = NOT_WRITTEN`.
    pub(crate) fn disk_full(&self, facts: &VolumeFacts, cause: DiskCause, needed_bytes: u64) -> ErrorDetail {
        let recovery = recovery(facts).map(|words| format!("; it {words}")).unwrap_or_default();
        let message = format!(
            "volume {} of SPU {} is {} ({cause}), with {} of {} bytes free{recovery}; free space there, or delete topics; reads still work",
            self.path, self.spu, facts.level, facts.free_bytes, facts.capacity_bytes
        );
        ErrorDetail::not_written(Reason::DiskFull, message).retry_after(READ_ONLY_RETRY).on_disk(self.detail(
            facts,
            cause,
            needed_bytes,
        ))
    }

    /// VOLUME_FAILED, `outcome = NOT_WRITTEN`.
    pub(crate) fn failed(&self, facts: &VolumeFacts) -> ErrorDetail {
        let why = facts.failure.map_or_else(|| "failed".to_owned(), |cause| cause.to_string());
        let message = format!(
            "volume {} of SPU {} has failed ({why}); it returns to service when its disk works again",
            self.path, self.spu
        );
        let cause = facts.cause.unwrap_or(DiskCause::Bytes);
        let mut disk = self.detail(facts, cause, 0);
        disk.cause = v1::DiskCause::Unspecified.into();
        disk.level = v1::DiskLevel::from(DiskLevel::Failed).into();
        ErrorDetail::not_written(Reason::VolumeFailed, message).retry_after(READ_ONLY_RETRY).on_disk(disk)
    }

    /// VOLUME_FAILED for a volume that does not answer.
    pub(crate) fn stuck(&self, age: Duration) -> ErrorDetail {
        let message =
            format!("volume {} of SPU {} has not answered for {} ms", self.path, self.spu, age.as_millis());
        ErrorDetail::not_written(Reason::VolumeFailed, message).retry_after(READ_ONLY_RETRY)
    }

    /// Converts the error of a failed append, for the producer.
    pub(crate) fn append_error(&self, error: &AppendError, facts: &VolumeFacts) -> ErrorDetail {
        match error {
            AppendError::OutOfSpace(shortage) => self.disk_full(facts, shortage.cause, shortage.needed_bytes),
            AppendError::Later { retry_after } => {
                ErrorDetail::not_written(Reason::Throttled, error.to_string()).retry_after(*retry_after)
            }
            AppendError::VolumeFailed { written, .. } => {
                let mut detail = self.failed(facts);
                if *written {
                    detail.outcome = v1::Outcome::Unknown.into();
                }
                detail
            }
            AppendError::Temporary(error) => {
                ErrorDetail::not_written(Reason::MemoryPressure, format!("temporary failure: {error}"))
                    .retry_after(SHORT_RETRY)
            }
            AppendError::OutOfOrderSequence { expected } => {
                let mut detail = ErrorDetail::not_written(Reason::OutOfOrderSequence, error.to_string());
                detail.expected_sequence = expected.to_i32();
                detail
            }
            AppendError::ProducerFenced => {
                ErrorDetail::not_written(Reason::ProducerFenced, error.to_string())
            }
            AppendError::UnknownProducer => {
                ErrorDetail::not_written(Reason::UnknownProducer, error.to_string())
            }
            // A pause would keep a Kafka client from all its partitions on this node.
            AppendError::TooManyProducers => {
                ErrorDetail::not_written(Reason::MemoryPressure, error.to_string())
            }
            AppendError::StaleEpoch { .. } => {
                ErrorDetail::not_written(Reason::StaleLeaderEpoch, error.to_string()).retry_after(SHORT_RETRY)
            }
            AppendError::Corrupt(BatchError::TooLarge { bytes, limit }) => too_large(*bytes, *limit),
            AppendError::Corrupt(_) => ErrorDetail::not_written(Reason::CorruptBatch, error.to_string()),
            AppendError::TooLarge { limit } => {
                let limit = saturate::<u64>(*limit);
                let mut detail = ErrorDetail::not_written(Reason::RecordTooLarge, error.to_string());
                detail.limit = limit;
                detail
            }
            AppendError::TransactionsUnknown => transactions_unknown(),
            AppendError::TransactionOpen { .. } => {
                ErrorDetail::not_written(Reason::InvalidTransactionState, error.to_string())
            }
            AppendError::NotContiguous { .. } | AppendError::OffsetsExhausted => {
                ErrorDetail::not_written(Reason::InvalidArgument, error.to_string())
            }
            AppendError::NotFound => ErrorDetail::not_written(Reason::UnknownPartition, error.to_string()),
        }
    }

    /// Converts the error of a failed read, for the consumer.
    pub(crate) fn read_error(&self, error: &ReadError, log: Option<LogView>) -> ErrorDetail {
        match error {
            ReadError::OffsetTrimmed { requested, log_start } => {
                trimmed(*requested, *log_start, log.map_or(*log_start, |log| log.log_end))
            }
            ReadError::OffsetNotAvailable { requested, log_end } => {
                let log_start = log.map_or(Offset::ZERO, |log| log.log_start);
                not_available(*requested, log_start, *log_end, "no record has this offset yet")
            }
            ReadError::Damaged { .. } => ErrorDetail::not_written(
                Reason::VolumeFailed,
                format!("{error} on SPU {}; it copies them from another replica", self.spu),
            )
            .retry_after(SHORT_RETRY),
            ReadError::Lost { from, to } => {
                let mut detail = trimmed(*from, *to, log.map_or(*to, |log| log.log_end));
                detail.message = format!("{error}; the log continues at {to}");
                detail.lost = true;
                detail
            }
            ReadError::Disk(disk) => {
                ErrorDetail::not_written(Reason::VolumeFailed, format!("volume {}: {disk}", self.path))
                    .retry_after(READ_ONLY_RETRY)
            }
            ReadError::NotFound => ErrorDetail::not_written(Reason::UnknownPartition, error.to_string()),
        }
    }
}

fn too_large(bytes: u64, limit: u64) -> ErrorDetail {
    let mut detail = ErrorDetail::not_written(
        Reason::RecordTooLarge,
        format!("the batch has {bytes} bytes, but the limit is {limit}"),
    );
    detail.limit = limit;
    detail
}

/// OFFSET_TRIMMED.
pub(crate) fn trimmed(requested: Offset, log_start: Offset, log_end: Offset) -> ErrorDetail {
    let message = format!("offset {requested} was trimmed; the log starts at {log_start}");
    let mut detail = ErrorDetail::not_written(Reason::OffsetTrimmed, message);
    (detail.requested_offset, detail.log_start, detail.log_end) =
        (requested.get(), log_start.get(), log_end.get());
    detail
}

/// TIMED_OUT, `outcome = UNKNOWN`: the leader has deleted records, but these replicas may bring them back.
pub(crate) fn deletion_unsynced(awaited: &[SpuId]) -> ErrorDetail {
    let nodes = Vec::from_iter(awaited.iter().map(ToString::to_string)).join(", ");
    let message =
        format!("the leader has deleted the records, but SPU {nodes} has not synced that yet; try again");
    ErrorDetail::unknown(Reason::TimedOut, message)
}

/// OFFSET_TRIMMED for records between the tiers. Older ones may exist, so clients continue at `to`, as behind lost records.
pub(crate) fn gap(from: Offset, to: Offset, log_end: Offset) -> ErrorDetail {
    let message = format!(
        "offsets {from} to {to} are neither on a disk nor in the object store; the log continues at {to}"
    );
    ErrorDetail { message, lost: true, ..trimmed(from, to, log_end) }
}

/// As for lost records, to a reader of committed records: nobody knows if these are committed.
pub(crate) fn undecided(from: Offset, to: Offset, log_end: Offset) -> ErrorDetail {
    let message = format!(
        "offsets {from} to {to} belong to a transaction whose outcome is unknown, because its marker may be lost; the log continues at {to}"
    );
    ErrorDetail { message, lost: true, ..trimmed(from, to, log_end) }
}

/// VOLUME_FAILED for records that the node can't get from the object store now. Clients of all versions try again.
pub(crate) fn remote(why: impl std::fmt::Display) -> ErrorDetail {
    let message = format!("the node can't read these records from the object store: {why}");
    ErrorDetail::not_written(Reason::VolumeFailed, message).retry_after(SHORT_RETRY)
}

/// OFFSET_NOT_AVAILABLE.
pub(crate) fn not_available(requested: Offset, log_start: Offset, log_end: Offset, why: &str) -> ErrorDetail {
    let message = format!("offset {requested} is not available: {why}");
    let mut detail = ErrorDetail::not_written(Reason::OffsetNotAvailable, message).retry_after(SHORT_RETRY);
    (detail.requested_offset, detail.log_start, detail.log_end) =
        (requested.get(), log_start.get(), log_end.get());
    detail
}

/// NOT_LEADER with the leader, or NO_LEADER if there is none yet.
pub(crate) fn not_leader(partition: &PartitionId, hint: Option<v1::LeaderHint>, me: SpuId) -> ErrorDetail {
    let detail = match &hint {
        Some(leader) if leader.spu_id != me.0 => ErrorDetail::not_written(
            Reason::NotLeader,
            format!("SPU {me} does not lead partition {partition}, but SPU {} does", leader.spu_id),
        ),
        Some(_) => ErrorDetail::not_written(
            Reason::NoLeader,
            format!("SPU {me} is about to lead partition {partition}"),
        ),
        None => {
            ErrorDetail::not_written(Reason::NoLeader, format!("partition {partition} has no leader now"))
        }
    };
    detail.retry_after(SHORT_RETRY).led_by(hint.filter(|leader| leader.spu_id != me.0))
}

/// The caller's leader epoch is not the current one.
pub(crate) fn stale_epoch(given: u32, current: u32, hint: Option<v1::LeaderHint>) -> ErrorDetail {
    let message = format!("the request has leader epoch {given}, but the current one is {current}");
    ErrorDetail::not_written(Reason::StaleLeaderEpoch, message).retry_after(SHORT_RETRY).led_by(hint)
}

/// VOLUME_FAILED for a replica that may have the records, although the node can't read them now.
pub(crate) fn unread(spu: SpuId) -> ErrorDetail {
    ErrorDetail::not_written(Reason::VolumeFailed, format!("SPU {spu} can't read its replica at the moment"))
        .retry_after(SHORT_RETRY)
}

/// VOLUME_FAILED, `outcome = UNKNOWN`, for a repeated batch whose records are damaged in this replica.
pub(crate) fn damaged_batch(base: Offset, spu: SpuId) -> ErrorDetail {
    let message = format!(
        "the log has this batch at offset {base}, but its records are damaged on SPU {spu}; it copies them from another replica if one has them"
    );
    let detail = ErrorDetail::unknown(Reason::VolumeFailed, message).retry_after(SHORT_RETRY);
    ErrorDetail { appended_before: true, ..detail }
}

/// The topic or partition is not in the metadata.
pub(crate) fn unknown(partition: &PartitionId, topic_known: bool) -> ErrorDetail {
    if topic_known {
        ErrorDetail::not_written(
            Reason::UnknownPartition,
            format!("partition {} of the topic does not exist", partition.index),
        )
    } else {
        ErrorDetail::not_written(
            Reason::UnknownTopic,
            format!("topic '{}' does not exist", partition.topic_id),
        )
    }
}

/// INVALID_ARGUMENT.
pub(crate) fn invalid(message: impl Into<String>) -> ErrorDetail {
    ErrorDetail::not_written(Reason::InvalidArgument, message)
}

/// The replica lacks records that may begin or end a transaction. Clients try again, as they do without a leader.
pub(crate) fn transactions_unknown() -> ErrorDetail {
    ErrorDetail::not_written(Reason::NoLeader, AppendError::TransactionsUnknown.to_string())
        .retry_after(SHORT_RETRY)
}

/// SHUTTING_DOWN.
pub(crate) fn shutting_down() -> ErrorDetail {
    ErrorDetail::not_written(Reason::ShuttingDown, "the node is shutting down").retry_after(SHORT_RETRY)
}

/// THROTTLED: the node can hold no more batches that wait for their own logs.
pub(crate) fn too_many_waiting() -> ErrorDetail {
    let why = "the producers of this topic are faster than its followers, its uploads to the object store, or its room allow";
    ErrorDetail::not_written(Reason::Throttled, why).retry_after(MEMORY_RETRY)
}

/// THROTTLED: a batch has waited for the followers until its timeout.
pub(crate) fn followers_behind() -> ErrorDetail {
    let why = "the followers of the partition have not copied its earlier records yet";
    ErrorDetail::not_written(Reason::Throttled, why).retry_after(SHORT_RETRY)
}

/// TOPIC_FULL: unread records fill a size limit of the topic `name`. The message names no group, because only the session
/// knows whether the producer may see it.
pub(crate) fn topic_full(name: &str, held: v1::HeldTopic) -> ErrorDetail {
    let part = held.partition.map_or_else(String::new, |index| format!("partition {index} of "));
    let mut message = format!(
        "{part}topic '{name}' keeps its unread records, and they fill its limit of {} bytes",
        held.limit_bytes
    );
    if held.group.is_empty() {
        message += &format!("; {}", held.holder().in_words("a group"));
    }
    let refusal = ErrorDetail::not_written(Reason::TopicFull, message).retry_after(TOPIC_RETRY);
    ErrorDetail { limit: held.limit_bytes, group: held.group, ..refusal }
}

/// DISK_FULL for the topic that fills a volume.
pub(crate) fn refused_topic(disk: v1::DiskDetail, reason: &str, clients: &[String]) -> ErrorDetail {
    let v1::DiskDetail { topic, path, spu_id, .. } = &disk;
    let message = format!(
        "volume {path} of SPU {spu_id} is short of room, and refuses topic '{topic}'{}; free space there, or limit the topic; reads still work{}",
        because(reason),
        written_by(clients)
    );
    ErrorDetail::not_written(Reason::DiskFull, message).retry_after(TOPIC_RETRY).on_disk(disk)
}

/// MEMORY_PRESSURE: a bounded list is full.
pub(crate) fn busy(what: &str) -> ErrorDetail {
    ErrorDetail::not_written(Reason::MemoryPressure, format!("too many {what}")).retry_after(SHORT_RETRY)
}

/// MEMORY_PRESSURE: the machine or the control group has hardly any memory left.
pub(crate) fn out_of_memory(found: &Assessment) -> ErrorDetail {
    ErrorDetail::not_written(Reason::MemoryPressure, found.to_string()).retry_after(MEMORY_RETRY)
}

/// Converts the leader's refusal to append a batch.
pub(crate) fn produce_refusal(refusal: ProduceRefusal) -> ErrorDetail {
    match refusal {
        ProduceRefusal::NotEnoughInSync { in_sync, min_in_sync, out } => {
            let names: Vec<String> = out.iter().map(|(spu, why)| format!("SPU {spu}: {why}")).collect();
            let have: Vec<String> = in_sync.iter().map(|spu| spu.to_string()).collect();
            let message = format!(
                "the partition needs {min_in_sync} in-sync replicas with free disk space; in sync now: SPU {}; missing or full: {}",
                have.join(", "),
                names.join("; ")
            );
            let mut detail = ErrorDetail::not_written(Reason::NotEnoughInSync, message)
                .retry_after(Duration::from_secs(1));
            detail.in_sync = in_sync.iter().map(|spu| spu.0).collect();
            detail.min_in_sync = saturate::<u32>(min_in_sync);
            detail.out_of_sync =
                out.into_iter().map(|(spu, why)| v1::OutOfSync { spu_id: spu.0, why }).collect();
            detail
        }
        ProduceRefusal::LeaseRanOut => ErrorDetail::not_written(
            Reason::NoLeader,
            "no controller has answered this node for 9 s, so another node may lead the partition now",
        )
        .retry_after(SHORT_RETRY),
    }
}

/// Tells what ends the level ReadOnly. `None` at the other levels.
pub(crate) fn recovery(facts: &VolumeFacts) -> Option<String> {
    let Want { bytes, inodes } = facts.recovery_missing?;
    let size = ByteSize::at_least(bytes);
    let end = match (bytes, inodes) {
        _ if facts.drill.is_some() => "when the drill ends".to_owned(),
        (1.., 0) => format!("with {size} more"),
        (0, 1..) => format!("with {inodes} more inodes"),
        (1.., 1..) => format!("with {size} and {inodes} inodes more"),
        (0, 0) if facts.hold_until.is_some() => "when its hold ends".to_owned(),
        // The free space shows neither a quota nor a limit of file sizes.
        (0, 0) => "when a trial write succeeds".to_owned(),
    };
    Some(format!("takes records again {end}"))
}

/// Converts the facts of a volume, for heartbeats and operators.
pub(crate) fn wire_facts(place: &VolumeLocation, facts: &VolumeFacts, now: Duration) -> v1::VolumeFacts {
    v1::VolumeFacts {
        volume_id: place.volume.to_bytes(),
        path: place.path.clone(),
        level: v1::DiskLevel::from(facts.level).into(),
        cause: facts.cause.map_or(v1::DiskCause::Unspecified, v1::DiskCause::from).into(),
        capacity_bytes: facts.capacity_bytes,
        free_bytes: facts.free_bytes,
        used_bytes: facts.used_bytes,
        capacity_inodes: facts.total_inodes.unwrap_or(0),
        free_inodes: facts.free_inodes.unwrap_or(0),
        pending_bytes: facts.pending_bytes,
        preallocated_unused_bytes: facts.preallocated_bytes,
        fill_bytes_per_s: facts.fill_bytes_per_s,
        time_to_full_ms: facts.time_to_full.map_or(0, |left| millis(left).max(1)),
        unreserved: facts.unreserved,
        failure: facts.failure.map(|cause| cause.to_string()).unwrap_or_default(),
        unknown: facts.stale,
        hold_ms: facts.hold_until.map_or(0, |until| millis(until.saturating_sub(now))),
        since_ms: millis(now.saturating_sub(facts.since)),
        drill_ms: facts.drill.map_or(0, |drill| millis(drill.until.saturating_sub(now)).max(1)),
        borrowed_bytes: facts.borrowed.map_or(0, |borrowed| borrowed.bytes),
        borrow_ms: facts.borrowed.map_or(0, |borrowed| millis(borrowed.until.saturating_sub(now)).max(1)),
        reclaim_missing_bytes: facts.reclaim_missing_bytes,
        recovery: recovery(facts).unwrap_or_default(),
        ..v1::VolumeFacts::default()
    }
}

//! Errors of appends and reads. There is one variant for each reaction of the caller.

use std::time::Duration;

use plimsoll_proto::batch::{BatchError, Sequence};
use plimsoll_proto::ids::{LeaderEpoch, Offset};

use crate::fs::{DiskError, FailureCause};
use crate::space::Shortage;

/// A failed append. Unless the variant says otherwise, the batch is not in the log, will never appear in it,
/// and used no sequence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// There is no space. Refuse the batch with `DISK_FULL`. There may be space again later.
    #[error("out of space: {0}")]
    OutOfSpace(Shortage),
    /// A reclaim is freeing space. Hold the batch and append it again after
    /// this time.
    #[error("append deferred; retry in {} ms", retry_after.as_millis())]
    Later {
        /// Time to wait.
        retry_after: Duration,
    },
    /// The device failed, and the volume accepts no more writes. Try another node.
    ///
    /// This process never shows the batch to readers. But the failing device may have stored some of its
    /// bytes, and these may appear when the log is opened again. If `written` is true, the outcome is
    /// unknown.
    #[error("volume failed: {cause}")]
    VolumeFailed {
        /// Cause of the failure.
        cause: FailureCause,
        /// True if bytes of the batch may be in the file and could not be removed.
        written: bool,
    },
    /// Too few file handles or too little memory at the moment, or an unclassified failure. Retry later.
    #[error("temporary failure: {0}")]
    Temporary(DiskError),
    /// The producer skipped or repeated a sequence. Send again from `expected`.
    #[error("the batch is out of order; the log expects sequence {expected}")]
    OutOfOrderSequence {
        /// Next sequence of this producer.
        expected: Sequence,
    },
    /// A newer epoch of this producer has written to the log. Stop this producer.
    #[error("a newer producer with the same id has taken over")]
    ProducerFenced,
    /// The log no longer knows the state of this producer, so it could not recognise a duplicate. Start a new
    /// producer epoch.
    #[error("the log does not know this producer")]
    UnknownProducer,
    /// The producer is new to this log, and producers that may still retry have taken the memory. Retry later.
    #[error(
        "too many producers have written in the last ten minutes; share producers, or give the node more memory"
    )]
    TooManyProducers,
    /// The producer has an open transaction that this batch does not belong to. Its marker must come first.
    #[error("the producer's transaction from offset {first_offset} is still open in this partition")]
    TransactionOpen {
        /// Start of the open transaction.
        first_offset: Offset,
    },
    /// The log lacks records that may begin or end a transaction. Retry; a repair or another leader ends this.
    #[error("the replica must be repaired before it knows its transactions")]
    TransactionsUnknown,
    /// The log has a newer leader epoch. Refresh the metadata.
    #[error("leader epoch {given} is older than {current}")]
    StaleEpoch {
        /// Leader epoch of the append.
        given: LeaderEpoch,
        /// Leader epoch of the log.
        current: LeaderEpoch,
    },
    /// The bytes are not a valid batch. Do not retry.
    #[error("corrupt batch: {0}")]
    Corrupt(#[from] BatchError),
    /// The batch is larger than the topic allows. Do not retry.
    #[error("the batch is larger than the limit of {limit} bytes")]
    TooLarge {
        /// Size of the largest allowed batch, in bytes.
        limit: usize,
    },
    /// The batch does not continue the log of this follower. Truncate the log, or fetch from `log_end`.
    #[error("the batch begins at {found}, but the log ends at {log_end}")]
    NotContiguous {
        /// Base offset of the batch.
        found: Offset,
        /// End of the log.
        log_end: Offset,
    },
    /// This partition has no free offsets left.
    #[error("the partition has no offsets left")]
    OffsetsExhausted,
    /// The volume has no such partition.
    #[error("the volume has no replica of the partition")]
    NotFound,
}

/// A failed read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The record was deleted. Continue at `log_start`, or as the policy of the consumer says.
    #[error("offset {requested} was trimmed; the log starts at {log_start}")]
    OffsetTrimmed {
        /// Offset that the caller asked for.
        requested: Offset,
        /// Next offset that exists.
        log_start: Offset,
    },
    /// The record is not written yet.
    #[error("offset {requested} is beyond the end of the log, {log_end}")]
    OffsetNotAvailable {
        /// Offset that the caller asked for.
        requested: Offset,
        /// End of the log.
        log_end: Offset,
    },
    /// These offsets are damaged or missing in this copy. Read them from another replica, or wait until this
    /// replica has fetched them from another one.
    #[error("offsets {from} to {to} are damaged")]
    Damaged {
        /// First damaged offset.
        from: Offset,
        /// Offset after the last damaged one.
        to: Offset,
    },
    /// No copy has these offsets. Continue at `to`, as after trimmed offsets.
    #[error("offsets {from} to {to} are lost on all replicas")]
    Lost {
        /// First lost offset.
        from: Offset,
        /// Offset after the last lost one.
        to: Offset,
    },
    /// The disk could not be read.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The volume has no such partition.
    #[error("the volume has no replica of the partition")]
    NotFound,
}

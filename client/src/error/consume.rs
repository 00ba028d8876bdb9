//! Errors of consumers.

use std::time::Duration;

use plimsoll_proto::ids::Offset;
use plimsoll_proto::v1;

use super::{LastCause, told};
use crate::refusal::{Outcome, Refusal};
use crate::retry::{PAUSE, RetryAdvice, Space};

/// The error that ended a consumer.
///
/// ```
/// use plimsoll_client::{ConsumeError, Offset, RetryAdvice};
///
/// let log_start = Offset::new(500).expect("a small offset");
/// let error = ConsumeError::Trimmed { partition: 3, requested: Offset::ZERO, log_start };
/// assert_eq!(error.to_string(), "partition 3: offset 0 does not exist; the log starts at 500");
/// assert_eq!(error.retry_advice(), RetryAdvice::Never);
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConsumeError {
    /// The server refused to deliver records and a retry can't help.
    #[error("partition {partition}: {refusal}")]
    Refused {
        /// The partition.
        partition: u32,
        /// The refusal.
        refusal: Refusal,
    },
    /// Records were trimmed before the consumer read them, and [`OnTrimmed::Fail`](crate::OnTrimmed::Fail) is
    /// set.
    #[error("partition {partition}: offset {requested} does not exist; the log starts at {log_start}")]
    Trimmed {
        /// The partition.
        partition: u32,
        /// The offset that the consumer wanted to read.
        requested: Offset,
        /// The oldest offset that is still there.
        log_start: Offset,
    },
    /// Batches arrived damaged several times in a row, whichever replica was asked.
    #[error("partition {partition}: damaged batch at offset {offset}: {why}")]
    Corrupt {
        /// The partition.
        partition: u32,
        /// The offset at which the batch was expected.
        offset: Offset,
        /// A description of the damage.
        why: String,
    },
    /// The topic does not exist, or was deleted. To a user without a permission on it, a topic looks the same.
    #[error("topic '{0}' does not exist, or this client may not see it")]
    UnknownTopic(String),
    /// The topic has no such partition.
    #[error("partition {partition} does not exist; the topic has {partitions}")]
    UnknownPartition {
        /// The partition that the application asked for.
        partition: u32,
        /// Number of partitions of the topic. They are numbered from 0.
        partitions: u32,
    },
    /// The end of a partition could not be read in time.
    #[error("partition {partition}: no answer within {} ms{}", waited.as_millis(), told(last.as_ref()))]
    TimedOut {
        /// The partition.
        partition: u32,
        /// Time until the consumer gave up.
        waited: Duration,
        /// The last obstacle.
        last: Option<LastCause>,
    },
}

impl ConsumeError {
    /// True if records are lost: no copy has them any more. The consumer reports this as an error only with
    /// [`OnTrimmed::Fail`](crate::OnTrimmed::Fail). The `log_start` of [`ConsumeError::refusal`] is the first
    /// offset after the lost records.
    ///
    /// ```
    /// use plimsoll_client::{ConsumeError, ErrorDetail, Reason, Refusal};
    ///
    /// let mut detail = ErrorDetail::not_written(Reason::OffsetTrimmed, "offsets 3 to 5 are lost on all replicas");
    /// detail.lost = true;
    /// let error = ConsumeError::Refused { partition: 0, refusal: Refusal::new(detail) };
    /// assert!(error.is_lost());
    /// ```
    pub fn is_lost(&self) -> bool {
        self.refusal().is_some_and(|refusal| refusal.detail().lost)
    }

    /// The refusal of a server, if any.
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused { refusal, .. } => Some(refusal),
            Self::TimedOut { last, .. } => last.as_ref().and_then(LastCause::refusal),
            Self::Trimmed { .. }
            | Self::Corrupt { .. }
            | Self::UnknownTopic(_)
            | Self::UnknownPartition { .. } => None,
        }
    }

    /// The reason that a server gave, if any.
    pub fn reason(&self) -> Option<v1::Reason> {
        self.refusal().map(Refusal::reason)
    }

    /// Free, needed and total bytes of the disk, if a full disk is the reason.
    pub fn space(&self) -> Option<Space> {
        self.refusal().and_then(Refusal::space)
    }

    /// Always [`Outcome::NotWritten`], because reading changes nothing.
    pub fn outcome(&self) -> Outcome {
        Outcome::NotWritten
    }

    /// Advice on retries. To retry, build a new consumer that starts at the position of this one.
    pub fn retry_advice(&self) -> RetryAdvice {
        match self {
            Self::Refused { refusal, .. } => refusal.retry_advice(),
            Self::TimedOut { last, .. } => {
                last.as_ref().map_or(RetryAdvice::SameAfter(PAUSE), LastCause::retry_advice)
            }
            Self::Trimmed { .. }
            | Self::Corrupt { .. }
            | Self::UnknownTopic(_)
            | Self::UnknownPartition { .. } => RetryAdvice::Never,
        }
    }

    /// True if a new consumer may get further.
    pub fn is_retryable(&self) -> bool {
        self.retry_advice().is_retryable()
    }
}

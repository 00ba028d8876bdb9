//! Errors of producers.

use std::time::Duration;

use plimsoll_proto::v1;

use super::{AdminError, LastCause, told};
use crate::record::Record;
use crate::refusal::{Outcome, Refusal};
use crate::retry::{PAUSE, RetryAdvice, Space};

/// A record was not acknowledged. [`ProduceError::into_record`] returns the record if the producer still has
/// it.
///
/// ```no_run
/// use plimsoll_client::{Outcome, ProduceError, Producer, Record, RetryAdvice};
///
/// # async fn example(producer: Producer) {
/// async fn deliver(producer: &Producer, record: Record) -> Result<(), ProduceError> {
///     producer.send(record).await?.await.map(drop)
/// }
/// if let Err(error) = deliver(&producer, Record::new("on time")).await {
///     if let Some(space) = error.space() {
///         eprintln!("{} of {} bytes free", space.free_bytes, space.capacity_bytes);
///     }
///     match (error.outcome(), error.retry_advice()) {
///         // It may be there already: sending it again may write it twice.
///         (Outcome::Unknown, _) => eprintln!("{error}"),
///         (Outcome::NotWritten, RetryAdvice::Never) => eprintln!("lost: {error}"),
///         (Outcome::NotWritten, advice) => eprintln!("later ({advice}): {:?}", error.into_record()),
///     }
/// }
/// # }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error("{kind}")]
pub struct ProduceError {
    /// The kind of failure.
    pub kind: ProduceErrorKind,
    record: Option<Box<Record>>,
}

/// Kinds of [`ProduceError`].
///
/// ```
/// use std::time::Duration;
/// use plimsoll_client::{LastCause, Outcome, ProduceErrorKind, SpuId};
///
/// let last = LastCause::ConnectionLost { spu: SpuId(2), why: "nothing listens there".to_owned() };
/// let waited = Duration::from_secs(120);
/// let kind = ProduceErrorKind::DeadlineExceeded { waited, outcome: Outcome::NotWritten, last: Some(last) };
/// let text = "not acknowledged within 120000 ms (NOT_WRITTEN); last: no connection to spu 2: nothing listens there";
/// assert_eq!(kind.to_string(), text);
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProduceErrorKind {
    /// The server refused the batch and a retry can't help, or [`OnFull::Fail`](crate::OnFull::Fail) forbids
    /// a retry.
    #[error("{0}")]
    Refused(Refusal),
    /// The delivery deadline passed before an acknowledgement came. The producer also gives up earlier if it
    /// can no longer find out whether the record was written.
    #[error("not acknowledged within {} ms ({outcome}){}", waited.as_millis(), told(last.as_ref()))]
    DeadlineExceeded {
        /// Time until the producer gave up; at most the delivery deadline.
        waited: Duration,
        /// Tells whether the record may have been written.
        outcome: Outcome,
        /// The last obstacle, which explains the delay. `None` when the record only waited behind other
        /// records.
        last: Option<LastCause>,
    },
    /// The connection broke while the batch was in flight. Without idempotence the batch can't be sent again.
    #[error("the connection to spu {spu} broke while the batch was in flight (UNKNOWN): {why}")]
    ConnectionLost {
        /// The storage node.
        spu: u32,
        /// Error text of the connection.
        why: String,
    },
    /// The record is larger than a batch may be. It was never sent.
    #[error(
        "RECORD_TOO_LARGE (NOT_WRITTEN): the record takes {bytes} bytes, but a batch of this topic may have only {limit}"
    )]
    RecordTooLarge {
        /// Size in bytes when encoded.
        bytes: usize,
        /// The limit of the topic.
        limit: usize,
    },
    /// The record is invalid. It was never sent.
    #[error("{0}")]
    Invalid(String),
    /// The topic does not exist, or was deleted. To a user without a permission on it, a topic looks the same.
    #[error("topic '{0}' does not exist, or this client may not see it")]
    UnknownTopic(String),
    /// The topic has no such partition.
    #[error("partition {partition} does not exist; the topic has {partitions}")]
    UnknownPartition {
        /// The partition that the record asked for.
        partition: u32,
        /// Number of partitions of the topic. They are numbered from 0.
        partitions: u32,
    },
    /// The producer was closed. The record was never sent.
    #[error("the producer is closed")]
    Closed,
    /// The controllers assigned no producer id. Without an id nothing is sent.
    #[error("no producer id, so nothing was sent: {0}")]
    Admin(AdminError),
}

impl ProduceError {
    pub(crate) fn new(kind: ProduceErrorKind) -> Self {
        Self { kind, record: None }
    }

    pub(crate) fn with_record(kind: ProduceErrorKind, record: Record) -> Self {
        Self { kind, record: Some(Box::new(record)) }
    }

    /// Returns the record that was not acknowledged, if the producer still has it.
    pub fn into_record(self) -> Option<Record> {
        self.record.map(|record| *record)
    }

    /// The last refusal of a server, if any. After a passed deadline it explains the delay.
    pub fn refusal(&self) -> Option<&Refusal> {
        match &self.kind {
            ProduceErrorKind::Refused(refusal) => Some(refusal),
            ProduceErrorKind::DeadlineExceeded { last, .. } => last.as_ref().and_then(LastCause::refusal),
            ProduceErrorKind::Admin(error) => error.refusal(),
            ProduceErrorKind::ConnectionLost { .. }
            | ProduceErrorKind::RecordTooLarge { .. }
            | ProduceErrorKind::Invalid(_)
            | ProduceErrorKind::UnknownTopic(_)
            | ProduceErrorKind::UnknownPartition { .. }
            | ProduceErrorKind::Closed => None,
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

    /// The full disk and its node, if a full disk is the reason.
    pub fn disk(&self) -> Option<&v1::DiskDetail> {
        self.refusal().and_then(Refusal::disk)
    }

    /// The longest useful wait before a retry, if the server gave one.
    pub fn retry_after(&self) -> Option<Duration> {
        self.refusal().and_then(Refusal::retry_after)
    }

    /// Tells whether the record may have been written.
    pub fn outcome(&self) -> Outcome {
        match &self.kind {
            ProduceErrorKind::Refused(refusal) => refusal.outcome(),
            ProduceErrorKind::DeadlineExceeded { outcome, .. } => *outcome,
            ProduceErrorKind::ConnectionLost { .. } => Outcome::Unknown,
            ProduceErrorKind::RecordTooLarge { .. }
            | ProduceErrorKind::Invalid(_)
            | ProduceErrorKind::UnknownTopic(_)
            | ProduceErrorKind::UnknownPartition { .. }
            | ProduceErrorKind::Closed
            | ProduceErrorKind::Admin(_) => Outcome::NotWritten,
        }
    }

    /// Advice on retries. With [`Outcome::Unknown`], a record that is sent again may be written twice.
    pub fn retry_advice(&self) -> RetryAdvice {
        match &self.kind {
            ProduceErrorKind::Refused(refusal) => refusal.retry_advice(),
            ProduceErrorKind::DeadlineExceeded { last, .. } => {
                last.as_ref().map_or(RetryAdvice::SameAfter(PAUSE), LastCause::retry_advice)
            }
            ProduceErrorKind::ConnectionLost { .. } => RetryAdvice::ElsewhereAfter(PAUSE),
            ProduceErrorKind::Admin(error) => error.retry_advice(),
            ProduceErrorKind::RecordTooLarge { .. }
            | ProduceErrorKind::Invalid(_)
            | ProduceErrorKind::UnknownTopic(_)
            | ProduceErrorKind::UnknownPartition { .. }
            | ProduceErrorKind::Closed => RetryAdvice::Never,
        }
    }

    /// True if the record may succeed when it is sent again. With [`Outcome::Unknown`] that may write it
    /// twice.
    pub fn is_retryable(&self) -> bool {
        self.retry_advice().is_retryable()
    }
}

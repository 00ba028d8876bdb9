//! Errors of transactions.

use plimsoll_proto::v1::Reason;

use crate::error::{ProduceError, told};
use crate::group::GroupError;
use crate::refusal::Refusal;

/// A call about a transaction failed. [`TransactionError::kind`] tells what to do.
///
/// ```no_run
/// use plimsoll_client::{TransactionError, TransactionErrorKind, TransactionalProducer};
///
/// /// Returns false if the transaction was aborted.
/// async fn end(producer: &mut TransactionalProducer) -> Result<bool, TransactionError> {
///     loop {
///         match producer.commit().await {
///             Err(error) if error.kind() == TransactionErrorKind::Repeat => eprintln!("{error}"),
///             Err(error) if error.kind() == TransactionErrorKind::Abort => return producer.abort().await.map(|()| false),
///             ended => return ended.map(|()| true),
///         }
///     }
/// }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error("{why}")]
pub struct TransactionError {
    kind: TransactionErrorKind,
    why: String,
    refusal: Option<Refusal>,
    retryable: bool,
}

/// Tells what to do about a [`TransactionError`].
///
/// ```
/// use plimsoll_client::TransactionErrorKind;
///
/// let goes_on = |kind| kind != TransactionErrorKind::Fatal;
/// assert!(goes_on(TransactionErrorKind::Abort));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionErrorKind {
    /// The transaction has not committed, and never will. Abort it, and do its work again in the next one.
    Abort,
    /// No coordinator answered in time, and the call may have had its effect. Make the same call again.
    Repeat,
    /// The request was refused for good, for example with `PRODUCER_FENCED` because another producer has taken the id. The
    /// producer can't go on. If it had begun to commit, the transaction may count.
    Fatal,
}

impl TransactionError {
    pub(crate) fn new(kind: TransactionErrorKind, why: impl Into<String>) -> Self {
        Self { kind, why: why.into(), refusal: None, retryable: kind != TransactionErrorKind::Fatal }
    }

    /// The same error, with other advice.
    pub(super) fn of_kind(self, kind: TransactionErrorKind) -> Self {
        Self { kind, ..self }
    }

    pub(super) fn of_record(error: &ProduceError) -> Self {
        let (why, refusal) = (error.to_string(), error.refusal().cloned());
        Self { kind: TransactionErrorKind::Abort, why, refusal, retryable: error.is_retryable() }
    }

    pub(super) fn of_call(error: GroupError) -> Self {
        let (kind, why) = match &error {
            GroupError::TimedOut { waited, last, .. } => (
                TransactionErrorKind::Repeat,
                format!(
                    "the coordinator did not answer within {} ms{}",
                    waited.as_millis(),
                    told(last.as_ref())
                ),
            ),
            GroupError::Admin(_) if error.is_retryable() => (TransactionErrorKind::Repeat, error.to_string()),
            _ => (TransactionErrorKind::Fatal, error.to_string()),
        };
        Self { kind, why, refusal: error.refusal().cloned(), retryable: error.is_retryable() }
    }

    /// Tells what to do.
    pub fn kind(&self) -> TransactionErrorKind {
        self.kind
    }

    /// True if the producer can do the same work with success later. False for example if a record is too large, or a topic
    /// does not exist.
    pub fn is_retryable(&self) -> bool {
        let of_this_transaction = matches!(
            self.reason(),
            Some(
                Reason::ProducerFenced
                    | Reason::InvalidTransactionState
                    | Reason::UnknownTransactionalId
                    | Reason::OutOfOrderSequence
                    | Reason::UnknownMember
                    | Reason::NotPartitionOwner
            )
        );
        self.kind != TransactionErrorKind::Fatal && (self.retryable || of_this_transaction)
    }

    /// The last refusal of a server, if any.
    pub fn refusal(&self) -> Option<&Refusal> {
        self.refusal.as_ref()
    }

    /// The reason that a server gave, if any.
    pub fn reason(&self) -> Option<Reason> {
        self.refusal().map(Refusal::reason)
    }
}

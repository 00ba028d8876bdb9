//! Types that describe transactions.

/// The latest transaction of an id, returned by [`Transactions::list`](crate::Transactions::list).
///
/// ```
/// use plimsoll_client::TransactionInfo;
///
/// assert!(TransactionInfo::default().partitions.is_empty());
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::TransactionInfo;

/// The state of a transaction. Part of a [`TransactionInfo`](crate::TransactionInfo).
///
/// ```
/// use plimsoll_client::{TransactionInfo, TransactionState};
///
/// let is_open = |info: &TransactionInfo| info.state() == TransactionState::Ongoing;
/// assert!(!is_open(&TransactionInfo::default()));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::TransactionState;

//! The coordinator of transactions (`docs/design/transactions.md#the-coordinator`).
//!
//! ```text
//!   entry (the stored state of an id)  <-  rules (pure: one request)  <-  coordinator (pure: the ids of one led partition)
//!                                                                            ^ events and the time in, commands out
//!   service, Transactions --queue--> driver (one task for each led partition) --> runtime: the offset store
//!                                                                             --> participants: partitions and groups
//! ```
//!
//! This module knows no records. The log of a partition tracks its open transactions, and [`crate::group`] keeps pending
//! offsets.

mod coordinator;
mod crowding;
mod driver;
mod entry;
#[cfg(test)]
mod model_tests;
mod participants;
mod rules;
mod service;
#[cfg(test)]
mod tests;
mod transactions;

pub use driver::ProducerIds;
pub use entry::Participant;
pub use rules::{ConnectionNumber, End};
pub use service::TransactionService;
pub use transactions::{OffsetCommit, Transactions};

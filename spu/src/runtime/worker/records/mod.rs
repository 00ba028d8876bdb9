//! Requests of clients: appends and their acknowledgements, reads, transactions, and the offsets of consumer groups.

pub(crate) mod acks;
mod admission;
pub(crate) mod appends;
pub(crate) mod fresh;
pub(crate) mod offsets;
mod pace;
pub(crate) mod reads;
pub(crate) mod subscribers;
pub(crate) mod transactions;
pub(crate) mod uploads;

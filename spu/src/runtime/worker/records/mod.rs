//! Requests of clients: appends and their acknowledgements, reads, transactions, and the offsets of consumer groups.

pub(crate) mod acks;
pub(crate) mod appends;
pub(crate) mod offsets;
mod pace;
pub(crate) mod reads;
pub(crate) mod subscribers;
pub(crate) mod transactions;
mod upload_waits;
pub(crate) mod uploads;

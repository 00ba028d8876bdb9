//! The calls of a [`Volume`](super::Volume), by subject. They forward to its parts.

mod cleaning;
mod logs;
mod offsets;
mod repairs;
mod space;
mod transactions;
pub(super) mod uploads;

//! The calls of a [`Volume`](super::Volume), by subject. A subject with several changes has a type of its own, which the volume hands out.

mod cleaning;
mod logs;
pub(super) mod offsets;
pub(super) mod repairs;
pub(super) mod runs;
mod space;
mod transactions;
pub(super) mod uploads;
mod writes;

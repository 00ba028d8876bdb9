//! Share groups at the leaders of their partitions: locks, acknowledgements and dead letters (`docs/rfcs/0062-queues.md`).
//!
//! ```text
//!   service, Kafka's listener --> Turn: one request of a worker --> Queue --> Window (pure)
//!                                                                    ^
//!            keeper: one task for each queue. It saves at the coordinator, waits for records, and writes dead letters.
//! ```
//!
//! The members and the stored state belong to [`crate::group`]. A partition without workers has nothing here.

mod keeper;
mod letters;
mod queues;
mod reading;
mod service;
mod state;
mod turn;
mod window;
#[cfg(test)]
mod window_tests;

pub use queues::{NewestVersion, Queues};
pub(crate) use service::QueueService;
pub use turn::{Demand, Turn};

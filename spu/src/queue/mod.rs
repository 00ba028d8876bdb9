//! Share groups at the leaders of their partitions: locks, acknowledgements and dead letters (`docs/design/groups.md#queues`).
//!
//! ```text
//!   service, Kafka's listener --> ShareRequest: one request of a worker --> Queue --> Window (pure)
//!                                                                    ^
//!            keeper: one task for each queue. It saves at the coordinator, and waits for records.
//!              |-- letters: writes dead letters, with the keys and values from `originals`
//!              '-- relief:  lets the queue go on while its letters wait. `copies` keeps their keys and values
//! ```
//!
//! The members and the stored state belong to [`crate::group`]. A partition without workers and letters has nothing here.

mod copies;
mod keeper;
mod letters;
mod originals;
mod queues;
mod reading;
mod relief;
mod request;
mod service;
mod state;
mod window;
#[cfg(test)]
mod window_tests;

pub use queues::{NewestVersion, Queues};
pub use request::{Demand, ShareRequest};
pub(crate) use service::QueueService;

//! One volume: segments, indexes, recovery and space.
//!
//! This crate has no network, no cluster, no async and no clock (time is an argument).

pub mod fs;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod inspect;
pub mod log;
pub mod offsets;
mod recovery;
pub mod scrub;
mod segment;
pub mod slots;
pub mod space;
pub mod volume;

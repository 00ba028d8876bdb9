//! Figures of one volume. Each is compared with something measured in the same run.
//!
//! `PLIMSOLL_BENCH_DIR` names the folder to work in, and so the filesystem.

#[cfg_attr(not(feature = "figures"), expect(dead_code, reason = "the tests use only a part of it"))]
mod lab;
pub mod many;
pub mod pressure;
#[path = "../../../storage/tests/rig/mod.rs"]
mod rig;
#[cfg(feature = "figures")]
mod sampled;

pub use lab::Lab;
#[cfg(feature = "figures")]
pub use sampled::{BENCHMARKS, Figures, criterion};

//! Benchmarks. `scripts/bench` runs them, and docs/reference/performance.md explains the results.
//!
//! This library has the output of all benchmarks, and those of one [`volume`], whose scenes also serve as tests. The
//! benchmarks of whole clusters belong to the program, `main.rs`.

pub mod figure;
pub mod volume;

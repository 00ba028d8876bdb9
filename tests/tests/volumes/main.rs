//! One volume on a real filesystem, with many logs.

mod lab;
mod many_partitions;
mod pressure;
#[path = "../../../storage/tests/rig/mod.rs"]
mod rig;

//! Figures of one volume. Each is compared with something measured in the same run.
//!
//! `PLIMSOLL_BENCH_DIR` names the folder to work in, and so the filesystem.

mod append;
mod commit;
mod lab;
pub mod many;
pub mod pressure;
mod read;
#[path = "../../../storage/tests/rig/mod.rs"]
mod rig;
mod slow;
mod sparse;
mod start;
mod timing;

use criterion::Criterion;
pub use lab::Lab;
pub use timing::criterion;

/// Measures and prints.
pub type Figures = fn(&mut Criterion);

/// The benchmarks by name. `partitions` measures the memory of the process, so it needs a new one.
pub const BENCHMARKS: [(&str, Figures); 8] = [
    ("partitions", |_| many::figures()),
    ("start", start::figures),
    ("append", append::figures),
    ("admission", append::admission_figures),
    ("commit", commit::figures),
    ("read", read::figures),
    ("lookup", read::lookup_figures),
    ("pressure", |_| pressure::figures()),
];

//! The benchmarks of one volume. Criterion samples most of them.

mod append;
mod commit;
mod read;
mod slow;
mod sparse;
mod start;
mod timing;

use criterion::Criterion;
pub use timing::criterion;

use super::{many, pressure};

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

//! Metrics of a process, for monitoring systems.
//!
//! Each part of a process has a [`Source`]. A page asks every source at the moment of a scrape, and the sources
//! answer from memory. So nothing is prepared between scrapes, and counting costs a few atomic additions.
//!
//! ```text
//!   hot path --> atomics, published views <-- Source --> Sheet --> text of Prometheus or OpenMetrics
//! ```

mod histogram;
mod page;
mod process;
mod sheet;

pub use histogram::{HeartbeatGaps, Histogram};
pub use page::{Format, Page};
pub use process::Process;
pub use sheet::{Family, Kind, Rows, Sheet, Value, counter, gauge, histogram};

/// A part of a process that has metrics.
pub trait Source: std::fmt::Debug + Send + Sync + 'static {
    /// Writes all families of this part, also those without a sample at the moment. Must not block.
    fn write(&self, sheet: &mut Sheet<'_>);
}

/// Returns the families that a source writes, for the documentation.
pub fn families(source: &dyn Source) -> Vec<Family> {
    let mut sheet = Sheet::without_text();
    source.write(&mut sheet);
    sheet.into_families()
}

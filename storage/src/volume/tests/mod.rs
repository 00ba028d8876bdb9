//! Tests of a whole volume on the memory disk.

mod ages;
mod bad_blocks;
mod basics;
mod cleaning;
mod clocks;
mod committed;
mod crash;
mod door;
mod evictions;
mod exclusive;
mod full_disk;
mod gone;
mod jobs;
mod late_names;
mod late_samples;
mod level;
mod limits;
mod model;
mod page_cache;
mod passing;
mod pool;
mod prepare;
mod producers;
mod ranges;
mod rebuild;
mod recovery;
mod repair;
mod restart;
mod scrub;
mod set_aside;
mod shapes;
mod short_of_room;
mod soon;
mod taken;
mod transactions;
mod trimmed_by;
mod unused;
mod upkeep;
mod watched;
mod worker;
mod world;
mod writes;

/// Opens a volume on `disk`, for tests that lie beside its modules.
pub(super) fn opened(disk: &crate::fs::memory::MemoryDisk) -> (super::Driver, super::OpenReport) {
    world::open(world::shared(disk), std::time::Duration::from_secs(1))
}

//! Replication: the replicas of a volume that lead, those that follow, and planned moves of leaderships.

pub(crate) mod followers;
pub(crate) mod handovers;
pub(crate) mod leaders;
mod positions;
pub(crate) mod surplus;
pub(crate) mod term;
pub(crate) mod tombstones;
pub(crate) mod trims;

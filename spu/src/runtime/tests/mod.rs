//! Tests of whole nodes on disks in memory. The test plays the controllers and the network.

mod alone;
mod basics;
mod catch_up;
mod clock;
mod compaction;
mod deleted;
mod handover;
mod idle;
mod jobs;
mod kept;
mod late;
mod many_partitions;
mod memory;
mod offsets;
mod order;
mod overload;
mod repair;
mod repeated;
mod stop;
mod topic_limit;
mod transactions;
mod trim;
mod unproven;
mod uploads;
mod volume;
mod waiting;

//! The running node: one worker for each volume, and the handle through which sessions, peers and the control
//! link reach the workers.
//!
//! This module opens no connections and knows no streams. [`crate::session`], [`crate::peer`] and
//! [`crate::control`] do.
//!
//! Start at [`Node::open`] and [`NodeHandle`].

mod access;
mod busy_poll;
mod cluster_time;
mod copies;
mod disk;
mod handle;
mod job;
mod late;
mod log_lines;
mod memory;
mod metrics;
mod node;
mod postponed;
mod process;
mod quotas;
mod reconcile;
mod records;
mod refusal;
mod replica;
mod replication_throttle;
mod runs;
mod topic_limit;
mod work;
mod worker;

#[cfg(test)]
mod alone_tests;
#[cfg(test)]
mod catch_up_tests;
#[cfg(test)]
mod clock_tests;
#[cfg(test)]
mod deleted_tests;
#[cfg(test)]
mod handover_tests;
#[cfg(test)]
mod job_tests;
#[cfg(test)]
mod kept_tests;
#[cfg(test)]
mod late_tests;
#[cfg(test)]
mod many_partitions_tests;
#[cfg(test)]
mod memory_tests;
#[cfg(test)]
mod offsets_tests;
#[cfg(test)]
mod order_tests;
#[cfg(test)]
mod overload_tests;
#[cfg(test)]
mod repair_tests;
#[cfg(test)]
mod repeated_tests;
#[cfg(test)]
mod stop_tests;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod trim_tests;
#[cfg(test)]
mod unproven_tests;
#[cfg(test)]
mod volume_tests;
#[cfg(test)]
mod waiting_tests;

pub use access::AllowedTopics;
pub use cluster_time::TimeHeard;
pub use copies::exchange::{Following, POSITIONS_MAX};
pub use copies::repair::{Found, Lacking};
pub use copies::scrub::ScrubSettings;
pub use disk::missing::MissingVolume;
pub use handle::NodeHandle;
pub use job::{
    ChangeInSync, ChangeVolume, ControlRequest, FetchFrom, FetchJob, Fetched, ListOffsetsJob, ProduceJob,
    ProduceResult,
};
pub use metrics::{Commits, Next, NodeMetrics, Step, VolumeMetrics, lag_counter, upcoming};
pub use node::{Node, NodeError, NodeSettings, OpenReport, VolumeOpened, VolumeTuning};
pub use quotas::Allowance;
pub use records::offsets::{GroupFloors, LedOffsets, keys_deleted_at_once};
pub(crate) use replication_throttle::Transfer;
pub use replication_throttle::{ReplicationThrottle, Side};

//! The replicated state of the cluster and the rules by which committed entries change it.
//!
//! Pure: no clock, no IO, no randomness, ordered maps only. Two controllers that applied the same entries
//! hold equal states, byte for byte in their snapshots.
//!
//! ```text
//! v1::Entry --apply(index)--> ClusterState + Outcome + events + Touched
//!                                  |                            |
//!                            encode_snapshot              changed_records --> metadata store
//! ```

mod access;
mod alerts;
mod apply;
mod backup;
mod controllers;
mod copies;
mod duty;
mod event_log;
mod expectation;
mod feature_level;
mod footprint;
mod forced;
mod holdings;
mod in_sync;
mod maintenance;
mod memory;
mod migration;
mod minimum;
pub mod mirror_notes;
pub mod mirrors;
mod node;
mod nodes;
mod notified;
mod partition;
mod planned_moves;
mod producer_ids;
mod quotas;
mod reassignment;
mod records;
mod registration;
mod remote;
mod removal;
mod restore;
mod runaways;
mod settings;
mod shortened;
mod state;
mod steering;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod topic;
mod topic_change;
mod volume_change;
mod volume_drain;
mod volume_removal;

pub use alerts::ClusterAlerts;
pub use apply::{Applied, Effect, Outcome, Touched};
pub use backup::{has_lost_store, is_unused, may_recover};
pub use controllers::{CONTROLLERS_MAX, Controllers};
pub use event_log::{DroppedEvents, EVENTS_MAX, EventLog};
pub use expectation::Mismatch;
pub use feature_level::{RULES_VERSION, level_of, rules_of};
pub use footprint::{Growth, footprint};
pub use maintenance::{Maintenance, WINDOWS_MAX};
pub use migration::ignores_moves_in_dismissals;
pub use node::{Duty, Spu, SpuState, Volume, VolumeState};
pub use nodes::Nodes;
pub use partition::{CacheLoss, MoveCause, Partition, Reassignment, Replica, Topic, assignments};
pub use planned_moves::PlannedMove;
pub use plimsoll_proto::topic::{ConfigError, PARTITIONS_MAX, REPLICAS_MAX, altered, with_defaults};
pub use producer_ids::ProducerIdBlock;
pub use reassignment::may_call_off;
pub use records::{CorruptState, StateRecords};
pub use registration::NOT_DECLARED;
pub use remote::{changes_remote, object_store};
pub use runaways::{RunawayNote, runaway_noted_by};
pub use shortened::is_shortened_anew;
pub use state::{ClusterState, LeaderlessCounts};
pub use steering::moves_are_paused;

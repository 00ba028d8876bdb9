//! Decides where replicas are: those of new partitions, and those that move (`docs/design/placement.md`).
//!
//! Pure. All decisions use one [`Layout`], which counts bytes.
//!
//! ```text
//! state, facts, sizes --> Layout --> assign, additions, reassign        requests of clients
//!                            \-----> plan --> Planner                    moves that begin by themselves
//! ```
//!
//! `plan` has the order of the aims. `outages`, `relief` and `balance` choose replicas, and `rules` judges each step.

mod balance;
mod copies;
mod draft;
mod layout;
mod outages;
mod outlook;
mod plan;
mod planner;
mod progress;
mod relief;
mod requested;
mod rules;
mod sizes;
mod targets;
pub mod testing;
#[cfg(test)]
mod tests;
mod vacated;
mod volume;
mod waits;

use std::collections::BTreeMap;

use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

pub use copies::{Assigned, additions, additions_with_room, assign, assign_sized, assign_to, assignable};
pub use draft::{Plan, Shortfall, Step, StepAim};
pub use layout::{Layout, load};
pub use outlook::{outlook_of, preview_drain};
pub use plan::{Aims, plan};
pub use planner::{Decisions, Planner, PlannerSettings, Sight};
pub use requested::{Move, reassign, reliefs, relocate};
pub use sizes::Sizes;
pub use targets::{Excluded, NoPlacement, ready_nodes};

/// A volume with its node.
pub type NodeVolume = (SpuId, VolumeId);

/// Latest reports of nodes about their volumes.
pub type Facts = BTreeMap<NodeVolume, v1::VolumeFacts>;

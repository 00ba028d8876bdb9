//! Decides where replicas are: those of new partitions, and those that move (`docs/rfcs/0051-one-planner.md`).
//!
//! Pure. All decisions use one [`Layout`], which counts bytes.
//!
//! ```text
//! state, facts, sizes --> Layout --> assign, additions, reassign        requests of clients
//!                            \-----> plan --> Planner                    moves that begin by themselves
//! ```

mod balance;
mod copies;
mod draft;
mod layout;
mod plan;
mod planner;
mod progress;
mod requested;
mod sizes;
mod targets;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod volume;
mod waits;

use std::collections::BTreeMap;

use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_proto::v1;

pub use copies::{additions, assign, assign_to, assignable};
pub use draft::{Aim, Plan, Shortfall, Step};
pub use layout::{Layout, load};
pub use plan::{Aims, plan};
pub use planner::{Decisions, Planner, PlannerSettings, Sight, outlook_of};
pub use requested::{Move, reassign, reliefs, relocate};
pub use sizes::Sizes;
pub use targets::{Excluded, NoPlacement, ready_nodes};

/// A volume with its node.
pub type Place = (SpuId, VolumeId);

/// Latest reports of nodes about their volumes.
pub type Facts = BTreeMap<Place, v1::VolumeFacts>;

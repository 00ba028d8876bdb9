//! gRPC services of the controller, and the loops of the leading controller, by subject. Their pure decisions are in
//! `crate::decisions`.
//!
//! This module never changes the state directly. Every change is proposed as an entry that names the state it
//! expects, and the response reports the result of applying that entry.
//!
//! ```text
//! storage nodes --Control--> facts (leader-local) --> decisions --propose--> RaftHandle
//! everybody <--Metadata.Watch-- view <---------------------------------------'
//! people, clients --Admin--> reads of the view, proposals
//! ```

pub(crate) mod access;
mod admin;
mod answer;
mod clocks;
mod controllers;
mod facts;
mod leading;
mod metadata;
mod nodes;
mod partitions;
mod propagation;
mod request;
mod shared;
mod store;
#[cfg(test)]
mod testing;
mod topics;

pub use admin::AdminService;
pub use leading::background_moves::move_replicas;
pub use leading::judging::judge_health;
pub use leading::main_loop::decide;
pub use leading::notify::{Judged, Notices, notify};
pub use metadata::MetadataService;
pub use nodes::control::ControlService;
pub use shared::{SessionSettings, Shared};

//! gRPC services of the controller, and the decision loop of the leading controller.
//!
//! This module never changes the state directly. Every change is proposed as an entry that names the state it
//! expects, and the response reports the result of applying that entry.
//!
//! ```text
//! storage nodes --Control--> facts (leader-local) --> decisions --propose--> RaftHandle
//! everybody <--Metadata.Watch-- view <---------------------------------------'
//! people, clients --Admin--> reads of the view, proposals
//! ```

mod access;
mod actions;
mod admin;
mod adoption;
mod alter;
mod answer;
mod background_moves;
mod backup;
mod cluster_time;
mod control;
mod copies;
mod decisions;
mod duplicates;
mod duty;
mod elect;
mod events;
mod facts;
mod feature_level;
mod first_nodes;
mod former;
mod handover;
mod heartbeat;
pub(crate) mod hidden;
mod holdings;
mod judging;
mod kafka_settings;
mod loans;
mod logins;
mod losses;
mod maintenance;
mod members;
mod memory;
mod metadata;
mod metrics;
mod mirrors;
mod missing;
mod move_plan;
mod notify;
mod offsets_topic;
mod outages;
mod probe;
mod producer_ids;
mod propagation;
mod quotas;
mod reach;
mod recovery;
mod remote;
mod removal;
mod replan;
mod request;
mod requested_moves;
mod returning;
mod runaways;
mod settings;
mod shared;
mod shortened;
mod spill;
mod status;
#[cfg(test)]
mod testing;
mod topic_sizes;
mod topics;
mod volume_drain;
mod volume_removal;

pub use admin::AdminService;
pub use background_moves::move_replicas;
pub use control::ControlService;
pub use decisions::decide;
pub use judging::judge_health;
pub use metadata::MetadataService;
pub use notify::{Judged, Notices, notify};
pub use shared::{SessionSettings, Shared};

//! Health, advice and plans for operators, from the answers that the SDK gets. The command line and the web console both
//! show them, so they never disagree.
//!
//! This crate prints nothing and reads no file.
//!
//! Start at [`health::examine`]. Changes are in [`alter`], [`reclaim`], [`reset`], [`trim`], [`duty`] and [`moves`]; each has a dry run.

pub mod alter;
pub mod cleaning;
pub mod create;
pub mod duty;
pub mod events;
pub mod forecast;
pub mod given;
pub mod groups;
pub mod health;
pub mod jobs;
pub mod lags;
pub mod limits;
pub mod loss;
pub mod mirrors;
pub mod moves;
pub mod old_disks;
mod permission;
pub mod place;
mod plan;
pub mod reclaim;
pub mod remedies;
pub mod reset;
pub mod savings;
pub mod settings;
pub mod sizes;
pub mod status;
mod stops;
pub mod taken;
pub mod timeline;
pub mod trim;
pub mod volume;

pub use permission::allowed;
pub use plan::{ChangeSummary, PlanError};
pub use plimsoll_health::{held as holds, typed, words};

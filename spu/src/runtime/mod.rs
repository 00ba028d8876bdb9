//! The running node: one worker for each volume, and the handle through which sessions, peers and the control
//! link reach the workers.
//!
//! This module opens no connections and knows no streams. [`crate::session`], [`crate::peer`] and
//! [`crate::control`] do.
//!
//! ```text
//!   request, refusal <- meter <- shared <- messages <- worker            <- node
//!                                                   <- handle <- metrics <-
//! ```
//!
//! An arrow means "is used by". A worker and the handle know each other only through `messages` and `shared`.
//!
//! Start at [`Node::open`] and [`NodeHandle`].

mod convert;
mod handle;
mod messages;
mod meter;
mod metrics;
mod node;
mod refusal;
mod request;
mod shared;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod worker;

pub(crate) use convert::aborted_to_wire;
pub use handle::NodeHandle;
pub use handle::access::AllowedTopics;
pub use handle::control::ControlHandle;
pub use handle::fetch::Offer;
pub use handle::follower_session::FollowerSession;
pub(crate) use handle::led::LedPartition;
pub(crate) use handle::lowering::lowered_to;
pub use handle::offsets::OffsetsHandle;
pub use handle::orders::OrdersHandle;
pub use handle::produce::Intake;
pub use handle::quotas::Allowance;
pub use handle::repair::RepairHandle;
pub use handle::replication::{POSITIONS_MAX, ReplicationHandle};
pub use handle::subscription::Subscription;
pub(crate) use handle::throttle::Transfer;
pub use handle::throttle::{ReplicationThrottle, Side};
pub(crate) use handle::timeline::TimelineHandle;
pub use handle::transactions::TransactionsHandle;
pub(crate) use messages::work::Condition;
pub use meter::commits::Commits;
pub use metrics::{NodeMetrics, VolumeMetrics};
pub use node::{Node, NodeError, NodeSettings, OpenReport, VolumeTuning};
pub use plimsoll_storage::log::{AbortedTransaction, KnownProducer};
pub use request::{
    ChangeInSync, ChangeVolume, ControlRequest, FetchFrom, FetchJob, Fetched, Following, Lacking, LedOffsets,
    ListOffsetsJob, ProduceJob, ProduceResult, RepairAnswer, TransactionName, Verification,
};
pub(crate) use request::{CopyRead, Ending, RefillStep, Unmarked};
pub use shared::cluster_time::TimeHeard;
pub use shared::floors::GroupFloors;
pub use shared::missing::MissingVolume;
pub(crate) use shared::remote::{DueUpload, RecoveryCall};
pub use worker::repair::scrubber::ScrubSettings;
pub use worker::start::VolumeOpened;

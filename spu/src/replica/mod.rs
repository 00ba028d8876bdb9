//! One replica as a pure state machine: events and the time in, decisions out.
//!
//! This module holds no log, opens and sends nothing, and reads no clock. Its caller passes the time as a
//! `Duration` since a start that the caller chose.
//!
//! - [`Leader`] tracks followers, moves the high watermark and proposes in-sync sets.
//! - [`Follower`] turns a leader's answer into steps.
//! - [`Completeness`] tells whether a replica may lack records.
//! - [`Position`] tells whether a follower's log continues the leader's.
//! - [`Share`] divides an answer among partitions.
//! - [`TrimRequest`] asks a leader for room on a follower's volume.
//! - [`CleaningReports`] tell which tombstones may be dropped.
//! - [`BatchFacts`] decide whether a batch is appended, waits or is refused.
//! - [`WaitingBatches`] keeps the order of the batches that wait.
//! - [`WaitingAcks`] holds appends that wait for the high watermark.
//! - [`Verified`] lets no batch open a transaction behind its marker.
//! - [`Lease`] stops a leader that is cut off.

mod admission;
mod completeness;
mod follower;
mod leader;
mod lease;
mod position;
#[cfg(test)]
mod room_tests;
mod share;
mod term;
mod tombstones;
mod trim;
mod verified;
mod waiting;
mod waiting_batches;

#[cfg(test)]
mod arrival_tests;
#[cfg(test)]
mod divergence_tests;
#[cfg(test)]
mod handover_tests;
#[cfg(test)]
mod leader_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod waiting_batches_tests;

pub use admission::{Admission, BatchFacts, RefusalCause, WAITING_ACKS_MAX};
pub use completeness::{Completeness, LeaderHistory, MayLead};
pub use follower::{Follower, FollowerStep, LeaderAnswer, LogTip, OwnLog, StopReason};
pub use leader::{Leader, PlannedMove, Readiness};
pub use lease::Lease;
pub use position::{EpochEnd, Position};
pub use share::{Demand, Share};
pub use term::{
    LogEnds, Peer, PeerKind, ProduceRefusal, Proposal, ProposalOutcome, ReportedPosition, StaleFetch, Term,
};
pub use tombstones::{
    CleaningReports, cleaned_from_wire, cleaned_to_wire, gains_by_fresh_start, may_copy, must_start_afresh,
};
pub use trim::TrimRequest;
pub use verified::{Passage, Verified, Writer};
pub use waiting::WaitingAcks;
pub use waiting_batches::{Place, WaitReason, WaitingBatches, WaitingLoad};

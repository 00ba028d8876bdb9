//! Requests that change the leader or the replicas of a partition.

pub(super) mod elect;
pub(super) mod handover;
pub(super) mod move_plan;
pub(super) mod replan;
pub(super) mod requested_moves;

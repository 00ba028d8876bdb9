//! Calls of storage nodes, and requests of operators about them.

pub(super) mod control;
pub(super) mod duplicates;
pub(super) mod duty;
pub(super) mod heartbeat;
pub(super) mod missing;
pub(super) mod removal;
pub(super) mod volume_drain;

//! The last heartbeat that the leading controller got from a node. It is never part of the cluster state.

use super::cluster_time::ClockHeard;
use plimsoll_proto::ids::Incarnation;
use plimsoll_proto::v1;
use std::time::Duration;

/// The last heartbeat of one node.
#[derive(Clone, Debug)]
pub(crate) struct Heard {
    pub(crate) incarnation: Incarnation,
    pub(crate) at: Duration,
    pub(crate) volumes: Vec<v1::VolumeFacts>,
    pub(crate) clock: ClockHeard,
    /// Memory and files.
    pub(crate) process: Option<v1::ProcessFacts>,
    /// True until its stream ends.
    pub(crate) is_open: bool,
    /// True if its stream is encrypted.
    pub(crate) encrypted: bool,
}

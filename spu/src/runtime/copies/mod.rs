//! Replication: leading, following, and repairing copies that lack records.

pub(in crate::runtime) mod exchange;
pub(in crate::runtime) mod follow;
pub(in crate::runtime) mod handover;
pub(in crate::runtime) mod lead;
pub(in crate::runtime) mod repair;
pub(in crate::runtime) mod scrub;
pub(in crate::runtime) mod scrubbed;
mod surplus;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionId};

use self::handover::Handovers;
use self::repair::{Damage, Repair};
use self::scrub::Scrubbing;
use super::worker::ProposalAnswer;

/// A worker's state of replication.
pub(in crate::runtime) struct Copies {
    pub(in crate::runtime) doubts: Doubts,
    pub(in crate::runtime) repairs: Repairs,
    pub(in crate::runtime) handovers: Handovers,
    /// Proposed in-sync sets that the controllers have not answered yet.
    pub(in crate::runtime) proposals: FuturesUnordered<ProposalAnswer>,
    /// Number of answers to followers so far.
    pub(in crate::runtime) answers: u64,
    /// Number of times that a replica stopped because its history differs from its leader's.
    pub(in crate::runtime) replica_stops: u64,
}

/// Replicas that may lack records that they have acknowledged. They leave these sets after catching up.
#[derive(Default)]
pub(in crate::runtime) struct Doubts {
    /// Replicas that lost their page cache.
    pub(in crate::runtime) cache_lost: BTreeSet<PartitionId>,
    /// Replicas whose log was longer before.
    pub(in crate::runtime) lost_ends: BTreeSet<PartitionId>,
    /// Replicas that were created again, or whose directory is an older copy of itself. Each with the last
    /// epoch in which the metadata named it as leader, and the time at which the worker first saw that.
    pub(in crate::runtime) unsure: BTreeMap<PartitionId, Option<(LeaderEpoch, Duration)>>,
    /// Replicas whose logs were opened after the node had registered. Each with the incarnation that the node
    /// had when it registered again, or `None` before that.
    pub(in crate::runtime) opened_late: BTreeMap<PartitionId, Option<Incarnation>>,
}

/// Replicas that lack records below their log end, and their repair.
pub(in crate::runtime) struct Repairs {
    pub(in crate::runtime) damaged: BTreeMap<PartitionId, Damage>,
    /// The records that a job is writing.
    pub(in crate::runtime) under_way: Option<Repair>,
    /// Bytes fetched from other copies.
    pub(in crate::runtime) mended_bytes: u64,
    /// Records that no copy has.
    pub(in crate::runtime) lost_records: u64,
    pub(in crate::runtime) scrubbing: Scrubbing,
}

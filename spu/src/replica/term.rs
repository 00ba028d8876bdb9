//! Inputs of a leader from the metadata and from its followers, and its proposals and refusals.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, PartitionEpoch, SpuId};

/// Committed metadata of a partition, from the point of view of its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Term {
    /// The leader.
    pub me: SpuId,
    /// Its epoch.
    pub epoch: LeaderEpoch,
    /// Version of the in-sync set and the assignment.
    pub partition_epoch: PartitionEpoch,
    /// The committed in-sync set, the leader included.
    pub in_sync: BTreeSet<SpuId>,
    /// True if the controllers remember former members. They forget them when the leader proposes a set.
    pub has_former: bool,
    /// The other replicas.
    pub peers: BTreeMap<SpuId, Peer>,
    /// Number of in-sync members that acks=all requires.
    pub min_in_sync: usize,
    /// True if only synced records count.
    pub flush_ack: bool,
    /// True if only the leader's synced records count while no other node is in the in-sync set.
    pub syncs_alone: bool,
    /// True if the replicas may use the physical reserve of their volumes. Then a full volume is as good as
    /// others.
    pub in_reserve: bool,
}

/// Another replica of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Registered incarnation of its node; `None` if the node is not known.
    pub incarnation: Option<Incarnation>,
    /// True if its node is online and its volume is writable.
    pub writable: bool,
    /// Its part in a move.
    pub kind: PeerKind,
}

/// The part that a replica has in a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerKind {
    /// No move is filling it.
    Settled,
    /// A move has added it.
    Added,
    /// It will replace the log on another volume of its node. Its id is the [twin](SpuId::twin) of that node.
    Future {
        /// True if that log counts as complete.
        replaces_complete: bool,
    },
}

impl Term {
    /// The other replicas without future ones, which are no further copies.
    pub fn other_nodes(&self) -> impl Iterator<Item = SpuId> {
        self.peers.iter().filter(|(_, peer)| !peer.is_future()).map(|(spu, _)| *spu)
    }

    /// Number of replicas, the leader included, without those that a move fills.
    pub fn settled_copies(&self) -> usize {
        1 + self.peers.values().filter(|peer| peer.kind == PeerKind::Settled).count()
    }
}

impl Peer {
    /// True for [`PeerKind::Future`].
    pub fn is_future(&self) -> bool {
        matches!(self.kind, PeerKind::Future { .. })
    }
}

/// Ends of the leader's own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnds {
    /// End of the log, exclusive.
    pub log_end: Offset,
    /// End of the synced records, exclusive.
    pub durable_end: Offset,
    /// True if the unsynced records have a part of a transaction. They do not count then, whatever the flush policy.
    pub awaits_sync: bool,
}

/// A new in-sync set that the leader proposes to the controllers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The proposed set.
    pub in_sync: BTreeSet<SpuId>,
    /// Version of the partition that the proposal replaces.
    pub partition_epoch: PartitionEpoch,
    /// Reason, for the cluster's events.
    pub reason: String,
}

/// Reason for which a produce is refused before it is appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProduceRefusal {
    /// The in-sync set is too small, or too many of its members have no room.
    NotEnoughInSync {
        /// The committed set.
        in_sync: Vec<SpuId>,
        /// Number of members that are needed.
        min_in_sync: usize,
        /// Replicas that are not in the set or have a full volume, each with the reason.
        out: Vec<(SpuId, String)>,
    },
    /// No heartbeat was answered for the length of the lease. Another node may lead by now.
    LeaseRanOut,
}

/// Position of a follower whose log continues the leader's. The caller has compared the two
/// ([`super::Position::Continues`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedPosition {
    /// Incarnation of its node.
    pub incarnation: Incarnation,
    /// Ends of its log.
    pub ends: LogEnds,
    /// Level of its volume.
    pub level: DiskLevel,
    /// True if it lacks records below its log end.
    pub incomplete: bool,
}

/// Reason for which a fetch is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StaleFetch {
    /// The sender has no replica of this partition.
    #[error("the sender has no replica of this partition")]
    NotAssigned,
    /// The sender's node has restarted since.
    #[error("the sender has restarted since; its incarnation is now {current}")]
    OldIncarnation {
        /// Latest known incarnation of the node.
        current: Incarnation,
    },
}

/// Result of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// The proposal was committed; the metadata will show it.
    Applied,
    /// The proposal changed nothing. If the partition has a later version than the proposal expected, no
    /// proposal made from the expected version can be committed any more. If it has the expected version, a
    /// copy of the proposal in flight can still be committed.
    Rejected {
        /// Version of the partition when the proposal was refused.
        partition_epoch: PartitionEpoch,
    },
    /// No answer came. The proposal may still be committed, so its set keeps counting and it is sent again.
    Unknown,
}

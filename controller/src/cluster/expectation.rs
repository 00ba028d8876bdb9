//! Reasons why an entry was applied without effect.

use std::fmt;

/// The expectation of an entry that did not hold when the entry was applied. Such an entry is a no-op and is
/// counted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mismatch {
    /// This build does not know the rules that the entry was made for; all controllers must be upgraded
    /// first.
    UnknownRules,
    /// The entry is malformed; no correct proposer makes such an entry.
    Malformed,
    /// An entry with this index or a later one was applied before.
    AlreadyApplied,
    /// The cluster has its identity already.
    AlreadyBootstrapped,
    /// The cluster has no identity yet.
    NotBootstrapped,
    /// No such storage node is registered.
    UnknownSpu,
    /// The node has no such volume.
    UnknownVolume,
    /// No such topic, or no such partition of it.
    UnknownPartition,
    /// A topic of this name or id exists.
    TopicExists,
    /// The entry names a former run of the node, or of a member.
    StaleIncarnation,
    /// The present state is not the one that the entry expects.
    OtherState,
    /// No transition leads from the present state to the wanted one.
    ForbiddenTransition,
    /// The partition has another leader or another leader epoch.
    StaleLeaderEpoch,
    /// The partition changed since the entry was made.
    StalePartitionEpoch,
    /// A proposed member may not join the in-sync set: its volume takes no writes, its node is offline, or it
    /// has no replica.
    IneligibleMember,
    /// The replica that the entry chose may not lead.
    IneligibleLeader,
    /// A chosen node or volume can no longer take a new replica.
    PlacementChanged,
    /// Nothing would change.
    Unchanged,
    /// The present configuration is not the one that the entry expects.
    OtherConfig,
    /// The node holds the only live in-sync copy of a partition, and the change would take it away.
    LastCopy,
    /// The partition is already being moved.
    MoveUnderWay,
    /// The partition is not being moved.
    NoMove,
    /// The new replicas are not all in sync yet, or too few of them can be written.
    NotInSyncYet,
    /// The operator of the node keeps it out of service.
    OutOfService,
    /// The id belonged to a controller that left. Such ids are never used again.
    FormerController,
    /// Partitions have replicas on the node.
    HoldsReplicas,
    /// The node would have no volume left for replicas.
    LastVolume,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownRules => "this controller is too old for the change; upgrade it",
            Self::Malformed => "the change is malformed",
            Self::AlreadyApplied => "the change was already applied",
            Self::AlreadyBootstrapped => "the cluster is already bootstrapped",
            Self::NotBootstrapped => "the cluster is not bootstrapped yet",
            Self::UnknownSpu => "the storage node is not registered",
            Self::UnknownVolume => "the volume does not exist",
            Self::UnknownPartition => "the partition does not exist",
            Self::TopicExists => "the topic already exists",
            Self::StaleIncarnation => "the storage node has restarted in the meantime",
            Self::OtherState => "the state has changed in the meantime",
            Self::ForbiddenTransition => "this state can't follow the current one",
            Self::StaleLeaderEpoch => "the leader epoch has changed in the meantime",
            Self::StalePartitionEpoch => "the partition has changed in the meantime",
            Self::IneligibleMember => "a replica may not join the in-sync set now",
            Self::IneligibleLeader => "the replica may not lead",
            Self::PlacementChanged => "a chosen volume can't take a new replica any more",
            Self::Unchanged => "the request changes nothing",
            Self::OtherConfig => "the configuration has changed in the meantime",
            Self::LastCopy => "the storage node has the only live in-sync replica of a partition",
            Self::MoveUnderWay => "the partition is already being moved",
            Self::NoMove => "the partition is not being moved",
            Self::NotInSyncYet => "the new replicas are not all in sync yet",
            Self::OutOfService => {
                "the storage node is out of service; bring it back with `plimsoll spu online`"
            }
            Self::FormerController => "a former controller had this id; choose another id",
            Self::HoldsReplicas => "partitions have replicas on the storage node",
            Self::LastVolume => "the storage node has no other volume for replicas; drain the whole node with `plimsoll spu drain`",
        })
    }
}

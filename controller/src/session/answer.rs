//! Errors that sessions return to their callers.

use std::time::Duration;

use plimsoll_proto::ids::{ClusterId, ControllerId, Incarnation};
use plimsoll_proto::v1::{ErrorDetail, Reason};

use crate::cluster::Mismatch;
use crate::raft_runtime::{ProposeError, View};

/// Retry delay that is long enough for an election to end.
const ELECTION: Duration = Duration::from_millis(500);

/// Retry delay in which the disks of the controllers are checked several times.
const ROOM: Duration = Duration::from_secs(5);

/// Another controller leads, or none does. The caller must ask the leading one.
pub(super) fn not_leading(leader: Option<(ControllerId, String)>) -> ErrorDetail {
    match leader {
        Some((id, address)) => ErrorDetail {
            controller_address: address,
            ..ErrorDetail::not_written(
                Reason::NotControllerLeader,
                format!("controller {id} leads; send the request to it"),
            )
        },
        None => no_quorum("no controller leads now"),
    }
}

/// This controller does not lead; the view tells which one does.
pub(super) fn not_leading_now(view: &View) -> ErrorDetail {
    not_leading(view.leader_address())
}

pub(super) fn no_quorum(message: &str) -> ErrorDetail {
    ErrorDetail::not_written(Reason::NoQuorum, message).retry_after(ELECTION)
}

/// The controllers' disks have too little room for more topics. Everything else works.
pub(super) fn no_room_to_grow(why: String) -> ErrorDetail {
    let text = format!("the controllers can't add topics, partitions or replicas: {why}");
    ErrorDetail::not_written(Reason::ControllerDisk, text).retry_after(ROOM)
}

pub(super) fn from_propose(error: ProposeError) -> ErrorDetail {
    let message = error.to_string();
    match error {
        ProposeError::NotLeader { leader } => not_leading(leader),
        ProposeError::NoQuorum => no_quorum(&message),
        ProposeError::Disk { retry_after } => {
            ErrorDetail::not_written(Reason::ControllerDisk, message).retry_after(retry_after)
        }
        ProposeError::NoRoomToGrow { why } => no_room_to_grow(why),
        ProposeError::MetadataFull { .. } => {
            ErrorDetail::not_written(Reason::ControllerDisk, message).retry_after(ROOM)
        }
        ProposeError::Overloaded => {
            ErrorDetail::not_written(Reason::MemoryPressure, message).retry_after(ELECTION)
        }
        ProposeError::TooLarge { limit, .. } => {
            ErrorDetail { limit, ..ErrorDetail::not_written(Reason::InvalidArgument, message) }
        }
        ProposeError::TimedOut => ErrorDetail::unknown(Reason::TimedOut, message),
        ProposeError::ShuttingDown => ErrorDetail::not_written(Reason::ShuttingDown, message),
    }
}

pub(super) fn invalid(message: impl Into<String>) -> ErrorDetail {
    ErrorDetail::not_written(Reason::InvalidArgument, message)
}

pub(super) fn wrong_cluster(ours: ClusterId) -> ErrorDetail {
    ErrorDetail::not_written(Reason::WrongCluster, format!("this controller belongs to cluster {ours}"))
}

/// The run of the caller is over. The caller must register again or stop.
pub(super) fn stale_incarnation(current: Option<Incarnation>) -> ErrorDetail {
    ErrorDetail {
        current_incarnation: current.map_or(0, |incarnation| incarnation.0),
        ..ErrorDetail::not_written(
            Reason::StaleIncarnation,
            "this run of the storage node is not registered, or no longer; the node must register again",
        )
    }
}

pub(super) fn mismatch(mismatch: Mismatch) -> ErrorDetail {
    let reason = match mismatch {
        Mismatch::TopicExists => Reason::TopicExists,
        Mismatch::StaleIncarnation | Mismatch::UnknownSpu => Reason::StaleIncarnation,
        Mismatch::Malformed => Reason::InvalidArgument,
        Mismatch::PlacementChanged => Reason::NoPlacement,
        Mismatch::OutOfService => Reason::OutOfService,
        Mismatch::UnknownVolume
        | Mismatch::UnknownPartition
        | Mismatch::UnknownRules
        | Mismatch::AlreadyApplied
        | Mismatch::AlreadyBootstrapped
        | Mismatch::NotBootstrapped
        | Mismatch::OtherState
        | Mismatch::ForbiddenTransition
        | Mismatch::StaleLeaderEpoch
        | Mismatch::StalePartitionEpoch
        | Mismatch::IneligibleMember
        | Mismatch::IneligibleLeader
        | Mismatch::OtherConfig
        | Mismatch::LastCopy
        | Mismatch::MoveUnderWay
        | Mismatch::NoMove
        | Mismatch::NotInSyncYet
        | Mismatch::FormerController
        | Mismatch::HoldsReplicas
        | Mismatch::LastVolume
        | Mismatch::Unchanged => Reason::ExpectationFailed,
    };
    ErrorDetail::not_written(reason, mismatch.to_string())
}

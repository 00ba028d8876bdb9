//! The types of the window: its state, its input and its commands.

use std::time::Duration;

use plimsoll_proto::batch::{ProducerSequence, Sequence};
use plimsoll_proto::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, SpuId};

use crate::error::{LastCause, ProduceErrorKind};
use crate::producer::event::ProducerEvent;
use crate::producer::meaning::AckMeaning;

/// Number of a batch in its partition, counted from 0.
pub(crate) type BatchNo = u64;

#[derive(Clone, Debug)]
pub(crate) struct WindowSettings {
    pub(crate) partition: u32,
    pub(crate) topic: String,
    pub(crate) in_flight_max: usize,
    pub(crate) idempotent: bool,
    /// True if a batch that a full disk refuses fails at once.
    pub(crate) fail_when_full: bool,
    /// Without an answer for this long, the connection is considered dead.
    pub(crate) answer_max: Duration,
    /// The delivery deadline, for error texts.
    pub(crate) deadline: Duration,
    /// A leader may have lost records that it acknowledged. This is the time for its replacement, after which
    /// batches that may have been written are given up.
    pub(crate) disorder_max: Duration,
}

/// The leader of the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) spu: SpuId,
    pub(crate) address: String,
    pub(crate) leader_epoch: LeaderEpoch,
    /// True if the leader's volume accepts writes, according to the metadata.
    pub(crate) writable: bool,
    /// Number of in-sync replicas whose volumes accept writes, according to the metadata.
    pub(crate) copies: usize,
    /// True if the in-sync set has at least as many members as the topic requires.
    pub(crate) enough: bool,
}

/// State of the partition's leader in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    NoLeader,
    Leader(Target),
    /// The topic was deleted.
    Gone,
}

#[derive(Clone, Debug)]
pub(crate) enum Command {
    /// Ask for a producer id; answer with [`Window::identity`].
    NewIdentity,
    /// Send the batch on this connection. A new connection number means: connect to `target` and drop the
    /// previous connection.
    Send { batch: BatchNo, request: u64, connection: u64, target: Target, stamp: Option<ProducerSequence> },
    /// The batch was acknowledged.
    Acked { batch: BatchNo, ack: Ack },
    /// The batch failed for good.
    Failed { batch: BatchNo, kind: ProduceErrorKind },
    /// Ask whether this producer may probe a partition without room; answer with [`Window::turn`].
    AskTurn,
    /// The partition accepts batches again. Wake the other producers that wait for it.
    Opened,
    /// Send an event to the listeners.
    Tell(ProducerEvent),
}

/// An acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) spu: SpuId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) base_offset: Option<Offset>,
    pub(crate) duplicate: bool,
    pub(crate) meaning: AckMeaning,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) batch: BatchNo,
    pub(super) records: u32,
    pub(super) deadline: Duration,
    pub(super) sequence: Option<Sequence>,
    /// True if the result of an earlier attempt is unknown.
    pub(super) maybe_written: bool,
    pub(super) sent_before: bool,
    pub(super) state: EntryState,
    pub(super) last: Option<LastCause>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryState {
    Ready,
    Sent { request: u64, at: Duration },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Disk,
    Leader,
}

#[derive(Debug)]
pub(super) enum Phase {
    Sending,
    /// Nothing is sent until every batch in flight is answered.
    Draining {
        until: Duration,
        cause: Cause,
    },
    /// Nothing is in flight.
    Waiting {
        until: Duration,
        cause: Cause,
    },
    /// Nothing is in flight, and nothing is sent before the answer to [`Command::AskTurn`].
    Asking,
    /// Nothing can be sent any more.
    Stopped(ProduceErrorKind),
}

/// The reason why the queued batches need new sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Renewal {
    /// A batch was given up although it may still be on its way to the leader. If it arrived late, it would
    /// be written after newer records. With a new epoch, the leader refuses it.
    Epoch,
    /// The leader no longer knows this producer. It needs a new id.
    Id,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Identity {
    NotNeeded,
    Absent,
    Asked,
    Known {
        id: ProducerId,
        epoch: ProducerEpoch,
    },
    /// Only the coordinator of the transaction may change it.
    OfTransaction {
        id: ProducerId,
        epoch: ProducerEpoch,
    },
}

impl Identity {
    pub(super) fn renewed(self, by: Renewal) -> Self {
        match self {
            Self::Known { id, epoch: ProducerEpoch(epoch) } if by == Renewal::Epoch && epoch < i16::MAX => {
                Self::Known { id, epoch: ProducerEpoch(epoch + 1) }
            }
            Self::OfTransaction { .. } => self,
            Self::NotNeeded | Self::Absent | Self::Asked | Self::Known { .. } => Self::Absent,
        }
    }
}

//! A Kafka client in a consumer group, and the messages to and from it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::access::Scope;
use plimsoll_proto::ids::PartitionId;

use crate::group::assign::Assignor;
use crate::group::membership::Owned;

/// A heartbeat of a member of the new protocol. A field that is `None` has not changed.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerBeat {
    /// Id of the member.
    pub member_id: String,
    /// The epoch from the last answer; 0 to join, -1 to leave, or [`ConsumerBeat::RESTARTS`].
    pub epoch: i32,
    /// Name that the member keeps when it starts again.
    pub instance_id: Option<String>,
    /// Rack of the client.
    pub rack: Option<String>,
    /// Silence after which the group removes the member.
    pub session: Duration,
    /// Time that the member may take to give up partitions.
    pub rebalance: Option<Duration>,
    /// Names of topics that the member subscribes to.
    pub topics: Option<BTreeSet<String>>,
    /// Regular expression for further topics; empty for none.
    pub pattern: Option<String>,
    /// The assignor that the member prefers.
    pub assignor: Option<Assignor>,
    /// Partitions that the member reads.
    pub owned: Option<BTreeSet<PartitionId>>,
    /// Name that the client gives itself.
    pub client: String,
    /// Address of the client.
    pub host: String,
    /// Permissions of the client. Its pattern matches only topics that it may read.
    pub scope: Scope,
}

impl ConsumerBeat {
    /// Epoch of a static member that stops, and keeps its partitions for its next run.
    pub const RESTARTS: i32 = -2;
}

/// The answer to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerTold {
    /// Epoch for the next heartbeat.
    pub epoch: i32,
    /// Partitions that the member may read.
    pub assigned: BTreeSet<PartitionId>,
}

/// The stored state of a member. Its session and its topics are in the [`crate::group::group::Group`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) instance_id: Option<String>,
    pub(super) rack: Option<String>,
    pub(super) host: String,
    pub(super) epoch: i32,
    /// The epoch with which the member asked when it got `epoch`. It still has this one if that answer was lost.
    pub(super) previous_epoch: i32,
    pub(super) rebalance: Duration,
    pub(super) names: BTreeSet<String>,
    pub(super) pattern: String,
    pub(super) assignor: Option<Assignor>,
    /// Protocols of a member that speaks the classic protocol. Empty for the others.
    pub(super) protocols: Vec<(String, Bytes)>,
    /// Partitions that the member was told to read.
    pub(super) assigned: Owned,
    /// Partitions that it was told to give up, and may still be reading.
    pub(super) revoking: Owned,
}

impl Member {
    pub(super) fn is_classic(&self) -> bool {
        !self.protocols.is_empty()
    }

    /// All partitions that the member may be reading.
    pub(super) fn held(&self) -> BTreeSet<PartitionId> {
        self.assigned.keys().chain(self.revoking.keys()).copied().collect()
    }

    /// Epoch since which the member has a partition.
    pub(super) fn since(&self, partition: &PartitionId) -> Option<i32> {
        self.assigned.get(partition).or_else(|| self.revoking.get(partition)).copied()
    }

    /// True if a heartbeat is of this member's present time in the group.
    pub(super) fn is_current(&self, beat: &ConsumerBeat) -> bool {
        let owns_no_more = || beat.owned.iter().flatten().all(|partition| self.since(partition).is_some());
        beat.epoch == self.epoch || (beat.epoch == self.previous_epoch && owns_no_more())
    }

    pub(super) fn update(&mut self, beat: &ConsumerBeat) {
        self.instance_id = beat.instance_id.clone().or(self.instance_id.take());
        self.rack = beat.rack.clone().or(self.rack.take());
        self.host.clone_from(&beat.host);
        self.rebalance = beat.rebalance.unwrap_or(self.rebalance);
        self.assignor = beat.assignor.or(self.assignor);
        if let Some(names) = &beat.topics {
            self.names.clone_from(names);
        }
        if let Some(pattern) = &beat.pattern {
            self.pattern.clone_from(pattern);
        }
    }

    /// Forgets the wishes of an earlier run or an earlier protocol. The partitions stay.
    pub(super) fn begin_anew(&mut self) {
        let (assigned, revoking) = (std::mem::take(&mut self.assigned), std::mem::take(&mut self.revoking));
        *self = Self { epoch: self.epoch, assigned, revoking, ..Self::default() };
    }
}

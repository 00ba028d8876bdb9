//! A member of a classic group, and the messages to and from it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::group::consumer::ConsumerTold;
use crate::group::group::Ticket;

/// The shortest time that can pass.
const INSTANT: Duration = Duration::from_nanos(1);

/// A member wants to join, or to join again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinRequest {
    /// Id of the member; empty if it has none yet.
    pub member_id: String,
    /// Id for a member that has none.
    pub new_id: String,
    /// A member without an id gets one first, and joins with it.
    pub needs_id: bool,
    /// The member understands [`Joined::keeps_assignment`].
    pub can_keep_assignment: bool,
    /// Name that the member keeps when it starts again.
    pub instance_id: Option<String>,
    /// Kind of the group, such as `consumer`.
    pub protocol_type: String,
    /// Protocols of the member with their data, the preferred one first.
    pub protocols: Vec<(String, Bytes)>,
    /// Silence after which the group removes the member.
    pub session: Duration,
    /// Time that the member needs to join again.
    pub rebalance: Duration,
    /// Name that the client gives itself.
    pub client: String,
    /// Address of the client.
    pub host: String,
}

/// A member has joined a new generation of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// Number of the generation.
    pub generation: i32,
    /// Kind of the group.
    pub protocol_type: String,
    /// Protocol that all members speak.
    pub protocol: String,
    /// Id of the member that makes the assignment.
    pub leader: String,
    /// Id of this member.
    pub member_id: String,
    /// All members, for the leader. Empty for the others.
    pub members: Vec<Peer>,
    /// The member leads, but must make no new assignment.
    pub keeps_assignment: bool,
}

/// A member as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its id.
    pub member_id: String,
    /// Its permanent name.
    pub instance_id: Option<String>,
    /// Its data for the chosen protocol.
    pub metadata: Bytes,
}

/// A member asks for its part of the assignment. The leader sends the whole assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncRequest {
    /// Id of the member.
    pub member_id: String,
    /// Its permanent name.
    pub instance_id: Option<String>,
    /// Generation that it has joined.
    pub generation: i32,
    /// Kind of the group, if the member tells it.
    pub protocol_type: Option<String>,
    /// Protocol of the generation, if the member tells it.
    pub protocol: Option<String>,
    /// Assignment by id of the member. Empty if the sender does not lead.
    pub assignments: BTreeMap<String, Bytes>,
}

/// Reason for which a member is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Nobody has this id. The member joins without one.
    UnknownMember,
    /// The member missed a generation. It joins again.
    IllegalGeneration,
    /// The group makes a new assignment. The member joins again.
    RebalanceInProgress,
    /// The other members speak none of its protocols.
    InconsistentProtocol,
    /// The request is for a share group and the group is none, or the other way round.
    OtherType,
    /// Another member has taken over its permanent name. The member ends.
    Fenced,
    /// The member joins again with this id.
    MemberIdRequired(String),
    /// Another node coordinates the group.
    Elsewhere,
    /// The node coordinates too many groups, or the group has too many members.
    Full,
    /// The name of the group is empty, too long, or has a control character.
    InvalidName,
    /// The heartbeat has an epoch that the member does not have. The member gives up its partitions and joins again.
    FencedEpoch,
    /// The request has an epoch that the member does not have. The member repeats it after its next heartbeat.
    StaleEpoch,
    /// A running member has this permanent name.
    UnreleasedInstance,
    /// The pattern of a subscription is refused for this reason.
    InvalidPattern(String),
    /// The classic group can't take members of the new protocol, because its members are no plain consumers.
    NoConsumers,
    /// A new coordinator has not heard of the member yet. The member tries again.
    NotHeardYet,
}

/// An answer to a member that waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Joined(Ticket, Result<Joined, Refusal>),
    Synced(Ticket, Result<Bytes, Refusal>),
    Left(Ticket, Result<(), Refusal>),
    Told(Ticket, Result<ConsumerTold, Refusal>),
}

impl Answer {
    pub(crate) fn is_ok(&self) -> bool {
        matches!(
            self,
            Self::Joined(_, Ok(_)) | Self::Synced(_, Ok(_)) | Self::Left(_, Ok(())) | Self::Told(_, Ok(_))
        )
    }

    /// Answers the same request with a refusal instead.
    pub(crate) fn refused(self, refusal: Refusal) -> Self {
        match self {
            Self::Joined(ticket, _) => Self::Joined(ticket, Err(refusal)),
            Self::Synced(ticket, _) => Self::Synced(ticket, Err(refusal)),
            Self::Left(ticket, _) => Self::Left(ticket, Err(refusal)),
            Self::Told(ticket, _) => Self::Told(ticket, Err(refusal)),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    pub(crate) instance_id: Option<String>,
    pub(crate) client: String,
    pub(crate) host: String,
    pub(crate) session: Duration,
    pub(super) rebalance: Duration,
    pub(super) protocols: Vec<(String, Bytes)>,
    pub(super) assignment: Bytes,
    /// Its epoch from a consumer group that became this one. It counts as its generation until the first rebalance ends.
    pub(super) generation: Option<i32>,
    pub(crate) heard_at: Duration,
    /// Its held request to join.
    pub(super) joining: Option<Ticket>,
    /// Its held request for the assignment.
    pub(super) syncing: Option<Ticket>,
}

impl Member {
    pub(super) fn update(&mut self, asked: JoinRequest, now: Duration) {
        self.instance_id = asked.instance_id;
        self.client = asked.client;
        self.host = asked.host;
        self.session = asked.session;
        self.rebalance = asked.rebalance;
        self.protocols = asked.protocols;
        self.heard_at = now;
    }

    pub(super) fn speaks(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| name == protocol)
    }

    /// Its data for a protocol.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// Returns its held request to join. Its session begins anew.
    pub(super) fn joined_at(&mut self, now: Duration) -> Option<Ticket> {
        let ticket = self.joining.take()?;
        self.heard_at = now;
        Some(ticket)
    }

    /// A member that waits for an answer can't send heartbeats.
    pub(super) fn is_silent(&self, now: Duration) -> bool {
        self.joining.is_none() && self.syncing.is_none() && now >= self.session_end()
    }

    pub(super) fn session_end(&self) -> Duration {
        if self.joining.is_some() || self.syncing.is_some() {
            return Duration::MAX;
        }
        self.heard_at + self.session + INSTANT
    }

    /// Answers its held requests with a refusal.
    pub(super) fn give_up(&mut self, refusal: &Refusal) -> Vec<Answer> {
        let joining = self.joining.take().map(|ticket| Answer::Joined(ticket, Err(refusal.clone())));
        let syncing = self.syncing.take().map(|ticket| Answer::Synced(ticket, Err(refusal.clone())));
        joining.into_iter().chain(syncing).collect()
    }
}

//! Groups as Kafka's tools show them. Pure.

use std::collections::BTreeSet;

use bytes::Bytes;
use plimsoll_proto::group::EMPTY_SHOWN_MS;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_storage::offsets::GroupOffsets;

use super::assign::Assignor;
use super::classic::{self, Classic, write_assignment};
use super::group::{self, Group};
use super::membership::{CONSUMER, Membership, State};

/// A group of any kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KafkaGroup {
    /// A classic group, or a group of the SDK.
    Classic(ClassicGroup),
    /// A group of the new protocol.
    Consumer(ConsumerGroup),
    /// A share group.
    Share(ConsumerGroup),
}

/// A group of the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicGroup {
    /// Name of the state.
    pub state: &'static str,
    /// Kind of the group.
    pub protocol_type: String,
    /// Protocol that all members speak.
    pub protocol: String,
    /// Its members.
    pub members: Vec<ClassicGroupMember>,
}

impl ClassicGroup {
    /// Leaves only the visible topics in a group of consumers. If any member has another topic, all lose their subscriptions
    /// and the data of their assignor, which may repeat that name.
    pub fn retain_topics(&mut self, image: &MetadataImage, is_visible: impl Fn(&str) -> bool) {
        let topics = |member: &ClassicGroupMember| {
            classic::named_topics(member.metadata.clone(), member.assignment.clone())
        };
        if self.protocol_type != CONSUMER
            || self.members.iter().flat_map(topics).all(|topic| is_visible(&topic))
        {
            return;
        }
        for member in &mut self.members {
            let mut assigned = classic::assigned(member.assignment.clone(), image);
            assigned.retain(|it| image.topics.get(&it.topic_id).is_some_and(|topic| is_visible(&topic.name)));
            member.assignment = write_assignment(0, assigned.iter(), image);
            member.metadata = Bytes::new();
        }
    }
}

/// A member of a [`ClassicGroup`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicGroupMember {
    /// Its id.
    pub member_id: String,
    /// Its permanent name.
    pub instance_id: Option<String>,
    /// Name that the client gives itself.
    pub client: String,
    /// Address of the client.
    pub host: String,
    /// Its data for the protocol of the group.
    pub metadata: Bytes,
    /// Its part of the assignment.
    pub assignment: Bytes,
}

/// A group of the new protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// Name of the state.
    pub state: &'static str,
    /// Epoch of the group and of its target.
    pub epoch: i32,
    /// The assignor that made the target.
    pub assignor: Assignor,
    /// Its members.
    pub members: Vec<ConsumerGroupMember>,
}

/// A member of a [`ConsumerGroup`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupMember {
    /// Its id.
    pub member_id: String,
    /// Its permanent name.
    pub instance_id: Option<String>,
    /// Rack of the client.
    pub rack: Option<String>,
    /// Its member epoch.
    pub epoch: i32,
    /// Name that the client gives itself.
    pub client: String,
    /// Address of the client.
    pub host: String,
    /// Topics to which it subscribes by name.
    pub topics: BTreeSet<String>,
    /// Its regular expression; empty if it has none.
    pub pattern: String,
    /// Partitions that it has, including those that it is giving up.
    pub assigned: BTreeSet<PartitionId>,
    /// Partitions that it shall read.
    pub target: BTreeSet<PartitionId>,
    /// True if it speaks the classic protocol.
    pub is_classic: bool,
}

impl KafkaGroup {
    /// A group that the coordinator does not have in memory. `None` if it does not exist.
    pub(super) fn of_stored(kept: &GroupOffsets, now_ms: u64) -> Option<Self> {
        let is_recent = |changed_ms: u64| now_ms.saturating_sub(changed_ms) < EMPTY_SHOWN_MS;
        if !kept.has_offsets() && !kept.group.is_some_and(|note| is_recent(note.changed_ms)) {
            return None;
        }
        let protocol_type = match Membership::read(kept.members.as_ref()) {
            Some(stored) if stored.state() == State::Consumer => {
                let (epoch, assignor) = (stored.epoch, Assignor::Uniform);
                return Some(Self::Consumer(ConsumerGroup {
                    state: "Empty",
                    epoch,
                    assignor,
                    members: Vec::new(),
                }));
            }
            Some(stored) => stored.protocol_type,
            // A group that never had members only keeps offsets, and has no type.
            None => kept.group.map_or("", |_| CONSUMER).to_owned(),
        };
        let (protocol, members) = (String::new(), Vec::new());
        Some(Self::Classic(ClassicGroup { state: "Empty", protocol_type, protocol, members }))
    }

    /// Protocol and assignments count only while the group is stable.
    pub(super) fn of_classic(group: &Classic) -> Self {
        let is_stable = group.state() == "Stable";
        let member = |(id, member): (&String, &classic::Member)| ClassicGroupMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client: member.client.clone(),
            host: member.host.clone(),
            metadata: if is_stable { member.metadata(group.protocol()) } else { Bytes::new() },
            assignment: if is_stable { group.assignment(id) } else { Bytes::new() },
        };
        Self::Classic(ClassicGroup {
            state: group.state(),
            protocol_type: group.protocol_type.clone(),
            protocol: if is_stable { group.protocol().to_owned() } else { String::new() },
            members: group.members.iter().map(member).collect(),
        })
    }

    /// A group whose members all use the SDK.
    pub(super) fn of_sdk(group: &Group, image: &MetadataImage) -> Self {
        let member = |(id, member): (&String, &group::Member)| ClassicGroupMember {
            member_id: id.clone(),
            client: member.client.clone(),
            assignment: write_assignment(0, group.assigned(id).iter(), image),
            ..ClassicGroupMember::default()
        };
        Self::Classic(ClassicGroup {
            state: if group.members.is_empty() { "Empty" } else { "Stable" },
            protocol_type: CONSUMER.to_owned(),
            protocol: String::new(),
            members: group.members.iter().map(member).collect(),
        })
    }

    /// The group for tools that know only the classic protocol.
    pub fn into_classic(self, image: &MetadataImage) -> ClassicGroup {
        let group = match self {
            Self::Classic(group) => return group,
            Self::Consumer(group) | Self::Share(group) => group,
        };
        let member = |member: ConsumerGroupMember| ClassicGroupMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            client: member.client,
            host: member.host,
            metadata: Bytes::new(),
            assignment: write_assignment(0, member.assigned.iter(), image),
        };
        ClassicGroup {
            state: if group.state == "Reconciling" { "PreparingRebalance" } else { group.state },
            protocol_type: CONSUMER.to_owned(),
            protocol: String::new(),
            members: group.members.into_iter().map(member).collect(),
        }
    }
}

//! The members of a Kafka group as the log of offsets stores them: one Protocol Buffers message for each group.
//!
//! These types are a stored format (`docs/contributing/formats.md`). Never change or reuse a tag.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;
use prost::Message;

/// Protocol type of groups whose members read topics.
pub(super) const CONSUMER: &str = "consumer";

/// Partitions, each with the member epoch since which the member has it.
pub(super) type Owned = BTreeMap<PartitionId, i32>;

/// All that a new coordinator needs to go on without a rebalance.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Membership {
    #[prost(enumeration = "State", tag = "1")]
    pub(super) state: i32,
    /// Generation of a classic group, or epoch of a consumer group.
    #[prost(int32, tag = "2")]
    pub(super) epoch: i32,
    #[prost(string, tag = "3")]
    pub(super) protocol_type: String,
    #[prost(string, tag = "4")]
    pub(super) protocol: String,
    #[prost(string, tag = "5")]
    pub(super) leader: String,
    #[prost(message, repeated, tag = "6")]
    pub(super) members: Vec<StoredMember>,
}

/// The three phases of a classic group, and the group of the new protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum State {
    Stable = 0,
    Joining = 1,
    Syncing = 2,
    Consumer = 3,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredMember {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, optional, tag = "2")]
    pub(super) instance_id: Option<String>,
    #[prost(string, tag = "3")]
    pub(super) client: String,
    #[prost(string, tag = "4")]
    pub(super) host: String,
    #[prost(uint32, tag = "5")]
    pub(super) session_ms: u32,
    #[prost(uint32, tag = "6")]
    pub(super) rebalance_ms: u32,
    /// Empty for a member of the new protocol.
    #[prost(message, repeated, tag = "7")]
    pub(super) protocols: Vec<StoredProtocol>,
    /// Only in a classic group.
    #[prost(bytes = "bytes", tag = "8")]
    pub(super) assignment: Bytes,
    /// Absent if it is the generation of the group.
    #[prost(int32, optional, tag = "9")]
    pub(super) epoch: Option<i32>,
    // Only consumer groups have the rest.
    #[prost(int32, tag = "10")]
    pub(super) previous_epoch: i32,
    #[prost(string, optional, tag = "11")]
    pub(super) rack: Option<String>,
    #[prost(string, repeated, tag = "12")]
    pub(super) names: Vec<String>,
    #[prost(string, tag = "13")]
    pub(super) pattern: String,
    /// Topics that match the pattern, and that the member may read.
    #[prost(string, repeated, tag = "14")]
    pub(super) matched: Vec<String>,
    #[prost(string, tag = "15")]
    pub(super) assignor: String,
    #[prost(message, repeated, tag = "16")]
    pub(super) assigned: Vec<StoredPartitions>,
    #[prost(message, repeated, tag = "17")]
    pub(super) revoking: Vec<StoredPartitions>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredProtocol {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", tag = "2")]
    metadata: Bytes,
}

/// Partitions of one topic that a member has since the same epoch.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredPartitions {
    #[prost(bytes = "bytes", tag = "1")]
    topic_id: Bytes,
    #[prost(int32, tag = "2")]
    since: i32,
    #[prost(uint32, repeated, tag = "3")]
    indexes: Vec<u32>,
}

impl Membership {
    /// `None` if this build can't read the members. The coordinator then waits for them to come back.
    pub(super) fn read(stored: Option<&Bytes>) -> Option<Self> {
        Self::decode(stored?.clone()).ok().filter(|read| State::try_from(read.state).is_ok())
    }

    /// `None` for a classic group of consumers without members, which is what a group without this record counts as.
    pub(super) fn write(&self) -> Option<Bytes> {
        let is_usual = self.state() != State::Consumer && self.protocol_type == CONSUMER;
        (!is_usual || !self.members.is_empty()).then(|| self.encode_to_vec().into())
    }
}

pub(super) fn to_ms(time: Duration) -> u32 {
    saturate::<u32>(time.as_millis())
}

pub(super) fn from_ms(ms: u32) -> Duration {
    Duration::from_millis(u64::from(ms))
}

pub(super) fn write_protocols(protocols: &[(String, Bytes)]) -> Vec<StoredProtocol> {
    protocols.iter().cloned().map(|(name, metadata)| StoredProtocol { name, metadata }).collect()
}

pub(super) fn read_protocols(stored: &[StoredProtocol]) -> Vec<(String, Bytes)> {
    stored.iter().map(|protocol| (protocol.name.clone(), protocol.metadata.clone())).collect()
}

pub(super) fn write_owned(owned: &Owned) -> Vec<StoredPartitions> {
    let mut runs: BTreeMap<(TopicId, i32), Vec<u32>> = BTreeMap::new();
    for (partition, since) in owned {
        runs.entry((partition.topic_id, *since)).or_default().push(partition.index);
    }
    let run = |((topic_id, since), indexes): ((TopicId, i32), _)| StoredPartitions {
        topic_id: topic_id.to_bytes(),
        since,
        indexes,
    };
    runs.into_iter().map(run).collect()
}

pub(super) fn read_owned(stored: &[StoredPartitions]) -> Owned {
    let mut owned = Owned::new();
    for run in stored {
        let Ok(topic_id) = TopicId::from_slice(&run.topic_id) else { continue };
        owned.extend(run.indexes.iter().map(|index| (PartitionId { topic_id, index: *index }, run.since)));
    }
    owned
}

//! Consumer groups: their members, the assignment of partitions, and the committed offsets.
//!
//! ```text
//!   assign (pure)  <-  group (pure: one group)  <-+
//!       consumer (pure: Kafka's new protocol) <-+-+-  coordinator (pure: the groups of one led partition)
//!    classic (pure: Kafka's classic protocol) <-+        ^ events and the time in, commands out
//!   service, Groups --queue--> thread (own thread: sessions are judged by nothing that can starve) --> runtime: offsets
//! ```
//!
//! This module reads no records. It keeps no offsets either: they are in the log of `__offsets`. That log also has the
//! members of Kafka groups (`membership`), so a new coordinator goes on where the former one stopped. Of other groups, it
//! only says that they *have* members. A new coordinator learns these from their heartbeats, and waits for them before it
//! gives their partitions to others.

mod aborted;
mod added_partitions;
mod assign;
mod classic;
mod commit_line;
mod consumer;
mod coordinator;
mod copies;
mod description;
#[cfg(test)]
mod dormant_tests;
mod expiry;
mod floors;
#[expect(clippy::module_inception, reason = "one group is the noun of this room")]
mod group;
mod groups;
mod kafka_groups;
mod kafka_requests;
#[cfg(test)]
mod kafka_tests;
mod lag;
mod membership;
mod membership_log;
mod named;
mod participant;
mod queue_upkeep;
mod readers;
mod request;
mod service;
mod share_group;
mod thread;
mod visits;
mod workers;

pub use assign::Assignor;
pub use classic::{JoinRequest, Joined, Peer, Refusal, SyncRequest};
pub use consumer::{ConsumerBeat, ConsumerTold, compile as compile_pattern};
pub use description::{ClassicGroup, ClassicGroupMember, ConsumerGroup, ConsumerGroupMember, KafkaGroup};
pub(crate) use floors::floors_of;
pub use groups::{GroupError, Groups, KAFKA_EPOCH_ZERO};
pub use kafka_groups::KafkaMember;
pub(crate) use named::starts;
pub use participant::Committer;
pub(crate) use participant::GroupParticipant;
pub use plimsoll_storage::offsets::{GroupOffsets, OffsetValue};
pub(crate) use request::{by_topic, partitions};
pub use service::GroupService;
pub(crate) use service::{may_commit, named, show};
pub(crate) use share_group::OWNER_EPOCH as QUEUE_OWNER_EPOCH;
pub use share_group::ShareGroup;
pub(crate) use thread::{elsewhere, partition_of};
pub use workers::WorkerBeat;

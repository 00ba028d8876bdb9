//! Consumer groups: their members, the assignment of partitions, and the committed offsets.
//!
//! ```text
//!   assign (pure)  <-  group (pure: one group)  <-+
//!                 classic (pure: one of Kafka's) <-+-  coordinator (pure: the groups of one led partition)
//!                                                        ^ events and the time in, commands out
//!   service, Groups --queue--> lane (own thread: sessions are judged by nothing that can starve) --> runtime: offsets
//! ```
//!
//! This module reads no records. It keeps no offsets either: they are in the log of `__offsets`. A new
//! coordinator learns almost all state from the heartbeats of the members. Only the fact that a group *has*
//! members is written to the log. So a new coordinator waits for them before it gives their partitions to
//! others.

mod assign;
mod classic;
mod classic_groups;
mod classic_lane;
mod consumer;
mod coordinator;
mod expiry;
mod floors;
#[expect(clippy::module_inception, reason = "one group is the noun of this room")]
mod group;
mod groups;
mod lag;
mod lane;
mod request;
mod service;

pub use classic::{JoinRequest, Joined, Peer, Refusal, SyncRequest};
pub use classic_groups::{ClassicGroup, ClassicGroupMember, ClassicMember};
pub use consumer::{ConsumerBeat, ConsumerTold};
pub use groups::{GroupError, Groups};
pub use service::GroupService;

//! Things that clients do without changing the metadata. Servers report them, and they become events.

use crate::ids::PartitionId;
use crate::v1::{Actor, ClusterEvent};

/// Most actions in one report.
pub const ACTIONS_MAX: usize = 100;
/// Longest text in an event, in bytes.
const TEXT_BYTES_MAX: usize = 1000;

/// The kind of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names tell it")]
pub enum Action {
    RecordsDeleted,
    OffsetsReset,
    OffsetsDeleted,
    /// Offsets no longer hold the unread records of a topic.
    OffsetsExpired,
    GroupDeleted,
    TransactionAborted,
    VolumeOrdered,
    RecoveryOrdered,
    TransferOrdered,
    /// A node could not report all actions.
    Dropped,
}

impl Action {
    /// The kinds of their events, in the order of the variants.
    pub const KINDS: [&str; 10] = [
        "records_deleted",
        "offsets_reset",
        "offsets_deleted",
        "offsets_expired",
        "group_deleted",
        "transaction_aborted",
        "volume_ordered",
        "recovery_ordered",
        "transfer_ordered",
        "actions_dropped",
    ];

    /// An event without a subject.
    pub fn event(self, what: impl Into<String>) -> ClusterEvent {
        ClusterEvent {
            kind: Self::KINDS[self as usize].to_owned(),
            to: what.into(),
            ..ClusterEvent::default()
        }
    }

    /// An event about a consumer group.
    pub fn in_group(self, group: &str, what: impl Into<String>) -> ClusterEvent {
        ClusterEvent { group: group.to_owned(), ..self.event(what) }
    }

    /// An event about a partition.
    pub fn in_partition(self, id: PartitionId, what: impl Into<String>) -> ClusterEvent {
        ClusterEvent { topic_id: id.topic_id.to_bytes(), partition: id.index, ..self.event(what) }
    }
}

/// Names the client in an event, and cuts the texts that a client can make long.
pub fn signed(event: ClusterEvent, actor: &Actor) -> ClusterEvent {
    let cut = |text: &str| match text.char_indices().find(|(at, _)| *at >= TEXT_BYTES_MAX) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text.to_owned(),
    };
    let [user, address, to, group] =
        [&actor.user, &actor.address, &event.to, &event.group].map(|text| cut(text));
    ClusterEvent { user, address, to, group, ..event }
}

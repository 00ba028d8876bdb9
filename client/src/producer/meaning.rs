//! The guarantee that an acknowledgement gives.

use std::fmt;

use plimsoll_proto::v1;

/// The guarantee that an acknowledgement gives: the copies that have the record, and whether it is synced to
/// disk.
///
/// ```
/// use plimsoll_client::AckMeaning;
///
/// fn survives_power_loss_of_all(meaning: AckMeaning) -> bool {
///     matches!(meaning, AckMeaning::Synced(_))
/// }
/// assert!(!survives_power_loss_of_all(AckMeaning::Replicated(3)));
/// assert_eq!(AckMeaning::Synced(3).to_string(), "synced(3)");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AckMeaning {
    /// The record was sent. No server confirmed that it was written ([`Acks::None`](crate::Acks::None)).
    Sent,
    /// The leader has written the record. It may be lost with that node
    /// ([`Acks::Leader`](crate::Acks::Leader)). With `flush = ack`, and by default while the leader is alone in sync, this is `Synced(1)` instead.
    Leader,
    /// All members of the in-sync set have written the record: this many copies, the leader included. It
    /// survives the loss of all copies but one, but not a power failure of all nodes at once.
    Replicated(u32),
    /// This many copies, the leader included, have the record synced to disk.
    Synced(u32),
}

impl AckMeaning {
    /// Converts the server's answer. A guarantee that the server does not state is not assumed.
    pub(crate) fn of(ack: &v1::ProduceAck) -> Self {
        match ack.meaning() {
            v1::AckMeaning::Synced => Self::Synced(ack.copies),
            v1::AckMeaning::Replicated => Self::Replicated(ack.copies),
            v1::AckMeaning::Leader => Self::Leader,
            v1::AckMeaning::None | v1::AckMeaning::Unspecified => Self::Sent,
        }
    }
}

impl fmt::Display for AckMeaning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sent => f.write_str("sent"),
            Self::Leader => f.write_str("leader"),
            Self::Replicated(copies) => write!(f, "replicated({copies})"),
            Self::Synced(copies) => write!(f, "synced({copies})"),
        }
    }
}

//! A topic as a request names it.

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

/// An answer repeats both fields, and its version decides which one the client gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TopicRef {
    /// Empty for an id that this node does not know.
    pub(crate) name: TopicName,
    /// Nil if the request has only names.
    pub(crate) id: Uuid,
}

impl TopicRef {
    pub(crate) fn new(name: &TopicName, id: Uuid) -> Self {
        Self { name: name.clone(), id }
    }

    pub(crate) fn named(name: StrBytes) -> Self {
        Self { name: name.into(), id: Uuid::nil() }
    }
}

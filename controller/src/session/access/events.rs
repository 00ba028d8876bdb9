//! The events that a caller may see.

use std::collections::BTreeMap;

use plimsoll_proto::access::{Resource, Scope};
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1::{self, Operation};

use super::actions::FOR_ADMINISTRATORS;
use crate::cluster::ClusterState;

/// The events after a Raft index, without those of topics and groups that the caller may not describe.
pub(crate) fn visible<'a>(
    state: &'a ClusterState,
    scope: &'a Scope,
    after_index: u64,
) -> impl Iterator<Item = &'a v1::ClusterEvent> {
    // The deletion is the last event of a topic, and the state drops it only after every event before it. So the name
    // is known as long as any event of the topic is.
    let deletions = state.events().after(after_index).filter(|event| event.kind == "topic_deleted");
    let deleted: BTreeMap<_, _> = deletions.map(|event| (&event.topic_id, &event.from)).collect();
    let sees_all = scope.allows(Operation::Admin, Resource::Cluster);
    state.events().after(after_index).filter(move |event| {
        if sees_all || FOR_ADMINISTRATORS.contains(&&*event.kind) {
            return sees_all;
        }
        if !event.group.is_empty() && !scope.allows(Operation::Describe, Resource::Group(&event.group)) {
            return false;
        }
        if event.topic_id.is_empty() {
            return true;
        }
        let topic = TopicId::from_slice(&event.topic_id).ok().and_then(|id| state.topic(id));
        let name = topic.map(|topic| &topic.name).or_else(|| deleted.get(&event.topic_id).copied());
        name.is_some_and(|name| scope.sees(name))
    })
}

//! Requests that name topics by id (KIP-516). With ids, a client can't mistake a new topic for a deleted one of the same name.
//!
//! Permissions are given for names. So such a request first gets the name of each id, and each later search checks both.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    FetchRequest, OffsetCommitRequest, OffsetFetchRequest, TopicName, TxnOffsetCommitRequest,
};
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::image::MetadataImage;
use uuid::Uuid;

use crate::visible;
use crate::wire::{Produce, text};

/// A request whose newer versions have ids in the place of names.
pub(crate) trait WithIds {
    fn topics(&mut self) -> impl Iterator<Item = (&mut TopicName, Uuid)>;
}

/// Fills in the names of the ids that this node knows.
pub(crate) fn add_names<R: WithIds>(image: &MetadataImage, mut request: R) -> R {
    for (name, id) in request.topics().filter(|(_, id)| !id.is_nil()) {
        if let Some(known) = image.topics.get(&TopicId(*id.as_bytes())).and_then(visible::name_of) {
            *name = text::topic(known);
        }
    }
    request
}

/// Checks that the topic with this name still has the id of the request, if that has one.
pub(crate) fn check(image: &MetadataImage, name: &str, id: Uuid) -> Result<(), Code> {
    let is_same = || visible::by_name(image, name).is_some_and(|topic| visible::id_of(topic) == id);
    if id.is_nil() || is_same() { Ok(()) } else { Err(Code::UnknownTopicId) }
}

impl WithIds for Produce {
    fn topics(&mut self) -> impl Iterator<Item = (&mut TopicName, Uuid)> {
        self.topics.iter_mut().map(|(topic, _)| (&mut topic.name, topic.id))
    }
}

impl WithIds for FetchRequest {
    fn topics(&mut self) -> impl Iterator<Item = (&mut TopicName, Uuid)> {
        let forgotten = self.forgotten_topics_data.iter_mut().map(|it| (&mut it.topic, it.topic_id));
        self.topics.iter_mut().map(|it| (&mut it.topic, it.topic_id)).chain(forgotten)
    }
}

impl WithIds for OffsetCommitRequest {
    fn topics(&mut self) -> impl Iterator<Item = (&mut TopicName, Uuid)> {
        self.topics.iter_mut().map(|it| (&mut it.name, it.topic_id))
    }
}

impl WithIds for TxnOffsetCommitRequest {
    fn topics(&mut self) -> impl Iterator<Item = (&mut TopicName, Uuid)> {
        self.topics.iter_mut().map(|it| (&mut it.name, it.topic_id))
    }
}

impl WithIds for OffsetFetchRequest {
    fn topics(&mut self) -> impl Iterator<Item = (&mut TopicName, Uuid)> {
        let topics = self.groups.iter_mut().flat_map(|group| group.topics.iter_mut().flatten());
        topics.map(|it| (&mut it.name, it.topic_id))
    }
}

//! Permissions for Metadata: clients see the topics that they may describe, and create those that they may create.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{MetadataRequest, ResponseKind};
use plimsoll_proto::access::Resource;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1::Operation;

use super::{Check, Guarded, TOPIC, Verdict, View, add, change, take};
use crate::{metadata, operations};

impl Guarded for MetadataRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let creates = check.view.creates_topics && self.allow_auto_topic_creation;
        let Some(topics) = self.topics.as_mut().filter(|topics| !topics.is_empty()) else {
            return only_visible(check);
        };
        let refused = take(topics, |topic| may_ask_for(check, topic, creates));
        let refused: Vec<_> = refused.iter().map(|topic| refused_topic(topic, check.version)).collect();
        if topics.is_empty() {
            // In version 0, an empty list would stand for all topics.
            let View { image, me, advertised, .. } = &check.view;
            let nothing = metadata::response(image, *me, advertised, Some(&[]), check.version);
            let nothing = operations::add_to(nothing, self, &check.client.sight());
            return Err(nothing.with_topics(refused).into());
        }
        add!(Metadata.topics, refused)
    }
}

/// The client asks for all topics, or for none.
fn only_visible(check: &Check<'_>) -> Verdict {
    let sight = check.client.sight();
    change(move |answer| {
        if let ResponseKind::Metadata(answer) = answer {
            let is_visible = |topic: &MetadataResponseTopic| {
                topic.name.as_ref().is_some_and(|name| sight.has(Resource::Topic(name)))
            };
            answer.topics.retain(is_visible);
        }
    })
}

/// True if the client may see the topic, and also create it if that has to be done.
fn may_ask_for(check: &mut Check<'_>, topic: &MetadataRequestTopic, creates: bool) -> bool {
    let image = check.view.image.clone();
    let Some(name) = metadata::asked_name(topic) else {
        let known = image.topics.get(&TopicId(*topic.topic_id.as_bytes()));
        return known.is_none_or(|known| check.sees(&known.name));
    };
    let is_new = || !is_internal(name) && image.topic_by_name(name).is_none();
    check.sees(name) && (!creates || !is_new() || check.client.may(Operation::Create, Resource::Topic(name)))
}

/// A topic that the client names by its id looks like one that does not exist.
fn refused_topic(topic: &MetadataRequestTopic, version: i16) -> MetadataResponseTopic {
    let code = if metadata::asked_name(topic).is_some() { TOPIC } else { Code::UnknownTopicId.code() };
    let name = metadata::answered_name(topic, version);
    MetadataResponseTopic::default().with_error_code(code).with_name(name).with_topic_id(topic.topic_id)
}

//! The topics that Kafka clients see: those of users, and the topic for offsets under Kafka's name for it.

pub(crate) use plimsoll_proto::group::CONSUMER_OFFSETS;
use plimsoll_proto::group::{kafka_name, stored_name};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::TopicInfo;
use uuid::Uuid;

/// `None` for a topic that Kafka clients do not see.
pub(crate) fn name_of(topic: &TopicInfo) -> Option<&str> {
    kafka_name(&topic.name)
}

pub(crate) fn id_of(topic: &TopicInfo) -> Uuid {
    Uuid::from_slice(&topic.topic_id).unwrap_or_default()
}

pub(crate) fn by_name<'a>(image: &'a MetadataImage, name: &str) -> Option<&'a TopicInfo> {
    image.topic_by_name(stored_name(name)).filter(|topic| name_of(topic) == Some(name))
}

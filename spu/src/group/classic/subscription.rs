//! Reads the subscriptions and assignments of consumers. Pure.
//!
//! Groups of other kinds have assignments that nobody here can read. They show no partitions.

use std::collections::BTreeSet;

use bytes::{Buf as _, Bytes};
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;

use super::{Classic, JoinRequest};

impl Classic {
    /// The topics to which the members subscribe. `None` if the members are no consumers, or if more may come back.
    pub(crate) fn subscribed(&self) -> Option<BTreeSet<String>> {
        if self.protocol_type != "consumer" || self.come_back_until.is_some() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for (_, subscription) in self.members.values().flat_map(|member| &member.protocols) {
            read_topics(subscription.clone(), &mut topics)?;
        }
        Some(topics)
    }

    /// True if a member asks for the same protocols and topics as before. The rest of a subscription changes with each
    /// start of a consumer: it lists the partitions that the consumer has.
    pub(super) fn reads_the_same(&self, id: &str, asked: &JoinRequest) -> bool {
        let topics = |subscription: &Bytes| {
            let mut topics = BTreeSet::new();
            read_topics(subscription.clone(), &mut topics)
                .map(|()| topics)
                .filter(|_| self.protocol_type == "consumer")
        };
        let alike = |(old, new): (&(String, Bytes), &(String, Bytes))| {
            old == new || (old.0 == new.0 && topics(&old.1).is_some_and(|old| Some(old) == topics(&new.1)))
        };
        self.members.get(id).is_some_and(|member| {
            member.protocols.len() == asked.protocols.len()
                && member.protocols.iter().zip(&asked.protocols).all(alike)
        })
    }
}

/// All versions of a subscription begin with its topics.
fn read_topics(mut from: Bytes, into: &mut BTreeSet<String>) -> Option<()> {
    let _version = from.try_get_i16().ok()?;
    for _ in 0..from.try_get_u32().ok()? {
        into.insert(String::from_utf8(name(&mut from)?.to_vec()).ok()?);
    }
    Some(())
}

fn name(from: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(from.try_get_i16().ok()?).ok()?;
    (length <= from.len()).then(|| from.split_to(length))
}

/// Returns the partitions in an assignment of Kafka's consumer protocol.
pub(crate) fn assigned(mut assignment: Bytes, image: &MetadataImage) -> BTreeSet<PartitionId> {
    let mut partitions = BTreeSet::new();
    // An assignment that ends early shows what was read until there.
    let _ = read(&mut assignment, image, &mut partitions);
    partitions
}

fn read(from: &mut Bytes, image: &MetadataImage, into: &mut BTreeSet<PartitionId>) -> Option<()> {
    let _version = from.try_get_i16().ok()?;
    for _ in 0..from.try_get_i32().ok()? {
        let name = name(from)?;
        let topic = std::str::from_utf8(&name).ok().and_then(|name| image.topic_by_name(name));
        let topic_id = topic.and_then(|topic| TopicId::from_slice(&topic.topic_id).ok());
        for _ in 0..from.try_get_i32().ok()? {
            let index = u32::try_from(from.try_get_i32().ok()?).ok()?;
            into.extend(topic_id.map(|topic_id| PartitionId { topic_id, index }));
        }
    }
    Some(())
}

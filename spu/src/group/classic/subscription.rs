//! The formats of the subscriptions and assignments of consumers. Pure.
//!
//! Groups of other kinds have assignments that nobody here can read. They show no partitions.

use std::collections::BTreeSet;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;

use super::{Classic, JoinRequest};
use crate::group::membership::CONSUMER;

/// Newest version of an assignment. All versions have the same fields.
const ASSIGNMENT_VERSION_MAX: i16 = 3;

impl Classic {
    /// The topics to which the members subscribe. `None` if the members are no consumers, or if more may come back.
    pub(crate) fn subscribed(&self) -> Option<BTreeSet<String>> {
        if self.protocol_type != CONSUMER || self.come_back_until.is_some() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for (_, subscription) in self.members.values().flat_map(|member| &member.protocols) {
            read_topics(&mut subscription.clone(), &mut topics)?;
        }
        Some(topics)
    }

    /// True if a member asks for the same protocols and topics as before. The rest of a subscription changes with each
    /// start of a consumer: it lists the partitions that the consumer has.
    pub(super) fn reads_the_same(&self, id: &str, asked: &JoinRequest) -> bool {
        let topics = |subscription: &Bytes| {
            let mut topics = BTreeSet::new();
            read_topics(&mut subscription.clone(), &mut topics)
                .map(|_| topics)
                .filter(|_| self.protocol_type == CONSUMER)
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

/// The part of a subscription that a coordinator needs to assign partitions itself.
pub(crate) struct Subscription {
    pub(crate) version: i16,
    pub(crate) topics: BTreeSet<String>,
    /// Partitions that the member goes on reading during the rebalance.
    pub(crate) owned: BTreeSet<PartitionId>,
}

impl Subscription {
    pub(crate) fn read(mut from: Bytes, image: &MetadataImage) -> Option<Self> {
        let (mut topics, mut owned) = (BTreeSet::new(), BTreeSet::new());
        let version = read_topics(&mut from, &mut topics)?;
        if version >= 1 {
            user_data(&mut from)?;
            // Some clients name version 1, and end here.
            if from.has_remaining() {
                read_partitions(&mut from, image, &mut owned)?;
            }
        }
        Some(Self { version, topics, owned })
    }
}

/// All versions of a subscription begin with its topics. Returns the version.
fn read_topics(from: &mut Bytes, into: &mut BTreeSet<String>) -> Option<i16> {
    let version = from.try_get_i16().ok()?;
    for _ in 0..from.try_get_u32().ok()? {
        into.insert(String::from_utf8(name(from)?.to_vec()).ok()?);
    }
    Some(version)
}

fn name(from: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(from.try_get_i16().ok()?).ok()?;
    (length <= from.len()).then(|| from.split_to(length))
}

fn user_data(from: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(from.try_get_i32().ok()?).unwrap_or(0);
    (length <= from.len()).then(|| from.split_to(length))
}

/// Returns the partitions in an assignment of Kafka's consumer protocol.
pub(crate) fn assigned(mut assignment: Bytes, image: &MetadataImage) -> BTreeSet<PartitionId> {
    let mut partitions = BTreeSet::new();
    // An assignment that ends early shows what was read until there.
    let _ =
        assignment.try_get_i16().ok().and_then(|_| read_partitions(&mut assignment, image, &mut partitions));
    partitions
}

/// The topics that the subscription or the assignment of a member names, as far as these can be read.
pub(crate) fn named_topics(mut subscription: Bytes, mut assignment: Bytes) -> BTreeSet<String> {
    let mut topics = BTreeSet::new();
    if read_topics(&mut subscription, &mut topics).is_some_and(|version| version >= 1) {
        let _ = user_data(&mut subscription).and_then(|_| read_names(&mut subscription, &mut topics));
    }
    let _ = assignment.try_get_i16().ok().and_then(|_| read_names(&mut assignment, &mut topics));
    topics
}

/// As [`read_partitions`], for the names alone. The topics need not exist.
fn read_names(from: &mut Bytes, into: &mut BTreeSet<String>) -> Option<()> {
    for _ in 0..from.try_get_i32().ok()? {
        into.insert(String::from_utf8(name(from)?.to_vec()).ok()?);
        for _ in 0..from.try_get_i32().ok()? {
            from.try_get_i32().ok()?;
        }
    }
    Some(())
}

/// As [`assigned`], but `None` if the assignment has more than partitions, as those of Kafka Streams do.
pub(crate) fn read_assignment(mut from: Bytes, image: &MetadataImage) -> Option<BTreeSet<PartitionId>> {
    let mut partitions = BTreeSet::new();
    if from.is_empty() {
        return Some(partitions);
    }
    let _version = from.try_get_i16().ok()?;
    read_partitions(&mut from, image, &mut partitions)?;
    user_data(&mut from)?.is_empty().then_some(partitions)
}

fn read_partitions(from: &mut Bytes, image: &MetadataImage, into: &mut BTreeSet<PartitionId>) -> Option<()> {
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

/// Encodes an assignment for a member with a subscription of this version. `partitions` are in order.
pub(crate) fn write_assignment<'a>(
    version: i16,
    partitions: impl Iterator<Item = &'a PartitionId>,
    image: &MetadataImage,
) -> Bytes {
    let count = |count: usize| u32::try_from(count).expect("a cluster has far fewer partitions");
    let partitions: Vec<&PartitionId> = partitions.collect();
    let topics = partitions.chunk_by(|a, b| a.topic_id == b.topic_id);
    let topics: Vec<_> =
        topics.filter_map(|run| Some((image.topics.get(&run.first()?.topic_id)?, run))).collect();
    let mut out = BytesMut::new();
    out.put_i16(version.clamp(0, ASSIGNMENT_VERSION_MAX));
    out.put_u32(count(topics.len()));
    for (topic, run) in topics {
        out.put_u16(u16::try_from(topic.name.len()).expect("names of topics are short"));
        out.put_slice(topic.name.as_bytes());
        out.put_u32(count(run.len()));
        run.iter().for_each(|partition| out.put_u32(partition.index));
    }
    // No user data.
    out.put_i32(-1);
    out.freeze()
}

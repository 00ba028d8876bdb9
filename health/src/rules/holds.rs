//! The topics that a volume refuses, and the reasons why their records stay.

use std::collections::BTreeMap;

use bytes::Bytes;
use plimsoll_proto::hold::because;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{ReplicaAssignment, RunawayTopic, SpaceHold, TopicClients, TopicInfo, VolumeFacts};

use super::Picture;
use crate::finding::{Member, Occurrences};
use crate::words;
use crate::{Code, Subject};

/// Number of topics that a finding names.
const NAMED_MAX: usize = 3;

pub(super) fn name(topics: &[TopicInfo], topic_id: &[u8]) -> String {
    let topic = topics.iter().find(|topic| topic.topic_id == topic_id);
    topic.map_or_else(|| words::unlisted(topic_id), |topic| topic.name.clone())
}

/// A sentence after a space. Empty if no client is known.
fn writers(picture: &Picture<'_>, topic_id: &[u8]) -> String {
    let clients = TopicClients::of(topic_id, picture.status.spus.iter().flat_map(|spu| &spu.volumes));
    if clients.is_empty() { String::new() } else { format!(" It is written by {}.", clients.join(", ")) }
}

/// True if a partition of the topic has too few replicas in sync because volumes refuse the topic.
fn producers_are_refused(picture: &Picture<'_>, topic_id: &[u8]) -> bool {
    // Nothing shows that a topic goes on if the caller can't see its partitions.
    let Some(topic) = picture.topics.iter().find(|topic| topic.topic_id == topic_id) else { return true };
    let refusing = picture.volumes().filter(|(_, facts)| facts.refuses(topic_id));
    let refusing: Vec<_> = refusing.map(|(spu, facts)| (spu, &facts.volume_id)).collect();
    let refuses = |replica: &ReplicaAssignment| refusing.contains(&(replica.spu_id, &replica.volume_id));
    let needed = topic.config.map_or(1, |config| config.min_in_sync.max(1));
    topic.partitions.iter().any(|partition| {
        let in_sync = partition.replicas.iter().filter(|replica| partition.in_sync.contains(&replica.spu_id));
        let taking = in_sync.filter(|replica| !refuses(replica)).count();
        partition.replicas.iter().any(refuses) && saturate::<u32>(taking) < needed
    })
}

/// Returns the end of a finding's detail: the topics that a volume refuses while their other replicas take the records.
pub(super) fn taken_elsewhere(picture: &Picture<'_>, facts: &VolumeFacts) -> String {
    let elsewhere =
        facts.runaways.iter().filter(|runaway| !producers_are_refused(picture, &runaway.topic_id));
    let describe = |runaway: &RunawayTopic| {
        format!(
            " Only other replicas take the records of topic {}{}.{}",
            name(picture.topics, &runaway.topic_id),
            because(&runaway.reason),
            writers(picture, &runaway.topic_id)
        )
    };
    elsewhere.take(NAMED_MAX).map(describe).collect()
}

/// Adds each topic whose producers are refused because of its growth.
pub(super) fn runaways(picture: &Picture<'_>, found: &mut Occurrences) {
    let mut places = BTreeMap::<&Bytes, Vec<(u32, &VolumeFacts, &str)>>::new();
    for (spu, facts) in picture.volumes() {
        for runaway in &facts.runaways {
            places.entry(&runaway.topic_id).or_default().push((spu, facts, &runaway.reason));
        }
    }
    places.retain(|topic_id, _| producers_are_refused(picture, topic_id));
    for (topic_id, places) in places {
        let Some((spu, facts, reason)) = places.first() else { continue };
        let more = match places.len() - 1 {
            0 => String::new(),
            more => format!(" and {}", words::counted(more, "more disk")),
        };
        let name = name(picture.topics, topic_id);
        let writers = writers(picture, topic_id);
        let mut detail =
            format!("It is refused on {} of node {spu}{more}{}.{writers}", facts.path, because(reason));
        let topic = picture.topics.iter().find(|topic| topic.topic_id == topic_id);
        if !topic.and_then(|topic| topic.config).is_some_and(|config| config.fail_when_full) {
            detail +=
                " Without `--kafka-on-full fail`, a Kafka producer soon waits with its other topics, too.";
        }
        let hold = facts.holds.iter().find(|held| held.topic_id == topic_id).map(|held| held.hold());
        let way_out = hold.filter(|hold| *hold != SpaceHold::Retention);
        let way_out = way_out
            .map(|hold| format!("Its records {}: {}. Or free that room.", hold.in_words(), hold.release()));
        let names = vec![("TOPIC", name.clone()), ("SPU", spu.to_string())];
        let subject = Subject::Topic(name.clone());
        let member = Member { name, detail, since_ms: None };
        let refusal = found.add_at(subject, Code::TopicFillsDisk, member, names);
        refusal.places = filled_by(picture, topic_id);
        refusal.way_out = way_out;
    }
}

/// The volumes that refuse a topic, and those that keep more of it than of any other.
fn filled_by(picture: &Picture<'_>, topic_id: &[u8]) -> Vec<Subject> {
    let is_filled = |facts: &VolumeFacts| {
        facts.refuses(topic_id) || facts.holds.first().is_some_and(|largest| largest.topic_id == topic_id)
    };
    let filled = picture.volumes().filter(|(_, facts)| is_filled(facts));
    filled.map(|(spu, facts)| Subject::of_volume(spu, facts)).collect()
}

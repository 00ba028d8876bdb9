//! The topics that fill a volume, and the reasons why their records stay.

use std::collections::BTreeMap;

use bytes::Bytes;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::hold::written_by;
use plimsoll_proto::v1::{DiskLevel, SpaceHold, SpuState, TopicClients, TopicInfo, VolumeFacts};

use super::Picture;
use crate::finding::{Member, Occurrences};
use crate::held::{HELPFUL_PART, Held};
use crate::words;
use crate::{Code, Subject};

/// Number of holds that a finding names.
const NAMED_MAX: usize = 3;

fn name(topics: &[TopicInfo], topic_id: &[u8]) -> String {
    let topic = topics.iter().find(|topic| topic.topic_id == topic_id);
    topic.map_or_else(|| words::unlisted(topic_id), |topic| topic.name.clone())
}

/// Returns the end of a finding's detail: the largest holds, each after a semicolon.
pub(super) fn obstacle(topics: &[TopicInfo], facts: &VolumeFacts) -> String {
    let missing_bytes = match facts.level() {
        DiskLevel::ReadOnly => facts.read_only_exit_bytes.saturating_sub(facts.free_bytes),
        _ => facts.reclaim_missing_bytes,
    };
    let helpful = facts.holds.iter().filter(|held| held.bytes >= missing_bytes / HELPFUL_PART);
    let held = helpful.take(NAMED_MAX).map(|held| Held::new(name(topics, &held.topic_id), held));
    held.map(|held| format!("; {}", held.line())).collect()
}

fn clients(picture: &Picture<'_>, topic_id: &[u8]) -> Vec<String> {
    TopicClients::of(topic_id, picture.status.spus.iter().flat_map(|spu| &spu.volumes))
}

/// Returns the end of a finding's detail: the topics that a volume slows, and by how much. Empty if it slows none.
pub(super) fn slowing(picture: &Picture<'_>, facts: &VolumeFacts) -> String {
    let Some(slowing) = &facts.slowing else { return String::new() };
    let Some((first, others)) = slowing.topic_ids.split_first() else { return String::new() };
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    format!(
        "; slows topic {}{more} from {}/s to {}/s for at most {}{}",
        name(picture.topics, first),
        ByteSize(slowing.before_bytes_per_s),
        ByteSize(slowing.bytes_per_s),
        words::span(slowing.left_ms),
        written_by(&clients(picture, first))
    )
}

/// Adds each topic that volumes refuse because it fills them.
pub(super) fn runaways(picture: &Picture<'_>, found: &mut Occurrences) {
    let mut places = BTreeMap::<&Bytes, Vec<(u32, &VolumeFacts, u64)>>::new();
    for spu in &picture.status.spus {
        let Some(info) = spu.info.as_ref().filter(|info| info.state() != SpuState::Offline) else { continue };
        for facts in &spu.volumes {
            for runaway in &facts.runaways {
                places.entry(&runaway.topic_id).or_default().push((info.spu_id, facts, runaway.bytes));
            }
        }
    }
    for (topic_id, places) in places {
        let Some((spu, facts, bytes)) = places.first() else { continue };
        let more = match places.len() - 1 {
            0 => String::new(),
            1 => " and 1 more volume".to_owned(),
            more => format!(" and {more} more volumes"),
        };
        let hold = facts.holds.iter().find(|held| held.topic_id == topic_id).map(|held| held.hold());
        let hold = hold.unwrap_or(SpaceHold::Retention);
        let detail = format!(
            "fills spu {spu} {} with {}{more}; its records {}: {}{}",
            facts.path,
            ByteSize(*bytes),
            hold.in_words(),
            hold.release(),
            written_by(&clients(picture, topic_id))
        );
        let name = name(picture.topics, topic_id);
        let names = vec![("TOPIC", name.clone())];
        let subject = Subject::Topic(name.clone());
        let member = Member { name, detail, since_ms: None };
        found.add_at(subject, Code::TopicFillsDisk, member, names).places = filled_by(picture, topic_id);
    }
}

/// The volumes that refuse a topic, and those that keep more of it than of any other.
fn filled_by(picture: &Picture<'_>, topic_id: &[u8]) -> Vec<Subject> {
    let is_filled = |facts: &VolumeFacts| {
        facts.runaways.iter().any(|runaway| runaway.topic_id == topic_id)
            || facts.holds.first().is_some_and(|largest| largest.topic_id == topic_id)
    };
    let filled = picture.volumes().filter(|(_, facts)| is_filled(facts));
    filled.map(|(spu, facts)| Subject::of_volume(spu, facts)).collect()
}

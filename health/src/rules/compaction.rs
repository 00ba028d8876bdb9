//! Compacted topics that are not cleaned, or that keep tombstones for a replica.

use plimsoll_host::config::ByteSize;
use plimsoll_proto::compaction::{awaits_policy, policy};
use plimsoll_proto::v1::VolumeFacts;

use super::Picture;
use crate::finding::{Member, Occurrences};
use crate::words;
use crate::{Code, Subject};

/// Adds the topics that [await their policy](awaits_policy), whose cleaning nobody has started.
pub(super) fn not_started(picture: &Picture<'_>, found: &mut Occurrences) {
    for topic in picture.topics {
        let Some(config) = topic.config.filter(awaits_policy) else { continue };
        let policy = policy(&config).name();
        let detail = format!("has the policy {policy}, but is not cleaned");
        let names = vec![("TOPIC", topic.name.clone()), ("POLICY", policy.to_owned())];
        found.add(
            Code::CompactionNotStarted,
            Member { name: topic.name.clone(), detail, since_ms: None },
            names,
        );
    }
}

/// Adds the partitions that a volume leads and whose expired tombstones wait for another replica.
pub(super) fn held(picture: &Picture<'_>, facts: &VolumeFacts, found: &mut Occurrences) {
    for log in facts.cleaning.iter().flat_map(|cleaning| &cleaning.held) {
        let Some(name) = super::hidden::partition(picture, &log.topic_id, log.partition) else {
            continue;
        };
        let cleaning = log.cleaning.unwrap_or_default();
        let (spu, time) = (cleaning.tombstones_held_by, words::span(cleaning.held_ms));
        let member = Member {
            name,
            detail: format!("expired tombstones have waited {time} for the replica on spu {spu}"),
            since_ms: Some(picture.now_ms.saturating_sub(cleaning.held_ms)),
        };
        found.add(Code::TombstonesHeld, member, vec![("SPU", spu.to_string())]);
    }
}

/// Adds the replicas on a volume whose cleaning has stopped.
pub(super) fn stopped(picture: &Picture<'_>, spu: u32, facts: &VolumeFacts, found: &mut Occurrences) {
    for log in facts.cleaning.iter().flat_map(|cleaning| &cleaning.stopped) {
        let Some(partition) = super::hidden::partition(picture, &log.topic_id, log.partition) else {
            continue;
        };
        let name = format!("{partition} on spu {spu}");
        let member = Member { name, detail: log.violation.clone(), since_ms: None };
        found.add_at(
            Subject::of_volume(spu, facts),
            Code::CleaningStopped,
            member,
            vec![("SPU", spu.to_string())],
        );
    }
}

/// Returns the end of the detail of a full volume. Empty if it holds no compacted topic.
pub(super) fn obstacle(facts: &VolumeFacts) -> String {
    facts.cleaning.as_ref().map_or_else(String::new, |cleaning| {
        let prospect = words::prospect(cleaning.cleanable_bytes, cleaning.waits_for());
        format!("; compacted topics take {}: {prospect}", ByteSize(cleaning.bytes))
    })
}

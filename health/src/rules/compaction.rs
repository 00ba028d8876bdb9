//! Compacted topics that are not cleaned.

use plimsoll_proto::compaction::{awaits_policy, policy};
use plimsoll_proto::v1::VolumeFacts;

use super::Picture;
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject};

/// Adds the topics that [await their policy](awaits_policy), whose cleaning nobody has started.
pub(super) fn not_started(picture: &Picture<'_>, found: &mut Occurrences) {
    for topic in picture.topics {
        let Some(config) = topic.config.filter(awaits_policy) else { continue };
        let policy = policy(&config).name();
        let detail = format!("{} got the policy {policy} from a version that could not clean.", topic.name);
        let names = vec![("TOPIC", topic.name.clone()), ("POLICY", policy.to_owned())];
        found.add(
            Code::CompactionNotStarted,
            Member { name: topic.name.clone(), detail, since_ms: None },
            names,
        );
    }
}

/// Adds the replicas on a volume whose cleaning has stopped.
pub(super) fn stopped(picture: &Picture<'_>, spu: u32, facts: &VolumeFacts, found: &mut Occurrences) {
    for log in facts.cleaning.iter().flat_map(|cleaning| &cleaning.stopped) {
        let Some(partition) = super::hidden::partition(picture, &log.topic_id, log.partition) else {
            continue;
        };
        let name = format!("{partition} on spu {spu}");
        let member = Member {
            name,
            detail: format!("A check has failed in {partition}: {}.", log.violation),
            since_ms: None,
        };
        found.add_at(
            Subject::of_volume(spu, facts),
            Code::CleaningStopped,
            member,
            vec![("SPU", spu.to_string())],
        );
    }
}

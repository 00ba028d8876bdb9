//! Findings about share groups: records that they drop, and dead letters that wait.

use std::collections::BTreeMap;

use plimsoll_proto::v1::{QueueFacts, SpuState};

use super::users::HIDDEN_GROUP;
use super::{Picture, hidden};
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject, words};

/// Letters wait for a moment whenever a leader changes.
const WAIT_MIN_MS: u64 = 10_000;

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    let nodes = picture.status.spus.iter();
    // The last report of a dead node says nothing about its present state.
    let live = nodes.filter(|spu| spu.info.as_ref().is_some_and(|info| info.state() != SpuState::Offline));
    let mut sums: BTreeMap<(&str, &[u8]), QueueFacts> = BTreeMap::new();
    for part in live.flat_map(|spu| &spu.process).flat_map(|process| &process.queues) {
        sums.entry((&part.group, &part.topic_id)).or_default().add(part);
    }
    for ((group, topic_id), sum) in sums {
        let Some(topic) = hidden::topic(picture, topic_id) else { continue };
        for (code, detail) in problems(&sum, &topic) {
            let is_hidden = group.is_empty();
            let name = if is_hidden { HIDDEN_GROUP } else { group };
            let member = Member { name: name.to_owned(), detail, since_ms: None };
            let names = if is_hidden { Vec::new() } else { vec![("GROUP", group.to_owned())] };
            found.add_at(Subject::Group(group.to_owned()), code, member, names);
        }
    }
}

fn problems(queue: &QueueFacts, topic: &str) -> Vec<(Code, String)> {
    let counts = queue.counts.unwrap_or_default();
    let drops = [
        (counts.dropped_exhausted, "the deliveries were used up"),
        (counts.letters_given_up, "too many dead letters had waited for too long"),
    ];
    let mut problems = Vec::new();
    for (records, why) in drops.into_iter().filter(|(records, _)| *records > 0) {
        let records = words::counted(records, "record");
        problems.push((
            Code::JobsDropped,
            format!("It has dropped {records} of {topic} without a dead letter: {why}."),
        ));
    }
    if let Some(waiting) = queue.waiting.filter(|waiting| waiting.waited_ms >= WAIT_MIN_MS) {
        let detail = format!(
            "It can't write {} of {topic}: {}.",
            words::counted(waiting.letters, "dead letter"),
            words::letter_delay(&waiting)
        );
        problems.push((Code::DeadLettersWait, detail));
    }
    problems
}

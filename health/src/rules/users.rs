//! Findings about those who depend on the cluster: consumer groups, and receivers of notifications.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use plimsoll_proto::v1::GroupAtRisk;

use super::{Picture, blocked, hidden};
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject, words};

/// A group that is further behind has a finding.
const LAG_MAX_MS: u64 = 15 * 60_000;
/// Stands for the name of a group that the controllers have left out.
pub(super) const HIDDEN_GROUP: &str = "a group that you may not see";

pub(super) fn groups(picture: &Picture<'_>, found: &mut Occurrences) {
    let mut left_out: u32 = 0;
    let mut sums: BTreeMap<(&str, &[u8]), GroupAtRisk> = BTreeMap::new();
    for (_, facts) in picture.volumes() {
        left_out = left_out.saturating_add(facts.groups_left_out);
        for part in &facts.groups {
            sums.entry((&part.group, &part.topic_id))
                .and_modify(|sum| add(sum, part))
                .or_insert_with(|| part.clone());
        }
    }
    let mut sums: Vec<GroupAtRisk> = sums.into_values().collect();
    sums.sort_by_key(|sum| Reverse((sum.lost_records, sum.lag_ms)));
    for sum in &sums {
        let Some(topic) = hidden::topic(picture, &sum.topic_id) else { continue };
        let is_hidden = sum.group.is_empty();
        let name = if is_hidden { HIDDEN_GROUP } else { &sum.group };
        let refusing = blocked::refusing_store(picture, &sum.group, found);
        for (code, detail) in problems(sum, &topic) {
            let member = Member { name: name.to_owned(), detail, since_ms: None };
            let names = if is_hidden { Vec::new() } else { vec![("GROUP", sum.group.clone())] };
            let added = found.add_at(Subject::Group(sum.group.clone()), code, member, names);
            blocked::explain(picture, sum, &topic, refusing.as_ref(), added);
        }
    }
    if left_out > 0 {
        let detail = format!("The nodes count {left_out} more that are behind or lose records.");
        found.add(
            Code::GroupLag,
            Member { name: "other groups".to_owned(), detail, since_ms: None },
            Vec::new(),
        );
    }
}

/// Adds the partitions of another volume.
fn add(sum: &mut GroupAtRisk, part: &GroupAtRisk) {
    sum.lag_ms = sum.lag_ms.max(part.lag_ms);
    sum.unread_records = sum.unread_records.saturating_add(part.unread_records);
    sum.lost_records = sum.lost_records.saturating_add(part.lost_records);
    sum.obstacle = sum.obstacle.max(part.obstacle);
    sum.loses_in_ms = sum.loses_in_ms.into_iter().chain(part.loses_in_ms).min();
}

fn problems(group: &GroupAtRisk, topic: &str) -> Vec<(Code, String)> {
    let unread = words::counted(group.unread_records, "unread record");
    let mut problems = Vec::new();
    if group.lost_records > 0 {
        let detail = format!(
            "Topic {topic} has deleted {} that the group had not read.",
            words::counted(group.lost_records, "record")
        );
        problems.push((Code::UnreadRecordsDeleted, detail));
    } else if let Some(ms) = group.loses_in_ms {
        let detail =
            format!("It has {unread} in {topic}, and the first will be deleted in {}.", words::span(ms));
        problems.push((Code::UnreadRecordsAtRisk, detail));
    }
    if group.lag_ms > LAG_MAX_MS {
        let behind = words::span(group.lag_ms);
        problems.push((Code::GroupLag, format!("It is {behind} behind in {topic}, with {unread}.")));
    }
    problems
}

pub(super) fn receivers(picture: &Picture<'_>, found: &mut Occurrences) {
    for receiver in picture.receivers.iter().filter(|receiver| !receiver.failure.is_empty()) {
        let member = Member {
            name: receiver.receiver.clone(),
            detail: format!("The last attempt has failed: {}.", receiver.failure),
            since_ms: None,
        };
        found.add_at(Subject::Receiver(receiver.receiver.clone()), Code::Watchdog, member, Vec::new());
    }
}

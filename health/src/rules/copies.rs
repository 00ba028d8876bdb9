//! Replicas that stopped, lack records or have set records aside, as their nodes report them.

use std::collections::BTreeMap;

use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{MendingStop, SpuState, VolumeFacts};

use super::Picture;
use super::hidden::partition;
use crate::finding::{Member, Occurrences};
use crate::words::counted;
use crate::{Code, Subject};

/// A follower that has more than its restarted leader normally leads within this time. That is no fault.
const TAKEOVER_MS: u64 = 5_000;

pub(super) const UNOPENED_WAY_OUT: &str =
    "Remove the cause of that error on the node. It then opens the files by itself.";

/// Replicas that the node counts and does not name.
fn more(spu: u32, facts: &VolumeFacts, more: String, state: &str) -> Member {
    Member {
        name: format!("spu {spu} {}", facts.path),
        detail: format!("{} has {more} {state}.", facts.path),
        since_ms: None,
    }
}

/// Adds stopped replicas. They stay stopped until another node leads, or until they are moved or deleted.
pub(super) fn stopped(picture: &Picture<'_>, spu: u32, facts: &VolumeFacts, found: &mut Occurrences) {
    for stopped in &facts.stopped_replicas {
        let Some(partition) = partition(picture, &stopped.topic_id, stopped.partition) else { continue };
        let why = if stopped.cut_to < stopped.high_watermark {
            format!("all records below {} are committed", stopped.high_watermark)
        } else if stopped.stopped_ms < TAKEOVER_MS {
            continue;
        } else {
            "that leader has restarted, and later records may be committed".to_owned()
        };
        let detail = format!(
            "{partition} has stopped in epoch {}: its leader, node {}, would truncate it to offset {}, but {why}.",
            stopped.leader_epoch, stopped.leader, stopped.cut_to
        );
        let since_ms = Some(picture.now_ms.saturating_sub(stopped.stopped_ms));
        let member = Member { name: format!("{partition} on spu {spu}"), detail, since_ms };
        found.add_at(
            Subject::of_volume(spu, facts),
            Code::ReplicaStopped,
            member,
            vec![("SPU", spu.to_string()), ("PARTITION", partition)],
        );
    }
    let named = saturate::<u32>(facts.stopped_replicas.len());
    if facts.replicas_stopped > named {
        let member = more(spu, facts, counted(facts.replicas_stopped - named, "more replica"), "stopped");
        found.add_at(
            Subject::of_volume(spu, facts),
            Code::ReplicaStopped,
            member,
            vec![("SPU", spu.to_string())],
        );
    }
}

/// Adds records that replicas have moved out of their logs. They stay until an operator removes them, even if their topic
/// is deleted.
pub(super) fn set_aside(picture: &Picture<'_>, spu: u32, facts: &VolumeFacts, found: &mut Occurrences) {
    let mut unnamed = facts.records_set_aside;
    for kept in &facts.set_aside {
        let partition = partition(picture, &kept.topic_id, kept.partition);
        let partition = partition.as_deref().unwrap_or("a deleted topic");
        let name = format!("{partition} on spu {spu}");
        let directory = format!("{}/{}", facts.path, kept.directory);
        let detail = format!("The offsets {} to {} of {partition} are in {directory}.", kept.from, kept.to);
        unnamed = unnamed.saturating_sub(kept.to.saturating_sub(kept.from));
        found.add_at(
            Subject::of_volume(spu, facts),
            Code::RecordsSetAside,
            Member { name, detail, since_ms: None },
            vec![("DIRECTORY", directory)],
        );
    }
    if unnamed > 0 {
        let member = more(spu, facts, counted(unnamed, "more record"), "set aside");
        found.add_at(Subject::of_volume(spu, facts), Code::RecordsSetAside, member, Vec::new());
    }
}

/// Adds damaged replicas that other replicas repair, or can't repair at the moment, and replicas that can't be opened.
pub(super) fn damaged(picture: &Picture<'_>, spu: u32, facts: &VolumeFacts, found: &mut Occurrences) {
    let names = || vec![("SPU", spu.to_string())];
    for replica in facts.damaged_replicas.iter().filter(|replica| replica.lacks_records() && !replica.lost) {
        let Some(partition) = partition(picture, &replica.topic_id, replica.partition) else { continue };
        let why = match replica.stop() {
            MendingStop::Unspecified => "other replicas supply them",
            MendingStop::NoAnswer => "a replica that may have them does not answer",
            MendingStop::NoRoom => "its disk has no room for them",
            MendingStop::Refused => {
                "the records of other replicas can't be written there; the log of the node says why"
            }
        };
        let (lacking, from, to) = (counted(replica.lacking_records, "record"), replica.from, replica.to);
        let detail = format!("{partition} lacks {lacking}, offsets {from} to {to} first: {why}.");
        let since_ms = Some(picture.now_ms.saturating_sub(replica.damaged_ms));
        let member = Member { name: format!("{partition} on spu {spu}"), detail, since_ms };
        let is_repaired = replica.stop() == MendingStop::Unspecified;
        found.add_at(Subject::of_volume(spu, facts), Code::ReplicaDamaged, member, names()).way_out =
            is_repaired.then(|| "Wait. If the disk damages records again, replace it.".to_owned());
    }
    for replica in &facts.unopened {
        let Some(partition) = partition(picture, &replica.topic_id, replica.partition) else { continue };
        let detail = format!("{partition} can't be opened: {}.", replica.why);
        let member = Member { name: format!("{partition} on spu {spu}"), detail, since_ms: None };
        found.add_at(Subject::of_volume(spu, facts), Code::ReplicaDamaged, member, names()).way_out =
            Some(UNOPENED_WAY_OUT.to_owned());
    }
    let named = saturate::<u32>(facts.damaged_replicas.len());
    if facts.replicas_damaged > named {
        let member = more(spu, facts, counted(facts.replicas_damaged - named, "more replica"), "damaged");
        found.add_at(Subject::of_volume(spu, facts), Code::ReplicaDamaged, member, names());
    }
}

/// Adds records that no replica has, and logs that came back shorter. All replicas report the former, but they count as one loss.
pub(super) fn lost(picture: &Picture<'_>, found: &mut Occurrences) {
    let live = picture.status.spus.iter().filter(|spu| {
        let info = spu.info.as_ref();
        info.is_some_and(|info| info.state() != SpuState::Offline)
    });
    let replicas = live.flat_map(|spu| &spu.volumes).flat_map(|facts| &facts.damaged_replicas);
    let mut ranges: BTreeMap<(String, u64, u64), u64> = BTreeMap::new();
    for replica in replicas.filter(|replica| replica.lacks_records() && replica.lost) {
        let Some(partition) = partition(picture, &replica.topic_id, replica.partition) else { continue };
        let since_ms = picture.now_ms.saturating_sub(replica.damaged_ms);
        let since = ranges.entry((partition, replica.from, replica.to)).or_insert(since_ms);
        *since = since_ms.min(*since);
    }
    let holes = ranges.into_iter().map(|((name, from, to), since_ms)| {
        let detail = format!("No replica of {name} has offsets {from} to {to}.");
        (name, detail, since_ms)
    });
    let ends = picture.status.losses.iter().filter_map(|event| {
        // The reason of an election names only the step that led to it.
        let election = if event.to.is_empty() { "" } else { "after an unclean election: " };
        let name = partition(picture, &event.topic_id, event.partition)?;
        let detail = format!(
            "{name} on node {} may lack the last acknowledged records ({election}{}). This finding ends after 24 hours.",
            event.spu_id, event.reason
        );
        Some((name, detail, event.time_ms))
    });
    for (name, detail, since_ms) in holes.chain(ends) {
        let topic = name.rsplit_once('/').map_or_else(String::new, |(topic, _)| topic.to_owned());
        let member = Member { name, detail, since_ms: Some(since_ms) };
        let is_listed = picture.topics.iter().any(|listed| listed.name == topic);
        found.add(Code::RecordsLost, member, if is_listed { vec![("TOPIC", topic)] } else { Vec::new() });
    }
}

//! The results of `plimsoll mirror` for people.

use plimsoll_advice::mirrors::{self, MirrorStatus, MirroredTopic};
use plimsoll_advice::words::span;
use plimsoll_host::config::ByteSize;
use plimsoll_mirror::{Account, Kind, Plan, Promotion, Shortfall, Verification};

use crate::output::{one_cell, table};
use crate::words::counted;

const OPEN: &str = "shortfalls";
const ACCEPTED: &str = "accepted or noted";

fn listed(title: &str, lines: &[String]) -> String {
    let lines: String = lines.iter().map(|line| format!("  {}\n", one_cell(line))).collect();
    if lines.is_empty() { lines } else { format!("\n{title}:\n{lines}") }
}

pub(super) fn plan(plan: &Plan) -> String {
    let rows = plan.topics.iter().map(|topic| {
        let settings: Vec<_> = topic.settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let size = topic.bytes.map_or_else(|| "unknown".to_owned(), |bytes| ByteSize(bytes).to_string());
        vec![topic.name.clone(), topic.partitions.to_string(), size, settings.join(" ")]
    });
    let (needed, room) = (
        format!(
            "the records that are not here yet need {} with {}",
            ByteSize(plan.needed_bytes),
            counted(plan.replicas, "replica")
        ),
        ByteSize(plan.room_bytes),
    );
    let verdict = match plan.fits {
        Some(true) => format!("it fits: {needed}, and the disks have room for {room}"),
        Some(false) => format!(
            "it does not fit: {needed}, and the disks have room for {room}; add disks, or use an object store"
        ),
        None => format!(
            "not all sizes are known, or the source has tiered topics; the disks have room for {room}"
        ),
    };
    table(&["topic", "partitions", "size", "settings"], &rows.collect::<Vec<_>>())
        + &listed("groups", &plan.groups)
        + &listed("ACLs", &plan.acls)
        + &listed("can't come", &plan.left_out)
        + &account(&plan.shortfalls)
        + &format!("\n{verdict}\n")
}

pub(super) fn verification(found: &Verification) -> String {
    let mut text = String::new();
    if found.partitions > 0 || found.promoted_partitions == 0 {
        let records = counted(found.records, "record");
        text += &format!("both sides are equal in {records} of {}\n", counted(found.partitions, "partition"));
    }
    if found.promoted_partitions > 0 {
        let is_in_doubt = found.shortfalls.iter().any(Shortfall::is_lack);
        let verdict = if is_in_doubt { "see the shortfalls" } else { "the source has not moved since" };
        text += &format!("{} promoted; {verdict}\n", counted(found.promoted_partitions, "partition"));
    }
    text + &account(&found.shortfalls)
}

/// The open shortfalls, and then the others.
fn account(account: &Account) -> String {
    let lines = |is_wanted: fn(&Shortfall) -> bool| -> Vec<String> {
        account.iter().filter(|shortfall| is_wanted(shortfall)).map(ToString::to_string).collect()
    };
    listed(OPEN, &lines(|it| it.is_open() && it.kind != Kind::Unknown))
        + &listed("could not be compared", &lines(|it| it.is_open() && it.kind == Kind::Unknown))
        + &listed(ACCEPTED, &lines(|it| !it.is_open()))
}

pub(super) fn status(status: &MirrorStatus) -> String {
    if status.topics.is_empty() {
        return "no topic is mirrored\n".to_owned();
    }
    let lines = |is_accepted: bool| -> Vec<String> {
        let chosen = status.shortfalls.iter().filter(|it| it.is_accepted == is_accepted);
        chosen.map(|it| format!("{}: {}", it.id, it.detail)).collect()
    };
    let more = match status.unlisted_shortfalls {
        0 => String::new(),
        count => format!("\n{count} more are not listed; `plimsoll mirror plan` lists all\n"),
    };
    let header = mirrors::COLUMNS.map(str::to_lowercase);
    let rows: Vec<_> = status.topics.iter().map(MirroredTopic::cells).collect();
    table(&header.each_ref().map(String::as_str), &rows)
        + &listed(OPEN, &lines(false))
        + &listed(ACCEPTED, &lines(true))
        + &more
}

/// The state of the copy, behind the number of its topics.
pub(super) fn completeness(promotion: &Promotion, is_forced: bool) -> String {
    let lacks = promotion.shortfalls.iter().filter(|shortfall| shortfall.is_lack()).count();
    match promotion.age_ms {
        Some(0) if lacks == 0 => "they have every record and commit of the source".to_owned(),
        Some(ms) if is_forced => {
            let youngest = span(promotion.ages_ms.values().copied().min().unwrap_or(ms));
            let oldest = promotion.ages_ms.iter().find(|(_, age_ms)| **age_ms == ms && span(ms) != youngest);
            let age = oldest.map_or_else(
                || format!("the copy is {youngest} old"),
                |(topic, _)| {
                    format!(
                        "the copies are from {youngest} to {} old, and that of {topic} is the oldest",
                        span(ms)
                    )
                },
            );
            format!("{age}: later records may be lost, transactions may be torn, and groups read again")
        }
        None if is_forced => "the copy was never complete: any records and commits may be missing".to_owned(),
        Some(_) | None => "they differ from the source as the warnings say".to_owned(),
    }
}

//! A recovery, the downloads from the back-up, and an empty cluster beside a back-up.

use std::collections::BTreeSet;

use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::{DiskLevel, VolumeFacts};

use super::{Picture, hidden};
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject, words};

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    let store = picture.status.object_store.clone().unwrap_or_default();
    let reports = || picture.volumes().filter_map(|(_, facts)| facts.remote.as_ref());
    let way_out = if (store.awaits_recovery || picture.status.is_adopting) && store.recovering_from.is_empty()
    {
        Some("To see what a recovery would do: plimsoll cluster recover --dry-run")
    } else {
        let is_short = picture.volumes().any(|(_, facts)| facts.refill.is_some() && lacks_room(facts));
        is_short.then_some(
            "Add room, or serve a large topic from the store: plimsoll topic alter TOPIC --remote-storage",
        )
    };
    let mut add = |code, name: &str, detail: String| {
        let member = Member { name: name.to_owned(), detail, since_ms: None };
        found.add_at(Subject::Backup, code, member, Vec::new()).way_out =
            way_out.filter(|_| code == Code::Recovering).map(str::to_owned);
    };
    let obstacle = reports().find(|remote| !remote.recovery_obstacle.is_empty());
    let obstacle =
        obstacle.map_or_else(String::new, |remote| format!("; it waits: {}", remote.recovery_obstacle));
    let backups: BTreeSet<&str> =
        reports().flat_map(|remote| &remote.other_backups).map(String::as_str).collect();
    if !store.recovering_from.is_empty() {
        add(
            Code::Recovering,
            "the cluster",
            format!("It serves no client until it has all users and topics of the back-up{obstacle}."),
        );
    } else if store.awaits_recovery || picture.status.is_adopting {
        add(
            Code::Recovering,
            "the cluster",
            "It serves no client until somebody runs `plimsoll cluster recover`.".to_owned(),
        );
    } else if !store.emptied_stores.is_empty() {
        add(
            Code::Recovering,
            "the groups",
            format!(
                "The groups of {} come from the back-up{obstacle}.",
                words::counted(store.emptied_stores.len(), "offset store")
            ),
        );
    } else if !backups.is_empty() && store.recovered_from.is_empty() {
        add(
            Code::BackupFound,
            "the object store",
            format!("It has the back-up {}.", Vec::from_iter(backups).join(", ")),
        );
    }
    if let Some(detail) = downloads(picture) {
        add(Code::Recovering, "the records", detail);
    }
    for (spu, facts) in picture.volumes() {
        for log in facts.refill.iter().flat_map(|refill| &refill.largest) {
            let Some(name) = hidden::partition(picture, &log.topic_id, log.partition) else { continue };
            let room = if lacks_room(facts) { ", but its volume has no room for them" } else { "" };
            add(
                Code::Recovering,
                &name,
                format!("{name} waits for {} on node {spu}{room}.", ByteSize(log.left_bytes)),
            );
        }
    }
}

/// The bytes and the time that are left. The slowest volume decides.
fn downloads(picture: &Picture<'_>) -> Option<String> {
    let refills = || picture.volumes().filter_map(|(_, facts)| Some((facts, facts.refill.as_ref()?)));
    let partitions = refills().map(|(_, refill)| refill.partitions).reduce(u32::saturating_add)?;
    let bytes = ByteSize(refills().map(|(_, refill)| refill.left_bytes).sum());
    let times_s: Option<Vec<u64>> =
        refills().map(|(_, refill)| refill.left_bytes.checked_div(refill.bytes_per_s)).collect();
    let time = match times_s.and_then(|times| times.into_iter().max()) {
        _ if refills().any(|(facts, _)| lacks_room(facts)) => "they do not fit".to_owned(),
        Some(seconds) => format!("about {} are left", words::span(seconds.max(1).saturating_mul(1000))),
        None => "a volume downloads nothing at the moment".to_owned(),
    };
    Some(format!("The back-up still has {bytes} for {}; {time}.", words::counted(partitions, "partition")))
}

fn lacks_room(facts: &VolumeFacts) -> bool {
    let left_bytes = facts.refill.as_ref().map_or(0, |refill| refill.left_bytes);
    facts.level() == DiskLevel::ReadOnly || left_bytes > facts.free_bytes.saturating_add(facts.freeable_bytes)
}

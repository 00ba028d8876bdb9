//! Storage nodes that are silent or out of service.

use std::time::Duration;

use plimsoll_proto::steady::CLOCKS_DIFFER;
use plimsoll_proto::v1::{PartitionInfo, SpuDuty, SpuInfo, SpuState, SpuStatus, VolumeState};

use super::{Picture, STALE_MS, controllers, process};
use crate::finding::{Member, Occurrence, Occurrences};
use crate::{Code, Subject, words};

/// The reason in the event of a node that is offline because none of its disks responds.
pub const OFFLINE_STALLED: &str = "disk_stall";
/// The reason in the event of a node that is offline although it answers probes.
pub const OFFLINE_UNHEARD: &str = "answers, but sends no heartbeats";

pub(super) fn look(picture: &Picture<'_>, spu: &SpuStatus, found: &mut Occurrences) {
    let info = spu.info.clone().unwrap_or_default();
    let id = info.spu_id;
    let member = |detail: String| Member {
        // In a restored cluster, a node has no address until it registers.
        name: if info.address.is_empty() {
            format!("spu {id}")
        } else {
            format!("spu {id} at {}", info.address)
        },
        detail,
        since_ms: picture.since(|event| {
            event.spu_id == id && ["spu_state", "spu_duty", "spu_registered"].contains(&event.kind.as_str())
        }),
    };
    let names = || vec![("SPU", id.to_string())];
    let silence = || match spu.heartbeat_age_ms {
        0 => "It sends no heartbeats.".to_owned(),
        age_ms => format!("Its last heartbeat came {} ago, from {}.", words::span(age_ms), info.address),
    };
    let out_of_service = match info.duty() {
        SpuDuty::Serving => None,
        SpuDuty::Cordoned => Some("cordoned"),
        SpuDuty::Draining => Some("draining"),
        SpuDuty::Offline => Some("taken out of service"),
    };
    let emptied = is_emptied(picture, &info);
    if let Some(duty) = out_of_service {
        let detail = if emptied {
            format!("It is {duty}, stopped, and has no replicas left.")
        } else {
            format!("It is {duty}.")
        };
        let note = found.add_at(Subject::Node(id), Code::SpuOutOfService, member(detail), names());
        // A node that still runs explains no missing copy.
        note.places.retain(|_| info.state() == SpuState::Offline);
    }
    if emptied {
        return;
    }
    if let Some(detail) = wrong_clock(spu.clock_ahead_ms).filter(|_| info.state() != SpuState::Offline) {
        found.add_at(Subject::Node(id), Code::ClocksDiffer, member(detail), names());
    }
    // The last report of a dead node says nothing about its present state.
    if info.state() != SpuState::Offline {
        process::look(
            &Subject::Node(id),
            &format!("spu {id} at {}", info.address),
            spu.process.as_ref(),
            found,
        );
    }
    match info.state() {
        // The node runs, but it can't register without a volume. The findings of its volumes report that.
        SpuState::Offline | SpuState::Suspect if waits_for_disks(spu) => {}
        SpuState::Offline if info.duty() != SpuDuty::Offline => {
            let offline = found.add_at(Subject::Node(id), Code::SpuOffline, member(silence()), names());
            explain(picture, &info, offline);
            // The finding about missing room follows from this one, so it has no lines of its own.
            let mut shortfalls = picture.status.moves.iter().flat_map(|moves| &moves.shortfalls);
            if let Some(lacking) =
                shortfalls.find(|lacking| lacking.spu_id == id && lacking.missing_bytes > 0)
            {
                offline.member.detail += &format!(" {}", words::stated(&words::shortfall(lacking)));
            }
        }
        SpuState::Suspect => {
            found.add_at(Subject::Node(id), Code::SpuSuspect, member(silence()), names());
        }
        SpuState::Online | SpuState::Draining if spu.heartbeat_age_ms > STALE_MS => {
            found.add_at(Subject::Node(id), Code::DiskUnknown, member(silence()), names());
        }
        SpuState::Online
        | SpuState::Draining
        | SpuState::Offline
        | SpuState::Joining
        | SpuState::Unspecified => {}
    }
}

/// Gives the finding of an offline node the reason that the controllers know, if starting its process would not help.
fn explain(picture: &Picture<'_>, info: &SpuInfo, offline: &mut Occurrence) {
    let verdict =
        picture.events.iter().find(|event| event.index == info.since_index && event.kind == "spu_state");
    let reason = verdict.map_or("", |event| event.reason.as_str());
    let in_service = || info.volumes.iter().filter(|volume| volume.state() != VolumeState::Failed);
    let all_hang =
        in_service().count() > 0 && in_service().all(|volume| volume.state() == VolumeState::Stalled);
    if all_hang {
        offline.places =
            in_service().map(|volume| Subject::Volume(info.spu_id, volume.path.clone())).collect();
    }
    let (detail, way_out) = if all_hang || reason == OFFLINE_STALLED {
        ("None of its disks responds.".to_owned(), "Look for stuck IO there (dmesg, iostat).")
    } else if let Some(machine) = controllers::lost_machine(picture, &info.address) {
        let detail = format!("The controller on {machine} is down, too, so that machine seems lost.");
        (detail, "Start the machine again. If it is gone for good, move its replicas:")
    } else if reason == OFFLINE_UNHEARD {
        (
            "It has answered probes, but sends no heartbeats.".to_owned(),
            "Repair its network to the controllers.",
        )
    } else {
        return;
    };
    offline.member.detail = detail;
    offline.way_out = Some(way_out.to_owned());
}

/// Returns whether a node was taken out of service, has stopped and has no replicas. Then nothing is missing,
/// and its disks don't matter.
pub(super) fn is_emptied(picture: &Picture<'_>, info: &SpuInfo) -> bool {
    let stopped = info.state() == SpuState::Offline && info.duty() != SpuDuty::Serving;
    let partitions = || picture.topics.iter().flat_map(|topic| &topic.partitions);
    let holds =
        |partition: &PartitionInfo| partition.replicas.iter().any(|replica| replica.spu_id == info.spu_id);
    stopped && !partitions().any(holds)
}

/// Returns whether the node runs but has none of its volumes.
pub(super) fn waits_for_disks(spu: &SpuStatus) -> bool {
    !spu.volumes.is_empty() && spu.volumes.iter().all(|facts| facts.missing)
}

/// Describes a clock that is `ahead_ms` ahead of the others. `None` if that is only normal drift.
pub(super) fn wrong_clock(ahead_ms: i64) -> Option<String> {
    let by_ms = ahead_ms.unsigned_abs();
    let way = if ahead_ms > 0 { "ahead" } else { "behind" };
    (Duration::from_millis(by_ms) > CLOCKS_DIFFER)
        .then(|| format!("Its clock is {} {way}.", words::span(by_ms)))
}

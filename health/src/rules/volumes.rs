//! Volumes that have failed, or are short of room.

use plimsoll_host::config::ByteSize;
use plimsoll_proto::forecast::full_in_ms;
use plimsoll_proto::v1::{DiskCause, DiskLevel, SpuState, SpuStatus, VolumeFacts, VolumeInfo, VolumeState};

use super::filling::Filling;
use super::nodes::waits_for_disks;
use super::{Picture, holds};
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject, words};

/// The warning before a volume is full comes early enough to add a disk.
const FILLS_SOON_MS: u64 = 4 * 3_600_000;

pub(super) fn look(
    picture: &Picture<'_>,
    spu: &SpuStatus,
    known: &VolumeInfo,
    facts: Option<&VolumeFacts>,
    found: &mut Occurrences,
) {
    let id = spu.info.as_ref().map_or(0, |info| info.spu_id);
    let live = spu.info.as_ref().is_some_and(|info| info.state() != SpuState::Offline);
    let path = &known.path;
    let changed_ms = picture.since(|event| {
        event.spu_id == id && event.volume_id == known.volume_id && event.kind == "volume_state"
    });
    let level_ms = facts.filter(|facts| facts.since_ms > 0);
    let level_ms = level_ms.map(|facts| picture.now_ms.saturating_sub(facts.since_ms));
    let mut add = |code, detail: String, way_out: Option<String>| {
        let since_ms = match code {
            Code::DiskFull | Code::DiskNearFull | Code::DiskHeld => level_ms.or(changed_ms),
            Code::VolumeFailed | Code::VolumeStalled => changed_ms,
            _ => None,
        };
        let member = Member { name: format!("spu {id} {path}"), detail, since_ms };
        found
            .add_at(Subject::Volume(id, path.clone()), code, member, vec![("SPU", id.to_string())])
            .way_out = way_out;
    };
    if facts.is_some_and(|facts| facts.missing) && (live || waits_for_disks(spu)) {
        let detail = format!("{path} is an empty directory: its disk is not mounted, or was replaced.");
        let way_out =
            "Mount the disk, and the node uses it again. If it is gone for good, confirm the new one:";
        return add(Code::VolumeFailed, detail, Some(way_out.to_owned()));
    }
    match known.state() {
        VolumeState::Failed => return add(Code::VolumeFailed, failure(path, &known.reason), None),
        VolumeState::Stalled => {
            // The controllers can't tell whether an offline node still waits for its disk.
            let way_out = "Look for stuck IO on that device (dmesg, iostat). If the node still runs, it goes on when the disk answers.";
            add(
                Code::VolumeStalled,
                format!("{path} finishes no read or write."),
                (!live).then(|| way_out.to_owned()),
            );
        }
        VolumeState::Writable | VolumeState::WriteOffline | VolumeState::Unspecified => {}
    }
    // The last report of a dead node says nothing about its present state.
    if let Some(facts) = facts.filter(|_| live) {
        look_at_room(picture, facts, add);
    }
}

fn failure(path: &str, reason: &str) -> String {
    if reason.is_empty() { format!("{path} has failed.") } else { format!("{path} has failed: {reason}.") }
}

/// `add` takes a code, the cause, and a better way out than that of the code.
fn look_at_room(
    picture: &Picture<'_>,
    facts: &VolumeFacts,
    mut add: impl FnMut(Code, String, Option<String>),
) {
    let path = &facts.path;
    if facts.unknown {
        add(Code::DiskUnknown, format!("The filesystem of {path} gives no figures."), None);
    }
    if facts.drill_ms > 0 {
        let (level, left) = (words::level(facts.level()), words::span(facts.drill_ms));
        return add(Code::DiskDrill, format!("{path} acts as at the level {level} for {left} more."), None);
    }
    if facts.borrowed_bytes > 0 {
        let (bytes, left) = (ByteSize(facts.borrowed_bytes), words::span(facts.borrow_ms));
        add(Code::DiskBorrowed, format!("The mark of {path} is lowered by {bytes} for {left} more."), None);
    }
    let filling = Filling::of(picture, facts);
    let is_pressed = matches!(facts.level(), DiskLevel::Reclaim | DiskLevel::Throttle | DiskLevel::ReadOnly);
    let fills_soon = full_in_ms(facts).is_some_and(|ms| ms <= FILLS_SOON_MS);
    match (facts.level(), facts.cause()) {
        (DiskLevel::Failed, _) => add(Code::VolumeFailed, failure(path, &facts.failure), None),
        (DiskLevel::ReadOnly, DiskCause::Hold) => {
            let detail =
                format!("{path} has room again, but is held for {} more.", words::span(facts.hold_ms));
            add(Code::DiskHeld, detail, None);
        }
        (level, DiskCause::Inodes) if is_pressed => {
            let code = if level == DiskLevel::ReadOnly { Code::DiskFull } else { Code::DiskNearFull };
            let detail =
                format!("{path} has {} of {} inodes free.", facts.free_inodes, facts.capacity_inodes);
            let way_out =
                format!("Delete small files there. To find them: {}", filling.search("-x --inodes"));
            add(code, detail, Some(way_out));
        }
        (DiskLevel::ReadOnly, _) => add(Code::DiskFull, filling.cause(), Some(filling.way_out())),
        // The level alone shows no lack of room, because the limit on its changes may keep it up.
        _ if is_pressed && facts.free_bytes < facts.reclaim_exit() => {
            let detail = filling.cause() + &holds::taken_elsewhere(picture, facts);
            add(Code::DiskNearFull, detail, Some(filling.way_out()));
            if fills_soon {
                add(Code::ReclaimCannotKeepUp, filling.cause(), Some(filling.way_out()));
            }
        }
        _ if fills_soon => add(Code::DiskFillsSoon, filling.cause(), Some(filling.way_out())),
        _ => {}
    }
    if is_pressed && facts.reclaim_missing_bytes > 0 {
        let missing = ByteSize(facts.reclaim_missing_bytes);
        add(
            Code::ReclaimBlocked,
            format!("Reclaim needs {missing} more than it may delete on {path}."),
            None,
        );
    }
}

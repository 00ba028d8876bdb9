//! Volumes that have failed, or are short of room.

use plimsoll_host::config::ByteSize;
use plimsoll_proto::forecast::full_in_ms;
use plimsoll_proto::v1::{
    DiskCause, DiskLevel, SpuState, SpuStatus, TopicInfo, VolumeFacts, VolumeInfo, VolumeState,
};

use super::nodes::waits_for_disks;
use super::{Picture, compaction, holds, trimming};
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject, words};

/// A volume that will be full within this time is short of room, whatever it has left.
const IMMINENT_MS: u64 = 10 * 60_000;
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
    let by_event = picture.since(|event| {
        event.spu_id == id && event.volume_id == known.volume_id && event.kind == "volume_state"
    });
    let since_ms = facts.filter(|facts| facts.since_ms > 0);
    let since_ms = since_ms.map(|facts| picture.now_ms.saturating_sub(facts.since_ms)).or(by_event);
    let mut add = |code, detail: String| {
        let member = Member { name: format!("spu {id} {}", known.path), detail, since_ms };
        found.add_at(Subject::Volume(id, known.path.clone()), code, member, vec![("SPU", id.to_string())]);
    };
    let heard = live || waits_for_disks(spu);
    if let Some(facts) = facts.filter(|facts| facts.missing && heard) {
        return add(Code::VolumeMissing, facts.failure.clone());
    }
    match known.state() {
        VolumeState::Failed => {
            let why = if known.reason.is_empty() { "failed" } else { &known.reason };
            return add(Code::VolumeFailed, why.to_owned());
        }
        VolumeState::Stalled => add(Code::VolumeStalled, "it makes no progress".to_owned()),
        VolumeState::Writable | VolumeState::WriteOffline | VolumeState::Unspecified => {}
    }
    // The last report of a dead node says nothing about its present state.
    let Some(facts) = facts.filter(|_| live) else { return };
    if facts.unknown {
        add(Code::DiskUnknown, "free space was not measured recently".to_owned());
    }
    let room = format!("{} of {} free", ByteSize(facts.free_bytes), ByteSize(facts.capacity_bytes));
    let full_in_ms = full_in_ms(facts);
    let rate = full_in_ms.map_or_else(String::new, |ms| format!(", full in {}", words::span(ms)));
    if facts.drill_ms > 0 {
        let (level, left) = (words::level(facts.level()), words::span(facts.drill_ms));
        return add(Code::DiskDrill, format!("drill at {level} for {left} more"));
    }
    if facts.borrowed_bytes > 0 {
        let (bytes, left) = (ByteSize(facts.borrowed_bytes), words::span(facts.borrow_ms));
        add(Code::DiskBorrowed, format!("mark lowered by {bytes} for {left} more"));
    }
    let is_short = is_short(facts);
    let recovery = if facts.recovery.is_empty() { String::new() } else { format!("; it {}", facts.recovery) };
    match (facts.level(), facts.cause()) {
        (DiskLevel::ReadOnly, DiskCause::Hold) => {
            add(Code::DiskHeld, format!("{room}, held {} more", words::span(facts.hold_ms)));
        }
        (DiskLevel::Reclaim | DiskLevel::Throttle | DiskLevel::ReadOnly, DiskCause::Inodes) => {
            let inodes = format!("{} of {} inodes free", facts.free_inodes, facts.capacity_inodes);
            add(Code::DiskInodes, inodes + &recovery);
        }
        (DiskLevel::ReadOnly, _) => {
            add(
                Code::DiskFull,
                room.clone() + &recovery + &other_files(facts) + &compaction::obstacle(facts),
            );
        }
        (DiskLevel::Reclaim | DiskLevel::Throttle, _) if is_short => {
            let topics = holds::taken_elsewhere(picture, facts);
            add(Code::DiskNearFull, format!("{}, {room}{rate}{topics}", words::level(facts.level())));
        }
        (DiskLevel::Failed, _) => add(Code::VolumeFailed, facts.failure.clone()),
        _ if full_in_ms.is_some_and(|ms| ms <= FILLS_SOON_MS) => {
            add(Code::DiskFillsSoon, format!("{room}{rate}"));
        }
        (DiskLevel::Normal | DiskLevel::Reclaim | DiskLevel::Throttle | DiskLevel::Unspecified, _) => {}
    }
    let pressed = matches!(facts.level(), DiskLevel::Reclaim | DiskLevel::Throttle | DiskLevel::ReadOnly);
    if pressed && facts.reclaim_missing_bytes > 0 {
        let missing = ByteSize(facts.reclaim_missing_bytes);
        let why = obstacles(picture.topics, id, facts);
        add(Code::ReclaimBlocked, format!("reclaim needs {missing} more than it may delete{why}"));
    } else if pressed && facts.level() != DiskLevel::ReadOnly && full_in_ms.is_some_and(|ms| ms < IMMINENT_MS)
    {
        add(Code::ReclaimCannotKeepUp, format!("{room}{rate}"));
    }
}

/// The level alone does not show a lack of room. The limit on its changes may keep it up.
fn is_short(facts: &VolumeFacts) -> bool {
    facts.free_bytes < facts.reclaim_exit() || full_in_ms(facts).is_some_and(|ms| ms < IMMINENT_MS)
}

/// Returns the end of a finding's detail. Empty unless other files take much of the volume.
fn other_files(facts: &VolumeFacts) -> String {
    let much = facts.others_bytes().filter(|bytes| *bytes > facts.capacity_bytes / VolumeFacts::OTHERS_PART);
    much.map_or_else(String::new, |bytes| format!("; other files take {}", ByteSize(bytes)))
}

/// The reasons for which reclaim can't free more on a volume, each after a semicolon.
pub fn obstacles(topics: &[TopicInfo], spu: u32, facts: &VolumeFacts) -> String {
    // A node of an earlier version reports no holds.
    let topics = if facts.holds.is_empty() {
        trimming::obstacle(topics, spu, &facts.volume_id)
    } else {
        holds::obstacle(topics, facts)
    };
    other_files(facts) + &compaction::obstacle(facts) + &topics
}

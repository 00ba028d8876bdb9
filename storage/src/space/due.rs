//! Computes the level that the marks ask for, with hysteresis.

use plimsoll_proto::disk::{DiskCause, DiskLevel};

use super::level::{Facts, LevelCause};
use super::marks::{MARKED, Marks};

pub(super) fn shortage(level: DiskLevel, facts: &Facts, marks: &Marks, already: bool) -> Option<DiskCause> {
    if marks.bytes(level).holds(facts.free_bytes, already) {
        return Some(facts.scarce);
    }
    let inodes = facts.free_inodes.is_some_and(|free| marks.inodes(level).holds(free, already));
    inodes.then_some(DiskCause::Inodes)
}

pub(super) fn due(
    level: DiskLevel,
    already: bool,
    facts: &Facts,
    marks: &Marks,
) -> Option<(DiskLevel, LevelCause)> {
    shortage(level, facts, marks, already).map(|cause| (level, LevelCause::Disk(cause)))
}

/// Returns the worst level that the marks ask for. For `current` and all better levels the exit mark counts,
/// for worse levels the enter mark.
pub(super) fn wanted(current: DiskLevel, facts: &Facts, marks: &Marks) -> (DiskLevel, Option<LevelCause>) {
    let found = MARKED.into_iter().rev().find_map(|level| due(level, current >= level, facts, marks));
    found.map_or((DiskLevel::Normal, None), |(level, cause)| (level, Some(cause)))
}

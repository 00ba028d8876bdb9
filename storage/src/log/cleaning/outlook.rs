//! Compares a log with its cleaning policy. Nothing here reads the disk.

use plimsoll_proto::ids::Offset;
use plimsoll_proto::numbers::millis;

use super::state::Waiting;
use super::{CleaningBounds, CleaningHold, CleaningPolicy};
use crate::log::times::since;
use crate::log::{LogSettings, PartitionLog};
use crate::segment::SealedSegment;

/// Under pressure, a pass is worth reading the whole log if this share of it is dirty.
const PRESSED_SHARE: u64 = 32;

/// The need of a volume for room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urge {
    None,
    /// The dirty ratio does not count.
    Pressed,
    /// Every dirty byte counts.
    Utmost,
}

/// No record below this offset has an older record of its key. A damaged segment may get such records back. A pass
/// counts only when a checkpoint with its result is durable.
pub(crate) fn cleaned_to(log: &PartitionLog) -> Offset {
    let segment_of = |offset| log.segments.sealed().iter().find(|segment| offset < segment.end_offset);
    let damaged = log.segments.holes().iter().next().and_then(|hole| segment_of(hole.from));
    let sound_to = damaged.map_or(Offset::MAX, |segment| segment.base_offset);
    log.cleaning.saved_to().min(sound_to).max(log.log_start)
}

/// Offset of the first tombstone or marker whose time is over.
pub(crate) fn overdue(log: &PartitionLog, now_ms: u64, urge: Urge) -> Option<Offset> {
    let Waiting { tombstone, marker } = log.cleaning.progress().waiting;
    let tombstone = tombstone.filter(|next| next.is_over(now_ms));
    let marker = marker.filter(|next| next.is_over(now_ms) || urge == Urge::Utmost);
    tombstone.into_iter().chain(marker).map(|next| next.offset).min().filter(|first| *first < cleaned_to(log))
}

/// False for a segment that is damaged, or that a repair is writing.
pub(super) fn is_sound(log: &PartitionLog, segment: &SealedSegment) -> bool {
    let mut holes = log.segments.holes().iter();
    !segment.missing
        && log.segments.growing() != Some(segment.base_offset)
        && !holes.any(|hole| hole.from < segment.end_offset && segment.base_offset < hole.to)
}

/// The work for the cleaner in one log, at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outlook {
    /// The dirty records begin here.
    pub(crate) start: Offset,
    /// End of the sealed segments that a pass may clean once they are durable.
    pub(crate) end: Offset,
    /// The reason why `end` is before the active segment, or why that can't be cleaned after a roll.
    pub(crate) limit: Option<CleaningHold>,
    /// Bytes from `start` to the log end.
    pub(crate) dirty_bytes: u64,
    /// Bytes from `start` to `end`.
    pub(crate) sealed_bytes: u64,
    /// Bytes that a roll would add to them.
    pub(crate) active_bytes: u64,
    clean_bytes: u64,
    is_ratio_passed: bool,
    is_sealed_late: bool,
    is_active_late: bool,
    active_base: Offset,
    log_end: Offset,
    overdue: Option<Offset>,
    urge: Urge,
}

impl Outlook {
    pub(crate) fn of(log: &PartitionLog, policy: &CleaningPolicy, now_ms: u64, urge: Urge) -> Self {
        let (segments, active) = (&log.segments, log.segments.active());
        let has_holes = segments.holes().iter().next().is_some();
        let start = cleaned_to(log).max(if has_holes { log.cleaning.passed_to() } else { Offset::ZERO });
        let is_late = |first_ms| policy.lag_max.is_some_and(|lag| since(first_ms, now_ms) >= millis(lag));
        let settled_end = log.transactions().settled_end();
        // The size limit bounds the unread records. Without one, a log that no group reads would never be cleaned.
        let unread_from = log.settings.retention_bytes_max.and(log.settings.unread_from);
        let limit_of = |end: Offset, last_append_ms: u64| {
            if end > log.high_watermark {
                Some(CleaningHold::Uncommitted)
            } else if end > settled_end {
                Some(CleaningHold::OpenTransaction)
            } else if unread_from.is_some_and(|unread| end > unread) {
                Some(CleaningHold::Unread)
            } else {
                (since(last_append_ms, now_ms) < millis(policy.lag_min)).then_some(CleaningHold::MinLag)
            }
        };
        let (mut end, mut limit, mut before_ms) = (log.log_start, None, 0);
        let (mut clean_bytes, mut sealed_bytes, mut dirty_bytes) = (0, 0, active.size);
        for segment in segments.sealed() {
            let bytes = segment.size_bytes.saturating_sub(segments.cut_of(segment.base_offset).position);
            if segment.end_offset <= start {
                (end, before_ms) = (end.max(segment.end_offset), segment.last_append_ms);
                clean_bytes += bytes;
                continue;
            }
            dirty_bytes += bytes;
            limit = limit.or_else(|| limit_of(segment.end_offset, segment.last_append_ms));
            if limit.is_none() {
                end = segment.end_offset;
                sealed_bytes += if is_sound(log, segment) { bytes } else { 0 };
            }
        }
        if active.size > 0 {
            // The last records of a busy log are never committed, but they will be soon after a roll.
            let first_end = active.base_offset.max(start).checked_add(1).unwrap_or(Offset::MAX);
            limit = limit.or_else(|| limit_of(first_end, active.last_append_ms));
        }
        let share = |bytes: u64, ppm: u32| u128::from(bytes) * u128::from(ppm);
        Self {
            start,
            end,
            limit,
            dirty_bytes,
            sealed_bytes,
            active_bytes: if limit.is_none() { active.size } else { 0 },
            clean_bytes,
            is_ratio_passed: share(sealed_bytes, 1_000_000)
                > share(sealed_bytes + clean_bytes, policy.dirty_ratio_ppm),
            // A sealed segment has only the time of its last append. The first came after that of the segment before.
            is_sealed_late: is_late(before_ms),
            is_active_late: active.size > 0 && active.first_append_ms.is_some_and(is_late),
            active_base: active.base_offset,
            log_end: log.log_end(),
            overdue: overdue(log, now_ms, urge),
            urge,
        }
    }

    /// If a pass is due, returns the offset up to which the log should be sealed and durable before it.
    pub(crate) fn aim(&self, bounds: CleaningBounds) -> Option<Offset> {
        let bytes = self.sealed_bytes + self.active_bytes;
        let is_pressed = match self.urge {
            Urge::None => false,
            Urge::Pressed => bytes >= (self.clean_bytes / PRESSED_SHARE).max(LogSettings::SEGMENT_BYTES_MIN),
            Urge::Utmost => true,
        };
        let wants = |from: Offset| is_pressed || from.max(self.start) < bounds.clean_to;
        if self.is_active_late || (self.active_bytes > 0 && wants(self.active_base)) {
            return Some(self.log_end);
        }
        let is_dirty =
            self.sealed_bytes > 0 && (self.is_ratio_passed || self.is_sealed_late || wants(self.start));
        (is_dirty || self.may_drop(bounds)).then_some(self.end)
    }

    /// True if a tombstone or marker can be dropped now.
    pub(crate) fn may_drop(&self, bounds: CleaningBounds) -> bool {
        self.overdue.is_some_and(|first| first < bounds.drop_below)
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.overdue.is_some()
    }
}

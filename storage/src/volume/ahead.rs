//! Segments that are created in advance, for logs that fill segments quickly or will soon need one on a busy disk.

use std::time::Duration;

use plimsoll_proto::ids::Offset;

use super::{Entry, Volume};
use crate::segment::{AHEAD_MAX, AheadSegment, AheadSegments};

/// The ready segments last for this long. While a filesystem frees large files, it may need two seconds to find
/// room for a segment.
const LASTS: Duration = Duration::from_secs(3);

/// Segments created in advance on one volume.
#[derive(Default)]
pub(super) struct Ahead {
    pub(super) segments: AheadSegments,
    /// Segments of logs whose renames have failed. The next tick tries again.
    pub(super) unnamed: Vec<AheadSegment>,
    /// A segment is being created.
    making: bool,
    made: u64,
}

impl Ahead {
    /// Goes on with the segments that the last run has left `unnamed`.
    pub(super) fn after(unnamed: Vec<AheadSegment>) -> Self {
        let made = unnamed.iter().map(|segment| segment.number.get()).max().unwrap_or(0);
        Self { unnamed, made, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.segments.ready.iter().map(|segment| segment.bytes).sum()
    }
}

/// Returns the number of segments to keep ready for a log that fills one in the time `every` and has filled
/// `filled` so quickly. A short burst needs few of them, and unused ones have to be removed again.
fn wanted(every: Duration, filled: u32) -> usize {
    let lasting =
        LASTS.as_millis().checked_div(every.as_millis()).and_then(|count| u32::try_from(count).ok());
    let count = lasting.unwrap_or(AHEAD_MAX).min(filled).clamp(1, AHEAD_MAX);
    usize::try_from(count).unwrap_or(usize::MAX)
}

impl Volume {
    /// Returns the number of segments to keep ready, and their size.
    fn wanted_ahead(&self) -> Option<(usize, u64)> {
        let capacity_bytes = self.sensor.marks().shape().capacity_bytes;
        let now = self.time.now;
        let fast = self.logs.values().filter_map(|entry| Some((entry.log.rolls_quickly(now)?, entry)));
        let bytes = |entry: &Entry| entry.log.settings().effective_segment_bytes(capacity_bytes);
        if let Some(((every, filled), entry)) = fast.min_by_key(|((every, _), _)| *every) {
            return Some((wanted(every, filled), bytes(entry)));
        }
        if !self.writes_back() {
            return None;
        }
        let is_next = |entry: &&Entry| {
            now.saturating_sub(entry.appended_at) < LASTS && entry.log.is_about_to_roll(capacity_bytes)
        };
        let next: Vec<u64> = self.logs.values().filter(is_next).map(bytes).take(AHEAD_MAX as usize).collect();
        next.first().map(|bytes| (next.len(), *bytes))
    }

    /// Creates segments in advance while logs need them and there is room. Otherwise frees the ready ones.
    pub(super) fn keep_ahead(&mut self) {
        self.ahead.segments.taken.append(&mut self.ahead.unnamed);
        match self.wanted_ahead() {
            Some((wanted, bytes)) if self.extra_max() >= 2 * bytes => {
                self.give_back_misfit(bytes);
                if !self.ahead.making && self.ahead.segments.ready.len() < wanted {
                    self.ahead.making = true;
                    self.ahead.made += 1;
                    let number = Offset::new(self.ahead.made).unwrap_or(Offset::ZERO);
                    let segment = AheadSegment { number, bytes };
                    self.account_ahead(bytes, 0);
                    self.begin_ahead(segment, true);
                }
            }
            Some(_) | None => self.give_back_ahead(),
        }
    }

    /// Frees a ready segment whose size no log has any more, because a limit has changed.
    fn give_back_misfit(&mut self, wanted_bytes: u64) {
        let capacity_bytes = self.sensor.marks().shape().capacity_bytes;
        let sizes =
            || self.logs.values().map(|entry| entry.log.settings().effective_segment_bytes(capacity_bytes));
        let fits =
            |ready: &AheadSegment| ready.bytes == wanted_bytes || sizes().any(|bytes| bytes == ready.bytes);
        if let Some(at) = self.ahead.segments.ready.iter().position(|ready| !fits(ready)) {
            let segment = self.ahead.segments.ready.remove(at);
            self.begin_ahead(segment, false);
        }
    }

    pub(super) fn give_back_ahead(&mut self) {
        for segment in std::mem::take(&mut self.ahead.segments.ready) {
            self.begin_ahead(segment, false);
        }
    }

    /// Takes the result of removing a segment. Until then its blocks are not free, but no other file has them.
    pub(super) fn removed_ahead(&mut self, segment: AheadSegment) {
        self.account_ahead(0, segment.bytes);
    }

    /// Takes the result of creating a segment.
    pub(super) fn made_ahead(&mut self, segment: AheadSegment, is_there: bool) {
        self.ahead.making = false;
        if is_there {
            self.ahead.segments.ready.push(segment);
        } else {
            self.account_ahead(0, segment.bytes);
        }
    }

    /// Updates the accounts. Blocks of ready segments count as taken but not used, like any preallocation.
    pub(super) fn account_ahead(&mut self, more: u64, less: u64) {
        let accounts = &mut self.accounts;
        accounts.used_bytes = (accounts.used_bytes + more).saturating_sub(less);
        accounts.preallocated_bytes = (accounts.preallocated_bytes + more).saturating_sub(less);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ready_segments_last_for_three_seconds_of_a_long_load() {
        for (every_ms, filled, count) in
            [(0, 99, 16), (100, 99, 16), (200, 99, 15), (200, 2, 2), (1000, 99, 3), (4000, 99, 1)]
        {
            assert_eq!(wanted(Duration::from_millis(every_ms), filled), count, "{every_ms} ms");
        }
    }
}

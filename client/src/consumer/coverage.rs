//! Decides how far a read must go so that cleaning takes no key from it (`docs/design/compaction.md#a-read-to-the-end`). Pure.
//!
//! ```text
//!   at the start:     a=1  b=1  c=1 | end
//!   a moment later:   a=1  ---  c=1 | b=2      the reader meets a hole, so it reads on to b=2
//!
//!   at the start:     a=1  b=1  a=deleted | end
//!   much later:       ---  b=1  --------- |    a reader that has a=1 can't learn of the deletion, so it fails
//! ```

use std::ops::Range;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, SpuId};
use plimsoll_proto::v1::{Cleaning, CleaningWait};

/// Number of times that cleaning may overtake the reader behind its first end.
const LAPS_MAX: u32 = 8;

/// The reason why a read can't be whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Shortfall {
    #[error(
        "keys may be missing, because they are replaced faster than they are read; read faster, or give the topic a minimum compaction lag"
    )]
    Outrun,
    #[error(
        "a deletion may be missing, because cleaning overtook the reader and may have dropped a tombstone; read again \
         from the start, within half of the topic's delete retention"
    )]
    Tombstone,
}

/// A copy that was not cleaned beyond an offset. While that is so, no copy drops a tombstone from there on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Witness {
    pub(super) spu: SpuId,
    pub(super) cleaned_to: u64,
}

/// The end of one partition's read, and what the read may have missed.
#[derive(Debug)]
pub(super) struct Coverage {
    end: Offset,
    lap_end: Offset,
    laps: u32,
    began: Duration,
    /// The least cleaned copy that was read. Tombstones below its offset delete nothing that the reader has.
    baseline: Option<Witness>,
    has_read: bool,
    /// True if a tombstone above the baseline may have got its deadline long before the read.
    has_old_deadlines: bool,
    /// The shortest one during the read. `None` if the topic was never compacted in that time.
    delete_retention: Option<Duration>,
    /// The first offset at which a needed tombstone may have been dropped.
    doubt: Option<u64>,
}

impl Coverage {
    pub(super) fn new(end: Offset, now: Duration) -> Self {
        Self {
            end,
            lap_end: end,
            laps: 0,
            began: now,
            baseline: None,
            has_read: false,
            has_old_deadlines: false,
            delete_retention: None,
            doubt: None,
        }
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    /// Takes the present setting of a compacted topic.
    pub(super) fn keeps_tombstones(&mut self, time: Duration) {
        self.delete_retention = Some(self.delete_retention.map_or(time, |known| known.min(time)));
    }

    /// Takes the state of a copy from before it is read.
    pub(super) fn opens(&mut self, spu: SpuId, cleaning: &Cleaning) {
        let copy = Witness { spu, cleaned_to: cleaning.cleaned_to };
        let is_stuck = matches!(cleaning.waits_for(), CleaningWait::Room | CleaningWait::Repair);
        match self.baseline.filter(|_| self.has_read) {
            None => (self.baseline, self.has_old_deadlines) = (Some(copy), is_stuck),
            Some(earlier) => {
                // Each copy sets its own deadlines.
                self.has_old_deadlines |= is_stuck || earlier.spu != spu;
                self.baseline = Some(if copy.cleaned_to < earlier.cleaned_to { copy } else { earlier });
            }
        }
    }

    /// Takes one answer: the unread ranges in which cleaning has removed records, in order, and the end of the partition.
    pub(super) fn read(
        &mut self,
        holes: impl IntoIterator<Item = Range<Offset>>,
        present_end: Offset,
        now: Duration,
    ) -> Result<(), Shortfall> {
        // A pass that was running at the start has set earlier deadlines. The other half of the time is for that pass.
        let is_late = |time: Duration| self.has_old_deadlines || now.saturating_sub(self.began) >= time / 2;
        let may_miss_tombstones = self.has_read && self.delete_retention.is_some_and(is_late);
        let cleaned_to = self.baseline.map_or(0, |baseline| baseline.cleaned_to);
        self.has_read = true;
        for hole in holes {
            if hole.start >= self.end {
                break;
            }
            self.end = self.end.max(present_end);
            if hole.end > self.lap_end {
                (self.laps, self.lap_end) = (self.laps + 1, self.end);
            }
            if may_miss_tombstones && hole.end.get() > cleaned_to {
                let first = hole.start.get().max(cleaned_to);
                self.doubt = Some(self.doubt.map_or(first, |doubt| doubt.min(first)));
            }
        }
        if self.laps > LAPS_MAX { Err(Shortfall::Outrun) } else { Ok(()) }
    }

    /// The proof that the read needs at its end. `None` if it is whole without one.
    pub(super) fn needed_witness(&self) -> Option<Witness> {
        Some(Witness { spu: self.baseline?.spu, cleaned_to: self.doubt? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn at(offset: u64) -> Offset {
        Offset::new(offset).unwrap()
    }

    #[test]
    fn only_a_hole_before_the_end_moves_it() {
        for (hole, end) in [(None, 100), (Some(at(100)..at(110)), 100), (Some(at(99)..at(100)), 150)] {
            let mut coverage = Coverage::new(at(100), Duration::ZERO);
            assert_eq!((coverage.read(hole, at(150), HOUR), coverage.end()), (Ok(()), at(end)));
        }
    }

    #[test]
    fn a_reader_fails_only_if_it_never_catches_up() {
        let mut coverage = Coverage::new(at(100), Duration::ZERO);
        let failed = (0..2000).find(|n| coverage.read(Some(at(*n)..at(n + 1)), at(n + 100), HOUR).is_err());
        assert_eq!(failed, Some(100 * (u64::from(LAPS_MAX) + 1)));
    }

    #[test]
    fn a_hole_is_in_doubt_if_a_tombstone_for_a_read_value_can_have_expired() {
        use CleaningWait::{Records, Room};
        // The first copy is cleaned to 50. The next stream comes from `spu`, and has a hole from 40 on.
        for (wait, spu, hole_end, hours, doubt) in [
            (Records, 1, 60, 11, None),
            (Records, 1, 60, 12, Some(50)),
            (Records, 1, 50, 99, None),
            (Records, 2, 60, 0, Some(50)),
            (Records, 2, 50, 0, None),
            (Room, 1, 60, 0, Some(50)),
        ] {
            let mut coverage = Coverage::new(at(100), Duration::ZERO);
            coverage.keeps_tombstones(24 * HOUR);
            coverage
                .opens(SpuId(1), &Cleaning { cleaned_to: 50, waits_for: wait.into(), ..Cleaning::default() });
            coverage.read(None, at(100), Duration::ZERO).unwrap();
            coverage.opens(SpuId(spu), &Cleaning { cleaned_to: 90, ..Cleaning::default() });
            coverage.read(Some(at(40)..at(hole_end)), at(100), hours * HOUR).unwrap();
            let expected = doubt.map(|cleaned_to| Witness { spu: SpuId(1), cleaned_to });
            assert_eq!(coverage.needed_witness(), expected, "{wait:?} {spu} {hole_end} {hours}");
        }
    }
}

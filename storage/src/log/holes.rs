//! Holes: offsets below the log end that should be in the log but can't be read.
//!
//! ```text
//!   log start                                              log end
//!      v                                                      v
//!   ---[=====|  missing file  |=======| bad |=================)---
//!            from             to      from  to
//!                                          ^ resume: position of the next good batch in the same file
//! ```
//!
//! A hole never moves the log start and never ends the log. It is removed when its records are fetched from
//! another copy ([`super::PartitionLog::repair`]), or when the log is deliberately trimmed or truncated there.

use plimsoll_proto::ids::{LeaderEpoch, Offset};

use crate::segment::{ActiveSegment, Expect};

/// A range of offsets that can't be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hole {
    /// First missing offset.
    pub(crate) from: Offset,
    /// Offset behind the last missing one.
    pub(crate) to: Offset,
    /// Position in the same file at which the batch at `to` begins, or began before a truncation. `None` if the
    /// hole reaches to the end of its segment.
    pub(crate) resume: Option<u64>,
    /// No copy has these records. Readers continue behind them.
    pub(crate) lost: bool,
}

impl Hole {
    pub(crate) fn new(from: Offset, to: Offset, resume: Option<u64>) -> Self {
        Self { from, to, resume, lost: false }
    }
}

/// The holes of one log, in ascending order, without overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holes(Vec<Hole>);

impl Holes {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Hole> {
        self.0.iter()
    }

    /// The hole that contains `offset`.
    pub(crate) fn covering(&self, offset: Offset) -> Option<Hole> {
        self.0.iter().find(|hole| hole.from <= offset && offset < hole.to).copied()
    }

    /// Returns the place where good batches continue behind a hole: the last hole of the segment that ends at
    /// or before `offset`.
    pub(crate) fn resume_before(&self, segment: Offset, offset: Offset) -> Option<Expect> {
        let last = self.0.iter().rev().find(|hole| hole.from >= segment && hole.to <= offset)?;
        Some(Expect { position: last.resume?, offset: last.to, epoch: LeaderEpoch(0) })
    }

    /// Returns the place where good batches continue behind the hole that begins at `from`.
    pub(crate) fn behind(&self, from: Offset) -> Option<Expect> {
        let hole = self.covering(from)?;
        Some(Expect { position: hole.resume?, offset: hole.to, epoch: LeaderEpoch(0) })
    }

    /// Adds a hole. It replaces all holes that it overlaps.
    pub(crate) fn put(&mut self, hole: Hole) {
        if hole.from >= hole.to {
            return;
        }
        self.0.retain(|known| known.to <= hole.from || known.from >= hole.to);
        let at = self.0.partition_point(|known| known.from < hole.from);
        self.0.insert(at, hole);
    }

    /// Notes that the hole that begins at `from` is filled up to `to`.
    pub(crate) fn fill(&mut self, from: Offset, to: Offset) {
        if let Some(hole) = self.0.iter_mut().find(|hole| hole.from == from) {
            hole.from = to;
        }
        self.0.retain(|hole| hole.from < hole.to);
    }

    /// Notes that the end of the hole that begins at `from` is filled: from `end.offset` on, which lies at
    /// `end.position`.
    pub(crate) fn shorten(&mut self, from: Offset, end: Expect) {
        if let Some(hole) = self.0.iter_mut().find(|hole| hole.from == from) {
            (hole.to, hole.resume) = (end.offset, Some(end.position));
        }
    }

    /// Notes that `segment` is about to count new batches. A hole at its end then stops where they begin.
    pub(crate) fn stop_at_end_of(&mut self, segment: &ActiveSegment) {
        let is_at_end = |hole: &&mut Hole| hole.from >= segment.base_offset && hole.to == segment.end_offset;
        if let Some(hole) = self.0.iter_mut().find(is_at_end) {
            hole.resume = Some(segment.size);
        }
    }

    /// Notes that no copy has the records of the hole that begins at `from`. With `lost` false, a copy has
    /// them after all.
    pub(crate) fn set_lost(&mut self, from: Offset, lost: bool) {
        if let Some(hole) = self.0.iter_mut().find(|hole| hole.from == from) {
            hole.lost = lost;
        }
    }

    /// Splits the hole that begins at `from` at the offset `at`.
    pub(crate) fn split(&mut self, from: Offset, at: Offset) {
        if let Some(hole) = self.covering(from).filter(|hole| hole.from < at && at < hole.to) {
            self.fill(from, at);
            self.put(Hole::new(from, at, None));
            debug_assert!(
                self.covering(at).is_some_and(|rest| rest.to == hole.to),
                "the rest is a hole still"
            );
        }
    }

    /// Notes that the batches behind `hole`, up to `end`, have moved to the beginning of a file of their own.
    pub(crate) fn divide_file(&mut self, hole: Hole, end: Offset) {
        for later in self.0.iter_mut().filter(|later| hole.from <= later.from && later.from < end) {
            later.resume =
                later.resume.zip(hole.resume).map(|(at, by)| at - by).filter(|_| later.from != hole.from);
        }
    }

    /// Removes the holes of files that end at or below `to`, because these files are gone. In the first
    /// remaining file all holes are kept, even below the log start: a walk through the file has to know its
    /// bad bytes.
    pub(crate) fn trim_files(&mut self, to: Offset) {
        self.0.retain(|hole| hole.to > to);
    }

    /// Notes that the log now ends at `to`.
    pub(crate) fn truncate_tail(&mut self, to: Offset) {
        self.0.retain(|hole| hole.from < to);
        if let Some(hole) = self.0.last_mut().filter(|hole| hole.to > to) {
            (hole.to, hole.resume) = (to, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hole(from: u64, to: u64) -> Hole {
        Hole::new(Offset::new(from).unwrap(), Offset::new(to).unwrap(), None)
    }

    fn shown(holes: &Holes) -> Vec<(u64, u64)> {
        holes.iter().map(|hole| (hole.from.get(), hole.to.get())).collect()
    }

    #[test]
    fn holes_are_kept_in_order_and_go_with_what_they_lay_in() {
        let o = |n| Offset::new(n).unwrap();
        let mut holes = Holes::default();
        for (from, to) in [(50, 60), (10, 20), (30, 30), (55, 70)] {
            holes.put(hole(from, to));
        }
        assert_eq!(shown(&holes), [(10, 20), (55, 70)]);
        for (offset, found) in [(9, None), (10, Some(10)), (19, Some(10)), (20, None), (69, Some(55))] {
            assert_eq!(holes.covering(o(offset)).map(|hole| hole.from.get()), found, "{offset}");
        }
        holes.fill(o(10), o(15));
        assert_eq!(shown(&holes), [(15, 20), (55, 70)]);
        holes.trim_files(o(17));
        holes.truncate_tail(o(60));
        assert_eq!(shown(&holes), [(15, 20), (55, 60)]);
        holes.fill(o(15), o(20));
        holes.truncate_tail(o(55));
        assert!(shown(&holes).is_empty());
    }
}

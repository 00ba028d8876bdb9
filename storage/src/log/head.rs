//! Deletes the first batches of the oldest segment, sealed or active, and frees their blocks.
//!
//! Segments are small beside the size limit of their log, so most deletions take whole segments. A [`Cut`] is for the
//! rest: the limit was lowered, an earlier version wrote the segment, room is short, or a trim has moved the log start into the
//! segment. It needs no block and no inode.
//!
//! 1. A [`HeadSearch`] finds the first batch that stays. It reads, so a job does it.
//! 2. The log moves its start there, and notes the cut in its checkpoint.
//! 3. The blocks are freed when that checkpoint is durable.

use std::ops::ControlFlow;

use plimsoll_proto::ids::{Offset, PartitionId};

use super::limits::Overrun;
use super::segments::read::walk_over;
use super::{CheckpointFile, Fit, Holes, Segments};
use crate::fs::{Disk, DiskError, OpenMode};
use crate::segment::{
    Cut, Expect, FileKind, IndexKind, WalkEnd, WalkedBatch, if_readable, load_index, path_of,
};
use crate::space::reclaim::{Deletion, ReclaimReason, SegmentFacts};

/// As the position of a [`WantedCut`]: only the log start ends the search.
const AT_LOG_START: u64 = u64::MAX;

/// The cut that the size limit or the log start asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct WantedCut {
    from: Cut,
    /// The bytes before this position lie beyond the limit.
    position: u64,
    fit: Fit,
    deletable_end: Offset,
}

/// A search for the first batch that stays, on any thread.
pub(crate) struct HeadSearch {
    partition: PartitionId,
    /// Tells the log from a later one with the same name.
    checkpoint: CheckpointFile,
    cuts: u64,
    dir: String,
    holes: Holes,
    size: u64,
    aim: WantedCut,
    /// Records from this offset on stay.
    bound: Offset,
    found: Cut,
    /// False until it has run without an error.
    is_complete: bool,
}

impl HeadSearch {
    /// The search that a size limit would begin if `bytes` of this segment lay beyond it, and room were short.
    pub(super) fn supposing(
        segments: &Segments,
        checkpoint: &CheckpointFile,
        segment: &SegmentFacts,
        bytes: u64,
    ) -> Self {
        let (from, bound) = (segments.cut_of(segment.base_offset), segment.end_offset);
        Self {
            partition: segments.id(),
            checkpoint: checkpoint.clone(),
            cuts: segments.cuts().count(),
            dir: segments.dir().to_owned(),
            holes: segments.holes().clone(),
            size: from.position + segment.record_bytes,
            aim: WantedCut { from, position: from.position + bytes, fit: Fit::Within, deletable_end: bound },
            bound,
            found: from,
            is_complete: false,
        }
    }

    /// The first offset that stays, and the bytes before it. `None` if the search has ended before its aim.
    pub(crate) fn reached(&self) -> Option<(Offset, u64)> {
        let Cut { offset, position, .. } = self.found;
        (position >= self.aim.position).then(|| (offset, position - self.aim.from.position))
    }

    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    pub(crate) fn is_of(&self, checkpoint: &CheckpointFile) -> bool {
        self.checkpoint.is_same(checkpoint)
    }

    /// The place at which the segment should begin.
    pub(super) fn found(&self) -> Cut {
        self.found
    }

    /// Blocks for as long as the disk takes. Ends early at damage that the log does not know yet.
    pub(crate) fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        let WantedCut { from, position, fit, .. } = self.aim;
        let file = disk.open(&path_of(&self.dir, from.base, FileKind::Log), OpenMode::Read)?;
        let index = if_readable(load_index(disk, &self.dir, from.base, FileKind::Index, IndexKind::Offsets))?;
        let near = index.unwrap_or_default().up_to(self.bound.get(), position);
        let near = near.filter(|(_, at)| (from.position..self.size).contains(at));
        let near = near.and_then(|(offset, position)| {
            Some(Expect { position, offset: Offset::new(offset).ok()?, ..from.begin() })
        });
        let stays = |batch: &WalkedBatch| {
            let is_within = match fit {
                Fit::Loose | Fit::Close => batch.end_position() > position,
                Fit::Within => batch.position >= position,
            };
            if is_within || batch.header.end_offset() > self.bound {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        let walk = |start| walk_over(&self.holes, &*file, start, self.size, stays);
        let end = match near.map(walk).transpose()? {
            Some(good @ WalkEnd::Good(_)) => good,
            // The index may be wrong. The log itself decides.
            Some(WalkEnd::Bad(_)) | None => walk(from.begin())?,
        };
        let (WalkEnd::Good(at) | WalkEnd::Bad(at)) = end;
        // The walk skips a hole without asking whether its records stay.
        if at.offset <= self.bound && (at.position <= position || fit == Fit::Within) {
            self.found = Cut { offset: at.offset, position: at.position, ..from };
        }
        self.is_complete = true;
        Ok(())
    }

    /// The deletion that the search has found.
    pub(crate) fn deletion(&self) -> Deletion {
        Deletion {
            partition: self.partition,
            base_offset: self.aim.from.offset,
            end_offset: self.found.offset,
            bytes: self.found.freed_bytes() - self.aim.from.freed_bytes(),
            reason: ReclaimReason::Size,
        }
    }
}

/// The progress of the cuts in one log.
#[derive(Clone, Debug)]
pub(super) struct Head {
    /// The blocks before the cut may still be allocated.
    must_free: bool,
    /// The last search found nothing to delete. It is not repeated while the log stays the same.
    fruitless: Option<WantedCut>,
    /// No whole batch is left before this log start.
    bare_start: Offset,
}

impl Head {
    /// The state after a cut. Also that after a start: the last run may have ended between the checkpoint and the freeing.
    pub(super) const UNFREED: Self = Self { must_free: true, fruitless: None, bare_start: Offset::ZERO };

    pub(super) fn must_free(&self) -> bool {
        self.must_free
    }

    pub(super) fn freed(&mut self) {
        self.must_free = false;
    }

    pub(super) fn allow_search(&mut self) {
        self.fruitless = None;
    }

    fn aim(&self, log: Overrun<'_>, fit: Fit) -> Option<WantedCut> {
        let segments = log.segments;
        let (base, end, _) = segments.first_file()?;
        let from = segments.cut_of(base);
        let aim = if from.offset.max(self.bare_start) < log.log_start && log.log_start < end {
            WantedCut { from, position: AT_LOG_START, fit, deletable_end: log.log_start }
        } else {
            let bytes = log.bytes_to_cut(fit).filter(|bytes| *bytes == log.surplus_bytes())?;
            WantedCut { from, position: from.position + bytes, fit, deletable_end: log.deletable_end() }
        };
        // A repair may be writing the file, or may have put it before the segment that has the log's one cut.
        let is_repaired = segments.growing().is_some() || segments.cut().is_some_and(|cut| cut != from);
        (!is_repaired && from.offset < aim.deletable_end && self.fruitless != Some(aim)).then_some(aim)
    }

    pub(super) fn wants_cut(&self, log: Overrun<'_>, fit: Fit) -> bool {
        self.aim(log, fit).is_some()
    }

    pub(super) fn begin_search(
        &self,
        (log, checkpoint): (Overrun<'_>, &CheckpointFile),
        fit: Fit,
        replicated_to: Option<Offset>,
    ) -> Option<HeadSearch> {
        let (aim, segments) = (self.aim(log, fit)?, log.segments);
        Some(HeadSearch {
            partition: segments.id(),
            checkpoint: checkpoint.clone(),
            cuts: segments.cuts().count(),
            dir: segments.dir().to_owned(),
            holes: segments.holes().clone(),
            size: segments.first_file()?.2,
            aim,
            bound: replicated_to
                .map_or(aim.deletable_end, |end| end.max(log.log_start).min(aim.deletable_end)),
            found: aim.from,
            is_complete: false,
        })
    }

    pub(super) fn end_search(&mut self, log: Overrun<'_>, search: &HeadSearch) -> Option<Offset> {
        if search.found == search.aim.from {
            self.fruitless = Some(search.aim);
            if search.is_complete && search.aim.position == AT_LOG_START {
                self.bare_start = search.bound;
            }
            return None;
        }
        let (base, end, _) = log.segments.first_file()?;
        let is_same =
            log.segments.cuts().count() == search.cuts && log.segments.cut_of(base) == search.aim.from;
        // The limit may have been raised meanwhile, or a group may have gone back.
        let is_wanted = search.aim.from.position + log.surplus_bytes() >= search.aim.position;
        let deletable_end = if is_wanted { log.deletable_end().max(log.log_start) } else { log.log_start };
        (is_same && search.found.offset <= end.min(deletable_end)).then_some(end)
    }
}

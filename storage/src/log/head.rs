//! Deletes the first batches of the oldest segment, sealed or active, and frees their blocks.
//!
//! Segments are small beside the size limit of their log, so most deletions take whole segments. A [`Cut`] is for the
//! rest: the limit was lowered, an earlier version wrote the segment, or room is short. It needs no block and no inode.
//!
//! 1. A [`HeadSearch`] finds the first batch that stays. It reads, so an errand does it.
//! 2. The log moves its start there, and notes the cut in its checkpoint.
//! 3. The blocks are freed when that checkpoint is durable.

use std::ops::ControlFlow;

use plimsoll_proto::ids::{Offset, PartitionId};

use super::read::walk_over;
use super::removal::{Removal, What, free_head};
use super::{CheckpointFile, Env, Fit, Holes, PartitionLog, TrimmedBy};
use crate::fs::{Disk, DiskError, OpenMode};
use crate::segment::{Cut, Expect, FileKind, Found, IndexKind, WalkEnd, if_readable, load_index, path_of};
use crate::space::reclaim::{Deletion, ReclaimReason};

/// State of the oldest segment of a log.
#[derive(Clone, Debug)]
pub(super) struct Head {
    /// The last cut. Its segment may be gone; no later one gets the same base offset.
    cut: Option<Cut>,
    /// The blocks before the cut may still be allocated.
    must_free: bool,
    /// The last search found nothing to delete. It is not repeated while the log stays the same.
    fruitless: Option<Aim>,
}

impl Head {
    /// The last run may have ended between the checkpoint and the freeing.
    pub(super) fn recovered(cut: Option<Cut>) -> Self {
        Self { cut, must_free: true, fruitless: None }
    }
}

/// The cut that the size limit asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Aim {
    from: Cut,
    /// The bytes before this position lie beyond the limit.
    position: u64,
    fit: Fit,
    high_watermark: Offset,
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
    aim: Aim,
    /// Records from this offset on stay.
    bound: Offset,
    found: Cut,
}

impl HeadSearch {
    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    pub(crate) fn is_of(&self, log: &PartitionLog) -> bool {
        self.checkpoint.is_same(&log.checkpoint)
    }

    /// Blocks for as long as the disk takes. Ends early at damage that the log does not know yet.
    pub(crate) fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        let Aim { from, position, fit, .. } = self.aim;
        let file = disk.open(&path_of(&self.dir, from.base, FileKind::Log), OpenMode::Read)?;
        let index = if_readable(load_index(disk, &self.dir, from.base, FileKind::Index, IndexKind::Offsets))?;
        let near = index.unwrap_or_default().up_to(self.bound.get(), position);
        let near = near.filter(|(_, at)| (from.position..self.size).contains(at));
        let near = near.and_then(|(offset, position)| {
            Some(Expect { position, offset: Offset::new(offset).ok()?, ..from.begin() })
        });
        let stays = |batch: &Found| {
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

impl PartitionLog {
    /// Returns the place at which the batches of the segment at `base` begin.
    pub(crate) fn cut_of(&self, base: Offset) -> Cut {
        Cut::of(base, self.head.cut)
    }

    /// The cut, while its segment exists.
    pub(super) fn cut(&self) -> Option<Cut> {
        self.head.cut.filter(|cut| self.sums.has_cut || self.active.base_offset == cut.base)
    }

    /// Base offset, end offset and length of the oldest segment. `None` if it has no file.
    fn first_file(&self) -> Option<(Offset, Offset, u64)> {
        match self.sealed.front() {
            Some(first) => {
                (!first.missing).then_some((first.base_offset, first.end_offset, first.size_bytes))
            }
            None => {
                let active = &self.active;
                (!active.is_absent()).then_some((active.base_offset, active.end_offset, active.size))
            }
        }
    }

    fn aim(&self, fit: Fit) -> Option<Aim> {
        let bytes = self.bytes_to_cut(fit).filter(|bytes| *bytes == self.surplus_bytes())?;
        let from = self.cut_of(self.first_file()?.0);
        let aim = Aim { from, position: from.position + bytes, fit, high_watermark: self.high_watermark };
        // A repair may be writing the file, or may have put it before the segment that has the log's one cut.
        let is_repaired = self.growing.is_some() || self.cut().is_some_and(|cut| cut != from);
        let is_possible = !is_repaired && from.offset < self.high_watermark;
        (is_possible && self.head.fruitless != Some(aim)).then_some(aim)
    }

    /// True if a part of the oldest segment should be deleted now.
    pub(crate) fn wants_cut(&self, fit: Fit) -> bool {
        self.aim(fit).is_some()
    }

    /// Begins the search for a cut. Records at or above `replicated_to` or the high watermark stay.
    pub(crate) fn begin_search(&self, fit: Fit, replicated_to: Option<Offset>) -> Option<HeadSearch> {
        let aim = self.aim(fit)?;
        Some(HeadSearch {
            partition: self.id,
            checkpoint: self.checkpoint.clone(),
            cuts: self.cuts.count(),
            dir: self.dir.clone(),
            holes: self.holes.clone(),
            size: self.first_file()?.2,
            aim,
            bound: replicated_to.map_or(self.high_watermark, |end| end.min(self.high_watermark)),
            found: aim.from,
        })
    }

    /// Lets the next search begin, even if the log has not changed. The last one may have met an error.
    pub(crate) fn allow_search(&mut self) {
        self.head.fruitless = None;
    }

    /// Takes the result of a search. Returns the end of the oldest segment if the search has found batches to delete,
    /// and the segment still has them at that place.
    pub(crate) fn end_search(&mut self, search: &HeadSearch) -> Option<Offset> {
        if search.found == search.aim.from {
            self.head.fruitless = Some(search.aim);
            return None;
        }
        let (base, end, _) = self.first_file()?;
        let is_same = self.cuts.count() == search.cuts && self.cut_of(base) == search.aim.from;
        // The limit may have been raised meanwhile.
        let is_wanted = search.aim.from.position + self.surplus_bytes() >= search.aim.position;
        (is_same && is_wanted && search.found.offset <= end).then_some(end)
    }

    /// Deletes the batches that a search has found, after [`Self::end_search`]. Some batches of the segment must stay.
    ///
    /// # Errors
    /// The error of the disk. The log start has moved nevertheless.
    pub(crate) fn cut_head(&mut self, env: &mut Env<'_>, search: &HeadSearch) -> Result<(), DiskError> {
        let cut = search.found;
        assert!(
            cut.base < cut.offset && cut.offset <= self.high_watermark,
            "a cut deletes committed records"
        );
        if cut.offset > self.log_start {
            (self.log_start, self.trimmed_by) = (cut.offset, Some(TrimmedBy::Size));
            self.epochs.trim_head(cut.offset);
        }
        self.holes.trim_files(cut.offset);
        self.head = Head { cut: Some(cut), must_free: true, fruitless: None };
        self.sum_up();
        self.free_cut(env, search.deletion().bytes)
    }

    /// True if [`Self::free_cut`] has work that it can do now.
    pub(crate) fn must_free_cut(&self) -> bool {
        self.head.must_free && !self.start_unnoted && self.cut().is_some()
    }

    /// Notes the cut in the checkpoint, and then frees the blocks before it, of which `bytes` count as taken.
    pub(crate) fn free_cut(&mut self, env: &mut Env<'_>, bytes: u64) -> Result<(), DiskError> {
        let Some(cut) = self.cut() else { return Ok(()) };
        self.changed = true;
        self.note_log_start(env)?;
        if self.start_unnoted {
            // Without the checkpoint, the next start would take the zeros for damage.
            return Ok(());
        }
        self.head.must_free = false;
        let Some(removals) = env.removals.as_deref_mut() else { return free_head(env.disk, &self.dir, cut) };
        let (partition, checkpoint, dir) = (self.id, self.checkpoint.clone(), self.dir.clone());
        removals.push(Removal { partition, checkpoint, dir, what: What::Head(cut), bytes });
        Ok(())
    }
}

//! The segment files of a log: the records that they hold, the ranges that they lack, and the space that they take.
//!
//! ```text
//!   [ cut | sealed ][ missing ][ sealed ][ active, then preallocated blocks )
//! ```
//!
//! The segments know nothing of commits, epochs, producers or the checkpoint.

pub(super) mod cold;
mod directory;
mod held;
pub(super) mod range;
pub(super) mod read;
pub(super) mod refill;
pub(super) mod replace;
pub(super) mod shorten;
pub(super) mod write;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId};

use super::times::{UNKNOWN, since};
use super::{Cuts, Holes};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::segment::{ActiveSegment, Cut, FileKind, SealedSegment, path_of};
use crate::slots::SlotFile;
use crate::space::SegmentFacts;
pub(super) use directory::Directory;

#[derive(Clone)]
pub(crate) struct Segments {
    id: PartitionId,
    dir: Directory,
    sealed: VecDeque<SealedSegment>,
    active: ActiveSegment,
    /// The active segment has no file of the right name. The next append creates a new segment.
    must_roll: bool,
    /// The last cut. Its segment may be gone; no later one gets the same base offset.
    cut: Option<Cut>,
    /// Offsets that should be in the files but can't be read.
    holes: Holes,
    /// A new file that fills a hole from its beginning and is not complete yet.
    growing: Option<ActiveSegment>,
    /// Bytes that the active segment keeps allocated for markers. `None` if the log has had no transaction lately.
    held: Option<u64>,
    sums: Sums,
    hints: range::Hints,
    cuts: Cuts,
}

/// Totals over the sealed segments, kept so that an append does not have to add them up.
#[derive(Clone, Copy, Debug, Default)]
struct Sums {
    data_bytes: u64,
    disk_bytes: u64,
    unused_bytes: u64,
    /// The first batches of a sealed segment are deleted.
    has_cut: bool,
}

impl Segments {
    pub(crate) fn new(
        (id, dir): (PartitionId, String),
        (sealed, active): (VecDeque<SealedSegment>, ActiveSegment),
        (cut, holes): (Option<Cut>, Holes),
        must_roll: bool,
    ) -> Self {
        let (dir, sums, hints, cuts) =
            (Directory::new(dir), Sums::default(), range::Hints::default(), Cuts::default());
        let mut segments = Self {
            id,
            dir,
            sealed,
            active,
            must_roll,
            cut,
            holes,
            growing: None,
            held: None,
            sums,
            hints,
            cuts,
        };
        segments.sum_up();
        segments
    }

    pub(super) fn id(&self) -> PartitionId {
        self.id
    }

    /// Path of the directory.
    pub(super) fn dir(&self) -> &str {
        self.dir.path()
    }

    pub(super) fn directory(&mut self) -> &mut Directory {
        &mut self.dir
    }

    /// Path of the file with the batches of the segment at `base`.
    pub(super) fn path(&self, base: Offset) -> String {
        path_of(self.dir(), base, FileKind::Log)
    }

    /// Offset behind the last record.
    pub(super) fn end(&self) -> Offset {
        self.active.end_offset
    }

    pub(crate) fn sealed(&self) -> &VecDeque<SealedSegment> {
        &self.sealed
    }

    pub(crate) fn active(&self) -> &ActiveSegment {
        &self.active
    }

    pub(super) fn active_file(&mut self, disk: &dyn Disk) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.active.file(disk, self.dir.path())
    }

    /// Closes the file for appending; the next append opens it again.
    pub(super) fn close_file(&mut self) {
        self.active.close();
    }

    pub(crate) fn holes(&self) -> &Holes {
        &self.holes
    }

    pub(super) fn cuts(&self) -> &Cuts {
        &self.cuts
    }

    /// Base offset of the file that a repair is writing.
    pub(super) fn growing(&self) -> Option<Offset> {
        self.growing.as_ref().map(|growing| growing.base_offset)
    }

    /// The sealed segment that contains `offset`, and its index.
    fn segment_at(&self, offset: Offset) -> Option<(usize, SealedSegment)> {
        let at = self.sealed.partition_point(|s| s.end_offset <= offset);
        Some((at, *self.sealed.get(at)?))
    }

    /// True if the hole at `offset` lies within an existing file. Filling it then needs no space.
    pub(crate) fn is_hole_in_file(&self, offset: Offset) -> bool {
        self.holes.covering(offset).is_some() && !self.segment_at(offset).is_some_and(|(_, s)| s.missing)
    }

    /// Returns the place at which the batches of the segment at `base` begin.
    pub(crate) fn cut_of(&self, base: Offset) -> Cut {
        Cut::of(base, self.cut)
    }

    /// The cut, while its segment exists.
    pub(super) fn cut(&self) -> Option<Cut> {
        self.cut.filter(|cut| self.sums.has_cut || self.active.base_offset == cut.base)
    }

    /// Base offset, end offset and length of the oldest segment. `None` if it has no file.
    pub(super) fn first_file(&self) -> Option<(Offset, Offset, u64)> {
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

    /// All segments, oldest first, with their ages at `now_ms`.
    pub(crate) fn facts(&self, now_ms: u64) -> impl Iterator<Item = SegmentFacts> + '_ {
        let age = move |at_ms| Duration::from_millis(since(at_ms, now_ms));
        let sealed = self.sealed.iter().map(move |s| SegmentFacts {
            base_offset: s.base_offset,
            end_offset: s.end_offset,
            bytes: s.disk_bytes().saturating_sub(s.unused_bytes),
            record_bytes: s.size_bytes,
            last_append_age: age(s.last_append_ms),
            sealed: true,
        });
        let active = SegmentFacts {
            base_offset: self.active.base_offset,
            end_offset: if self.active.size == 0 { self.active.base_offset } else { self.active.end_offset },
            bytes: self.active.disk_bytes() - self.active.preallocated(),
            record_bytes: self.active.size,
            last_append_age: age(self.active.last_append_ms),
            sealed: false,
        };
        sealed.chain([active]).map(|whole| {
            let cut = self.cut_of(whole.base_offset);
            SegmentFacts {
                bytes: whole.bytes.saturating_sub(cut.freed_bytes()),
                record_bytes: whole.record_bytes.saturating_sub(cut.position),
                ..whole
            }
        })
    }

    /// Size of the batches from `offset` on. Between two known positions, all records count as equally large.
    pub(crate) fn bytes_from(&self, offset: Offset) -> u64 {
        let share = |bytes: u64, from: u64, to: Offset| {
            let (all, behind) = (to.get().saturating_sub(from), to.get().saturating_sub(offset.get()));
            let share = (u128::from(bytes) * u128::from(behind.min(all))).checked_div(all.into());
            share.map_or(0, |share| u64::try_from(share).expect("at most all of them"))
        };
        let active = &self.active;
        let (from, position) = active.index.floor(offset.get()).unwrap_or((active.base_offset.get(), 0));
        let sealed = self.sealed.iter().rev().take_while(|segment| segment.end_offset > offset);
        sealed.map(|it| share(it.size_bytes, it.base_offset.get(), it.end_offset)).sum::<u64>()
            + share(active.size.saturating_sub(position), from, active.end_offset)
    }

    /// Cluster time from which the age of the record at `offset` counts, if it is known.
    pub(crate) fn appended_ms(&self, offset: Offset) -> Option<u64> {
        let sealed = self.sealed.get(self.sealed.partition_point(|s| s.end_offset <= offset));
        Some(sealed.map_or(self.active.last_append_ms, |s| s.last_append_ms))
            .filter(|at_ms| *at_ms != UNKNOWN)
    }

    /// Corrects append times that lie after `now_ms`. Such times were noted by a wrong clock or without one.
    /// A record was appended no later than the records behind it, and no later than now. Returns true if the time of the
    /// active segment has changed.
    pub(super) fn bound_times(&mut self, now_ms: u64) -> bool {
        let active = &mut self.active;
        let is_changed = active.last_append_ms > now_ms;
        active.last_append_ms = active.last_append_ms.min(now_ms);
        active.first_append_ms = active.first_append_ms.map(|at_ms| at_ms.min(now_ms));
        let mut next_ms = active.last_append_ms;
        for segment in self.sealed.iter_mut().rev() {
            if segment.last_append_ms > now_ms {
                segment.last_append_ms = next_ms;
            }
            next_ms = segment.last_append_ms;
        }
        is_changed
    }
}

/// Space.
impl Segments {
    /// Bytes of the disk that the log occupies, its small files included.
    pub(crate) fn disk_bytes(&self) -> u64 {
        const SMALL_FILES: u64 = SlotFile::DISK_BYTES + 2 * crate::segment::BLOCK_BYTES;
        let freed = self.cut().map_or(0, Cut::freed_bytes);
        (self.sums.disk_bytes + self.active.disk_bytes()).saturating_sub(freed) + SMALL_FILES
    }

    /// Bytes of all batches that the files hold.
    pub(crate) fn record_bytes(&self) -> u64 {
        (self.sums.data_bytes + self.active.size).saturating_sub(self.cut().map_or(0, |cut| cut.position))
    }

    /// Updates the totals. Must be called after each change of the sealed segments.
    fn sum_up(&mut self) {
        self.sums = Sums {
            data_bytes: self.sealed.iter().map(|s| s.size_bytes).sum(),
            disk_bytes: self.sealed.iter().map(SealedSegment::disk_bytes).sum(),
            unused_bytes: self.sealed.iter().map(|s| s.unused_bytes).sum(),
            has_cut: self.sealed.iter().any(|s| !s.missing && self.cut_of(s.base_offset).position > 0),
        };
    }

    pub(crate) fn preallocated(&self) -> u64 {
        self.sums.unused_bytes + if self.holds_room() { 0 } else { self.active.preallocated() }
    }

    /// Frees the unused blocks of all segments, except the room for markers. Needs no space.
    ///
    /// A roll leaves the unused blocks of a sealed segment to its sync, because freeing them waits for writes in progress. Until
    /// then they count as preallocation: as free space that the log gives back when room gets short.
    pub(super) fn give_back(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.give_back_sealed(disk)?;
        if (self.holds_room() || self.active.preallocated() == 0) && !self.active.is_torn() {
            return Ok(());
        }
        let file = self.active_file(disk)?;
        self.active.give_back(&*file)?;
        self.hold_room_again(disk)
    }

    fn give_back_sealed(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if self.sums.unused_bytes == 0 {
            return Ok(());
        }
        let dir = self.dir.path();
        let free = |segment: &mut SealedSegment| {
            match disk.open(&path_of(dir, segment.base_offset, FileKind::Log), OpenMode::Write) {
                Err(DiskError::NotFound { .. }) => {}
                file => file?.set_len(segment.size_bytes)?,
            }
            segment.unused_bytes = 0;
            Ok(())
        };
        let freed = self.sealed.iter_mut().filter(|segment| segment.unused_bytes > 0).try_for_each(free);
        self.sum_up();
        freed
    }

    /// Notes that a sync has freed the unused blocks of the segments that begin at these offsets.
    pub(super) fn gave_back(&mut self, bases: &[Offset]) {
        if self.sums.unused_bytes > 0 && !bases.is_empty() {
            let freed = self.sealed.iter_mut().filter(|segment| bases.contains(&segment.base_offset));
            freed.for_each(|segment| segment.unused_bytes = 0);
            self.sum_up();
        }
    }

    /// The sealed segments that have unused blocks.
    pub(super) fn with_unused_blocks(&self) -> impl Iterator<Item = &SealedSegment> {
        let searched = if self.sums.unused_bytes > 0 { self.sealed.len() } else { 0 };
        self.sealed.iter().take(searched).filter(|segment| segment.unused_bytes > 0)
    }
}

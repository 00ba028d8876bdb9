//! The three files into which a pass writes its next segment.
//!
//! They belong to the physical reserve of a volume with compacted logs. They are created and allocated ahead, so a pass can take
//! its first step on a disk without a free block or inode. A crash leaves nothing else behind, and the next pass overwrites them.

use plimsoll_proto::batch::{self, BatchHeader};
use plimsoll_proto::ids::{LeaderEpoch, Offset};

use super::audit::require;
use super::rules::{Fate, Verdict};
use super::scan::Stop;
use super::wide;
use crate::fs::{Disk, DiskError, DiskFile, OpenMode, unless_full};
use crate::segment::{
    ActiveSegment, BLOCK_BYTES, FileKind, IndexFile, IndexKind, Seal, SealedSegment, WalkedBatch,
    whole_blocks,
};
use crate::space::SpareFiles;
use crate::space::reserve::RESERVE_DIR;
use crate::space::spare::SpareKind;

const PREFIX: &str = "cleaning-";
/// Enough for the largest batch that a topic takes by default, with deadlines.
const RESERVED_BYTES_MAX: u64 = 2 << 20;
const WRITE_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct Workspace {
    /// Part of the names. The names of files that became a segment are not used again, because their rename may be put off.
    /// `None` until the directory was searched.
    number: Option<u64>,
    /// Allocated bytes of each file, in the order of [`FileKind::ALL`]. `None` if it does not exist.
    files: [Option<u64>; 3],
    /// True if the files were not touched since they got all their blocks.
    is_ready: bool,
}

/// Bytes that the file for the batches keeps allocated on a volume of this size.
fn reserved_bytes(capacity_bytes: u64) -> u64 {
    whole_blocks((capacity_bytes / 64).clamp(SpareKind::Segment.allocated_bytes(), RESERVED_BYTES_MAX))
}

impl Workspace {
    pub(super) fn path(&self, kind: FileKind) -> String {
        format!("{RESERVE_DIR}/{PREFIX}{}.{}", self.number.unwrap_or(0), kind.extension())
    }

    /// Bytes of the disk that the files take.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.iter().flatten().sum()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// True if there may be files to remove.
    pub(crate) fn may_exist(&self) -> bool {
        self.number.is_none() || self.files.iter().any(Option::is_some)
    }

    /// Bytes of batches that fit without a new block. `None` if a file is missing.
    pub(super) fn room(&self) -> Option<u64> {
        self.files[0].filter(|_| self.files.iter().all(Option::is_some))
    }

    fn find(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if self.number.is_none() {
            self.number = Some(last_number(disk)?);
        }
        Ok(())
    }

    /// Creates and allocates the files as far as there is room.
    pub(crate) fn provide(&mut self, disk: &dyn Disk, capacity_bytes: u64) -> Result<(), DiskError> {
        if self.is_ready {
            return Ok(());
        }
        self.find(disk)?;
        let wanted = [reserved_bytes(capacity_bytes), BLOCK_BYTES, BLOCK_BYTES];
        // The indexes come first, because no segment can do without their blocks.
        for at in (0..3).rev() {
            self.files[at] = provide_file(disk, &self.path(FileKind::ALL[at]), wanted[at])?;
        }
        disk.sync_dir(RESERVE_DIR)?;
        let has_blocks = |(bytes, wanted): (&Option<u64>, u64)| {
            bytes.is_some_and(|bytes| bytes >= wanted || !disk.reserves())
        };
        self.is_ready = self.files.iter().zip(wanted).all(has_blocks);
        Ok(())
    }

    /// Replaces the files that lack blocks with spare files. Returns true if it has replaced one.
    pub(crate) fn take_spares(
        &mut self,
        disk: &dyn Disk,
        spares: &mut SpareFiles,
    ) -> Result<bool, DiskError> {
        let mut has_taken = false;
        for (at, kind) in [SpareKind::Segment, SpareKind::Index, SpareKind::Index].into_iter().enumerate() {
            let least = if kind == SpareKind::Index { BLOCK_BYTES } else { kind.allocated_bytes() };
            let lacks = self.files[at].is_none_or(|bytes| bytes < least && disk.reserves());
            if lacks && self.number.is_some() && spares.available(kind) > 0 {
                let path = self.path(FileKind::ALL[at]);
                (self.files[at], self.is_ready) = (None, false);
                remove(disk, &path)?;
                self.files[at] = spares.take(disk, kind, &path)?.map(|_| kind.allocated_bytes());
                has_taken |= self.files[at].is_some();
            }
        }
        Ok(has_taken)
    }

    /// Removes the files, because the volume has no compacted log any more.
    pub(crate) fn remove(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.is_ready = false;
        self.find(disk)?;
        FileKind::ALL.into_iter().try_for_each(|kind| remove(disk, &self.path(kind)))?;
        self.files = [None; 3];
        Ok(())
    }

    /// Must be called when the files have got the names of a segment.
    pub(super) fn handed_over(&mut self) {
        *self = Self { number: self.number.map(|number| number + 1), ..Self::default() };
    }

    /// Begins a segment at `base`, and allocates `bytes` for it.
    pub(super) fn begin(&mut self, disk: &dyn Disk, base: Offset, bytes: u64) -> Result<Output, DiskError> {
        self.is_ready = false;
        let file = disk.open(&self.path(FileKind::Log), OpenMode::Write)?;
        let allocated = whole_blocks(bytes);
        file.allocate(0, allocated)?;
        self.files[0] = self.files[0].max(Some(allocated));
        let segment = ActiveSegment::new(base, base, 0, 0);
        Ok(Output {
            file,
            segment,
            likely_bytes: bytes,
            allocated,
            written: 0,
            buffer: Vec::new(),
            gap: None,
        })
    }
}

/// Returns the number of the files that an earlier run has left. Removes all older ones.
fn last_number(disk: &dyn Disk) -> Result<u64, DiskError> {
    let number_of = |name: &str| name.strip_prefix(PREFIX)?.split_once('.')?.0.parse::<u32>().ok();
    let entries = match disk.list(RESERVE_DIR) {
        Err(DiskError::NotFound { .. }) => {
            return disk.create_dir(RESERVE_DIR).and_then(|()| disk.sync_dir("")).map(|()| 0);
        }
        entries => entries?,
    };
    let last = entries.iter().filter_map(|entry| number_of(&entry.name)).max().unwrap_or(0);
    for entry in entries.iter().filter(|entry| number_of(&entry.name).is_some_and(|number| number < last)) {
        remove(disk, &format!("{RESERVE_DIR}/{}", entry.name))?;
    }
    Ok(last.into())
}

fn remove(disk: &dyn Disk, path: &str) -> Result<(), DiskError> {
    match disk.remove_file(path) {
        Err(DiskError::NotFound { .. }) => Ok(()),
        other => other,
    }
}

/// Returns the allocated bytes of the file, or `None` if there is no room to create it.
fn provide_file(disk: &dyn Disk, path: &str, wanted: u64) -> Result<Option<u64>, DiskError> {
    let file = match disk.open(path, OpenMode::Write) {
        Err(DiskError::NotFound { .. }) => disk.open(path, OpenMode::CreateNew),
        file => file,
    };
    let file = match file {
        Err(DiskError::OutOfSpace { .. }) => return Ok(None),
        file => file?,
    };
    if file.allocated_bytes()? > 2 * wanted {
        // A step that did not end has left this.
        unless_full(file.set_len(0))?;
    }
    let mut bytes = wanted;
    while bytes >= BLOCK_BYTES {
        match file.allocate(0, bytes) {
            Err(DiskError::OutOfSpace { .. }) => bytes = bytes / 2 / BLOCK_BYTES * BLOCK_BYTES,
            other => {
                other?;
                break;
            }
        }
    }
    file.allocated_bytes().map(Some)
}

/// Removed offsets that are not written yet.
#[derive(Clone, Copy)]
struct Gap {
    from: Offset,
    to: Offset,
    epoch: LeaderEpoch,
}

/// A segment that is being written.
pub(super) struct Output {
    file: Box<dyn DiskFile>,
    /// Counts the batches, and builds the indexes.
    segment: ActiveSegment,
    likely_bytes: u64,
    allocated: u64,
    written: u64,
    buffer: Vec<u8>,
    gap: Option<Gap>,
}

impl Output {
    /// Adds what stays of the next batch.
    pub(super) fn push(
        &mut self,
        found: &WalkedBatch,
        bytes: &[u8],
        verdict: Verdict<'_>,
    ) -> Result<(), Stop> {
        let (from, to, epoch) = (found.header.base_offset, found.header.end_offset(), found.epoch);
        require(from == self.gap.map_or(self.segment.end_offset, |gap| gap.to), from, "leave offsets out")?;
        let goes = matches!(verdict.fate, Fate::Goes);
        // Followers learn from the batches where each leader epoch begins.
        let joins = |gap: &&mut Gap| goes && gap.epoch == epoch && to.distance_from(gap.from) <= 1 << 31;
        if let Some(gap) = self.gap.as_mut().filter(joins) {
            gap.to = to;
            return Ok(());
        }
        self.end_gap();
        if goes {
            self.gap = Some(Gap { from, to, epoch });
        } else {
            let at = self.buffer.len();
            verdict.write(&found.header, bytes, &mut self.buffer).map_err(|_| Stop::Unreadable(from))?;
            self.count(at);
        }
        if self.buffer.len() >= WRITE_BYTES { Ok(self.write()?) } else { Ok(()) }
    }

    fn end_gap(&mut self) {
        if let Some(Gap { from, to, epoch }) = self.gap.take() {
            let at = self.buffer.len();
            self.buffer.extend_from_slice(
                &batch::gap(from, to, epoch).expect("a gap has whole batches, and is limited"),
            );
            self.count(at);
        }
    }

    fn count(&mut self, at: usize) {
        let header = BatchHeader::parse(&self.buffer[at..]).expect("the batch was just written");
        self.segment.advance(&header, self.likely_bytes, 0);
    }

    fn write(&mut self) -> Result<(), DiskError> {
        let (bytes, needed) = (wide(self.buffer.len()), whole_blocks(self.segment.size));
        if needed > self.allocated {
            self.file.allocate(self.allocated, needed - self.allocated)?;
            self.allocated = needed;
        }
        if bytes > 0 {
            self.file.write_at(&self.buffer, self.written)?;
            // Otherwise the sync at the end would delay the syncs of all logs.
            self.file.start_write(self.written, bytes);
        }
        self.written += bytes;
        self.buffer.clear();
        Ok(())
    }

    /// Completes and syncs the three files.
    pub(super) fn seal(
        &mut self,
        disk: &dyn Disk,
        workspace: &Workspace,
        last_append_ms: u64,
    ) -> Result<SealedSegment, DiskError> {
        self.end_gap();
        self.write()?;
        self.file.set_len(self.written)?;
        self.file.sync_data()?;
        let ActiveSegment { base_offset, end_offset, size: size_bytes, max_timestamp_ms, .. } = self.segment;
        let seal = Seal { end_offset, size_bytes, max_timestamp_ms, last_append_ms };
        for (kind, index, entries) in [
            (FileKind::Index, IndexKind::Offsets, &self.segment.index),
            (FileKind::TimeIndex, IndexKind::Times, &self.segment.times),
        ] {
            let file = IndexFile::new(disk.open(&workspace.path(kind), OpenMode::Write)?, index, base_offset);
            file.replace(entries, &seal)?;
            file.sync()?;
        }
        Ok(SealedSegment::of(base_offset, &seal))
    }
}

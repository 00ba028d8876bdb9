//! Work for an active segment that may wait for the device, and that another thread can do.

use plimsoll_proto::ids::Offset;

use super::index::NewEntries;
use super::{ActiveSegment, BLOCK_BYTES, FileKind, IndexKind, open_index, path_of};
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};

/// A full index has five blocks. Only a segment that could not end in time has more.
const INDEX_BLOCKS_MAX: u64 = 64;

/// New entries of both indexes, for a job.
pub(crate) struct IndexUpdate {
    dir: String,
    base_offset: Offset,
    new: [(FileKind, IndexKind, Option<NewEntries>); 2],
    /// True once both files have their entries.
    pub(crate) is_written: bool,
}

impl IndexUpdate {
    /// Entries are hints: if there is no room, they wait for the next update.
    pub(crate) fn write(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.is_written = true;
        for (kind, index, new) in &self.new {
            let Some(new) = new else { continue };
            let file = open_index(disk, &self.dir, self.base_offset, *kind, *index)?;
            match file.map(|file| file.write_entries(new)) {
                Some(Ok(())) => {}
                None | Some(Err(DiskError::OutOfSpace { .. })) => self.is_written = false,
                Some(Err(error)) => return Err(error),
            }
        }
        Ok(())
    }
}

impl ActiveSegment {
    /// As [`Self::persist_index`], for a job. Only one update may be in flight.
    pub(crate) fn begin_index_update(&mut self, dir: &str) -> IndexUpdate {
        let new = [
            (FileKind::Index, IndexKind::Offsets, self.index.begin_persist()),
            (FileKind::TimeIndex, IndexKind::Times, self.times.begin_persist()),
        ];
        IndexUpdate { dir: dir.to_owned(), base_offset: self.base_offset, new, is_written: false }
    }

    /// Notes that the update was written. It does not count if the segment was cut or replaced meanwhile.
    pub(crate) fn end_index_update(&mut self) {
        self.index.end_persist();
        self.times.end_persist();
        self.forget_indexes();
    }

    /// Calls `look` with each block that the next append, or a seal in its place, would read or change in part. Returns
    /// true as soon as `look` does. Errors are left to the append.
    pub(crate) fn any_block(
        &self,
        disk: &dyn Disk,
        dir: &str,
        seals: bool,
        mut look: impl FnMut(&dyn DiskFile, u64) -> bool,
    ) -> bool {
        let open = |kind| disk.open(&path_of(dir, self.base_offset, kind), OpenMode::Read).ok();
        if !self.size.is_multiple_of(BLOCK_BYTES) {
            let last = self.size - 1;
            let found = match self.open_file() {
                Some(file) => look(file, last),
                None => open(FileKind::Log).is_some_and(|file| look(&*file, last)),
            };
            if found {
                return true;
            }
        }
        let mut in_index = |file: Box<dyn DiskFile>| {
            (0..file.len().unwrap_or(0).div_ceil(BLOCK_BYTES).min(INDEX_BLOCKS_MAX))
                .any(|block| look(&*file, block * BLOCK_BYTES))
        };
        (seals || !self.is_open())
            && [FileKind::Index, FileKind::TimeIndex].into_iter().filter_map(open).any(&mut in_index)
    }
}
